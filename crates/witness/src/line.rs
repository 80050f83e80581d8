//! The witness line: the string that names a witness, with its address and one cluster's secret.

use wolfpack_netdrv::digits::{decode, encode};
use wolfpack_netdrv::join::{TokenSecret, checksum};
use wolfpack_types::membership::{REMOTE_SECRET_CHARS, REMOTE_WITNESS};
use zeroize::Zeroizing;

/// Longest name of a host.
const HOST_BYTES_MAX: usize = 180;
/// In the place of the host: the witness connects to the nodes, at this port.
pub const CALLS: &str = "@";

/// What `wolfpack-witness invite` prints: `wolfpack-witness1-HOST-PORT-SECRET`.
#[derive(Clone, PartialEq, Eq)]
pub struct Line {
    /// A name or an address, or [`CALLS`].
    pub host: String,
    pub port: u16,
    pub secret: TokenSecret,
}

impl std::fmt::Debug for Line {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Line({}-{}, ..)", self.host, self.port)
    }
}

/// Whether nodes can look for a host of this name.
#[must_use]
pub fn valid_host(host: &str) -> bool {
    let usual = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | ':' | '-' | '_');
    (1..=HOST_BYTES_MAX).contains(&host.len()) && host.chars().all(usual)
}

impl Line {
    /// Whether the witness connects to the nodes, and not they to it.
    #[must_use]
    pub fn calls(&self) -> bool {
        self.host == CALLS
    }

    /// The line.
    #[must_use]
    pub fn to_text(&self) -> String {
        let place = format!("{}-{}", self.host, self.port);
        let mut bytes = Zeroizing::new(self.secret.to_vec());
        bytes.extend_from_slice(&self.check(&place));
        format!("{REMOTE_WITNESS}{place}-{}", encode(&bytes))
    }

    /// Tells a line that was changed when it was copied.
    fn check(&self, place: &str) -> [u8; 4] {
        checksum(&Zeroizing::new([self.secret.as_slice(), place.as_bytes()].concat()))
    }

    /// Reads a line.
    ///
    /// # Errors
    /// What is wrong with it, in words.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        const PART: &str = "the line is incomplete or was changed: copy the whole line that \
                            'wolfpack-witness invite' printed";
        let rest = text.strip_prefix(REMOTE_WITNESS).ok_or(PART)?;
        let (place, secret) = rest.rsplit_once('-').ok_or(PART)?;
        let (host, port) = place.rsplit_once('-').ok_or(PART)?;
        let bytes = Zeroizing::new(decode(secret).ok_or(PART)?);
        let (secret, check) = bytes.split_first_chunk::<16>().ok_or(PART)?;
        let port = port.parse().map_err(|_| PART)?;
        let line = Self { host: host.to_owned(), port, secret: Zeroizing::new(*secret) };
        let whole = (valid_host(host) || line.calls()) && line.check(place) == *check;
        if whole { Ok(line) } else { Err(PART) }
    }
}

const _: () = assert!(REMOTE_SECRET_CHARS == (16_usize + 4) * 8 / 5, "secret and checksum");

#[cfg(test)]
mod tests {
    use wolfpack_types::membership::shown_place;

    use super::*;

    #[test]
    fn a_line_is_read_back_and_a_changed_one_is_refused() {
        for host in ["10.0.0.9", "2001:db8::9", "my-box.example.org", CALLS] {
            let line = Line { host: host.into(), port: 3345, secret: Zeroizing::new([7; 16]) };
            let text = line.to_text();
            assert!(text.len() < 255, "a place is no longer");
            assert!(Line::parse(&text) == Ok(line), "{text}");
            assert_eq!(shown_place(&text), format!("{REMOTE_WITNESS}{host}-3345"));
            assert!(Line::parse(shown_place(&text)).is_err());
            for at in 0..text.len() {
                let other = if &text[at..=at] == "7" { "8" } else { "7" };
                let changed = format!("{}{other}{}", &text[..at], &text[at + 1..]);
                assert!(Line::parse(&changed).is_err(), "{changed}");
                assert!(Line::parse(&text[..at]).is_err(), "{}", &text[..at]);
            }
        }
    }

    #[test]
    fn a_host_is_a_name_or_an_address() {
        assert!(!valid_host("") && !valid_host("a b") && !valid_host("a/b"));
        assert!(!valid_host(&"x".repeat(181)));
    }
}
