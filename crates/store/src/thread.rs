//! The store's thread, which keeps a slow disk from ever blocking the core.
//!
//! Steps that arrive while the disk is busy are executed together (group commit).

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, TrySendError, bounded};
use wolfpack_types::store::Persist;

use crate::{Store, StoreError};

/// Steps that may wait. The core waits for the answers of far fewer; a disk that is this far
/// behind has failed for all that a cluster needs.
const QUEUE: usize = 4096;
/// Steps carried out together at most.
const BATCH: usize = 256;

/// How often an idle store looks whether a checkpoint is due or done.
const IDLE: Duration = Duration::from_secs(1);

/// What the store thread reports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreEvent {
    /// This step, and all before it, are durable (steps that were written together are told of
    /// once; the database's own steps alone are not told of).
    Persisted { id: u64 },
    /// No durability any more; said once.
    Failed { error: String },
}

/// Whether the store's thread is stuck in the disk; to be asked from any thread.
#[derive(Clone, Debug, Default)]
pub struct StorePulse(Arc<Mutex<Option<Instant>>>);

impl StorePulse {
    /// For how long it has been in the batch that it is in; zero while it waits for one.
    #[must_use]
    pub fn busy_for(&self) -> Duration {
        let since = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn set(&self, busy: bool) {
        let since = busy.then(Instant::now);
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = since;
    }
}

/// Boxed, because all places of the queue are in locked memory from the start.
type Step = (u64, Box<Persist>);
type Steps = Receiver<Step>;

/// The thread that owns an open store.
#[derive(Debug)]
pub struct StoreThread {
    steps: Sender<Step>,
    pulse: StorePulse,
    thread: JoinHandle<Result<(), StoreError>>,
}

impl StoreThread {
    /// Starts the thread; `notify` is called on it with its events.
    ///
    /// # Errors
    /// No thread could be made.
    pub fn start(store: Store, notify: impl Fn(StoreEvent) + Send + 'static) -> io::Result<Self> {
        let (steps, queue) = bounded(QUEUE);
        let pulse = StorePulse::default();
        let thread = thread::Builder::new().name("wolfpack-store".into()).spawn({
            let pulse = pulse.clone();
            move || run(store, &queue, &notify, &pulse)
        })?;
        Ok(Self { steps, pulse, thread })
    }

    /// For whoever must know whether it is stuck.
    #[must_use]
    pub fn pulse(&self) -> StorePulse {
        self.pulse.clone()
    }

    /// Queues one step; never blocks.
    ///
    /// # Errors
    /// The store has failed, or is further behind than it may be.
    pub fn persist(&self, id: u64, step: Persist) -> Result<(), StoreError> {
        let sent = self.steps.try_send((id, Box::new(step))).map_err(|e| match e {
            TrySendError::Full(_) => StoreError::Behind { queued: QUEUE },
            TrySendError::Disconnected(_) => StoreError::Stopped,
        });
        self.thread.thread().unpark();
        sent
    }

    /// Carries out what is queued, writes a checkpoint, and ends.
    ///
    /// # Errors
    /// The last steps could not be made durable.
    pub fn stop(self) -> Result<(), StoreError> {
        drop(self.steps);
        self.thread.thread().unpark();
        self.thread.join().unwrap_or(Err(StoreError::Stopped))
    }
}

fn run(
    mut store: Store,
    queue: &Steps,
    notify: &dyn Fn(StoreEvent),
    pulse: &StorePulse,
) -> Result<(), StoreError> {
    loop {
        let first = match next(queue, IDLE) {
            Ok(first) => first,
            Err(RecvTimeoutError::Timeout) => {
                pulse.set(true);
                let kept = store.keep_house();
                pulse.set(false);
                said(kept, notify)?;
                continue;
            }
            Err(RecvTimeoutError::Disconnected) => return store.close(),
        };
        let batch = std::iter::once(first).chain(queue.try_iter().take(BATCH - 1));
        let (ids, steps): (Vec<u64>, Vec<Persist>) = batch.map(|(id, step)| (id, *step)).unzip();
        // Nobody waits for the database to move: the log has what it lacks.
        let awaited = steps.iter().rposition(|s| !matches!(s, Persist::Apply { .. }));
        pulse.set(true);
        let persisted = store.persist(steps);
        pulse.set(false);
        said(persisted, notify)?;
        if let Some(&id) = awaited.and_then(|last| ids.get(last)) {
            notify(StoreEvent::Persisted { id });
        }
    }
}

/// The next step. The thread parks instead of sleeping at the channel, which would first give up the
/// processor several times, and would wake it while the lock is held that it takes first.
fn next(queue: &Steps, timeout: Duration) -> Result<Step, RecvTimeoutError> {
    let until = Instant::now() + timeout;
    loop {
        match queue.try_recv() {
            Ok(step) => return Ok(step),
            Err(TryRecvError::Disconnected) => return Err(RecvTimeoutError::Disconnected),
            Err(TryRecvError::Empty) => {}
        }
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(RecvTimeoutError::Timeout);
        }
        thread::park_timeout(left);
    }
}

/// Tells of a failure.
fn said(result: Result<(), StoreError>, notify: &dyn Fn(StoreEvent)) -> Result<(), StoreError> {
    if let Err(e) = &result {
        notify(StoreEvent::Failed { error: e.in_full() });
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_in_the_disk_is_seen_from_outside() {
        let pulse = StorePulse::default();
        let seen = pulse.clone();
        assert_eq!(seen.busy_for(), Duration::ZERO);
        pulse.set(true);
        thread::sleep(Duration::from_millis(2));
        assert!(seen.busy_for() >= Duration::from_millis(2));
        pulse.set(false);
        assert_eq!(seen.busy_for(), Duration::ZERO);
    }
}
