//! Reconciliation: one pass that turns the difference between desired and actual state into
//! commands and proposals.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_database::state_of;
use wolfpack_types::condition::shorten;
use wolfpack_types::event::{Cause, EventKind, Severity};
use wolfpack_types::monitor::{MonitorCommand, OnlineMode};
use wolfpack_types::objects::{Group, GroupState, ResourceState, Wanted};
use wolfpack_types::update::Update;
use wolfpack_types::{Instant, ResourceId};

use super::desired::Desired;
use super::local::{Local, Phase, ReportedState};
use super::prepare::Preparation;
use super::{BACKSTOP, Here, NO_CALL, Offer, REPEAT, ResourceManager, ResourceOutput, spec};
use crate::failover::{AfterFailure, random_for};

impl ResourceManager {
    /// Calls whose time is over. While the monitor is down nobody can answer, or be asked.
    pub(super) fn expire(&mut self, now: Instant, here: &Here<'_>) {
        self.extend();
        let late: Vec<_> = self
            .locals
            .iter()
            .filter(|(_, l)| !self.monitors_down.contains(&l.monitor))
            .filter(|(_, l)| deadline_of(&l.phase).is_some_and(|by| now >= by))
            .map(|(&id, l)| (id, l.phase.clone(), l.why.clone()))
            .collect();
        for (id, phase, why) in late {
            match phase {
                Phase::Starting { .. } => {
                    self.unblock(id);
                    self.fail(now, here, id, "it did not come online in time".into());
                }
                Phase::Stopping { .. } => {
                    self.terminate(now, id, false, "it did not go offline in time".into());
                }
                Phase::Terminating { call, failed, .. } => {
                    if call != NO_CALL {
                        self.not_ended(now, here, id, "it did not stop in time");
                    }
                    if self.locals.contains_key(&id) {
                        self.terminate(now, id, failed, why);
                    }
                }
                _ => {}
            }
        }
    }

    pub(super) fn reconcile(&mut self, now: Instant, here: &Here<'_>) {
        self.mind_preparations(now, here);
        self.mind_needs(here);
        let desired = Desired::new(here.database, self.me, self.locals.keys().copied(), |group| {
            self.may_run(here, group)
        });
        self.settle(here, &desired);
        let to_stop = self.to_stop(here, &desired);
        self.end(now, here, &desired, &to_stop);
        self.mind_copies(now, here);
        self.retry(now, here);
        self.needs_long = false;
        self.start(now, here, &desired, &to_stop);
        self.mind_waits(now, here);
        self.escalate(now, here);
        self.offer(now, here);
        self.tell_groups(here);
        self.tell(now, here);
        self.plan_deadline(now, here);
    }

    /// Whether resources of a group that I own may run at all. Of one that has failed for good all run that
    /// can do so without what has failed.
    pub(super) fn may_run(&self, here: &Here<'_>, group: &Group) -> bool {
        group.wanted == Wanted::Online
            && (group.moving.is_none()
                || self.has_strays(here.database, group.id)
                || self.is_preparing(group.id)
                || self.awaits_guest(here, group))
            && group.preempted.is_none()
            && !group.released
            && !self.leaving
            && !self.offers.contains_key(&group.id)
            && !self.unserved.contains(&group.id)
    }

    /// V4. A guest that is starting may be one that has just migrated here.
    fn awaits_guest(&self, here: &Here<'_>, group: &Group) -> bool {
        let local = here.database.awaited_guest(group).and_then(|guest| self.locals.get(&guest.id));
        local.is_some_and(|l| {
            matches!(l.phase, Phase::Online | Phase::Lost | Phase::Starting { .. })
        })
    }

    /// What is down and not wanted is plainly offline, and its next start is a first one.
    fn settle(&mut self, here: &Here<'_>, desired: &Desired) {
        for id in &desired.order {
            let Some(local) = self.locals.get(id).filter(|l| l.phase.is_down()) else { continue };
            let Some(resource) = here.database.resources().get(id) else { continue };
            let Some(group) = here.database.groups().get(&resource.group) else { continue };
            let unwanted = group.wanted == Wanted::Offline || resource.wanted == Wanted::Offline;
            let going = group.moving.is_some()
                || group.preempted.is_some()
                || group.released
                || self.leaving;
            let forget = matches!(local.phase, Phase::Failed { .. })
                && (unwanted || going)
                && (group.failed.is_none() || resource.wanted == Wanted::Offline);
            if forget {
                self.set(*id, Phase::Offline, String::new());
            }
            if let Some(local) = self.locals.get_mut(id) {
                if forget {
                    local.forgive();
                    local.blocked = None;
                }
                local.probe |= unwanted;
            }
        }
    }

    /// What is not wanted, or lacks what it depends on. Such a resource supports no other one while it is still
    /// online, or the two would wait for each other.
    fn to_stop(&self, here: &Here<'_>, desired: &Desired) -> BTreeSet<ResourceId> {
        let mut all = BTreeSet::new();
        for &id in &desired.order {
            if !desired.online.contains(&id) || self.unsupported(here, id, &all) {
                all.insert(id);
            }
        }
        all
    }

    /// Dependents end first.
    fn end(
        &mut self,
        now: Instant,
        here: &Here<'_>,
        desired: &Desired,
        to_stop: &BTreeSet<ResourceId>,
    ) {
        let in_use = self.instances_in_use(here);
        for &id in desired.order.iter().rev() {
            if !self.monitor_is_up(id) {
                continue;
            }
            let Some(local) = self.locals.get(&id).filter(|l| !l.phase.is_down()) else { continue };
            if desired.foreign.contains(&id) {
                self.end_foreign(now, here, id);
                continue;
            }
            let stop = to_stop.contains(&id);
            let dependents = desired.dependents.get(&id).map_or(&[][..], Vec::as_slice);
            let alone = !dependents.iter().any(|&d| self.needs(here, d, id));
            if !alone || in_use.contains(&local.group) {
                continue;
            }
            match local.phase {
                Phase::Broken => {
                    let why = local.why.clone();
                    self.terminate(now, id, true, why);
                }
                Phase::Online if stop => {
                    let by = now + local.pending_timeout + BACKSTOP;
                    let call = self.next_call();
                    self.command(id, MonitorCommand::Offline { call, resource: id });
                    self.set(id, Phase::Stopping { call, by }, String::new());
                }
                // Not waited for: a start may take minutes, and nobody wants its end.
                Phase::Starting { .. } | Phase::Lost if stop => {
                    self.terminate(now, id, false, String::new());
                }
                _ => {}
            }
        }
    }

    /// Something that is deleted, or (that should never happen) of a group that this instance does not own.
    fn end_foreign(&mut self, now: Instant, here: &Here<'_>, id: ResourceId) {
        let Some(local) = self.locals.get(&id) else { return };
        if matches!(local.phase, Phase::Terminating { .. }) {
            return;
        }
        let name = local.name.clone();
        if !here.database.resources().contains_key(&id) {
            let text = format!("resource '{name}' is deleted: its remaining parts are stopped");
            self.terminate(now, id, false, "it is deleted".into());
            return self.state_event(id, Severity::Info, text);
        }
        let text = format!(
            "resource '{name}' runs here, but another node owns its group: it is stopped \
             immediately"
        );
        self.terminate(now, id, false, "another node owns its group".into());
        self.state_event(id, Severity::Error, text);
    }

    /// Something that it depends on is not there for it. While its monitor restores both, what it
    /// depends on may be on its way.
    fn unsupported(&self, here: &Here<'_>, id: ResourceId, to_stop: &BTreeSet<ResourceId>) -> bool {
        let Some(resource) = here.database.resources().get(&id) else { return true };
        let state = self.locals.get(&id).map(|l| &l.phase);
        // Online, in another monitor, while that of its dependency died: what it depends on starts
        // under it only when it is restored.
        let lost = matches!(state, Some(Phase::Lost | Phase::Online));
        !resource.is_supported(|dependency| {
            self.locals.get(&dependency).is_some_and(|l| match l.phase {
                _ if to_stop.contains(&dependency) => false,
                Phase::Online => true,
                Phase::Lost | Phase::Starting { .. } => lost,
                _ => false,
            })
        })
    }

    /// Whether a resource that is not down needs this one: without it, it would have to end.
    pub(super) fn needs(&self, here: &Here<'_>, dependent: ResourceId, on: ResourceId) -> bool {
        if self.locals.get(&dependent).is_none_or(|l| l.phase.is_down()) {
            return false;
        }
        let online =
            |id| id != on && self.locals.get(&id).is_some_and(|l| l.phase == Phase::Online);
        here.database.resources().get(&dependent).is_none_or(|r| !r.is_supported(online))
    }

    fn is_online(&self, id: ResourceId) -> bool {
        self.locals.get(&id).is_some_and(|l| l.phase == Phase::Online)
    }

    /// Starts what is wanted and whose dependencies are online.
    fn start(
        &mut self,
        now: Instant,
        here: &Here<'_>,
        desired: &Desired,
        to_stop: &BTreeSet<ResourceId>,
    ) {
        if !self.authority || self.ended {
            return;
        }
        self.sent_on.retain(|_, again| now < *again);
        let mine = here.database.groups().values().filter(|g| g.owner == Some(self.me));
        let waits = |g: &&Group| here.database.waits_for(g).is_some();
        let room = self.room_being_made(here);
        let crowded = |g: &&Group| room.is_some_and(|below| g.policy.priority > below);
        let waiting: BTreeSet<_> = mine.filter(|g| waits(g) || crowded(g)).map(|g| g.id).collect();
        for &id in desired.order.iter().filter(|id| !to_stop.contains(id)) {
            let Some(local) = self.locals.get(&id) else { continue };
            let held = self.copies.get(&local.group).is_some_and(|copies| copies.held);
            if held || local.maintenance && !local.asked && local.phase.is_down() {
                continue;
            }
            let mode = match local.phase {
                // What ran before goes on whatever became of the others.
                Phase::Offline
                    if !waiting.contains(&local.group)
                        && (!local.exhausted || local.blocked.is_some()) =>
                {
                    OnlineMode::Start { probe: local.probe }
                }
                Phase::Failed { restart_at: Some(at) } if now >= at => {
                    OnlineMode::Start { probe: local.probe }
                }
                Phase::Lost => OnlineMode::Restore,
                _ => continue,
            };
            let supported = here
                .database
                .resources()
                .get(&id)
                .is_some_and(|r| r.is_supported(|d| self.is_online(d)));
            if !supported {
                continue;
            }
            let by = now + local.pending_timeout + BACKSTOP;
            let down = local.phase.is_down();
            let why = local.why_again();
            let refused =
                down && (self.is_misplaced(now, here, id) || self.is_taken(now, here, id));
            if refused || self.awaits_long_lease(here, id) {
                continue;
            }
            self.choose_monitor(here, id);
            if !self.monitor_is_up(id) {
                continue;
            }
            let Some(resource) = spec(here.database, id, |d| self.is_online(d)) else {
                if down {
                    self.unregistered(here, id);
                }
                continue;
            };
            let call = self.next_call();
            let given = here.database.resources().get(&id).map(|r| r.properties.clone());
            if let Some(leaves) = self.locals.get_mut(&id).and_then(|l| l.leaves.as_deref_mut()) {
                leaves.clone_from(&resource);
            }
            assert!(self.authority, "nothing starts without authority (P6)");
            self.command(id, MonitorCommand::Online { call, resource, mode });
            self.note_start(now, here, id);
            self.set(id, Phase::Starting { call, by }, why);
            if let Some(local) = self.locals.get_mut(&id) {
                local.given = given.unwrap_or_default();
                // What a new monitor restores still runs with the properties of its start.
                if down || local.in_force.is_none() {
                    local.in_force = Some(local.given.clone());
                }
                local.granted = local.pending_timeout;
                local.probe = true;
                local.asked = false;
                local.resting &= local.blocked.is_some();
                local.unfit = false;
            }
        }
    }

    /// Groups above this priority wait: one of that priority is on its way offline to make room. (What
    /// has to be terminated is waited for no longer.)
    fn room_being_made(&self, here: &Here<'_>) -> Option<u16> {
        let going = self.locals.values().filter(|l| matches!(l.phase, Phase::Stopping { .. }));
        let groups = going.filter_map(|l| here.database.groups().get(&l.group));
        let for_others = |g: &&Group| {
            let moving = g.moving.as_ref().map(|m| &m.cause);
            g.preempted.is_some() || matches!(moving, Some(Cause::MadeRoom { .. }))
        };
        groups.filter(for_others).map(|g| g.policy.priority).min()
    }

    /// The type of a resource is not registered any more: nobody knows how to start it.
    fn unregistered(&mut self, here: &Here<'_>, id: ResourceId) {
        let kind = here.database.resources().get(&id).map(|r| r.kind.to_string());
        let why = format!("its type '{}' is no longer registered", kind.unwrap_or_default());
        let known = self.locals.get(&id).is_some_and(|l| l.why == why);
        if !known {
            self.set(id, Phase::Failed { restart_at: None }, why);
        }
    }

    /// Proposes what becomes of groups with a resource that failed beyond its restarts.
    fn escalate(&mut self, now: Instant, here: &Here<'_>) {
        if !self.authority {
            return;
        }
        // Made once: a lost array may fail a thousand groups at a time.
        let mut nodes = None;
        let failed = |l: &&Local| l.exhausted && !l.maintenance;
        let groups: BTreeSet<_> = self.locals.values().filter(failed).map(|l| l.group).collect();
        let stay = groups.into_iter().filter(|&group| self.has_strays(here.database, group));
        let stay: BTreeSet<_> = stay.collect();
        let ids: Vec<_> =
            self.locals.iter().filter(|(_, l)| failed(l)).map(|(&id, _)| id).collect();
        for id in ids {
            let Some(local) = self.locals.get_mut(&id) else { continue };
            let Some(group) = here.database.groups().get(&local.group) else { continue };
            let settled = group.owner != Some(self.me) || !group_runs(group) || self.leaving;
            if settled || now < local.escalate_at {
                continue;
            }
            local.escalate_at = now + REPEAT;
            // Who works on one of its resources finds the others as they are.
            if here.database.is_worked_on(group) {
                continue;
            }
            let random = random_for(self.random.draw(), group.id);
            let nodes = nodes.get_or_insert_with(|| here.nodes());
            let Some(local) = self.locals.get(&id) else { continue };
            let verdict = if stay.contains(&group.id) {
                AfterFailure::Stay("it may still run here from before the service restarted".into())
            } else {
                self.verdict(here, nodes, group, local, random)
            };
            let update = match verdict {
                AfterFailure::Move(to, decision) => Update::MoveGroup {
                    group: group.id,
                    to,
                    cause: Cause::ResourceFailed { resource: local.name.clone() },
                    decision,
                },
                AfterFailure::Stay(reason) => Update::GroupFailed {
                    group: group.id,
                    since: group.owned_since,
                    resource: id,
                    why: shorten(&format!(
                        "resource '{}' failed ({}), and the group stays: {reason}",
                        local.name, local.why
                    )),
                },
            };
            self.output.push_back(ResourceOutput::Propose(update));
        }
    }

    /// Releases groups that are to go and of which nothing runs any more (P7).
    fn offer(&mut self, now: Instant, here: &Here<'_>) {
        if !self.authority || self.ended {
            return;
        }
        let running: BTreeSet<_> =
            self.locals.values().filter(|l| !l.phase.is_down()).map(|l| l.group).collect();
        for group in here.database.groups().values() {
            // An offer may still commit after its move was cancelled, so it is never taken back.
            let going =
                group.moving.is_some() || self.leaving || self.offers.contains_key(&group.id);
            let mine = group.owner == Some(self.me) && !group.released;
            let stays = || self.has_strays(here.database, group.id);
            if !going || !mine || running.contains(&group.id) || stays() {
                continue;
            }
            if self.offers.get(&group.id).is_some_and(|o| now < o.again) {
                continue;
            }
            let offer = Offer { since: group.owned_since, again: now + REPEAT };
            self.offers.insert(group.id, offer);
            self.output.push_back(ResourceOutput::Propose(Update::GroupOffline {
                group: group.id,
                by: self.me,
                since: group.owned_since,
            }));
        }
    }

    fn tell_groups(&mut self, here: &Here<'_>) {
        let mut states: BTreeMap<_, Vec<ResourceState>> = BTreeMap::new();
        for local in self.locals.values() {
            // The starts of a blocked resource are no news.
            let state = if local.is_probing() { ResourceState::Failed } else { local.state() };
            states.entry(local.group).or_default().push(state);
        }
        for (id, states) in states {
            let Some(group) = here.database.groups().get(&id) else { continue };
            if group.owner != Some(self.me) {
                continue;
            }
            let state = state_of(group, states);
            if self.groups.insert(id, state).unwrap_or(GroupState::Offline) == state {
                continue;
            }
            let name = group.name.clone();
            let (severity, text) = match group.failed.as_ref().filter(|_| group.moving.is_none()) {
                Some(why) => (Severity::Error, format!("group '{name}' has failed: {why}")),
                None => (Severity::Info, format!("group '{name}' is {state}")),
            };
            let kind = EventKind::GroupState { group: id, name, state: state.to_string() };
            self.event(kind, severity, text);
        }
    }

    /// Tells the states that the others do not know, or may have missed.
    fn tell(&mut self, now: Instant, here: &Here<'_>) {
        if !self.authority {
            return;
        }
        for (&id, local) in &mut self.locals {
            let Some(resource) = here.database.resources().get(&id) else { continue };
            if !here.database.owns(self.me, resource.group) {
                continue;
            }
            let state = local.state();
            let why = local.says();
            let due = match &local.told {
                // A member that is new here holds everything for offline.
                None => state != ResourceState::Offline || resource.state != state,
                Some(told) if told.state != state || told.why != why => true,
                Some(told) => resource.state != state && now >= told.at + REPEAT,
            };
            if !due {
                continue;
            }
            let told = ReportedState { state, why, at: now };
            let (why, condition) = local.says_at(now);
            local.told = Some(told);
            self.output.push_back(ResourceOutput::Propose(Update::ResourceState {
                resource: id,
                by: self.me,
                state,
                why,
                condition,
            }));
        }
    }

    fn plan_deadline(&mut self, now: Instant, here: &Here<'_>) {
        let mut times =
            Vec::from_iter(self.preparations.values().filter_map(Preparation::deadline));
        for (id, local) in &self.locals {
            if !self.monitors_down.contains(&local.monitor) {
                times.extend(deadline_of(&local.phase));
                times.extend(local.ignored.and_then(super::maintenance::Ignored::deadline));
            }
            if let Phase::Failed { restart_at: Some(at) } = local.phase {
                times.push(at);
            }
            if !self.authority {
                continue;
            }
            if local.exhausted && !local.maintenance {
                times.push(local.escalate_at);
            }
            let missed = here.database.resources().get(id).map(|r| r.state);
            if let Some(told) = &local.told
                && missed.is_some_and(|state| state != told.state)
            {
                times.push(told.at + REPEAT);
            }
        }
        if self.authority {
            times.extend(self.offers.values().map(|o| o.again));
            times.extend(self.retries.values().filter_map(super::retry::Retries::deadline));
            times.extend(self.copies.values().map(|copies| copies.again));
            times.extend(self.sent_on.values());
        }
        // What is past waits for something else than time, and that comes as an input.
        self.deadline = times.into_iter().filter(|&at| at > now).min();
    }
}

const fn deadline_of(phase: &Phase) -> Option<Instant> {
    match phase {
        Phase::Starting { by, .. } | Phase::Stopping { by, .. } | Phase::Terminating { by, .. } => {
            Some(*by)
        }
        _ => None,
    }
}

/// Whether the database still leaves the group to its owner to run.
pub(super) fn group_runs(group: &Group) -> bool {
    group.wanted == Wanted::Online
        && group.moving.is_none()
        && group.failed.is_none()
        && group.preempted.is_none()
        && !group.released
}
