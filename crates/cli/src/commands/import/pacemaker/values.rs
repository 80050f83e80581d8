//! Parses values as Pacemaker does: in any letter case, with surrounding blanks, and ignoring what
//! it ignores.

use std::net::Ipv4Addr;

/// What stands for no limit, and for must.
pub(super) const INFINITY: i64 = 1_000_000;
/// The longest time that a property takes: a day.
pub(super) const DAY_MS: u64 = 86_400_000;

/// Whether Pacemaker takes it for true.
pub(super) fn is_true(text: &str) -> bool {
    ["true", "yes", "on", "y", "1"].iter().any(|word| text.trim().eq_ignore_ascii_case(word))
}

/// A score: a number, or `INFINITY` with its sign. What stands behind a number does not count.
pub(super) fn score(text: &str) -> Option<i64> {
    let text = text.trim();
    let (sign, size) = match text.strip_prefix('-') {
        Some(size) => (-1, size),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    if size.eq_ignore_ascii_case("infinity") {
        return Some(sign * INFINITY);
    }
    let digits = &size[..size.find(|c: char| !c.is_ascii_digit()).unwrap_or(size.len())];
    let size = if digits.len() > 9 { INFINITY } else { digits.parse().ok()? };
    Some(sign * size.min(INFINITY))
}

/// A time in milliseconds, at most a day: a number with its unit (without one it is seconds), or a duration of
/// ISO 8601 such as `PT1M`.
pub(super) fn milliseconds(text: &str) -> Option<u64> {
    let text = text.trim();
    if let Some(parts) = text.strip_prefix(['P', 'p']) {
        return duration(parts);
    }
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    // Decimals are taken, and count for nothing.
    let number: u64 = text[..end].split('.').next()?.parse().ok()?;
    let ms = match text[end..].trim().to_ascii_lowercase().as_str() {
        "" | "s" | "sec" => number.checked_mul(1000)?,
        "ms" | "msec" => number,
        "us" | "usec" => number / 1000,
        "m" | "min" => number.checked_mul(60_000)?,
        "h" | "hr" => number.checked_mul(3_600_000)?,
        _ => return None,
    };
    Some(ms.min(DAY_MS))
}

/// What stands behind the `P`.
fn duration(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    let mut seconds = 0_u64;
    let mut number = String::new();
    let mut of_day = false;
    for c in text.chars() {
        if c.is_ascii_digit() {
            number.push(c);
            continue;
        }
        if c == 'T' && !of_day && number.is_empty() {
            of_day = true;
            continue;
        }
        // The 'T' may be missing: there it only tells minutes from months.
        let unit = match (of_day, c) {
            (_, 'S') => 1,
            (true, 'M') => 60,
            (_, 'H') => 3600,
            (_, 'D') => 86_400,
            (_, 'W') => 7 * 86_400,
            (false, 'M') => 30 * 86_400,
            (_, 'Y') => 365 * 86_400,
            _ => return None,
        };
        seconds = number.parse::<u64>().ok()?.checked_mul(unit)?.checked_add(seconds)?;
        number.clear();
    }
    // "P" alone, "PT", and a number without its unit say nothing.
    let whole = number.is_empty() && text.ends_with(|c: char| c != 'T');
    whole.then(|| seconds.saturating_mul(1000).min(DAY_MS))
}

/// A prefix length, also written as a mask.
pub(super) fn prefix(text: &str) -> Option<u8> {
    let text = text.trim();
    if let Ok(mask) = text.parse::<Ipv4Addr>() {
        let ones = mask.to_bits().leading_ones();
        let whole = ones + mask.to_bits().trailing_zeros() == 32 || ones == 32;
        return u8::try_from(ones).ok().filter(|_| whole);
    }
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores() {
        for (text, want) in [
            ("INFINITY", Some(INFINITY)),
            ("infinity", Some(INFINITY)),
            ("-Infinity", Some(-INFINITY)),
            ("+5", Some(5)),
            (" 100 ", Some(100)),
            ("100.5", Some(100)),
            ("-99999999999999999999", Some(-INFINITY)),
            ("much", None),
            ("", None),
        ] {
            assert_eq!(score(text), want, "{text}");
        }
    }

    #[test]
    fn times() {
        for (text, want) in [
            ("20", Some(20_000)),
            ("20S", Some(20_000)),
            ("1.5 s", Some(1_000)),
            ("1min", Some(60_000)),
            ("300ms", Some(300)),
            ("PT1M", Some(60_000)),
            ("PT1H30S", Some(3_630_000)),
            ("P1D", Some(DAY_MS)),
            ("P1M", Some(DAY_MS)),
            ("99999999999999999999", None),
            ("soon", None),
            ("P", None),
            ("PT", None),
            ("PT5", None),
            ("P10S", Some(10_000)),
            ("P5X", None),
        ] {
            assert_eq!(milliseconds(text), want, "{text}");
        }
    }

    #[test]
    fn prefixes() {
        for (text, want) in [
            ("24", Some(24)),
            ("255.255.255.0", Some(24)),
            ("255.255.255.255", Some(32)),
            ("0.0.0.0", Some(0)),
            ("255.0.255.0", None),
            ("eth0", None),
        ] {
            assert_eq!(prefix(text), want, "{text}");
        }
    }
}
