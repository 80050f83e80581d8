//! The link: sealed, length-prefixed messages over a TCP connection, for callers that have
//! deadlines.
//!
//! The two ends use the same key agreement as a machine that joins a cluster
//! ([`wolfpack_netdrv::join`]). Only a holder of the witness line's secret can communicate, and
//! recorded traffic cannot be decrypted later.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use wolfpack_netdrv::NodeKey;
use wolfpack_netdrv::join::{Caller, Channel, End, Fresh, TokenName, TokenSecret, token_name};
use zeroize::Zeroizing;

use crate::wire::MESSAGE_BYTES_MAX;

/// First bytes of a node; the last is the version of this conversation.
const MAGIC: [u8; 8] = *b"WPWITN\0\x01";
/// The server's first byte: it knows the line, or not.
const KNOWN: u8 = 1;
const UNKNOWN: u8 = 2;
/// Read at once.
const PIECE: usize = 16 << 10;

/// One end of a conversation.
#[derive(Debug)]
pub(crate) struct Link {
    stream: TcpStream,
    channel: Channel,
    /// What has arrived and is not a whole message yet.
    heard: Vec<u8>,
}

impl Link {
    /// A connection to one of the machine's own addresses also comes from that address.
    pub(crate) fn is_local(&self) -> bool {
        let ends = self.stream.local_addr().ok().zip(self.stream.peer_addr().ok());
        ends.is_some_and(|(own, peer)| {
            own.ip() == peer.ip() || peer.ip().to_canonical().is_loopback()
        })
    }
}

fn wrong(what: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what)
}

/// Whether the connection is as good as before: nothing came in time.
pub(crate) fn passes(e: &io::Error) -> bool {
    matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}

fn left(end: Instant) -> io::Result<Duration> {
    let left = end.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(left) }
}

pub(crate) fn write_all(mut stream: &TcpStream, mut bytes: &[u8], end: Instant) -> io::Result<()> {
    while !bytes.is_empty() {
        stream.set_write_timeout(Some(left(end)?))?;
        match stream.write(bytes) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => bytes = &bytes[written..],
            Err(e) if passes(&e) => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

fn read<const N: usize>(mut stream: &TcpStream, end: Instant) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let mut from = 0;
    while from < N {
        stream.set_read_timeout(Some(left(end)?))?;
        match stream.read(&mut bytes[from..]) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(read) => from += read,
            Err(e) if passes(&e) => {}
            Err(e) => return Err(e),
        }
    }
    Ok(bytes)
}

fn caller(end: End, secret: &TokenSecret) -> io::Result<Caller> {
    let mut fresh = Fresh::new([0; 48]);
    let mut key = Zeroizing::new([0; 32]);
    getrandom::fill(fresh.as_mut_slice()).map_err(io::Error::other)?;
    getrandom::fill(key.as_mut_slice()).map_err(io::Error::other)?;
    Ok(Caller::new(end, secret, NodeKey::from_bytes(*key), &fresh))
}

impl Link {
    /// The node's side. None: the server does not know the line.
    pub(crate) fn call(
        stream: TcpStream,
        secret: &TokenSecret,
        timeout: Duration,
    ) -> io::Result<Option<Self>> {
        let end = Instant::now() + timeout;
        let caller = caller(End::Guest, secret)?;
        let greeting = caller.greeting();
        let first = [&MAGIC[..], &token_name(secret), &greeting].concat();
        write_all(&stream, &first, end)?;
        match read(&stream, end)? {
            [KNOWN] => {}
            [UNKNOWN] => return Ok(None),
            _ => return Err(wrong("it is no witness, or of another release")),
        }
        let theirs = read(&stream, end)?;
        let channel = caller.agree(&theirs).ok_or_else(|| wrong("its keys are worthless"))?;
        Ok(Some(Self { stream, channel, heard: Vec::new() }))
    }

    /// The server's side. `find`: whose line it is, with its secret. None: nobody's.
    pub(crate) fn answer<T>(
        stream: TcpStream,
        timeout: Duration,
        find: impl FnOnce(TokenName) -> Option<(T, TokenSecret)>,
    ) -> io::Result<Option<(T, Self)>> {
        let end = Instant::now() + timeout;
        let magic: [u8; 8] = read(&stream, end)?;
        if magic != MAGIC {
            return Err(wrong("no node speaks there"));
        }
        let name = read(&stream, end)?;
        let theirs = read(&stream, end)?;
        let Some((whose, secret)) = find(name) else {
            write_all(&stream, &[UNKNOWN], end)?;
            return Ok(None);
        };
        let caller = caller(End::Host, &secret)?;
        write_all(&stream, &[&[KNOWN][..], &caller.greeting()].concat(), end)?;
        let channel = caller.agree(&theirs).ok_or_else(|| wrong("its keys are worthless"))?;
        Ok(Some((whose, Self { stream, channel, heard: Vec::new() })))
    }

    /// Sends a message. After an error the conversation is over.
    pub(crate) fn send(&mut self, message: &[u8], timeout: Duration) -> io::Result<()> {
        let sealed = self.channel.seal(message);
        let length = u32::try_from(sealed.len()).map_err(io::Error::other)?;
        let bytes = [&length.to_le_bytes(), sealed.as_slice()].concat();
        write_all(&self.stream, &bytes, Instant::now() + timeout)
    }

    /// The next message, if it arrives in time; what has arrived of a later one is kept. After an error the
    /// conversation is over.
    pub(crate) fn receive(&mut self, timeout: Duration) -> io::Result<Option<Zeroizing<Vec<u8>>>> {
        let end = Instant::now() + timeout;
        loop {
            if let Some(message) = self.next()? {
                return Ok(Some(message));
            }
            let Ok(left) = left(end) else { return Ok(None) };
            self.stream.set_read_timeout(Some(left))?;
            let from = self.heard.len();
            self.heard.resize(from + PIECE, 0);
            let read = (&self.stream).read(&mut self.heard[from..]);
            self.heard.truncate(from + read.as_ref().map_or(0, |&read| read));
            match read {
                Ok(0) => return Err(wrong("it has closed the connection")),
                Ok(_) => {}
                Err(e) if passes(&e) => {}
                Err(e) => return Err(e),
            }
        }
    }

    /// Takes a whole message from what has arrived.
    fn next(&mut self) -> io::Result<Option<Zeroizing<Vec<u8>>>> {
        let Some((length, rest)) = self.heard.split_first_chunk::<4>() else { return Ok(None) };
        let length = u32::from_le_bytes(*length) as usize;
        if length > MESSAGE_BYTES_MAX + Channel::OVERHEAD_BYTES {
            return Err(wrong("a message is too long"));
        }
        let Some(sealed) = rest.get(..length) else { return Ok(None) };
        let message = self.channel.open(sealed).ok_or_else(|| wrong("it has another secret"))?;
        self.heard.drain(..4 + length);
        // A server has thousands of these.
        self.heard.shrink_to(2 * PIECE);
        Ok(Some(message))
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(20);

    type Ends = (io::Result<Option<Link>>, io::Result<Option<((), Link)>>);

    /// Both ends; the server knows the secret 7.
    fn pair(secret: u8) -> Ends {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let node = thread::spawn(move || {
            let stream = TcpStream::connect(address).unwrap();
            Link::call(stream, &Zeroizing::new([secret; 16]), TIMEOUT)
        });
        let secret = Zeroizing::new([7; 16]);
        let find = |name| (name == token_name(&secret)).then(|| ((), secret.clone()));
        let server = Link::answer(listener.accept().unwrap().0, TIMEOUT, find);
        (node.join().unwrap(), server)
    }

    #[test]
    fn messages_arrive_whole_and_in_order_or_are_waited_for() {
        let (node, server) = pair(7);
        let (mut node, (_, mut server)) = (node.unwrap().unwrap(), server.unwrap().unwrap());
        assert!(server.receive(Duration::from_millis(1)).unwrap().is_none());
        let long = vec![5; 100_000];
        node.send(b"first", TIMEOUT).unwrap();
        node.send(&long, TIMEOUT).unwrap();
        assert_eq!(server.receive(TIMEOUT).unwrap().unwrap().as_slice(), b"first");
        assert_eq!(*server.receive(TIMEOUT).unwrap().unwrap(), long);
        drop(node);
        server.receive(TIMEOUT).unwrap_err();
    }

    #[test]
    fn who_has_another_secret_or_says_something_else_is_not_served() {
        let (node, server) = pair(8);
        assert!(node.unwrap().is_none() && server.unwrap().is_none());
        let (node, server) = pair(7);
        let (mut node, (_, mut server)) = (node.unwrap().unwrap(), server.unwrap().unwrap());
        write_all(&node.stream, &[0xff; 8], Instant::now() + TIMEOUT).unwrap();
        server.receive(TIMEOUT).unwrap_err();
        write_all(&server.stream, &[20, 0, 0, 0], Instant::now() + TIMEOUT).unwrap();
        write_all(&server.stream, &[1; 20], Instant::now() + TIMEOUT).unwrap();
        node.receive(TIMEOUT).unwrap_err();
    }
}
