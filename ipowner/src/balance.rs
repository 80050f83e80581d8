//! Load balancing in the kernel: one nftables table for each balancer.
//!
//! Its rules come after those of the lease in `filter.rs`, so they see no packet of an address without one.

mod buckets;
mod rules;

use std::net::{IpAddr, SocketAddr};

use wolfpack_types::kinds::load_balancer::BalancerProperties;

use crate::filter::{NFT, run_nft};
use crate::{IpError, Ruleset};

const PREFIX: &str = "wolfpack_";

/// The servers that keep their connections, with their weights for new ones, which may be 0.
pub type Servers = Vec<(SocketAddr, u16)>;

/// The table of one balancer. Dropping this changes nothing.
#[derive(Debug)]
pub struct Table {
    name: String,
    ruleset: Ruleset,
    /// The fingerprint of what was written last.
    written: Option<u64>,
}

impl Table {
    /// # Errors
    /// The kernel has no nftables.
    pub fn new(id: u128) -> Result<Self, IpError> {
        Ok(Self { name: format!("{PREFIX}{id:032x}"), ruleset: Ruleset::open()?, written: None })
    }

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
        run_nft(&NFT, &rules::table(&self.name, p, servers, former))?;
        self.written = self.ruleset.fingerprint(&self.name).unwrap_or_default();
        Ok(())
    }

    /// False after another program has flushed, changed or restored it.
    pub fn is_as_written(&mut self) -> bool {
        self.written.is_some()
            && self.ruleset.fingerprint(&self.name).is_ok_and(|now| now == self.written)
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

/// Removes the tables of balancers that do not run here, as a saved firewall brings them back. Returns their number.
///
/// # Errors
/// The kernel refuses.
pub fn remove_orphans(
    ruleset: &mut Ruleset,
    runs: impl Fn(u128) -> bool,
) -> Result<usize, IpError> {
    let id = |name: &str| {
        u128::from_str_radix(name.strip_prefix(PREFIX).filter(|id| id.len() == 32)?, 16).ok()
    };
    let mut orphans = ruleset.tables()?;
    orphans.retain(|name| id(name).is_some_and(|id| !runs(id)));
    for name in &orphans {
        run_nft(
            &NFT,
            &["ip", "ip6"]
                .map(|ip| format!("add table {ip} {name}\ndelete table {ip} {name}\n"))
                .concat(),
        )?;
    }
    Ok(orphans.len())
}
