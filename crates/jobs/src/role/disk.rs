//! The disk of a role's group: whether it fits, and the steps that bring it online.

use std::collections::BTreeMap;

use wolfpack_admin::api::{ClusterStatus, Request};
use wolfpack_admin::copies::size;
use wolfpack_admin::jobs::{NewRole, Storage};
use wolfpack_admin::mirror::asked::{Filesystem, Line, NewMirror};
use wolfpack_kinds::physical_disk;

use super::fitness::number;
use super::moving::Moving;
use super::{Instance, Values, set};
use crate::goal::Goal;
use crate::job::{Action, Facts, Step};
use crate::machine::Script;

const SYNC: &str = "sync";
const ASYNC: &str = "async";

/// What one role asks of the disk that it shares with the group's other roles. Its `async` withdraws only
/// its own `sync`, and a role without data has nothing to flush.
pub(super) fn options(mut all: Vec<String>, role: &Instance) -> String {
    let needs_sync = !role.data.is_empty() && all.iter().all(|option| option != ASYNC);
    all.retain(|option| option != ASYNC && (option != SYNC || needs_sync));
    all.dedup();
    all.join(",")
}

impl Instance {
    /// Whether today's role files would mount the disk with `sync`, and nobody has decided on that yet.
    #[must_use]
    pub fn lacks_sync(&self, s: &ClusterStatus) -> bool {
        let decides = |options: &str| options.split(',').any(|o| [SYNC, ASYNC].contains(&o.trim()));
        let Some(disk) = self.given(s, "data") else { return false };
        let asks_today = |part: &Self| {
            let today = part.again(&self.address(), present(s, self), [].into());
            today.is_ok_and(|today| decides(&today.mount_options))
        };
        !disk.properties.get("mount_options").is_some_and(|options| decides(options))
            && !self.members().any(|part| decides(&part.mount_options))
            && self.members().any(asks_today)
    }
}

pub(super) fn name(new: &NewRole) -> Option<&String> {
    new.storage.as_ref().map(|storage| match storage {
        Storage::Mirror { .. } => &new.group,
        Storage::Disk { name, .. } => name,
    })
}

/// The one that the group has already.
pub(super) fn present(s: &ClusterStatus, role: &Instance) -> Option<Storage> {
    let name = role.given(s, "data")?.properties.get("disk").cloned().unwrap_or_default();
    Some(Storage::Disk { name, format: false })
}

pub(super) fn check(s: &ClusterStatus, role: &Instance, new: &NewRole) -> Result<(), String> {
    let disk = match (name(new), !role.has_disk()) {
        (Some(disk), false) => disk,
        (None, true) => return Ok(()),
        (Some(_), true) => {
            return Err("the role has no data for a disk; see 'wolfpack role show'".into());
        }
        (None, false) => {
            return Err(
                "the role's data needs --mirror SIZE --on a:vg0,b:vg0, or --disk NAME".into()
            );
        }
    };
    let mirror = s.mirrors.iter().find(|m| m.name == *disk);
    if let Some(group) = mirror.and_then(|m| m.group.as_ref()) {
        return Err(format!("disk '{disk}' belongs to group '{group}'"));
    }
    if let Some(Storage::Mirror { bytes, on }) = &new.storage {
        if (on.len(), role.nodes.len()) != (2, 2) {
            return Err("--on needs a volume on each of two nodes, such as a:vg0,b:vg0".into());
        }
        // That of a former attempt is used again.
        if mirror.is_some_and(|m| {
            m.bytes < *bytes || m.copies.iter().any(|c| !role.nodes.contains(&c.node))
        }) {
            return Err(format!(
                "another mirror '{disk}' exists; use it with --disk {disk}, or remove it"
            ));
        }
    }
    check_paths(role)
}

fn properties(role: &Instance, disk: &str) -> BTreeMap<String, String> {
    let all = [
        ("disk", disk),
        ("mount_point", &role.mount_point()),
        ("mount_options", &role.mount_options),
    ];
    all.into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(k, v)| (k.into(), v.into()))
        .collect()
}

pub(super) fn check_paths(role: &Instance) -> Result<(), String> {
    let all = properties(role, "any")
        .into_iter()
        .chain([(physical_disk::BINDS.into(), binds(role, &role.data).join(","))])
        .collect();
    physical_disk::read(&all).map(drop).map_err(|e| e.to_string())
}

fn binds(role: &Instance, paths: &[String]) -> Vec<String> {
    paths.iter().map(|path| format!("{}{path}={path}", role.role)).collect()
}

/// Has these directories of the role mounted, beside those that the administrator has added.
pub(super) fn binding(
    s: &ClusterStatus,
    role: &Instance,
    paths: &[String],
    former: &[String],
) -> Request {
    let mut all = binds(role, paths);
    let old = binds(role, former);
    let now = role.given(s, "data").and_then(|r| r.properties.get(physical_disk::BINDS));
    for bind in now.into_iter().flat_map(|list| list.split(',')).map(|bind| bind.trim().to_owned())
    {
        if !bind.is_empty() && !old.contains(&bind) && !all.contains(&bind) {
            all.push(bind);
        }
    }
    set(&role.resource("data"), physical_disk::BINDS, &all.join(","))
}

/// Its size. That of a former attempt is used again.
pub(super) fn new_mirror(s: &ClusterStatus, new: &NewRole) -> Option<u64> {
    let Some(Storage::Mirror { bytes, .. }) = new.storage else { return None };
    s.mirrors.iter().all(|m| m.name != new.group).then_some(bytes)
}

pub(super) fn problems(
    s: &ClusterStatus,
    role: &Instance,
    new: &NewRole,
    facts: &BTreeMap<String, Facts>,
) -> Vec<String> {
    let Some(room) = new_mirror(s, new) else { return Vec::new() };
    let free = facts
        .iter()
        .filter(|(_, own)| own.contains_key("free"))
        .map(|(node, _)| (node, number(facts, node, "free")));
    let full = free.filter(|(_, free)| room >= *free).map(|(node, free)| {
        format!("on node {node}, the volume group has only {} free", size(free))
    });
    let bytes = number(facts, &role.nodes[0], "bytes");
    // The file system takes its share.
    full.chain(
        (room / 10 * 9 < bytes)
            .then(|| format!("the mirror is too small for {} of data", size(bytes))),
    )
    .collect()
}

pub(super) fn mirror(s: &ClusterStatus, role: &Instance, new: &NewRole) -> Option<Step> {
    let Some(Storage::Mirror { mut on, .. }) = new.storage.clone() else { return None };
    on.sort_by_key(|copy| copy.node != role.nodes[0]);
    let disk = &new.group;
    let bytes = new_mirror(s, new)?;
    let request = Request::MirrorCreate(NewMirror {
        disk: disk.clone(),
        on,
        bytes: Some(bytes),
        filesystem: role.is_guest.then_some(Filesystem::None),
        line: Line::default(),
        port: None,
        rate_bytes: None,
        adopt: false,
    });
    let says = format!("create the mirror '{disk}' of {}", size(bytes));
    let stays = format!(
        "A mirror that was made stays for the next attempt, or until 'wolfpack disk remove {disk}'."
    );
    Some(
        Step::change(says, vec![request], Goal::Usable(disk.clone()))
            .undone_by(Step::silent(Action::Say(stays))),
    )
}

pub(super) fn steps(s: &ClusterStatus, role: &Instance, new: &NewRole) -> Vec<Step> {
    let Some(disk) = name(new) else { return Vec::new() };
    let moving = Moving::new(s, role);
    let resource = role.resource("data");
    let create = |properties: Values| {
        vec![Request::ResourceCreate {
            resource: resource.clone(),
            group: new.group.clone(),
            kind: physical_disk::NAME.into(),
            properties,
            depends_on: Vec::new(),
        }]
    };
    let raw = create([("disk".into(), disk.into())].into());
    let set = properties(role, disk);
    let says = format!("mount disk '{disk}' at {}", role.mount_point());
    let mut steps = Vec::from_iter(mirror(s, role, new));
    match new.storage {
        Some(Storage::Disk { format: true, .. }) => steps.extend([
            moving.online("", raw),
            Step::run(
                &role.nodes[0],
                format!("format disk '{disk}' with ext4 if it is blank"),
                Script::Format,
            ),
            if role.group(s).is_some() {
                moving.halt(vec![resource.clone()])
            } else {
                moving.offline()
            },
            moving
                .online(says, vec![Request::ResourceSet { resource, set, expect: Values::new() }]),
        ]),
        _ => steps.push(moving.online(says, create(set))),
    }
    steps
}
