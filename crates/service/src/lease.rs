//! The network driver's current lease, which the core can read directly.
//!
//! The driver's messages to the core queue behind other input. While the core is busy with a large
//! update the lease is still being renewed, and it must not be considered expired just because the
//! core learns of the renewal late.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use wolfpack_core::Input;
use wolfpack_types::Instant;
use wolfpack_types::heartbeat::HeartbeatNotice;

/// Written by the driver's thread.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lease(Arc<AtomicU64>);

impl Lease {
    /// Returns the former end.
    pub(crate) fn publish(&self, end: Instant) -> Instant {
        Instant(self.0.swap(end.0, Ordering::Release))
    }

    pub(crate) fn end(&self) -> Instant {
        Instant(self.0.load(Ordering::Acquire))
    }

    pub(crate) fn holds(&self, now: Instant) -> bool {
        now < self.end()
    }

    /// What the core is to know before it handles anything else.
    pub(crate) fn known(self) -> KnownLease {
        KnownLease { newest: self, told: Instant::ZERO }
    }
}

/// The core's side.
#[derive(Debug)]
pub(crate) struct KnownLease {
    newest: Lease,
    told: Instant,
}

impl KnownLease {
    /// The driver has told of a lease: the core hears how it is now, not how it was then.
    pub(crate) fn tell(&mut self) -> Input {
        self.told = self.newest.end();
        Input::Heartbeat(HeartbeatNotice::Lease { end: self.told })
    }

    /// The lease that the core knows has ended and there is a longer one, or the guard has a shorter one.
    pub(crate) fn renewed(&mut self, now: Instant) -> Option<Input> {
        let over = now >= self.told && self.newest.holds(now);
        let is_shorter = self.newest.end() < self.told;
        (over || is_shorter).then(|| self.tell())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(end: u64) -> Input {
        Input::Heartbeat(HeartbeatNotice::Lease { end: Instant(end) })
    }

    #[test]
    fn a_lease_that_was_renewed_while_the_core_was_busy_is_heard_first() {
        let driver = Lease::default();
        let mut core = driver.clone().known();
        assert_eq!(core.renewed(Instant(5)), None, "there is none yet");
        driver.publish(Instant(20));
        assert_eq!(core.tell(), lease(20));
        assert_eq!(core.renewed(Instant(10)), None, "the core knows one that holds");
        // Meanwhile the core carries out a long step; what it was told of waits in its queue.
        driver.publish(Instant(40));
        driver.publish(Instant(60));
        assert_eq!(core.renewed(Instant(45)), Some(lease(60)));
        assert_eq!(core.tell(), lease(60), "news that come late do not make it shorter");
        // One that has really ended stays so, and one that was taken back is.
        assert_eq!(core.renewed(Instant(60)), None);
        driver.publish(Instant::ZERO);
        assert_eq!(core.renewed(Instant(59)), Some(lease(0)), "before the driver's message");
        assert_eq!(core.renewed(Instant(61)), None);
    }
}
