//! Load balancing in the kernel: one nftables table for each balancer.
//!
//! Its rules come after those of the lease in `filter.rs`, so they see no packet of an address without one.

mod buckets;
mod rules;

use std::net::{IpAddr, SocketAddr};

use wolfpack_types::kinds::load_balancer::BalancerProperties;

use crate::IpError;
use crate::channel::Channel;
use crate::filter::{NFT, run_nft};
use crate::nft::{self, Family, SetPlace};

/// The servers that keep their connections, with their weights for new ones, which may be 0.
pub type Servers = Vec<(SocketAddr, u16)>;

/// The table of one balancer. Dropping this changes nothing.
#[derive(Debug)]
pub struct Table {
    name: String,
    channel: Channel,
}

impl Table {
    /// # Errors
    /// The kernel has no nftables.
    pub fn new(id: u128) -> Result<Self, IpError> {
        let channel = Channel::open(netlink_sys::protocols::NETLINK_NETFILTER, "nftables netlink")?;
        Ok(Self { name: format!("wolfpack_{id:032x}"), channel })
    }

    /// Replaces its rules in one transaction. The servers that are also in `former` keep their connections.
    ///
    /// # Errors
    /// `nft` refuses.
    pub fn write(
        &self,
        p: &BalancerProperties,
        servers: &Servers,
        former: &Servers,
    ) -> Result<(), IpError> {
        run_nft(&NFT, &rules::table(&self.name, p, servers, former))
    }

    /// False after a reload of the firewall.
    pub fn exists(&mut self, p: &BalancerProperties) -> bool {
        let family = if rules::is_v6(&p.addresses) { Family::Ip6 } else { Family::Ip };
        let set = SetPlace { family, table: &self.name, set: "addresses" };
        matches!(
            self.channel
                .dump(|seq| nft::list(seq, set), |frame, found| found.extend(nft::read(frame))),
            Ok(Ok(_))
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
    run_nft(&NFT, &ports.iter().map(|&port| rules::no_resets(address, port)).collect::<String>())
}
