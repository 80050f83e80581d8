//! The plans that move a virtual machine into a group and out of it.

use std::collections::BTreeMap;

use wolfpack_admin::api::{ClusterStatus, Request};
use wolfpack_admin::copies::size;
use wolfpack_admin::jobs::{ExistingData, NewRole, Removal, Storage};
use wolfpack_kinds::domain::Domain;
use wolfpack_kinds::physical_disk;
use wolfpack_kinds::virtual_machine::{self, DOMAIN, OTHER_DISKS};

use super::draft::{self, Draft};
use super::file::RoleFile;
use super::fitness::number;
use super::moving::Moving;
use super::{Instance, OWNERS, create, disk, remove, set, together};
use crate::goal::{Goal, resources};
use crate::job::{Action, Duty, Facts, Job, Step};
use crate::machine::{GuestTask, Script};

/// Where the job keeps what the guest's node has said. No part has such a name.
const DESCRIPTION: &str = "(guest)";
const MIRROR_BYTES_MIN: u64 = 16 << 20;

/// One disk of the guest on one of the cluster.
struct Volume {
    resource: String,
    /// As for a role with only this disk.
    order: NewRole,
    /// Of its image.
    bytes: u64,
}

/// `--disk` names one for each of the guest's.
fn with_disk(new: &NewRole, index: usize) -> NewRole {
    let mut order = new.clone();
    if let Some(Storage::Disk { name, .. }) = &mut order.storage {
        *name = name.split(',').nth(index).unwrap_or_default().trim().into();
    }
    order
}

/// The size of `--mirror` is that of the first one. The others get the sizes of their images.
fn volumes(role: &Instance, new: &NewRole) -> Vec<Volume> {
    let disks = Domain::parse(role.value(DOMAIN))
        .into_iter()
        .flat_map(|domain| domain.disks)
        .filter(|_| new.storage.is_some());
    let all = disks.enumerate().map(|(index, disk)| {
        let bytes = role
            .value("guest_sizes")
            .split(',')
            .nth(index)
            .and_then(|text| text.parse().ok())
            .unwrap_or(0);
        let resource = role.resource(if index == 0 { "data" } else { &disk.target });
        let mut order = with_disk(new, index);
        if let (1.., Some(Storage::Mirror { bytes: room, .. })) = (index, &mut order.storage) {
            (*room, order.group) =
                (MIRROR_BYTES_MIN.max(bytes).next_multiple_of(4 << 20), resource.clone());
        }
        Volume { resource, order, bytes }
    });
    all.collect()
}

/// None: the guest's node is asked first, and then the job is opened again.
fn description(new: &NewRole, source: &str, job: &mut Job) -> Result<Option<Facts>, String> {
    if let Some(known) = job.detected.get(DESCRIPTION) {
        return Ok(Some(known.clone()));
    }
    let Some(mut facts) = job.facts.remove(source) else {
        let given = new.parameters.get(DOMAIN).map_or(&*new.group, |given| given.expose());
        job.role = Some(Instance {
            values: [(DOMAIN.into(), given.into())].into(),
            ..Instance::default()
        });
        job.steps.extend([
            Step::run(source, "ask libvirt about the guest", Script::Guest(GuestTask::Describe)),
            Step::silent(Action::Open).on(&job.asked.node),
        ]);
        return Ok(None);
    };
    if let Some(problem) = facts.get("problem guest") {
        return Err(format!("nothing was changed:\non node {source}, {problem}"));
    }
    let text = facts.get(DOMAIN).and_then(|text| serde_json::from_str(text).ok());
    facts.insert(DOMAIN.into(), text.ok_or("the guest's node has not printed its definition")?);
    job.role = None;
    Ok(Some(job.detected.entry(DESCRIPTION.into()).or_insert(facts).clone()))
}

pub(super) fn open(
    s: &ClusterStatus,
    others: &[Instance],
    file: RoleFile,
    new: &NewRole,
    job: &mut Job,
) -> Result<(), String> {
    let nodes = create::owners(s, &with_disk(new, 0))?;
    let Some(facts) = description(new, &nodes[0], job)? else { return Ok(()) };
    let mut order = new.clone();
    order.parameters.extend(facts.get(DOMAIN).map(|text| (DOMAIN.into(), text.clone().into())));
    let drafts = vec![Draft { file, part: String::new(), order }];
    let Some(mut role) = draft::expand(drafts, &nodes, job)?.and_then(|mut all| all.pop()) else {
        return Ok(());
    };
    job.detected.remove(DESCRIPTION);
    role.values.extend(facts);
    role.check_room(s, others, None)?;
    let mut guests = s.resources.iter().filter(|r| r.kind == virtual_machine::NAME);
    if let Some(same) = guests.find(|r| {
        virtual_machine::read(&r.properties).is_ok_and(|p| p.domain.name == role.value("guest"))
    }) {
        return Err(format!("this guest is in group '{}' already", same.group));
    }
    let volumes = volumes(&role, new);
    if matches!(&new.storage, Some(Storage::Disk { name, .. }) if name.split(',').count() != volumes.len())
    {
        return Err(format!(
            "--disk needs one name for each of the guest's {} disks, separated by commas",
            volumes.len()
        ));
    }
    if let Some(taken) =
        volumes.iter().find(|volume| s.resources.iter().any(|r| r.name == volume.resource))
    {
        return Err(format!(
            "a resource '{}' exists; choose another name for the group",
            taken.resource
        ));
    }
    volumes.iter().try_for_each(|volume| disk::check(s, &role, &volume.order))?;
    let devices =
        Vec::from_iter(volumes.iter().map(|volume| format!("/dev/wolfpack/{}", volume.resource)));
    if volumes.len() > 1 {
        for request in role.requests.iter_mut() {
            if let Request::ResourceCreate { kind, properties, depends_on, .. } = request
                && kind == virtual_machine::NAME
            {
                properties.insert(OTHER_DISKS.into(), devices[1..].join(","));
                depends_on.extend(volumes[1..].iter().map(|volume| volume.resource.clone()));
            }
        }
    }
    role.values.insert("guest_devices".into(), devices.join(","));
    job.steps.extend(role.inspection());
    job.role = Some(role);
    Ok(())
}

pub(super) fn problems(
    s: &ClusterStatus,
    role: &Instance,
    new: &NewRole,
    facts: &BTreeMap<String, Facts>,
) -> Vec<String> {
    let volumes = if role.is_guest { volumes(role, new) } else { Vec::new() };
    let small = volumes.iter().filter(
        |v| matches!(v.order.storage, Some(Storage::Mirror { bytes, .. }) if bytes < v.bytes),
    );
    let needed: u64 = volumes.iter().filter_map(|volume| disk::new_mirror(s, &volume.order)).sum();
    let full = facts.iter().filter(|(node, own)| {
        volumes.len() > 1 && own.contains_key("free") && number(facts, node, "free") <= needed
    });
    small
        .map(|volume| {
            format!("the mirror is too small: the guest's first disk has {}", size(volume.bytes))
        })
        .chain(full.map(|(node, _)| {
            format!("on node {node}, the volume group has no room for mirrors of {}", size(needed))
        }))
        .collect()
}

pub(super) fn move_in(s: &ClusterStatus, role: &Instance, new: &NewRole) -> Vec<Step> {
    let moving = Moving::new(s, role);
    let name = &role.name;
    let volumes = volumes(role, new);
    let task = |says: &str, task| Step::run(moving.node, says, Script::Guest(task));
    let deletion = Step::new(format!("delete group '{name}'"), Action::DeleteGroup);
    let create =
        Request::GroupCreate { group: name.clone(), preferred: role.nodes.clone(), every: None };
    let mut steps = vec![
        Step::new(
            format!("create group '{name}' for nodes {}", role.nodes.join(", ")),
            Action::Change(vec![create], None),
        )
        .undone_by(deletion),
        Step::silent(Action::Remember).undone_by(Step::silent(Action::Forget)),
    ];
    steps.extend(
        role.nodes.iter().map(|node| Step::run(node, "prepare for migrations", Script::Prepare)),
    );
    for Volume { resource, order, .. } in &volumes {
        let disk = disk::name(order).cloned().unwrap_or_default();
        let says = format!("bring disk '{disk}' online");
        let create = Request::ResourceCreate {
            resource: resource.clone(),
            group: name.clone(),
            kind: physical_disk::NAME.into(),
            properties: [("disk".into(), disk)].into(),
            depends_on: Vec::new(),
        };
        steps.extend(
            disk::mirror(s, role, order).into_iter().chain([moving.online(says, vec![create])]),
        );
    }
    let copies = !volumes.is_empty() && new.existing_data != Some(ExistingData::Keep);
    let owners = |nodes: &[String]| {
        Vec::from_iter(role.created().map(|(resource, ..)| set(resource, OWNERS, &nodes.join(","))))
    };
    // Only this node has the guest's TPM so far.
    let start = moving.online(
        "start the guest",
        vec![together([role.requests.clone(), owners(&role.nodes[..1])].concat(), false)],
    );
    let runs = !role.value("guest_runs").is_empty();
    steps.push(Step::on_failure(task("give the guest back to libvirt", GuestTask::GiveBack)));
    if copies {
        let says = if runs { "copy its disks while it runs; the originals stay" } else { "" };
        steps.push(task(says, GuestTask::Copy));
    }
    let says = match (runs, copies) {
        (true, _) => "shut the guest down",
        (false, true) => "copy its disks; the originals stay",
        (false, false) => "",
    };
    let own = Vec::from_iter(role.created().map(|(resource, ..)| resource.clone()));
    let mut way_back = vec![moving.halt(own).with(Duty::Vital)];
    way_back.extend(volumes.iter().map(|volume| started(&volume.resource).on(moving.node)));
    way_back.extend(
        [task("", GuestTask::CopyOut), Step::silent(Action::DeleteGroup)]
            .map(|step| step.with(Duty::Vital)),
    );
    steps.extend([task(says, GuestTask::Stop), start.on(moving.node).undone_by_all(way_back)]);
    let end = format!("Group '{name}' is online. {}", role.note);
    steps.extend(
        [Action::Commit, Action::Change(owners(&role.nodes), None), Action::Say(end)]
            .map(Step::silent),
    );
    steps
}

fn started(resource: &str) -> Step {
    Step::change(
        "",
        vec![Request::ResourceOnline { resource: resource.into() }],
        Goal::Started(resource.into()),
    )
}

pub(super) fn move_out(
    s: &ClusterStatus,
    role: &Instance,
    order: &Removal,
) -> Result<Vec<Step>, String> {
    let moving = Moving::new(s, role);
    let group = &order.group;
    let node = moving.node;
    let task = |says: &str, task| Step::run(moving.node, says, Script::Guest(task));
    let guest = resources(s, group)
        .find(|r| r.kind == virtual_machine::NAME)
        .ok_or("the group has no guest; leave out --to")?;
    if order.keep_address {
        return Err("a guest has its own addresses; leave out --keep-address".into());
    }
    let arrived = Goal::Arrived { group: group.clone(), node: node.into() };
    let owners =
        |nodes: &str| Step::silent(Action::Configure(vec![set(&guest.name, OWNERS, nodes)]));
    let mut steps = Vec::new();
    if role.group(s).is_some_and(|g| g.owner.as_deref() != Some(node)) {
        let request =
            Request::GroupMove { group: group.clone(), to: Some(node.into()), force: false };
        steps.push(Step::change(
            format!("move group '{group}' to node {node}"),
            vec![request],
            arrived,
        ));
    }
    steps.extend([
        owners(node).undone_by(owners(guest.policy.get(OWNERS).map_or("", String::as_str))),
        Step::on_failure(moving.resume()),
    ]);
    steps.extend(guest.depends_on.iter().map(|disk| started(disk)));
    let says =
        if guest.depends_on.is_empty() { "" } else { "copy the guest's disks to image files" };
    steps.extend([
        task("", GuestTask::CheckOut),
        Step { says: "shut the guest down".into(), ..moving.halt(vec![guest.name.clone()]) },
        task(says, GuestTask::CopyOut),
        Step::silent(Action::Commit),
    ]);
    steps.extend(remove::deletion(s, role).map(|step| step.with(Duty::Vital)));
    steps.extend([
        Step::silent(Action::Forget),
        task("give the guest back to libvirt", GuestTask::GiveBack).with(Duty::Final),
        Step::silent(Action::Say(format!(
            "The guest belongs to libvirt on node {node} again, with the newest data."
        ))),
    ]);
    Ok(steps)
}
