//! The plan of `wolfpack role create`. All that can fail without an outage comes before the
//! application is stopped, and nothing deletes data, also not when the job is undone.

use std::collections::BTreeMap;

use wolfpack_admin::api::{ClusterStatus, NodeState, Request};
use wolfpack_admin::instances::{NEEDS, ON_STANDBY};
use wolfpack_admin::jobs::{ExistingData, NewRole, Storage};
use wolfpack_kinds::ip_address;

use super::draft::{self, Draft};
use super::file::RoleFile;
use super::fitness::number;
use super::moving::Moving;
use super::{Instance, READ, SERVERS, disk, guest, together};
use crate::goal::Goal;
use crate::job::{Action, Job, Step};
use crate::machine::{Chore, Script};
use crate::rehearsal::Occasion;

/// Checks all that needs no look at the machines. After each detection it is called again.
pub(crate) fn open(
    s: &ClusterStatus,
    others: &[Instance],
    file: RoleFile,
    new: &NewRole,
    job: &mut Job,
) -> Result<(), String> {
    if file.is_only_a_part() {
        return Err(format!(
            "the role '{0}' has no resource; use 'wolfpack role add GROUP {0}'",
            new.role
        ));
    }
    if file.guest && !new.with.is_empty() {
        return Err("a guest has its group to itself; leave out --with".into());
    }
    if file.guest {
        return guest::open(s, others, file, new, job);
    }
    let order = NewRole { parameters: draft::parameters_of(&new.parameters, ""), ..new.clone() };
    let parts = new.with.iter().map(|word| Draft::part(word, None, new));
    let drafts = [Ok(Draft { file, part: String::new(), order })]
        .into_iter()
        .chain(parts)
        .collect::<Result<_, _>>()?;
    let Some(mut all) = draft::expand(drafts, &owners(s, new)?, job)? else { return Ok(()) };
    let mut role = all.remove(0);
    role.parts = all;
    let mut role = role.fit(new, None)?;
    role.found.ignored.extend(new.ignore.clone());
    draft::check_parts(&new.parameters, &role)?;
    role.check_room(s, others, None)?;
    disk::check(s, &role.whole(), new)?;
    job.steps.extend(role.inspection());
    job.role = Some(role);
    Ok(())
}

/// The node with the data first.
pub(super) fn owners(s: &ClusterStatus, new: &NewRole) -> Result<Vec<String>, String> {
    let mirror = s.mirrors.iter().find(|m| Some(&m.name) == disk::name(new));
    let mut nodes: Vec<String> = match (&new.storage, mirror) {
        (Some(Storage::Mirror { on, .. }), _) => on.iter().map(|copy| copy.node.clone()).collect(),
        (_, Some(mirror)) => mirror.copies.iter().map(|copy| copy.node.clone()).collect(),
        _ if !new.nodes.is_empty() => new.nodes.clone(),
        _ => s
            .nodes
            .iter()
            .filter(|n| n.state != NodeState::Evicted)
            .map(|n| n.name.clone())
            .collect(),
    };
    let is_up = |node: &String| s.nodes.iter().any(|n| n.name == *node && n.state == NodeState::Up);
    if let Some(node) = nodes.iter().find(|node| !is_up(node)) {
        return Err(format!("node '{node}' is unknown, down or paused; see 'wolfpack node list'"));
    }
    let from = new.from.as_ref().unwrap_or(&s.node);
    if !nodes.contains(from) {
        return Err(format!(
            "node '{from}' will not be an owner; name the node with the data by --from"
        ));
    }
    nodes.sort_by_key(|node| (node != from, node.clone()));
    nodes.dedup();
    Ok(nodes)
}

/// Plans the rest.
pub(super) fn decide(s: &ClusterStatus, role: &Instance, new: &NewRole, job: &mut Job) {
    let role = &role.whole();
    let plan = Plan { role, new, source: &role.nodes[0], moving: Moving::new(s, role) };
    let moves_in = new.existing_data != Some(ExistingData::Keep);
    let mut steps = if role.is_guest { guest::move_in(s, role, new) } else { plan.group() };
    if !role.is_guest {
        steps.extend(plan.read_group());
        steps.extend(disk::steps(s, role, new));
        steps.extend(plan.move_in(moves_in.then(|| number(&job.facts, plan.source, "bytes"))));
    }
    steps.push(Occasion::Creation(role.name.clone()).step());
    job.plan(steps);
}

struct Plan<'a> {
    role: &'a Instance,
    new: &'a NewRole,
    source: &'a str,
    moving: Moving<'a>,
}

impl Plan<'_> {
    fn deletion(&self) -> Step {
        Step::new(format!("delete group '{}'", self.role.name), Action::DeleteGroup)
    }

    fn address(&self, address: &str) -> BTreeMap<String, String> {
        let network = self.new.network.clone().map(|network| ("network".into(), network));
        let announce = self
            .role
            .front
            .get(ip_address::ANNOUNCE)
            .map(|how| (ip_address::ANNOUNCE.into(), how.clone()));
        network.into_iter().chain(announce).chain([("address".into(), address.into())]).collect()
    }

    fn read_group(&self) -> Option<Step> {
        let group = self.role.resource(READ);
        let address = &self.role.read_address;
        let requests = vec![
            Request::GroupCreate {
                group: group.clone(),
                preferred: self.role.nodes.clone(),
                every: None,
            },
            Request::ResourceCreate {
                resource: group.clone(),
                group: group.clone(),
                kind: ip_address::NAME.into(),
                properties: self.address(address),
                depends_on: Vec::new(),
            },
        ];
        let says =
            format!("create group '{group}' with the address {address}, which follows the standby");
        (!address.is_empty()).then(|| Step::new(says, Action::Change(requests, None)))
    }

    /// Makes the role's own resources, and starts its other groups.
    fn start(&self, mut changes: Vec<Request>) -> Vec<Request> {
        let role = self.role;
        if !role.read_address.is_empty() {
            let set =
                [(NEEDS.into(), role.resource(SERVERS)), (ON_STANDBY.into(), "yes".into())].into();
            changes.push(Request::GroupSet {
                group: role.resource(READ),
                set,
                expect: BTreeMap::new(),
            });
        }
        let online =
            role.more_groups.iter().map(|group| Request::GroupOnline { group: group.clone() });
        [together(changes, false)].into_iter().chain(online).collect()
    }

    fn group(&self) -> Vec<Step> {
        let Self { role, new, .. } = self;
        let requests = vec![
            Request::GroupCreate {
                group: role.name.clone(),
                preferred: role.nodes.clone(),
                every: None,
            },
            Request::ResourceCreate {
                resource: role.resource("address"),
                group: role.name.clone(),
                kind: ip_address::NAME.into(),
                properties: self.address(&new.address),
                depends_on: Vec::new(),
            },
            // Until the job ends, the group stays with the original. A database has its only copy there.
            self.moving.owners(if role.replicated.is_empty() {
                &role.nodes[..1]
            } else {
                &role.nodes
            }),
        ];
        let name = &role.name;
        let nodes = role.nodes.join(", ");
        let says =
            format!("create group '{name}' for nodes {nodes}, with the address {}", new.address);
        vec![
            self.moving.online(says, requests).undone_by(Step::silent(Action::DeleteGroup)),
            Step::silent(Action::Remember).undone_by(Step::silent(Action::Forget)),
        ]
    }

    /// A step on another node than the one with the server.
    fn login(&self, says: &str, chore: Chore) -> Option<Step> {
        let can_try = self.moving.is_sixth()
            && !self.role.later().try_login.is_empty()
            && !self.role.lacks_address();
        if !can_try {
            return None;
        }
        Some(Step::run(self.role.nodes.get(1)?, says, Script::Role(chore)))
    }

    /// `bytes`: of the data that is copied; none if the disk's own is kept.
    fn move_in(&self, bytes: Option<u64>) -> Vec<Step> {
        let Self { role, moving, .. } = self;
        let mut requests = role.requests.clone();
        // The address is online now, and cannot get dependencies that are not.
        let mut trial = requests.clone();
        trial.retain(|r| !matches!(r, Request::ResourceSet { resource, .. } if *resource == role.resource("address")));
        let mut steps = vec![Step::silent(Action::Change(vec![together(trial, true)], None))];
        steps.extend(bytes.and_then(|_| self.login("", Chore::NoteLogins)));
        steps.extend(moving.copy(role, bytes));
        let others = role.nodes[1..].iter().rev();
        steps.extend(others.chain(&role.nodes[..1]).flat_map(|node| moving.take_over(node, role)));
        let copies = !role.data.is_empty() && bytes.is_some();
        steps.push(Step::on_failure(self.deletion()));
        steps.extend(moving.finish_copy(role, copies));
        if !role.data.is_empty() {
            requests.push(moving.binding(&role.data, &[]));
        }
        let mut says = "start the application in the group".to_owned();
        if !role.replicated.is_empty() && !role.changes.is_empty() {
            says += &format!(", and {}", role.changes);
        }
        let start = moving.online(says, self.start(requests)).on(self.source);
        steps.push(moving.offline());
        steps.push(start.undone_by_all(moving.way_back(role, &[], copies)));
        steps.extend(
            bytes.and_then(|_| self.login("try to log in without a password", Chore::TryLogins)),
        );
        // A node that joins later is not prepared.
        steps.extend(
            [Action::Commit, Action::Change(vec![moving.owners(&role.nodes)], None)]
                .map(Step::silent),
        );
        let place =
            if role.lacks_address() { "its owner's address" } else { role.value("address") };
        let online = format!("Group '{}' is online at {place}. {}", role.name, role.note);
        steps.push(Step::silent(Action::Say(online.trim_end().into())));
        steps.extend(moving.conclusion(role));
        if !role.replicated.is_empty() && role.nodes.len() > 1 {
            let says = format!(
                "clone the data to {}; what is there now is renamed",
                role.nodes[1..].join(", ")
            );
            steps.push(Step::change(says, Vec::new(), Goal::Copied(role.resource(SERVERS))));
        }
        steps
    }
}
