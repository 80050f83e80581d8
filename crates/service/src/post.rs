//! Queues whose single reader sleeps by parking its thread. The readers are the core's event loop
//! and connections that wait for a reply.
//!
//! A crossbeam channel wakes its reader while holding the lock that the reader takes first. On a
//! busy processor the reader then goes back to sleep, and it yields several times before it sleeps
//! at all. That accounts for a third of an update's context switches. Here the reader only polls
//! the channel, and is woken once all locks are released. The queues are independent of the message
//! type.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use crossbeam_channel::{
    Receiver, RecvTimeoutError, SendError, SendTimeoutError, Sender, TryRecvError, TrySendError,
    bounded,
};

/// The sending end. Where the last one is dropped the reader is woken, too.
#[derive(Debug)]
pub(crate) struct Post<T> {
    /// None only while it is being dropped.
    sender: Option<Sender<T>>,
    reader: Thread,
}

/// A queue of so many places, read by the thread that makes it.
pub(crate) fn queue<T>(places: usize) -> (Post<T>, Receiver<T>) {
    let (sender, receiver) = bounded(places);
    (Post { sender: Some(sender), reader: thread::current() }, receiver)
}

/// Wakes the reader of such queues, for those that have only the channel.
pub(crate) fn bell() -> impl Fn() + Clone + Send + Sync + 'static {
    let reader = thread::current();
    move || reader.unpark()
}

impl<T> Post<T> {
    const fn sender(&self) -> &Sender<T> {
        self.sender.as_ref().expect("there until it is dropped")
    }

    /// Whether the reader has taken everything.
    pub(crate) fn is_empty(&self) -> bool {
        self.sender().is_empty()
    }

    /// Waits for room if need be.
    pub(crate) fn send(&self, item: T) -> Result<(), SendError<T>> {
        let sent = self.sender().send(item);
        self.reader.unpark();
        sent
    }

    pub(crate) fn try_send(&self, item: T) -> Result<(), TrySendError<T>> {
        let sent = self.sender().try_send(item);
        self.reader.unpark();
        sent
    }

    pub(crate) fn send_timeout(
        &self,
        item: T,
        timeout: Duration,
    ) -> Result<(), SendTimeoutError<T>> {
        let sent = self.sender().send_timeout(item, timeout);
        self.reader.unpark();
        sent
    }
}

impl<T> Clone for Post<T> {
    fn clone(&self) -> Self {
        Self { sender: self.sender.clone(), reader: self.reader.clone() }
    }
}

impl<T> Drop for Post<T> {
    fn drop(&mut self) {
        drop(self.sender.take());
        self.reader.unpark();
    }
}

/// What `look` finds, or None after `timeout`. The thread sleeps between two looks until a [`Post`] or
/// a [`bell`] wakes it.
pub(crate) fn wait<T>(timeout: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let until = Instant::now().checked_add(timeout);
    loop {
        if let Some(found) = look() {
            return Some(found);
        }
        match until.map(|until| until.saturating_duration_since(Instant::now())) {
            Some(Duration::ZERO) => return None,
            Some(left) => thread::park_timeout(left),
            None => thread::park(),
        }
    }
}

/// The next of one queue, by the thread that made it.
pub(crate) fn recv_timeout<T>(
    queue: &Receiver<T>,
    timeout: Duration,
) -> Result<T, RecvTimeoutError> {
    let look = || match queue.try_recv() {
        Ok(item) => Some(Ok(item)),
        Err(TryRecvError::Empty) => None,
        Err(TryRecvError::Disconnected) => Some(Err(RecvTimeoutError::Disconnected)),
    };
    wait(timeout, look).unwrap_or(Err(RecvTimeoutError::Timeout))
}

/// Whose turn it is to be looked at first: no queue that is always full keeps the others waiting.
#[derive(Debug, Default)]
pub(crate) struct Turn(AtomicUsize);

impl Turn {
    /// The numbers below `count`, each once, beginning with another one each time.
    pub(crate) fn order(&self, count: usize) -> impl Iterator<Item = usize> {
        let first = self.0.fetch_add(1, Ordering::Relaxed);
        (0..count).map(move |i| (first.wrapping_add(i)) % count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn everything_comes_in_order_and_the_end_is_noticed() {
        let (post, queue) = queue(2);
        let sender = thread::spawn(move || {
            let second = post.clone();
            for n in 0..10_000 {
                let by = if n % 2 == 0 { &post } else { &second };
                by.send(n).unwrap();
            }
        });
        for n in 0..10_000 {
            assert_eq!(recv_timeout(&queue, LONG), Ok(n));
        }
        // Dropped while this thread may sleep already.
        assert_eq!(recv_timeout(&queue, LONG), Err(RecvTimeoutError::Disconnected));
        sender.join().unwrap();
    }

    #[test]
    fn nothing_comes_in_time() {
        let (post, queue) = queue::<u8>(1);
        assert_eq!(recv_timeout(&queue, Duration::from_millis(5)), Err(RecvTimeoutError::Timeout));
        assert!(post.try_send(1).is_ok());
        assert!(matches!(post.try_send(2), Err(TrySendError::Full(2))));
        assert!(post.send_timeout(2, Duration::from_millis(1)).is_err());
        assert_eq!(recv_timeout(&queue, Duration::ZERO), Ok(1));
    }

    #[test]
    fn a_bell_ends_the_sleep() {
        let (sender, queue) = bounded(1);
        let ring = bell();
        let other = thread::spawn(move || {
            sender.send(7).unwrap();
            ring();
        });
        assert_eq!(wait(LONG, || queue.try_recv().ok()), Some(7));
        other.join().unwrap();
    }

    #[test]
    fn each_has_its_turn() {
        let turn = Turn::default();
        let firsts: Vec<usize> = (0..4).filter_map(|_| turn.order(4).next()).collect();
        assert_eq!(firsts, [0, 1, 2, 3]);
        let mut all: Vec<usize> = turn.order(4).collect();
        all.sort_unstable();
        assert_eq!(all, [0, 1, 2, 3]);
    }
}
