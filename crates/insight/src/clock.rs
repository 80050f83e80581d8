//! Formats times for people: in UTC, and as time elapsed. Pure except for [`now_us`].

use std::time::{SystemTime, UNIX_EPOCH};

use wolfpack_types::micros;

pub const SECOND: u64 = 1_000_000;
pub const DAY_SECONDS: u64 = 86_400;

/// Now, in microseconds since 1970.
#[must_use]
pub fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    micros(since)
}

/// Microseconds since 1970 as UTC: `2026-11-20 18:23:20.123456Z`.
#[must_use]
pub fn utc(us: u64) -> String {
    format!("{} {}.{:06}Z", date(us), time(us), us % SECOND)
}

/// To the second, and without the date if that is today's: `18:23:20Z`.
#[must_use]
pub fn at(us: u64, now_us: u64) -> String {
    if date(us) == date(now_us) {
        format!("{}Z", time(us))
    } else {
        format!("{} {}Z", date(us), time(us))
    }
}

/// The time of day to the millisecond: `18:23:20.123`.
#[must_use]
pub fn time_ms(us: u64) -> String {
    format!("{}.{:03}", time(us), us / 1000 % 1000)
}

/// The date: `2026-11-20`.
#[must_use]
pub fn date(us: u64) -> String {
    let (year, month, day) = civil(us / SECOND / DAY_SECONDS);
    format!("{year:04}-{month:02}-{day:02}")
}

fn time(us: u64) -> String {
    let of_day = us / SECOND % DAY_SECONDS;
    format!("{:02}:{:02}:{:02}", of_day / 3600, of_day / 60 % 60, of_day % 60)
}

/// A span of time in the unit that says most: `360 ms`, `2.4 s`, `12 s`, `3 min`, `5 h`, `4 days`.
#[must_use]
pub fn span(us: u64) -> String {
    let seconds = us / SECOND;
    match seconds {
        0 => format!("{} ms", us / 1000),
        1..=9 => format!("{seconds}.{} s", us / 100_000 % 10),
        10..=119 => format!("{seconds} s"),
        120..=7_199 => format!("{} min", seconds / 60),
        7_200..=172_799 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / DAY_SECONDS),
    }
}

/// Days since 1970 as a date of the Gregorian calendar: Hinnant's `civil_from_days`, which counts
/// years from March so that the leap day comes last.
#[must_use]
pub const fn civil(days: u64) -> (u64, u64, u64) {
    let shifted = days + 719_468;
    let era = shifted / 146_097;
    let of_era = shifted % 146_097;
    let year_of_era = (of_era - of_era / 1460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let from_march = (5 * of_year + 2) / 153;
    let day = of_year - (153 * from_march + 2) / 5 + 1;
    let month = if from_march < 10 { from_march + 3 } else { from_march - 9 };
    let year = year_of_era + era * 400 + if month <= 2 { 1 } else { 0 };
    (year, month, day)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-11-20 18:23:20.123456Z
    const NOW: u64 = 1_795_199_000_123_456;

    #[test]
    fn times_are_written() {
        assert_eq!(utc(NOW), "2026-11-20 18:23:20.123456Z");
        assert_eq!(at(NOW - 60 * SECOND, NOW), "18:22:20Z");
        assert_eq!(at(NOW - DAY_SECONDS * SECOND, NOW), "2026-11-19 18:23:20Z");
        assert_eq!(time_ms(NOW), "18:23:20.123");
    }

    #[test]
    fn spans_say_what_matters() {
        let said =
            [360_000, 2_430_000, 12 * SECOND, 185 * SECOND, 9000 * SECOND, u64::MAX].map(span);
        assert_eq!(said[..5], ["360 ms", "2.4 s", "12 s", "3 min", "2 h"]);
        assert!(said[5].ends_with("days"));
    }
}
