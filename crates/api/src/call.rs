//! A request as a handler receives it: decoded, bounded, and with the caller's identity. Pure.

use std::collections::BTreeMap;

use hyper::body::Bytes;
use serde::de::DeserializeOwned;

use crate::problem::{Kind, Problem};
use crate::strict;

/// The parameters that are true or false, at every address.
pub(crate) const FLAGS: [&str; 6] =
    ["dry_run", "keep_address", "force", "delete", "paths", "recursive"];

#[derive(Clone, Debug, Default)]
pub(crate) struct Call {
    /// What stands in the braces of the route's path.
    pub(crate) names: Vec<String>,
    pub(crate) query: BTreeMap<String, String>,
    pub(crate) body: Bytes,
    pub(crate) if_match: Option<String>,
}

/// A part of a path or query without its escapes.
pub(crate) fn decode(text: &str, plus_is_space: bool) -> Result<String, Problem> {
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        let digit = |byte: Option<u8>| byte.and_then(|b| char::from(b).to_digit(16));
        out.push(match byte {
            b'+' if plus_is_space => b' ',
            b'%' => match (digit(bytes.next()), digit(bytes.next())) {
                (Some(high), Some(low)) => u8::try_from(high << 4 | low).unwrap_or_default(),
                _ => {
                    return Err(malformed(
                        "'%' is followed by two hexadecimal digits in an address",
                    ));
                }
            },
            byte => byte,
        });
    }
    String::from_utf8(out).map_err(|_| malformed("the address is not UTF-8"))
}

pub(crate) fn malformed(what: impl Into<String>) -> Problem {
    Problem::new(Kind::Malformed, what, "see /v1/openapi.json")
}

/// A request that fits the description, and breaks a rule for which OpenAPI has no form.
pub(crate) fn invalid(what: impl Into<String>) -> Problem {
    Problem::new(Kind::Invalid, what, "see /v1/openapi.json")
}

impl Call {
    /// The parameters behind the question mark: those that the route knows, each once.
    pub(crate) fn parameters(
        query: &str,
        known: impl Iterator<Item = &'static str> + Clone,
    ) -> Result<BTreeMap<String, String>, Problem> {
        let mut all = BTreeMap::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = decode(name, true)?;
            let value = decode(value, true)?;
            if !known.clone().any(|known| known == name) {
                let known: Vec<&str> = known.collect();
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                let name = name.escape_debug();
                return Err(malformed(format!(
                    "there is no parameter '{name}' here; there is: {known}"
                )));
            }
            // Not the empty text either: that is what a script sends for a variable that is not set.
            if FLAGS.contains(&name.as_str()) && value != "true" && value != "false" {
                return Err(malformed(format!("parameter '{name}' is true or false")));
            }
            if all.insert(name.clone(), value).is_some() {
                return Err(malformed(format!("parameter '{name}' is given twice")));
            }
        }
        Ok(all)
    }

    pub(crate) fn name(&self, index: usize) -> String {
        self.names.get(index).cloned().unwrap_or_default()
    }

    pub(crate) fn text(&self, name: &str) -> Option<String> {
        self.query.get(name).cloned()
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.query.get(name).is_some_and(|value| value == "true")
    }

    pub(crate) fn number(&self, name: &str, max: u32) -> Result<Option<u32>, Problem> {
        let Some(text) = self.query.get(name) else { return Ok(None) };
        match text.parse() {
            Ok(number) if number <= max => Ok(Some(number)),
            _ => Err(malformed(format!("parameter '{name}' is a whole number up to {max}"))),
        }
    }

    /// The body as JSON. An empty one has no fields.
    pub(crate) fn body<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        let body: &[u8] = if self.body.is_empty() { b"{}" } else { &self.body };
        // A list would do for the fields in their order.
        if !body.trim_ascii_start().starts_with(b"{") {
            return Err(malformed("the body is a JSON object"));
        }
        let unfit = |e| malformed(format!("the body does not fit: {e}"));
        strict::read(body).map_err(unfit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_decoded_once() {
        assert_eq!(decode("a%2Fb%20c+%3cb%3E%C3%BC", false).unwrap(), "a/b c+<b>\u{fc}");
        assert_eq!(decode("a+%2541", true).unwrap(), "a %41");
        for bad in ["%", "%2", "%zz", "%ff", "%C3%28"] {
            assert_eq!(decode(bad, false).unwrap_err().kind, Kind::Malformed, "{bad}");
        }
    }

    #[test]
    fn parameters_are_those_that_are_known_and_come_once() {
        let known = || ["to", "dry_run"].into_iter();
        let query = Call::parameters("to=b%26c&dry_run=true", known()).unwrap();
        let call = Call { query, ..Call::default() };
        assert_eq!(call.text("to").as_deref(), Some("b&c"));
        assert!(call.flag("dry_run") && !call.flag("other"));
        assert!(call.number("to", 5).is_err());
        for unclear in ["dry_run", "dry_run=", "dry_run=1"] {
            assert!(
                Call::parameters(unclear, known()).unwrap_err().detail.contains("true or false")
            );
        }
        let unknown = Call::parameters("dryrun=true", known()).unwrap_err().detail;
        assert!(unknown.contains("'dryrun'") && unknown.contains("dry_run"), "{unknown}");
        assert!(Call::parameters("to=a&to=b", known()).unwrap_err().detail.contains("twice"));
    }

    #[test]
    fn bodies_are_read_with_care() {
        #[derive(serde::Deserialize, Debug)]
        #[serde(deny_unknown_fields)]
        struct Body {
            #[serde(default)]
            to: Option<String>,
        }
        let read = |text: &str| {
            Call { body: Bytes::copy_from_slice(text.as_bytes()), ..Call::default() }.body::<Body>()
        };
        assert_eq!(read("").unwrap().to, None);
        assert_eq!(read(r#"{"to":"b"}"#).unwrap().to.as_deref(), Some("b"));
        let deep = format!(r#"{{"to":{}"#, "[".repeat(100_000));
        for bad in [r#"{"too":"b"}"#, r#"{"to":"b""#, "[]", "\u{0}", &deep] {
            assert_eq!(read(bad).unwrap_err().kind, Kind::Malformed);
        }
    }
}
