//! Load balancing in the kernel: one nftables table for each balancer.
//!
//! Its rules come after those of the lease in `filter.rs`, so they see no packet of an address without one.

mod buckets;
mod rules;

use std::net::{IpAddr, SocketAddr};

use wolfpack_types::balancer::{BalancerProperties, Mode};
use wolfpack_types::interfaces::Subnet;

use crate::filter::run_nft;
use crate::route::Route;
use crate::{IpError, Table};

/// The servers that keep their connections, with their weights for new ones, which may be 0.
pub type Servers = Vec<(SocketAddr, u16)>;

impl Table {
    /// Replaces its rules in one transaction. The servers that are also in `former` keep their connections.
    ///
    /// # Errors
    /// `nft` refuses.
    pub fn write(
        &mut self,
        p: &BalancerProperties,
        servers: &Servers,
        former: &Servers,
    ) -> Result<(), IpError> {
        let mut subnets = Vec::new();
        if p.mode == Mode::Gateway {
            subnets.extend(
                Route::open()?.addresses()?.iter().map(|a| Subnet { ip: a.ip, prefix: a.prefix }),
            );
        }
        self.load(
            &(rules::table(&self.name, p, servers, former)
                + &rules::neighbours(&self.name, p, servers, &subnets)),
        )
    }

    /// The script for `nft` that removes it.
    #[must_use]
    pub fn removal(&self, p: &BalancerProperties) -> String {
        rules::removal(&self.name, p)
    }
}

/// Keeps the kernel from resetting connections to these ports for a minute. An address comes before its
/// balancer and goes after it, and meanwhile the kernel knows none of their connections.
///
/// # Errors
/// `nft` refuses.
pub fn spare_connections(address: IpAddr, ports: &[u16]) -> Result<(), IpError> {
    run_nft(&ports.iter().map(|&port| rules::no_resets(address, port)).collect::<String>())
}
