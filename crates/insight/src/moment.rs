//! Parses the times given to `--at`, `--since` and `--until`. Pure.

use crate::clock::{DAY_SECONDS, SECOND, civil};

/// What `--at` and `--since` take: `2026-11-20 18:23`, `18:23:20` (the last time that it was so
/// late), or `10m` (so long ago); UTC.
pub fn parse(text: &str, now_us: u64) -> Result<u64, String> {
    let wrong = || {
        "expected UTC such as '2026-11-20 18:23:20' or '18:23', or an age such as 90s, 10m, 2h or \
         3d"
        .to_owned()
    };
    let text = text.trim().trim_end_matches(['Z', 'z']);
    if let Some(ago) = text.strip_suffix(['s', 'm', 'h', 'd']) {
        let unit = match text.as_bytes().last() {
            Some(b's') => 1,
            Some(b'm') => 60,
            Some(b'h') => 3600,
            _ => DAY_SECONDS,
        };
        let count: u64 = ago.trim().parse().map_err(|_| wrong())?;
        return Ok(now_us.saturating_sub(count.saturating_mul(unit).saturating_mul(SECOND)));
    }
    let (day, of_day) = match text.split_once([' ', 'T']) {
        Some((day, of_day)) => (Some(days(day).ok_or_else(wrong)?), of_day),
        None if text.contains(':') => (None, text),
        None => (Some(days(text).ok_or_else(wrong)?), "0:0"),
    };
    let of_day = micros_of_day(of_day).ok_or_else(wrong)?;
    let us = |day: u64| day.saturating_mul(DAY_SECONDS * SECOND).saturating_add(of_day);
    Ok(day.map_or_else(
        || {
            let today = now_us / SECOND / DAY_SECONDS;
            if us(today) <= now_us { us(today) } else { us(today.saturating_sub(1)) }
        },
        us,
    ))
}

/// `18:23`, `18:23:20` or `18:23:20.123` in microseconds.
fn micros_of_day(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let mut parts = whole.split(':');
    let mut next = |most: u64| match parts.next() {
        None => Some(None),
        Some(part) => part.parse().ok().filter(|&n| n <= most).map(Some),
    };
    let hour = next(23)??;
    let minute = next(59)??;
    let second = next(59)?.unwrap_or(0);
    if parts.next().is_some() || fraction.len() > 6 || !fraction.bytes().all(|b| b.is_ascii_digit())
    {
        return None;
    }
    let fraction: u64 = format!("{fraction:0<6}").parse().ok()?;
    Some((hour * 3600 + minute * 60 + second) * SECOND + fraction)
}

/// Days since 1970 of a date as `2026-11-20`.
fn days(text: &str) -> Option<u64> {
    let mut parts = text.splitn(3, '-').map(|part| part.parse::<u64>().ok());
    let year = parts.next()??;
    let month = parts.next()??;
    let day = parts.next()??;
    // Within a few years' days of the answer there is exactly one with this date, if it exists.
    let year = Some(year).filter(|y| (1970..10_000).contains(y))?;
    let first = (year - 1970) * 365;
    (first..first + 2400).find(|&d| civil(d) == (year, month, day))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::date;

    /// 2026-11-20 18:23:20.123456Z
    const NOW: u64 = 1_795_199_000_123_456;

    #[test]
    fn times_are_read() {
        for (text, wanted) in [
            ("2026-11-20 18:23:20.123456Z", NOW),
            ("2026-11-20T18:23:20", NOW - 123_456),
            ("18:23", NOW - 20_123_456),
            ("2026-11-20", NOW - NOW % (DAY_SECONDS * SECOND)),
            ("90s", NOW - 90 * SECOND),
            ("2h", NOW - 7200 * SECOND),
            // Later than now is yesterday.
            ("18:24:00", NOW - 123_456 + 40 * SECOND - DAY_SECONDS * SECOND),
        ] {
            assert_eq!(parse(text, NOW), Ok(wanted), "{text}");
        }
        for bad in ["", "m", "soon", "2026-02-30", "25:00", "1:2:3:4", "2026-11-20 x", "-5m", "7"] {
            let why = parse(bad, NOW).expect_err(bad);
            assert!(why.contains("18:23"), "{why}");
        }
    }

    #[test]
    fn every_date_is_found_again() {
        for day in (0..60_000).step_by(37).chain([59, 789, 790, 11_016, 11_017]) {
            assert_eq!(days(&date(day * DAY_SECONDS * SECOND)), Some(day));
        }
    }
}
