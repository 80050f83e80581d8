//! The Failover Manager of one node: schedules planning while the node leads, reports on its plans,
//! and tracks the member history that plans depend on. Every member tracks that history, because it
//! may become the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_database::Change;
use wolfpack_ownership::failover::{
    CutOff, Loss, Returned, Silences, Situation, Succession, all_patience_over, plan, plan_stopped,
};
use wolfpack_types::event::{Cause, EventKind, Proof, Severity};
use wolfpack_types::fence::FenceReport;
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::update::Update;
use wolfpack_types::{Instant, NodeId, NodeInc, Rule, View};

use crate::Core;
use crate::context::{Context, context};
use crate::fencing::Fencing;

#[derive(Debug, Default)]
pub(crate) struct Failover {
    /// When to look again at who is to own what.
    due: Option<Instant>,
    /// Lost owners that are waited for, for the event when the wait is over.
    waits: BTreeMap<NodeId, Instant>,
    /// Since when members take groups.
    returned: BTreeMap<NodeId, Returned>,
    /// Who was a member before a stop of the whole cluster, has not come yet, and since when others
    /// are here.
    expected: BTreeMap<NodeId, Instant>,
    pub(crate) silences: Silences,
    pub(crate) succession: Succession,
    fencing: Fencing,
    cut_off: CutOff,
}

impl Failover {
    /// This node leads from now on.
    pub(crate) const fn begin(&mut self, now: Instant) {
        self.due = Some(now);
    }

    /// Looks at the groups again at this time at the latest.
    pub(crate) fn look_at(&mut self, at: Instant) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    /// Lost owners that are waited for, and until when.
    pub(crate) const fn waits(&self) -> &BTreeMap<NodeId, Instant> {
        &self.waits
    }

    /// Until when some group waits for its lost owner `who` (H10).
    pub(crate) fn patience_ends(&self, cx: &Context<'_>, who: NodeInc) -> Instant {
        let loss = Loss {
            owner: who,
            not_before: None,
            silences: &self.silences,
            short_gain: cx.config.times.short_gain(),
            wall_ms: cx.clock.wall_ms(cx.now),
            rules: &cx.config.rules,
        };
        all_patience_over(cx.database, &loss)
    }

    /// A view is installed.
    pub(crate) fn view_installed(&mut self, cx: &Context<'_>, view: &View) {
        // No instance of the view before: the whole cluster was down.
        if !view.instances().any(|who| view.former.contains(&who)) {
            let dead = &cx.membership.dead;
            let before = view.former.iter().filter(|who| !dead.contains_key(who));
            self.expected = before.map(|who| (who.node, cx.now)).collect();
        }
        self.expected.retain(|node, _| !view.has_node(*node));
        let hears_me = |who: NodeInc| {
            let peer = cx.membership.peers.get(&who.node)?;
            let is_heard = peer.reach == Reach::Up && peer.inc == who.inc;
            is_heard.then(|| peer.is_linked_to(cx.config.me.node))
        };
        self.silences.view_installed(cx.now, view, &cx.config.rules, hears_me);
    }

    /// Who is to own what, in a view that this node leads.
    fn plan(&mut self, cx: &mut Context<'_>, view: &View, random: u64) -> Vec<Update> {
        self.note_returned(cx);
        self.silences.doubted = cx.membership.reprieve.doubted;
        self.succession.note_bounds(cx.database, view, &cx.membership.not_before);
        let situation = Situation {
            now: cx.now,
            database: cx.database,
            view,
            not_before: &cx.membership.not_before,
            bounds: &self.succession.bounds,
            silences: &self.silences,
            short_gain: cx.config.times.short_gain(),
            dead: &cx.membership.dead,
            leaving: &cx.membership.leaving,
            returned: &self.returned,
            expected: &self.expected,
            local: cx.clock.local(cx.now),
            random,
            rules: &cx.config.rules,
        };
        let mut plan = plan(&situation);
        self.cut_off.plan(&situation, &mut plan);
        plan_stopped(&situation, &mut plan);
        self.note_waits(cx, &plan.waits);
        self.fencing.note_unproven(cx, &plan);
        let fence_at = self.fencing.seek(cx, &plan, &self.silences);
        self.due = plan.next.into_iter().chain(fence_at).min();
        // An assignment counts its loss, so these come first.
        let mut updates = self.silences.shared(view, &cx.config.rules);
        updates.extend(plan.updates);
        updates
    }

    /// Since when each member takes groups: what goes back to a node waits for it to be stable. Who comes late
    /// takes those that it finds for returned: rather a group goes home once too often than never.
    pub(crate) fn note_returned(&mut self, cx: &Context<'_>) {
        let Some(view) = cx.view() else { return };
        let database = cx.database;
        let leaving = &cx.membership.leaving;
        let takes = |n: &NodeId| view.has_node(*n) && database.takes(*n) && !leaving.contains(n);
        self.returned
            .retain(|n, r| takes(n) && view.members.get(n).is_some_and(|m| m.inc == r.inc));
        for (&node, member) in view.members.iter().filter(|(n, _)| takes(n)) {
            let new = Returned { inc: member.inc, at: cx.now, seq: database.seq() };
            self.returned.entry(node).or_insert(new);
        }
    }

    /// Says when the wait for a lost owner is over.
    fn note_waits(&mut self, cx: &mut Context<'_>, waits: &BTreeMap<NodeId, Instant>) {
        let now = cx.now;
        let before = std::mem::replace(&mut self.waits, waits.clone());
        let over = before.iter().filter(|&(n, &at)| now >= at && !waits.contains_key(n));
        for (&node, _) in over {
            let text = format!(
                "the lease of node {} and the safety margin have expired: its groups may start \
                 elsewhere",
                cx.name(node)
            );
            cx.event(Severity::Info, EventKind::WaitOver { node }, text);
        }
    }
}

impl Core {
    /// The leader looks again at who is to own what.
    pub(crate) fn plan_soon(&mut self, now: Instant) {
        self.failover.look_at(now);
    }

    /// When to plan. While an update is in flight that waits for its end, not for a time; and a cluster
    /// that shuts down has no plan.
    pub(crate) fn plan_due(&self) -> Option<Instant> {
        let plans = self.locker_idle() && !self.exiting && !self.shuts_down();
        if plans { self.failover.due } else { None }
    }

    /// At the leader: has the locker go on, and gives groups their owners.
    pub(crate) fn lead(&mut self, now: Instant) {
        self.pump_updates(now);
        if self.plan_due().is_none_or(|due| now < due) {
            return;
        }
        let Some(view) = &self.membership.installed else { return };
        let random = self.random.draw();
        for update in self.failover.plan(&mut context!(self, now), view, random) {
            self.submit(now, update, None);
        }
    }

    /// The agents that were to end a node have ended.
    pub(crate) fn on_fenced(&mut self, now: Instant, node: NodeId, report: &FenceReport) {
        self.partner_fenced(now, report);
        for who in self.failover.fencing.ended(&mut context!(self, now), node, report) {
            self.on_dead(now, who, Proof::Fenced);
        }
    }
}

/// What becomes of a group, said once, when it happens: what a new instance only catches up with is history.
pub(crate) fn tell_ownership(cx: &mut Context<'_>, change: &Change) {
    let config = cx.config;
    let of = |node: NodeId| config.node_name(node).to_owned();
    match change {
        Change::OwnerChanged { group, from, to } => {
            let Some(g) = cx.database.groups().get(group) else { return };
            let name = g.name.clone();
            let because = g.because.in_words(of);
            let text =
                format!("group '{name}' is owned by node {} because {because}", cx.name(to.node));
            let failover = g.because.is_failover() && from.is_some_and(|from| from.node != to.node);
            // Messages quote this, and their readers know no views.
            let because = match g.because {
                Cause::OwnerLost { node, .. } => format!("node {} was lost", of(node)),
                _ => because,
            };
            let first = g.because == Cause::Created;
            let kind =
                EventKind::GroupOwner { group: *group, name, owner: *to, failover, first, because };
            cx.event(Severity::Info, kind, text);
        }
        Change::MoveStarted { group, to } => {
            let Some(g) = cx.database.groups().get(group) else { return };
            let name = g.name.clone();
            let why = g.moving.as_ref().map(|m| m.cause.in_words(of)).unwrap_or_default();
            let text = format!("group '{name}' moves to node {}: {why}", cx.name(*to));
            let kind = EventKind::GroupMoving { group: *group, name, to: *to };
            cx.event(Severity::Info, kind, text);
        }
        Change::Preempted(group) => {
            let Some(g) = cx.database.groups().get(group) else { return };
            let name = g.name.clone();
            let by = g.preempted.map(|id| cx.database.group_name(id));
            let text = match &by {
                Some(by) => format!(
                    "group '{name}' gives way to group '{by}' of higher priority: it stays offline \
                     until there is capacity again"
                ),
                None => format!("there is capacity for group '{name}' again"),
            };
            let severity = if by.is_some() { Severity::Warning } else { Severity::Info };
            cx.event(severity, EventKind::GroupPreempted { group: *group, name, by }, text);
        }
        _ => {}
    }
}

/// The update that stores a false alarm, if the return of `who` ends one and this node leads.
pub(crate) fn false_alarm(
    cx: &Context<'_>,
    who: NodeInc,
    length: Duration,
    stood_still: bool,
) -> Option<Update> {
    let view = cx.view()?;
    let was_alone = cx.membership.reprieve.doubted.is_none_or(|at| at < cx.now.before(length));
    if !was_alone || view.leader() != cx.config.me.node || view.has(who) {
        return None;
    }
    let is_stall = stood_still && cx.config.rules.holds(Rule::StallTeaches);
    cx.database.false_alarm(who.node, length, is_stall, cx.clock.wall_ms(cx.now))
}
