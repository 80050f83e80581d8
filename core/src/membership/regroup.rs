//! Starts a regroup when a node is lost (P3: Activate, Closing, Pruning).
//!
//! ```text
//!  detector: "unreachable" --> on_reach --> consider_regroup --> reason: Loss
//!                                                                    |
//!                                     prepare <-- regroup <-- (this node's turn)
//! ```
//!
//! Every other reason for a new view takes the same path from [`Core::consider_regroup`], which
//! runs after each input. `turn` decides when it is this node's turn, `candidates` selects the
//! members, and `coordinator` runs the attempt.

use std::collections::BTreeSet;
use std::time::Duration;

use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::membership::Stage;
use wolfpack_types::{Instant, Members, NodeId, NodeInc, Rule, View, millis};

use super::RegroupRequest;
use super::attempt::Proposal;
use super::choose::Purpose;
use super::planned::TABLE_PERIOD;
use crate::Core;

/// Time for an evicted member to hand over its groups and leave by itself.
const EVICT_TIMEOUT: Duration = Duration::from_secs(25);

/// The need for a new view: since when it has existed, and why.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Want {
    since: Instant,
    pub(super) reason: Reason,
    /// When this node may coordinate, according to its rank.
    pub(super) due: Instant,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Reason {
    /// No view that includes this instance is installed.
    NotInstalled,
    /// A newer view was accepted or a newer ballot promised, but no view was installed.
    Unfinished,
    /// Members are silent or have restarted as new instances.
    Loss(BTreeSet<NodeInc>),
    Requested(RegroupRequest),
    /// Nodes are ready to join.
    Join,
    /// The witness is no longer needed. Without it, a failover need not wait for its longer lease.
    DropWitness,
    /// The votes or the witness must change.
    Table,
}

impl Reason {
    /// Compares only the variants, so that a second loss does not restart the wait.
    fn same_kind(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }
}

/// Whether this node lacks quorum, and which nodes it last reported as missing.
#[derive(Debug, Default)]
pub(crate) struct NoQuorum {
    noted: bool,
    missing: BTreeSet<NodeId>,
}

impl NoQuorum {
    /// Whether quorum was missing when this node last tried to regroup.
    pub(crate) const fn is_noted(&self) -> bool {
        self.noted
    }

    /// Forgets the missing nodes, so that the next loss of quorum is reported again.
    pub(super) fn is_over(&mut self) {
        self.missing.clear();
    }
}

impl Core {
    /// Handles a change in a node's reachability, reported by the failure detector.
    pub(crate) fn on_reach(&mut self, now: Instant, node: NodeId, reach: Reach, silence: Duration) {
        if let Some(peer) = self.membership.peers.get_mut(&node) {
            peer.reach = reach;
        }
        // A node that was merely late does not reset the back-off.
        if reach == Reach::Up && silence >= self.config.times.shortened().detect() {
            self.membership.back_offs.somebody_came();
            self.membership.pair.hears_again();
            self.note_return(now, node);
        }
        self.events.look_at_nodes();
        let silent_ms = millis(silence);
        let (severity, what) = match reach {
            Reach::Up => (Severity::Info, "heard"),
            Reach::Suspected => (Severity::Warning, "suspected"),
            Reach::Unreachable => (Severity::Warning, "unreachable"),
        };
        let mut text = format!("node {} is {what}", self.name(node));
        if reach != Reach::Up {
            text += &format!(": no heartbeat on any network for {silent_ms} ms");
        }
        let silent_ms = (reach != Reach::Up).then_some(silent_ms);
        self.event(severity, EventKind::NodeReach { node, reach, silent_ms }, text);
        if reach == Reach::Unreachable {
            self.consider_regroup(now);
        }
    }

    /// Checks whether a new view is needed, and starts an attempt if it is this node's turn.
    pub(crate) fn consider_regroup(&mut self, now: Instant) {
        self.membership.back_offs.pass(now);
        self.watch_exits(now);
        self.watch_late_creation(now);
        if let Some(attempt) = &self.membership.attempt {
            if now - attempt.started <= attempt.budget {
                return;
            }
            self.attempt_timed_out(now);
        }
        if !self.membership.is_forcing() && self.membership.record.accepted.is_some() {
            self.consider_take_over(now);
        }
        if self.consider_force(now) {
            self.membership.want = None;
            return;
        }
        // This node is about to promise the `Prepare` in hand, so its coordinator has the turn.
        let in_hand = self.membership.pending.is_some();
        if self.membership.record.accepted.is_none() || in_hand || self.exiting {
            self.membership.want = None;
            return;
        }
        let Some(reason) = self.reason(now) else {
            self.membership.want = None;
            // Any missing nodes have returned without a new view.
            self.membership.no_quorum = NoQuorum::default();
            self.membership.reprieve.settle();
            return;
        };
        let since = match &self.membership.want {
            Some(w) if w.reason.same_kind(&reason) => w.since,
            _ => {
                self.activate(now, &reason);
                now
            }
        };
        let due = self.due(now, since, &reason).max(self.membership.back_offs.over());
        self.membership.want = Some(Want { since, reason, due });
        if now >= due {
            self.regroup(now);
        }
    }

    /// Enters Activate after a loss of members. The first in turn writes its ballot immediately.
    fn activate(&mut self, now: Instant, reason: &Reason) {
        let Reason::Loss(gone) = reason else { return };
        for &who in gone {
            if self.is_deaf(now, who) && self.membership.settled() {
                let node = who.node;
                let text = format!(
                    "node {} is lost: it is heard, but receives no heartbeat from this node (a \
                     firewall?)",
                    self.name(node)
                );
                let kind =
                    EventKind::NodeReach { node, reach: Reach::Unreachable, silent_ms: None };
                self.event(Severity::Warning, kind, text);
            }
        }
        self.stage(Stage::Activate, self.membership.queued.promised);
        let set = self.pruned(now);
        let first = self.rank(&set, reason) == 0 && now >= self.membership.back_offs.back_off();
        if first && self.eligible(&set) {
            self.write_ballot_early(now, self.needs_witness(&set));
        }
    }

    /// The reason for a new view, if there is one.
    fn reason(&self, now: Instant) -> Option<Reason> {
        let m = &self.membership;
        let Some(view) = m.installed.as_ref() else { return Some(Reason::NotInstalled) };
        let gone = self.gone(now, view);
        if !gone.is_empty() {
            return Some(Reason::Loss(gone));
        }
        if let Some(request) = m.requested {
            return Some(Reason::Requested(request));
        }
        if !m.settled() {
            return Some(Reason::Unfinished);
        }
        if view.leader() != self.config.me.node {
            return None;
        }
        if !self.joiners(now).is_empty() {
            return Some(Reason::Join);
        }
        let short = self.lengths.are_short(view.members.keys().copied());
        let stable = now - m.installed_at > self.config.times.shortened_if(short).detect() * 2;
        let spare = view.witness_in && !view.votes.witness_alone();
        let enough = view.votes.exceeds_half(view.members.keys().copied(), false);
        let all_here = view.members.keys().all(|n| {
            *n == self.config.me.node
                || m.peers.get(n).is_some_and(|p| p.standing.installed == view.ballot)
        });
        if stable && all_here && self.wanted_table(now).is_some() {
            return Some(Reason::Table);
        }
        let drop = spare && enough && stable && all_here && !self.introduces_witness(now, view);
        drop.then_some(Reason::DropWitness)
    }

    /// The members of the view that are silent, deaf, dead, expelled or replaced by a new instance.
    fn gone(&self, now: Instant, view: &View) -> BTreeSet<NodeInc> {
        let m = &self.membership;
        view.instances()
            .filter(|who| who.node != self.config.me.node)
            .filter(|who| {
                m.dead.contains_key(who)
                    || self.expelled(now, who.node)
                    || self.is_deaf(now, *who)
                    || m.peers
                        .get(&who.node)
                        .is_none_or(|p| p.reach == Reach::Unreachable || p.inc > who.inc)
            })
            .collect()
    }

    /// Whether an instance is heard, but does not hear this node and so acknowledges nothing.
    fn is_deaf(&self, now: Instant, who: NodeInc) -> bool {
        let m = &self.membership;
        let peer = m.peers.get(&who.node).filter(|p| p.inc == who.inc);
        peer.is_some_and(|p| p.reach != Reach::Unreachable && !p.row.contains(self.config.me.node))
            && !m.reprieve.lasts(now)
            && self.config.rules.holds(Rule::DeafIsLost)
    }

    /// Whether an evicted member is to be removed: its time to leave by itself is over, and the
    /// others need neither its vote nor its log.
    pub(super) fn expelled(&self, now: Instant, node: NodeId) -> bool {
        let m = &self.membership;
        // Allow extra time for the orderly stop of resources that still run there.
        let slowest = || self.running_by(|by| by.node == node).1;
        let late = m.evicted.get(&node).is_some_and(|&since| {
            now - since > EVICT_TIMEOUT && now - since > EVICT_TIMEOUT + slowest()
        });
        let stays = |n: &NodeId| !m.evicted.contains_key(n);
        late && !self.may_know_more(node)
            && m.installed.as_ref().is_some_and(|view| {
                self.eligible(&view.members.keys().copied().filter(stays).collect())
            })
    }

    /// Takes this node's turn: starts an attempt to form a view of the fully connected nodes.
    fn regroup(&mut self, now: Instant) {
        let set = self.pruned(now);
        let promised = self.membership.queued.promised;
        let fresh = self.membership.is_fresh(self.config.me);
        let with_others = fresh && set.len() > 1;
        if !self.eligible(&set) && !with_others {
            self.membership.back_offs.forgive();
            self.note_lost_quorum(now, &set);
            return;
        }
        if set.len() == 1 && self.awaits_partner(now) {
            return match self.membership.installed {
                Some(_) => self.membership.back_offs.back_off_until(now + self.config.times.tick()),
                None => self.note_lost_quorum(now, &set),
            };
        }
        self.membership.no_quorum.noted = false;
        let reason = self.membership.want.as_ref().map(|w| &w.reason);
        let table = reason == Some(&Reason::Table);
        if matches!(reason, Some(Reason::Loss(_))) {
            self.stage(Stage::Closing, promised);
            self.stage(Stage::Pruning, promised);
        }
        let members = self.members_of(&set);
        // Change votes only with unchanged members: a node that is left out may still hold a lease
        // under the current votes (P5).
        let same = self.membership.installed.as_ref().is_some_and(|v| v.members == members);
        if table && same {
            return self.change_table(now, members);
        }
        let witness = self.needs_witness(&set) || self.keeps_witness();
        self.prepare(now, Proposal::view(members, witness));
    }

    /// Starts a planned change of votes among the current members.
    fn change_table(&mut self, now: Instant, members: Members) {
        let Some((table, asks)) = self.wanted_table(now) else { return };
        self.membership.next_table = now + TABLE_PERIOD;
        let proposal = Proposal {
            purpose: Purpose::Table(table),
            ..Proposal::view(members, asks || self.keeps_witness())
        };
        self.prepare(now, proposal);
    }

    /// Reports that quorum is lost and which nodes are missing, once for each set of missing nodes.
    fn note_lost_quorum(&mut self, now: Instant, set: &BTreeSet<NodeId>) {
        self.membership.back_offs.back_off_until(now + self.config.times.vote_budget);
        self.membership.no_quorum.noted = true;
        self.note_cut_off(now);
        let nodes = self.config.nodes.keys().copied();
        let missing: BTreeSet<NodeId> = nodes.filter(|n| !set.contains(n)).collect();
        if missing == self.membership.no_quorum.missing {
            return;
        }
        let names: Vec<&str> = missing.iter().map(|&n| self.name(n)).collect();
        self.event(
            Severity::Error,
            EventKind::QuorumLost,
            format!("no quorum: waiting for {}", names.join(", ")),
        );
        self.membership.no_quorum.missing = missing;
    }

    /// The next deadline of the Membership Manager.
    pub(crate) fn membership_deadline(&self) -> Option<Instant> {
        let m = &self.membership;
        let attempt = m.attempt.as_ref().map(|a| a.started + a.budget + Duration::from_nanos(1));
        let want = m.want.as_ref().map(|w| w.due);
        // Joins, changes of votes and forced quorums need no deadline: the tick checks them.
        attempt.into_iter().chain(want).min()
    }
}
