//! The ways to the servers of the other nodes: through this keeper's tunnel, or directly where encryption
//! is switched off.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use wolfpack_replica::control::Setup;
use wolfpack_tunnel::tls::Identity;
use wolfpack_tunnel::{Tunnel, listen, stand_in};
use wolfpack_types::{NodeId, VersionRange};

use crate::cluster::{Peer, View};

/// Where the tunnel finds the server. It is the same on all nodes, whose servers' settings are compared.
pub(crate) const SERVER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 77, 0, 254));
/// Each keeper of a node takes the first one that is free.
const PORTS: Range<u16> = 3348..3400;
const KNOCK: Duration = Duration::from_millis(500);
/// Without a limit, a connection to a node that has lost power waits for hours.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A keeper's end of the tunnel.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct End {
    pub(crate) port: u16,
    pub(crate) certificate: String,
}

#[derive(Debug)]
pub(crate) struct Links<'a> {
    setup: &'a Setup,
    /// That of all servers.
    port: u16,
    tunnel: Tunnel,
    pub(crate) end: End,
    /// Leads to this node's own server, in the way of a standby.
    pub(crate) to_self: SocketAddr,
    entrances: RefCell<BTreeMap<NodeId, SocketAddr>>,
    /// Nodes of 0.4.0 may be members, so the cluster still replicates as they do where it must.
    is_upgrading: Cell<bool>,
}

pub(crate) fn answers(address: SocketAddr) -> bool {
    TcpStream::connect_timeout(&address, KNOCK).is_ok()
}

fn open_entrance(tunnel: &Tunnel, node: NodeId) -> Result<SocketAddr> {
    let listener = TcpListener::bind((stand_in(node), 0))?;
    let entrance = listener.local_addr()?;
    // The server asks for a password.
    tunnel.lead_to(node, listener, |_| true)?;
    Ok(entrance)
}

impl<'a> Links<'a> {
    pub(crate) fn open(setup: &'a Setup, port: u16) -> Result<Self> {
        let own = IpAddr::from(stand_in(setup.node));
        let take = |port: u16| {
            let all = [&own].into_iter().chain(&setup.addresses);
            let listeners: Result<Vec<_>, _> = all.map(|&ip| listen((ip, port).into())).collect();
            Some((port, listeners.ok()?))
        };
        let (tunnels_port, listeners) = { PORTS }.find_map(take).with_context(|| {
            format!("no TCP port from {} to {} is free", PORTS.start, PORTS.end - 1)
        })?;
        let tunnel = Tunnel::start(Identity::new()?, listeners, (SERVER, port).into(), TIMEOUT)?;
        tunnel.route(setup.node, (own, tunnels_port).into());
        Ok(Self {
            setup,
            port,
            end: End { port: tunnels_port, certificate: tunnel.certificate().into() },
            to_self: open_entrance(&tunnel, setup.node)?,
            tunnel,
            entrances: RefCell::default(),
            is_upgrading: Cell::new(false),
        })
    }

    /// Admits the nodes that have an instance. They need not be members: replication outlasts a restart
    /// of the cluster service.
    pub(crate) fn follow(&self, view: &View) {
        let certificates = view.ends.iter().map(|(&node, end)| (node, end.certificate.clone()));
        let own = (self.setup.node, self.end.certificate.clone());
        self.tunnel.trust(certificates.chain([own]).collect());
        self.is_upgrading.set(view.level < VersionRange::SIXTH);
    }

    /// Whether both nodes have switched encryption off for the network of a peer's address.
    pub(crate) fn may_be_unencrypted(&self, peer: &Peer, ip: IpAddr) -> bool {
        let mut networks = peer.report.unencrypted.iter();
        networks.any(|(name, &theirs)| theirs == ip && self.setup.unencrypted.contains_key(name))
    }

    /// Where a client here finds another node's server, on the best network that works.
    pub(crate) fn to_server(&self, peer: &Peer) -> Result<SocketAddr> {
        let direct = |ip: IpAddr| SocketAddr::new(ip, self.port);
        for &ip in &peer.report.addresses {
            if self.may_be_unencrypted(peer, ip) {
                if answers(direct(ip)) {
                    return Ok(direct(ip));
                }
            } else if self.route(peer, ip) {
                return self.entrance(peer.id);
            }
        }
        let as_before = peer.report.addresses.iter().map(|&ip| direct(ip));
        let mut as_before = as_before.filter(|_| self.is_upgrading.get());
        as_before.find(|&address| answers(address)).with_context(|| self.unreached(peer))
    }

    /// Finds the way for a [`Self::call`], which is encrypted on every network.
    pub(crate) fn reach_keeper(&self, peer: &Peer) -> Result<()> {
        let is_reached = peer.report.addresses.iter().any(|&ip| self.route(peer, ip));
        let port = peer.report.end.as_ref().map_or(PORTS.start, |end| end.port);
        ensure!(is_reached, unreached(port, peer));
        Ok(())
    }

    /// Connects to another node's keeper.
    pub(crate) fn call(&self, peer: &Peer) -> Result<UnixStream> {
        Ok(self.tunnel.call(peer.id)?)
    }

    /// Another keeper that has connected to this one.
    pub(crate) fn caller(&self) -> Option<UnixStream> {
        self.tunnel.caller()
    }

    /// All that [`Self::to_server`] tries for good.
    pub(crate) fn doors(&self, peer: &Peer) -> Vec<SocketAddr> {
        let door = |&ip: &IpAddr| match &peer.report.end {
            Some(end) if !self.may_be_unencrypted(peer, ip) => SocketAddr::new(ip, end.port),
            _ => SocketAddr::new(ip, self.port),
        };
        peer.report.addresses.iter().map(door).collect()
    }

    pub(crate) fn unreached(&self, peer: &Peer) -> String {
        unreached(self.doors(peer).first().map_or(self.port, SocketAddr::port), peer)
    }

    /// Leads the tunnel to this address of a peer, if that answers.
    fn route(&self, peer: &Peer, ip: IpAddr) -> bool {
        let Some(end) = &peer.report.end else { return false };
        let address = SocketAddr::new(ip, end.port);
        let is_reached = answers(address);
        if is_reached {
            self.tunnel.route(peer.id, address);
        }
        is_reached
    }

    fn entrance(&self, node: NodeId) -> Result<SocketAddr> {
        let mut all = self.entrances.borrow_mut();
        if let Some(&entrance) = all.get(&node) {
            return Ok(entrance);
        }
        Ok(*all.entry(node).or_insert(open_entrance(&self.tunnel, node)?))
    }
}

fn unreached(port: u16, peer: &Peer) -> String {
    format!("it does not reach TCP port {port} of node {}: check the firewall", peer.name)
}
