//! Status for administrators: presents the database and this node's state as API types, and
//! explains the quorum arithmetic in plain language.
//!
//! Read-only. It also works without quorum, and then states what it cannot know.

mod explain;
mod exposure;
mod failover_time;
mod forecast;
pub(crate) mod holds;
mod instances;
mod mirrors;
mod owners;
mod quorum;
#[cfg(test)]
mod tests;
mod unready;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_admin::api::{
    ClusterStatus, GroupStatus, NodeState, NodeStatus, PathStatus, Protection, ResourceStatus,
    ServiceState, ViewStatus,
};
use wolfpack_admin::copies::STAYS;
use wolfpack_admin::forecast::DecisionStatus;
use wolfpack_admin::instances::is_instance;
use wolfpack_core::{Facts, marked, state_of};
use wolfpack_database::{Database, is_down};
use wolfpack_ownership::failover::{Nodes, has_failback_left, reasons, waits_for_proof};
use wolfpack_types::condition::{ConcernKind, STOPPED_ON_REQUEST};
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::objects::{Group, GroupState, Node, Resource, ResourceState, Wanted};
use wolfpack_types::update::Refusal;
use wolfpack_types::{Instant, NetworkId, NodeId, NodeInc, millis};

/// Everything at a glance, but for what the service adds from the records of its programs.
pub(crate) fn cluster(facts: &Facts<'_>, database: &Database) -> ClusterStatus {
    let lacks = unready::lacks(facts, database);
    ClusterStatus {
        name: database.cluster().map(|c| c.name.clone()),
        cluster: facts.cluster.to_string(),
        node: facts.name(facts.me.node),
        incarnation: facts.me.inc.0,
        state: facts.state,
        waiting_for: facts.waiting_for.map(Into::into),
        view: facts.view.map(|view| ViewStatus {
            ballot: view.ballot.to_string(),
            leader: view.ballot.node().map_or_else(String::new, |n| facts.name(n)),
            members: view.members.keys().map(|&n| facts.name(n)).collect(),
            witness_in: view.witness_in,
        }),
        stage: facts.stage,
        lease_ms: (facts.lease_end > Instant::ZERO).then(|| millis(facts.lease_end - facts.now)),
        commit_seq: facts.commit_seq.0,
        protocol: facts.protocol,
        policy: database.cluster().map(|c| database.cluster_properties(c)).unwrap_or_default(),
        unready: lacks.iter().map(ToString::to_string).collect(),
        lacks,
        misplaced: owners::misplaced(database),
        mirrors: mirrors::all(facts, database),
        damaged_mirrors: database.mirrors().filter_map(|m| m.as_ref().err().cloned()).collect(),
        nodes: nodes(facts),
        groups: groups_of(
            facts,
            database,
            database.groups().values().filter(|g| !is_instance(&g.name)),
        ),
        resources: resources_of(
            facts,
            database,
            database.resources().values().filter(|r| !is_instance(&r.name)),
        ),
        quorum: quorum::status(facts),
        ..ClusterStatus::default()
    }
}

pub(crate) use explain::lines as explain;
pub(crate) use exposure::exposed;
pub(crate) use forecast::forecast;
pub(crate) use quorum::status as quorum;

/// All configured nodes.
pub(crate) fn nodes(facts: &Facts<'_>) -> Vec<NodeStatus> {
    facts.names.keys().map(|&id| node(facts, id)).collect()
}

fn node(facts: &Facts<'_>, id: NodeId) -> NodeStatus {
    let member = facts.view.and_then(|v| v.members.get(&id)).map(|m| m.inc);
    let me = id == facts.me.node;
    let heard = if me { Some(facts.me.inc) } else { facts.heard.get(&id).copied() };
    let reach = if me { None } else { facts.reach.get(&id).copied() };
    let alive = me || matches!(reach, Some(Reach::Up | Reach::Suspected));
    let state = marked(facts.marks.get(&id), state_of(member, heard, alive));
    let paths = facts.paths.range((id, NetworkId(0))..=(id, NetworkId(u8::MAX)));
    let contact = facts.marks.get(&id).and_then(|node| node.admission());
    NodeStatus {
        machine: contact.map(|contact| contact.machine),
        avoided_ms: facts.marks.get(&id).and_then(|node| node.losses.avoided_ms(facts.wall_ms)),
        policy: facts.marks.get(&id).map(Database::node_properties).unwrap_or_default(),
        mismatch: facts.mismatches.get(&id).copied(),
        id: id.get(),
        name: facts.name(id),
        state,
        unknown: unknown(facts).filter(|_| !me && state != NodeState::Evicted),
        reach,
        incarnation: heard.max(member).map(|inc| inc.0),
        paths: paths
            .map(|(&(_, network), &up)| PathStatus {
                network: facts
                    .networks
                    .get(usize::from(network.0))
                    .cloned()
                    .unwrap_or_else(|| format!("network {}", network.0)),
                up,
            })
            .collect(),
    }
}

/// One group, or all.
///
/// # Errors
/// A name that does not exist.
pub(crate) fn groups(
    facts: &Facts<'_>,
    database: &Database,
    name: Option<&str>,
) -> Result<Vec<GroupStatus>, Refusal> {
    Ok(match name {
        None => {
            groups_of(facts, database, database.groups().values().filter(|g| !is_instance(&g.name)))
        }
        Some(name) => groups_of(facts, database, [database.group_by_name(name)?]),
    })
}

fn groups_of<'a>(
    facts: &Facts<'_>,
    database: &'a Database,
    groups: impl IntoIterator<Item = &'a Group>,
) -> Vec<GroupStatus> {
    let mut members: BTreeMap<_, Vec<&Resource>> = BTreeMap::new();
    for resource in database.resources().values() {
        members.entry(resource.group).or_default().push(resource);
    }
    // Only what bars a node is asked, and that depends on no clock.
    let up = facts.members();
    let nobody = BTreeSet::new();
    let nodes = Nodes::new(database, &up, &nobody, 0);
    let mut times = BTreeMap::new();
    let mut failover = |g: &Group| {
        let owner = g.owner.filter(|&o| facts.living_view().is_some_and(|v| v.has(o)))?;
        let node = owner.node;
        let moves = g.wanted == Wanted::Online
            && !database.in_maintenance(g)
            && up.iter().any(|&other| other != node && nodes.bars(g, other).is_none());
        let time =
            times.entry(node).or_insert_with(|| failover_time::of_node(facts, database, node));
        moves.then(|| failover_time::of_group(facts, database, g, owner, time.clone()))
    };
    let mut list: Vec<_> = groups
        .into_iter()
        .map(|g| {
            let members = members.get(&g.id).map_or(&[][..], Vec::as_slice);
            let mut status = group(facts, database, &nodes, g, members);
            status.failover = failover(g).filter(|_| status.unproven.is_none());
            instances::group(facts, database, g, status)
        })
        .collect();
    list.sort_by(|a, b| a.name.cmp(&b.name));
    list
}

fn group(
    facts: &Facts<'_>,
    database: &Database,
    nodes: &Nodes<'_>,
    group: &Group,
    members: &[&Resource],
) -> GroupStatus {
    let known = group.owner.is_some_and(|owner| facts.in_view(owner));
    let state = match &group.failed {
        // Of a group whose owner is not here nobody can say that it runs.
        None if !known => GroupState::Offline,
        Some(_) if !known => GroupState::Failed,
        _ => wolfpack_database::state_of(group, members.iter().map(|r| r.shown_state())),
    };
    let disks = members.iter().any(|r| database.has_disk(r) && database.mirror_of(r).is_none());
    let is_other = |&node: &NodeId| {
        group.owner.is_some_and(|o| o.node != node) && nodes.bars(group, node).is_none()
    };
    let guest = database.guest_status(group, database.nodes().keys().copied().filter(is_other));
    let mut policy = policy(facts, group.policy.maintenance, || database.group_properties(group));
    // Also in a summary: such a group does not fail over.
    if group.policy.priority == 0 {
        policy.insert("priority".into(), "0".into());
    }
    let failure =
        guest.iter().flat_map(|guest| &guest.failure).filter(|_| state == GroupState::Online);
    GroupStatus {
        name: group.name.clone(),
        id: group.id.to_string(),
        state,
        unknown: unknown(facts),
        wanted: group.wanted,
        owner: group.owner.map(|o| facts.name(o.node)),
        moving_to: group.moving.as_ref().map(|m| facts.name(m.to)),
        preferred: group.policy.preferred.iter().map(|&n| facts.name(n)).collect(),
        because: failure
            .fold(because(facts, database, nodes, group), |why, more| why + "; " + more),
        guest,
        awaits: mirrors::stays(facts, database, group),
        decision: DecisionStatus::new(&group.decision, |n| facts.name(n)),
        policy,
        protection: if disks { Protection::Reserved } else { Protection::Lease },
        failover: None,
        failovers_wall_ms: group.failovers_wall_ms.clone(),
        unproven: group
            .owner
            .filter(|_| known && group.wanted == Wanted::Online)
            .and_then(|owner| database.would_wait(group.id, owner))
            .map(|r| r.name.clone()),
        failed: group.failed.clone(),
        instances: Vec::new(),
        needs: database.needs(group).iter().map(|needed| needed.name.clone()).collect(),
        retries_in_ms: next_attempt(facts, members).filter(|_| known && group.failed.is_some()),
        as_wanted: known
            && facts.living_view().is_some()
            && group.wanted == Wanted::Online
            && database.is_as_wanted(group)
            && members.iter().all(|r| r.shown_state() == r.state),
    }
}

/// When the next of these resources is started; zero while a start is under way.
fn next_attempt(facts: &Facts<'_>, members: &[&Resource]) -> Option<u64> {
    let next = |r: &&Resource| match r.state {
        ResourceState::OnlinePending => Some(Duration::ZERO),
        _ => facts.since.restarts_in(facts.now, r),
    };
    members.iter().filter_map(next).min().map(millis)
}

/// What a group waits for whose owner is lost, if no member can take it.
fn stranded(
    facts: &Facts<'_>,
    database: &Database,
    nodes: &Nodes<'_>,
    group: &Group,
    from: NodeId,
) -> Option<String> {
    let bar = |node: &Node| Some((node.id, nodes.bars(group, node.id)?));
    let barred: Option<Vec<_>> = database.active_nodes().map(bar).collect();
    let name = facts.name(from);
    let why = reasons(database, &barred?, from);
    Some(if facts.marks.get(&from).is_some_and(|node| node.evicted) {
        format!("node '{name}' is evicted, and no other node can take it ({why})")
    } else {
        format!("it waits for node '{name}': no other node can take it ({why})")
    })
}

fn because(facts: &Facts<'_>, database: &Database, nodes: &Nodes<'_>, group: &Group) -> String {
    // What failed on an owner that is lost is no longer why the group is down.
    let lost = facts.view.is_some() && group.owner.is_some_and(|owner| !facts.in_view(owner));
    if let Some(why) = group.failed.as_ref()
        && !lost
    {
        return why.clone();
    }
    if let Some(why) = mirrors::waits(facts, database, group)
        .or_else(|| instances::waits(facts, database, nodes, group))
    {
        return why;
    }
    let Some(owner) = group.owner else {
        return "no node has been available to own it yet".into();
    };
    let name = facts.name(owner.node);
    if let Some(why) = lost.then(|| stranded(facts, database, nodes, group, owner.node)).flatten() {
        return why;
    }
    if group.released {
        return format!("node '{name}' has released it; the next owner is being chosen");
    }
    if facts.living_view().is_none() {
        return format!(
            "node '{name}' was the last known owner; this node has no quorum and knows nothing \
             newer"
        );
    }
    if facts.in_view(owner) {
        let mut why = group.because.in_words(|n| facts.name(n));
        if let Some(by) = group.preempted {
            return format!(
                "it gives way to group '{}' of higher priority, and starts when there is capacity \
                 again",
                database.group_name(by)
            );
        }
        if group.wanted == Wanted::Online
            && let Some(other) = database.waits_for(group)
        {
            why += &format!("; it starts once group '{}' is online", other.name);
        }
        if group.wanted == Wanted::Offline
            && group.policy.priority == 0
            && group.because.is_failure()
        {
            why += "; its priority is 0, so it was not started";
        }
        if group.policy.preferred.first() != Some(&owner.node)
            && !group.failbacks_wall_ms.is_empty()
            && !has_failback_left(database, group, facts.wall_ms)
        {
            why += "; it does not fail back at present, because its failback limit is used up";
        }
        let stays = mirrors::stays(facts, database, group);
        why.extend(stays.map(|(node, bar)| format!("; {STAYS} '{node}': {bar}")));
        return why;
    }
    awaits_owner(facts, database, group, owner)
}

/// Why a group is still with its lost owner.
fn awaits_owner(facts: &Facts<'_>, database: &Database, group: &Group, owner: NodeInc) -> String {
    let name = facts.name(owner.node);
    if database.in_maintenance(group) {
        return format!(
            "node '{name}' is lost, but the group does not move while it, its node or the cluster \
             is in maintenance"
        );
    }
    match facts.waits.get(&owner.node).map(|&until| until - facts.now) {
        Some(left) if left > Duration::ZERO => {
            format!(
                "node '{name}' is lost; the group waits {} ms more, for its lease or its return",
                millis(left)
            )
        }
        _ => match database.unproven(group.id, owner, None) {
            Some(resource) => {
                let back = facts.view.is_some_and(|view| view.has_node(owner.node));
                waits_for_proof(&name, &resource.name, back)
            }
            None => {
                format!(
                    "node '{name}' is lost; the next owner is chosen when its lease has expired"
                )
            }
        },
    }
}

/// One resource, or all.
///
/// # Errors
/// A name that does not exist.
pub(crate) fn resources(
    facts: &Facts<'_>,
    database: &Database,
    name: Option<&str>,
) -> Result<Vec<ResourceStatus>, Refusal> {
    Ok(match name {
        None => resources_of(
            facts,
            database,
            database.resources().values().filter(|r| !is_instance(&r.name)),
        ),
        Some(name) => resources_of(facts, database, [database.resource_by_name(name)?]),
    })
}

fn resources_of<'a>(
    facts: &Facts<'_>,
    database: &'a Database,
    resources: impl IntoIterator<Item = &'a Resource>,
) -> Vec<ResourceStatus> {
    let one = |r| instances::resource(facts, database, r, resource(facts, database, r));
    let mut list: Vec<_> = resources.into_iter().map(one).collect();
    list.sort_by(|a, b| (&a.group, &a.name).cmp(&(&b.group, &b.name)));
    list
}

fn resource(facts: &Facts<'_>, database: &Database, resource: &Resource) -> ResourceStatus {
    let group = database.groups().get(&resource.group);
    let owner = group.and_then(|g| g.owner);
    let (state, why) = match owner {
        Some(owner) if facts.in_view(owner) => (resource.shown_state(), resource.shown_reason()),
        Some(_) if facts.view.is_none() => (
            ResourceState::Offline,
            "unknown: this node is not a member of the cluster at present".into(),
        ),
        Some(owner) => {
            (ResourceState::Offline, format!("its owner '{}' is lost", facts.name(owner.node)))
        }
        None => (ResourceState::Offline, "its group has no owner yet".into()),
    };
    let known = owner.filter(|&owner| facts.in_view(owner));
    let mut condition = known.map(|_| resource.condition.clone()).unwrap_or_default();
    let is_left_off = state == ResourceState::Offline && resource.wanted == Wanted::Offline;
    if is_left_off && known.is_some() && database.has_lasting_stop(resource) {
        condition.concerns = ConcernKind::Other.of(Some(STOPPED_ON_REQUEST.into()));
    }
    let since = facts.since.of(resource.id, state).map(|since| facts.now - since);
    ResourceStatus {
        unknown: unknown(facts),
        since_ms: since.map(millis),
        restarts_in_ms: facts
            .since
            .restarts_in(facts.now, resource)
            .filter(|_| state == ResourceState::Failed)
            .map(millis),
        not_ended: condition.not_ended,
        may_still_run: owner.is_some() && known.is_none() && !is_down(resource.state),
        concerns: condition.concerns,
        failures: facts
            .since
            .crashes(facts.now, resource.id)
            .into_iter()
            .chain(condition.failures)
            .max_by_key(|f| f.count),
        name: resource.name.clone(),
        id: resource.id.to_string(),
        group: group.map_or_else(String::new, |g| g.name.clone()),
        kind: resource.kind.to_string(),
        state,
        node: owner.map(|o| facts.name(o.node)),
        why,
        reported_load: resource.reported,
        servers: if state == ResourceState::Online {
            database.servers_of(resource)
        } else {
            Vec::new()
        },
        depends_on: database.dependencies(resource),
        properties: resource.properties.clone(),
        policy: policy(facts, resource.placing.maintenance, || {
            database.resource_properties(resource)
        }),
    }
}

fn policy(
    facts: &Facts<'_>,
    maintenance: bool,
    all: impl FnOnce() -> BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    match (facts.brief, maintenance) {
        (false, _) => all(),
        (true, true) => BTreeMap::from([("maintenance".into(), "yes".into())]),
        (true, false) => BTreeMap::new(),
    }
}

/// Why this node cannot know the states of others, if it cannot.
fn unknown(facts: &Facts<'_>) -> Option<String> {
    (facts.living_view().is_none() && facts.state != ServiceState::Empty)
        .then(|| format!("node '{}' has no quorum", facts.name(facts.me.node)))
}
