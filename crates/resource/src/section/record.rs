//! One slot of the crash record: a call is written here before it is made, and another process can
//! read it at any time, even if the writer died between any two stores.
//!
//! The slot is a sequence lock. The writer owns its slot: it makes the sequence odd, writes the
//! fields, makes the sequence even again, and only then calls the entry point. Ending a call takes
//! one store. A reader trusts a slot only if the sequence is even and the same before and after
//! reading. The code is pure and generic over [`Words`], so that a model checker can run exactly
//! the code that the monitor runs.

use std::sync::atomic::Ordering;

use wolfpack_types::monitor::EntryPoint;
use wolfpack_types::{Guid, Instant, ResourceId};

use super::calls::InProgress;

pub(super) const OWNER: usize = 0;
pub(super) const SEQUENCE: usize = 8;
pub(super) const ENTRY_POINT: usize = 16;
const RESOURCE_HIGH: usize = 24;
const RESOURCE_LOW: usize = 32;
const THREAD: usize = 40;
const START: usize = 48;

/// How often a reader tries a slot that changes under its eyes before it calls it torn.
const READ_ATTEMPTS: u32 = 8;

/// Shared 64-bit words at byte offsets.
pub(crate) trait Words {
    fn load(&self, at: usize, order: Ordering) -> u64;
    fn store(&self, at: usize, value: u64, order: Ordering);
    fn fence(&self, order: Ordering);
}

/// Writes that a call begins. `sequence`: the slot's, as this writer (its only one) left it; even.
pub(super) fn begin(words: &impl Words, at: usize, sequence: u64, call: &InProgress) -> u64 {
    words.store(at + SEQUENCE, sequence.wrapping_add(1), Ordering::Relaxed);
    // The odd sequence is seen before any field that is new.
    words.fence(Ordering::Release);
    let Guid(id) = call.resource.0;
    words.store(at + RESOURCE_HIGH, high(id), Ordering::Relaxed);
    words.store(at + RESOURCE_LOW, low(id), Ordering::Relaxed);
    words.store(at + THREAD, call.thread, Ordering::Relaxed);
    words.store(at + START, call.since.0, Ordering::Relaxed);
    words.store(at + ENTRY_POINT, u64::from(call.entry_point.code()), Ordering::Relaxed);
    let after = sequence.wrapping_add(2);
    // All fields are seen with the even one.
    words.store(at + SEQUENCE, after, Ordering::Release);
    after
}

/// Writes that the call has returned.
pub(super) fn end(words: &impl Words, at: usize) {
    words.store(at + ENTRY_POINT, 0, Ordering::Release);
}

/// A slot whose writer is in the midst of writing, or died there, or that somebody has written wild.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Torn;

/// Reads a slot: the call in it, if one is under way.
pub(super) fn read(words: &impl Words, at: usize) -> Result<Option<InProgress>, Torn> {
    for _ in 0..READ_ATTEMPTS {
        if let Some(seen) = attempt(words, at) {
            return seen;
        }
        std::hint::spin_loop();
    }
    Err(Torn)
}

/// One look; none: it is being written.
fn attempt(words: &impl Words, at: usize) -> Option<Result<Option<InProgress>, Torn>> {
    let before = words.load(at + SEQUENCE, Ordering::Acquire);
    if !before.is_multiple_of(2) {
        return None;
    }
    let code = words.load(at + ENTRY_POINT, Ordering::Relaxed);
    let id = u128::from(words.load(at + RESOURCE_HIGH, Ordering::Relaxed)) << 64
        | u128::from(words.load(at + RESOURCE_LOW, Ordering::Relaxed));
    let thread = words.load(at + THREAD, Ordering::Relaxed);
    let since = Instant(words.load(at + START, Ordering::Relaxed));
    words.fence(Ordering::Acquire);
    if words.load(at + SEQUENCE, Ordering::Relaxed) != before {
        return None;
    }
    if code == 0 {
        return Some(Ok(None));
    }
    // A code that no version knows was written by something wild: blame nobody by it.
    let Some(entry_point) = u8::try_from(code).ok().and_then(EntryPoint::of_code) else {
        return Some(Err(Torn));
    };
    let resource = ResourceId(Guid(id));
    Some(Ok(Some(InProgress { resource, entry_point, thread, since })))
}

const fn high(id: u128) -> u64 {
    (id >> 64) as u64
}

#[expect(clippy::cast_possible_truncation, reason = "the two halves of 128 bits")]
const fn low(id: u128) -> u64 {
    id as u64
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    const fn call(n: u64) -> InProgress {
        InProgress {
            resource: ResourceId(Guid((n as u128) << 64 | n as u128)),
            entry_point: if n.is_multiple_of(2) { EntryPoint::Online } else { EntryPoint::IsAlive },
            thread: n,
            since: Instant(n),
        }
    }

    /// The words as loom's atomics: every order that the memory model allows is tried.
    struct Modelled(Vec<loom::sync::atomic::AtomicU64>);

    impl Words for Modelled {
        fn load(&self, at: usize, order: Ordering) -> u64 {
            self.0[at / 8].load(order)
        }
        fn store(&self, at: usize, value: u64, order: Ordering) {
            self.0[at / 8].store(value, order);
        }
        fn fence(&self, order: Ordering) {
            loom::sync::atomic::fence(order);
        }
    }

    #[test]
    fn no_order_of_memory_shows_a_mixture() {
        let mut model = loom::model::Builder::new();
        model.preemption_bound = Some(2);
        model.check(|| {
            let words = (0..8).map(|_| loom::sync::atomic::AtomicU64::new(0)).collect();
            let slot = loom::sync::Arc::new(Modelled(words));
            // A call under way, seen by all; then it ends and another begins, beside the reader.
            let sequence = begin(&*slot, 0, 0, &call(1));
            let writer = loom::sync::Arc::clone(&slot);
            let thread = loom::thread::spawn(move || {
                end(&*writer, 0);
                begin(&*writer, 0, sequence, &call(2));
            });
            // One attempt of a reader is enough for a mixture, and keeps the model small.
            if let Some(Ok(Some(seen))) = attempt(&*slot, 0) {
                assert!(seen == call(1) || seen == call(2), "{seen:?}");
            }
            thread.join().unwrap();
            assert_eq!(attempt(&*slot, 0), Some(Ok(Some(call(2)))));
        });
    }

    /// Remembers each store.
    #[derive(Default)]
    struct Traced {
        words: RefCell<[u64; 8]>,
        stores: RefCell<Vec<(usize, u64)>>,
    }

    impl Words for Traced {
        fn load(&self, at: usize, _: Ordering) -> u64 {
            self.words.borrow()[at / 8]
        }
        fn store(&self, at: usize, value: u64, _: Ordering) {
            self.words.borrow_mut()[at / 8] = value;
            self.stores.borrow_mut().push((at, value));
        }
        fn fence(&self, _: Ordering) {}
    }

    #[test]
    fn a_death_after_any_store_leaves_the_truth_or_a_torn_slot() {
        let whole = Traced::default();
        let sequence = begin(&whole, 0, 0, &call(1));
        let called = whole.stores.borrow().len();
        end(&whole, 0);
        let returned = whole.stores.borrow().len();
        begin(&whole, 0, sequence, &call(2));
        let stores = whole.stores.borrow().clone();
        for died_after in 0..=stores.len() {
            let left = Traced::default();
            for &(at, value) in &stores[..died_after] {
                left.store(at, value, Ordering::Relaxed);
            }
            let seen = read(&left, 0);
            let want = if died_after == 0 || died_after == returned {
                Ok(None)
            } else if died_after == called {
                Ok(Some(call(1)))
            } else if died_after == stores.len() {
                Ok(Some(call(2)))
            } else {
                Err(Torn)
            };
            assert_eq!(seen, want, "after {died_after} stores");
        }
    }
}
