//! A load balancer, as `ipowner` turns it into rules.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// Both addresses of a packet are translated.
    Nat,
    /// Only its destination is.
    Gateway,
    /// Packets are passed on unchanged.
    Direct,
}

/// What is asked of each server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerCheck {
    /// None: the server's own.
    pub port: Option<u16>,
    /// Scheme and path. None: a connection is enough.
    pub http: Option<(String, String)>,
}

/// Checked properties of a Load Balancer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BalancerProperties {
    /// Those on which it depends, if the core has added them.
    pub addresses: Vec<IpAddr>,
    pub port: u16,
    pub is_udp: bool,
    pub mode: Mode,
    pub by_client: bool,
    /// With their weights.
    pub servers: Vec<(SocketAddr, u16)>,
    pub instances: Option<String>,
    pub server_port: u16,
    pub drain: Vec<String>,
    pub fallback: Option<SocketAddr>,
    pub check: Option<ServerCheck>,
    pub interval: Duration,
    pub timeout: Duration,
    pub failures: u32,
    pub reset_after: Duration,
}

impl BalancerProperties {
    /// The servers that it names, and its fallback.
    pub fn endpoints(&self) -> impl Iterator<Item = SocketAddr> {
        self.servers.iter().map(|(server, _)| *server).chain(self.fallback)
    }

    /// `node`: the name of the server, if it is an instance.
    #[must_use]
    pub fn drains(&self, server: SocketAddr, node: &str) -> bool {
        self.drain.iter().any(|entry| entry == node || names(entry, server))
    }

    /// The entries of `drain` that are none of its `servers`.
    pub fn drained_nodes(&self) -> impl Iterator<Item = &String> {
        self.drain
            .iter()
            .filter(|entry| !self.servers.iter().any(|(server, _)| names(entry, *server)))
    }

    /// Whether open connections outlive a change of the owner.
    #[must_use]
    pub fn keeps_connections(&self) -> bool {
        self.mode == Mode::Direct && !self.is_udp
    }
}

/// A server's address, with this port unless it names one.
///
/// # Errors
/// It is no address that a server can have.
pub fn endpoint(text: &str, port: u16) -> Result<SocketAddr, String> {
    let bare = |_| text.trim_matches(['[', ']']).parse().map(|ip| SocketAddr::new(ip, port));
    let place: SocketAddr = text.parse().or_else(bare).map_err(|_| {
        format!(
            "'{}' is no address such as 10.0.0.11, 10.0.0.11:8080 or [2001:db8::b]:8080",
            text.escape_debug()
        )
    })?;
    let ip = place.ip();
    if ip.is_unspecified()
        || ip.is_multicast()
        || ip.is_loopback()
        || place.port() == 0
        || text.contains('%')
    {
        Err(format!("no server can be reached at {text}"))
    } else {
        Ok(place)
    }
}

fn names(entry: &str, server: SocketAddr) -> bool {
    endpoint(entry, server.port()) == Ok(server)
}
