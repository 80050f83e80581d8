//! The resource manager's side of a hold (P13). The guard freezes and thaws by the lease alone. The
//! manager rests meanwhile, and decides which groups of a former instance are inherited.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_database::Database;
use wolfpack_database::waits::obstacle;
use wolfpack_kinds::properties::{outside, resolved};
use wolfpack_types::disk::Exclusion;
use wolfpack_types::event::{Cause, EventKind, Severity};
use wolfpack_types::hold::{HeldResource, HoldCommand, HoldEvent};
use wolfpack_types::monitor::{DEFAULT_MONITOR, MonitorCommand};
use wolfpack_types::objects::{Group, Resource};
use wolfpack_types::{GroupId, Instant, ResourceId, Rule, codec, millis};

use super::local::{Local, Phase};
use super::maintenance::Ignored;
use super::{Here, NO_CALL, ResourceManager, ResourceOutput};

/// How long an heir with a lease waits for the leader to assign its predecessor's groups. It starts
/// nothing else meanwhile.
const ASSIGNMENT: Duration = Duration::from_secs(2);

/// A hold that is under way.
#[derive(Debug)]
pub(super) struct Hold {
    since: Instant,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// This instance's own resources are frozen.
    Own,
    /// They are being killed (H5, T7).
    Ending,
    /// The former instance left these; the decision is due by `until`.
    Undecided { held: Vec<HeldResource>, until: Option<Instant> },
    /// The guard kills these, and thaws the others.
    Decided { dropped: Vec<ResourceId> },
}

/// Why a resource needs the margin of a long lease (H9), as the predicate of a sentence.
pub fn needs_long_lease(database: &Database, resource: &Resource) -> Option<&'static str> {
    if obstacle(database, resource).is_some() {
        return Some("cannot be held");
    }
    let disk = database.schema(resource.kind)?.disk(&resource.properties)?;
    let disk = database.disk(resolved::disk_name(disk)?)?;
    (disk.exclusion == Exclusion::None).then_some("is a disk without reservations")
}

/// [`ResourceSpec::hold`](wolfpack_types::monitor::ResourceSpec::hold) of a resource.
pub(super) fn fingerprint(database: &Database, resource: &Resource) -> Option<u32> {
    let definition = (resource.group, resource.kind, outside::without(&resource.properties));
    obstacle(database, resource).is_none().then(|| crc32c::crc32c(&codec::encode(&definition)))
}

impl ResourceManager {
    pub const fn needs_long_lease(&self) -> bool {
        self.needs_long
    }

    /// Notes what a resource needs that is about to start. Returns whether it must wait for that.
    pub(super) fn awaits_long_lease(&mut self, here: &Here<'_>, id: ResourceId) -> bool {
        let (Some(resource), Some(local)) =
            (here.database.resources().get(&id), self.locals.get_mut(&id))
        else {
            return false;
        };
        // What a new monitor restores still runs as it was started.
        let needed = local.needs_long && !local.phase.is_down();
        local.needs_long = needed
            || needs_long_lease(here.database, resource).is_some()
                && here.rules.holds(Rule::AsksLong);
        let needs_long = local.needs_long && !Self::is_covered(here, local.group);
        self.needs_long |= needs_long;
        needs_long && !here.long_lease && here.rules.holds(Rule::AwaitsLong)
    }

    /// Since when resources are frozen here.
    pub fn held_since(&self) -> Option<Instant> {
        self.hold.as_ref().map(|hold| hold.since)
    }

    /// Why the end of the lease ends this instance, as a clause: no group could be held (H14), or one needs the
    /// proof of that end.
    pub fn hold_obstacle(&self, database: &Database) -> Option<String> {
        let running = || {
            let locals = self.locals.iter().filter(|(_, local)| !local.phase.is_down());
            locals.filter_map(|(id, _)| database.resources().get(id))
        };
        let ending = running().filter(|r| obstacle(database, r).is_some()).map(|r| r.group);
        let ending: BTreeSet<_> = ending
            .filter(|id| !database.groups().get(id).is_some_and(|g| database.has_long_wait(g)))
            .collect();
        let all_end = running().all(|r| ending.contains(&r.group));
        running().filter(|r| all_end || database.runs_outside(r.id)).find_map(|resource| {
            let why = obstacle(database, resource)?;
            Some(format!("resource '{}' cannot be held: {why}", resource.name))
        })
    }

    /// Has everything killed that is held or is about to be (H5).
    pub(super) fn end_hold(&mut self, now: Instant) {
        if self.ends_hold() {
            return;
        }
        self.await_end(now);
        self.output.push_back(ResourceOutput::Hold(HoldCommand::End));
    }

    fn await_end(&mut self, now: Instant) {
        self.hold = Some(Hold { since: self.held_since().unwrap_or(now), stage: Stage::Ending });
    }

    /// Whether the guard is killing the monitors on purpose.
    pub(super) fn ends_hold(&self) -> bool {
        self.hold.as_ref().is_some_and(|hold| matches!(hold.stage, Stage::Ending))
    }

    pub(super) fn on_hold(&mut self, now: Instant, here: &Here<'_>, event: &HoldEvent) {
        match event {
            HoldEvent::Held => {
                self.hold.get_or_insert(Hold { since: now, stage: Stage::Own });
            }
            HoldEvent::Inherited(held) => {
                let stage = Stage::Undecided { held: held.clone(), until: None };
                self.hold = Some(Hold { since: now, stage });
            }
            // The guard carries out `End` whatever it did before.
            HoldEvent::Thawed | HoldEvent::Dropped(_) if self.ends_hold() => {}
            // Their monitors read this after the thaw.
            HoldEvent::Dropped(all) => {
                let why = "the lease has ended, and its group cannot be held";
                all.iter().for_each(|&id| self.clean_up(now, here, id, why));
            }
            HoldEvent::Thawed => match self.hold.take() {
                Some(Hold { stage: Stage::Decided { dropped }, .. }) => {
                    dropped.into_iter().for_each(|id| {
                        self.clean_up(now, here, id, "it was held here, and cannot continue")
                    });
                }
                Some(Hold { since, .. }) => self.thawed(now.since(since), here),
                None => {}
            },
            HoldEvent::Ending => self.await_end(now),
            HoldEvent::Ended => {
                self.hold = None;
                let running = self.locals.iter().filter(|(_, local)| !local.phase.is_down());
                for id in running.map(|(&id, _)| id).collect::<Vec<_>>() {
                    self.set(id, Phase::Offline, "it was stopped without a quorum".into());
                }
            }
        }
    }

    fn thawed(&mut self, span: Duration, here: &Here<'_>) {
        let mut groups = BTreeSet::new();
        for local in self.locals.values_mut().filter(|local| !local.phase.is_down()) {
            groups.insert(local.group);
            local.start_began = None;
            if let Phase::Starting { by, .. }
            | Phase::Stopping { by, .. }
            | Phase::Terminating { by, .. } = &mut local.phase
            {
                *by += span;
            }
            if let Some(Ignored::Decides { by, .. }) = &mut local.ignored {
                *by += span;
            }
        }
        for local in
            self.locals.values().filter(|local| matches!(local.phase, Phase::Terminating { .. }))
        {
            groups.remove(&local.group);
        }
        self.on_view(here);
        let how = format!("after a hold of {} ms", millis(span));
        groups.into_iter().for_each(|group| self.continues(here, group, &how));
    }

    fn continues(&mut self, here: &Here<'_>, group: GroupId, how: &str) {
        let name = here.database.group_name(group);
        let text = format!("group '{name}' continues {how}, without a restart");
        let state = self.groups.get(&group).map_or_else(|| "pending".into(), ToString::to_string);
        self.event(EventKind::GroupState { group, name, state }, Severity::Info, text);
    }

    /// Advances a hold. Whether one is under way: monitors are frozen, or may not act yet.
    pub(super) fn tend_hold(&mut self, now: Instant, here: &Here<'_>) -> bool {
        let Some(hold) = &mut self.hold else { return false };
        self.deadline = None;
        let Stage::Undecided { held, until } = &mut hold.stage else { return true };
        if !self.authority {
            *until = None;
            return true;
        }
        let until = *until.get_or_insert(now + ASSIGNMENT);
        let database = here.database;
        let group_of = |id| database.groups().get(&database.resources().get(&id)?.group);
        let me = self.me;
        let any = !here.rules.holds(Rule::Tenure);
        let open = |g: &Group| g.owner.is_some_and(|o| (o.node == me.node || any) && o != me);
        if now < until && held.iter().filter_map(|r| group_of(r.id)).any(open) {
            self.deadline = Some(until);
            return true;
        }
        let held = std::mem::take(held);
        self.inherit(here, &held);
        true
    }

    /// Whether no other node has owned a group since the former instance of this one did (H6).
    ///
    /// That instance ran the group, so it was the owner when it was excluded. Between it and this
    /// instance no other one of the node had a guard. So an assignment to this instance that
    /// replaced an owner of the same node has replaced that very instance. The node's name alone
    /// would prove nothing: after a, b, a the frozen caches are stale.
    fn has_tenure(&self, here: &Here<'_>, group: &Group) -> bool {
        let direct = group.because == Cause::OwnerRestarted { node: self.me.node };
        here.database.owns(self.me, group.id) && (direct || !here.rules.holds(Rule::Tenure))
    }

    fn inherit(&mut self, here: &Here<'_>, held: &[HeldResource]) {
        let database = here.database;
        let mut groups: BTreeMap<GroupId, bool> = BTreeMap::new();
        for (found, resource) in
            held.iter().filter_map(|r| Some((r, database.resources().get(&r.id)?)))
        {
            let same =
                found.fingerprint.is_some_and(|f| fingerprint(database, resource) == Some(f));
            let tenure =
                database.groups().get(&resource.group).is_some_and(|g| self.has_tenure(here, g));
            *groups.entry(resource.group).or_insert(true) &= same && tenure;
        }
        // A deleted resource may have been a disk of any of them.
        let whole = held.iter().all(|r| database.resources().contains_key(&r.id));
        groups.retain(|_, kept| *kept && whole);
        let kept = |id: &ResourceId| {
            database.resources().get(id).is_some_and(|r| groups.contains_key(&r.group))
        };
        let (keep, dropped): (Vec<_>, Vec<_>) = held.iter().map(|r| r.id).partition(kept);
        for &group in groups.keys() {
            self.continues(here, group, "under the restarted cluster service");
        }
        for &id in &keep {
            self.set(id, Phase::Lost, "it was held while the cluster service restarted".into());
        }
        self.output.push_back(ResourceOutput::Hold(HoldCommand::Inherit { keep }));
        if let Some(hold) = &mut self.hold {
            hold.stage = Stage::Decided { dropped };
        }
    }

    /// Has a monitor remove what is left of a resource whose processes the guard has killed.
    fn clean_up(&mut self, now: Instant, here: &Here<'_>, id: ResourceId, why: &str) {
        let Some(resource) = here.database.resources().get(&id) else {
            let command = MonitorCommand::Terminate { call: NO_CALL, resource: id };
            return self
                .output
                .push_back(ResourceOutput::Monitor { monitor: DEFAULT_MONITOR, command });
        };
        self.locals.entry(id).or_insert_with(|| Local::new(resource));
        self.terminate(now, id, false, why.into());
    }
}
