//! Which nodes have working networks for a group's addresses, by the faults that they record in the
//! tree (P7). Placement prefers those, and [`crate::networks`] moves a group to one.
//!
//! Nodes are compared rather than judged: a fault that all of them have, such as a switch or a
//! gateway that is down, speaks against none.

use std::collections::BTreeSet;

use wolfpack_types::disks::readiness_key;
use wolfpack_types::equipment::Equipment;
use wolfpack_types::interfaces::{FAULTS_VALUE, NetworkFault};
use wolfpack_types::objects::{Group, Resource, Wanted};
use wolfpack_types::policy::Rejection;
use wolfpack_types::tree::TreeValue;
use wolfpack_types::{GroupId, NodeId};

use super::Nodes;
use crate::database::Database;

/// How badly a node is connected: the number of its certain faults, then of all. Less is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Badness(usize, usize);

impl Badness {
    pub(crate) fn of(faults: impl IntoIterator<Item = NetworkFault>) -> Self {
        let add = |sum: Self, f: NetworkFault| Self(sum.0 + usize::from(f.is_certain()), sum.1 + 1);
        faults.into_iter().fold(Self::default(), add)
    }
}

impl Database {
    /// The networks that do not work on a node, as it has recorded.
    pub(crate) fn network_faults(&self, node: NodeId) -> Vec<(&str, NetworkFault)> {
        let Some(TreeValue::MultiSz(said)) = self.content(&readiness_key(node), FAULTS_VALUE)
        else {
            return Vec::new();
        };
        let entries = said.iter().filter_map(|entry| entry.split_once(' '));
        entries
            .filter_map(|(network, code)| Some((network, NetworkFault::of_code(code)?)))
            .collect()
    }

    pub(crate) fn network_fault(&self, node: NodeId, network: &str) -> Option<NetworkFault> {
        self.network_faults(node).into_iter().find(|(on, _)| *on == network).map(|(_, f)| f)
    }

    /// The network on which a resource has its address.
    pub(crate) fn network_of(&self, resource: &Resource) -> Option<String> {
        let schema = self.schema(resource.kind).filter(|s| s.traits.address.is_some())?;
        match Equipment::of(schema, &resource.properties)? {
            Equipment::Network(name) => Some(name),
            _ => None,
        }
    }

    /// The networks of a group's addresses, but for those that an administrator took offline.
    pub(crate) fn networks_of(&self, group: GroupId) -> BTreeSet<String> {
        let wanted = self.resources_in(group).filter(|r| r.wanted == Wanted::Online);
        wanted.filter_map(|r| self.network_of(r)).collect()
    }

    /// The resources of a group of which the node is not a possible owner.
    pub(crate) fn barring(&self, group: GroupId, node: NodeId) -> impl Iterator<Item = &Resource> {
        self.resources_in(group).filter(move |resource| {
            let owners = &resource.placing.possible_owners;
            !owners.is_empty() && !owners.contains(&node)
        })
    }

    /// Whether the node is a possible owner of all resources of the group.
    #[must_use]
    pub fn may_own(&self, group: GroupId, node: NodeId) -> bool {
        self.barring(group, node).next().is_none() && self.absent_from(group, node).is_none()
    }

    /// Those of a node's faults that concern a group.
    pub(crate) fn faults_for(&self, group: GroupId, node: NodeId) -> Vec<(&str, NetworkFault)> {
        let mut faults = self.network_faults(node);
        if !faults.is_empty() {
            let networks = self.networks_of(group);
            faults.retain(|(network, _)| networks.contains(*network));
        }
        faults
    }
}

impl Nodes<'_> {
    pub(super) fn badness(&self, group: &Group, node: NodeId) -> Badness {
        if !self.disconnected.contains(&node) {
            return Badness::default();
        }
        Badness::of(self.database.faults_for(group.id, node).into_iter().map(|(_, fault)| fault))
    }

    /// What the node lacks for the group's addresses, if that is worse than `than`.
    pub(super) fn worse(&self, group: &Group, node: NodeId, than: Badness) -> Option<Rejection> {
        if self.badness(group, node) <= than {
            return None;
        }
        let faults = self.database.faults_for(group.id, node);
        let (network, fault) = faults.into_iter().max_by_key(|(_, fault)| fault.is_certain())?;
        Some(Rejection::Lacks { what: fault.lacks(network) })
    }

    /// Why a move would take a group that is to run away from its clients.
    pub(crate) fn cuts_off(&self, group: &Group, to: NodeId) -> Option<Rejection> {
        let from = group.owner.filter(|_| group.wanted == Wanted::Online)?.node;
        self.worse(group, to, self.badness(group, from))
    }

    /// Whether the node is better connected for the group than `from`, and has all that it needs.
    pub(crate) fn reconnects(&self, group: &Group, from: NodeId, to: NodeId) -> bool {
        self.badness(group, to) < self.badness(group, from)
            && self.lacks(group, to).is_none()
            && self.unequipped(group, to).is_none()
    }
}

/// The members that have recorded any fault: mostly none.
pub(super) fn disconnected(database: &Database, members: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    members.iter().copied().filter(|&node| !database.network_faults(node).is_empty()).collect()
}
