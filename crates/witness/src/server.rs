//! The server: one port, one thread per connection, and limits against careless or hostile clients.

use std::collections::BTreeMap;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use socket2::SockRef;
use wolfpack_host::net::listen_everywhere;
use wolfpack_host::{Ration, STRANGERS_MAX, Stranger, Strangers, lock};
use wolfpack_netdrv::join::TokenSecret;

use crate::caller::Callers;
use crate::control;
use crate::link::Link;
use crate::registers::{Registers, check_calls};
use crate::sockets::{SESSION_SILENCE, end_after};
use crate::wire::Request;

/// Connections at once. A cluster of two nodes has three or four, of sixteen about twenty.
const CONNECTIONS_MAX: usize = 4096;
/// For a stranger.
const GREETING: Duration = Duration::from_secs(10);
/// A node asks twice a second. One that says nothing for so long is gone.
const IDLE: Duration = Duration::from_secs(60);
/// For a node to take an answer.
const SENDING: Duration = Duration::from_secs(30);
pub(crate) const STACK_BYTES: usize = 256 << 10;

/// How it is set up.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Where the registers are kept.
    pub directory: PathBuf,
    /// None: the port on all addresses.
    pub listen: Option<SocketAddr>,
    pub port: u16,
    /// The socket for administrators.
    pub control: Option<PathBuf>,
}

/// What all threads have.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) registers: Registers,
    pub(crate) port: u16,
    pub(crate) callers: Callers,
    stopping: AtomicBool,
    strangers: Strangers,
    complaints: Mutex<Ration>,
    connections: Mutex<BTreeMap<u64, TcpStream>>,
    serial: AtomicU64,
}

/// A running server. Dropping it ends all sessions.
#[derive(Debug)]
pub struct Server {
    shared: Arc<Shared>,
    listener: TcpListener,
    thread: Option<JoinHandle<()>>,
    address: SocketAddr,
}

impl Server {
    /// Opens all registers and listens.
    ///
    /// # Errors
    /// The directory cannot be read, or an address or the socket cannot be used.
    pub fn start(settings: &Settings) -> io::Result<Self> {
        let named =
            |what: String| move |e: io::Error| io::Error::new(e.kind(), format!("{what}: {e}"));
        let directory = settings.directory.clone();
        let registers =
            Registers::open(directory).map_err(named(settings.directory.display().to_string()))?;
        let bound = match settings.listen {
            Some(address) => TcpListener::bind(address).map_err(named(address.to_string())),
            None => listen_everywhere(settings.port)
                .map_err(named(format!("TCP port {}", settings.port))),
        };
        let listener = bound?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared {
            registers,
            port: address.port(),
            callers: Callers::default(),
            stopping: AtomicBool::new(false),
            strangers: Strangers::default(),
            complaints: Mutex::new(Ration::new(1, Duration::from_mins(10))),
            connections: Mutex::default(),
            serial: AtomicU64::new(0),
        });
        if let Some(path) = &settings.control {
            // Of a server that was killed.
            let _ = std::fs::remove_file(path);
            let socket = UnixListener::bind(path).map_err(named(path.display().to_string()))?;
            let shared = Arc::clone(&shared);
            // It ends with the process.
            thread::Builder::new()
                .name("control".into())
                .spawn(move || control::serve(&shared, &socket))?;
        }
        for register in shared.registers.all() {
            shared.call_nodes(&register)?;
        }
        let mine = Arc::clone(&shared);
        let ears = listener.try_clone()?;
        let listen = move || accept(&mine, &ears);
        let thread = Some(thread::Builder::new().name("listen".into()).spawn(listen)?);
        Ok(Self { shared, listener, thread, address })
    }

    /// Where it listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits for ever.
    pub fn join(mut self) {
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }

    /// Makes a register for one cluster; its secret. The witness connects to `calls`; none: the nodes connect to it.
    ///
    /// # Errors
    /// What is wrong, in words.
    pub fn invite(&self, name: &str, mib: u64, calls: Vec<String>) -> Result<TokenSecret, String> {
        self.shared.invite(name, mib, calls)
    }

    /// What `status` shows.
    #[must_use]
    pub fn status(&self) -> String {
        crate::report::status(&self.shared.registers)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Ordering::Release);
        // Wakes the thread that accepts. What is closed already is as good.
        let _ = SockRef::from(&self.listener).shutdown(Shutdown::Both);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
        for stream in self.shared.lock().values() {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

fn accept(shared: &Arc<Shared>, listener: &TcpListener) {
    while !shared.is_stopping() {
        match listener.accept() {
            Ok((stream, _)) => {
                if let Err(e) = shared.welcome(stream) {
                    tracing::debug!("a connection is not served: {e}");
                }
            }
            Err(e) if shared.is_stopping() => tracing::debug!("stopped: {e}"),
            Err(e) => {
                // Such as too many open files, which pass.
                tracing::warn!("cannot accept connections: {e}");
                thread::sleep(Duration::from_millis(200));
            }
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, TcpStream>> {
        lock(&self.connections)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Connections at present.
    pub(crate) fn connections(&self) -> usize {
        self.lock().len()
    }

    /// As [`Server::invite`].
    pub(crate) fn invite(
        self: &Arc<Self>,
        name: &str,
        mib: u64,
        calls: Vec<String>,
    ) -> Result<TokenSecret, String> {
        let secret = self.registers.invite(name, mib, calls)?;
        let begun = self.registers.named(name).map(|register| self.call_nodes(&register))?;
        begun.map_err(|e| format!("cannot start a thread: {e}")).map(|()| secret)
    }

    /// Connects to these nodes from now on.
    pub(crate) fn set_calls(
        self: &Arc<Self>,
        name: &str,
        calls: Vec<String>,
    ) -> Result<(), String> {
        check_calls(&calls)?;
        let register = self.registers.named(name)?;
        if register.calls().is_empty() != calls.is_empty() {
            return Err(format!(
                "which side connects is a part of the line: remove the witness of '{name}', and invite it again"
            ));
        }
        register.set_calls(calls)?;
        self.call_nodes(&register).map_err(|e| format!("cannot start a thread: {e}"))
    }

    /// Deletes a register, and ends its sessions.
    pub(crate) fn remove(&self, name: &str) -> Result<(), String> {
        for connection in self.registers.remove(name)? {
            self.hang_up(connection);
        }
        Ok(())
    }

    fn hang_up(&self, connection: u64) {
        if let Some(stream) = self.lock().get(&connection) {
            // Its thread ends by that. One that is closed already is as good.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    fn complain(&self, from: std::net::IpAddr, why: &str) {
        let from = from.to_canonical().to_string();
        if let Some(more) = lock(&self.complaints).one_more(Instant::now(), &from) {
            tracing::warn!("a connection from {from} is dropped: {why} ({more} not logged)");
        }
    }

    /// Gives a connection a thread, if there is room.
    pub(crate) fn welcome(self: &Arc<Self>, stream: TcpStream) -> io::Result<()> {
        let from = stream.peer_addr()?.ip();
        stream.set_nodelay(true)?;
        end_after(&stream, SESSION_SILENCE)?;
        let stranger = self.strangers.enter(&stream)?;
        let serial = self.serial.fetch_add(1, Ordering::Relaxed);
        {
            let mut connections = self.lock();
            if connections.len() >= CONNECTIONS_MAX {
                self.complain(from, &format!("the witness has {CONNECTIONS_MAX} connections"));
                return Err(io::Error::other("there are too many"));
            }
            connections.insert(serial, stream.try_clone()?);
        }
        if let Some(address) = stranger.displaced {
            self.complain(address, &format!("over {STRANGERS_MAX} connections have shown no line"));
        }
        let shared = Arc::clone(self);
        let serve = move || {
            if let Err(e) = shared.serve(stream, serial, stranger) {
                tracing::debug!("a connection has ended: {e}");
            }
            shared.lock().remove(&serial);
        };
        let begun = thread::Builder::new().name("node".into()).stack_size(STACK_BYTES).spawn(serve);
        if begun.is_err() {
            self.lock().remove(&serial);
        }
        begun.map(drop)
    }

    fn serve(&self, stream: TcpStream, serial: u64, stranger: Stranger) -> io::Result<()> {
        let found = Link::answer(stream, GREETING, |name| self.registers.find(name))?;
        let Some((register, mut link)) = found else { return Ok(()) };
        let Some(first) = link.receive(GREETING)? else { return Ok(()) };
        let Some(Request::Open(open)) = Request::parse(&first) else { return Ok(()) };
        drop(stranger);
        let opened = match register.open(&open, serial) {
            Ok(opened) => opened,
            Err(refused) => return link.send(&refused.to_bytes(), SENDING),
        };
        if let Some(replaced) = opened.replaced {
            self.hang_up(replaced);
        }
        let mut talk = || -> io::Result<()> {
            link.send(&opened.answer.to_bytes(), SENDING)?;
            while let Some(bytes) = link.receive(IDLE)? {
                let Some(request) = Request::parse(&bytes) else { break };
                let Some(answer) = register.perform(&open, opened.ticket, request) else { break };
                link.send(&answer.to_bytes(), SENDING)?;
            }
            Ok(())
        };
        let end = talk();
        register.close(opened.ticket);
        end
    }
}
