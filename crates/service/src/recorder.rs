//! The flight recorder: writes every input of the core, with its time and digests of the resulting
//! outputs, to bounded files. An instance from the field can then be replayed
//! (`wolfpack-sim replay`).
//!
//! ```text
//!  state_dir/flight/00000007-00000.flight   instance 7 from its start: can be replayed
//!                   00000007-00003.flight   a later part of it: the latest inputs, for reading
//! ```
//!
//! An instance's first part may use a quarter of the space, and each later part an eighth. The
//! oldest files are deleted first, except for the current instance's first part.
//!
//! The core never waits for the recorder. Steps that do not fit into the queue are dropped; the
//! file then ends with their count, and a new one begins. Nothing is synced, and a full disk stops
//! the recorder but not the service.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded};
use wolfpack_control::flight::{self, Draft, Header};
use wolfpack_core::{CoreConfig, Input, Output};
use wolfpack_host::lock;
use wolfpack_types::Instant;
use wolfpack_types::store::Loaded;

/// Steps that may wait for the disk.
const QUEUE: usize = 8192;
/// And their bytes.
const QUEUE_BYTES: usize = 32 << 20;
/// Steps that are written with one call, so many bytes about.
const BATCH_BYTES: usize = 256 << 10;
/// The thread sleeps this long between two writes, because waking it costs more than the recording
/// itself. A service that is killed loses these last steps.
const PAUSE: Duration = Duration::from_millis(250);
/// So many waiting steps end the pause, and so does a full batch.
const WAKE_AT: usize = QUEUE / 16;

#[derive(Debug)]
enum Item {
    Step(Vec<u8>),
    /// So many steps before this one are missing.
    Gap(u64),
    End(String),
}

/// The core's side of the recorder.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recorder(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    steps: Mutex<Steps>,
    /// Bytes of the steps that wait.
    waiting: Arc<AtomicUsize>,
    /// Closed when the thread has ended.
    over: Receiver<()>,
    thread: thread::Thread,
}

#[derive(Debug)]
struct Steps {
    queue: Option<Sender<Item>>,
    missing: u64,
    draft: Option<Draft>,
}

impl Recorder {
    /// Starts the recorder of an instance; one that cannot start is said and records nothing.
    /// `space`: bytes that all files may have, 0 for none at all.
    pub(crate) fn start(
        state_dir: &Path,
        space: u64,
        config: &CoreConfig,
        started: Instant,
        wall_ms: u64,
    ) -> Self {
        if space == 0 {
            return Self::default();
        }
        let header = Header {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: option_env!("WOLFPACK_COMMIT").unwrap_or_default().to_owned(),
            wall_ms,
            started,
            config: config.clone(),
        };
        let waiting = Arc::<AtomicUsize>::default();
        let (queue, inbox) = bounded(QUEUE);
        let (end, over) = bounded(0);
        let directory = state_dir.join("flight");
        let count = Arc::clone(&waiting);
        let thread = thread::Builder::new().name("wolfpack-flight".into()).spawn(move || {
            // Dropped, and so told, at the end of this thread.
            let _end: Sender<()> = end;
            let mut tape = Tape::new(directory, space, header);
            if let Err(e) = tape.run(&inbox, &count) {
                tracing::warn!(
                    "the flight recorder stops ({}): {e}; the service continues",
                    tape.directory.display()
                );
            }
        });
        let thread = match thread {
            Ok(started) => started.thread().clone(),
            Err(e) => {
                tracing::warn!("no flight recorder: cannot start its thread: {e}");
                return Self::default();
            }
        };
        let steps = Steps { queue: Some(queue), missing: 0, draft: None };
        Self(Some(Arc::new(Shared { steps: Mutex::new(steps), waiting, over, thread })))
    }

    /// A step begins: this input will be given to the core (None: the core is new).
    pub(crate) fn input(&self, now: Instant, input: Option<&Input>) {
        if let Some(shared) = &self.0 {
            let mut steps = shared.steps();
            steps.draft = steps.queue.is_some().then(|| Draft::new(now, input));
        }
    }

    /// The core has put this out.
    pub(crate) fn output(&self, output: &Output) {
        if let Some(shared) = &self.0
            && let Some(draft) = &mut shared.steps().draft
        {
            draft.output(output);
        }
    }

    /// The step is over.
    pub(crate) fn finish(&self) {
        if let Some(shared) = &self.0 {
            shared.finish(&mut shared.steps());
        }
    }

    /// The instance is over, with the step that is under way (a panic in it is what is looked for).
    /// Waits until what was recorded is written, at most `timeout`.
    pub(crate) fn end(&self, why: &str, timeout: Duration) {
        let Some(shared) = &self.0 else { return };
        // A panic may have come in the midst of a step, never with the lock held.
        let Ok(mut steps) = shared.steps.try_lock() else { return };
        shared.finish(&mut steps);
        if let Some(queue) = steps.queue.take() {
            // A recorder that has stopped needs no end.
            let _ = queue.send_timeout(Item::End(why.to_owned()), timeout);
        }
        drop(steps);
        shared.thread.unpark();
        // Nothing is ever sent: it ends when the thread does.
        let _ = shared.over.recv_timeout(timeout);
    }
}

impl Shared {
    fn steps(&self) -> MutexGuard<'_, Steps> {
        lock(&self.steps)
    }

    fn finish(&self, steps: &mut Steps) {
        let Some(draft) = steps.draft.take() else { return };
        let step = draft.finish();
        if steps.missing > 0 {
            if !steps.push(Item::Gap(steps.missing)) {
                steps.missing += 1;
                return;
            }
            steps.missing = 0;
        }
        let size = step.len();
        // Counted first: the thread may take it at once.
        let waiting = self.waiting.fetch_add(size, Ordering::Relaxed) + size;
        if waiting > QUEUE_BYTES || !steps.push(Item::Step(step)) {
            self.waiting.fetch_sub(size, Ordering::Relaxed);
            steps.missing += 1;
        }
        if waiting >= BATCH_BYTES || steps.queue.as_ref().is_some_and(|q| q.len() >= WAKE_AT) {
            self.thread.unpark();
        }
    }
}

impl Steps {
    fn push(&mut self, item: Item) -> bool {
        let Some(queue) = &self.queue else { return false };
        match queue.try_send(item) {
            Ok(()) => true,
            Err(TrySendError::Full(_)) => false,
            Err(TrySendError::Disconnected(_)) => {
                self.queue = None;
                false
            }
        }
    }
}

/// The files.
struct Tape {
    directory: PathBuf,
    space: u64,
    header: Header,
    part: u32,
    file: Option<File>,
    written: u64,
}

impl Tape {
    fn new(directory: PathBuf, space: u64, header: Header) -> Self {
        Self { directory, space, header, part: 0, file: None, written: 0 }
    }

    fn run(&mut self, inbox: &Receiver<Item>, waiting: &AtomicUsize) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        self.begin()?;
        let mut batch = Vec::new();
        while let Ok(item) = inbox.recv() {
            let mut next = Some(item);
            while let Some(item) = next.take() {
                match item {
                    Item::Step(step) => {
                        waiting.fetch_sub(step.len(), Ordering::Relaxed);
                        batch.extend_from_slice(&step);
                    }
                    Item::Gap(count) => {
                        self.write(&std::mem::take(&mut batch))?;
                        self.cut(&format!(
                            "{count} steps are missing here because the disk was too slow"
                        ))?;
                    }
                    Item::End(why) => {
                        batch.extend_from_slice(&flight::end(&why));
                        return self.write(&batch);
                    }
                }
                // A batch ends with the file, so that a slow disk does not make the files larger.
                if batch.len() < BATCH_BYTES && self.written + batch.len() as u64 <= self.limit() {
                    next = inbox.try_recv().ok();
                }
            }
            self.write(&std::mem::take(&mut batch))?;
            if self.written > self.limit() {
                self.cut("the file is full; the recording continues in the next one")?;
            }
            if inbox.is_empty() {
                thread::park_timeout(PAUSE);
            }
        }
        Ok(())
    }

    /// Bytes of this part.
    const fn limit(&self) -> u64 {
        if self.part == 0 { self.space / 4 } else { self.space / 8 }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.written += bytes.len() as u64;
        match &mut self.file {
            Some(file) => file.write_all(bytes),
            None => Ok(()),
        }
    }

    fn cut(&mut self, why: &str) -> io::Result<()> {
        self.write(&flight::end(why))?;
        self.part += 1;
        self.begin()
    }

    /// Begins the next file. Only the first part starts from what the store held; where that alone
    /// is too much, there is no first part.
    fn begin(&mut self) -> io::Result<()> {
        let mut head = flight::begin(&self.header);
        if self.part == 0 && head.len() as u64 > self.space / 4 {
            tracing::warn!(
                "the flight recorder does not keep the start of this recording: the database alone \
                 needs more than a quarter of its space"
            );
            self.part = 1;
        }
        self.header.config.loaded = Loaded::default();
        if self.part > 0 {
            head = flight::begin(&self.header);
        }
        self.make_room(self.limit())?;
        let path = self.directory.join(self.name(self.part));
        let file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
        self.file = Some(file);
        self.written = 0;
        self.write(&head)
    }

    fn name(&self, part: u32) -> String {
        format!("{:08}-{part:05}.flight", self.header.config.me.inc.0)
    }

    /// Deletes the oldest files, so that `needed` bytes more stay within the space.
    fn make_room(&self, needed: u64) -> io::Result<()> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if let Some(at) = entry.file_name().to_str().and_then(place) {
                files.push((at, entry.metadata()?.len(), entry.path()));
            }
        }
        files.sort();
        let mut total: u64 = files.iter().map(|(_, size, _)| size).sum();
        let own_first = (self.header.config.me.inc.0, 0);
        for (at, size, path) in files {
            if total + needed <= self.space {
                break;
            }
            if at != own_first {
                fs::remove_file(path)?;
                total -= size;
            }
        }
        Ok(())
    }
}

/// The disk is full and the store needs room: removes all recordings. Says whether there were any.
pub(crate) fn give_way(state_dir: &Path) -> bool {
    let directory = state_dir.join("flight");
    let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
    let ours = entries.filter(|e| e.file_name().to_str().and_then(place).is_some());
    let removed = ours.filter(|e| fs::remove_file(e.path()).is_ok()).count();
    if removed > 0 {
        tracing::warn!(
            "the disk is full: {removed} recordings in {} were removed to make space for the \
             database",
            directory.display()
        );
    }
    removed > 0
}

/// Instance and part of a file, by its name.
fn place(name: &str) -> Option<(u64, u32)> {
    let (instance, part) = name.strip_suffix(".flight")?.split_once('-')?;
    Some((instance.parse().ok()?, part.parse().ok()?))
}

#[cfg(test)]
mod tests;
