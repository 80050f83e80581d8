//! Where a node takes in a guest that migrates.

use std::net::SocketAddr;

use wolfpack_types::config::{Config, Network, Role};

/// Above the port of the cluster.
const OFFSET: u16 = 3;

/// The same on all nodes.
#[must_use]
pub const fn number(config: &Config) -> u16 {
    config.port.wrapping_add(OFFSET)
}

/// This node's addresses with their networks, the best first.
pub fn addresses(config: &Config) -> impl Iterator<Item = (&Network, SocketAddr)> {
    let mut networks: Vec<_> = config.networks.iter().filter(|n| n.role != Role::Client).collect();
    networks.sort_by_key(|n| (n.role != Role::Internal, n.priority));
    networks.into_iter().filter_map(|network| {
        let ip = config.nodes.get(&config.me)?.addresses.get(&network.id)?;
        Some((network, SocketAddr::new(*ip, number(config))))
    })
}
