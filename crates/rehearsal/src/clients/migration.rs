//! A guest's path to another node. The port listens only during a migration, so nothing else shows that it is
//! closed before a drain fails, or a reboot shuts the guest down. One open network is enough, because the
//! source tries them all.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use wolfpack_admin::rehearsal::DriftCode;
use wolfpack_guests::port;

use super::{Clients, Invitations, name};
use crate::firewall::Target;

impl Clients<'_> {
    /// On every node. Returns the addresses at which the owner should get an answer.
    pub(crate) fn try_migration(&mut self, owner: &str) -> Invitations {
        let config = self.machine.config.clone();
        let mut invitations = Invitations::new();
        let peers = &self.subject.peers;
        let mut shut_out = Vec::new();
        let mut closed = None;
        let has_guest = self.subject.has_guest;
        for peer in config.nodes.values().filter(|node| has_guest && peers.contains(&&node.name)) {
            let mut open = Invitations::new();
            let mut last = None;
            for (network, address) in port::addresses(&config) {
                let Some(&from) = peer.addresses.get(&network.id) else { continue };
                let target = *last.insert(Target { address, is_udp: false });
                let passed = self.ask(&network.name, [from].into(), [target].into(), None);
                if !passed.as_ref().is_some_and(BTreeSet::is_empty) {
                    open.push((address, passed.is_some()));
                }
            }
            if open.is_empty() && last.is_some() {
                shut_out.push(format!("node '{}'", peer.name));
                closed = last;
            } else if peer.name == owner {
                invitations = open;
            }
        }
        if let Some(target) = closed {
            let node = &config.name;
            let port = name(target);
            let peers = shut_out.join(" and ");
            let what = format!(
                "the firewall of node '{node}' has {port} closed for {peers}, so the running \
                 guest cannot migrate there"
            );
            let remedy = self.machine.firewall.remedy(target, false);
            self.warn(DriftCode::PortClosed, node, port, what, &remedy);
        }
        invitations
    }

    /// On the owner. A filter between the nodes shows only to real packets.
    pub(super) fn visit_for_migration(&mut self, node: &str, invitations: &Invitations) {
        let mut addresses = invitations.iter().map(|&(address, _)| address);
        if addresses.clone().any(|address| self.machine.is_answered(address)) {
            return;
        }
        // A node that answers at no port is down, which is reported elsewhere.
        let own_port = self.machine.config.port;
        let is_up = |to: &SocketAddr| self.machine.is_answered(SocketAddr::new(to.ip(), own_port));
        if let Some(address) = addresses.find(is_up) {
            let owner = &self.machine.config.name;
            let port = name(Target { address, is_udp: false });
            let what = format!(
                "{port} of node '{node}' does not answer node '{owner}', so the running guest \
                 cannot migrate there"
            );
            let remedy =
                "open it between the nodes: in their firewalls, the hypervisor's or the provider's";
            self.warn(DriftCode::PortClosed, node, port, what, remedy);
        }
    }
}
