//! Takes this machine out of all its roles without the cluster: for `wolfpack node leave`, and for the
//! removal of the package.
//!
//! The machine may have been evicted while it was off, so it keeps a copy of its roles.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use serde::{Deserialize, Serialize};
use wolfpack_admin::api::ClusterStatus;
use wolfpack_admin::copies::MirrorStatus;
use wolfpack_admin::files::GroupFiles;
use wolfpack_admin::jobs::{NewJob, Order, Removal};
use wolfpack_client::ClientError;
use wolfpack_host::{Program, load_config, update_file};
use wolfpack_insight::{Service, clock, instances};
use wolfpack_types::objects::Wanted;

use crate::farewell::{self, Answer};
use crate::goal;
use crate::housekeeping::CONFIG;
use crate::job::{Action, Job, Step};
use crate::machine::{self, Chore, Script};
use crate::own_copy::{self, HOLDER};
use crate::role::{self, Instance};
use crate::stored::{self, Jobs, Record};

const MAINTENANCE: &str = "maintenance";
/// For a script, which renames directories and reloads systemd.
const TIMEOUT: Duration = Duration::from_mins(10);
/// For a node without groups.
const CLEARING: Duration = Duration::from_mins(2);

/// Checks that the cluster can do without a node. `s` must have the policies.
///
/// # Errors
/// Why it cannot, and what to do.
pub fn check(s: &ClusterStatus, roles: &[Instance], node: &String) -> Result<(), String> {
    let refuse = |why: String| {
        Err(format!(
            "node '{node}' cannot leave: {why}; start or repair the other nodes, or end the whole \
             cluster with 'wolfpack cluster dissolve'"
        ))
    };
    if s.nodes.iter().all(|n| n.name == *node || !role::is_member(s, &n.name)) {
        return refuse("no other node is up".into());
    }
    let is_set =
        |policy: &BTreeMap<String, String>| policy.get(MAINTENANCE).is_some_and(|on| on == "yes");
    let is_held = is_set(&s.policy) || s.nodes.iter().any(|n| n.name == *node && is_set(&n.policy));
    for group in goal::wanted(s) {
        let mut resources = goal::resources(s, &group.name);
        if instances::nodes(group).into_iter().any(|place| place == node)
            && (is_held || is_set(&group.policy) || resources.any(|r| is_set(&r.policy)))
        {
            return Err(format!(
                "node '{node}' cannot leave: group '{}' does not move during maintenance; 'wolfpack status' \
                 shows how to end that",
                group.name
            ));
        }
    }
    for group in &s.groups {
        let mut mirrors = s.mirrors.iter().filter(|m| m.group.as_ref() == Some(&group.name));
        let of_mirror =
            |m: &MirrorStatus| m.copies.iter().filter(|c| c.good).map(|c| &c.node).eq([node]);
        let replicas = group.instances.iter().filter(|i| i.replica.is_some_and(|r| r.good));
        // A drain copies the files of a group that runs.
        let mut lists =
            s.files.iter().filter(|l| l.id == group.id && group.wanted != Wanted::Online);
        let of_files = |list: &GroupFiles| {
            list.copies.iter().filter(|copy| list.is_current(copy)).map(|c| &c.node).eq([node])
        };
        if mirrors.any(of_mirror) || replicas.map(|i| &i.node).eq([node]) || lists.any(of_files) {
            return refuse(format!("it has the only up-to-date copy of group '{}'", group.name));
        }
    }
    match roles.iter().find(|role| role.owners(s).iter().eq([node])) {
        Some(role) => {
            refuse(format!("it is the only possible owner of group '{}'", role.group_name(s)))
        }
        None => Ok(()),
    }
}

/// The node clears its machine by itself, because a step would need it as a member to the end.
pub(crate) fn open(
    s: &ClusterStatus,
    roles: &[Instance],
    node: &String,
    job: &mut Job,
) -> Result<(), String> {
    role::check_members(s, std::slice::from_ref(node))?;
    check(s, roles, node)?;
    let mut staying = [&s.node].into_iter().chain(s.nodes.iter().map(|n| &n.name));
    let asker = staying.find(|other| *other != node && role::is_member(s, other)).unwrap_or(node);
    let random = getrandom::u64().map_err(|e| format!("no random number: {e}"))?;
    job.receipt = Some(format!("{random:016x}"));
    job.plan(vec![
        Step::run(node, "move its groups to other nodes", Script::Drain),
        Step::run(node, "start 'wolfpack node leave'", Script::Leave),
        Step::run(asker, format!("wait until node {node} is cleared"), Script::AwaitLeave),
    ]);
    Ok(())
}

/// The job that waits for a node to leave.
#[derive(Debug)]
pub struct Awaited {
    pub node: String,
    pub receipt: String,
    /// The node's own last step has ended.
    pub is_asking: bool,
}

impl Awaited {
    /// # Errors
    /// The service does not answer.
    pub fn find(service: &Service) -> Result<Option<Self>, ClientError> {
        let Some((number, NewJob { order: Order::NodeLeave { node }, .. })) =
            Jobs::read(service)?.current
        else {
            return Ok(None);
        };
        let Some(Record { job, .. }) = Record::read(service, number)? else { return Ok(None) };
        let is_asking =
            job.steps.front().is_some_and(|step| step.action == Action::Run(Script::AwaitLeave));
        Ok(job.receipt.map(|receipt| Self { node, receipt, is_asking }))
    }
}

fn await_clearing() -> io::Result<()> {
    let node = env::var("WOLFPACK_LEAVING").map_err(io::Error::other)?;
    let receipt = env::var("WOLFPACK_RECEIPT").map_err(io::Error::other)?;
    let config = load_config(CONFIG.as_ref()).map_err(io::Error::other)?;
    let what = match farewell::ask(&farewell::addresses(&config, &node), &receipt, CLEARING) {
        Answer::Cleared => return Ok(()),
        Answer::Failed => "could not clear its machine",
        Answer::Silence => "has not confirmed that its machine is cleared",
    };
    Err(io::Error::other(format!(
        "node '{node}' {what}: see 'journalctl -u wolfpack-leave' there, and run 'wolfpack node leave' on it"
    )))
}

/// The roles for which this machine is prepared.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct OwnRoles {
    node: String,
    roles: Vec<Instance>,
}

fn file() -> PathBuf {
    Path::new(own_copy::HOME).join("roles.json")
}

impl OwnRoles {
    /// None: without a quorum, the node's database may be old or empty.
    pub(crate) fn ask(service: &Service) -> Result<Option<Self>, ClientError> {
        let status = service.summary()?;
        if !status.quorum.has_quorum {
            return Ok(None);
        }
        let mut roles = stored::roles(service)?;
        roles.retain(|role| role.nodes.contains(&status.node));
        Ok(Some(Self { node: status.node, roles }))
    }

    /// As the cluster has them, or else as they were last kept.
    ///
    /// # Errors
    /// The copy cannot be read.
    pub fn find(service: &Service) -> io::Result<Self> {
        if let Ok(Some(own)) = Self::ask(service) {
            return Ok(own);
        }
        let damaged = |e| io::Error::other(format!("{}: {e}", file().display()));
        match fs::read(file()) {
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(Self::default()),
            read => serde_json::from_slice(&read?).map_err(damaged),
        }
    }

    /// # Errors
    /// The copy cannot be written.
    pub fn keep(&self) -> io::Result<()> {
        if self.roles.is_empty() && !file().exists() {
            return Ok(());
        }
        fs::create_dir_all(own_copy::HOME)?;
        // Parameters may be passwords.
        update_file(&file(), &serde_json::to_vec(self)?, 0o600).map(drop)
    }

    fn names(&self) -> Vec<&str> {
        self.roles.iter().map(|role| role.name.as_str()).collect()
    }

    /// Gives units and files back, and prints where the data is. The cluster service must have stopped.
    /// `is_forced`: no other node may be left, so the machine gets its outdated directories back.
    pub(crate) fn release(&self, is_forced: bool) -> Result<(), String> {
        let status = ClusterStatus { node: self.node.clone(), ..ClusterStatus::default() };
        let directories = if is_forced { Chore::PutBack } else { Chore::Abandon };
        for role in &self.roles {
            let order =
                Order::RoleRemove(Removal { group: role.name.clone(), ..Removal::default() });
            let asked = NewJob { node: self.node.clone(), plan_only: false, order };
            let mut job = Job::new(asked, clock::now_us(), String::new());
            let mut renewed = role.clone();
            renewed.renew_scripts();
            job.role = Some(renewed);
            // The units are disabled first, so that none starts on the outdated directories.
            for script in [Script::Release, Script::Role(directories)] {
                let environment = machine::set_up(script, &job, &status, &[])?;
                let shell = Program::new("/bin/sh").args(["-ec", &script.text(&job)]);
                let run = shell.with(|shell| shell.envs(environment)).timeout(TIMEOUT).run();
                run.map_err(|e| format!("role '{}': {e}", role.name))?;
            }
            println!("{}", whereabouts(&role.whole(), is_forced));
        }
        let removed = if file().exists() { fs::remove_file(file()) } else { Ok(()) };
        removed.and_then(|()| own_copy::remove_empty_list()).map_err(|e| e.to_string())
    }
}

fn whereabouts(role: &Instance, is_forced: bool) -> String {
    let mut text = format!("Role '{}' is released here, and its units are disabled.", role.name);
    if !role.data.is_empty() {
        let place = if is_forced { String::new() } else { format!(", and set aside in {HOLDER}") };
        text += &format!(
            " This machine's {} is outdated{place}. The newest data is on the group's disk, in the directory '{}'.",
            role.data.join(", "),
            role.role
        );
    }
    if !role.replicated.is_empty() {
        text += &format!(
            " Its newest data is in {} on the last primary, which is one of {}.",
            role.replicated.join(", "),
            role.nodes.join(", ")
        );
    }
    text
}

/// Serves the package's script, `wolfpack node leave` and its job.
#[derive(clap::Subcommand, Debug)]
pub enum Verb {
    /// Fails, with advice, if this machine has roles.
    Check,
    /// Fails unless the leaving node confirms that its machine is cleared.
    Await,
    Release {
        #[arg(long)]
        force: bool,
    },
}

/// # Errors
/// The machine has roles, or cannot be released from one.
pub fn run(verb: &Verb, socket: &Path) -> io::Result<()> {
    let find = || OwnRoles::find(&Service::new(socket, Duration::from_secs(15)));
    match verb {
        Verb::Await => await_clearing(),
        Verb::Release { force } => find()?.release(*force).map_err(io::Error::other),
        Verb::Check => {
            let own = find()?;
            if own.roles.is_empty() {
                return Ok(());
            }
            // A forced removal may come next, when the service no longer answers.
            own.keep()?;
            Err(io::Error::other(format!(
                "wolfpack: the package stays, because this node has roles: {}. First run one of these:\n  \
                 wolfpack cluster dissolve     all applications return to plain servers ('role remove' for each)\n  \
                 wolfpack node leave           only this node leaves, and the others go on\n\
                 To remove it anyway, which stops its applications: WOLFPACK_FORCE=1 apt remove wolfpack",
                own.names().join(", ")
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_admin::api::{NodeState, NodeStatus};
    use wolfpack_admin::files::Copy;

    use super::*;
    use crate::fixtures::status;

    #[test]
    fn the_last_member_or_owner_cannot_leave() {
        let mut s = status();
        let a = s.nodes[0].name.clone();
        s.nodes[1].state = NodeState::Down;
        assert!(check(&s, &[], &a).unwrap_err().contains("no other node is up"));
        s.nodes[1].state = NodeState::Up;
        let mut role = Instance::default();
        role.name.clone_from(&s.groups[0].name);
        let roles = [role];
        check(&s, &roles, &a).unwrap();
        s.policy.insert(MAINTENANCE.into(), "yes".into());
        assert!(check(&s, &roles, &a).unwrap_err().contains("maintenance"));
        s.policy.clear();
        let mut stopped = s.clone();
        stopped.groups[0].wanted = Wanted::Offline;
        let copy = |node: &NodeStatus| Copy {
            node: node.name.clone(),
            has: Some(node.name.clone()),
            is_pending: false,
            report: None,
        };
        stopped.files = vec![GroupFiles {
            group: s.groups[0].name.clone(),
            id: s.groups[0].id.clone(),
            paths: Vec::new(),
            exceptions: Vec::new(),
            newest: Some(a.clone()),
            asked: 0,
            choice: None,
            copies: s.nodes.iter().map(copy).collect(),
        }];
        assert!(check(&stopped, &roles, &a).unwrap_err().contains("only up-to-date copy"));
        s.resources[0].policy.insert("possible_owners".into(), a.clone());
        assert!(check(&s, &roles, &a).unwrap_err().contains("only possible owner"));
    }
}
