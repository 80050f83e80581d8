//! The inbox: a queue from ordinary threads to the driver's real-time thread.
//!
//! A lock-free channel is not suitable. Its reader spins on a slot that a writer has claimed but
//! not yet filled. If the reader has just preempted that writer, it spins for a second, until the
//! kernel throttles it, and neither heartbeats nor the guard run meanwhile. Here the reader never
//! waits: it retries later, because each writer wakes it after writing.

use std::collections::VecDeque;
use std::sync::{Mutex, TryLockError};

use wolfpack_host::lock;

#[derive(Debug)]
pub(crate) struct Inbox<T>(Mutex<VecDeque<T>>);

impl<T> Inbox<T> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    /// The reader must be woken afterwards.
    pub(crate) fn put(&self, item: T) {
        lock(&self.0).push_back(item);
    }

    /// Moves all that waits to the end of `taken`; nothing, while a writer is at work.
    pub(crate) fn take(&self, taken: &mut VecDeque<T>) {
        match self.0.try_lock() {
            Ok(mut waiting) => taken.append(&mut waiting),
            Err(TryLockError::Poisoned(waiting)) => taken.append(&mut waiting.into_inner()),
            Err(TryLockError::WouldBlock) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reader_does_not_wait_for_a_writer_and_loses_nothing() {
        let (inbox, mut taken) = (Inbox::new(), VecDeque::new());
        inbox.put(1);
        let mut interrupted = inbox.0.lock().unwrap();
        inbox.take(&mut taken);
        assert!(taken.is_empty());
        interrupted.push_back(2);
        drop(interrupted);
        inbox.take(&mut taken);
        inbox.put(3);
        inbox.take(&mut taken);
        assert_eq!(taken, [1, 2, 3]);
    }
}
