//! Shows a definition and its instances as one group, and says why a group waits for one.

use wolfpack_admin::api::{GroupStatus, ResourceStatus};
use wolfpack_admin::instances::{InstanceStatus, ReplicaStatus};
use wolfpack_admin::replica::Role;
use wolfpack_database::{Database, derive_state, is_down};
use wolfpack_ownership::failover::Nodes;
use wolfpack_types::NodeId;
use wolfpack_types::objects::{Group, GroupState, Resource, ResourceState, Wanted};

use super::Facts;

/// The instance of a resource on a member. What a lost node has reported is no longer true.
fn present<'a>(
    facts: &Facts<'_>,
    database: &'a Database,
    of: &Resource,
    node: NodeId,
) -> Option<&'a Resource> {
    database.instance(of.group, node)?.owner.filter(|&owner| facts.in_view(owner))?;
    database.resource_instance(of.id, node)
}

fn one(facts: &Facts<'_>, database: &Database, group: &Group, node: NodeId) -> InstanceStatus {
    let is_member = facts.view.is_some_and(|view| view.has_node(node));
    let all = database.resources_in(group.id).map(|of| (of, present(facts, database, of, node)));
    let state = |r: Option<&Resource>| r.map_or(ResourceState::Offline, Resource::shown_state);
    let matter: Vec<_> = all
        .filter(|(of, r)| of.wanted == Wanted::Online || state(*r) != ResourceState::Offline)
        .collect();
    let trouble = matter.iter().find_map(|(of, r)| {
        let r =
            r.filter(|r| r.shown_state() != ResourceState::Online && !r.shown_reason().is_empty())?;
        Some(format!("resource '{}': {}", of.name, r.shown_reason()))
    });
    let concerns = matter.iter().filter_map(|(of, r)| {
        let all = &r.filter(|r| r.shown_state() == ResourceState::Online)?.condition.concerns;
        (!all.is_empty()).then(|| (of.name.clone(), all.clone()))
    });
    let replicated = database.replicated(group.id);
    let replica = replicated.map(|resource| {
        let report = database.report_of(resource, node);
        let role = present(facts, database, resource, node).map_or(Role::Stopped, |_| report.role);
        // The report of a former primary is a moment behind the record.
        let is_replaced = database.record_of(resource).is_some_and(|r| r.primary() != Some(node));
        let role = if role == Role::Primary && is_replaced { Role::Stopped } else { role };
        let lag_bytes = if role == Role::Standby { report.lag_bytes } else { 0 };
        ReplicaStatus {
            role,
            good: database.has_good_copy(resource, node),
            lag_bytes,
            may_lose: report.may_lose,
        }
    });
    let state = derive_state(matter.iter().map(|(_, r)| state(*r)));
    let why = match state {
        GroupState::Offline if !is_member => Some("its node is down".into()),
        GroupState::Offline if database.drains(node) => Some("its node is drained".into()),
        GroupState::Offline => {
            let waits = database
                .waits_for(group)
                .map(|g| format!("it starts once group '{}' is online", g.name));
            waits.or_else(|| database.need_bars(group, node).map(|why| why.in_words()))
        }
        _ => trouble,
    };
    let expected =
        is_member && !database.drains(node) && group.wanted == Wanted::Online && !matter.is_empty();
    InstanceStatus {
        node: facts.name(node),
        addresses: database
            .nodes()
            .get(&node)
            .iter()
            .flat_map(|n| &n.contact)
            .flat_map(|c| c.addresses.values().copied())
            .collect(),
        state,
        expected,
        why: why.unwrap_or_default(),
        concerns: concerns.collect(),
        replica,
        promotion_cost: replicated.filter(|_| is_member).and_then(|r| database.cost_of(r, node)),
        set_aside: replicated.map(|r| database.report_of(r, node).set_aside).unwrap_or_default(),
    }
}

/// Completes the status of a definition.
pub(super) fn group(
    facts: &Facts<'_>,
    database: &Database,
    group: &Group,
    status: GroupStatus,
) -> GroupStatus {
    let nodes = database.instance_nodes(group.id).into_iter();
    let instances: Vec<_> = nodes.map(|node| one(facts, database, group, node)).collect();
    if instances.is_empty() {
        return status;
    }
    let state = derive_state(instances.iter().filter_map(|i| match i.state {
        GroupState::Online => Some(ResourceState::Online),
        GroupState::Pending => Some(ResourceState::OnlinePending),
        GroupState::Offline => i.expected.then_some(ResourceState::Offline),
        GroupState::PartialOnline | GroupState::Failed => {
            i.expected.then_some(ResourceState::Failed)
        }
    }));
    let said = |i: &InstanceStatus| match i.why.as_str() {
        "" => format!("{} on {}", i.state, i.node),
        why => format!("{} on {} ({why})", i.state, i.node),
    };
    let because = format!("it is {}", instances.iter().map(said).collect::<Vec<_>>().join(", "));
    let is_idle = database.resources_in(group.id).all(|r| r.wanted == Wanted::Offline);
    let as_wanted = (state == GroupState::Online || is_idle)
        && group.wanted == Wanted::Online
        && status.unknown.is_none();
    GroupStatus { state, because, as_wanted, instances, ..status }
}

/// A resource of a definition is shown as that instance which needs attention most.
pub(super) fn resource(
    facts: &Facts<'_>,
    database: &Database,
    of: &Resource,
    status: ResourceStatus,
) -> ResourceStatus {
    let Some(group) = database.groups().get(&of.group).filter(|g| database.every(g.id).is_some())
    else {
        return status;
    };
    let wanted = group.wanted == Wanted::Online && of.wanted == Wanted::Online;
    let counts = |node| {
        present(facts, database, of, node).filter(|r| !is_down(r.state) || !database.drains(node))
    };
    let rank = |r: &&Resource| match r.shown_state() {
        ResourceState::Failed => 5,
        ResourceState::OnlinePending | ResourceState::OfflinePending => 4,
        ResourceState::Offline if wanted => 3,
        ResourceState::Online => 1 + u8::from(!r.shown_reason().is_empty()),
        ResourceState::Offline => 0,
    };
    let worst = database
        .instance_nodes(of.group)
        .into_iter()
        .filter_map(counts)
        .max_by_key(|r| (rank(r), r.condition.failures.map(|f| f.count)));
    let Some(worst) = worst else { return ResourceStatus { why: String::new(), ..status } };
    let shown = super::resource(facts, database, worst);
    let node = if rank(&worst) > 1 { shown.node.clone() } else { None };
    let ResourceStatus { name, id, group, depends_on, properties, policy, reported_load, .. } =
        status;
    ResourceStatus { name, id, group, node, depends_on, properties, policy, reported_load, ..shown }
}

/// Why a group that does not run can start on no member, if it needs instances.
pub(super) fn waits(
    facts: &Facts<'_>,
    database: &Database,
    nodes: &Nodes<'_>,
    group: &Group,
) -> Option<String> {
    facts
        .living_view()
        .filter(|_| group.wanted == Wanted::Online && !database.needs(group).is_empty())?;
    let here = group.owner.filter(|&owner| facts.in_view(owner));
    if here.is_some() && !database.resources_in(group.id).all(|r| is_down(r.state)) {
        return None;
    }
    let bar = |node| Some(format!("{}: {}", facts.name(node), nodes.bars(group, node)?.in_words()));
    let bars: Vec<_> = database.active_nodes().map(|node| bar(node.id)).collect::<Option<_>>()?;
    Some(format!("it waits for a node that can take it ({})", bars.join("; ")))
}
