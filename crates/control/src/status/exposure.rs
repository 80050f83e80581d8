//! Finds the groups that would not survive the loss of a node, so that `status` does not call such a
//! cluster well (P10.35).

use std::collections::BTreeSet;

use wolfpack_admin::api::Exposure;
use wolfpack_admin::instances::is_instance;
use wolfpack_database::Database;
use wolfpack_ownership::failover::{Nodes, reasons};
use wolfpack_types::NodeId;
use wolfpack_types::objects::{Group, Wanted};

use super::{Facts, forecast};

/// Capacities need one plan for each member, which takes the core's thread milliseconds.
const PLANS_MAX: usize = 16;

/// Groups of priority 0 are not meant to fail over, and nothing can in a cluster of one node.
pub(crate) fn exposed(facts: &Facts<'_>, database: &Database) -> Vec<Exposure> {
    if facts.living_view().is_none() || database.active_nodes().count() < 2 {
        return Vec::new();
    }
    let members = facts.members();
    let nobody = BTreeSet::new();
    let nodes = Nodes::new(database, &members, &nobody, facts.wall_ms);
    let matters =
        |g: &&Group| g.wanted == Wanted::Online && g.policy.priority > 0 && !is_instance(&g.name);
    let groups = database.groups().values().filter(matters);
    let mut all: Vec<_> =
        groups.filter_map(|g| without_standby(facts, database, &nodes, g)).collect();
    if members.len() <= PLANS_MAX && database.active_nodes().any(|n| n.policy.capacity.is_some()) {
        for &node in &members {
            let preempted = forecast::nodes_fail(facts, database, &[node]).preempted.into_iter();
            let preempted =
                preempted.filter(|(g, _)| database.group_by_name(g).is_ok_and(|g| matters(&g)));
            all.extend(preempted.map(|(group, by)| Exposure {
                group,
                node: facts.name(node),
                why: format!("group '{by}' of higher priority would need the capacity"),
            }));
        }
    }
    all
}

/// A possible owner that is down, paused or joining is a problem of its own.
fn without_standby(
    facts: &Facts<'_>,
    database: &Database,
    nodes: &Nodes<'_>,
    group: &Group,
) -> Option<Exposure> {
    let owner = group.owner.filter(|&owner| facts.in_view(owner))?.node;
    let bar = |node: NodeId| Some((node, nodes.not_possible(group, node)?));
    let others = database.active_nodes().map(|node| node.id).filter(|&node| node != owner);
    let barred: Vec<_> = others.map(bar).collect::<Option<_>>()?;
    let why = format!("no other node can take it ({})", reasons(database, &barred, owner));
    Some(Exposure { group: group.name.clone(), node: facts.name(owner), why })
}
