//! Placement of a group that stays failed: what keeps it off a node for the time being, and where
//! it goes when that has ended. The owner decides when to ask (`resource/retry.rs`).

use std::collections::BTreeSet;

use wolfpack_database::Database;
use wolfpack_types::NodeId;
use wolfpack_types::monitor::Obstacle;
use wolfpack_types::objects::Group;
use wolfpack_types::policy::{Decision, Rejection};

use super::{Need, Nodes, Trouble};

impl Nodes<'_> {
    /// What the node itself says that it lacks for the group.
    pub(crate) fn misses(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        self.lacks(group, node).or_else(|| self.unequipped(group, node))
    }

    /// Why a failed group is not to be tried on the node now. Other groups play no part: two failed
    /// groups would otherwise start each other's attempts for ever.
    pub(crate) fn hinders(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        let lacks = || self.misses(group, node);
        let cut_off = || self.cuts_off(group, node);
        self.bars(group, node).or_else(lacks).or_else(cut_off).or_else(|| self.quarantined(node))
    }
}

/// The nodes that could not take the group when it came to its owner.
pub(crate) fn unable_then(group: &Group) -> impl Iterator<Item = NodeId> {
    use Rejection::{BadCopy, Down, Lacks, Leaving, Maintenance, NoDisk, Paused};
    let passes = |why: &Rejection| {
        matches!(
            why,
            Down | Leaving | Paused | Maintenance | NoDisk { .. } | Lacks { .. } | BadCopy { .. }
        )
    };
    group.decision.rejected.iter().filter(move |(_, why)| passes(why)).map(|(node, _)| *node)
}

/// The node for a failed group among those that are `back`, whatever was counted or tried before.
/// None: no move would help, or none is wanted.
pub(crate) fn to_returned(
    database: &Database,
    nodes: &Nodes<'_>,
    group: &Group,
    from: NodeId,
    trouble: Trouble<'_>,
    back: &BTreeSet<NodeId>,
    random: u64,
) -> Option<(NodeId, Decision)> {
    let everywhere = trouble.blocked == Some(Obstacle::Everywhere);
    if back.is_empty() || everywhere || group.policy.failover_threshold == Some(0) {
        return None;
    }
    // Placement leaves out the nodes that were tried, so all others are called tried for this choice.
    let tried = Rejection::Unfit { resource: String::new(), counts: true };
    let others = database.nodes().keys().filter(|node| !back.contains(node));
    let mut asking = group.clone();
    asking.decision.rejected = others.map(|&node| (node, tried.clone())).collect();
    let (to, mut decision) = nodes.choose(&asking, Need::Unfit { from }, random).ok()?;
    for (node, why) in decision.rejected.iter_mut().filter(|(_, why)| *why == tried) {
        let before = group.decision.rejected.iter().find(|(n, _)| n == node);
        *why = match before {
            _ if *node == from => Rejection::FormerOwner,
            Some((_, why @ (Rejection::Unfit { .. } | Rejection::FormerOwner))) => why.clone(),
            _ => nodes.hinders(group, *node).unwrap_or(Rejection::Behind),
        };
    }
    trouble.note(nodes, group, from, &mut decision);
    Some((to, decision))
}
