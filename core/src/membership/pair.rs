//! Two nodes without a witness (P16): when a node that does not hear the other may go on alone, and
//! which of two that both went on yields. `planned` moves the deciding vote.

use std::time::Duration;

use wolfpack_database::Database;
use wolfpack_types::event::{EventKind, Proof, Severity};
use wolfpack_types::fence::FenceReport;
use wolfpack_types::pair::{Challenge, Challenged, OwnerLoss};
use wolfpack_types::{Ballot, Instant, NodeId, NodeInc, Rule, Seq, Times, millis};

use super::Peer;
use super::choose::Purpose;
use crate::context::context;
use crate::{Core, ExitReason, Output};

/// The survivor runs no agent for this long after its lease, so that a living owner fences first.
pub const HEAD_START: Duration = Duration::from_secs(5);
/// An agent's success counts for this long after the survivor's lease. The owner waits as long (T4).
const RACE: Duration = Duration::from_secs(40);
const FENCE_AGAIN: Duration = Duration::from_secs(5);
/// From one challenge to the next. An owner that is about to start an address needs gaps for its own probe.
const CHALLENGE_AGAIN: Duration = Duration::from_secs(1);
const DEFENDED_AGAIN: Duration = Duration::from_millis(250);
/// The time for which a result counts.
const CHALLENGE_COUNTS: Duration = Duration::from_millis(1500);
/// The ports of a switch do not return together.
const AFTER_CUT_OFF: Duration = Duration::from_secs(5);
/// After a power cut the other machine may boot more slowly, and have a newer database.
const AFTER_START: Duration = Duration::from_secs(30);
/// The event of a node that yields names this many changes.
const CHANGES_NAMED: usize = 10;

/// What the database and the updates that may be committed after it say about the pair.
#[derive(Clone, Debug)]
struct Terms {
    other: NodeId,
    /// What this node may do without the deciding vote.
    choice: OwnerLoss,
    /// The other node may believe that it is to fence.
    may_be_fenced: bool,
    would_serve: bool,
    addresses: Vec<Challenged>,
}

/// Of the database, and of the end of the log.
type Position = (Seq, (Ballot, Seq));

#[derive(Debug, Default)]
pub(crate) struct Pair {
    /// With the position for which they were computed.
    terms: Option<(Position, Option<Terms>)>,
    /// The challenge under way, with its start.
    asked: Option<Instant>,
    result: Option<(Instant, Challenge)>,
    cut_off_until: Instant,
    /// The instance whose agents are running, and the view that was accepted at their start.
    fencing: Option<(NodeInc, Ballot)>,
    fence_failed: Option<Instant>,
    /// When the lease of the other node has ended, while this one waits for a proof (T4).
    race: Option<Instant>,
    /// Since when this node has been alone in its view, and what administrators have changed.
    alone: Option<(Instant, Vec<String>)>,
    /// As the guard was told.
    outlives_lease: bool,
}

impl Pair {
    /// Whether this instance continues when the end of its lease ends its resources (T7).
    pub(crate) const fn outlives_lease(&self) -> bool {
        self.outlives_lease
    }

    pub(super) fn installed(&mut self, now: Instant, is_alone: bool) {
        (self.race, self.result, self.fence_failed) = (None, None, None);
        self.alone = is_alone.then(|| self.alone.take().unwrap_or((now, Vec::new())));
    }

    /// The other node is heard again, so what a challenge has found is outdated.
    pub(super) const fn hears_again(&mut self) {
        self.result = None;
    }

    /// Remembers a change that would be given up if this node had to yield.
    pub(crate) fn note_change(&mut self, words: impl FnOnce() -> Option<String>) {
        if let Some((_, changes)) = self.alone.as_mut().filter(|(_, c)| c.len() <= CHANGES_NAMED) {
            changes.extend(words());
        }
    }

    /// The result of the last challenge, while it counts.
    pub(super) fn recent_result(&self, now: Instant) -> Option<Challenge> {
        self.result.filter(|&(at, _)| now - at < CHALLENGE_COUNTS).map(|(_, result)| result)
    }

    pub(crate) fn challenged(&mut self, now: Instant, result: Challenge) {
        // A result is as old as its first probe, which matters after a stall.
        self.result = self.asked.take().map(|asked| (asked, result));
        if matches!(result, Challenge::CutOff | Challenge::Failed) {
            self.cut_off_until = now + AFTER_CUT_OFF;
        }
    }
}

impl Core {
    /// Either node may have applied any part of the log's tail, so all of its states count (T6).
    fn pair_terms(&mut self) -> Option<Terms> {
        let position = (self.database.seq(), self.log.last());
        if let Some((_, terms)) = self.membership.pair.terms.as_ref().filter(|t| t.0 == position) {
            return terms.clone();
        }
        let me = self.config.me.node;
        let state = |database: &Database| Some((database.partner(me)?, database.owner_loss()));
        let mut states = vec![state(&self.database)];
        let mut logged = None;
        let tail =
            if self.config.rules.holds(Rule::PairTail) { self.log.after(position.0) } else { None };
        for entry in tail.unwrap_or_default() {
            let database = logged.get_or_insert_with(|| self.database.clone());
            database.apply(&entry);
            states.push(state(database));
        }
        let newest = logged.as_ref().unwrap_or(&self.database);
        // The stored database of a node without a view is merely old.
        let is_agreed = self.membership.installed.is_none() && newest.is_pair()
            || states.iter().all(|state| *state == states[0]);
        let addresses = newest.defended_addresses(|name| self.config.heartbeat_network(name));
        let choice = match newest.owner_loss() {
            _ if !is_agreed => OwnerLoss::Wait,
            OwnerLoss::TakeOver
                if newest
                    .owner_loss_obstacle(|name| self.config.heartbeat_network(name))
                    .is_some() =>
            {
                OwnerLoss::Wait
            }
            choice => choice,
        };
        let may_be_fenced = states.iter().flatten().any(|state| state.1 == OwnerLoss::Fence);
        let other = states.iter().flatten().next_back().map(|state| state.0);
        let would_serve = newest.would_take_groups(me);
        let terms =
            other.map(|other| Terms { other, choice, may_be_fenced, would_serve, addresses });
        self.membership.pair.terms = Some((position, terms.clone()));
        terms
    }

    pub(super) fn is_in_pair(&mut self) -> bool {
        self.pair_terms().is_some()
    }

    fn has_deciding_vote(&self) -> bool {
        self.tables().iter().all(|table| table.exceeds_half([self.config.me.node], false))
    }

    /// Such a promise voids this node's votes: the other node has them in that lineage.
    fn has_promised_later_force(&self) -> bool {
        let m = &self.membership;
        m.queued.promised.force != m.accepted_ballot().force
    }

    fn decides_alone(&self) -> bool {
        self.has_deciding_vote() && !self.has_promised_later_force()
    }

    /// Tells the guard whether this instance may have to fence after its lease (T7). The next one could
    /// not: the end of this one lets the owner commit alone.
    pub(crate) fn prepare_to_survive(&mut self) {
        let outlives = self.pair_terms().is_some_and(|terms| terms.choice == OwnerLoss::Fence)
            && self.membership.installed.is_some()
            && !self.decides_alone()
            && self.config.rules.holds(Rule::PairStays);
        if std::mem::replace(&mut self.membership.pair.outlives_lease, outlives) != outlives {
            self.output(Output::OutlivesLease(outlives));
        }
    }

    /// Whether a recent challenge has found no other owner. Starts the next one when it is due.
    fn is_undefended(&mut self, now: Instant, terms: &Terms) -> bool {
        if terms.addresses.is_empty() || !self.config.rules.holds(Rule::PairChallenge) {
            return true;
        }
        let pair = &mut self.membership.pair;
        let result = pair.recent_result(now);
        let is_calm = now >= pair.cut_off_until && !self.networks.interfaces.clients.are_lost(now);
        let pause =
            if result == Some(Challenge::Defended) { DEFENDED_AGAIN } else { CHALLENGE_AGAIN };
        if pair.asked.is_none() && pair.result.is_none_or(|(at, _)| now - at >= pause) {
            pair.asked = Some(now);
            self.output(Output::Challenge(terms.addresses.clone()));
        }
        is_calm && result == Some(Challenge::Undefended)
    }

    /// Whether a node with the deciding vote must not form a view of itself alone yet (T3, T4).
    pub(super) fn awaits_partner(&mut self, now: Instant) -> bool {
        let terms = self.has_deciding_vote().then(|| self.pair_terms()).flatten();
        // A take-over may have crossed the update that has ended the pair.
        let may_be_replaced = terms.is_some() || self.database.owner_loss() == OwnerLoss::TakeOver;
        if may_be_replaced && self.has_promised_later_force() {
            return true;
        }
        let Some(terms) = terms else { return false };
        if self.membership.installed.is_some() {
            return self.races(now, &terms);
        }
        let m = &self.membership;
        let own = m.accepted_ballot().force;
        let peer = m.peers.get(&terms.other);
        let is_replaced = peer.is_some_and(|peer| peer.standing.installed.force > own);
        let was_together = m.record.accepted.as_ref().is_some_and(|v| v.has_node(terms.other));
        let is_heard = self.is_heard(terms.other);
        let must_wait = match terms.choice {
            OwnerLoss::TakeOver => is_replaced && is_heard,
            OwnerLoss::Wait | OwnerLoss::Fence => is_replaced || is_heard || was_together,
        };
        let is_undefended = self.is_undefended(now, &terms);
        (must_wait || !is_undefended) && self.config.rules.holds(Rule::PairStart)
    }

    /// Whether an attempt must be given up because the node that it leaves out could still fence this
    /// one, and would then lack what the new view commits (T4). `bound` has the end of its lease.
    pub(super) fn enters_race(&mut self, now: Instant, bound: impl Fn(NodeId) -> Instant) -> bool {
        let attempt = self.membership.attempt();
        let is_forced = matches!(attempt.proposal.purpose, Purpose::Force(_));
        let had_two = attempt.chosen().1.base.as_ref().is_some_and(|v| v.members.len() > 1);
        if is_forced || !had_two || attempt.members().len() > 1 || !self.decides_alone() {
            return false;
        }
        let Some(terms) = self.pair_terms() else { return false };
        self.membership.pair.race = Some(bound(terms.other) + self.config.times.margin);
        self.races(now, &terms)
    }

    /// Whether the race is open. This node tries to end it by fencing, if it can serve.
    fn races(&mut self, now: Instant, terms: &Terms) -> bool {
        let m = &self.membership;
        let Some((since, who)) = m.pair.race.zip(self.rival(terms.other)) else { return false };
        let until = since + Times::drifted(RACE);
        let is_over = m.dead.contains_key(&who)
            || m.peers.get(&who.node).is_some_and(|peer| peer.inc > who.inc)
            || now >= until;
        if is_over || !terms.may_be_fenced || !self.config.rules.holds(Rule::PairRace) {
            return false;
        }
        // Half a second of silence must not switch a machine off.
        let is_due = now >= since + self.config.times.detect() && m.installed.is_some();
        let is_left_alone = self.database.is_left_alone(who.node);
        if is_due && !is_left_alone && !self.networks.interfaces.clients.are_lost(now) {
            self.fence_partner(now, who, until);
        }
        true
    }

    /// The instance of the other node in the accepted view.
    fn rival(&self, other: NodeId) -> Option<NodeInc> {
        self.membership.queued.accepted.as_ref()?.instances().find(|who| who.node == other)
    }

    fn fence_partner(&mut self, now: Instant, who: NodeInc, until: Instant) {
        let m = &mut self.membership;
        if m.pair.fencing.is_some() || m.pair.fence_failed.is_some_and(|at| now < at + FENCE_AGAIN)
        {
            return;
        }
        m.pair.fencing = Some((who, m.accepted_ballot()));
        let agents = self.config.fencing.get(&who.node).cloned().unwrap_or_default();
        let text = format!("node {} is lost and is being fenced", self.name(who.node));
        self.event(Severity::Warning, EventKind::FenceStarted { node: who.node, agents }, text);
        self.output(Output::Fence { who, until });
    }

    /// Lets a node without the deciding vote follow the administrator's choice (T4, T5).
    pub(super) fn consider_take_over(&mut self, now: Instant) {
        let m = &self.membership;
        let is_idle = !m.record.learner && self.leave.is_none() && self.config.nodes.len() > 1;
        let is_alone = self.config.nodes.keys().all(|&node| !self.is_heard(node));
        let terms = (is_idle && is_alone && !self.decides_alone()).then(|| self.pair_terms());
        let Some(terms) = terms.flatten() else { return };
        let m = &self.membership;
        let lease_end = m.lease_end;
        let had_view = m.installed.is_some();
        let rival = self.rival(terms.other);
        let patience = rival.map(|who| self.failover.patience_ends(&context!(self, now), who));
        let is_patient = patience.is_some_and(|until| now < until);
        let would_serve = terms.would_serve;
        match (terms.choice, rival) {
            (OwnerLoss::TakeOver, _) if would_serve && !terms.addresses.is_empty() => {
                let due = if had_view { lease_end } else { self.clock.started + AFTER_START };
                if self.is_undefended(now, &terms) && now >= due && !is_patient {
                    self.take_over(now, terms.other, "its addresses are not defended", false);
                }
            }
            (OwnerLoss::Fence, Some(who)) if would_serve && had_view && self.is_in_race(now) => {
                let is_due = now >= lease_end + HEAD_START && !is_patient
                    || !self.config.rules.holds(Rule::PairHeadStart);
                if is_due && self.is_undefended(now, &terms) {
                    self.fence_partner(now, who, lease_end + RACE);
                }
            }
            // The result is for the administrator who is to confirm.
            _ => _ = self.is_undefended(now, &terms),
        }
    }

    /// Whether the owner is certain to have committed nothing without this node (T4).
    fn is_in_race(&self, now: Instant) -> bool {
        let lease_end = self.membership.lease_end;
        lease_end > Instant::ZERO && now < lease_end + RACE
            || !self.config.rules.holds(Rule::PairInTime)
    }

    /// Handles the end of agents that were run for the other node of a pair.
    pub(crate) fn partner_fenced(&mut self, now: Instant, report: &FenceReport) {
        let Some((who, ballot)) = self.membership.pair.fencing.take() else { return };
        if !report.succeeded() {
            self.membership.pair.fence_failed = Some(now);
            let text = format!("node {} could not be fenced: {report}", self.name(who.node));
            let kind = EventKind::FenceFailed { node: who.node, tried: report.tried.clone() };
            return self.event(Severity::Warning, kind, text);
        }
        self.on_dead(now, who, Proof::Fenced);
        // A view with a later instance of the other node may have formed meanwhile.
        let accepted = self.membership.queued.accepted.as_ref().map(|view| view.ballot);
        let may_take = accepted == Some(ballot) && !self.decides_alone() && self.is_in_race(now);
        if may_take && self.pair_terms().is_some_and(|terms| terms.choice == OwnerLoss::Fence) {
            self.take_over(now, who.node, "it is fenced", true);
        }
    }

    /// Ends this instance if the other node has taken over while this one went on (T5). An update that
    /// has ended the pair may have been committed without the other node, so the choice counts too.
    pub(crate) fn yield_if_replaced(&mut self, now: Instant) {
        let m = &self.membership;
        let own = m.accepted_ballot().force;
        let replaces = |(&node, peer): (&NodeId, &Peer)| {
            (peer.standing.installed.force > own && !self.database.is_evicted(node)).then_some(node)
        };
        let Some(node) = m.peers.iter().find_map(replaces) else { return };
        let applies = self.database.is_pair() || self.database.owner_loss() == OwnerLoss::TakeOver;
        let is_running = m.installed.is_some() && !self.exiting && self.is_heard(node);
        if !applies || !is_running || !self.config.rules.holds(Rule::PairYields) {
            return;
        }
        let mut text = format!("node {} has taken over, and this node yields", self.name(node));
        if let Some((since, changes)) = &m.pair.alone {
            let named = if changes.is_empty() {
                "none".into()
            } else {
                changes[..changes.len().min(CHANGES_NAMED)].join("; ")
            };
            let more = if changes.len() > CHANGES_NAMED { "; and more" } else { "" };
            text += &format!(
                ". Both may have run the groups for up to {} ms. Changes that are given up: \
                 {named}{more}",
                millis(now - *since)
            );
        }
        self.event(Severity::Error, EventKind::Yielded { to: node }, text);
        self.exit(ExitReason::Fenced("the other node has taken over".into()));
    }

    /// Reports that the view being accepted replaces one in which this node had gone on alone.
    pub(super) fn note_given_up(&mut self, leader: NodeId) {
        let was_alone = self.rival(leader).is_none() && self.membership.queued.accepted.is_some();
        if was_alone && self.is_in_pair() {
            let text = format!(
                "node {} has taken over: any change that was made here without it is given up",
                self.name(leader)
            );
            self.event(Severity::Warning, EventKind::Yielded { to: leader }, text);
        }
    }

    /// Handles a refusal by a running view to which this node can promise nothing, because it has
    /// promised a later force.
    pub(super) fn refused_by_earlier_force(&mut self, node: NodeId) {
        let m = &self.membership;
        let theirs = m.peers.get(&node).map(|peer| peer.standing.installed.force);
        if let Some(theirs) = theirs.filter(|&theirs| theirs < m.queued.promised.force) {
            self.resolve_fork(node, m.accepted_ballot().force == theirs);
        }
    }

    /// Gives up a database that cannot be continued in the running view of `node` (T5).
    /// `loses_nothing`: that view descends from this node's, which has only promised another force.
    pub(crate) fn resolve_fork(&mut self, node: NodeId, loses_nothing: bool) {
        let m = &self.membership;
        let is_running = m.peers.get(&node).is_some_and(|p| p.standing.installed > Ballot::ZERO);
        let is_out = is_running && m.installed.is_none() && !self.exiting;
        let may_discard = |terms: Terms| loses_nothing || terms.choice == OwnerLoss::TakeOver;
        if is_out && self.pair_terms().is_some_and(may_discard) {
            let text = format!(
                "node {} runs the groups, and its database replaces this node's: changes that were \
                 made here without it are given up",
                self.name(node)
            );
            self.event(Severity::Warning, EventKind::Yielded { to: node }, text);
            self.exit(ExitReason::Discarded);
        }
    }

    /// Why this node of a pair does not go on alone, as what it waits for.
    pub(crate) fn pair_waits_for(&self, now: Instant) -> Option<String> {
        let pair = &self.membership.pair;
        let (position, terms) = pair.terms.as_ref()?;
        let is_current = *position == (self.database.seq(), self.log.last());
        let terms = terms.as_ref().filter(|terms| is_current && !self.is_heard(terms.other))?;
        let why = match pair.recent_result(now) {
            Some(Challenge::Defended) => "sends no heartbeat, but still defends an address",
            Some(Challenge::CutOff) => "is silent, as is the gateway of this node",
            Some(Challenge::Failed) => {
                "is silent, but this node cannot ask for the addresses ('journalctl -u wolfpackd' says why)"
            }
            _ if pair.fence_failed.is_some() => "could not be fenced ('wolfpack events' says why)",
            _ if pair.fencing.is_some() => "is being fenced",
            _ if terms.choice == OwnerLoss::TakeOver && terms.would_serve => {
                "may be booting too; this node will take over by itself"
            }
            _ if self.decides_alone() => "may have taken over while this node was off",
            _ => "has the deciding vote, and may still be running",
        };
        Some(format!("node {}, which {why}", self.name(terms.other)))
    }
}
