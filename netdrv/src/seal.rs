//! Keys ready for use: authentication codes outside sessions, ciphers within them.
//!
//! A cipher encrypts the body of a datagram, and authenticates its header.

use std::fmt;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use wolfpack_cipher::{Aes256Gcm, ChaCha20Poly1305, Tag};
use wolfpack_types::security::Cipher;

use crate::key::Key;

/// Length of an authentication code.
pub(crate) const MAC_BYTES: usize = 16;

/// A key that authenticates what is outside of sessions. Needs no nonce.
#[derive(Clone)]
pub(crate) struct MacKey(Hmac<Sha256>);

impl fmt::Debug for MacKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MacKey(..)")
    }
}

impl MacKey {
    pub(crate) fn new(key: &Key) -> Self {
        Self(<Hmac<Sha256> as KeyInit>::new_from_slice(key.as_slice()).expect("takes any length"))
    }

    pub(crate) fn mac(&self, signed: &[u8]) -> [u8; MAC_BYTES] {
        let mut mac = self.0.clone();
        mac.update(signed);
        let full = mac.finalize().into_bytes();
        let mut cut = [0; MAC_BYTES];
        cut.copy_from_slice(&full[..MAC_BYTES]);
        cut
    }
}

/// The cipher of one direction of a session.
#[derive(Debug)]
#[cfg_attr(feature = "fuzz", derive(Clone))]
pub(crate) enum SealKey {
    Aes(Box<Aes256Gcm>),
    ChaCha(Box<ChaCha20Poly1305>),
}

impl SealKey {
    pub(crate) fn new(key: &Key, cipher: Cipher) -> Self {
        match cipher {
            Cipher::Aes256Gcm => Self::Aes(Box::new(Aes256Gcm::new(key))),
            Cipher::ChaCha20Poly1305 => Self::ChaCha(Box::new(ChaCha20Poly1305::new(key))),
        }
    }

    pub(crate) const fn cipher(&self) -> Cipher {
        match self {
            Self::Aes(_) => Cipher::Aes256Gcm,
            Self::ChaCha(_) => Cipher::ChaCha20Poly1305,
        }
    }

    /// Seals in place; the result is the authentication code.
    pub(crate) fn seal(&self, nonce: &[u8; 12], bytes: &mut [u8], header: usize) -> Tag {
        let (readable, secret) = bytes.split_at_mut(header);
        match self {
            Self::Aes(aes) => aes.seal(nonce, readable, secret),
            Self::ChaCha(chacha) => chacha.seal(nonce, readable, secret),
        }
    }

    /// Opens in place; whether the holder of the key had sealed it.
    pub(crate) fn open(
        &self,
        nonce: &[u8; 12],
        bytes: &mut [u8],
        header: usize,
        code: &Tag,
    ) -> bool {
        let (readable, secret) = bytes.split_at_mut(header);
        match self {
            Self::Aes(aes) => aes.open(nonce, readable, secret, code),
            Self::ChaCha(chacha) => chacha.open(nonce, readable, secret, code),
        }
    }
}
