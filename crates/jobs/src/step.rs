//! Carries out one step, without blocking. A step may be repeated: its node can lose the quorum, or
//! this program can be restarted, before its end is recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Instant;

use wolfpack_admin::api::{ClusterStatus, ErrorKind, NodeState, Reply, Request};
use wolfpack_admin::jobs::Order;
use wolfpack_admin::replica::Instruction;
use wolfpack_client::ClientError;
use wolfpack_insight::rehearsals::copying;
use wolfpack_insight::{Service, source};

use crate::drill::trial::{self, Trial};
use crate::goal::{self, Delay, Goal, TIMEOUT};
use crate::job::{Action, Job};
use crate::keeper::Keeper;
use crate::machine::{self, Script};
use crate::process::{IDLE, Process};
use crate::rehearsal::Occasion;
use crate::role::{self, Instance};
use crate::{departure, replicas, stored, update, versions};

/// Why a step has not ended well.
#[derive(Debug)]
pub(crate) enum Trouble {
    /// With its progress.
    NotYet(String),
    Failed(String),
}

impl From<String> for Trouble {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

impl From<ClientError> for Trouble {
    fn from(error: ClientError) -> Self {
        let why = error.to_string();
        if error.is_transient() { Self::NotYet(why) } else { Self::Failed(why) }
    }
}

/// What this node remembers of the step that it is at.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) began: Instant,
    /// When work was last under way.
    worked: Instant,
    /// The requests that were answered.
    asked: usize,
    process: Process,
    trial: Trial,
    /// Its last progress, and since when that stands.
    progress: (String, Instant),
}

impl Attempt {
    pub(crate) fn new(files: PathBuf) -> Self {
        Self {
            began: Instant::now(),
            worked: Instant::now(),
            asked: 0,
            trial: Trial::new(files.with_extension("silenced")),
            process: Process::new(files),
            progress: (String::new(), Instant::now()),
        }
    }

    /// Why the step counts as stalled.
    ///
    /// # Errors
    /// It undoes, and has waited too long for resources, whose own limit can be a day.
    pub(crate) fn stall(&mut self, progress: &str, undoes: bool) -> Result<Option<String>, String> {
        if self.process.has_begun() {
            return Ok(self
                .process
                .is_idle()
                .then(|| "its script has done nothing for minutes".into()));
        }
        if progress != self.progress.0 {
            self.progress = (progress.into(), Instant::now());
        }
        match self.progress.1.elapsed() {
            time if undoes && time > IDLE.1 => Err(format!("after an hour, {progress}")),
            time => Ok((undoes && time > IDLE.0).then(|| format!("{progress:.500}"))),
        }
    }

    pub(crate) fn advance(
        &mut self,
        service: &Service,
        s: &ClusterStatus,
        job: &mut Job,
        action: &Action,
    ) -> Result<(), Trouble> {
        match action {
            Action::Open => open(service, s, job)?,
            Action::Decide => role::decide(&service.status()?, job)?,
            Action::Change(requests, goal) => self.change(service, s, requests, goal.as_ref())?,
            Action::Run(script) => self.run(service, s, job, *script)?,
            Action::Restart => self.restart(s, job)?,
            Action::Remember => {
                let mut role = role_of(job)?.clone();
                role.group_id = role.group(s).map(|group| group.id.clone());
                stored::remember(service, &role)?;
            }
            Action::RememberFormer => {
                job.former.iter().try_for_each(|role| stored::remember(service, role))?
            }
            Action::Forget => stored::forget(service, role_of(job)?)?,
            Action::DeleteGroup => self.delete_group(service, s, role_of(job)?)?,
            Action::Return(homes) => self.move_groups(service, s, homes)?,
            Action::Outages => update::report_outages(&source::story(service)?, job),
            Action::Instruct { group, node, instruction } => {
                self.instruct(service, s, (group, node), *instruction)?;
            }
            Action::Withdraw { group, node } => Keeper::find(s, group, node)?.withdraw(service)?,
            Action::Choose { group, node } => {
                let choice = Request::GroupChoose { group: group.clone(), keep: node.clone() };
                let refusal = service.ask(&choice).err();
                self.wait(refusal.map_or(Ok(()), |e| Err(Delay::Waiting(e.to_string()))))?;
            }
            Action::RememberConversion(key) => stored::remember_conversion(service, key, job)?,
            Action::SetVersion(version) => job.role = Some(role_of(job)?.with_version(*version)?),
            Action::Expect(group) => {
                job.summary.iter_mut().for_each(|s| s.groups.retain(|g| g != group))
            }
            Action::Rehearse(occasion) => self.rehearse(service, s, occasion, job)?,
            Action::Halt(names) => self.halt(service, s, names)?,
            Action::Configure(requests) => configure(service, s, requests)?,
            Action::CompareVersions => versions::compare(s, &stored::roles(service)?, job),
            Action::Drill(stage) => self.trial.advance(service, s, job, stage)?,
            Action::Fail(why) => return Err(why.clone().into()),
            Action::Say(line) => job.say(line),
            Action::Commit => {}
        }
        Ok(())
    }

    fn change(
        &mut self,
        service: &Service,
        s: &ClusterStatus,
        requests: &[Request],
        goal: Option<&Goal>,
    ) -> Result<(), Trouble> {
        let status_is_older = self.asked < requests.len();
        for request in requests.iter().skip(self.asked) {
            match ask(service, request) {
                Err(Trouble::NotYet(why)) => self.wait(Err(Delay::Waiting(why)))?,
                answer => answer?,
            }
            self.asked += 1;
        }
        match goal {
            Some(_) if status_is_older => Err(Trouble::NotYet(String::new())),
            Some(goal) => self.wait(goal.check(s)),
            None => Ok(()),
        }
    }

    fn halt(
        &mut self,
        service: &Service,
        s: &ClusterStatus,
        names: &[String],
    ) -> Result<(), Trouble> {
        let all = || names.iter().filter_map(|name| s.resources.iter().find(|r| r.name == *name));
        let requests =
            Vec::from_iter(all().map(|r| Request::ResourceOffline { resource: r.name.clone() }));
        let status_is_older = self.asked < requests.len();
        self.change(service, s, &requests, None)?;
        if status_is_older {
            return Err(Trouble::NotYet(String::new()));
        }
        self.wait(all().try_for_each(|r| goal::stopped(s, r)))
    }

    fn instruct(
        &mut self,
        service: &Service,
        s: &ClusterStatus,
        (group, node): (&String, &String),
        instruction: Instruction,
    ) -> Result<(), Trouble> {
        let request =
            Request::GroupInstruct { group: group.clone(), node: node.clone(), instruction };
        self.change(service, s, &[request], None)?;
        let outcome = Keeper::find(s, group, node)?.outcome(service)?;
        self.wait(outcome)
    }

    fn rehearse(
        &mut self,
        service: &Service,
        s: &ClusterStatus,
        occasion: &Occasion,
        job: &mut Job,
    ) -> Result<(), Trouble> {
        let all = occasion.rehearsals(s);
        let mut requests =
            Vec::from_iter(all.iter().map(|r| Request::GroupRehearse { group: r.group.clone() }));
        requests.dedup();
        let status_is_older = self.asked < requests.len();
        self.change(service, s, &requests, None)?;
        let may_answer =
            self.began.elapsed() < TIMEOUT && all.iter().all(|r| !s.unrehearsed.contains(&r.node));
        let is_copying = all.iter().any(|r| !copying(s, &r.group, self.began).is_empty());
        if status_is_older || is_copying || may_answer && all.iter().any(|r| r.is_pending) {
            return Err(Trouble::NotYet("the nodes rehearse a failover".into()));
        }
        Ok(occasion.conclude(s, job)?)
    }

    fn wait(&mut self, reached: Result<(), Delay>) -> Result<(), Trouble> {
        reached.map_err(|delay| match delay {
            Delay::Working(what) => {
                self.worked = Instant::now();
                Trouble::NotYet(what)
            }
            Delay::Waiting(what) if self.worked.elapsed() < TIMEOUT => Trouble::NotYet(what),
            Delay::Waiting(what) => format!("after {} s, {what}", TIMEOUT.as_secs()).into(),
            Delay::Failed(why) => why.into(),
        })
    }

    fn run(
        &mut self,
        service: &Service,
        s: &ClusterStatus,
        job: &mut Job,
        script: Script,
    ) -> Result<(), Trouble> {
        let is_repeated =
            job.failure.is_some() || job.steps.front().is_some_and(|step| step.duty.is_some());
        if machine::has_rebooted(job) && !is_repeated {
            return Err(Trouble::Failed("the machine has rebooted meanwhile".into()));
        }
        if !self.process.has_begun() {
            let environment = machine::set_up(script, job, s, &stored::roles(service)?)?;
            self.process.start(&script.text(job), &environment)?;
        }
        let output = match self.process.outcome(script.may_be_killed()) {
            // Its lines are not for people.
            Err(Trouble::NotYet(_)) if script.prints_facts() => Err(Trouble::NotYet(String::new())),
            outcome => outcome,
        }?;
        if script.prints_facts() {
            job.facts.insert(s.node.clone(), machine::facts(job.role.as_ref(), &output));
        }
        machine::remarks(&output).for_each(|line| job.say(line));
        Ok(())
    }

    /// Both kinds of restart end this program, which afterwards finds nothing to do.
    fn restart(&mut self, s: &ClusterStatus, job: &mut Job) -> Result<(), Trouble> {
        if machine::has_rebooted(job) {
            job.say("   the machine has rebooted");
            return Ok(());
        }
        let Some(command) = machine::restart_command(job) else { return Ok(()) };
        if !self.process.has_begun() {
            // Much may have happened during the installation.
            if s.nodes.iter().any(|n| n.name == s.node && n.state == NodeState::Up) {
                return Err(format!(
                    "node '{}' was resumed meanwhile, so it is not restarted",
                    s.node
                )
                .into());
            }
            self.wait(goal::can_spare(s, &s.node))?;
            self.process.start(command, &BTreeMap::new())?;
        }
        self.process.outcome(false)?;
        Err(if self.began.elapsed() < update::reboot_timeout(job) {
            Trouble::NotYet(command.into())
        } else {
            format!("'{command}' has had no effect").into()
        })
    }

    fn delete_group(
        &mut self,
        service: &Service,
        s: &ClusterStatus,
        role: &Instance,
    ) -> Result<(), Trouble> {
        let groups = role.groups(s);
        if groups.is_empty() {
            return Ok(());
        }
        let offline: Vec<_> =
            groups.iter().map(|&group| Request::GroupOffline { group: group.clone() }).collect();
        for &group in &groups {
            self.change(service, s, &offline, Some(&Goal::Offline(group.clone())))?;
        }
        let all = || groups.iter().flat_map(|group| goal::resources(s, group));
        self.wait(all().try_for_each(goal::deletable))?;
        let names = || all().map(|r| r.name.clone());
        let detached = names().map(|resource| role::set(&resource, "depends_on", ""));
        let deleted = names().map(|resource| Request::ResourceDelete { resource, force: false });
        let last = groups.iter().map(|&group| Request::GroupDelete { group: group.clone() });
        ask(service, &role::together(detached.chain(deleted).chain(last).collect(), false))
    }

    fn move_groups(
        &mut self,
        service: &Service,
        s: &ClusterStatus,
        homes: &BTreeMap<String, String>,
    ) -> Result<(), Trouble> {
        self.wait(goal::all_run(s))?;
        let owners: BTreeMap<_, _> = goal::wanted(s).map(|g| (&g.name, &g.owner)).collect();
        let mut rest = homes.iter().enumerate().skip(self.asked);
        let away =
            rest.find(|(_, (g, home))| owners.get(g).is_some_and(|o| o.as_ref() != Some(home)));
        let Some((index, (group, home))) = away else { return Ok(()) };
        let to = Some(home.clone());
        ask(service, &Request::GroupMove { group: group.clone(), to, force: false })?;
        (self.asked, self.worked) = (index + 1, Instant::now());
        Err(Trouble::NotYet(format!("group '{group}' moves to {home}")))
    }
}

fn open(service: &Service, s: &ClusterStatus, job: &mut Job) -> Result<(), Trouble> {
    match job.asked.order.clone() {
        Order::NodeUpdate(order) => {
            update::open(&service.status()?, &source::story(service)?, &order, job)?
        }
        Order::GroupRestart { group } => replicas::restart(s, &group, job)?,
        Order::GroupRestore { group, restore } => {
            replicas::restore::open(s, (&group, &restore), job)?
        }
        Order::GroupUpgrade { group, upgrade } => {
            replicas::upgrade::open(service, s, (&group, upgrade), job)?
        }
        Order::NodeLeave { node } => {
            departure::open(&service.status()?, &stored::roles(service)?, &node, job)?;
        }
        Order::Drill(order) => trial::open(service, &order, job)?,
        Order::RoleCreate(new) => {
            let file = role::file::find(&new.role)?;
            role::create::open(s, &stored::roles(service)?, file, &new, job)?;
        }
        Order::RoleCheck { group, .. } => {
            role::check::open(&service.status()?, &stored::roles(service)?, &group, job)?;
        }
        Order::RoleRemove(removal) => {
            role::remove::open(&service.status()?, &stored::roles(service)?, &removal, job)?;
        }
        Order::RoleAdd { group, .. } | Order::RoleSet { group, .. } => {
            role::change::open(&service.status()?, &stored::roles(service)?, &group, job)?;
        }
    }
    Ok(())
}

pub(crate) fn role_of(job: &Job) -> Result<&Instance, String> {
    job.role.as_ref().ok_or_else(|| "the job has no role".into())
}

fn configure(service: &Service, s: &ClusterStatus, requests: &[Request]) -> Result<(), Trouble> {
    let mut present = BTreeSet::from_iter(s.resources.iter().map(|r| &r.name));
    let mut open = Vec::new();
    let has_group = |name: &String| s.groups.iter().any(|group| group.name == *name);
    for request in requests {
        let is_open = match request {
            Request::GroupCreate { group, .. } => !has_group(group),
            Request::GroupDelete { group } => has_group(group),
            Request::ResourceCreate { resource, .. } => present.insert(resource),
            Request::ResourceSet { resource, .. } => present.contains(resource),
            Request::ResourceDelete { resource, .. } => present.remove(resource),
            _ => true,
        };
        if is_open {
            open.push(request.clone());
        }
    }
    if open.is_empty() { Ok(()) } else { ask(service, &role::together(open, false)) }
}

/// Names are checked before a job changes anything, so what exists is from a former attempt.
fn ask(service: &Service, request: &Request) -> Result<(), Trouble> {
    match service.ask(request) {
        Ok(Reply::Mistakes { mistakes }) => {
            let wrong = mistakes.into_iter().find(|m| m.error.kind != ErrorKind::Exists);
            wrong.map_or(Ok(()), |m| Err(ClientError::Refused(m.error).into()))
        }
        Err(ClientError::Refused(e)) if e.kind == ErrorKind::Exists => Ok(()),
        answer => Ok(answer.map(drop)?),
    }
}
