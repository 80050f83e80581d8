//! The steps that move applications and their data into a group and out of it.
//!
//! The rule: wherever a job fails, the application next starts on its newest data, or not at all.

use wolfpack_admin::api::{ClusterStatus, Request};
use wolfpack_admin::copies::size;
use wolfpack_types::VersionRange;
use wolfpack_types::objects::Wanted;

use super::{Instance, OWNERS, SERVERS, disk, set};
use crate::goal::{Goal, resources};
use crate::job::{Action, Duty, Step};
use crate::machine::{Chore, Script};
use crate::own_copy::HOLDER;

pub(super) struct Moving<'a> {
    s: &'a ClusterStatus,
    role: &'a Instance,
    group: &'a String,
    /// Where the group is while the job runs.
    pub(super) node: &'a str,
}

impl<'a> Moving<'a> {
    pub(super) fn new(s: &'a ClusterStatus, role: &'a Instance) -> Self {
        Self {
            s,
            role,
            group: role.group_name(s),
            node: role.nodes.first().map_or("", String::as_str),
        }
    }

    pub(super) fn is_sixth(&self) -> bool {
        self.s.protocol >= VersionRange::SIXTH
    }

    pub(super) fn chore(&self, says: impl Into<String>, chore: Chore) -> Step {
        Step::run(self.node, says, Script::Role(chore))
    }

    pub(super) fn online(&self, says: impl Into<String>, mut requests: Vec<Request>) -> Step {
        requests.push(Request::GroupOnline { group: self.group.clone() });
        Step::change(says, requests, Goal::Online(self.group.clone()))
    }

    pub(super) fn offline(&self) -> Step {
        Step::change(
            "",
            vec![Request::GroupOffline { group: self.group.clone() }],
            Goal::Offline(self.group.clone()),
        )
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.role.group(self.s).is_some_and(|g| g.wanted == Wanted::Online)
    }

    /// Has the group online or offline, as it was. It does not wait: a check may need what later steps start.
    pub(super) fn resume(&self) -> Step {
        let group = self.group.clone();
        let request = if self.is_wanted() {
            Request::GroupOnline { group }
        } else {
            Request::GroupOffline { group }
        };
        Step::silent(Action::Change([self.servers(), vec![request]].concat(), None))
    }

    /// Starts a server that runs on every node, if a change has stopped it.
    pub(super) fn servers(&self) -> Vec<Request> {
        let group = self.role.resource(SERVERS);
        let runs = self.s.groups.iter().any(|g| g.name == group && g.wanted == Wanted::Online);
        Vec::from_iter(
            (self.role.is_everywhere() && runs).then_some(Request::GroupOnline { group }),
        )
    }

    /// On the node, so that the job waits for it after a power cut.
    pub(super) fn halt(&self, names: Vec<String>) -> Step {
        Step::silent(Action::Halt(names)).on(self.node)
    }

    /// All resources but address and disk, also those that the job is to create.
    pub(super) fn applications(&self) -> Vec<String> {
        let mut all = Vec::from_iter(resources(self.s, self.group).map(|r| r.name.clone()));
        for request in self.role.members().flat_map(|role| &role.requests) {
            if let Request::ResourceCreate { resource, group, .. } = request
                && *group == self.role.name
                && !all.contains(resource)
            {
                all.push(resource.clone());
            }
        }
        all.retain(|name| {
            ["address", "data"].iter().all(|given| *name != self.role.resource(given))
        });
        all
    }

    pub(super) fn owners(&self, nodes: &[String]) -> Request {
        set(&self.role.resource("address"), OWNERS, &nodes.join(","))
    }

    /// Keeps the group on its node, and returns the request that ends this.
    pub(super) fn pin(&self) -> (Step, Request) {
        let before = self.role.given(self.s, "address").and_then(|r| r.policy.get(OWNERS).cloned());
        let unpin = self.owners(&Vec::from_iter(before));
        let pin = Step::silent(Action::Configure(vec![self.owners(&[self.node.into()])]));
        (pin.on(self.node).undone_by(Step::silent(Action::Configure(vec![unpin.clone()]))), unpin)
    }

    pub(super) fn binding(&self, paths: &[String], former: &[String]) -> Request {
        disk::binding(self.s, self.role, paths, former)
    }

    fn mount(&self, mut requests: Vec<Request>) -> Step {
        let resource = self.role.resource("data");
        requests.push(Request::ResourceOnline { resource: resource.clone() });
        Step::change("", requests, Goal::Started(resource)).on(self.node)
    }

    fn halt_with_disk(&self) -> Step {
        self.halt(self.applications().into_iter().chain([self.role.resource("data")]).collect())
    }

    /// `bytes`: none if the disk's own data is kept.
    pub(super) fn copy(&self, entering: &Instance, bytes: Option<u64>) -> Option<Step> {
        let says = bytes.map_or_else(
            || "look for the data on the disk".into(),
            |bytes| {
                format!(
                    "copy {} ({}) while the application runs",
                    entering.data.join(", "),
                    size(bytes)
                )
            },
        );
        let discard = bytes.is_some().then(|| self.chore("", Chore::DiscardCopy));
        (!entering.data.is_empty()).then(|| {
            Step::run(self.node, says, Script::Copy).undone_by_all(Vec::from_iter(discard))
        })
    }

    /// Takes the units of one node away from systemd.
    pub(super) fn take_over(&self, node: &str, entering: &Instance) -> Vec<Step> {
        let mut steps = Vec::new();
        if !(entering.units.is_empty()
            && entering.files.is_empty()
            && entering.scripts.prepare.is_empty())
        {
            steps.push(entering.preparation(node).undone_by(Step::run(
                node,
                "restore the units as they were",
                Script::Restore,
            )));
        }
        let outage = if node == self.node { "; the outage begins" } else { "" };
        if !entering.units.is_empty() {
            steps.push(Step::run(node, format!("stop the application{outage}"), Script::Stop));
        }
        if node != self.node {
            steps.extend(self.set_aside(node, entering, Chore::SetAside));
        }
        steps
    }

    fn set_aside(&self, node: &str, entering: &Instance, chore: Chore) -> Option<Step> {
        let mut undo = self.chore("put its own directories back", Chore::PutBack).on(node);
        undo.duty = (node == self.node).then_some(Duty::Vital);
        let step =
            self.chore(format!("set its own {} aside", entering.data.join(", ")), chore).on(node);
        (!entering.data.is_empty()).then(|| step.undone_by(undo))
    }

    /// When nothing writes any more.
    pub(super) fn finish_copy(&self, entering: &Instance, copies: bool) -> Vec<Step> {
        let then = if entering.changes.is_empty() { "" } else { ", and in the copy " };
        let last = Step::run(
            self.node,
            format!("copy the last changes{then}{}", entering.changes),
            Script::FinishCopy,
        );
        let discard = vec![self.chore("", Chore::DiscardCopy)];
        let chore = if copies { Chore::SetOriginalAside } else { Chore::SetAside };
        copies
            .then(|| last.undone_by_all(discard))
            .into_iter()
            .chain(self.set_aside(self.node, entering, chore))
            .collect()
    }

    /// The undo of a start on the disk. `former`: the directories that stay mounted.
    pub(super) fn way_back(
        &self,
        entering: &Instance,
        former: &[String],
        copies: bool,
    ) -> Vec<Step> {
        if entering.data.is_empty() {
            return Vec::new();
        }
        let unbind = self.binding(former, &entering.data);
        let mut steps = vec![self.halt_with_disk()];
        if copies {
            steps.extend([
                self.mount(vec![unbind]),
                self.chore(
                    "bring back what the application has written to the disk",
                    Chore::CopyBack,
                ),
            ]);
        } else {
            steps.push(Step::silent(Action::Configure(vec![unbind])));
        }
        steps.into_iter().map(|step| step.with(Duty::Vital)).collect()
    }

    pub(super) fn conclusion(&self, entering: &Instance) -> Vec<Step> {
        let node = self.node;
        let data = entering.data.join(", ");
        let original = format!(
            "Only the owner has {data} now. The original stays on node {node}, in {HOLDER} beside each."
        );
        let says = if entering.later().confirm.is_empty() {
            ""
        } else {
            "ask the application whether its settings are in force"
        };
        let confirm = self.chore(says, Chore::Confirm);
        let asks = !(says.is_empty() && data.is_empty());
        (!data.is_empty())
            .then(|| Step::silent(Action::Say(original)))
            .into_iter()
            .chain(asks.then(|| confirm.with(Duty::Final)))
            .collect()
    }

    pub(super) fn copy_out(&self, leaving: &Instance) -> Vec<Step> {
        if leaving.data.is_empty() {
            return vec![self.chore("", Chore::CopyOut)];
        }
        let says =
            format!("copy {} from the disk while the application runs", leaving.data.join(", "));
        vec![
            self.mount(Vec::new()).undone_by(self.resume()),
            self.chore(says, Chore::CopyOut).undone_by(self.chore("", Chore::DiscardCopyOut)),
        ]
    }

    /// The directories are unmounted first, so that no neighbour can write after the last pass.
    pub(super) fn finish_copy_out(&self, leaving: &Instance, former: &[String]) -> Vec<Step> {
        if leaving.data.is_empty() {
            return Vec::new();
        }
        let staying =
            Vec::from_iter(former.iter().filter(|path| !leaving.data.contains(path)).cloned());
        let rebind = Step::silent(Action::Configure(vec![self.binding(former, &[])]));
        vec![
            Step {
                says: "stop the group's applications; the outage begins".into(),
                ..self.halt_with_disk()
            },
            // Any node takes the undo, so that the group can fail over.
            self.mount(vec![self.binding(&staying, former)])
                .undone_by_all(vec![rebind, Step { node: None, ..self.halt_with_disk() }]),
            self.chore("copy the last changes from the disk", Chore::FinishCopyOut),
        ]
    }

    pub(super) fn adopt(&self, leaving: &Instance) -> Option<Step> {
        (!leaving.data.is_empty())
            .then(|| self.chore("put the newest data in place", Chore::Adopt).with(Duty::Vital))
    }

    /// Gives a node's units back to systemd. `is_outdated`: it has not got the newest data.
    pub(super) fn release(&self, node: &str, leaving: &Instance, is_outdated: bool) -> Vec<Step> {
        let abandon = (is_outdated && !leaving.data.is_empty())
            .then(|| self.chore("", Chore::Abandon).on(node));
        let has_files = !(leaving.units.is_empty() && leaving.files.is_empty());
        let release = has_files
            .then(|| Step::run(node, "remove the role's drop-ins and files", Script::Release));
        abandon.into_iter().chain(release).map(|step| step.with(Duty::Final)).collect()
    }

    pub(super) fn start_plain(&self, leaving: &Instance) -> Step {
        let units = Vec::from_iter(leaving.plain_units().into_iter().cloned()).join(", ");
        let says = if units.is_empty() {
            "hand the application over".into()
        } else {
            format!("enable and start {units}")
        };
        self.chore(says, Chore::StartPlain).with(Duty::Final)
    }
}
