//! The resource manager of one node: reconciles the locally running resources with the state that
//! the database wants for this instance.
//!
//! It brings the groups that this instance owns online in dependency order, and offline in reverse.
//! A failed resource is restarted; if that does not help, its group moves. A moving group is
//! released once none of its resources runs. The manager starts nothing without authority (P6), and
//! immediately terminates anything that it does not own. The core drives it, and it reaches
//! monitors and the locker only through outputs. Holding or terminating everything at lease end is the
//! guard's job, not this module's.
//!
//! ```text
//!            Online           Done             Offline           Done
//! Offline ----------> Starting ----> Online -----------> Stopping ----> Offline
//!    ^                  |  ^           | |                  | late or failed
//!    |                  |  | Restore   | | monitor died     v
//!    |                  |  +---- Lost <+-+             Terminating ---> Offline
//!    | restart          v Failed, late |                    ^
//!    +------- Failed <--|------------- Broken --------------+ (failed: to Failed)
//! ```

mod aftermath;
mod concerns;
mod copies;
mod desired;
mod forget;
pub mod hold;
mod load;
mod local;
mod maintenance;
mod monitors;
mod needs;
mod owners;
pub mod prepare;
mod reconcile;
mod retry;
mod sole;
#[cfg(test)]
mod tests;
mod waits;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use wolfpack_admin::instances::definition;
use wolfpack_database::instances::{counterpart, node_of_instance};
use wolfpack_database::{Change, Database};
use wolfpack_kinds::properties::{outside, resolved};
use wolfpack_kinds::schema::TypeSchema;
use wolfpack_types::event::{Cause, Event, EventKind, Severity};
use wolfpack_types::hold::{HoldCommand, HoldEvent};
use wolfpack_types::monitor::{MonitorCommand, MonitorEvent, ResourceSpec};
use wolfpack_types::objects::{Group, GroupState, Wanted};
use wolfpack_types::policy::RestartAction;
use wolfpack_types::resource_type::Origin;
use wolfpack_types::update::Update;
use wolfpack_types::{GroupId, Instant, NodeId, NodeInc, ResourceId, Rules, Seq};

use crate::failover::Nodes;
use crate::random::Random;
pub use aftermath::asks_for_a_copy;
use local::{Local, Phase};
use monitors::MonitorOwner;

/// A proposal that has had no effect for this long is made again: it may have been lost with a
/// leader.
const REPEAT: Duration = Duration::from_secs(2);
/// The monitor enforces the pending timeout; this much later the manager stops to wait for it.
const BACKSTOP: Duration = Duration::from_secs(5);
/// Terminate has no pending timeout of its own: after this it is asked for again.
const TERMINATE: Duration = Duration::from_secs(30);
/// Pause after the first attempt to terminate what could not be terminated; each later one is twice as
/// long, up to sixteen times.
const TERMINATE_AGAIN: Duration = Duration::from_secs(1);
/// That it still cannot be terminated is said again after so long.
const SAY_AGAIN: Duration = Duration::from_mins(10);
/// No answer is awaited; real calls count from one.
const NO_CALL: u64 = 0;

/// Where there are many resources, a look at all of them serves what came in a while: so long for each. Else
/// a thousand that start would be looked at a thousand times.
const LOOK_PER_RESOURCE: Duration = Duration::from_micros(10);
/// So few are looked at at once.
const FEW: usize = 100;

/// How long what has become of single resources may wait for a look at all of so many.
pub fn look_after(resources: usize) -> Duration {
    if resources > FEW {
        LOOK_PER_RESOURCE * u32::try_from(resources).unwrap_or(u32::MAX)
    } else {
        Duration::ZERO
    }
}

/// What the manager may look at while it handles an input.
#[derive(Clone, Copy, Debug)]
pub struct Here<'a> {
    pub database: &'a Database,
    /// Members of the installed view.
    pub up: &'a BTreeSet<NodeId>,
    /// Those that want to leave.
    pub leaving: &'a BTreeSet<NodeId>,
    /// Wall clock, milliseconds since 1970: the failover threshold counts over hours and nodes.
    pub wall_ms: u64,
    pub rules: &'a Rules,
    /// The lease rests on long grants (H9).
    pub long_lease: bool,
    /// Only resources speak against a short lease.
    pub could_be_short: bool,
}

impl<'a> Here<'a> {
    /// The nodes as they can take groups now.
    fn nodes(&self) -> Nodes<'a> {
        Nodes::new(self.database, self.up, self.leaving, self.wall_ms)
    }
}

/// One thing that happened.
#[derive(Clone, Copy, Debug)]
pub enum ResourceInput<'a> {
    /// Updates were applied, or the database was replaced.
    Database(&'a [Change]),
    Monitor(&'a MonitorEvent),
    Deadline,
    /// Gained or lost: an established view with me, and its lease.
    Authority(bool),
    /// A new view is installed: addresses are announced again and states are told again, since
    /// new members know none.
    View,
    /// A path or an interface works again: addresses are announced again.
    NetworkBack,
    /// This service is to leave cleanly: hand over every group.
    Leave,
    Hold(&'a HoldEvent),
    /// Everything that is held is to be killed (H5).
    EndHold,
}

impl ResourceInput<'_> {
    /// Good news of single resources.
    fn can_wait(&self) -> bool {
        match self {
            Self::Monitor(event) => {
                matches!(
                    event,
                    MonitorEvent::Done { outcome: Ok(()), .. } | MonitorEvent::Load { .. }
                )
            }
            Self::Database(changes) => {
                !changes.is_empty() && changes.iter().all(Change::is_of_a_resource)
            }
            _ => false,
        }
    }
}

/// One thing to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResourceOutput {
    Monitor {
        monitor: u32,
        command: MonitorCommand,
    },
    /// To the locker.
    Propose(Update),
    /// To the guard.
    Hold(HoldCommand),
    /// Only the end of this node's lease lets a group go on, for this reason.
    GiveUp(String),
    Event(Event),
}

/// A release that was proposed: from then on nothing of this ownership may start.
#[derive(Clone, Copy, Debug)]
struct Offer {
    since: Seq,
    again: Instant,
}

/// The resource manager. One input, drain [`Self::poll_output`], next input.
#[derive(Debug)]
pub struct ResourceManager {
    me: NodeInc,
    random: Random,
    last_call: u64,
    authority: bool,
    leaving: bool,
    /// The guard has ended everything: this instance starts nothing any more.
    ended: bool,
    hold: Option<hold::Hold>,
    /// Something runs, or is to run, that needs a long lease.
    needs_long: bool,
    /// What was last proposed about the wait for each group, and when that may be repeated.
    recorded: BTreeMap<GroupId, (Instant, wolfpack_types::tree::Transaction)>,
    /// Monitors that have died and do not run again yet.
    monitors_down: BTreeSet<u32>,
    /// Whose the monitors beside the default one are.
    owners: BTreeMap<u32, MonitorOwner>,
    /// Every resource of the groups that I own, and what still runs of others.
    locals: BTreeMap<ResourceId, Local>,
    offers: BTreeMap<GroupId, Offer>,
    preparations: BTreeMap<GroupId, prepare::Preparation>,
    /// Of the groups that have failed here and have not run steadily since.
    retries: BTreeMap<GroupId, retry::Retries>,
    /// Of the groups that I own and that have mirrored disks or need instances.
    copies: BTreeMap<GroupId, copies::Copies>,
    /// Groups whose move to a possible owner was proposed, and when that may be repeated.
    sent_on: BTreeMap<GroupId, Instant>,
    /// Instances that are drained, and groups whose instance does not run.
    unserved: BTreeSet<GroupId>,
    /// States of groups as told last.
    groups: BTreeMap<GroupId, GroupState>,
    output: VecDeque<ResourceOutput>,
    deadline: Option<Instant>,
    /// When the look is due that some news wait for.
    look: Option<Instant>,
}

impl ResourceManager {
    /// A new instance owns nothing and runs nothing. `seed` is for random placement.
    pub const fn new(me: NodeInc, seed: u64) -> Self {
        Self {
            me,
            random: Random::new(seed),
            last_call: 0,
            authority: false,
            leaving: false,
            ended: false,
            hold: None,
            needs_long: false,
            recorded: BTreeMap::new(),
            monitors_down: BTreeSet::new(),
            owners: BTreeMap::new(),
            locals: BTreeMap::new(),
            offers: BTreeMap::new(),
            preparations: BTreeMap::new(),
            retries: BTreeMap::new(),
            copies: BTreeMap::new(),
            sent_on: BTreeMap::new(),
            unserved: BTreeSet::new(),
            groups: BTreeMap::new(),
            output: VecDeque::new(),
            deadline: None,
            look: None,
        }
    }

    /// One input. Call with [`ResourceInput::Deadline`] when [`Self::next_deadline`] has come.
    pub fn handle(&mut self, now: Instant, here: &Here<'_>, input: ResourceInput<'_>) {
        let wait = look_after(self.locals.len());
        if !wait.is_zero() && input.can_wait() {
            match input {
                ResourceInput::Monitor(event) => self.on_monitor(now, here, event),
                ResourceInput::Database(changes) => {
                    changes.iter().for_each(|change| self.on_change(now, here, change));
                }
                _ => {}
            }
            let look = *self.look.get_or_insert(now + wait);
            self.deadline = Some(self.deadline.map_or(look, |at| at.min(look)));
            return;
        }
        self.look = None;
        self.sync(here.database);
        match input {
            ResourceInput::Database(changes) => {
                for change in changes {
                    self.on_change(now, here, change);
                }
            }
            ResourceInput::Monitor(event) => self.on_monitor(now, here, event),
            ResourceInput::Deadline => {}
            ResourceInput::Authority(authority) => self.authority = authority,
            // The thaw does this.
            ResourceInput::View if self.hold.is_some() => {}
            ResourceInput::View => self.on_view(here),
            ResourceInput::NetworkBack => self.announce(here),
            ResourceInput::Leave => self.leaving = true,
            ResourceInput::Hold(event) => self.on_hold(now, here, event),
            ResourceInput::EndHold => self.end_hold(now),
        }
        if self.tend_hold(now, here) {
            return;
        }
        self.check_ignored(now, here);
        self.leave_silent_disks(now, here);
        self.expire(now, here);
        self.reconcile(now, here);
        self.check_invariants();
    }

    /// The next output.
    pub fn poll_output(&mut self) -> Option<ResourceOutput> {
        self.output.pop_front()
    }

    /// When to call again at the latest.
    pub const fn next_deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Nothing is online or pending here.
    pub fn idle(&self) -> bool {
        self.locals.values().all(|l| l.phase.is_down())
    }

    /// Nothing runs here and no group waits for this instance any more: time to leave. Who `leads` is
    /// waited for until it has given those groups away for which there is a place.
    pub fn handed_over(&self, database: &Database, leads: bool) -> bool {
        let goes = |g: &Group| !g.released && !self.has_strays(database, g.id);
        let waits = |g: &Group| goes(g) || leads && g.moving.is_some();
        self.idle() && !database.groups().values().any(|g| g.owner == Some(self.me) && waits(g))
    }

    /// A former instance of this node may have left something of the group running that only a start here finds:
    /// the group stays until then.
    fn has_strays(&self, database: &Database, group: GroupId) -> bool {
        let found = |id| self.locals.get(&id).is_some_and(|l| l.worked.is_some());
        database.strays(group).any(|id| !found(id))
    }

    /// This instance has offered to release the group: it starts nothing of it any more, even if it
    /// does not learn that the release is committed.
    pub fn offered(&self, group: GroupId) -> bool {
        self.offers.contains_key(&group)
    }

    /// Something of the group runs here, or may.
    #[cfg(test)]
    pub fn holds(&self, group: GroupId) -> bool {
        self.locals.values().any(|l| l.group == group && !l.phase.is_down())
    }

    /// Every resource of an owned group has its local; what is neither owned nor running is
    /// forgotten.
    fn sync(&mut self, database: &Database) {
        let me = self.me;
        self.forget_deleted(database);
        self.locals.retain(|id, local| {
            let mine = database.resources().get(id).is_some_and(|r| database.owns(me, r.group));
            mine || !local.phase.is_down()
        });
        // The failure of a neighbour that misses a stopped unit must not start that unit on another node.
        let stopped = database.resources().values().filter(|r| database.stays_stopped(r));
        let stopped = BTreeSet::from_iter(stopped.map(|r| r.group));
        for resource in database.resources().values().filter(|r| database.owns(me, r.group)) {
            let group = database.groups().get(&resource.group);
            let maintenance = group.is_some_and(|g| database.in_maintenance(g))
                || stopped.contains(&resource.group) && !resource.is_stopped_on_request();
            let runs = runs(self.groups.get(&resource.group));
            let leaves = || forget::leaves(database, resource);
            let new = || Local { trial: runs, leaves: leaves(), ..Local::new(resource) };
            let local = self.locals.entry(resource.id).or_insert_with(new);
            local.take_policy(resource, maintenance);
        }
        self.offers.retain(|group, offer| {
            database.owns(me, *group)
                && database.groups().get(group).is_some_and(|g| g.owned_since == offer.since)
        });
        self.groups.retain(|group, _| database.owns(me, *group));
    }

    fn on_change(&mut self, now: Instant, here: &Here<'_>, change: &Change) {
        match change {
            Change::OwnerChanged { group, to, .. } if *to == self.me => {
                let Some(group) = here.database.groups().get(group) else { return };
                let proven =
                    stop_is_proven(here.database, &group.because) && group.wanted == Wanted::Online;
                // What was moved by command, or on its way before the maintenance, starts here.
                let asked = !group.because.is_failure();
                for local in self.locals.values_mut().filter(|l| l.group == group.id) {
                    local.asked = asked;
                    local.probe = !proven;
                    local.told = None;
                }
            }
            Change::Retry(id) | Change::NextAttempt(id) => self.on_retry(now, here, *id),
            Change::FailRequested(id) => {
                let why = "an administrator requested it";
                match self.locals.get(id).filter(|l| l.phase == Phase::Online) {
                    Some(l) if l.maintenance => self.ignore(now, *id, why),
                    // A restart here would wait for the same disk.
                    Some(l) if l.has_silent_disk(here.database, *id) => {
                        self.give_up(now, here, *id, why.into());
                    }
                    Some(_) => self.fail(now, here, *id, why.into()),
                    None => {}
                }
            }
            Change::OwnerChanged { .. }
            | Change::ClusterCreated
            | Change::ClusterChanged
            | Change::QuorumChanged
            | Change::NodeChanged(_)
            | Change::Readdressed(_)
            | Change::GroupChanged(_)
            | Change::MoveStarted { .. }
            | Change::Preempted(_)
            | Change::LoadChanged(_) => {}
            Change::ResourceChanged(id) => self.renew(here, *id),
            Change::Tree(change) => self.on_tree(change),
        }
    }

    fn on_view(&mut self, here: &Here<'_>) {
        for local in self.locals.values_mut() {
            local.told = None;
            local.load = None;
        }
        self.announce(here);
    }

    fn announce(&mut self, here: &Here<'_>) {
        for (id, local) in &self.locals {
            // Switches and neighbours may have learned otherwise while the network was split.
            let schema = here.database.schema(local.kind);
            if matches!(local.phase, Phase::Online) && schema.is_some_and(TypeSchema::is_announced)
            {
                let command = MonitorCommand::Announce { resource: *id };
                let monitor = local.monitor;
                self.output.push_back(ResourceOutput::Monitor { monitor, command });
            }
        }
    }

    fn on_monitor(&mut self, now: Instant, here: &Here<'_>, event: &MonitorEvent) {
        match event {
            MonitorEvent::Hello { .. } => {}
            MonitorEvent::Controlled { request, outcome } => self.on_prepared(*request, outcome),
            MonitorEvent::Done { call, resource, outcome } => {
                self.on_done(now, here, *call, *resource, outcome);
            }
            MonitorEvent::Unfit { call, resource, why } => {
                if let Some(local) = self.locals.get_mut(resource).filter(|l| l.starts_by(*call)) {
                    local.unfit = true;
                    self.unblock(*resource);
                    self.give_up(now, here, *resource, format!("it cannot run here: {why}"));
                }
            }
            MonitorEvent::Blocked { call, resource, by, why } => {
                if self.locals.get(resource).is_some_and(|l| l.starts_by(*call)) {
                    self.on_blocked(now, here, *resource, *by, why);
                }
            }
            MonitorEvent::Failed { resource, why } | MonitorEvent::Stopped { resource, why } => {
                let stopped = matches!(event, MonitorEvent::Stopped { .. });
                match self.locals.get(resource).filter(|l| matches!(l.phase, Phase::Online)) {
                    Some(l) if l.maintenance => self.ignore(now, *resource, why),
                    Some(l) if stopped && l.restart_action != RestartAction::None => {
                        self.set(*resource, Phase::Broken, format!("{why}; no failure is counted"));
                    }
                    Some(_) => self.fail(now, here, *resource, why.clone()),
                    None => {}
                }
            }
            MonitorEvent::Crashed { monitor, blame, how } => {
                self.on_crash(now, here, *monitor, blame.as_ref(), how);
            }
            MonitorEvent::Load { resource, load } => self.on_load(now, *resource, *load),
            MonitorEvent::Remark { resource, trouble, text } => {
                self.on_remark(*resource, *trouble, text);
            }
            MonitorEvent::Retired(never) => match *never {},
            MonitorEvent::Concerns { resource, all } => self.on_concerns(*resource, all),
            MonitorEvent::Adopted { resource, properties } => {
                self.on_adopted(here, *resource, properties)
            }
            MonitorEvent::NotHeld { resource } => {
                self.locals
                    .entry(*resource)
                    .and_modify(|l| (l.is_not_held, l.needs_long) = (true, true));
            }
            MonitorEvent::Restarted { monitor } => self.on_restarted(now, *monitor),
            MonitorEvent::Hung { monitor, blame, ms, evidence } => {
                self.on_hang(*monitor, blame, *ms, evidence);
            }
            MonitorEvent::Terminated { left, .. } => {
                self.ended = true;
                if left.is_empty() {
                    for local in self.locals.values_mut() {
                        local.phase = Phase::Offline;
                    }
                }
            }
        }
    }

    fn on_done(
        &mut self,
        now: Instant,
        here: &Here<'_>,
        call: u64,
        id: ResourceId,
        outcome: &Result<(), String>,
    ) {
        if self.locals.get(&id).and_then(|l| l.ignored).is_some_and(|i| i.awaits(call)) {
            return self.on_checked(now, here, id, outcome);
        }
        // Answers to calls that were overtaken are no news.
        let awaited = |l: &&Local| call != NO_CALL && l.phase.call() == Some(call);
        if self.locals.get(&id).is_some_and(|l| l.starts_by(call)) {
            self.unblock(id);
        }
        let Some(local) = self.locals.get(&id).filter(awaited) else { return };
        match (local.phase.clone(), outcome) {
            (Phase::Starting { .. }, Ok(())) => {
                self.set(id, Phase::Online, String::new());
                if let Some(local) = self.locals.get_mut(&id) {
                    (local.trial, local.worked) = (false, Some(local.given.clone()));
                    local.online_at = Some(now);
                    local.start_took =
                        local.start_began.take().map(|began| now - began).or(local.start_took);
                }
                // They may have changed while it started.
                self.renew(here, id);
            }
            (Phase::Starting { .. }, Err(why)) => {
                let why = format!("it failed to come online: {why}");
                let why = local.concerns.iter().fold(why, |why, c| why + "; " + &c.what);
                // Restarts help against a crash. What cannot even be restarted here is better
                // tried elsewhere, where there is an elsewhere.
                let again =
                    !local.failures.is_empty() && local.restart_action == RestartAction::Failover;
                if again && self.elsewhere(here, local) {
                    self.give_up(now, here, id, why);
                } else {
                    self.fail(now, here, id, why);
                }
            }
            (Phase::Stopping { .. }, Ok(())) => self.set(id, Phase::Offline, String::new()),
            (Phase::Stopping { .. }, Err(why)) => {
                self.terminate(now, id, false, format!("it failed to go offline: {why}"));
            }
            (Phase::Terminating { failed: true, .. }, Ok(())) => {
                let restart_at = local.restarts_after().map(|after| now + after);
                let why = local.why.clone();
                self.set(id, Phase::Failed { restart_at }, why);
            }
            (Phase::Terminating { failed: false, .. }, Ok(())) => {
                self.set(id, Phase::Offline, String::new());
            }
            (Phase::Terminating { .. }, Err(why)) => self.not_ended(now, here, id, why),
            _ => {}
        }
    }

    /// A failure of something that ran or was starting: restart it, or give up.
    fn fail(&mut self, now: Instant, here: &Here<'_>, id: ResourceId, why: String) {
        let Some(local) = self.locals.get_mut(&id) else { return };
        if local.maintenance {
            return self.fail_for_now(id, why);
        }
        if local.count_failure(now) || local.restart_action == RestartAction::None {
            self.give_up(now, here, id, why);
            return;
        }
        let name = local.name.clone();
        let count = local.failures.len();
        let of = local.restart_threshold;
        let delay = local.restart_delay;
        self.set(id, Phase::Broken, why);
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let text =
            format!("resource '{name}' restarts in {} ms ({count} of {of})", delay.as_millis());
        let kind = EventKind::ResourceRestart { resource: id, name, count };
        self.event(kind, Severity::Warning, text);
    }

    /// Beyond its restarts: the group moves or fails. Reconcile proposes it.
    fn give_up(&mut self, now: Instant, here: &Here<'_>, id: ResourceId, why: String) {
        let dispensable = self.is_dispensable(here, id);
        let Some(local) = self.locals.get_mut(&id) else { return };
        if local.maintenance {
            return self.fail_for_now(id, why);
        }
        if local.restart_action != RestartAction::Failover || dispensable || local.trial {
            return self.rest(now, here, id, why);
        }
        local.exhausted = true;
        local.escalate_at = now;
        let name = &local.name;
        let node = here.database.node_name(self.me.node);
        let text = if local.blocked.is_some() {
            format!("resource '{name}' waits for its surroundings on node '{node}': {why}")
        } else if local.has_no_restarts_left() {
            format!("resource '{name}' failed beyond its restart threshold on node '{node}'")
        } else {
            format!(
                "resource '{name}' cannot be brought online on node '{node}', and is not restarted there"
            )
        };
        self.set(id, Phase::Broken, why);
        self.state_event(id, Severity::Error, text);
    }

    fn next_call(&mut self) -> u64 {
        self.last_call += 1;
        self.last_call
    }

    fn terminate(&mut self, now: Instant, id: ResourceId, failed: bool, why: String) {
        let call = self.next_call();
        let command = MonitorCommand::Terminate { call, resource: id };
        self.command(id, command);
        self.set(id, Phase::Terminating { call, by: now + TERMINATE, failed }, why);
    }

    /// Enters a phase; says so if that is another state to the outside.
    fn set(&mut self, id: ResourceId, phase: Phase, why: String) {
        let Some(local) = self.locals.get_mut(&id) else { return };
        let before = local.state();
        // A blocked resource is started every second: only the first failure and the end are said.
        let quiet =
            local.is_probing() && phase == Phase::Broken && (local.exhausted || local.resting);
        if phase != Phase::Online {
            local.ignored = None;
            local.load = None;
        }
        if !matches!(phase, Phase::Terminating { .. }) {
            local.stuck = None;
        }
        if matches!(local.phase, Phase::Starting { .. }) {
            local.start_failed = phase == Phase::Broken;
        }
        local.phase = phase;
        local.why = why;
        local.concerns.clear();
        local.outdated.clear();
        let state = local.state();
        if state == before || quiet || local.is_probing() {
            return;
        }
        let mut text = format!("resource '{}' is {state}", local.name);
        if !local.why.is_empty() {
            text.push_str(": ");
            text.push_str(&local.why);
        }
        let severity = if matches!(local.phase, Phase::Broken | Phase::Failed { .. }) {
            Severity::Warning
        } else {
            Severity::Info
        };
        let name = local.name.clone();
        self.event(
            EventKind::ResourceState { resource: id, name, state, entered: Some(true) },
            severity,
            text,
        );
    }

    fn state_event(&mut self, id: ResourceId, severity: Severity, text: String) {
        let Some(local) = self.locals.get(&id) else { return };
        self.event(
            EventKind::ResourceState {
                resource: id,
                name: local.name.clone(),
                state: local.state(),
                entered: Some(false),
            },
            severity,
            text,
        );
    }

    fn event(&mut self, kind: EventKind, severity: Severity, text: String) {
        self.output.push_back(ResourceOutput::Event(Event { kind, severity, text }));
    }

    /// # Panics
    /// If a call number was never given: an answer could then be taken for another's.
    fn check_invariants(&self) {
        for local in self.locals.values() {
            assert!(local.phase.call().is_none_or(|call| call <= self.last_call));
        }
    }
}

/// Whether something of a group is online here, by its state as it was told last.
const fn runs(state: Option<&GroupState>) -> bool {
    matches!(state, Some(GroupState::Online | GroupState::PartialOnline))
}

/// Whether this cause of an ownership proves that the former owner, which alone could use the
/// group's addresses, has stopped: then nothing is probed. An address that failed proves nothing,
/// since a foreign claim to it may be what it failed of.
fn stop_is_proven(database: &Database, because: &Cause) -> bool {
    match because {
        Cause::Created | Cause::NoGoodCopy { .. } => false,
        Cause::ResourceFailed { resource } => {
            database.resource_by_name(resource).is_ok_and(|r| !database.has_address(r))
        }
        Cause::Administrator
        | Cause::OwnerLost { .. }
        | Cause::OwnerProvenDead { .. }
        | Cause::OwnerLeft { .. }
        | Cause::OwnerRestarted { .. }
        | Cause::Failback { .. }
        | Cause::NetworkLost { .. }
        | Cause::MadeRoom { .. }
        | Cause::NoInstance { .. }
        | Cause::Standby { .. }
        | Cause::Room { .. } => true,
    }
}

/// What a monitor is to know of a resource; `online` says what of its dependencies is there.
fn spec(
    database: &Database,
    id: ResourceId,
    online: impl Fn(ResourceId) -> bool,
) -> Option<ResourceSpec> {
    let resource = database.resources().get(&id)?;
    let schema = database.schema(resource.kind)?;
    let mut properties = outside::without(&resource.properties).into_owned();
    if schema.traits.takes_addresses {
        let there = resource.depends_on.iter().filter(|id| online(**id));
        let all = there.filter_map(|id| database.resources().get(id));
        let addresses = all.filter_map(|r| database.address_of(r).map(String::as_str));
        resolved::add_addresses(&mut properties, addresses);
    }
    if schema.is_built_in() && schema.traits.address.is_some() {
        let kept = database.balancers_on(id).filter(|(_, p)| p.keeps_connections());
        let ports = kept.map(|(_, p)| p.port.to_string()).reduce(|all, port| all + " " + &port);
        properties.extend(ports.map(|ports| (resolved::BALANCED_PORTS.into(), ports)));
    }
    let disk = schema.disk(&properties).and_then(|text| resolved::disk_name(text));
    if let Some(disk) = disk.and_then(|name| database.disk(name)) {
        resolved::add_disk(&mut properties, &disk);
    } else if database.mirror_of(resource).is_some() {
        resolved::add_mirror(&mut properties);
    }
    let group = database.groups().get(&resource.group)?;
    if wolfpack_kinds::health::is_lenient(&properties)
        && matches!(&group.because, Cause::ResourceFailed { resource: name } if *name == resource.name)
    {
        properties.insert(resolved::MOVED.into(), String::new());
    }
    if schema.traits.steers {
        properties.insert(resolved::OWNED_SINCE.into(), group.owned_since.0.to_string());
    }
    let knows_others =
        schema.traits.first_copy.is_some() || matches!(schema.origin, Origin::Agent { .. });
    if let Some(node) = node_of_instance(group)
        && knows_others
    {
        let nodes = database.instance_nodes(database.definition(group).id);
        let names: Vec<_> = nodes.into_iter().map(|node| database.node_name(node)).collect();
        properties.insert(resolved::INSTANCES.into(), names.join(" "));
        properties
            .insert(resolved::DEFINITION.into(), ResourceId(counterpart(id.0, node)).to_string());
    }
    Some(ResourceSpec {
        id,
        name: definition(&resource.name).into(),
        group: definition(&group.name).into(),
        kind: resource.kind,
        properties,
        policy: resource.policy,
        origin: schema.origin.clone(),
        hold: hold::fingerprint(database, resource),
    })
}
