//! TCP connections of cluster addresses, which their owner reports to the other nodes. After a
//! power cut the next owner has them reset, so that clients do not wait for a dead machine.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// Connections that one node reports at most, over all its addresses: 250 kB with IPv6.
pub const CONNECTIONS_MAX: usize = 10_000;

/// One connection of a cluster address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Connection {
    pub client: IpAddr,
    pub client_port: u16,
    /// At the cluster address.
    pub port: u16,
}

/// All connections of one address. It replaces the sender's former list of that address.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ConnectionList {
    pub address: IpAddr,
    pub connections: Vec<Connection>,
}

/// What the services tell each other about the clients of an address.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ClientNews {
    /// These connections have just been opened. They add to the sender's list.
    Opened(ConnectionList),
    /// A planned move to the receiver has begun, and the sender keeps the clients' SYNs.
    Leaving { address: IpAddr },
    /// The group serves at this hardware address. The former owner is to send it these IP packets, and
    /// those that it has kept.
    Arrived { address: IpAddr, mac: [u8; 6], syns: Vec<Vec<u8>> },
}
