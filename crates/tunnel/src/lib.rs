//! Encrypts what programs without TLS of their own send between nodes.
//!
//! Such a program talks only to the loopback interface, where [`stand_in`] gives each node an address.
//! It connects to a node's *entrance*, the tunnel carries the bytes by TLS, and the other end connects
//! to its server from the stand-in of the caller. The program never learns another node's real address,
//! so without the tunnel nothing leaves the machine, whatever happens to a firewall.

#![forbid(unsafe_code)]

mod relay;
#[cfg(test)]
mod tests;
pub mod tls;

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};
use wolfpack_host::Strangers;
use wolfpack_types::NodeId;

use self::relay::Relay;
use self::tls::Identity;

/// The network of all stand-ins.
pub const STAND_INS: &str = "127.77.0.0/24";

/// It is not 127.0.0.1, which many servers trust without a password.
#[must_use]
pub const fn stand_in(node: NodeId) -> Ipv4Addr {
    Ipv4Addr::new(127, 77, 0, node.get())
}

/// Listens at an address whose network may come up later.
///
/// # Errors
/// Another program has that port.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_freebind_v4(true)?;
    socket.bind(&address.into())?;
    socket.listen(128)?;
    Ok(socket.into())
}

/// This node's end, in a thread of its own. Dropping it closes all connections.
#[derive(Debug)]
pub struct Tunnel {
    relay: Arc<Relay>,
    runtime: Handle,
    callers: mpsc::Receiver<UnixStream>,
    _open: oneshot::Sender<()>,
}

impl Tunnel {
    /// Other nodes reach `server` through `listeners`. A connection ends after `timeout` without a sign of
    /// the other machine.
    ///
    /// # Errors
    /// The process has run out of threads or files.
    pub fn start(
        identity: Identity,
        listeners: Vec<TcpListener>,
        server: SocketAddr,
        timeout: Duration,
    ) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (calls, callers) = mpsc::sync_channel(1);
        let relay = Arc::new(Relay {
            identity,
            server,
            timeout,
            certificates: watch::Sender::default(),
            routes: watch::Sender::default(),
            calls,
            strangers: Strangers::default(),
            complaint: Mutex::default(),
        });
        for listener in listeners {
            runtime.spawn(Arc::clone(&relay).exit(relay::adopt(runtime.handle(), listener)?));
        }
        let (open, closed) = oneshot::channel();
        let tunnel = Self { relay, runtime: runtime.handle().clone(), callers, _open: open };
        std::thread::Builder::new()
            .name("tunnel".into())
            .spawn(move || runtime.block_on(closed))?;
        Ok(tunnel)
    }

    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.relay.identity.certificate
    }

    /// Admits only these nodes from now on, and ends the connections of all others.
    pub fn trust(&self, certificates: BTreeMap<NodeId, String>) {
        if *self.relay.certificates.borrow() != certificates {
            self.relay.certificates.send_replace(certificates);
        }
    }

    /// Says where a node listens. Connections to its former address end, because that network has failed.
    pub fn route(&self, node: NodeId, address: SocketAddr) {
        self.relay.routes.send_if_modified(|all| all.insert(node, address) != Some(address));
    }

    /// Makes `listener` the entrance to a node's server, for the clients whose address `admits` accepts.
    ///
    /// # Errors
    /// The process has run out of files.
    pub fn lead_to(
        &self,
        node: NodeId,
        listener: TcpListener,
        admits: fn(SocketAddr) -> bool,
    ) -> io::Result<()> {
        let listener = relay::adopt(&self.runtime, listener)?;
        self.runtime.spawn(Arc::clone(&self.relay).entrance(node, listener, admits));
        Ok(())
    }

    /// Connects to the program that runs a node's tunnel, and not to its server. A failure ends the stream.
    ///
    /// # Errors
    /// The process has run out of files.
    pub fn call(&self, node: NodeId) -> io::Result<UnixStream> {
        let _entered = self.runtime.enter();
        let (own, relayed) = relay::pair()?;
        self.runtime.spawn(Arc::clone(&self.relay).carry(node, relay::TO_PROGRAM, relayed));
        Ok(own)
    }

    /// The other end of a [`Self::call`], if one waits.
    #[must_use]
    pub fn caller(&self) -> Option<UnixStream> {
        self.callers.try_recv().ok()
    }
}
