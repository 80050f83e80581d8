//! When the next check of a resource is due.

use std::time::Duration;

use wolfpack_types::Instant;

/// A poll period of zero means never.
pub(super) fn after(now: Instant, ms: u32) -> Instant {
    if ms == 0 { Instant::FAR } else { now + Duration::from_millis(ms.into()) }
}

/// The first time: somewhere within the period.
pub(super) fn spread(now: Instant, ms: u32, id: u128) -> Instant {
    if ms == 0 {
        return Instant::FAR;
    }
    // Identities are random, but tests count: mixed (Fibonacci hashing).
    #[expect(clippy::cast_possible_truncation, reason = "both halves are mixed")]
    let folded = id as u64 ^ (id >> 64) as u64;
    let mixed = folded.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    let part = (mixed * u64::from(ms)) >> 32;
    now + Duration::from_millis(part + 1)
}
