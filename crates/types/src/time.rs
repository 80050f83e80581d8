//! The only time base of the pure code: nanoseconds of a machine's CLOCK_BOOTTIME.
//!
//! Instants from different machines are never compared: nodes exchange ages, not times.

use std::fmt;
use std::ops::{Add, AddAssign, Sub};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A point of one machine's CLOCK_BOOTTIME, in nanoseconds. Arithmetic saturates.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Instant(pub u64);

impl Instant {
    /// Before everything: the value of "never happened".
    pub const ZERO: Self = Self(0);
    /// After everything: the value of "not planned".
    pub const FAR: Self = Self(u64::MAX);

    /// Time since `earlier`, zero if it is later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// This point moved back, not before zero.
    #[must_use]
    pub fn before(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(span)))
    }
}

/// Seconds of 2026-01-01: a wall clock before that was never set.
const BUILT: u64 = 1_767_225_600;
const TEN_YEARS: u64 = 10 * 365 * 24 * 3600;

/// Whether a wall clock, in seconds since 1970, may be right. Nothing but words for people hangs on it.
#[must_use]
pub const fn may_be_now(wall_s: u64) -> bool {
    wall_s >= BUILT && wall_s < BUILT + TEN_YEARS
}

/// A span in whole milliseconds, `u64::MAX` for a longer one.
#[must_use]
pub fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// A span in whole microseconds, likewise.
#[must_use]
pub fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

/// A span in nanoseconds, likewise.
#[must_use]
pub fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

impl Add<Duration> for Instant {
    type Output = Self;
    fn add(self, span: Duration) -> Self {
        Self(self.0.saturating_add(nanos(span)))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, span: Duration) {
        *self = *self + span;
    }
}

impl Sub for Instant {
    type Output = Duration;
    fn sub(self, earlier: Self) -> Duration {
        self.since(earlier)
    }
}

impl fmt::Display for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}", self.0 / 1_000_000_000, self.0 / 1000 % 1_000_000)
    }
}

impl fmt::Debug for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
