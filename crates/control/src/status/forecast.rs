//! `what-if`: the failover plan for a hypothetical situation. It runs the real planner on cloned
//! state.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::api::Request;
use wolfpack_admin::forecast::{DecisionStatus, Forecast, ForecastMove, Supposition};
use wolfpack_database::Database;
use wolfpack_database::instances::node_of_instance;
use wolfpack_ownership::failover::{LocalTime, Need, Nodes, Silences, Situation, plan};
use wolfpack_types::event::Proof;
use wolfpack_types::objects::{Group, Resource, Wanted};
use wolfpack_types::policy::Decision;
use wolfpack_types::update::{Refusal, Update};
use wolfpack_types::{GroupId, NodeId, NodeInc, Rules};

use super::Facts;

/// What would follow.
///
/// # Errors
/// A name that does not exist, no quorum, or a move that would be refused.
pub(crate) fn forecast(
    facts: &Facts<'_>,
    database: &Database,
    what: &Supposition,
) -> Result<Forecast, Refusal> {
    if facts.living_view().is_none() {
        let waits = facts.waiting_for.unwrap_or("the others");
        return Err(Refusal::NoQuorum(format!("waiting for {waits}")));
    }
    let lost = lost_nodes(database, what)?;
    let mut forecast = match what {
        Supposition::NodeFails { .. } | Supposition::SiteFails { .. } => {
            nodes_fail(facts, database, &lost)
        }
        Supposition::GroupMoves { group, to } => {
            group_moves(facts, database, group, to.as_deref())?
        }
    };
    for lack in super::unready::lacks(facts, database) {
        let group = lack.group.clone();
        let to = lack.node.clone();
        if forecast.quorum_holds && forecast.moves.iter().any(|m| m.group == group && m.to == to) {
            forecast.unready.push(lack.to_string());
            // The planner sends a group to such a node only if there is no better one.
            if let Some(why) = lack.bar()
                && !lost.is_empty()
            {
                forecast.stranded.entry(group).or_default().insert(to, why);
            }
        }
    }
    forecast.moves.retain(|m| !forecast.stranded.contains_key(&m.group));
    if forecast.quorum_holds {
        for m in forecast.moves.iter() {
            let group = database.group_by_name(&m.group)?;
            let to = database.node_by_name(&m.to)?;
            let cost = database.promotion_cost(group.id, to.id);
            forecast.unready.extend(cost.filter(|cost| cost.bars_move || !lost.is_empty()).map(
                |cost| {
                    format!(
                        "the standby of group '{}' on {} is not ready: {}",
                        m.group, m.to, cost.what
                    )
                },
            ));
        }
    }
    Ok(forecast)
}

pub(super) fn lost_nodes(database: &Database, what: &Supposition) -> Result<Vec<NodeId>, Refusal> {
    match what {
        Supposition::NodeFails { node } => Ok(vec![database.node_by_name(node)?.id]),
        Supposition::SiteFails { site } => {
            let all = Vec::from_iter(
                database.active_nodes().filter(|n| n.policy.site == *site).map(|n| n.id),
            );
            if all.is_empty() || site.is_empty() {
                Err(Refusal::Invalid(format!(
                    "no node has the site '{}'; see 'wolfpack node set NODE --site NAME'",
                    site.escape_debug()
                )))
            } else {
                Ok(all)
            }
        }
        Supposition::GroupMoves { .. } => Ok(Vec::new()),
    }
}

pub(super) fn nodes_fail(facts: &Facts<'_>, database: &Database, lost: &[NodeId]) -> Forecast {
    let name = |n: NodeId| facts.name(n);
    let quorum_holds = super::explain::survives(facts, lost);
    let unready = [super::explain::unready(facts), super::explain::new_at_witness(facts)];
    let unready = unready.into_iter().flatten().filter(|_| !quorum_holds).collect();
    let mut forecast = Forecast { quorum_holds, unready, ..Forecast::default() };
    // Nothing runs on a node that is no member.
    let Some(mut view) = facts.view.filter(|v| lost.iter().any(|&node| v.has_node(node))).cloned()
    else {
        return forecast;
    };
    let instances = BTreeMap::from_iter(
        lost.iter()
            .filter_map(|&node| Some((node, NodeInc::new(node, view.members.remove(&node)?.inc)))),
    );
    // Fencing agents are taken to succeed.
    let fenced = instances.values().filter(|instance| database.is_fenced(instance.node));
    let dead = BTreeMap::from_iter(fenced.map(|&instance| (instance, Proof::Fenced)));
    let none = BTreeMap::new();
    // As it is once the leases are over.
    let over = BTreeMap::from_iter(lost.iter().map(|&node| (node, facts.now)));
    let situation = Situation {
        now: facts.now,
        database,
        view: &view,
        not_before: &over,
        silences: &Silences::default(),
        short_gain: std::time::Duration::ZERO,
        bounds: &BTreeMap::new(),
        dead: &dead,
        leaving: &BTreeSet::new(),
        returned: &none,
        expected: &BTreeMap::new(),
        local: LocalTime { wall_ms: facts.wall_ms, ahead_s: 0 },
        random: 0,
        rules: &Rules::ALL,
    };
    let owned = database
        .groups()
        .iter()
        .filter_map(|(&id, g)| Some((id, (g, *instances.get(&g.owner?.node)?))));
    let mut left: BTreeMap<GroupId, (&Group, NodeInc)> = owned.collect();
    for update in plan(&situation).updates {
        match update {
            Update::AssignOwner { group, owner, decision, .. } => {
                if let Some((group, _)) = left.remove(&group) {
                    forecast.moves.push(moved(facts, group, owner.node, &decision));
                }
            }
            // Of another node: it makes room for what comes from the lost one.
            Update::MoveGroup { group, to, decision, .. } => {
                let group = database.groups().get(&group);
                forecast.moves.extend(group.map(|g| moved(facts, g, to, &decision)));
            }
            Update::PreemptGroup { group, by: Some(by), .. } => {
                let group = database.group_name(group);
                let by = database.group_name(by);
                forecast.preempted.insert(group, by);
            }
            _ => {}
        }
    }
    let members: BTreeSet<NodeId> = view.members.keys().copied().collect();
    let leaving = BTreeSet::new();
    let nodes = Nodes::new(database, &members, &leaving, facts.wall_ms);
    for (group, instance) in left.into_values() {
        if node_of_instance(group).is_some() {
            lose_instance(facts, database, database.definition(group), &members, &mut forecast);
            continue;
        }
        let node = instance.node;
        let stays = database.would_wait(group.id, instance);
        let why = match nodes.choose(group, Need::Loss { from: node }, 0) {
            Ok(_) if let Some(resource) = stays => {
                let why = format!(
                    "neither a watchdog nor a fencing agent would prove that '{}' has stopped \
                     there",
                    resource.name
                );
                BTreeMap::from([(name(node), why)])
            }
            Ok(_) => BTreeMap::new(),
            Err(rejected) => {
                rejected.into_iter().map(|(n, why)| (name(n), why.in_words())).collect()
            }
        };
        forecast.stranded.insert(group.name.clone(), why);
    }
    for (group, owner) in
        lost.iter().flat_map(|&node| super::mirrors::frozen_without(database, node))
    {
        let why = "its writes would stay frozen, because wolfpack-mirror does not answer there";
        forecast.stranded.entry(group).or_default().insert(name(owner), why.into());
    }
    forecast.moves.sort_by(|a, b| a.group.cmp(&b.group));
    forecast
}

fn lose_instance(
    facts: &Facts<'_>,
    database: &Database,
    group: &Group,
    rest: &BTreeSet<NodeId>,
    forecast: &mut Forecast,
) {
    let online = |&&node: &&NodeId| database.instance_runs(group, node, Resource::is_serving);
    let nodes: Vec<String> = rest.iter().filter(online).map(|&node| facts.name(node)).collect();
    if !nodes.is_empty() {
        forecast.reduced.insert(group.name.clone(), nodes);
    } else if group.wanted == Wanted::Online {
        let why = rest.iter().map(|&node| (facts.name(node), "it has no online instance".into()));
        forecast.stranded.insert(group.name.clone(), why.collect());
    }
}

fn group_moves(
    facts: &Facts<'_>,
    database: &Database,
    group: &str,
    to: Option<&str>,
) -> Result<Forecast, Refusal> {
    // Forced, so that the forecast can name what the node lacks.
    let request = Request::GroupMove { group: group.into(), to: to.map(Into::into), force: true };
    let up = facts.members().into_iter().collect();
    let group = database.group_by_name(group)?;
    let update = crate::administration::translate(database, &up, &request, 0);
    let mut forecast = Forecast { quorum_holds: true, ..Forecast::default() };
    match update {
        Ok(Some(Update::MoveGroup { to, decision, .. })) => {
            forecast.moves.push(moved(facts, group, to, &decision));
            forecast.guest = database.way_to(group.id, to).map(|way| way.to_string());
        }
        Ok(_) => {}
        Err(refusal) => return Err(Refusal::Invalid(refusal.what)),
    }
    Ok(forecast)
}

fn moved(facts: &Facts<'_>, group: &Group, to: NodeId, decision: &Decision) -> ForecastMove {
    ForecastMove {
        group: group.name.clone(),
        from: group.owner.map(|owner| facts.name(owner.node)),
        to: facts.name(to),
        online: group.wanted == Wanted::Online,
        decision: DecisionStatus::new(decision, |n| facts.name(n)),
    }
}
