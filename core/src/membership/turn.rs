//! Decides which node coordinates the next view, and when (P3: Activate, and turns by rank).

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Duration;

use wolfpack_types::heartbeat::Reach;
use wolfpack_types::register::Exclusion;
use wolfpack_types::{Ballot, Instant, NodeId, NodeInc, View};

use super::RegroupRequest;
use super::regroup::Reason;
use crate::Core;

impl Core {
    /// When this node may start an attempt: after the wait of Activate and the turns of the nodes
    /// that rank before it.
    pub(super) fn due(&self, now: Instant, since: Instant, reason: &Reason) -> Instant {
        let m = &self.membership;
        let short = matches!(reason, Reason::Loss(gone) if self.lengths.are_short(gone.iter().map(|w| w.node)));
        let times = self.config.times.shortened_if(short);
        let tick = times.tick();
        let set = self.pruned(now);
        let mut due = since;
        match reason {
            // One tick proves that the local timer works. Wait two if lost members may still be
            // running.
            Reason::Loss(gone) if gone.iter().all(|w| m.dead.contains_key(w)) => {
                // A proof does not depend on that timer; nodes with short leases go on at once.
                due += if short { Duration::ZERO } else { tick };
            }
            Reason::Loss(_) => due += times.suspected_wait,
            Reason::NotInstalled => {
                // Try to join an existing view first (P9).
                due = due.max(self.clock.started + times.detect() + Duration::from_secs(1));
                // Do not wait to be admitted by a node that is distrusted as evicted: it would
                // outbid this node at the witness during every such wait.
                let hosts = m.peers.iter().any(|(&n, p)| {
                    p.reach == Reach::Up && p.standing.installed > Ballot::ZERO && !self.is_out(n)
                });
                if hosts {
                    due += times.lease * 2;
                    due = due.max(m.back_offs.refused_until());
                }
            }
            // The last coordinator that this node promised may have a large database to write.
            Reason::Unfinished
                if m.queued.promised.node() != Some(self.config.me.node)
                    && !self.transfer_time(true).is_zero() =>
            {
                due = due.max(m.promised_at + self.time_to_finish() + self.transfer_time(true));
            }
            Reason::Unfinished
            | Reason::Requested(_)
            | Reason::Join
            | Reason::DropWitness
            | Reason::Table => {}
        }
        if self.some_member_is_suspected() {
            due = due.max(now + tick);
        }
        let needs_witness = self.needs_witness(&set);
        let mut turn = match self.against_rivals(&set, reason) {
            Ordering::Greater => 0,
            Ordering::Equal => self.rank(&set, reason),
            Ordering::Less => self.rank(&set, reason).max(1),
        };
        if needs_witness && m.back_offs.lets_others_ask_witness() && set.len() > 1 {
            turn += u32::try_from(set.len()).unwrap_or(u32::MAX);
        }
        due += self.attempt_budget(needs_witness) * turn;
        if needs_witness {
            due += self.deference(now, reason);
        }
        if turn == 0 && self.must_win_witness(&set, reason) {
            due += self.head_start(&set, times.tie_break);
        }
        due.max(self.reprieve_until(&set))
    }

    fn some_member_is_suspected(&self) -> bool {
        let m = &self.membership;
        m.installed.as_ref().is_some_and(|v| {
            v.instances().any(|who| {
                !m.dead.contains_key(&who)
                    && m.peers
                        .get(&who.node)
                        .is_some_and(|p| p.inc == who.inc && p.reach == Reach::Suspected)
            })
        })
    }

    /// This node's position in the order of coordinators. The leader of the installed view comes
    /// first, because it holds the quorum resource, then the others by ascending ID. A node that is
    /// asked to take over goes first, and a leaving node goes last.
    pub(super) fn rank(&self, set: &BTreeSet<NodeId>, reason: &Reason) -> u32 {
        let m = &self.membership;
        let me = self.config.me.node;
        if *reason == Reason::Requested(RegroupRequest::TakeOver) {
            return 0;
        }
        let leader = m.installed.as_ref().map(View::leader);
        // A restarted member or a joining node ranks after the current members.
        let member = |n: NodeId| {
            let inc =
                if n == me { Some(self.config.me.inc) } else { m.peers.get(&n).map(|p| p.inc) };
            let instance = inc.map(|inc| NodeInc::new(n, inc));
            instance.is_some_and(|instance| m.installed.as_ref().is_none_or(|v| v.has(instance)))
        };
        let mut order: Vec<NodeId> = set.iter().copied().collect();
        order.sort_by_key(|&n| (m.leaving.contains(&n), !member(n), Some(n) != leader, n));
        u32::try_from(order.iter().position(|&n| n == me).unwrap_or(0)).unwrap_or(u32::MAX)
    }

    /// Whether the witness is needed and its owner is lost but may still be running.
    fn must_win_witness(&self, set: &BTreeSet<NodeId>, reason: &Reason) -> bool {
        let Reason::Loss(gone) = reason else { return false };
        let leader = self.membership.installed.as_ref().map(View::leader);
        let owner_lost =
            gone.iter().any(|w| Some(w.node) == leader && !self.membership.dead.contains_key(w));
        owner_lost && self.needs_witness(set)
    }

    /// The head start that this node gives its rivals at the witness: `D_tie (1 + lost share)`, so
    /// that the owner and larger partitions come first.
    ///
    /// The constant term is omitted in two cases, where it would cost the survivor of two nodes its
    /// own lease: an owner that defends a reservation already gets its time during the challenge,
    /// and a witness on another machine needs time to answer.
    fn head_start(&self, set: &BTreeSet<NodeId>, tie: Duration) -> Duration {
        let Some(view) = &self.membership.installed else { return Duration::ZERO };
        let all = view.votes.sum(view.members.keys().copied(), false).max(1);
        let have = view.votes.sum(set.iter().copied(), false).min(all);
        let short =
            self.witness_exclusion() == Some(Exclusion::Reserve) || self.witness_is_remote();
        let start = if short { Duration::ZERO } else { tie };
        start + tie * (all - have) / all
    }
}
