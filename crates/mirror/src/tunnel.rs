//! `wolfpack-mirror --tunnel`: this node's end of a mirror's encrypted connection. It is a process of its own, so that
//! the copies stay connected while the agent restarts, and so that nothing that faces the network runs as root.
//!
//! DRBD has the stand-ins of the two nodes as its addresses. Only the first copy has an entrance: an entrance accepts
//! every connection, and two of them would make DRBD's attempts cross again and again.

use std::net::SocketAddr;
use std::time::Duration;
use std::{fs, io};

use nix::sys::mman::{MlockAllFlags, mlockall};
use nix::unistd::{Gid, Uid, setgid, setgroups, setuid};
use serde::{Deserialize, Serialize};
use wolfpack_admin::mirror::Replica;
use wolfpack_tunnel::tls::Identity;
use wolfpack_tunnel::{Tunnel, listen, stand_in};
use wolfpack_types::NodeId;

/// DRBD notices a silent peer by itself, and sooner.
const TIMEOUT: Duration = Duration::from_mins(10);
const NOBODY: u32 = 65_534;

/// What the agent gives the process on its standard input.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Orders {
    pub(crate) identity: Identity,
    pub(crate) own: End,
    pub(crate) peer: End,
    pub(crate) peers_certificate: String,
    pub(crate) is_first: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct End {
    node: NodeId,
    address: SocketAddr,
}

impl End {
    pub(crate) const fn of(copy: &Replica) -> Self {
        Self { node: copy.node, address: copy.address }
    }

    /// What DRBD takes for this copy's address.
    pub(crate) fn inside(self) -> SocketAddr {
        (stand_in(self.node), self.address.port()).into()
    }
}

/// Runs until it is killed.
///
/// # Errors
/// It cannot begin.
pub fn run() -> io::Result<()> {
    let Orders { identity, own, peer, peers_certificate, is_first } =
        serde_json::from_reader(io::stdin().lock())?;
    let bind = |address| {
        listen(address).map_err(|e| io::Error::other(format!("cannot listen on {address}: {e}")))
    };
    let listener = bind(if is_first { peer.inside() } else { own.address })?;
    if let Err(e) = need_no_memory() {
        eprintln!("the copies may lose their connection when memory is short: {e}");
    }
    setgroups(&[])?;
    setgid(Gid::from_raw(NOBODY))?;
    setuid(Uid::from_raw(NOBODY))?;
    let (entrance, exits) =
        if is_first { (Some(listener), vec![]) } else { (None, vec![listener]) };
    let tunnel = Tunnel::start(identity, exits, own.inside(), TIMEOUT)?;
    tunnel.trust([(peer.node, peers_certificate)].into());
    if let Some(entrance) = entrance {
        tunnel.route(peer.node, peer.address);
        tunnel.lead_to(peer.node, entrance, is_of_root)?;
    }
    loop {
        std::thread::park();
    }
}

/// The kernel frees memory by writing to the mirror, and so may wait for this process.
fn need_no_memory() -> io::Result<()> {
    rustix::process::configure_io_flusher_behavior(true)?;
    let as_used = MlockAllFlags::from_bits_retain(nix::libc::MCL_ONFAULT);
    Ok(mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE | as_used)?)
}

/// Any other user could get between the two copies, by passing their challenges on.
fn is_of_root(client: SocketAddr) -> bool {
    fs::read_to_string("/proc/net/tcp").is_ok_and(|table| owner(&table, client) == Some(0))
}

/// The user of a connection. One that is closing has lost its user, and is listed as root's.
fn owner(table: &str, client: SocketAddr) -> Option<u32> {
    const ESTABLISHED: &str = "01";
    let SocketAddr::V4(client) = client else { return None };
    let wanted = format!("{:08X}:{:04X}", u32::from_ne_bytes(client.ip().octets()), client.port());
    let users =
        table.lines().filter_map(|line| match Vec::from_iter(line.split_whitespace())[..] {
            [_, local, _, ESTABLISHED, _, _, _, user, ..] if local == wanted => user.parse().ok(),
            _ => None,
        });
    users.max()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_client_is_known_by_its_user_only_while_it_is_connected() {
        let listener = TcpListener::bind("127.77.0.2:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (_accepted, from) = listener.accept().unwrap();
        let user = || owner(&fs::read_to_string("/proc/thread-self/net/tcp").unwrap(), from);
        // The table is no snapshot, so a reading can miss a line while other tests close their sockets.
        assert_eq!((0..10).find_map(|_| user()), Some(Uid::effective().as_raw()));
        drop(client);
        assert_eq!(user(), None);
    }
}
