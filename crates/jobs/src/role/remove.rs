//! The plans of `wolfpack role remove`.

use wolfpack_admin::api::{ClusterStatus, NodeState, Request};
use wolfpack_admin::jobs::{NewRole, Removal};
use wolfpack_admin::replica::Role;
use wolfpack_kinds::replica::Options;
use wolfpack_types::VersionRange;
use wolfpack_types::objects::GroupState;
use wolfpack_types::version::UPGRADE_FIRST;

use super::moving::Moving;
use super::{CHECKPOINTS, Instance, change, check_members, guest};
use crate::goal::{Goal, resources};
use crate::job::{Action, Duty, Job, Step};
use crate::rehearsal::Occasion;
use crate::replicas::Replicated;

/// `s` must have the policies.
pub(crate) fn open(
    s: &ClusterStatus,
    roles: &[Instance],
    order: &Removal,
    job: &mut Job,
) -> Result<(), String> {
    let name = &order.group;
    let mut role = super::find(s, roles, name)?.clone();
    role.renew_scripts();
    if order.keep_address && (order.to.is_none() || order.part.is_some()) {
        return Err("the address can only be kept when the whole group moves out to a node".into());
    }
    // A node of 0.4.0 lacks the programs that take containers over, and would fail after the group has gone.
    let has_containers = |part: &Instance| part.later().leave.contains("keep_containers");
    if order.to.is_some()
        && s.protocol < VersionRange::SIXTH
        && (has_containers(&role) || role.parts.iter().any(has_containers))
    {
        return Err(format!("moving containers out {UPGRADE_FIRST}"));
    }
    if let Some(part) = &order.part {
        return remove_part(s, &change::as_it_is(s, &role)?, part, order, job);
    }
    let owners = role.owners(s);
    let concerned = s.nodes.iter().filter(|n| {
        n.state != NodeState::Evicted && (owners.contains(&n.name) || role.nodes.contains(&n.name))
    });
    role.nodes = concerned.map(|n| n.name.clone()).collect();
    check_members(s, &role.nodes)?;
    role.nodes.sort_by_key(|node| Some(node) != order.to.as_ref().or_else(|| owners.first()));
    let whole = role.whole();
    if let Some(to) = &order.to {
        if !role.is_guest {
            change::as_it_is(s, &role)?;
        }
        if !owners.contains(to) {
            return Err(format!(
                "node '{to}' is no possible owner; those are {}",
                owners.join(", ")
            ));
        }
        let needs_start = !(whole.replicated.is_empty() && whole.copied().is_empty());
        if needs_start && role.group(s).is_some_and(|g| g.state != GroupState::Online) {
            return Err(format!(
                "only a node that runs the group is sure to have its newest files; first run 'wolfpack group start {name}'"
            ));
        }
    }
    note_servers(s, &mut role);
    job.role = Some(role);
    job.plan(match order.to {
        Some(_) if whole.is_guest => guest::move_out(s, &whole, order)?,
        Some(_) => move_out(s, &whole, order),
        None => removal(s, &whole),
    });
    Ok(())
}

/// The script `leave` runs when the servers' resource is gone, and needs what `resource set` has given it.
fn note_servers(s: &ClusterStatus, role: &mut Instance) {
    let Ok(database) = Replicated::find(s, role.group_name(s)) else { return };
    let Ok(options) = Options::read(&database.resource.properties) else { return };
    let listen = if options.listens_for_group { "group" } else { "all" };
    role.values.insert("listen".into(), listen.into());
    role.values.insert("WOLFPACK_SETTINGS".into(), options.setting_lines());
}

fn remove_part(
    s: &ClusterStatus,
    former: &Instance,
    part: &str,
    order: &Removal,
    job: &mut Job,
) -> Result<(), String> {
    let mut role = former.clone();
    role.parts.remove(former.find_part(part)?);
    check_members(s, &role.nodes)?;
    if let Some(to) = order.to.as_ref().filter(|to| **to != role.nodes[0]) {
        return Err(format!(
            "a part leaves to the owner; first run 'wolfpack group move {} --to {to}'",
            order.group
        ));
    }
    (job.role, job.former) = (Some(role.clone()), Some(former.clone()));
    change::decide(s, (former, &role), &NewRole::default(), job);
    Ok(())
}

pub(super) fn deletion(s: &ClusterStatus, role: &Instance) -> Option<Step> {
    let groups = role.groups(s);
    let all = Vec::from_iter(
        groups.iter().flat_map(|group| resources(s, group)).map(|r| r.name.as_str()),
    );
    Some(Step::new(
        format!("stop and delete group '{}' with {}", groups.first()?, all.join(", ")),
        Action::DeleteGroup,
    ))
}

fn move_out(s: &ClusterStatus, role: &Instance, order: &Removal) -> Vec<Step> {
    let moving = Moving::new(s, role);
    let group = order.group.clone();
    let node = moving.node.to_owned();
    let arrived = Goal::Arrived { group: group.clone(), node: node.clone() };
    let mut steps = Vec::new();
    if role.group(s).is_some_and(|g| g.owner.as_ref() != Some(&node)) {
        if s.files.iter().any(|list| list.group == group) {
            steps.push(Occasion::Drill(group.clone()).step());
        }
        let request =
            Request::GroupMove { group: group.clone(), to: Some(node.clone()), force: false };
        steps.push(Step::change(
            format!("move group '{group}' to node {node}"),
            vec![request],
            arrived.clone(),
        ));
    }
    steps.extend(moving.copy_out(role));
    steps.push(moving.pin().0);
    // It may have failed over just before it was pinned.
    if role.data.is_empty() || !role.replicated.is_empty() {
        steps.push(Step::change("", Vec::new(), arrived));
    }
    steps.extend(moving.finish_copy_out(role, &role.data));
    steps.push(Step::silent(Action::Commit));
    // Until the node has its data, the command can be repeated. From the start of its units it must not be.
    steps.extend(moving.adopt(role));
    steps.extend(deletion(s, role).map(|step| step.with(Duty::Vital)));
    steps.push(Step::silent(Action::Forget));
    let mut end = format!("Node {node} is a plain server again, with the newest data.");
    match role.given(s, "address").filter(|_| order.keep_address) {
        Some(address) => {
            let mut properties = address.properties.clone();
            properties.remove(CHECKPOINTS);
            let requests = vec![
                Request::GroupCreate { group: group.clone(), preferred: Vec::new(), every: None },
                Request::ResourceCreate {
                    resource: address.name.clone(),
                    group: group.clone(),
                    kind: address.kind.clone(),
                    properties,
                    depends_on: Vec::new(),
                },
                moving.owners(&role.nodes[..1]),
            ];
            steps.push(moving.online("keep the address", requests).on(&node).with(Duty::Final));
            end += &format!(" Group '{group}' keeps the address there until you delete it.");
        }
        None if role.lacks_address() => {}
        None => {
            end += &format!(
                " Its clients need the node's own address in place of {}.",
                role.value("address")
            )
        }
    }
    steps.extend(moving.release(&node, role, false));
    steps.push(moving.start_plain(role));
    steps.extend(role.nodes[1..].iter().flat_map(|node| moving.release(node, role, true)));
    steps.push(Step::silent(Action::Say(end)));
    steps
}

fn removal(s: &ClusterStatus, role: &Instance) -> Vec<Step> {
    let moving = Moving::new(s, role);
    let groups = role.groups(s);
    let mut steps = Vec::from_iter(deletion(s, role));
    // After a failure the role stays known, so that the command can be repeated.
    steps.extend(
        role.nodes
            .iter()
            .flat_map(|node| moving.release(node, role, true))
            .map(|step| step.with(Duty::Vital)),
    );
    let stays = if role.is_guest {
        "The guest's disks stay as they are, and its last owner keeps its definition in /var/backups/wolfpack/guests"
    } else {
        "Its units are disabled"
    };
    let mut end = format!("The role is removed. {stays}.");
    if groups.is_empty() {
        end = "The role is removed. Its group was gone already, and its units that do not run are disabled.".into();
    } else if !role.data.is_empty() {
        let older = role.data.join(", ");
        end += &format!(
            " Its data stays on the disk, in the directory '{}', for 'role create' with --existing-data keep; what the nodes have of {older} is older.",
            role.role
        );
    }
    let instances =
        s.groups.iter().filter(|g| groups.contains(&&g.name)).flat_map(|g| &g.instances);
    let good = instances
        .filter_map(|i| Some((i.replica.filter(|r| r.good)?.role == Role::Primary, &i.node)));
    if let Some((_, node)) = good.max()
        && !role.replicated.is_empty()
    {
        end += &format!(" Its newest data is in {} on node {node}.", role.replicated.join(", "));
    }
    steps.extend([Action::Forget, Action::Say(end)].map(Step::silent));
    steps
}
