//! The join token: a single string that encodes a secret and the addresses of a cluster member.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use wolfpack_netdrv::digits::{decode, encode};
use wolfpack_netdrv::join::{TokenSecret, checksum};
use wolfpack_types::membership::is_remote_witness;
use zeroize::Zeroizing;

/// First in every token: another version of it begins otherwise.
const PREFIX: &str = "wolfpack1-";
/// More than that on one machine is of no use.
const ADDRESSES_MAX: usize = 8;
const TEXT_BYTES_MAX: usize = 512;

/// A token, read or to be written.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) secret: TokenSecret,
    pub(super) port: u16,
    pub(super) addresses: Vec<IpAddr>,
}

impl Token {
    pub(super) fn to_text(&self) -> String {
        let mut bytes = Zeroizing::new(self.secret.to_vec());
        bytes.extend_from_slice(&self.port.to_be_bytes());
        for address in self.addresses.iter().take(ADDRESSES_MAX) {
            match address {
                IpAddr::V4(v4) => {
                    bytes.push(4);
                    bytes.extend_from_slice(&v4.octets());
                }
                IpAddr::V6(v6) => {
                    bytes.push(6);
                    bytes.extend_from_slice(&v6.octets());
                }
            }
        }
        let check = checksum(&bytes);
        bytes.extend_from_slice(&check);
        format!("{PREFIX}{}", encode(&bytes))
    }

    /// Reads what an administrator gave.
    ///
    /// # Errors
    /// What is wrong with it, in words.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        const PART: &str = "is incomplete or was changed when it was copied";
        // Quotes, a full stop, the mark of a file: what was copied with it.
        let text = text.trim_matches(|c: char| !c.is_alphanumeric() && c != '-');
        if text.len() > TEXT_BYTES_MAX {
            return Err("is too long for a token");
        }
        let text = Zeroizing::new(text.to_ascii_lowercase());
        let Some(digits) = text.strip_prefix(PREFIX) else {
            if is_remote_witness(&text) {
                return Err(
                    "is the invitation of a witness, which 'cluster create --witness' takes",
                );
            }
            let other = text.starts_with("wolfpack") && text.contains('-');
            return Err(if other {
                "belongs to another release of Wolfpack: install the same one on both machines"
            } else {
                "is not a token: tokens begin with 'wolfpack1-'"
            });
        };
        let bytes = Zeroizing::new(decode(digits).ok_or(PART)?);
        let (said, check) = bytes.split_last_chunk::<4>().ok_or(PART)?;
        if checksum(said) != *check {
            return Err(PART);
        }
        let (secret, rest) = said.split_first_chunk::<16>().ok_or(PART)?;
        let (port, mut rest) = rest.split_first_chunk::<2>().ok_or(PART)?;
        let mut addresses = Vec::new();
        while let Some((&kind, bytes)) = rest.split_first() {
            let (address, more): (IpAddr, _) = match kind {
                4 => bytes.split_first_chunk::<4>().map(|(v4, r)| (Ipv4Addr::from(*v4).into(), r)),
                6 => bytes.split_first_chunk::<16>().map(|(v6, r)| (Ipv6Addr::from(*v6).into(), r)),
                _ => None,
            }
            .ok_or(PART)?;
            addresses.push(address);
            rest = more;
        }
        if addresses.is_empty() {
            return Err(PART);
        }
        let secret = Zeroizing::new(*secret);
        Ok(Self { secret, port: u16::from_be_bytes(*port), addresses })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> Token {
        let secret = Zeroizing::new(std::array::from_fn(|n| u8::try_from(n * 13).unwrap()));
        let addresses = ["10.77.0.1", "2001:db8::1"].map(|a| a.parse().unwrap()).to_vec();
        Token { secret, port: 3343, addresses }
    }

    #[test]
    fn a_token_is_read_back() {
        let text = token().to_text();
        let shout = text.to_uppercase();
        for copied in [format!(" {text}\n"), format!("'{text}'."), format!("\u{feff}\"{shout}\"")] {
            assert!(Token::parse(&copied) == Ok(token()), "{copied}");
        }
        assert!(Token::parse(&text.replace(PREFIX, "").to_uppercase()).is_err());
    }

    #[test]
    fn a_token_that_lost_a_part_or_was_changed_says_so() {
        let text = token().to_text();
        for length in PREFIX.len()..text.len() {
            assert!(
                Token::parse(&text[..length]).is_err_and(|e| e.contains("is incomplete")),
                "{length}"
            );
        }
        for at in PREFIX.len()..text.len() - 1 {
            let other = if &text[at..=at] == "7" { "8" } else { "7" };
            let changed = format!("{}{other}{}", &text[..at], &text[at + 1..]);
            assert!(Token::parse(&changed).is_err(), "{at}");
        }
        for (other, word) in [
            ("", "not a token"),
            ("hello", "not a token"),
            ("wolfpack2-abc", "another release"),
            ("wolfpack1-ä", "is incomplete"),
            (&"x".repeat(1000), "too long"),
        ] {
            assert!(Token::parse(other).is_err_and(|e| e.contains(word)), "{other}");
        }
    }
}
