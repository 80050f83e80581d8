//! The jobs of replicated databases: the steps that they share, and the plan of `wolfpack group restart`.

pub(crate) mod restore;
pub(crate) mod task;
pub(crate) mod upgrade;

use wolfpack_admin::api::{ClusterStatus, GroupStatus, Request, ResourceStatus};
use wolfpack_admin::instances::{InstanceStatus, ReplicaStatus};
use wolfpack_admin::replica::{Instruction, Role};
use wolfpack_kinds::primary;
use wolfpack_kinds::properties::outside;
use wolfpack_kinds::replica::{self, Options, ReplicaProperties};
use wolfpack_types::objects::{GroupState, Wanted};

use crate::goal::{Goal, resources};
use crate::job::{Action, Job, Step};

/// The parts of a replicated database.
#[derive(Debug)]
pub(crate) struct Replicated<'a> {
    /// The group on every node.
    pub(crate) servers: &'a GroupStatus,
    pub(crate) resource: &'a ResourceStatus,
    /// The group that has the primary.
    front: &'a GroupStatus,
}

impl<'a> Replicated<'a> {
    /// By the name of either group.
    pub(crate) fn find(s: &'a ClusterStatus, name: &str) -> Result<Self, String> {
        let group = |name: &str| s.groups.iter().find(|g| g.name.eq_ignore_ascii_case(name));
        let parts = |promoter: &'a ResourceStatus| {
            let servers = group(promoter.properties.get(primary::OF)?)?;
            let resource = resources(s, &servers.name).find(|r| r.kind == replica::NAME)?;
            Some(Self { servers, resource, front: group(&promoter.group)? })
        };
        let mut all = s.resources.iter().filter(|r| r.kind == primary::NAME).filter_map(parts);
        all.find(|it| [it.servers, it.front].iter().any(|g| g.name.eq_ignore_ascii_case(name)))
            .ok_or_else(|| {
                format!("'{name}' is no group of a replicated database; see 'wolfpack status'")
            })
    }

    pub(crate) fn properties(&self) -> Result<ReplicaProperties, String> {
        replica::read(&outside::without(&self.resource.properties)).map_err(|e| e.to_string())
    }

    /// Whether commits would wait while one node is away.
    pub(crate) fn needs_all_nodes(&self) -> bool {
        Options::read(&self.resource.properties).is_ok_and(|options| {
            let all = self.servers.instances.iter();
            options.is_strict && all.filter(|i| !options.is_asynchronous(&i.node)).count() < 3
        })
    }

    fn nodes(&self, fits: impl Fn(&InstanceStatus, ReplicaStatus) -> bool) -> Vec<&'a String> {
        let all = self.servers.instances.iter();
        all.filter(|i| i.replica.is_some_and(|r| fits(i, r))).map(|i| &i.node).collect()
    }

    fn copied(&self, says: &str) -> Step {
        Step::change(says, Vec::new(), Goal::Copied(self.servers.name.clone()))
    }

    fn online(&self, says: &str) -> Step {
        let requests =
            [self.servers, self.front].map(|g| Request::GroupOnline { group: g.name.clone() });
        Step::change(says, requests.into(), Goal::Online(self.front.name.clone()))
    }

    /// The primary stops first, so that it archives its last segment.
    fn offline(&self, says: &str) -> [Step; 2] {
        [(self.front, says), (self.servers, "")].map(|(g, says)| {
            let request = Request::GroupOffline { group: g.name.clone() };
            Step::change(says, vec![request], Goal::Offline(g.name.clone()))
        })
    }

    fn outage(&self) -> [Step; 2] {
        let [stop, stop_servers] = self.offline("stop the database; the outage begins");
        if self.front.wanted == Wanted::Online {
            [stop.undone_by(self.online("start the database again")), stop_servers]
        } else {
            [stop, stop_servers]
        }
    }

    /// The node of the primary, if every server runs that should.
    fn running_primary(&self) -> Result<&'a String, String> {
        let mut all = self.servers.instances.iter();
        if let Some(i) = all.find(|i| i.expected && i.state != GroupState::Online) {
            return Err(format!(
                "the server on node {} is {}; see 'wolfpack status'",
                i.node, i.state
            ));
        }
        let primary =
            self.nodes(|i, r| i.state == GroupState::Online && r.role == Role::Primary).pop();
        primary
            .ok_or_else(|| format!("group '{}' has no primary; bring it online", self.front.name))
    }

    /// A failover may come between the plan and the outage.
    fn still_good(&self, node: &str) -> Step {
        Step::change(
            "",
            Vec::new(),
            Goal::Good { group: self.servers.name.clone(), node: node.into() },
        )
    }

    /// A clone can take hours, in which the loss of the primary must not pass for planned work.
    fn serves(&self) -> Step {
        Step::silent(Action::Expect(self.front.name.clone()))
    }

    fn choose(&self, node: &str, says: String) -> Step {
        Step::new(says, Action::Choose { group: self.servers.name.clone(), node: node.into() })
    }

    fn plan(&self, job: &mut Job, steps: Vec<Step>) {
        job.plan(steps);
        if let Some(summary) = &mut job.summary {
            summary.groups = [self.servers, self.front].map(|g| g.name.clone()).into();
        }
    }
}

fn is_member(s: &ClusterStatus, node: &String) -> bool {
    s.view.as_ref().is_some_and(|view| view.members.contains(node))
}

/// Does not wait for the group.
fn start(group: &GroupStatus) -> Step {
    Step::silent(Action::Change(vec![Request::GroupOnline { group: group.name.clone() }], None))
}

/// Standbys go first: they need higher limits before the primary has them, and show a setting with which
/// no server starts. They can take lower limits only after the primary.
pub(crate) fn restart(s: &ClusterStatus, group: &str, job: &mut Job) -> Result<(), String> {
    let database = Replicated::find(s, group)?;
    let name = &database.servers.name;
    let primary = database.running_primary()?;
    let standbys = database.nodes(|i, r| i.state == GroupState::Online && r.role == Role::Standby);
    let instruct = |node: &String, instruction, says| {
        let withdraw = Action::Withdraw { group: name.clone(), node: node.clone() };
        let step = Action::Instruct { group: name.clone(), node: node.clone(), instruction };
        Step::new(says, step).undone_by(Step::silent(withdraw))
    };
    let copied = || (!standbys.is_empty()).then(|| database.copied(""));
    let mut steps = vec![database.serves()];
    for node in &standbys {
        steps.push(instruct(node, Instruction::Restart, format!("restart the standby on {node}")));
        steps.extend(copied());
    }
    let says = format!("restart the primary on {primary}; its clients are disconnected");
    steps.push(instruct(primary, Instruction::Restart, says));
    steps.extend(copied());
    for node in &standbys {
        let says = format!("restart the standby on {node} again, if a limit was lowered");
        steps.push(instruct(node, Instruction::RestartIfPending, says));
        steps.extend(copied());
    }
    steps.push(Step::silent(Action::Say("All servers are restarted.".into())));
    database.plan(job, steps);
    Ok(())
}
