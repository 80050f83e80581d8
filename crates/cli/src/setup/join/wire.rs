//! The join messages and their framing over TCP: first the token's name and the greetings in clear
//! text, then encrypted, length-prefixed messages.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wolfpack_netdrv::join::{Caller, Channel, TokenName};
use wolfpack_types::{Guid, VersionRange};
use zeroize::Zeroizing;

use crate::setup::machine::Interface;

/// First bytes of the guest; the last is the version of this conversation.
pub(super) const MAGIC: &[u8; 8] = b"WPJOIN\0\x01";
/// A configuration with 64 nodes is far shorter.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Between two words of the other machine. The host first has all members know the guest.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// The host's first byte: how it is with the token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TokenVerdict {
    Good = 0,
    Unknown = 1,
    Expired = 2,
    OtherVersion = 3,
}

impl TokenVerdict {
    pub(super) fn from_code(code: u8) -> Option<Self> {
        let all = [Self::Good, Self::Unknown, Self::Expired, Self::OtherVersion];
        all.into_iter().find(|s| *s as u8 == code)
    }
}

/// What the guest says of itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Application {
    pub(super) release: String,
    pub(super) versions: VersionRange,
    pub(super) name: String,
    pub(super) machine: Guid,
    pub(super) interfaces: Vec<Interface>,
    /// By network: the interface or address that the administrator has named.
    #[serde(default)]
    pub(super) chosen: BTreeMap<String, String>,
}

/// What the host answers.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Answer {
    Admitted { cluster: String, host: String, config: String, cluster_key: String },
    Refused { what: String, advice: String },
}

/// What the guest says first.
pub(super) fn opening(token: TokenName, caller: &Caller) -> Vec<u8> {
    [MAGIC.as_slice(), &token, &caller.greeting()].concat()
}

/// Reads exactly so many bytes.
pub(super) fn take<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// A stream that ends at a certain time, however slowly the other machine speaks or listens.
#[derive(Debug)]
pub(super) struct Timed {
    stream: TcpStream,
    end: Instant,
}

impl Timed {
    pub(super) fn new(stream: TcpStream, timeout: Duration) -> Self {
        Self { stream, end: Instant::now() + timeout }
    }

    /// From now on so long.
    pub(super) fn extend(&mut self, timeout: Duration) {
        self.end = Instant::now() + timeout;
    }

    fn left(&self) -> io::Result<Duration> {
        let left = self.end.saturating_duration_since(Instant::now());
        if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(left) }
    }
}

impl Read for Timed {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(self.left()?))?;
        self.stream.read(bytes)
    }
}

impl Write for Timed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(Some(self.left()?))?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// Seals and sends a message.
pub(super) fn say(
    to: &mut impl Write,
    channel: &mut Channel,
    message: &impl Serialize,
) -> io::Result<()> {
    let text = Zeroizing::new(serde_json::to_vec(message)?);
    let sealed = channel.seal(&text);
    let length = u32::try_from(sealed.len()).map_err(io::Error::other)?;
    to.write_all(&[&length.to_le_bytes(), sealed.as_slice()].concat())
}

/// Receives and opens a message. Inner none: the other end does not have the token.
pub(super) fn hear<T: DeserializeOwned>(
    from: &mut impl Read,
    channel: &mut Channel,
) -> io::Result<Option<T>> {
    let length = u32::from_le_bytes(take(from)?) as usize;
    if length > MESSAGE_BYTES_MAX + Channel::OVERHEAD_BYTES {
        return Ok(None);
    }
    let mut sealed = vec![0; length];
    from.read_exact(&mut sealed)?;
    let Some(text) = channel.open(&sealed) else { return Ok(None) };
    Ok(Some(serde_json::from_slice(&text)?))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn who_speaks_byte_by_byte_is_not_heard_for_longer() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut slow = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        let drip = thread::spawn(move || {
            // Until nobody listens any more, or all 1000 were heard.
            while slow.write_all(b"x").is_ok() {
                thread::sleep(Duration::from_millis(10));
            }
        });
        let mut timed = Timed::new(stream, Duration::from_millis(200));
        take::<1000>(&mut timed).unwrap_err();
        drop(timed);
        drip.join().unwrap();
    }
}
