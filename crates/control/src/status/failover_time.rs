//! How long the groups of a node would wait if it lost power now, and why (P6, P13).

use std::time::Duration;

use wolfpack_admin::forecast::FailoverTime;
use wolfpack_core::HEAD_START;
use wolfpack_database::Database;
use wolfpack_database::patience::PatienceCause;
use wolfpack_ownership::failover::{Loss, Silences, release};
use wolfpack_ownership::resource::hold::needs_long_lease;
use wolfpack_types::lease::Length;
use wolfpack_types::objects::{Group, ResourceState};
use wolfpack_types::pair::{OwnerLoss, PairStatus};
use wolfpack_types::{NodeId, NodeInc, Rule, Rules, Times, millis};

use super::Facts;

/// The wait for the leases of a node.
pub(super) fn of_node(facts: &Facts<'_>, database: &Database, node: NodeId) -> FailoverTime {
    let name = facts.name(node);
    let length = facts.lengths.of(node);
    let times = facts.times.shortened_if(length.is_short());
    let budget = times.budget();
    let because = match length {
        _ if facts.times.short.is_none() => "the configured times allow no shorter lease".into(),
        Length::Resource if let Some(why) = resource(database, node) => why,
        _ => format!("node '{name}' {}", length.reason()),
    };
    let mut time = FailoverTime { ms: millis(budget.failover), because };
    let left = facts.lengths.long_left(facts.now, node, facts.times);
    prolong(&mut time, left, &format!("the last long lease of node '{name}' has not ended yet"));
    let left = (facts.lengths.newest_voter + facts.times.budget().failover).since(facts.now);
    prolong(&mut time, left, "a node has just started");
    let fences = |pair: &&PairStatus| pair.applies == OwnerLoss::Fence;
    if facts.pair.filter(fences).is_some() {
        let because = "the other node must fence it first, and the agent's own time comes on top";
        prolong(&mut time, budget.failover + HEAD_START, because);
    }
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

/// The time of a group, given that of its owner.
pub(super) fn of_group(
    facts: &Facts<'_>,
    database: &Database,
    group: &Group,
    owner: NodeInc,
    mut time: FailoverTime,
) -> FailoverTime {
    let loss = Loss {
        owner,
        not_before: Some(facts.now + Duration::from_millis(time.ms)),
        silences: &Silences::supposed(owner, facts.now),
        short_gain: facts.times.short_gain(),
        wall_ms: facts.wall_ms,
        rules: &Rules::ALL,
    };
    let release = release(database, group, &loss);
    if release.waits_long
        && let Some(over) = release.lease_over
    {
        let because = long_resource(database, group)
            .unwrap_or_else(|| "it ran a resource that cannot be held".into());
        time = FailoverTime { ms: millis(over - facts.now), because };
    }
    if let Some((patience, cause)) = release.patience {
        let because = match cause {
            PatienceCause::Setting => "it has that much patience with its owner".into(),
            PatienceCause::Silences => "its owner was silent twice within a week; 'wolfpack cluster set --patience' overrides that".into(),
            PatienceCause::Stall(node) => format!(
                "node '{}' once stood still for {} ms; 'wolfpack cluster set --patience' overrides that",
                facts.name(node),
                millis(patience * 2 / 3)
            ),
            PatienceCause::CostlyStart => "a new start would take longer; 'wolfpack group set --patience' overrides that".into(),
        };
        prolong(&mut time, release.patience_over - facts.now, &because);
    }
    time
}

fn prolong(time: &mut FailoverTime, wait: Duration, because: &str) {
    if millis(wait) > time.ms {
        *time = FailoverTime { ms: millis(wait), because: because.into() };
    }
}

fn resource(database: &Database, node: NodeId) -> Option<String> {
    let mut groups = database.groups().values().filter(|g| g.owner.is_some_and(|o| o.node == node));
    groups.find_map(|group| long_resource(database, group))
}

fn long_resource(database: &Database, group: &Group) -> Option<String> {
    let known =
        database.resources_in(group.id).filter_map(|r| Some((r, needs_long_lease(database, r)?)));
    let mut all = known.chain(database.not_held(group).map(|(r, _)| (r, "cannot be held")));
    all.find(|(r, _)| r.state != ResourceState::Offline)
        .map(|(r, why)| format!("resource '{}' {why}", r.name))
}
