//! The properties of a health check, which asks an application as its clients do. The resource
//! monitor runs it.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_types::secrets::Secret;

use crate::properties::{bad, split_words};
use crate::schema::{PropertyError, PropertySchema, ValueKind, optional, typed};

pub const CHECK: &str = "check";
/// Before a check: it asks only whether the application lives.
pub const ALIVE: &str = "alive:";
/// Begins the line in which a check says `unwell`, `busy` or `unknown`.
pub const RESULT: &str = "WOLFPACK_HEALTH=";
const TIMEOUT: &str = "check_timeout_ms";
const FAILURES: &str = "check_failures";

pub const SCHEMA: [PropertySchema; 3] = [
    optional(
        CHECK,
        "What shows that it serves: tcp:PORT, tcp:ADDRESS:PORT, an http:// or https:// URL, or a \
         command. It is online only once this has passed. With alive: in front, an answer that is \
         late or an error only warns.",
        None,
    ),
    // A monitor takes a check of 20 s for one that hangs.
    typed(
        TIMEOUT,
        ValueKind::Integer { min: 100, max: 15_000 },
        false,
        Some("10000"),
        "Milliseconds that one check may take.",
    ),
    typed(
        FAILURES,
        ValueKind::Integer { min: 1, max: 1000 },
        false,
        Some("3"),
        "The resource has failed when so many checks in a row have.",
    ),
];

/// A health check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Check {
    pub probe: Probe,
    pub timeout: Duration,
    pub failures: u32,
    /// It begins with [`ALIVE`].
    pub is_lenient: bool,
}

/// What is asked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Probe {
    /// A port or URL for `wolfpack-probe`, with its scheme in lower case.
    Network(Secret),
    Command {
        program: String,
        arguments: Vec<Secret>,
    },
}

impl Check {
    /// Reads it from properties that their schema has accepted.
    ///
    /// # Errors
    /// `check` has none of its forms.
    pub fn of(given: &BTreeMap<String, String>) -> Result<Option<Self>, PropertyError> {
        let text = given.get(CHECK).map(|text| text.trim()).filter(|text| !text.is_empty());
        let Some(text) = text else { return Ok(None) };
        let number = |name: &str| given.get(name).and_then(|text| text.parse::<u32>().ok());
        Ok(Some(Self {
            is_lenient: after_alive(text).is_some(),
            probe: probe(after_alive(text).unwrap_or(text)).map_err(|why| bad(CHECK, why))?,
            timeout: Duration::from_millis(number(TIMEOUT).unwrap_or(10_000).into()),
            failures: number(FAILURES).unwrap_or(3),
        }))
    }
}

/// The rest of a check that begins with [`ALIVE`].
#[must_use]
pub fn after_alive(check: &str) -> Option<&str> {
    let (first, rest) = check.trim().split_at_checked(ALIVE.len())?;
    first.eq_ignore_ascii_case(ALIVE).then(|| rest.trim())
}

/// Whether these properties have such a check.
#[must_use]
pub fn is_lenient(given: &BTreeMap<String, String>) -> bool {
    given.get(CHECK).is_some_and(|check| after_alive(check).is_some())
}

fn probe(text: &str) -> Result<Probe, String> {
    const FORMS: &str =
        "expected tcp:PORT, tcp:ADDRESS:PORT, an http:// or https:// URL, or a command";
    let scheme = text.split_once(':').filter(|(first, _)| !first.contains([' ', '/']));
    let Some((scheme, rest)) = scheme else {
        if is_port(text) {
            return Err(format!("a port is written tcp:{text}"));
        }
        let (program, arguments) = command(text)?;
        let arguments = arguments.into_iter().map(Secret::from).collect();
        return Ok(Probe::Command { program, arguments });
    };
    let scheme = scheme.to_ascii_lowercase();
    let place = rest.trim().trim_start_matches("//");
    match scheme.as_str() {
        "tcp" if is_port(place) || is_host(place) && split_port(place).1.is_some() => {
            Ok(Probe::Network(format!("tcp:{place}").into()))
        }
        "http" | "https" => {
            url_host(text, ["http", "https"])?;
            Ok(Probe::Network(format!("{scheme}:{rest}").into()))
        }
        _ => Err(FORMS.into()),
    }
}

fn is_port(text: &str) -> bool {
    text.parse::<u16>().is_ok_and(|port| port > 0)
}

fn split_port(place: &str) -> (&str, Option<&str>) {
    let parts = if place.ends_with(']') { None } else { place.rsplit_once(':') };
    parts.map_or((place, None), |(host, port)| (host, Some(port)))
}

/// A name or address, with or without a port.
fn is_host(place: &str) -> bool {
    let (host, port) = split_port(place);
    let named =
        !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let v6 = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    (named || v6.is_some_and(|v6| v6.parse::<std::net::Ipv6Addr>().is_ok()))
        && port.is_none_or(is_port)
}

/// The host and port of a URL: the only part that is no secret.
pub fn url_host<'a>(url: &'a str, schemes: [&str; 2]) -> Result<&'a str, String> {
    let known = |scheme: &str| schemes.iter().any(|s| s.eq_ignore_ascii_case(scheme));
    let Some((_, rest)) = url.split_once("://").filter(|(scheme, _)| known(scheme)) else {
        return Err(format!("the URL must begin with {}:// or {}://", schemes[0], schemes[1]));
    };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = authority.rsplit('@').next().unwrap_or_default();
    if !is_host(host) || !url.chars().all(|c| c.is_ascii_graphic()) {
        return Err("the URL is not valid: check host and port, and write blanks and the special \
                    characters of a password with %, such as %20"
            .into());
    }
    Ok(host)
}

/// Splits a command into its program and arguments.
///
/// # Errors
/// It has wrong quotes, no program, or a relative path.
pub fn command(line: &str) -> Result<(String, Vec<String>), String> {
    let mut words = split_words(line)?.into_iter();
    let program = words.next().filter(|word| !word.is_empty()).ok_or("contains no program")?;
    if program.contains('/') && !program.starts_with('/') {
        return Err(format!("'{program}' is relative; use an absolute path"));
    }
    Ok((program, words.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alive_may_precede_any_check() {
        let read = |text: &str| Check::of(&[(CHECK.into(), text.into())].into());
        let strict = read("tcp:80").unwrap().unwrap();
        assert!(!strict.is_lenient);
        assert_eq!(read(" Alive: tcp:80").unwrap(), Some(Check { is_lenient: true, ..strict }));
        read("alive:").unwrap_err();
        read("alive:alive:tcp:80").unwrap_err();
    }

    #[test]
    fn a_check_is_a_port_a_url_or_a_command() {
        for (typed, meant) in [
            ("TCP: 80", "tcp:80"),
            ("tcp://10.0.0.5:80", "tcp:10.0.0.5:80"),
            ("tcp:[fd00::5]:80", "tcp:[fd00::5]:80"),
            ("HTTPS://[::1]/Up?x=1", "https://[::1]/Up?x=1"),
        ] {
            assert_eq!(probe(typed), Ok(Probe::Network(meant.into())));
        }
        let arguments = vec!["-f".into(), "http://x/".into()];
        assert_eq!(
            probe("curl -f http://x/"),
            Ok(Probe::Command { program: "curl".into(), arguments })
        );
        for wrong in
            ["80", "tcp:0", "tcp:65536", "tcp:db", "udp:53", "db:80", "http:/x", "bin/x", "'x"]
        {
            probe(wrong).unwrap_err();
        }
    }
}
