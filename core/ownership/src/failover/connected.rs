//! Which nodes have working networks for a group's addresses, by the faults that they record in the
//! tree (P7). Placement prefers those, and [`crate::networks`] moves a group to one.
//!
//! Nodes are compared rather than judged: a fault that all of them have, such as a switch or a
//! gateway that is down, speaks against none.

use std::collections::BTreeSet;

use wolfpack_database::Database;
use wolfpack_types::NodeId;
use wolfpack_types::interfaces::NetworkFault;
use wolfpack_types::objects::{Group, Wanted};
use wolfpack_types::policy::Rejection;

use super::Nodes;

/// How badly a node is connected: the number of its certain faults, then of all. Less is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Badness(usize, usize);

impl Badness {
    pub fn of(faults: impl IntoIterator<Item = NetworkFault>) -> Self {
        let add = |sum: Self, f: NetworkFault| Self(sum.0 + usize::from(f.is_certain()), sum.1 + 1);
        faults.into_iter().fold(Self::default(), add)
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
    pub fn cuts_off(&self, group: &Group, to: NodeId) -> Option<Rejection> {
        if group.wanted != Wanted::Online {
            return None;
        }
        let from = group.owner?.node;
        self.worse(group, to, self.badness(group, from))
    }

    /// Whether the node is better connected for the group than `from`, and has all that it needs.
    pub fn reconnects(&self, group: &Group, from: NodeId, to: NodeId) -> bool {
        self.badness(group, to) < self.badness(group, from)
            && self.lacks(group, to).is_none()
            && self.unequipped(group, to).is_none()
    }
}

/// The members that have recorded any fault: mostly none.
pub(super) fn disconnected(database: &Database, members: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    members.iter().copied().filter(|&node| !database.network_faults(node).is_empty()).collect()
}
