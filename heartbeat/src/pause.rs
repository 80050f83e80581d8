//! The pause detector: notices that the local clock was stopped while a peer's kept running (P6).
//!
//! A machine that is frozen and then resumed with its clock unchanged believes that its lease still
//! holds. The peers' clocks reveal the pause. The offset *peer's clock in a heartbeat - local clock
//! at receipt* can fall without limit when a heartbeat is delayed, but it can rise only through
//! clock drift or a decrease in delay. The highest recent offset therefore corresponds to the
//! smallest delay and serves as the baseline. An offset more than L/4 above the baseline means that
//! the local clock is behind.
//!
//! Two rules protect the baseline:
//!
//! - It is used only after samples have been collected over T_detect. The first few heartbeats may
//!   all be late, because they waited in a socket while the driver was busy.
//! - It rises only as the local clock advances. Heartbeats that queued up for a frozen machine (in
//!   the ring of its network card) all arrive at the same local time, each with an offset one
//!   period above the previous one. They would otherwise raise the baseline in steps too small to
//!   detect.

use std::time::Duration;

use wolfpack_types::times::DRIFT_PPM;
use wolfpack_types::{Instant, Times};

/// Length of the baseline's window, in leases. The baseline is the highest offset in the current
/// and the previous half window. The window is long enough that a spell of delay does not become
/// the baseline, and short enough that the drift allowance over it (2 rho x 30 L = 0.06 L) stays
/// well below L/4.
const WINDOW_LEASES: u32 = 30;

/// Maximum relative drift of two clocks, in ppm: (1 + rho) / (1 - rho) - 1, rounded up.
const APART_PPM: i128 = 2 * DRIFT_PPM as i128 + 5;

/// The highest offset in an interval, and when it was sampled.
#[derive(Clone, Copy, Debug)]
struct Highest {
    offset: i128,
    at: Instant,
}

impl Highest {
    /// The highest offset that drift alone can explain at `now`.
    fn expected(self, now: Instant) -> i128 {
        let age = i128::from(now.0) - i128::from(self.at.0);
        self.offset + age.max(0) * APART_PPM / 1_000_000
    }
}

/// Watches the clock of one instance of a peer.
#[derive(Clone, Debug)]
pub(crate) struct PauseWatch {
    /// The highest offset of the current half window. `None` until a sample of it has aged enough
    /// to join the baseline.
    current: Option<Highest>,
    current_since: Instant,
    previous: Option<Highest>,
    /// The highest offset since `fresh_since`; `fresh_before` covers the T_detect before that.
    /// Neither is part of the baseline yet.
    fresh: Option<Highest>,
    fresh_since: Instant,
    fresh_before: Option<Highest>,
    /// Number of samples taken at distinct times.
    readings: u32,
    /// The baseline has had enough samples. It stays in use when a longer lease would ask for more.
    known: bool,
    last: Instant,
}

impl PauseWatch {
    /// Starts with the first heartbeat of an instance.
    pub(crate) fn new(now: Instant, clock: Instant) -> Self {
        let current = Some(Highest { offset: offset(now, clock), at: now });
        Self {
            current,
            current_since: now,
            previous: None,
            fresh: None,
            fresh_since: now,
            fresh_before: None,
            readings: 1,
            known: false,
            last: now,
        }
    }

    /// Processes a further heartbeat. Returns how far the local clock is behind, if that is more
    /// than a quarter of the lease. A pause is reported once; the new offset then becomes the
    /// baseline.
    pub(crate) fn observe(
        &mut self,
        now: Instant,
        clock: Instant,
        times: &Times,
    ) -> Option<Duration> {
        let offset = offset(now, clock);
        let lease = times.lease;
        let needed = times.misses;
        // Heartbeats that arrive at nearly the same time may share one delay, so count them once.
        if now.since(self.last) >= times.heartbeat / 2 {
            self.readings = self.readings.saturating_add(1);
            self.last = now;
        }
        self.let_rise(now, times);
        let baseline = [self.previous, self.current].into_iter().flatten();
        let expected = baseline.map(|highest| highest.expected(now)).max().unwrap_or(offset);
        let ahead = offset - expected;
        self.known |= self.readings > needed;
        if self.known && ahead > i128::try_from(lease.as_nanos() / 4).unwrap_or(i128::MAX) {
            *self = Self::new(now, clock);
            return Some(Duration::from_nanos(u64::try_from(ahead).unwrap_or(u64::MAX)));
        }
        if self.known && now.since(self.current_since) >= lease * WINDOW_LEASES / 2 {
            self.previous = self.current.take().or(self.previous);
            self.current_since = now;
        }
        let read = Some(Highest { offset, at: now });
        let place = if self.known { &mut self.fresh } else { &mut self.current };
        *place = higher(*place, read);
        None
    }

    /// Adds samples to the baseline once they are at least T_detect old.
    fn let_rise(&mut self, now: Instant, times: &Times) {
        if now.since(self.fresh_since) >= times.detect() {
            self.current = higher(self.current, self.fresh_before);
            (self.fresh_before, self.fresh) = (self.fresh, None);
            self.fresh_since = now;
        }
    }
}

/// The higher of two offsets; on a tie the newer one, `other`.
fn higher(one: Option<Highest>, other: Option<Highest>) -> Option<Highest> {
    match (one, other) {
        (Some(a), Some(b)) if a.offset > b.offset => Some(a),
        (a, b) => b.or(a),
    }
}

fn offset(now: Instant, clock: Instant) -> i128 {
    i128::from(clock.0) - i128::from(now.0)
}
