//! The join channel: lets a machine join a cluster whose key it does not have yet.
//!
//! Both ends hold the secret of a token that an administrator carried from one to the other. They
//! agree on keys as two instances do ([`crate::handshake`]), from the token's secret (in place of
//! the cluster key), ephemeral keys, and the machines' static keys, which they exchange here. Each
//! side can therefore talk only to a holder of the token, and the traffic stays secret even if the
//! token leaks later.
//!
//! ```text
//!   guest                                    host
//!   | token name, greeting ---------------->|
//!   |<--------------------------- greeting  |
//!   | sealed: guest's identity ------------>|  decrypts: the guest has the token
//!   |<------------- sealed: cluster key, .. |  decrypts: so does the host
//! ```
//! Pure: the caller provides transport and randomness.

use std::fmt;

use sha2::{Digest, Sha256};
use wolfpack_types::security::{Cipher, PublicKey};
use wolfpack_types::{ClusterId, Guid, Incarnation, NodeId, NodeInc};
use zeroize::Zeroizing;

use crate::NodeKey;
use crate::handshake::{Salt, Secrets, Side, agree};
use crate::key::{Key, derive};
use crate::seal::{MAC_BYTES, SealKey};

/// What a token keeps secret.
pub type TokenSecret = Zeroizing<[u8; 16]>;
/// Names a token to who has it; not a secret.
pub type TokenName = [u8; 8];
/// Randomness for one side of a conversation: a salt and an ephemeral key. Never to be used twice.
pub type Fresh = Zeroizing<[u8; 48]>;

/// Which end one is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The member of the cluster.
    Host,
    /// The machine that joins.
    Guest,
}

impl End {
    /// The handshake names its sides by nodes.
    fn instance(self) -> NodeInc {
        let number = if self == Self::Host { 1 } else { 2 };
        NodeInc::new(NodeId::new(number).expect("a small number"), Incarnation(0))
    }

    const fn other(self) -> Self {
        match self {
            Self::Host => Self::Guest,
            Self::Guest => Self::Host,
        }
    }
}

fn key_of(secret: &TokenSecret) -> Key {
    let whole = Zeroizing::new(Sha256::digest(secret.as_slice()).into());
    derive(&whole, &[b"wolfpack join"])
}

/// The name of the token with this secret.
#[must_use]
pub fn token_name(secret: &TokenSecret) -> TokenName {
    let mut name = [0; 8];
    name.copy_from_slice(&derive(&key_of(secret), &[b"name"])[..8]);
    name
}

/// Tells a token that was copied in part, or wrongly.
#[must_use]
pub fn checksum(bytes: &[u8]) -> [u8; 4] {
    let [a, b, c, d, ..] = <[u8; 32]>::from(Sha256::digest(bytes));
    [a, b, c, d]
}

/// A machine's identity for the cluster, from its own (`/etc/machine-id`), which is not to be told to
/// others.
#[must_use]
pub fn machine(own: &str) -> Guid {
    let hash = Sha256::new().chain_update(b"wolfpack machine").chain_update(own.trim()).finalize();
    let mut id = [0; 16];
    id.copy_from_slice(&hash[..16]);
    Guid(u128::from_be_bytes(id))
}

/// One end of a conversation that has not begun.
pub struct Caller {
    end: End,
    psk: Key,
    fixed: NodeKey,
    offer: NodeKey,
    salt: Salt,
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Caller({:?}, ..)", self.end)
    }
}

impl Caller {
    /// Bytes of a greeting: salt, ephemeral key, static key.
    pub const GREETING_BYTES: usize = 16 + 32 + 32;

    /// An end with the token's secret and the machine's static key.
    #[must_use]
    pub fn new(end: End, secret: &TokenSecret, fixed: NodeKey, fresh: &Fresh) -> Self {
        let mut salt = [0; 16];
        let mut seed = Key::new([0; 32]);
        salt.copy_from_slice(&fresh[..16]);
        seed.copy_from_slice(&fresh[16..]);
        let offer = NodeKey::from_bytes(*seed);
        Self { end, psk: key_of(secret), fixed, offer, salt }
    }

    /// What the other end is to be told first, in the clear.
    #[must_use]
    pub fn greeting(&self) -> [u8; Self::GREETING_BYTES] {
        let mut bytes = [0; Self::GREETING_BYTES];
        bytes[..16].copy_from_slice(&self.salt);
        bytes[16..48].copy_from_slice(&self.offer.public().0);
        bytes[48..].copy_from_slice(&self.fixed.public().0);
        bytes
    }

    /// With the greeting of the other end: the channel. None: its keys would give the secret away.
    #[must_use]
    pub fn agree(self, theirs: &[u8; Self::GREETING_BYTES]) -> Option<Channel> {
        let part = |at: usize| {
            let mut key = [0; 32];
            key.copy_from_slice(&theirs[at..at + 32]);
            PublicKey(key)
        };
        let mut salt = [0; 16];
        salt.copy_from_slice(&theirs[..16]);
        let side = |end: End, salt, offer, fixed| Side {
            instance: end.instance(),
            salt,
            offer,
            fixed,
            generation: 0,
            cipher: Cipher::ChaCha20Poly1305,
        };
        let mine = side(self.end, self.salt, self.offer.public(), self.fixed.public());
        let theirs = side(self.end.other(), salt, part(16), part(48));
        let secrets = Secrets {
            offer: &self.offer,
            fixed: &self.fixed,
            fixed_shared: &self.fixed.agree(&theirs.fixed)?,
            my_generation: &self.psk,
            their_generation: &self.psk,
        };
        let agreement = agree(ClusterId(Guid(0)), &mine, &theirs, &secrets)?;
        Some(Channel {
            send: agreement.send,
            receive: agreement.receive,
            sent: 0,
            received: 0,
            peer: theirs.fixed,
        })
    }
}

/// A conversation: what one end seals the other opens, once and in order.
#[derive(Debug)]
pub struct Channel {
    send: SealKey,
    receive: SealKey,
    sent: u64,
    received: u64,
    peer: PublicKey,
}

fn nonce(count: u64) -> [u8; 12] {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&count.to_le_bytes());
    nonce
}

impl Channel {
    /// Bytes that a sealed message is longer than what it says.
    pub const OVERHEAD_BYTES: usize = MAC_BYTES;

    /// The machine at the other end. It is known to have the token when something of it was opened.
    #[must_use]
    pub const fn peer(&self) -> PublicKey {
        self.peer
    }

    /// Seals a message.
    pub fn seal(&mut self, said: &[u8]) -> Vec<u8> {
        let mut bytes = said.to_vec();
        let code = self.send.seal(&nonce(self.sent), &mut bytes, 0);
        self.sent += 1;
        bytes.extend_from_slice(&code);
        bytes
    }

    /// Opens the next message. None: the other end has another token, or somebody has changed it.
    pub fn open(&mut self, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let (said, code) = sealed.split_last_chunk::<MAC_BYTES>()?;
        let mut bytes = Zeroizing::new(said.to_vec());
        let good = self.receive.open(&nonce(self.received), &mut bytes, 0, code);
        self.received += 1;
        good.then_some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(end: End, secret: u8, machine: u8) -> Caller {
        let (secret, fixed) = (Zeroizing::new([secret; 16]), NodeKey::from_bytes([machine; 32]));
        Caller::new(end, &secret, fixed, &Zeroizing::new([machine + 100; 48]))
    }

    fn pair(host: u8, guest: u8) -> (Channel, Channel) {
        let (host, guest) = (caller(End::Host, host, 1), caller(End::Guest, guest, 2));
        let (to_guest, to_host) = (host.greeting(), guest.greeting());
        (host.agree(&to_host).unwrap(), guest.agree(&to_guest).unwrap())
    }

    #[test]
    fn who_has_the_token_is_understood_once_and_in_order() {
        let (mut host, mut guest) = pair(7, 7);
        assert_eq!(host.peer(), NodeKey::from_bytes([2; 32]).public());
        let (first, second) = (guest.seal(b"who I am"), guest.seal(b"and more"));
        assert!(!first.windows(3).any(|w| w == b"who"), "it is encrypted");
        assert_eq!(host.open(&first).unwrap().as_slice(), b"who I am");
        assert!(host.open(&first).is_none(), "a repetition");
        assert!(host.open(&second).is_none(), "the place of the second was used up by the forgery");
        let answer = host.seal(b"the key");
        assert_eq!(guest.open(&answer).unwrap().as_slice(), b"the key");
        assert!(guest.open(b"").is_none());
    }

    #[test]
    fn another_token_a_changed_greeting_and_a_worthless_key_agree_with_nobody() {
        let (mut host, mut guest) = pair(7, 8);
        assert!(host.open(&guest.seal(b"hello")).is_none());
        assert!(guest.open(&host.seal(b"hello")).is_none());
        let (host, guest) = (caller(End::Host, 7, 1), caller(End::Guest, 7, 2));
        let mut changed = guest.greeting();
        changed[3] ^= 1;
        let to_guest = host.greeting();
        let (mut host, mut guest) =
            (host.agree(&changed).unwrap(), guest.agree(&to_guest).unwrap());
        assert!(host.open(&guest.seal(b"hello")).is_none());
        let zeros = [0; Caller::GREETING_BYTES];
        assert!(caller(End::Host, 7, 1).agree(&zeros).is_none());
        assert_ne!(token_name(&Zeroizing::new([7; 16])), token_name(&Zeroizing::new([8; 16])));
    }
}
