//! How long the groups of a node would wait if it lost power now, and why (P6, P13).

use std::time::Duration;

use wolfpack_types::forecast::FailoverTime;
use wolfpack_types::lease::Length;
use wolfpack_types::objects::{Group, ResourceState};
use wolfpack_types::{NodeId, Rule, Times, VersionRange, millis};

use super::Facts;
use crate::database::Database;
use crate::resource::hold::needs_long_lease;

/// The wait for the leases of a node.
pub(super) fn of_node(facts: &Facts<'_>, database: &Database, node: NodeId) -> FailoverTime {
    let (name, length) = (facts.name(node), facts.lengths.of(node));
    let times = facts.times.shortened_if(length.is_short());
    let budget = times.budget();
    let because = match length {
        _ if facts.times.short.is_none() => "the configured times allow no shorter lease".into(),
        _ if facts.protocol < VersionRange::THIRD => {
            "short leases need 'wolfpack cluster upgrade'".into()
        }
        Length::Resource if let Some(why) = resource(database, node) => why,
        _ => format!("node '{name}' {}", length.reason()),
    };
    let mut time = FailoverTime { ms: millis(budget.failover), because };
    let left = facts.lengths.long_left(facts.now, node, facts.times);
    prolong(&mut time, left, &format!("the last long lease of node '{name}' has not ended yet"));
    let left = (facts.lengths.newest_voter + facts.times.budget().failover).since(facts.now);
    prolong(&mut time, left, "a node has just started");
    if !facts.rules.holds(Rule::ForecastWitness) {
        return time;
    }
    if facts.view.is_some_and(|view| view.witness_in) {
        let challenged = budget.detect + budget.regroup + times.tie_break + times.challenge_wait();
        let wait = challenged + Times::drifted(times.register_lease) + facts.times.margin;
        prolong(&mut time, wait, "the nodes have longer leases from the witness");
    }
    for &until in facts.waits.values() {
        prolong(&mut time, until - facts.now, "another node has just been lost");
    }
    time
}

/// The time of a group, given that of its owner `node`.
pub(super) fn of_group(
    facts: &Facts<'_>,
    database: &Database,
    group: &Group,
    node: NodeId,
    mut time: FailoverTime,
) -> FailoverTime {
    let patience = database.patience(group, node, facts.wall_ms);
    prolong(&mut time, patience, "it has that much patience with its owner");
    time
}

fn prolong(time: &mut FailoverTime, wait: Duration, because: &str) {
    if millis(wait) > time.ms {
        *time = FailoverTime { ms: millis(wait), because: because.into() };
    }
}

fn resource(database: &Database, node: NodeId) -> Option<String> {
    let groups = database.groups.values().filter(|g| g.owner.is_some_and(|o| o.node == node));
    let mut running = groups
        .flat_map(|g| database.resources_in(g.id))
        .filter(|r| r.state != ResourceState::Offline);
    running.find_map(|r| Some(format!("resource '{}' {}", r.name, needs_long_lease(database, r)?)))
}
