//! Sealing: encrypts the content of a sealed witness, and authenticates it together with its
//! location. Pure.
//!
//! ```text
//!  cluster key ─HKDF─▶ wrapping key ─seals─▶ register secret, in each node's key block
//!  secret ─HKDF─┬▶ "cipher" ─seals─▶ slots, bodies, checkpoints, records:
//!               │                    | nonce 24 | ciphertext | tag 16 |
//!               └▶ "nonce"  ─HMAC─▶ their nonces
//! ```
//! The cipher is XChaCha20-Poly1305. Kind, block number and station are associated data, so a block
//! that was copied to another location is rejected. The nonce is a keyed hash of associated data
//! and content. This needs no source of randomness, and equal nonces imply the same bytes at the
//! same location.
//!
//! The secret is random and does not change with the cluster key. The blocks of a node therefore
//! stay readable, however many key changes it misses.
//!
//! An old block that is restored to its original location has a valid tag. The register rejects
//! anything older than what it has already read (`register::newest`).

use std::borrow::Cow;
use std::fmt;

use hkdf::Hkdf;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use wolfpack_cipher::XChaCha20Poly1305;
use wolfpack_types::ClusterId;
use wolfpack_types::register::is_sealed;

use super::Station;
use super::frame::Kind;

const KEY: usize = 32;
const NONCE: usize = 24;
const TAG: usize = 16;

/// The secret of a register, or a key that wraps it. Never shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct WitnessKey([u8; KEY]);

impl From<[u8; KEY]> for WitnessKey {
    fn from(bytes: [u8; KEY]) -> Self {
        Self(bytes)
    }
}

impl fmt::Debug for WitnessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WitnessKey(..)")
    }
}

impl WitnessKey {
    pub(super) const fn bytes(self) -> [u8; KEY] {
        self.0
    }

    fn derive(self, what: &[u8]) -> Self {
        let mut key = [0; KEY];
        Hkdf::<Sha256>::new(None, &self.0)
            .expand(what, &mut key)
            .expect("one block of output is always allowed");
        Self(key)
    }
}

/// A secret with the keys made of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Keys {
    pub(super) secret: WitnessKey,
    cipher: WitnessKey,
    nonce: WitnessKey,
}

impl From<WitnessKey> for Keys {
    fn from(secret: WitnessKey) -> Self {
        Self { secret, cipher: secret.derive(b"cipher"), nonce: secret.derive(b"nonce") }
    }
}

impl Keys {
    fn cipher(&self) -> XChaCha20Poly1305 {
        XChaCha20Poly1305::new(&self.cipher.0)
    }

    fn nonce(&self, about: &[u8], content: &[u8]) -> [u8; NONCE] {
        let mut mac = <Hmac<Sha256> as KeyInit>::new_from_slice(&self.nonce.0)
            .expect("a key of any length is allowed");
        // `about` has a fixed length.
        mac.update(about);
        mac.update(content);
        let full = mac.finalize().into_bytes();
        let mut nonce = [0; NONCE];
        nonce.copy_from_slice(&full[..NONCE]);
        nonce
    }
}

/// How the content of a register stands on the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Seal {
    /// As it is.
    Plain,
    /// Sealed, and the secret is not known yet: nothing can be read or written.
    Locked,
    Open(Keys),
}

impl Seal {
    pub(super) const fn of(register: ClusterId) -> Self {
        if is_sealed(register.0) { Self::Locked } else { Self::Plain }
    }
}

/// The place of a value on a witness.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spot {
    pub(super) seal: Seal,
    pub(super) lba: u64,
    pub(super) at: Station,
}

impl Spot {
    /// The associated data.
    fn about(&self, kind: Kind) -> [u8; 14] {
        let mut about = [0; 14];
        about[..4].copy_from_slice(&kind.magic());
        about[4..12].copy_from_slice(&self.lba.to_le_bytes());
        (about[12], about[13]) = (self.at.node.get(), self.at.parity);
        about
    }

    /// The bytes as they are written here.
    pub(super) fn seal(&self, kind: Kind, content: Vec<u8>) -> Vec<u8> {
        let keys = match &self.seal {
            Seal::Plain => return content,
            Seal::Open(keys) => keys,
            Seal::Locked => unreachable!("nothing is written before the secret is known"),
        };
        let about = self.about(kind);
        let nonce = keys.nonce(&about, &content);
        let mut out = Vec::with_capacity(NONCE + content.len() + TAG);
        out.extend_from_slice(&nonce);
        out.extend_from_slice(&content);
        let tag = keys.cipher().seal(&nonce, &about, &mut out[NONCE..]);
        out.extend_from_slice(&tag);
        out
    }

    /// The content of what was read here; none if no node of the cluster has written it at this place.
    pub(super) fn open<'a>(&self, kind: Kind, bytes: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let keys = match &self.seal {
            Seal::Plain => return Some(Cow::Borrowed(bytes)),
            Seal::Open(keys) => keys,
            Seal::Locked => return None,
        };
        let (nonce, rest) = bytes.split_first_chunk::<NONCE>()?;
        let (sealed, tag) = rest.split_last_chunk::<TAG>()?;
        let mut content = sealed.to_vec();
        if !keys.cipher().open(nonce, &self.about(kind), &mut content, tag) {
            return None;
        }
        Some(Cow::Owned(content))
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_types::NodeId;

    use super::*;

    fn spot(secret: u8, lba: u64) -> Spot {
        let at = Station { node: NodeId::new(1).unwrap(), parity: 0 };
        Spot { seal: Seal::Open(WitnessKey::from([secret; KEY]).into()), lba, at }
    }

    #[test]
    fn equal_content_at_two_places_or_under_two_secrets_has_nothing_in_common() {
        let of = |secret, lba| spot(secret, lba).seal(Kind::Slot, vec![0; 64]);
        assert_eq!(of(1, 5), of(1, 5));
        for other in [of(1, 6), of(2, 5)] {
            assert!(of(1, 5).iter().zip(&other).filter(|(a, b)| a == b).count() < 16);
        }
    }

    #[test]
    fn every_changed_byte_is_noticed() {
        let sealed = spot(1, 5).seal(Kind::Record, b"content".to_vec());
        assert_eq!(spot(1, 5).open(Kind::Record, &sealed).as_deref(), Some(&b"content"[..]));
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 0x10;
            assert_eq!(spot(1, 5).open(Kind::Record, &changed), None, "byte {at}");
            assert_eq!(spot(1, 5).open(Kind::Record, &sealed[..at]), None, "cut at {at}");
        }
    }

    #[test]
    fn kind_block_and_station_are_authenticated() {
        let here = spot(1, 5);
        let sealed = here.seal(Kind::Slot, b"content".to_vec());
        let other = Spot { at: here.at.other(), ..here };
        assert_eq!(here.open(Kind::Body, &sealed), None);
        assert_eq!(spot(1, 6).open(Kind::Slot, &sealed), None);
        assert_eq!(other.open(Kind::Slot, &sealed), None);
        assert_eq!(spot(2, 5).open(Kind::Slot, &sealed), None);
        assert_eq!(Spot { seal: Seal::Locked, ..here }.open(Kind::Slot, &sealed), None);
    }
}
