//! The plans of `wolfpack group restart` and `wolfpack group restore`, for replicated databases.

use wolfpack_types::api::{ClusterStatus, GroupStatus, Request, ResourceStatus};
use wolfpack_types::instances::{InstanceStatus, ReplicaStatus};
use wolfpack_types::jobs::Restore;
use wolfpack_types::kinds::replica::{Engine, Options, ReplicaProperties};
use wolfpack_types::kinds::{primary, replica};
use wolfpack_types::objects::{GroupState, Wanted};
use wolfpack_types::properties::outside;
use wolfpack_types::replica::{Instruction, Role};

use crate::goal::{Goal, resources};
use crate::job::{Action, Job, Step};
use crate::machine::Script;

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

/// Standbys go first: they need higher limits before the primary has them, and show a setting with which
/// no server starts. They can take lower limits only after the primary.
pub(crate) fn restart(s: &ClusterStatus, group: &str, job: &mut Job) -> Result<(), String> {
    let database = Replicated::find(s, group)?;
    let (name, runs) = (&database.servers.name, |i: &InstanceStatus| i.state == GroupState::Online);
    if let Some(i) = database.servers.instances.iter().find(|i| i.expected && !runs(i)) {
        return Err(format!("the server on node {} is {}; see 'wolfpack status'", i.node, i.state));
    }
    let standbys = database.nodes(|i, r| runs(i) && r.role == Role::Standby);
    let Some(primary) = database.nodes(|_, r| r.role == Role::Primary).pop() else {
        return Err(format!("group '{group}' has no primary; bring it online"));
    };
    let instruct = |node: &String, instruction, says| {
        let withdraw = Action::Withdraw { group: name.clone(), node: node.clone() };
        let step = Action::Instruct { group: name.clone(), node: node.clone(), instruction };
        Step::new(says, step).undone_by(Step::silent(withdraw))
    };
    let copied = || (!standbys.is_empty()).then(|| database.copied(""));
    let mut steps = Vec::new();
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

fn check(order: &Restore, engine: Engine) -> Result<(), String> {
    let has_zone =
        |time: &String| time.rsplit_once(['+', '-']).is_some_and(|(head, _)| head.contains(':'));
    match (&order.stanza, &order.command, &order.time) {
        (Some(_), None, _) if engine != Engine::Postgresql => {
            Err("pgBackRest restores only PostgreSQL; give a command".into())
        }
        (Some(_), None, Some(time)) if !has_zone(time) => {
            Err("expected a time with its zone, such as '2026-03-01 10:00:00+01'".into())
        }
        (Some(_), None, _) => Ok(()),
        (None, Some(command), None) if !command.expose().trim().is_empty() => Ok(()),
        _ => Err("give either a stanza of pgBackRest, with or without a time, or a command".into()),
    }
}

/// Another good copy stays untouched until the restored one serves, and is the way back until then.
pub(crate) fn restore(
    s: &ClusterStatus,
    (group, order): (&str, &Restore),
    job: &mut Job,
) -> Result<(), String> {
    let database = Replicated::find(s, group)?;
    let server = database.properties()?;
    check(order, server.engine)?;
    let is_up = |node: &&String| s.view.as_ref().is_some_and(|view| view.members.contains(node));
    let good: Vec<_> = database.nodes(|_, r| r.good).into_iter().filter(is_up).collect();
    let all = database.nodes(|_, _| true);
    let last = database.front.owner.as_ref().filter(|owner| good.contains(owner));
    let node = order.node.as_ref().or(last).or_else(|| good.first().copied()).unwrap_or(&s.node);
    if !all.contains(&node) || !is_up(&node) {
        return Err(format!("node '{node}' is down, or has no server of group '{group}'"));
    }
    let spare = good.iter().find(|other| **other != node);
    if !good.is_empty() && !good.contains(&node) {
        return Err(format!("restore on node {}, which has a good copy", good[0]));
    }
    let mut steps = vec![Step::run(node, "look for the backup", Script::CheckBackup)];
    let [stop, stop_servers] = database.offline("stop the database; the outage begins");
    let was_online = database.front.wanted == Wanted::Online;
    steps.push(if was_online {
        stop.undone_by(database.online("start the database again"))
    } else {
        stop
    });
    steps.push(stop_servers);
    let fate =
        if spare.is_some() { "" } else { ". It is the only good copy, so there is no way back" };
    let says = format!("overwrite {} with the backup{fate}", server.data.display());
    let mut overwrite = Step::run(node, says, Script::RestoreBackup);
    if let Some(spare) = spare {
        // A copy that is half restored may look whole.
        overwrite =
            overwrite.undone_by(database.choose(spare, format!("go back to the copy on {spare}")));
    }
    steps.push(overwrite);
    if good.is_empty() {
        let online = Request::GroupOnline { group: database.servers.name.clone() };
        steps.push(Step::silent(Action::Change(vec![online], None)));
    }
    steps.push(database.choose(node, format!("choose the copy on {node}")));
    // Undone last to first.
    let [stop, stop_servers] = database.offline("stop the restored server");
    steps.push(Step::silent(Action::Change(Vec::new(), None)).undone_by(stop_servers));
    steps.push(database.online("recover it, and start the database").undone_by(stop));
    steps.push(Step::silent(Action::Commit));
    steps
        .extend((all.len() > 1).then(|| database.copied("clone it; the other copies are renamed")));
    steps.push(Step::silent(Action::Say("The database is restored. Take a new backup.".into())));
    database.plan(job, steps);
    Ok(())
}
