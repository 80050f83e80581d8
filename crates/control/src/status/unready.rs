//! Collects from the tree what the members lack for the groups that they are meant to take.

use std::collections::BTreeSet;

use wolfpack_admin::lack::{Lack, Lacking};
use wolfpack_database::Database;
use wolfpack_types::facts::MISSING_DISKS;
use wolfpack_types::objects::Wanted;
use wolfpack_types::policy::Rejection;
use wolfpack_types::{GroupId, NodeId};

use super::Facts;

pub(super) fn lacks(facts: &Facts<'_>, database: &Database) -> Vec<Lack> {
    let mut all = Vec::new();
    let mut refused = refused(database);
    for node in facts.members() {
        let absent = absent(database, node);
        let explained: BTreeSet<GroupId> = absent.iter().map(|(group, _)| *group).collect();
        let refusals = refused.extract_if(.., |(on, _)| *on == node).map(|(_, refusal)| refusal);
        let refusals = refusals.filter(|(group, _)| !explained.contains(group));
        for (group, of) in refusals.chain(absent).chain(disconnected(database, node)) {
            if database.may_own(group, node) {
                all.push(Lack { node: facts.name(node), group: database.group_name(group), of });
            }
        }
    }
    all
}

fn absent(database: &Database, node: NodeId) -> Vec<(GroupId, Lacking)> {
    let mut all = Vec::new();
    let names = database.entries(MISSING_DISKS, node);
    if !names.is_empty() {
        for resource in database.resources().values() {
            let disk = database.disk_of(resource).filter(|disk| names.contains(disk));
            all.extend(disk.map(|disk| (resource.group, Lacking::Disk { disk: disk.clone() })));
        }
    }
    let things = BTreeSet::from_iter(database.lacking(node)).into_iter();
    all.extend(things.map(|(group, thing)| (group, Lacking::Equipment { thing: thing.into() })));
    all
}

/// The nodes that groups have left because they could not start there. Disks and addresses are left
/// out: their nodes keep checking what these need.
fn refused(database: &Database) -> Vec<(NodeId, (GroupId, Lacking))> {
    let mut all = Vec::new();
    for group in
        database.groups().values().filter(|g| g.wanted == Wanted::Online && g.failed.is_none())
    {
        for (node, why) in &group.decision.rejected {
            if let Rejection::Unfit { resource, .. } = why
                && let Ok(found) = database.resource_by_name(resource)
                && !database.has_disk(found)
                && !database.has_address(found)
            {
                all.push((*node, (group.id, Lacking::Start { resource: resource.clone() })));
            }
        }
    }
    all
}

/// The groups with an address on a network that does not work on the node.
fn disconnected(database: &Database, node: NodeId) -> Vec<(GroupId, Lacking)> {
    let mut all = Vec::new();
    if database.network_faults(node).is_empty() {
        return all;
    }
    for group in database.groups().values() {
        let runs = group.wanted == Wanted::Online && group.owner.is_some_and(|o| o.node == node);
        for (network, fault) in database.faults_for(group.id, node) {
            all.push((group.id, Lacking::Network { network: network.to_owned(), fault, runs }));
        }
    }
    all
}
