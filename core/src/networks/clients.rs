//! Whether this node is cut off from its clients, as far as it can see by itself. In a split, that
//! decides who gets the witness (P4).

use std::collections::BTreeSet;
use std::time::Duration;

use wolfpack_types::Instant;
use wolfpack_types::interfaces::InterfaceReport;

use super::outage::GRACE;
use crate::context::Context;

/// Nodes notice a common fault up to so far apart.
const NOTICED: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Clients {
    lost_since: Option<Instant>,
    /// The ports of a switch do not return together, so a node without a lease waits for the others.
    doubted_until: Instant,
}

impl Clients {
    /// Whether a challenger must not count itself better off than the holder.
    pub(crate) fn are_lost(&self, now: Instant) -> bool {
        self.lost_since.is_some() || now < self.doubted_until
    }

    /// Whether the fault has lasted so long that a challenger who shares it knows that too.
    pub(crate) fn stay_lost(&self, now: Instant) -> bool {
        self.lost_since.is_some_and(|since| now - since >= NOTICED)
    }

    pub(super) fn update(&mut self, cx: &Context<'_>, reports: &[InterfaceReport], leased: bool) {
        self.lost_since = is_cut_off(cx, reports).then(|| self.lost_since.unwrap_or(cx.now));
        if leased {
            self.doubted_until = Instant::ZERO;
        } else if self.lost_since.is_some() {
            self.doubted_until = cx.now + GRACE;
        }
    }
}

/// Whether every network with a cluster address has a fault here. Without addresses, every network
/// that is open to clients counts.
fn is_cut_off(cx: &Context<'_>, reports: &[InterfaceReport]) -> bool {
    if reports.iter().all(|report| report.fault.is_none()) {
        return false;
    }
    let database = cx.database;
    let used: BTreeSet<String> =
        database.groups().keys().flat_map(|&group| database.networks_of(group)).collect();
    let name = |report: &InterfaceReport| cx.config.network_name(report.network);
    let has_clients = |report: &&InterfaceReport| {
        if used.is_empty() { !report.internal } else { used.contains(&name(report)) }
    };
    // Hosts that another node does not reach either are down themselves.
    let is_shared = |report: &InterfaceReport| {
        let mut others = database.nodes().keys().filter(|&&node| node != cx.config.me.node);
        others.any(|&node| database.network_fault(node, &name(report)) == report.fault)
    };
    let mut networks = reports.iter().filter(has_clients).peekable();
    networks.peek().is_some()
        && networks.all(|r| r.fault.is_some_and(|fault| fault.is_certain() || !is_shared(r)))
}
