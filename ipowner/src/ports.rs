//! Ports of the node's own addresses that answer only while its lease is valid.
//!
//! The rules are in the table of their resource, and the guard only renews the elements of its set. So a late
//! renewal cannot bring back a filter that was removed, which would block a standby's port.

use std::collections::BTreeSet;

use crate::{IpError, Table};

impl Table {
    /// Blocks the ports for other machines, until [`crate::IpOwner::lease_ports`]. A lease that runs is kept.
    ///
    /// # Errors
    /// `nft` refuses.
    pub fn guard(&mut self, ports: &BTreeSet<u16>) -> Result<(), IpError> {
        let table = &self.name;
        let ports = Vec::from_iter(ports.iter().map(u16::to_string)).join(", ");
        let shut = |end: &str| {
            format!("meta l4proto {{ tcp, udp }} th {end} {{ {ports} }} meta l4proto != @leased")
        };
        // Before the translation of a container's published port.
        self.load(&format!(
            "add table inet {table}\nflush table inet {table}\ntable inet {table} {{
set leased {{ type inet_proto; flags timeout; }}
chain arriving {{ type filter hook prerouting priority -300; iif != lo {} fib daddr type local drop; }}
chain leaving {{ type filter hook postrouting priority 110; oif != lo {} fib saddr type local drop; }}\n}}\n",
            shut("dport"),
            shut("sport")
        ))
    }

    /// The script for `nft` that undoes [`Self::guard`].
    #[must_use]
    pub fn unguarding(&self) -> String {
        format!("add table inet {0}\ndelete table inet {0}\n", self.name)
    }
}
