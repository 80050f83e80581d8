//! Notes since when each node has been joining, and explains what it waits for. Pure.
//!
//! Only `status` reads this; no decision depends on it.

use std::collections::BTreeMap;

use wolfpack_admin::api::{JoiningNode, NodeState};
use wolfpack_types::{Instant, NodeId, millis};

use crate::Core;

/// The nodes that are joining, and since when.
#[derive(Debug, Default)]
pub(crate) struct Joining(BTreeMap<NodeId, Instant>);

impl Joining {
    /// A node is in this state now.
    pub(super) fn note(&mut self, now: Instant, node: NodeId, state: NodeState) {
        if state == NodeState::Joining {
            self.0.entry(node).or_insert(now);
        } else {
            self.0.remove(&node);
        }
    }

    /// The other nodes that are joining the view of `core`.
    pub(crate) fn status(&self, core: &Core, now: Instant) -> Vec<JoiningNode> {
        let joining = |(&node, &since): (&NodeId, &Instant)| {
            let waiting_for = waiting_for(core, now, node)?;
            let node = core.name(node).to_string();
            Some(JoiningNode { node, since_ms: millis(now - since), waiting_for })
        };
        self.0.iter().filter_map(joining).collect()
    }
}

/// The first condition for joining that the node does not meet, as far as this one knows.
fn waiting_for(core: &Core, now: Instant, node: NodeId) -> Option<String> {
    let m = &core.membership;
    let me = core.config.me.node;
    let view = m.installed.as_ref()?;
    let peer = m.peers.get(&node)?;
    let linked = |member: NodeId| {
        let hears = member == me || m.peers.get(&member).is_some_and(|p| p.row.contains(node));
        member == node || hears && peer.row.contains(member)
    };
    Some(if core.forked(node) {
        "a decision of the administrator, because it belongs to another forced quorum".into()
    } else if let Some(&member) = view.members.keys().find(|&&member| !linked(member)) {
        format!("heartbeats in both directions between it and node '{}'", core.name(member))
    } else if !view.has_node(node) && !core.joiners(now).contains(&node) {
        "its links to stay up for a while, because they have failed before".into()
    } else if core.is_far(node, peer.standing.commit_seq) {
        "a copy of the database".into()
    } else {
        let failure =
            m.last_failure.as_ref().map(|why| format!("; the last attempt failed: {why}"));
        format!("the members to admit it{}", failure.unwrap_or_default())
    })
}
