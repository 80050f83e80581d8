//! The roll call: finds a second machine with this node's identity, such as a restored backup.
//!
//! It uses Ethernet broadcasts, not IP. Both machines have the same addresses, so the kernel would
//! drop their packets to each other, and a single ARP request of the copy would turn the peers away
//! from the original. Other nodes ignore the frames. The service decides what follows from them.
//!
//! ```text
//!   Ethernet header (14) | kind (1) | sender's nonce (16) | last nonce heard (16) | code (16)
//! ```

use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::time::Duration;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{MsgFlags, sendto};
use socket2::{Domain, Socket, Type};
use subtle::ConstantTimeEq;
use wolfpack_host::boottime;
use wolfpack_types::config::Config;
use wolfpack_types::{Instant, NodeId};

use crate::ClusterKey;
use crate::key::derive;
use crate::seal::{MAC_BYTES, MacKey};

/// The first of the two types that IEEE 802 leaves to local use.
const ETHERTYPE: u16 = 0x88b5;
const HEADER_BYTES: usize = 14;
const NONCE_BYTES: usize = 16;
const BODY_BYTES: usize = 1 + 2 * NONCE_BYTES;
/// The key file is read again after this time, because the cluster key can change.
const KEYS_KEPT: Duration = Duration::from_secs(5);
/// The least time between two frames, so that replayed calls cause no flood of broadcasts.
const PAUSE: Duration = Duration::from_millis(20);

/// What a frame says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Word {
    /// "Does this node run elsewhere?"
    Call = 1,
    /// "It runs here."
    Answer = 2,
}

/// A frame of another machine with this node's number and cluster key.
#[derive(Clone, Copy, Debug)]
pub struct Heard {
    pub word: Word,
    /// The frame repeats this instance's nonce, so it is no recording of an earlier day.
    pub live: bool,
    pub mac: [u8; 6],
}

/// One instance's end of the roll call.
#[derive(Debug)]
pub struct RollCall {
    socket: Socket,
    node: NodeId,
    interfaces: Vec<String>,
    key_file: PathBuf,
    /// One for each generation of the cluster key, that in use first.
    keys: Vec<MacKey>,
    next_load: Instant,
    next_word: Instant,
    nonce: [u8; NONCE_BYTES],
    theirs: [u8; NONCE_BYTES],
}

impl RollCall {
    /// Listens on all interfaces, and sends on those of the node's networks.
    ///
    /// # Errors
    /// The process may have no packet socket.
    pub fn open(config: &Config) -> io::Result<Self> {
        let protocol = i32::from(ETHERTYPE.to_be()).into();
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce)?;
        Ok(Self {
            socket: Socket::new(Domain::PACKET, Type::RAW, Some(protocol))?,
            node: config.me,
            interfaces: config.networks.iter().map(|n| n.interface.clone()).collect(),
            key_file: config.key_file.clone(),
            keys: Vec::new(),
            next_load: Instant::ZERO,
            next_word: Instant::ZERO,
            nonce,
            theirs: [0; NONCE_BYTES],
        })
    }

    /// Broadcasts a word. Returns whether any interface has taken it.
    pub fn say(&mut self, word: Word) -> bool {
        if boottime() < self.next_word {
            return false;
        }
        self.next_word = boottime() + PAUSE;
        let body = [&[word as u8][..], &self.nonce, &self.theirs].concat();
        let Some(code) = self.keys().first().map(|key| key.mac(&body)) else { return false };
        let mut sent = false;
        for interface in getifaddrs().into_iter().flatten() {
            if self.interfaces.contains(&interface.interface_name)
                && interface.flags.contains(InterfaceFlags::IFF_BROADCAST)
                && let Some(link) = interface.address.as_ref().and_then(|a| a.as_link_addr())
                && let Some(mac) = link.addr()
                && link.hatype() == libc::ARPHRD_ETHER
            {
                let frame = [&[0xff; 6][..], &mac, &ETHERTYPE.to_be_bytes(), &body, &code].concat();
                sent |=
                    sendto(self.socket.as_raw_fd(), &frame, link, MsgFlags::MSG_DONTWAIT).is_ok();
            }
        }
        sent
    }

    /// The next frame of another machine; none if `until` comes first.
    pub fn hear(&mut self, until: Instant) -> Option<Heard> {
        let mut frame = [0; HEADER_BYTES + BODY_BYTES + MAC_BYTES];
        while boottime() < until {
            // A timeout of zero would mean none.
            let left = until.since(boottime()).max(Duration::from_millis(1));
            let read = self
                .socket
                .set_read_timeout(Some(left))
                .and_then(|()| self.socket.read(&mut frame));
            if read.is_ok_and(|length| length == frame.len())
                && let Some(heard) = self.read(&frame)
            {
                return Some(heard);
            }
        }
        None
    }

    fn read(&mut self, frame: &[u8]) -> Option<Heard> {
        let (body, code) = frame[HEADER_BYTES..].split_at(BODY_BYTES);
        let word = [Word::Call, Word::Answer].into_iter().find(|&word| word as u8 == body[0])?;
        let (nonce, echo) = body[1..].split_at(NONCE_BYTES);
        // A machine with two interfaces on one segment hears itself.
        if nonce == self.nonce || !self.keys().iter().any(|key| key.mac(body).ct_eq(code).into()) {
            return None;
        }
        self.theirs.copy_from_slice(nonce);
        Some(Heard { word, live: echo == self.nonce, mac: *frame[6..].first_chunk()? })
    }

    /// A key file that cannot be read changes nothing.
    fn keys(&mut self) -> &[MacKey] {
        if boottime() >= self.next_load {
            self.next_load = boottime() + KEYS_KEPT;
            if let Ok(key) = ClusterKey::load(&self.key_file) {
                let own =
                    |key| MacKey::new(&derive(key, &[b"wolfpack roll call", &[self.node.get()]]));
                self.keys = key.generations().map(|(_, key)| own(key)).collect();
            }
        }
        &self.keys
    }
}
