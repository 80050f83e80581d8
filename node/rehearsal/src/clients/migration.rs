//! A guest's path to this node. The port listens only during a migration, so nothing else shows that it is
//! closed before a drain fails, or a reboot shuts the guest down.

use std::collections::BTreeSet;

use wolfpack_guests::port;
use wolfpack_types::rehearsal::DriftCode;

use super::{Clients, name};
use crate::firewall::Target;

impl Clients<'_> {
    /// On every node. One open network is enough, because the source tries them all.
    pub(crate) fn try_migration(&mut self) {
        if !self.subject.has_guest {
            return;
        }
        let config = self.machine.config.clone();
        for peer in config.nodes.values().filter(|node| self.subject.peers.contains(&&node.name)) {
            let mut closed = None;
            let mut paths = port::addresses(&config)
                .filter_map(|(network, to)| Some((network, *peer.addresses.get(&network.id)?, to)));
            let may_pass = paths.any(|(network, from, address)| {
                let target = Target { address, is_udp: false };
                closed = Some(target);
                let passed = self.ask(&network.name, [from].into(), [target].into(), None);
                !passed.as_ref().is_some_and(BTreeSet::is_empty)
            });
            if let Some(target) = closed.filter(|_| !may_pass) {
                let (node, port, peer) = (&config.name, name(target), &peer.name);
                let what = format!(
                    "the firewall of node '{node}' has {port} closed for node '{peer}', so the \
                     running guest cannot migrate there"
                );
                let remedy = self.machine.firewall.remedy(target, false);
                return self.warn(DriftCode::PortClosed, node, port, what, &remedy);
            }
        }
    }
}
