//! The last line of defence: a watchdog timer (hardware or softdog) that resets the machine unless
//! it is fed (P6, P7: protection `self-fenced`).
//!
//! The timer runs only while the node holds something that nothing else would stop. It is fed only
//! if the machine, with no further feed, would still be reset by the end of the lease and its
//! margin. So a guard that hangs, is killed, or cannot terminate its resources takes the machine
//! down with it. When nothing is held the timer is disarmed, so a clean stop causes no reset.
//!
//! [`Watchdog`] implements the rule, and is pure except for the [`Timer`] that it is given.
//! [`Device`] is the kernel's timer, and [`apart`] moves waiting for its driver to a thread. The
//! guard drives it.

mod apart;
mod device;
mod keeper;
mod sys;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use wolfpack_types::Instant;
use wolfpack_types::monitor::WatchdogState;

pub(crate) use device::Device;

/// The watchdog cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum WatchdogError {
    #[error(
        "there is no watchdog {}: on a machine without a hardware watchdog, 'modprobe softdog' \
         creates one (to load it at each boot, add 'softdog' to /etc/modules-load.d/wolfpack.conf)", path.display()
    )]
    Missing { path: PathBuf },
    #[error("the watchdog {} is held by {holder}", path.display())]
    Held { path: PathBuf, holder: String },
    #[error(
        "the watchdog {} ({identity}) cannot be disarmed ({why}): a normal stop of the guard would \
         reset the machine", path.display())]
    Endless { path: PathBuf, identity: String, why: String },
    #[error(
        "the watchdog {} ({identity}) has a minimum of {real} s, but lease and margin allow \
         {wanted} s: raise margin_ms under [times] by {} ms on all nodes", path.display(), (real - wanted) * 1000
    )]
    TooLong { path: PathBuf, identity: String, wanted: u32, real: u32 },
    #[error("the watchdog {}: cannot {act}: {why}", path.display())]
    Failed { path: PathBuf, act: &'static str, why: String },
}

/// A timer that resets the machine.
pub(crate) trait Timer: fmt::Debug + Send {
    /// It counts from now on.
    fn start(&mut self) -> Result<(), WatchdogError>;
    /// It counts from the beginning again, unless it is later than `latest`.
    fn feed(&mut self, latest: Instant) -> Result<(), WatchdogError>;
    /// It counts no more.
    fn stop(&mut self) -> Result<(), WatchdogError>;
    /// Its name, for people.
    fn name(&self) -> String;
}

/// The rule when it counts and when it is fed.
#[derive(Debug)]
pub(crate) struct Watchdog {
    timer: Box<dyn Timer>,
    /// From the last feed to the reset.
    timeout: Duration,
    margin: Duration,
    /// Feeds are at least so far apart.
    pause: Duration,
    counts: bool,
    fed: Instant,
    failure: Option<String>,
}

impl Watchdog {
    /// `timeout`: what the timer counts. `margin`: that of the lease.
    pub(crate) fn new(
        timer: Box<dyn Timer>,
        timeout: Duration,
        margin: Duration,
        pause: Duration,
    ) -> Self {
        let fed = Instant::ZERO;
        Self { timer, timeout, margin, pause, counts: false, fed, failure: None }
    }

    /// It resets the machine if it is not fed.
    pub(crate) const fn counts(&self) -> bool {
        self.counts
    }

    /// Whether it can be had at all: started, and stopped again.
    pub(crate) fn try_out(&mut self) -> Result<(), WatchdogError> {
        self.timer.start()?;
        self.timer.stop()
    }

    /// The same, with a thread that waits for the timer's driver.
    pub(crate) fn apart(self) -> Result<Self, WatchdogError> {
        Ok(Self { timer: Box::new(apart::Apart::start(self.timer)?), ..self })
    }

    /// Looks what is due. `needed`: something is held that only the guard would end. True if its
    /// state is another than before.
    pub(crate) fn tend(&mut self, now: Instant, lease_end: Instant, needed: bool) -> bool {
        let before = (self.counts, self.failure.is_some());
        let done = match (self.counts, needed) {
            // A start counts as a feed, lease or no lease: late is better than never.
            (false, true) => self.timer.start().map(|()| {
                self.counts = true;
                self.fed = now;
            }),
            (true, false) => {
                // Whether it could be stopped or not: it is fed no more.
                self.counts = false;
                self.timer.stop()
            }
            (true, true) if self.may_feed(now, lease_end) => {
                self.fed = now;
                self.timer.feed(self.latest(lease_end))
            }
            _ => return false,
        };
        match done {
            Ok(()) => self.failure = None,
            Err(e) => {
                let why = e.to_string();
                if self.failure.as_ref() != Some(&why) {
                    tracing::error!("{why}");
                }
                self.failure = Some(why);
            }
        }
        before != (self.counts, self.failure.is_some())
    }

    /// A machine that is fed now and never again is gone by the end of lease and margin.
    fn may_feed(&self, now: Instant, lease_end: Instant) -> bool {
        now >= self.fed + self.pause && now <= self.latest(lease_end)
    }

    /// The latest time for it.
    fn latest(&self, lease_end: Instant) -> Instant {
        (lease_end + self.margin).before(self.timeout)
    }

    /// As the service is told.
    pub(crate) fn state(&self) -> WatchdogState {
        let device = self.timer.name();
        let seconds = self.timeout.as_secs();
        match &self.failure {
            Some(why) => WatchdogState::Failed { device, why: why.clone() },
            None if self.counts => WatchdogState::Counts { device, seconds },
            None => WatchdogState::Rests { device, seconds },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex, MutexGuard};

    use proptest::prelude::*;

    use super::*;

    /// A timer that knows when the machine is reset.
    #[derive(Debug, Default)]
    struct Kernel {
        now: Instant,
        reset_at: Option<Instant>,
        log: Vec<&'static str>,
        refuses: bool,
    }

    #[derive(Debug)]
    struct Fake(Arc<Mutex<Kernel>>);

    const TIMEOUT: Duration = Duration::from_secs(2);
    const MARGIN: Duration = Duration::from_millis(500);
    const PAUSE: Duration = Duration::from_millis(100);

    impl Fake {
        fn act(&self, what: &'static str, counts: bool) -> Result<(), WatchdogError> {
            let mut kernel = self.0.lock().unwrap();
            if kernel.refuses {
                let (path, why) = ("/dev/w".into(), "no".into());
                return Err(WatchdogError::Failed { path, act: what, why });
            }
            kernel.log.push(what);
            kernel.reset_at = counts.then(|| kernel.now + TIMEOUT);
            Ok(())
        }
    }

    impl Timer for Fake {
        fn start(&mut self) -> Result<(), WatchdogError> {
            self.act("start", true)
        }
        fn feed(&mut self, _: Instant) -> Result<(), WatchdogError> {
            self.act("feed", true)
        }
        fn stop(&mut self) -> Result<(), WatchdogError> {
            self.act("stop", false)
        }
        fn name(&self) -> String {
            "/dev/w".into()
        }
    }

    /// What the machine sees.
    struct View(Arc<Mutex<Kernel>>);

    impl View {
        fn look(&self) -> MutexGuard<'_, Kernel> {
            self.0.lock().unwrap()
        }
    }

    fn rig() -> (Watchdog, View) {
        let kernel = Arc::new(Mutex::new(Kernel::default()));
        let timer = Box::new(Fake(Arc::clone(&kernel)));
        (Watchdog::new(timer, TIMEOUT, MARGIN, PAUSE), View(kernel))
    }

    fn at(ms: u64) -> Instant {
        Instant(ms * 1_000_000)
    }

    #[test]
    fn it_counts_only_while_it_is_needed() {
        let (mut dog, kernel) = rig();
        dog.try_out().unwrap();
        assert!(!dog.tend(at(0), at(2000), false));
        assert!(dog.tend(at(1), at(2000), true));
        assert!(matches!(dog.state(), WatchdogState::Counts { seconds: 2, .. }));
        assert!(!dog.tend(at(50), at(2000), true), "too soon");
        assert!(!dog.tend(at(200), at(2000), true));
        assert!(dog.tend(at(300), at(2000), false));
        assert!(matches!(dog.state(), WatchdogState::Rests { .. }));
        assert_eq!(kernel.look().log, ["start", "stop", "start", "feed", "stop"]);
        assert_eq!(kernel.look().reset_at, None);
    }

    #[test]
    fn a_failure_is_a_state_and_ends() {
        let (mut dog, kernel) = rig();
        kernel.look().refuses = true;
        assert!(dog.try_out().is_err());
        assert!(dog.tend(at(0), at(2000), true));
        assert!(matches!(dog.state(), WatchdogState::Failed { .. }));
        assert!(!dog.tend(at(10), at(2000), true), "said once");
        kernel.look().refuses = false;
        assert!(dog.tend(at(20), at(2000), true));
        assert!(matches!(dog.state(), WatchdogState::Counts { .. }));
    }

    proptest! {
        /// Whatever the lease does and whenever the guard stops looking: a machine on which something
        /// is held is reset by the end of lease and margin, and never while its lease is good and
        /// the guard looks.
        #[test]
        fn the_machine_is_gone_by_the_end_of_lease_and_margin(
            steps in proptest::collection::vec((20_u64..250, proptest::bool::weighted(0.6)), 1..80),
        ) {
            let (mut dog, kernel) = rig();
            let mut now = at(10_000);
            let mut lease_end = now + Duration::from_secs(2);
            for (step, renewed) in steps {
                kernel.look().now = now;
                dog.tend(now, lease_end, true);
                let reset_at = kernel.look().reset_at.unwrap();
                prop_assert!(reset_at <= lease_end + MARGIN, "alive beyond lease and margin");
                now += Duration::from_millis(step);
                if now >= lease_end {
                    break;
                }
                prop_assert!(reset_at > now, "reset under a lease");
                if renewed {
                    lease_end = now + Duration::from_secs(2);
                }
            }
        }
    }
}
