//! Reverse connections: the witness connects to nodes that cannot reach it. It keeps one idle
//! connection at each node, and opens the next as soon as the node uses that one. From then on the
//! protocol is the same in both directions: the node starts the handshake.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use wolfpack_host::lock;
use wolfpack_netdrv::join::TokenName;

use crate::dial::dial;
use crate::incoming::announce;
use crate::link::passes;
use crate::register::Register;
use crate::server::{STACK_BYTES, Shared};
use crate::sockets::{WAITING_SILENCE, end_after};

/// First pause between two attempts to reach a node; doubled up to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// A node that is back may need the witness at once.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// For a node to take the connection.
const CONNECTING: Duration = Duration::from_secs(5);
/// Before the next connection: nodes need few of them.
const REST: Duration = Duration::from_millis(20);
/// How soon a thread notices that it is not needed any more.
const SLICE: Duration = Duration::from_secs(1);

/// A line, and the address of a node.
type Key = (TokenName, String);

/// For which nodes there are threads.
#[derive(Debug, Default)]
pub(crate) struct Callers(Mutex<BTreeSet<Key>>);

impl Callers {
    /// Whether there was none yet for this node.
    fn begin(&self, key: &Key) -> bool {
        lock(&self.0).insert(key.clone())
    }

    fn end(&self, key: &Key) {
        lock(&self.0).remove(key);
    }
}

impl Shared {
    /// Starts a thread for each node that the witness connects to and that has none yet. Threads that are not
    /// needed any more end by themselves.
    ///
    /// # Errors
    /// No thread can be made.
    pub(crate) fn call_nodes(self: &Arc<Self>, register: &Arc<Register>) -> io::Result<()> {
        for address in register.calls() {
            let key = (register.token, address);
            if !self.callers.begin(&key) {
                continue;
            }
            let shared = Arc::clone(self);
            let register = Arc::clone(register);
            let mine = key.clone();
            let call = move || {
                shared.call(&register, &mine.1);
                shared.callers.end(&mine);
                if !shared.is_stopping() && register.calls().contains(&mine.1) {
                    // It is wanted again since this thread was told to end.
                    let _ = shared.call_nodes(&register);
                }
            };
            let thread = thread::Builder::new().name("call".into()).stack_size(STACK_BYTES);
            thread.spawn(call).inspect_err(|_| self.callers.end(&key))?;
        }
        Ok(())
    }

    /// Connects to a node, again and again, as long as that is wanted.
    fn call(self: &Arc<Self>, register: &Register, address: &str) {
        let wanted = || !self.is_stopping() && register.calls().iter().any(|call| call == address);
        let mut pause = FIRST_PAUSE;
        while wanted() {
            match self.wait_at(register, address, &wanted) {
                Ok(true) => {
                    pause = FIRST_PAUSE;
                    thread::sleep(REST);
                }
                Ok(false) => return,
                Err(e) => {
                    tracing::debug!("node {address} of '{}' is not reached: {e}", register.name);
                    thread::sleep(pause);
                    pause = (pause * 2).min(LONGEST_PAUSE);
                }
            }
        }
    }

    /// Makes a connection and waits until the node uses it. False: it is not wanted any more.
    fn wait_at(
        self: &Arc<Self>,
        register: &Register,
        address: &str,
        wanted: &dyn Fn() -> bool,
    ) -> io::Result<bool> {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let port = port.parse().map_err(|_| io::Error::other("it has no port"))?;
        let (stream, _) = dial((host, port), None, CONNECTING, |stream, _| Ok(stream))?;
        end_after(&stream, WAITING_SILENCE)?;
        announce(&stream, register.token, CONNECTING)?;
        stream.set_read_timeout(Some(SLICE))?;
        while wanted() {
            match stream.peek(&mut [0]) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(_) if wanted() => return self.welcome(stream).map(|()| true),
                Ok(_) => return Ok(false),
                Err(e) if passes(&e) => {}
                Err(e) => return Err(e),
            }
        }
        Ok(false)
    }
}
