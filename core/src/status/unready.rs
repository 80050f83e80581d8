//! Disks, equipment and working networks that a member lacks, and the groups that therefore could not run there. Each
//! node checks its own, whether in use or not, and records what is missing in the tree.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_types::disks::{MISSING_VALUE, readiness_key};
use wolfpack_types::interfaces::CUT_OFF;
use wolfpack_types::objects::Wanted;
use wolfpack_types::tree::TreeValue;
use wolfpack_types::{GroupId, NodeId};

use super::Facts;
use crate::database::Database;

/// A group that a member could not take.
pub(super) struct Missing {
    pub(super) node: NodeId,
    pub(super) group: GroupId,
    what: String,
    /// What follows for the group.
    then: &'static str,
}

impl Missing {
    pub(super) fn words(&self, facts: &Facts<'_>, database: &Database) -> String {
        format!(
            "node '{}' does not have {}: group '{}' {}",
            facts.name(self.node),
            self.what,
            database.group_name(self.group),
            self.then
        )
    }
}

/// All of them, of nodes that are meant to take the group.
pub(super) fn missing(facts: &Facts<'_>, database: &Database) -> Vec<Missing> {
    let mut all = Vec::new();
    for node in facts.members() {
        let mut by_group: BTreeMap<GroupId, BTreeSet<String>> = BTreeMap::new();
        if let Some(TreeValue::MultiSz(names)) =
            database.content(&readiness_key(node), MISSING_VALUE)
        {
            for resource in database.resources.values() {
                if let Some(disk) = database.disk_of(resource).filter(|d| names.contains(d)) {
                    by_group.entry(resource.group).or_default().insert(format!("disk '{disk}'"));
                }
            }
        }
        for (group, what) in database.lacking(node) {
            by_group.entry(group).or_default().insert(what.to_owned());
        }
        for (group, things) in by_group {
            let then = "cannot run there";
            all.extend(things.into_iter().map(|what| Missing { node, group, what, then }));
        }
        all.extend(disconnected(database, node));
    }
    all.retain(|missing| database.may_own(missing.group, missing.node));
    all
}

/// The groups with an address on a network that does not work on the node.
fn disconnected(database: &Database, node: NodeId) -> Vec<Missing> {
    let mut all = Vec::new();
    if database.network_faults(node).is_empty() {
        return all;
    }
    for group in database.groups.values() {
        let runs = group.wanted == Wanted::Online && group.owner.is_some_and(|o| o.node == node);
        for (network, fault) in database.faults_for(group.id, node) {
            let then = match (runs, fault.is_certain()) {
                (true, true) => CUT_OFF,
                (true, false) => "may be cut off from its clients",
                (false, true) => "would be cut off from its clients there",
                (false, false) => "might be cut off from its clients there",
            };
            all.push(Missing { node, group: group.id, what: fault.lacks(network), then });
        }
    }
    all
}
