//! Fencing: decides when to run a fencing agent against a lost node, and interprets the result
//! (P7).
//!
//! Fencing is one proof of death among several. It is attempted while the lost owner's lease runs
//! out anyway, and is required only where the end of the lease proves too little
//! (`failover::outside`).
//!
//! Only the leader of an established view requests it, so only the side with quorum fences. The
//! target must be an instance that the view excludes, that owns groups, that is unreachable, and
//! that is not yet proven dead. An instance is fenced once; a failed attempt is retried where the
//! proof is required. A node is fenced at most [`OFTEN_MAX`] times within [`OFTEN`], so that a
//! machine that reboots into the same fault is not fenced in a loop.
//!
//! The service runs the agents; nothing here blocks on them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use wolfpack_ownership::failover::{FENCE_AGAIN, Plan, Silences, waits_for_proof};
use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::fence::FenceReport;
use wolfpack_types::objects::{GroupState, Wanted};
use wolfpack_types::{GroupId, Instant, NodeId, NodeInc, Rule};

use crate::Output;
use crate::context::Context;

/// A node that was fenced so often within this time is not fenced again.
const OFTEN: Duration = Duration::from_secs(3600);
const OFTEN_MAX: usize = 3;
/// What this leader has asked for.
#[derive(Debug, Default)]
pub(crate) struct Fencing {
    /// Instances that were asked for, with what came of it: never asked for again.
    asked: BTreeSet<NodeInc>,
    /// Lost owners that have not been silent for long enough. They are fenced also if their groups move first.
    early: BTreeSet<NodeInc>,
    /// Under way, and the instances that the success of the agents proves over.
    running: BTreeMap<NodeId, BTreeSet<NodeInc>>,
    /// When agents were started for a node.
    times: BTreeMap<NodeId, VecDeque<Instant>>,
    /// That it is too often was said.
    said: BTreeSet<NodeId>,
    /// When the agents for a node have failed last.
    failed: BTreeMap<NodeId, Instant>,
    /// Groups of which was said that they wait for a proof, and of whom.
    waiting: BTreeMap<GroupId, NodeInc>,
}

impl Fencing {
    /// The plan waits for owners that are lost: those that can be are ended from outside meanwhile.
    /// Returns when to call again.
    pub(crate) fn seek(
        &mut self,
        cx: &mut Context<'_>,
        plan: &Plan,
        silences: &Silences,
    ) -> Option<Instant> {
        let now = cx.now;
        let times = &cx.config.times;
        // Half a second of silence may move groups, but must not switch a machine off.
        let due = |who: &NodeInc| {
            let lost = silences
                .of
                .get(&who.node)
                .filter(|lost| lost.who == *who && lost.over.is_none())?;
            times.short.map(|_| lost.since + times.detect() + times.probe)
        };
        let unproven = std::mem::take(&mut self.early).into_iter();
        let unproven =
            unproven.filter(|who| due(who).is_some() && !cx.membership.dead.contains_key(who));
        let ripe: BTreeSet<NodeInc>;
        (self.early, ripe) =
            unproven.chain(plan.lost.iter().copied()).partition(|who| due(who) > Some(now));
        self.early.retain(|who| cx.config.fencing.contains_key(&who.node));
        // One that this instance has never heard may just be booting.
        let silent = |node: &NodeId| {
            let peer = cx.membership.peers.get(node);
            peer.is_some_and(|p| !p.is_linked_to(cx.config.me.node))
        };
        let mut lost: BTreeMap<NodeId, BTreeSet<NodeInc>> = BTreeMap::new();
        for who in ripe {
            let able = cx.config.fencing.contains_key(&who.node);
            let failed = self.failed.get(&who.node);
            let again = failed.is_some_and(|&at| now >= at + FENCE_AGAIN)
                && plan.unproven.values().any(|waits| *waits == who);
            let new = again || !self.asked.contains(&who);
            if able && new && silent(&who.node) {
                lost.entry(who.node).or_default().insert(who);
            }
        }
        for (node, instances) in lost {
            // Whoever is being ended is ended for good: a second agent would find it coming back.
            if !self.running.contains_key(&node) {
                self.fence(cx, node, instances, plan);
            }
        }
        self.early.iter().filter_map(due).min()
    }

    fn fence(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeId,
        instances: BTreeSet<NodeInc>,
        plan: &Plan,
    ) {
        let now = cx.now;
        let Some(&newest) = instances.last() else { return };
        // As long as a second agent is of use.
        let until = plan.waits.get(&node).copied().unwrap_or(now + FENCE_AGAIN);
        let name = cx.name(node);
        self.asked.extend(instances.iter().copied());
        if !self.again(now, node) {
            if self.said.insert(node) {
                let text = format!(
                    "node {name} is not fenced again: it was fenced {OFTEN_MAX} times within the \
                     last hour. Its groups wait for the end of its lease; those that may outlive \
                     it wait for proof"
                );
                let kind = EventKind::FenceFailed { node, tried: Vec::new() };
                cx.event(Severity::Warning, kind, text);
            }
            return;
        }
        let agents = cx.config.fencing.get(&node).cloned().unwrap_or_default();
        let text = format!(
            "node {name} is lost and is being fenced by {}{}",
            agents.join(", else "),
            if plan.waits.contains_key(&node) { ", while its lease expires" } else { "" }
        );
        cx.event(Severity::Warning, EventKind::FenceStarted { node, agents }, text);
        self.running.insert(node, instances);
        cx.out.output(Output::Fence { who: newest, until });
    }

    /// The agents have ended. Their success proves the instances over that were lost when they were
    /// asked, which are returned; of a later instance of the node it says nothing.
    pub(crate) fn ended(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeId,
        report: &FenceReport,
    ) -> BTreeSet<NodeInc> {
        let Some(instances) = self.running.remove(&node) else { return BTreeSet::new() };
        if report.succeeded() {
            return instances;
        }
        let text = format!("node {} could not be fenced: {report}", cx.name(node));
        let kind = EventKind::FenceFailed { node, tried: report.tried.clone() };
        cx.event(Severity::Warning, kind, text);
        self.failed.insert(node, cx.now);
        // A machine that goes on was not ended in a circle.
        if let Some(times) = self.times.get_mut(&node) {
            times.pop_back();
        }
        if !cx.config.rules.holds(Rule::FenceSucceeded) { instances } else { BTreeSet::new() }
    }

    /// Says once of each group that it waits for a proof, for whom, and what helps.
    pub(crate) fn note_unproven(&mut self, cx: &mut Context<'_>, plan: &Plan) {
        self.waiting.retain(|group, who| plan.unproven.get(group) == Some(who));
        let database = cx.database;
        let wanted = |id| database.groups().get(id).is_some_and(|g| g.wanted == Wanted::Online);
        for (&group, &who) in plan.unproven.iter().filter(|(group, _)| wanted(group)) {
            if self.waiting.insert(group, who).is_some() {
                continue;
            }
            let Some(resource) = database.unproven(group, who, None) else { continue };
            let name = database.group_name(group);
            let view = cx.membership.installed.as_ref();
            let back = view.is_some_and(|view| view.has_node(who.node));
            let why = waits_for_proof(cx.name(who.node), &resource.name, back);
            let text = format!("group '{name}' does not start elsewhere: {why}");
            let state = GroupState::Offline.to_string();
            cx.event(Severity::Error, EventKind::GroupState { group, name, state }, text);
        }
    }

    /// Whether a node may be fenced once more; counts it.
    fn again(&mut self, now: Instant, node: NodeId) -> bool {
        let times = self.times.entry(node).or_default();
        times.retain(|&at| now - at < OFTEN);
        let may = times.len() < OFTEN_MAX;
        if may {
            times.push_back(now);
            self.said.remove(&node);
        }
        may
    }
}
