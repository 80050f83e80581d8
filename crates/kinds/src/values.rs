//! Normalises values as users type them into the canonical form in which they are stored and
//! compared: durations, sizes, booleans, netmasks, upper-case keywords, and surrounding whitespace.
//!
//! Pure. An unrecognised value is returned unchanged, so that validation can later refuse it in the
//! user's own spelling.

use std::borrow::Cow;
use std::net::Ipv4Addr;
use std::time::Duration;

use crate::schema::ValueKind;

/// Reads a duration: a number, a fraction too, with ms, s, m, h or d behind it, or nothing where the place
/// says the unit.
#[must_use]
pub fn parse_duration(text: &str, unit: Duration) -> Option<Duration> {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, name) = text.split_at(end);
    let unit = match name.trim().to_ascii_lowercase().as_str() {
        "" => unit,
        "ms" | "msec" => Duration::from_millis(1),
        "s" | "sec" | "second" | "seconds" => Duration::from_secs(1),
        "m" | "min" | "minute" | "minutes" => Duration::from_secs(60),
        "h" | "hr" | "hour" | "hours" => Duration::from_secs(3600),
        "d" | "day" | "days" => Duration::from_secs(86_400),
        _ => return None,
    };
    let nanos = scaled(number, unit.as_nanos())?;
    Some(Duration::from_nanos(u64::try_from(nanos).ok()?))
}

/// Reads a number of bytes: digits, a fraction too, with K, M, G or T (powers of 1024) behind them if wanted,
/// also written KB or KiB.
#[must_use]
pub fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let unit = unit.trim().to_ascii_lowercase();
    let letter = unit.strip_suffix("ib").or_else(|| unit.strip_suffix('b')).unwrap_or(&unit);
    let shift = match letter {
        "" if unit != "ib" => 0,
        "k" => 10,
        "m" => 20,
        "g" => 30,
        "t" => 40,
        _ => return None,
    };
    u64::try_from(scaled(number, 1 << shift)?).ok()
}

/// A decimal number of units, exactly; none if it is no number, or not a whole result.
fn scaled(number: &str, unit: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = |s: &str| s.bytes().all(|b| b.is_ascii_digit());
    if whole.is_empty()
        || whole.len() > 20
        || fraction.len() > 9
        || !digits(whole)
        || !digits(fraction)
    {
        return None;
    }
    let tenths = 10_u128.pow(u32::try_from(fraction.len()).ok()?);
    let fraction = if fraction.is_empty() { 0 } else { fraction.parse::<u128>().ok()? };
    let all = whole.parse::<u128>().ok()?.checked_mul(tenths)?.checked_add(fraction)?;
    let all = all.checked_mul(unit)?;
    all.is_multiple_of(tenths).then_some(all / tenths)
}

/// Reads a switch.
#[must_use]
pub fn parse_switch(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// An address with the length of its prefix, where it came with a netmask in dots.
#[must_use]
pub fn with_prefix(text: &str) -> Cow<'_, str> {
    let masked = || {
        let (address, mask) = text.split_once('/')?;
        let address: Ipv4Addr = address.trim().parse().ok()?;
        let mask = u32::from(mask.trim().parse::<Ipv4Addr>().ok()?);
        // Ones, then zeros.
        let good = mask.leading_ones() + mask.trailing_zeros() == 32 || mask == 0;
        good.then(|| format!("{address}/{}", mask.leading_ones()))
    };
    masked().map_or(Cow::Borrowed(text), Cow::Owned)
}

/// The unit in which a setting is stored, by the end of its name.
fn unit_of(name: &str) -> Option<Duration> {
    [("_ms", 1), ("_s", 1000), ("_hours", 3_600_000)]
        .into_iter()
        .find(|(end, _)| name.ends_with(end))
        .map(|(_, ms)| Duration::from_millis(ms))
}

/// A duration in the unit of its setting, as a number.
fn in_unit(name: &str, value: &str) -> Option<String> {
    let unit = unit_of(name)?;
    let span = parse_duration(value, unit)?.as_nanos();
    span.is_multiple_of(unit.as_nanos()).then(|| (span / unit.as_nanos()).to_string())
}

/// A property of a resource's type as it is stored.
#[must_use]
pub fn property(name: &str, kind: &ValueKind, value: &str) -> String {
    let trimmed = value.trim();
    let read = match kind {
        // A plug-in may mean its blanks; what is built in is read by those who know it.
        ValueKind::Text | ValueKind::Files => return value.to_owned(),
        ValueKind::Integer { .. } => in_unit(name, trimmed),
        // As it came, where it is understood so already: "512M" stays "512M".
        ValueKind::Bytes { .. } if crate::schema::parse_bytes(trimmed).is_some() => None,
        ValueKind::Bytes { .. } => parse_size(trimmed).map(|n| n.to_string()),
        ValueKind::Boolean => parse_switch(trimmed).map(|on| on.to_string()),
        ValueKind::Choice(words) => {
            words.iter().find(|w| w.eq_ignore_ascii_case(trimmed)).map(ToString::to_string)
        }
        ValueKind::Path => None,
    };
    read.unwrap_or_else(|| trimmed.to_owned())
}

/// A setting of a group, resource, node or the cluster as it is stored.
#[must_use]
pub fn policy(name: &str, value: &str) -> String {
    let trimmed = value.trim();
    let read = match name {
        "maintenance" | "on_standby" => {
            parse_switch(trimmed).map(|on| if on { "yes" } else { "no" }.to_owned())
        }
        "every" if trimmed.eq_ignore_ascii_case("all") => Some("all".into()),
        "restart_action" | "failback" | "failover_threshold" | "capacity" | "retry_period_ms"
            if trimmed.chars().all(|c| c.is_ascii_alphabetic()) =>
        {
            Some(trimmed.to_ascii_lowercase())
        }
        _ => in_unit(name, trimmed),
    };
    read.unwrap_or_else(|| trimmed.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units_and_fractions() {
        let ms = |text| parse_duration(text, Duration::from_millis(1)).map(|d| d.as_millis());
        for (text, wanted) in [
            ("5000", 5000),
            ("5s", 5000),
            (" 5 s ", 5000),
            ("1.5s", 1500),
            ("250ms", 250),
            ("2m", 120_000),
            ("2 Min", 120_000),
            ("1h", 3_600_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(ms(text), Some(wanted), "{text}");
        }
        for bad in ["", "s", "5 years", "1.2.3s", "-5s", ".5s", "5s5", "99999999999999999999d"] {
            assert_eq!(ms(bad), None, "{bad}");
        }
    }

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, wanted) in [
            ("512", 512),
            ("1G", 1 << 30),
            ("1GiB", 1 << 30),
            ("512MB", 512 << 20),
            ("2 GB", 2 << 30),
            ("1.5g", 3 << 29),
            ("7b", 7),
        ] {
            assert_eq!(parse_size(text), Some(wanted), "{text}");
        }
        for bad in ["", "G", "1X", "1.1", "-1G", "1GG", "1ib", "99999999999T"] {
            assert_eq!(parse_size(bad), None, "{bad}");
        }
    }

    #[test]
    fn netmasks_become_prefixes_and_nothing_else_is_touched() {
        assert_eq!(with_prefix("192.0.2.10/255.255.255.0"), "192.0.2.10/24");
        assert_eq!(with_prefix("192.0.2.10 / 255.255.255.255"), "192.0.2.10/32");
        for same in ["192.0.2.10/24", "192.0.2.10/255.0.255.0", "fd77::1/64", "web", "1/2/3"] {
            assert_eq!(with_prefix(same), same);
        }
    }

    #[test]
    fn a_value_is_stored_in_one_form_or_as_it_came() {
        let number = ValueKind::Integer { min: 0, max: 3_600_000 };
        let size = ValueKind::Bytes { min: 0, max: u64::MAX };
        let word = ValueKind::Choice(vec!["auto".into(), "ext4".into()]);
        for (name, kind, value, wanted) in [
            ("stop_timeout_ms", &number, "5s", "5000"),
            ("stop_timeout_ms", &number, " 5000 ", "5000"),
            ("stop_timeout_ms", &number, "soon", "soon"),
            ("port", &number, "5s", "5s"),
            ("memory_max", &size, "512M", "512M"),
            ("memory_max", &size, "1.5 GiB", "1610612736"),
            ("read_only", &ValueKind::Boolean, "Yes", "true"),
            ("read_only", &ValueKind::Boolean, "0", "false"),
            ("read_only", &ValueKind::Boolean, "perhaps", "perhaps"),
            ("filesystem", &word, "EXT4", "ext4"),
            ("directory", &ValueKind::Path, " /srv ", "/srv"),
            ("separator", &ValueKind::Text, " ", " "),
        ] {
            assert_eq!(property(name, kind, value), wanted, "{name}={value}");
            assert_eq!(property(name, kind, wanted), wanted, "{name}={wanted}: again");
        }
        for (name, value, wanted) in [
            ("maintenance", "YES", "yes"),
            ("restart_delay_ms", "2 s", "2000"),
            ("retry_period_ms", "Never", "never"),
            ("failback", "22-6", "22-6"),
            ("failover_period_hours", "1d", "24"),
            ("failover_period_hours", "90m", "90m"),
            ("preferred", " a,b ", "a,b"),
        ] {
            assert_eq!(policy(name, value), wanted, "{name}={value}");
        }
    }
}
