//! Incoming reverse connections: holds the connections that witnesses open to this node if nodes
//! cannot reach them, until a session needs one. The handshake that follows authenticates the peer,
//! as it does in the other direction.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, Read};
use std::net::TcpStream;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use wolfpack_host::lock;
use wolfpack_netdrv::join::TokenName;

use crate::link::write_all;
use crate::sockets::{SESSION_SILENCE, WAITING_SILENCE, end_after};

/// First bytes of a witness that connects; behind them the name of its line.
const MAGIC: [u8; 8] = *b"WPWITC\0\x01";
const HELLO: usize = 16;
/// Connections that wait at most: some for each witness, and strangers.
const WAITING_MAX: usize = 32;
/// How often those are looked at that have not said all yet.
const LOOK: Duration = Duration::from_millis(20);

/// The connections at one port.
#[derive(Debug, Default)]
struct Port {
    waiting: Mutex<VecDeque<TcpStream>>,
    came: Condvar,
}

/// Open until this process ends.
static PORTS: Mutex<BTreeMap<u16, Arc<Port>>> = Mutex::new(BTreeMap::new());

/// What a connection has said so far.
#[derive(PartialEq, Eq, Debug)]
enum Word {
    /// It is of the witness with this line.
    Of(TokenName),
    Nothing,
    Nonsense,
}

fn listen(port: u16) -> io::Result<Arc<Port>> {
    let mut ports = lock(&PORTS);
    if let Some(open) = ports.get(&port) {
        return Ok(Arc::clone(open));
    }
    let listener = wolfpack_host::net::listen_everywhere(port)?;
    let open = Arc::new(Port::default());
    let mine = Arc::clone(&open);
    thread::Builder::new().name("witness-calls".into()).spawn(move || {
        for stream in listener.incoming() {
            match stream {
                Ok(stream) => mine.keep(stream),
                // Such as too many open files, which pass.
                Err(_) => thread::sleep(Duration::from_millis(200)),
            }
        }
    })?;
    ports.insert(port, Arc::clone(&open));
    Ok(open)
}

fn heard(stream: &TcpStream) -> Word {
    // The greeting of a connection that the kernel has ended can still be read.
    if stream.peer_addr().is_err() {
        return Word::Nonsense;
    }
    let mut hello = [0; HELLO];
    match stream.peek(&mut hello) {
        Ok(HELLO) if hello[..8] == MAGIC => {
            let mut name = TokenName::default();
            name.copy_from_slice(&hello[8..]);
            Word::Of(name)
        }
        Ok(length @ 1..HELLO) if MAGIC.starts_with(&hello[..length.min(8)]) => Word::Nothing,
        Ok(_) => Word::Nonsense,
        Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
            Word::Nothing
        }
        Err(_) => Word::Nonsense,
    }
}

impl Port {
    fn keep(&self, stream: TcpStream) {
        if stream.set_nonblocking(true).and_then(|()| end_after(&stream, WAITING_SILENCE)).is_err()
        {
            return;
        }
        let mut waiting = lock(&self.waiting);
        if waiting.len() == WAITING_MAX {
            // Who says nothing goes first.
            let silent = waiting.iter().position(|other| !matches!(heard(other), Word::Of(_)));
            waiting.remove(silent.unwrap_or(0));
        }
        waiting.push_back(stream);
        self.came.notify_all();
    }

    /// The newest connection of a witness: older ones may be dead without a sign.
    fn take(&self, token: TokenName, timeout: Duration) -> Option<TcpStream> {
        let end = Instant::now() + timeout;
        let mut waiting = lock(&self.waiting);
        loop {
            waiting.retain(|stream| heard(stream) != Word::Nonsense);
            if let Some(at) = waiting.iter().rposition(|stream| heard(stream) == Word::Of(token)) {
                return waiting.remove(at);
            }
            if Instant::now() >= end {
                return None;
            }
            waiting =
                self.came.wait_timeout(waiting, LOOK).unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

/// Says whose connection this is.
pub(crate) fn announce(stream: &TcpStream, token: TokenName, timeout: Duration) -> io::Result<()> {
    write_all(stream, &[MAGIC, token].concat(), Instant::now() + timeout)
}

/// Waits for a connection of the witness with this line.
pub(crate) fn accept(port: u16, token: TokenName, timeout: Duration) -> io::Result<TcpStream> {
    let open = listen(port)
        .map_err(|e| io::Error::new(e.kind(), format!("cannot listen on TCP port {port}: {e}")))?;
    let mut stream = open.take(token, timeout).ok_or_else(|| {
        io::Error::other(format!("it has not connected to this node on TCP port {port}"))
    })?;
    stream.set_nonblocking(false)?;
    stream.set_nodelay(true)?;
    end_after(&stream, SESSION_SILENCE)?;
    // They have arrived.
    stream.read_exact(&mut [0; HELLO])?;
    Ok(stream)
}
