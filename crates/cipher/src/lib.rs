//! RustCrypto's authenticated ciphers, behind functions that are not generic.
//!
//! Generic code is compiled with its caller, and a cipher that is not optimised delays the heartbeats. So a
//! debug build optimises this crate, and need not optimise the drivers.

use std::fmt;

use aes_gcm::aead::inout::InOutBuf;
use aes_gcm::aead::{AeadInOut, KeyInit};

/// What authenticates a sealed text.
pub type Tag = [u8; 16];

macro_rules! cipher {
    ($name:ident, $inner:ty, $nonce_bytes:literal) => {
        /// A key, ready for use.
        #[derive(Clone)]
        pub struct $name($inner);

        impl $name {
            #[must_use]
            #[inline(never)]
            pub fn new(key: &[u8; 32]) -> Self {
                Self(<$inner>::new(key.into()))
            }

            /// Encrypts `secret` in place. The tag also covers `readable`.
            ///
            /// # Panics
            /// `secret` has more than 64 GiB.
            #[must_use]
            #[inline(never)]
            pub fn seal(
                &self,
                nonce: &[u8; $nonce_bytes],
                readable: &[u8],
                secret: &mut [u8],
            ) -> Tag {
                let secret = InOutBuf::from(secret);
                let tag = self.0.encrypt_inout_detached(nonce.into(), readable, secret);
                tag.expect("the text is within the cipher's limit").into()
            }

            /// Decrypts `secret` in place, and returns whether a holder of the key has sealed it.
            #[must_use]
            #[inline(never)]
            pub fn open(
                &self,
                nonce: &[u8; $nonce_bytes],
                readable: &[u8],
                secret: &mut [u8],
                tag: &Tag,
            ) -> bool {
                let secret = InOutBuf::from(secret);
                self.0.decrypt_inout_detached(nonce.into(), readable, secret, tag.into()).is_ok()
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_tuple(stringify!($name)).finish_non_exhaustive()
            }
        }
    };
}

cipher!(Aes256Gcm, aes_gcm::Aes256Gcm, 12);
cipher!(ChaCha20Poly1305, chacha20poly1305::ChaCha20Poly1305, 12);
cipher!(XChaCha20Poly1305, chacha20poly1305::XChaCha20Poly1305, 24);
