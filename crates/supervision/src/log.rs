//! Non-blocking logging to standard error.
//!
//! Standard error may be a pipe whose reader hangs (a stalled journal), and the guard must still be
//! able to terminate resources. Lines therefore go through a bounded queue to a separate thread.
//! Those that do not fit are dropped and counted, and the count is logged when there is room again.

mod warnings;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use std::{fmt, thread};

use crossbeam_channel::{Receiver, Sender, bounded};
use nix::sys::signal::{SigSet, SigmaskHow};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::dynamic_filter_fn;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter, format};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use wolfpack_host::lock;
use wolfpack_types::config::Config;
use wolfpack_types::log::{LEVEL_FILE, LogLevel};

pub use self::warnings::share_warnings;

/// Lines that may wait.
const QUEUE: usize = 1024;
/// Places that stay free: at the last one the guard, which runs in real time, could spin on a reader that it has
/// interrupted.
const SPARE: usize = 64;

/// How long the end of the process may wait for its last words.
const LAST_WORDS: Duration = Duration::from_millis(200);

enum Line {
    Text(Vec<u8>),
    /// All before it has been written when this is answered.
    Flush(Sender<()>),
}

/// The way to the writing thread.
#[derive(Clone)]
struct Lines {
    queue: Sender<Line>,
    dropped: Arc<AtomicU64>,
}

/// One event's text, handed over when it is complete.
struct OneLine {
    lines: Lines,
    text: Vec<u8>,
}

static LINES: OnceLock<Lines> = OnceLock::new();
static DEBUG: AtomicBool = AtomicBool::new(false);
static LOGGED_ERRORS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Sends all log events of the process to standard error from now on.
pub fn start() {
    let (queue, inbox) = bounded(QUEUE + SPARE);
    let lines = Lines { queue, dropped: Arc::default() };
    let dropped = Arc::clone(&lines.dropped);
    // Signals are for the main thread, which the guard has take them as data: this thread is born
    // with all of them blocked.
    let before = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK);
    let thread = thread::Builder::new().name("log".into()).stack_size(crate::STACK);
    let thread = thread.spawn(move || write_all(&inbox, &dropped));
    if let Ok(before) = before {
        // The mask was good a moment ago.
        let _ = before.thread_set_mask();
    }
    if thread.is_err() {
        // No thread, no log: still better than no guard.
        return;
    }
    let lines = LINES.get_or_init(|| lines).clone();
    let format = Format { is_journal: std::env::var_os("JOURNAL_STREAM").is_some() };
    let format = tracing_subscriber::fmt().with_ansi(false).event_format(format);
    let subscriber = format.with_max_level(Level::DEBUG).with_writer(lines).finish();
    let subscriber = subscriber.with(warnings::Warnings);
    let subscriber = subscriber.with(dynamic_filter_fn(|line, _| is_wanted(line)));
    // An error means that there is a subscriber already, which is as good.
    let _ = tracing::subscriber::set_global_default(subscriber);
}

/// The journal keeps time and priority itself; a file needs them in each line.
struct Format {
    is_journal: bool,
}

impl<S, N> FormatEvent<S, N> for Format
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        if !self.is_journal {
            return format().with_target(false).format_event(context, writer, event);
        }
        // sd-daemon(3)
        let priority = match *event.metadata().level() {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 6,
            _ => 7,
        };
        write!(writer, "<{priority}>")?;
        context.field_format().format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}

/// Libraries have much to say that helps nobody here.
fn is_wanted(line: &Metadata<'_>) -> bool {
    *line.level() <= Level::INFO
        || DEBUG.load(Ordering::Relaxed) && line.target().starts_with("wolfpack")
}

pub fn set_level(level: LogLevel) {
    DEBUG.store(level == LogLevel::Debug, Ordering::Relaxed);
}

/// Takes the level that the service was asked for, else the configured one.
pub fn follow_level(config: &Config) {
    let asked = std::fs::read_to_string(config.run_dir.join(LEVEL_FILE));
    set_level(asked.ok().and_then(|text| text.parse().ok()).unwrap_or(config.log.level));
}

/// Logs the error of an act that is repeated until it works, unless it was logged since
/// [`forget_errors`].
pub fn error_once(text: String) {
    let mut logged = lock(&LOGGED_ERRORS);
    if logged.len() < QUEUE && !logged.contains(&text) {
        tracing::error!("{text}");
        logged.insert(text);
    }
}

pub fn forget_errors() {
    lock(&LOGGED_ERRORS).clear();
}

/// Waits a little until what was logged is written: before the process ends.
pub fn flush() {
    if let Some(lines) = LINES.get() {
        let (done, wait) = bounded(1);
        if lines.queue.try_send(Line::Flush(done)).is_ok() {
            // Whether it was or not: the process ends.
            let _ = wait.recv_timeout(LAST_WORDS);
        }
    }
}

fn write_all(inbox: &Receiver<Line>, dropped: &AtomicU64) {
    let mut out = io::stderr();
    while let Ok(line) = inbox.recv() {
        match line {
            Line::Text(text) => {
                // Nowhere to say that the log cannot be written.
                let _ = out.write_all(&text);
                let lost = dropped.swap(0, Ordering::Relaxed);
                if lost > 0 {
                    let _ = writeln!(
                        out,
                        "({lost} log lines were dropped because the journal was too slow)"
                    );
                }
            }
            Line::Flush(done) => {
                let _ = done.try_send(());
            }
        }
    }
}

impl MakeWriter<'_> for Lines {
    type Writer = OneLine;
    fn make_writer(&self) -> OneLine {
        OneLine { lines: self.clone(), text: Vec::new() }
    }
}

impl Write for OneLine {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.text.extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for OneLine {
    fn drop(&mut self) {
        let text = std::mem::take(&mut self.text);
        let queue = &self.lines.queue;
        if !text.is_empty() && (queue.len() >= QUEUE || queue.try_send(Line::Text(text)).is_err()) {
            self.lines.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}
