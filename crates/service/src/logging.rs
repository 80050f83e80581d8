//! The service's log on standard error. A separate thread writes it, so that a stalled journal
//! cannot block the core.

use std::fmt;
use std::io::{self, Write};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::dynamic_filter_fn;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use wolfpack_types::log::{LEVEL_FILE, LogLevel};

use crate::journal::stamp;
use crate::sink::Sink;

static SINK: OnceLock<Sink> = OnceLock::new();
static DEBUG: AtomicBool = AtomicBool::new(false);

/// Starts the log. `foreground`: time stamps for people instead of priorities for the journal.
pub(crate) fn start(foreground: bool) {
    let note =
        |n: u64| format!("<4>{n} log lines were lost because the journal was too slow\n").into();
    if let Ok(sink) = Sink::start("wolfpack-log", Box::new(io::stderr()), note) {
        SINK.get_or_init(|| sink);
    }
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_max_level(Level::DEBUG)
        .event_format(Format { foreground })
        .with_writer(Lines)
        .finish()
        .with(dynamic_filter_fn(|line, _| {
            *line.level() <= Level::INFO || DEBUG.load(Ordering::Relaxed)
        }));
    // Fails only if a log was started before, which then serves as well.
    let _ = tracing::subscriber::set_global_default(subscriber);
}

/// Sets the level of this process, and leaves it for the monitors in the run directory, which is in memory.
pub(crate) fn set_level(level: LogLevel, run_dir: &Path) -> io::Result<()> {
    DEBUG.store(level == LogLevel::Debug, Ordering::Relaxed);
    std::fs::write(run_dir.join(LEVEL_FILE), level.to_string())?;
    tracing::debug!("the log level is {level}");
    Ok(())
}

pub(crate) fn level() -> LogLevel {
    if DEBUG.load(Ordering::Relaxed) { LogLevel::Debug } else { LogLevel::Info }
}

/// The configured level holds again, whatever a former instance was asked for.
pub(crate) fn reset_level(level: LogLevel, run_dir: &Path) {
    DEBUG.store(level == LogLevel::Debug, Ordering::Relaxed);
    // Mostly there is none.
    let _ = std::fs::remove_file(run_dir.join(LEVEL_FILE));
}

/// Waits a moment for what is not yet written.
pub(crate) fn flush() {
    if let Some(sink) = SINK.get() {
        sink.flush(Duration::from_secs(1));
    }
}

/// One line per event.
struct Format {
    foreground: bool,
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
        let level = *event.metadata().level();
        if self.foreground {
            let (wall_us, boot_us) = stamp();
            let name = match level {
                Level::ERROR => "error",
                Level::WARN => "warning",
                Level::INFO => "info",
                _ => "debug",
            };
            let seconds = wall_us / 1_000_000;
            let micros = wall_us % 1_000_000;
            write!(writer, "{seconds}.{micros:06} boot {boot_us} {name}: ")?;
        } else {
            // sd-daemon(3): syslog priorities at the start of the line.
            let priority = match level {
                Level::ERROR => 3,
                Level::WARN => 4,
                Level::INFO => 6,
                _ => 7,
            };
            write!(writer, "<{priority}>")?;
        }
        context.field_format().format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}

/// Hands each line to the thread.
struct Lines;

impl<'a> MakeWriter<'a> for Lines {
    type Writer = Line;
    fn make_writer(&'a self) -> Line {
        Line(Vec::new())
    }
}

/// A line that is being made.
struct Line(Vec<u8>);

impl Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        if let Some(sink) = SINK.get() {
            let mut line = std::mem::take(&mut self.0);
            // Text that comes from elsewhere must not forge a second line.
            let end = line.len().saturating_sub(1);
            for byte in &mut line[..end] {
                if byte.is_ascii_control() {
                    *byte = b' ';
                }
            }
            sink.write(line);
        }
    }
}
