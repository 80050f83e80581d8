//! Further attempts for what has failed beyond its restarts and stays on this node (P10.31).
//!
//! No decision to stay down outlives its reason. A failed group is tried at once when a node can
//! take it again, or when what has failed is changed. Otherwise it is tried after a pause that
//! doubles up to the retry period. A resource that only waits for its surroundings is started
//! every second, and nothing is counted against it.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use wolfpack_types::condition::STAYS_UP;
use wolfpack_types::event::Cause;
use wolfpack_types::monitor::Obstacle;
use wolfpack_types::objects::{Group, Wanted};
use wolfpack_types::policy::{Rejection, RestartAction};
use wolfpack_types::update::Update;
use wolfpack_types::{GroupId, Instant, NodeId, ResourceId, Rule};

use super::local::{Local, Phase};
use super::{Here, REPEAT, ResourceManager, ResourceOutput, look_after, runs};
use crate::failover::{AfterFailure, Nodes, after_failure, random_for, to_returned, unable_then};

/// The first pause after a failure of the application.
const FIRST: Duration = Duration::from_secs(5);
/// Between two starts of a blocked resource, and the first pause of its group.
const BLOCKED: Duration = Duration::from_secs(1);

/// The last start of a resource has failed because of its surroundings.
#[derive(Clone, Copy, Debug)]
pub(super) struct Blocked {
    pub(super) by: Obstacle,
    /// Until the next start.
    pub(super) pause: Duration,
}

/// The failures of one group on this node. They are remembered while the group is elsewhere: a
/// group that fails on every node would otherwise go round with the first pause for ever.
#[derive(Debug, Default)]
pub(super) struct Retries {
    /// Pauses since it last ran steadily, after failures of the application.
    pauses: u32,
    /// The same, after failures of the surroundings.
    waits: u32,
    /// Since when it runs, on any node.
    runs_since: Option<Instant>,
    /// Nodes that could not take it at some time since it last ran.
    unable: BTreeSet<NodeId>,
    /// While it stays down here.
    down: Option<Down>,
}

#[derive(Debug)]
struct Down {
    /// What spoke against each node at the last look.
    against: Against,
    /// The pause and its end; none until the group is known to stay.
    pause: Option<(Duration, Instant)>,
    /// When an attempt was proposed.
    proposed: Option<Instant>,
}

/// Only the kinds of reasons: their words may hold figures that change all the time.
type Against = BTreeMap<NodeId, Option<Discriminant<Rejection>>>;

fn against(here: &Here<'_>, nodes: &Nodes<'_>, group: &Group) -> Against {
    let of = |&node: &NodeId| (node, nodes.hinders(group, node).as_ref().map(discriminant));
    here.database.nodes().keys().map(of).collect()
}

/// For a failed group, a node that is avoided is better than none.
fn takes(against: Option<Discriminant<Rejection>>) -> bool {
    against.is_none_or(|why| why == discriminant(&Rejection::Quarantined))
}

fn doubled(first: Duration, times: u32, limit: Duration) -> Duration {
    first.saturating_mul(1 << times.min(20)).min(limit)
}

impl Retries {
    /// When to look again.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let down = self.down.as_ref()?;
        down.proposed.map(|at| at + REPEAT).or_else(|| down.pause.map(|(_, end)| end))
    }

    /// The pause that begins now, for a group of which these resources have failed.
    fn next_pause(&mut self, failed: &[(ResourceId, &Local)], limit: Duration) -> Duration {
        let obstacles = || failed.iter().map(|(_, local)| local.blocked.map(|b| b.by));
        let (first, count) = match () {
            // Its own starts find the end of that, and no other node would do better.
            () if obstacles().all(|by| by == Some(Obstacle::Everywhere)) => return limit,
            () if obstacles().all(|by| by.is_some()) => (BLOCKED, &mut self.waits),
            () => (FIRST, &mut self.pauses),
        };
        let pause = doubled(first, *count, limit);
        *count = count.saturating_add(1);
        pause
    }

    /// Notes whether the group runs. True: it has done so for long enough to forget its failures.
    fn is_over(&mut self, now: Instant, runs: bool) -> bool {
        let stable = self.runs_since.is_some_and(|since| now - since >= STAYS_UP);
        self.runs_since = runs.then(|| self.runs_since.unwrap_or(now));
        if runs {
            self.waits = 0;
            self.unable.clear();
        }
        stable
    }
}

impl Local {
    /// It stays failed without its group: how long until its next start; none: for ever.
    pub(super) fn next_rest(&mut self, now: Instant, here: &Here<'_>) -> Option<Duration> {
        let limit = self.retry_period?;
        // Who forbids restarts does not want one after some seconds.
        if self.restart_action == RestartAction::None || !here.rules.holds(Rule::Reconsider) {
            return Some(limit);
        }
        if self.online_at.take().is_some_and(|at| now - at >= STAYS_UP) {
            self.rests = 0;
        }
        let pause = doubled(FIRST, self.rests, limit);
        self.rests = self.rests.saturating_add(u32::from(self.blocked.is_none()));
        Some(pause)
    }

    /// It is being started only to see whether its obstacle is gone.
    pub(super) const fn is_probing(&self) -> bool {
        self.blocked.is_some() && matches!(self.phase, Phase::Starting { .. })
    }

    /// The reason that stays with it during its next start: that of a start that has failed.
    pub(super) fn why_again(&self) -> String {
        let failed = matches!(self.phase, Phase::Failed { .. }) && self.start_failed;
        if failed {
            format!("the start before this one failed: {}", self.why)
        } else {
            String::new()
        }
    }

    /// An administrator has given it other properties than those with which it failed.
    fn is_changed(&self, here: &Here<'_>, id: ResourceId) -> bool {
        here.database.resources().get(&id).is_some_and(|r| r.properties != self.given)
    }

    fn start_anew(&mut self, now: Instant) {
        self.forgive();
        if matches!(self.phase, Phase::Failed { .. }) {
            self.phase = Phase::Failed { restart_at: Some(now) };
        } else if let Some(blocked) = &mut self.blocked {
            // Its starts and its group's first attempt have the same pause, so the two often coincide.
            blocked.pause = Duration::ZERO;
        }
    }

    /// The next attempt of its group is one for this resource.
    fn is_retried(&self) -> bool {
        self.exhausted && !self.maintenance && self.retry_period.is_some()
    }
}

impl ResourceManager {
    /// A start has failed because of the surroundings. Where no automatic attempt is wanted, this
    /// does nothing, and the end of the call counts as any failure.
    pub(super) fn on_blocked(
        &mut self,
        now: Instant,
        here: &Here<'_>,
        id: ResourceId,
        by: Obstacle,
        why: &str,
    ) {
        // Thousands that wait for one array would keep the cluster busy with their states.
        let pause = BLOCKED + look_after(self.locals.len()) * 200;
        let Some(local) = self.locals.get_mut(&id) else { return };
        let wanted = local.restart_action != RestartAction::None && !local.maintenance;
        let Some(limit) = local.retry_period else { return };
        if !wanted {
            return;
        }
        if !here.rules.holds(Rule::Reconsider) {
            return;
        }
        let why = format!("it cannot come online at present: {why}");
        let known = local.blocked.replace(Blocked { by, pause: pause.min(limit) }).is_some();
        if known && (local.exhausted || local.resting) {
            return self.set(id, Phase::Broken, why);
        }
        // The failure that led to this start had the same cause.
        local.failures.pop();
        self.give_up(now, here, id, why);
    }

    /// A start has ended, and not because of the surroundings: whatever blocked it is gone.
    pub(super) fn unblock(&mut self, id: ResourceId) {
        if let Some(local) = self.locals.get_mut(&id)
            && local.blocked.take().is_some()
        {
            (local.exhausted, local.resting) = (false, false);
        }
    }

    /// A resource is to be tried again: by command, or in an attempt that this node has proposed.
    pub(super) fn on_retry(&mut self, now: Instant, here: &Here<'_>, id: ResourceId) {
        let Some(local) = self.locals.get_mut(&id) else { return };
        let down = self.retries.get(&local.group).and_then(|retries| retries.down.as_ref());
        if down.is_some_and(|down| down.proposed.is_some()) {
            if local.is_retried() {
                local.retried = true;
                local.start_anew(now);
            }
            return;
        }
        self.retries.remove(&local.group);
        let properties = here.database.resources().get(&id).map(|r| &r.properties);
        local.trial = local.phase.is_down()
            && runs(self.groups.get(&local.group))
            && local.worked.as_ref() != properties;
        (local.retried, local.rests, local.blocked) = (false, 0, None);
        local.asked = local.phase != Phase::Online;
        local.start_anew(now);
    }

    /// What becomes of a group if this resource of it is not restarted. A node may have returned
    /// while the group was being moved or restarted, and so had not failed yet: that node is its
    /// best chance.
    pub(super) fn verdict(
        &self,
        here: &Here<'_>,
        nodes: &Nodes<'_>,
        group: &Group,
        failed: &Local,
        random: u64,
    ) -> AfterFailure {
        let database = here.database;
        let from = self.me.node;
        let trouble = failed.trouble();
        let usual = after_failure(database, nodes, group, from, trouble, here.wall_ms, random);
        let sent_on = !trouble.ran && matches!(group.because, Cause::ResourceFailed { .. });
        let in_need = sent_on || trouble.retried || matches!(usual, AfterFailure::Stay(_));
        if !in_need || failed.retry_period.is_none() || !here.rules.holds(Rule::Reconsider) {
            return usual;
        }
        let seen = self.retries.get(&group.id).into_iter().flat_map(|r| r.unable.iter().copied());
        let able = |&node: &NodeId| takes(nodes.hinders(group, node).as_ref().map(discriminant));
        let back: BTreeSet<_> =
            unable_then(group).chain(seen).filter(|node| *node != from).filter(able).collect();
        let moved = to_returned(database, nodes, group, from, trouble, &back, random);
        moved.map_or(usual, |(to, decision)| AfterFailure::Move(to, decision))
    }

    /// Cuts the pause of resting resources short when they were changed, or when this node has
    /// got what it lacked for their group.
    fn wake(&mut self, now: Instant, here: &Here<'_>) {
        let mut nodes = None;
        for (&id, local) in self.locals.iter_mut().filter(|(_, local)| local.resting) {
            let Phase::Failed { restart_at: Some(at) } = local.phase else { continue };
            let Some(group) = here.database.groups().get(&local.group) else { continue };
            let nodes = nodes.get_or_insert_with(|| here.nodes());
            let lacks = nodes.misses(group, self.me.node).is_some();
            let equipped = std::mem::replace(&mut local.lacked, lacks) && !lacks;
            if (equipped || local.is_changed(here, id))
                && local.restart_action != RestartAction::None
            {
                local.phase = Phase::Failed { restart_at: Some(at.min(now)) };
            }
        }
    }

    /// Plans and proposes the attempts of groups that stay down here.
    pub(super) fn retry(&mut self, now: Instant, here: &Here<'_>) {
        self.forget_failures(now, here);
        self.wake(now, here);
        let mut failed: BTreeMap<GroupId, Vec<ResourceId>> = BTreeMap::new();
        for (&id, local) in &mut self.locals {
            local.attempt = None;
            if local.exhausted {
                failed.entry(local.group).or_default().push(id);
            }
        }
        // Made once: a lost array may fail a thousand groups at a time.
        let mut nodes = None;
        for group in here.database.groups().values() {
            let failed = failed.get(&group.id).map_or(&[][..], Vec::as_slice);
            if (group.failed.is_some() || !failed.is_empty()) && self.keeps(here, group) {
                let nodes = nodes.get_or_insert_with(|| here.nodes());
                self.reconsider(now, here, nodes, group, failed);
            } else if let Some(retries) = self.retries.get_mut(&group.id) {
                retries.down = None;
            }
        }
    }

    /// The group is this node's to run, and stays so as far as is known.
    fn keeps(&self, here: &Here<'_>, group: &Group) -> bool {
        group.owner == Some(self.me)
            && group.wanted == Wanted::Online
            && group.moving.is_none()
            && group.preempted.is_none()
            && !group.released
            && !self.leaving
            && !here.database.in_maintenance(group)
    }

    /// Forgets the failures of groups that have run steadily, are wanted offline, or are deleted.
    fn forget_failures(&mut self, now: Instant, here: &Here<'_>) {
        let me = self.me;
        let database = here.database;
        let locals = &mut self.locals;
        self.retries.retain(|id, retries| {
            if !database.owns(me, *id) {
                retries.unable.clear();
            }
            let group = database.groups().get(id).filter(|g| g.wanted == Wanted::Online);
            let kept = group.is_some_and(|g| !retries.is_over(now, database.is_as_wanted(g)));
            if !kept {
                for resource in database.resources_in(*id) {
                    locals.entry(resource.id).and_modify(|local| local.retried = false);
                }
            }
            kept
        });
    }

    /// One group, of which the resources `failed` are not restarted by themselves.
    fn reconsider(
        &mut self,
        now: Instant,
        here: &Here<'_>,
        nodes: &Nodes<'_>,
        group: &Group,
        failed: &[ResourceId],
    ) {
        let at_once = here.rules.holds(Rule::Reconsider);
        let now_against = against(here, nodes, group);
        let all = failed.iter().filter_map(|id| Some((*id, self.locals.get(id)?)));
        let tried: Vec<_> = all.filter(|(_, local)| local.is_retried()).collect();
        let limit = tried.iter().filter_map(|(_, local)| local.retry_period).min();
        let changed = tried.iter().any(|(id, local)| local.is_changed(here, *id));

        let retries = self.retries.entry(group.id).or_default();
        retries.unable.extend(now_against.iter().filter(|(_, why)| !takes(**why)).map(|(n, _)| *n));
        // The nodes are noted before the decision to stay is committed, so that no return is missed.
        let new = || Down { against: now_against.clone(), pause: None, proposed: None };
        let mut down = retries.down.take().unwrap_or_else(new);
        let stays = group.failed.is_some() || here.database.is_worked_on(group);
        if !stays {
            (down.pause, down.proposed) = (None, None);
        } else if let Some(limit) = limit
            && down.pause.is_none()
        {
            let pause = if at_once { retries.next_pause(&tried, limit) } else { limit };
            down.pause = Some((pause, now + pause));
        }
        // A shorter retry period applies to the pause that has begun.
        down.pause = down.pause.zip(limit).map(|((pause, end), limit)| {
            if pause > limit { (limit, end.min(now + limit)) } else { (pause, end) }
        });
        let tried: Vec<ResourceId> = tried.into_iter().map(|(id, _)| id).collect();
        for id in &tried {
            self.locals.entry(*id).and_modify(|local| local.attempt = down.pause);
        }

        // A node that has become unable to take the group is no reason to try it.
        let ended = |(node, now): &(&NodeId, &Option<_>)| {
            down.against.get(node).is_none_or(|was| was != *now && was.is_some())
        };
        let ended: Vec<_> = now_against.iter().filter(ended).collect();
        let back = ended.iter().filter(|(_, now)| takes(**now)).map(|(node, _)| **node);
        let back: BTreeSet<NodeId> = back.filter(|_| at_once).collect();
        let news = at_once && (changed || !ended.is_empty());
        let due = failed.is_empty() || down.pause.is_some_and(|(_, end)| news || now >= end);
        if stays && !due {
            down.against = now_against;
        }
        if due && self.authority && down.proposed.is_none_or(|at| now >= at + REPEAT) {
            down.proposed = Some(now);
            self.attempt(now, here, nodes, group, &tried, &back);
            if group.failed.is_none() {
                return;
            }
        }
        self.retries.entry(group.id).or_default().down = Some(down);
    }

    /// Moves the group to a node that is `back`, or tries its `failed` resources here.
    fn attempt(
        &mut self,
        now: Instant,
        here: &Here<'_>,
        nodes: &Nodes<'_>,
        group: &Group,
        failed: &[ResourceId],
        back: &BTreeSet<NodeId>,
    ) {
        if group.failed.is_none() {
            // Somebody works on another resource of it, so the group was never called failed.
            for id in failed {
                self.locals.entry(*id).and_modify(|local| local.start_anew(now));
            }
            return;
        }
        let database = here.database;
        let from = self.me.node;
        let free = !back.contains(&from)
            && !database.is_worked_on(group)
            && !self.has_strays(database, group.id);
        let first = if free { failed.first().and_then(|id| self.locals.get(id)) } else { None };
        let moved = first.and_then(|local| {
            let random = random_for(self.random.draw(), group.id);
            let (to, decision) =
                to_returned(database, nodes, group, from, local.trouble(), back, random)?;
            let cause = Cause::ResourceFailed { resource: local.name.clone() };
            Some(Update::MoveGroup { group: group.id, to, cause, decision })
        });
        let again = Update::RetryGroup { group: group.id, since: group.owned_since };
        self.output.push_back(ResourceOutput::Propose(moved.unwrap_or(again)));
    }
}
