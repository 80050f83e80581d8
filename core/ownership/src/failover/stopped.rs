//! Moves a group without data, such as a proxy, when a person or a tool has stopped one of its units,
//! or one of an instance that it needs.
//!
//! With data the stop lasts, because it may be for a restore. The leader records it in the tree, and sets
//! the resource offline before the group gets its next owner.

use std::collections::BTreeSet;

use wolfpack_database::Database;
use wolfpack_database::instances::node_of_instance;
use wolfpack_types::event::Cause;
use wolfpack_types::facts::{LASTING_STOP, Stop};
use wolfpack_types::objects::{Group, Resource, Wanted};
use wolfpack_types::policy::RestartAction;
use wolfpack_types::update::Update;

use super::placement::Need;
use super::{Nodes, Plan, Situation};

/// Any other type may bring data, as a script that mounts a file system does.
fn has_no_data(database: &Database, resource: &Resource, unit: &Resource) -> bool {
    let traits = database.schema(resource.kind).map(|schema| &schema.traits);
    resource.kind == unit.kind
        || traits.is_some_and(|traits| traits.address.is_some() || traits.steers || traits.balances)
}

fn may_move(database: &Database, group: &Group, unit: &Resource) -> bool {
    unit.policy.restart_action == RestartAction::Failover
        && group.policy.failover_threshold != Some(0)
        && group.wanted == Wanted::Online
        && group.moving.is_none()
        && !group.released
        && database.needs(group).into_iter().chain([group]).all(|group| {
            let mut all = database.resources_in(group.id);
            !database.in_maintenance(group)
                && all.all(|r| !r.placing.maintenance && has_no_data(database, r, unit))
        })
}

fn is_stopped_with_data(database: &Database, unit: &Resource) -> bool {
    unit.is_stopped_on_request()
        && database.groups().get(&unit.group).is_some_and(|group| node_of_instance(group).is_none())
        && !database.resources_in(unit.group).all(|r| has_no_data(database, r, unit))
}

pub fn plan_stopped(s: &Situation<'_>, plan: &mut Plan) {
    move_without_data(s, plan);
    keep_stops(s.database, plan);
}

/// Its updates come first, so that no next owner starts the resource.
fn keep_stops(database: &Database, plan: &mut Plan) {
    let lasts = |r: &&Resource| is_stopped_with_data(database, r) || database.has_lasting_stop(r);
    let stopped = Vec::from_iter(database.resources().values().filter(lasts));
    let mut updates = database.record_stops(&stopped);
    for unit in stopped.iter().filter(|unit| unit.wanted == Wanted::Online) {
        let assigns = |update: &Update| matches!(update, Update::AssignOwner { group, .. } if *group == unit.group);
        if plan.updates.iter().any(assigns) {
            updates.push(LASTING_STOP.update(unit.id, Stop::SetOffline));
            updates.push(Update::SetResourceWanted { resource: unit.id, wanted: Wanted::Offline });
        }
    }
    plan.updates.splice(..0, updates);
}

/// Adds one move to a plan that has nothing else to do. Its commit brings the next plan.
fn move_without_data(s: &Situation<'_>, plan: &mut Plan) {
    let database = s.database;
    let members = BTreeSet::from_iter(s.view.members.keys().copied());
    let stopped = database.resources().values().filter(|r| r.is_stopped_on_request());
    let affected = stopped.flat_map(|unit| {
        database.users_of(unit.group).into_iter().chain([unit.group]).map(move |id| (id, unit))
    });
    for (id, unit) in affected {
        let Some(group) = database.groups().get(&id) else { continue };
        let Some(owner) = group.owner.filter(|owner| s.view.has(*owner)) else { continue };
        if !plan.updates.is_empty() || !may_move(database, group, unit) {
            continue;
        }
        let nodes = Nodes::new(database, &members, s.leaving, s.local.wall_ms);
        let need = Need::Best { home: None, not: Some(owner.node) };
        if let Ok((to, decision)) = nodes.choose(group, need, s.random)
            && to != owner.node
            && nodes.can_serve(group, to)
        {
            let cause = Cause::Administrator;
            plan.updates.push(Update::MoveGroup { group: group.id, to, cause, decision });
        }
    }
}
