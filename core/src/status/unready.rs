//! Disks and equipment that a member lacks, and the groups that therefore could not run there. Each
//! node checks its own, whether in use or not, and records what is missing in the tree.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_types::disks::{MISSING_VALUE, readiness_key};
use wolfpack_types::tree::TreeValue;
use wolfpack_types::{GroupId, NodeId};

use super::Facts;
use crate::database::Database;

/// A group that a member could not take.
pub(super) struct Missing {
    pub(super) node: NodeId,
    pub(super) group: GroupId,
    what: String,
}

impl Missing {
    pub(super) fn words(&self, facts: &Facts<'_>, database: &Database) -> String {
        format!(
            "node '{}' does not have {}: group '{}' cannot run there",
            facts.name(self.node),
            self.what,
            database.group_name(self.group)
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
            let barred = database.resources_in(group).any(|r| {
                let owners = &r.placing.possible_owners;
                !owners.is_empty() && !owners.contains(&node)
            });
            if !barred {
                all.extend(things.into_iter().map(|what| Missing { node, group, what }));
            }
        }
    }
    all
}
