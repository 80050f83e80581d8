//! Parsers for flag values that several commands share.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use wolfpack_kinds::values::parse_duration;
use wolfpack_types::pair::OwnerLoss;

/// Seconds, or a duration with its unit: `90`, `90s`, `5m`.
pub(crate) fn seconds(text: &str, most: u64) -> Result<u64, String> {
    let second = Duration::from_secs(1);
    let whole = |span: &Duration| span.subsec_nanos() == 0;
    let span = parse_duration(text, second).filter(whole).map(|span| span.as_secs());
    span.filter(|n| (1..=most).contains(n)).ok_or_else(|| {
        format!("expected seconds from 1 to {most}, or a duration such as 90s or 5m")
    })
}

/// A property with its value.
pub(crate) fn property(text: &str) -> Result<(String, String), String> {
    let wrong = || "expected KEY=VALUE".to_owned();
    let (key, value) = text.split_once('=').ok_or_else(wrong)?;
    // As in 'KEY = VALUE': the blanks around the sign are not meant.
    let value = if key.ends_with(' ') { value.trim_start() } else { value };
    let key = key.trim();
    if key.is_empty() { Err(wrong()) } else { Ok((key.to_owned(), value.to_owned())) }
}

/// The properties as a map; one given twice is a mistake, not a choice.
pub(crate) fn properties(set: &[(String, String)]) -> Result<BTreeMap<String, String>, String> {
    let mut map = BTreeMap::new();
    for (key, value) in set {
        if map.insert(key.clone(), value.clone()).is_some() {
            return Err(format!("property '{key}' is given twice"));
        }
    }
    Ok(map)
}

/// The place of a witness. An argument would show the secret of a line to all users of the machine.
pub(crate) fn witness(place: &str) -> Result<String, String> {
    if wolfpack_types::membership::has_password(place) {
        return Err(wolfpack_types::membership::PASSWORD_ELSEWHERE.into());
    }
    if place != "-" {
        return Ok(place.to_owned());
    }
    let line = crate::commands::login::read_secret("-".as_ref()).map_err(|failure| failure.what)?;
    let line = line.trim_start_matches('\u{feff}').trim();
    if line.is_empty() { Err("standard input is empty".into()) } else { Ok(line.to_owned()) }
}

/// The choices of two nodes without a witness.
pub(crate) fn owner_loss() -> impl TypedValueParser<Value = OwnerLoss> {
    let names = PossibleValuesParser::new(OwnerLoss::ALL.map(OwnerLoss::name));
    names.try_map(|name| OwnerLoss::parse(&name).ok_or("no such choice"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blanks_around_the_sign_of_a_property_are_not_meant() {
        let pair = |key: &str, value: &str| Ok((key.to_owned(), value.to_owned()));
        assert_eq!(property("command = /bin/true x"), pair("command", "/bin/true x"));
        assert_eq!(property("separator= "), pair("separator", " "));
        assert_eq!(property("environment=A=b"), pair("environment", "A=b"));
        assert!(property(" = x").is_err() && property("x").is_err());
    }

    #[test]
    fn a_property_is_given_once() {
        let twice = [("a".to_owned(), "1".to_owned()), ("a".to_owned(), "2".to_owned())];
        assert!(properties(&twice).unwrap_err().contains("'a' is given twice"));
    }
}
