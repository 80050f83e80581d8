//! Groups that no node may run, or that are on a node which may not.
//!
//! Such changes are not refused: a script that gives a group other owners, resource by resource,
//! passes through these states.

use std::collections::BTreeSet;

use wolfpack_admin::api::Misplaced;
use wolfpack_admin::instances::is_instance;
use wolfpack_database::Database;
use wolfpack_ownership::failover::Nodes;
use wolfpack_types::objects::{Group, Node, Wanted};

pub(super) fn misplaced(database: &Database) -> Vec<Misplaced> {
    let nobody = BTreeSet::new();
    let nodes = Nodes::new(database, &nobody, &nobody, 0);
    let judge = |group: &Group| {
        let bar =
            |node: &Node| Some((node.name.clone(), nodes.not_possible(group, node.id)?.in_words()));
        if let Some(barred) = database.active_nodes().map(bar).collect() {
            return Some(Misplaced {
                group: group.name.clone(),
                has_possible_owner: false,
                barred,
            });
        }
        let stays = group.wanted == Wanted::Online && group.moving.is_none();
        let barred = [bar(database.nodes().get(&group.owner.filter(|_| stays)?.node)?)?].into();
        Some(Misplaced { group: group.name.clone(), has_possible_owner: true, barred })
    };
    let is_placed = |g: &&Group| !is_instance(&g.name) && database.every(g.id).is_none();
    database.groups().values().filter(is_placed).filter_map(judge).collect()
}
