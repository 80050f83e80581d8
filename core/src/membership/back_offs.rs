//! Back-offs and timeouts of regroups. All retries use one exponential back-off ([`Again`]), and
//! [`BackOffs`] holds their state. This module also computes how long an attempt to form a view may
//! take, and how long its promisers wait for it.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_database::Database;
use wolfpack_types::membership::WitnessKind;
use wolfpack_types::register::Exclusion;
use wolfpack_types::{Ballot, Instant, Members, NodeInc, View};

use crate::Core;
use crate::membership::{Peer, T_STABLE};

/// Maximum number of doublings of an attempt's timeout.
const DOUBLINGS_MAX: u32 = 3;
/// Maximum number of doublings caused by failed joins. Lower, because updates wait during a join.
const JOIN_DOUBLINGS_MAX: u32 = 2;
/// A new ballot's counter exceeds the highest one seen by at most 2 to this power.
const LEAD_BITS_MAX: u32 = 10;
/// Time for a slow disk (20 MB/s) to read or write one MiB four times.
const TRANSFER_PER_MIB: Duration = Duration::from_millis(200);

/// Exponential back-off: the pause doubles with each consecutive failure, up to a limit.
#[derive(Clone, Copy, Debug, Default)]
struct Again {
    failures: u32,
    /// Earliest time for the next try.
    at: Instant,
}

impl Again {
    fn failed(&mut self, now: Instant, pause: Duration, doublings: u32) {
        self.at = now + pause * 2_u32.pow(self.failures.min(doublings));
        self.failures = self.failures.saturating_add(1);
    }
}

/// This node's record of failed attempts.
#[derive(Debug, Default)]
pub(crate) struct BackOffs {
    /// Earliest time for this node's next attempt, after one has failed or while another node
    /// finishes its own.
    back_off: Instant,
    /// Back-off after attempts in which all voters promised but had too few votes.
    fruitless: Again,
    /// Back-off after ballots that a live view refused.
    refused: Again,
    /// Instances that are left out of the next views although their heartbeats arrive.
    suspended: BTreeMap<NodeInc, Again>,
    /// Per instance: the number of attempts that it has not answered since the last view.
    silent: BTreeMap<NodeInc, u32>,
    /// Number of this node's attempts that timed out since the last view, or since a node appeared.
    unanswered: u32,
    /// Number of attempts that a joining node did not answer, since the last successful join.
    lost_joins: u32,
    /// Number of timeout doublings of the attempt that this node promised last.
    promised: u32,
    /// Number of consecutive attempts of this node that met a higher ballot. `outbid_before` is its
    /// value from before the latest attempt began.
    outbid: u32,
    outbid_before: u32,
    witness: WitnessPart,
}

/// Results of recent attempts that decide whether the witness takes part in the next one.
#[derive(Debug, Default)]
struct WitnessPart {
    /// Votes were missing: the next attempt includes the witness, regardless of the vote tables.
    needed: bool,
    /// The witness failed to take part: leave it out unless it is needed.
    spared: bool,
    failed: bool,
    /// The witness failed twice: nodes that have not seen it fail coordinate first.
    out_of_reach: bool,
}

impl BackOffs {
    pub(super) fn new(now: Instant) -> Self {
        Self { back_off: now, ..Self::default() }
    }

    /// Starts no attempt on this node before `at`.
    pub(crate) fn back_off_until(&mut self, at: Instant) {
        self.back_off = self.back_off.max(at);
    }

    pub(super) const fn back_off(&self) -> Instant {
        self.back_off
    }

    /// When this node may try again.
    pub(super) fn over(&self) -> Instant {
        self.back_off.max(self.fruitless.at)
    }

    /// Records that all reachable voters promised but had too few votes. A retry would end the same
    /// way, so the pauses grow until another node appears.
    pub(super) fn too_few(&mut self, now: Instant, pause: Duration) {
        self.fruitless.failed(now, pause, DOUBLINGS_MAX);
    }

    pub(crate) const fn has_had_too_few(&self) -> bool {
        self.fruitless.failures > 0
    }

    /// Records that a live view refused this node's ballot. While such a view exists, this node
    /// starts no ballot until the back-off ends.
    pub(super) fn refused(&mut self, now: Instant) {
        self.refused.failed(now, T_STABLE, 2);
    }

    pub(super) const fn refused_until(&self) -> Instant {
        self.refused.at
    }

    /// Records that an attempt timed out waiting for `by`. A node that never answers must not keep
    /// the others from forming a view: a non-member is suspended after one timeout, a member after
    /// two.
    pub(super) fn not_answered(&mut self, now: Instant, by: &[NodeInc], view: Option<&View>) {
        let mut joins_lost = false;
        for &who in by {
            let member = view.is_some_and(|v| v.has(who));
            joins_lost |= !member;
            let times = self.silent.entry(who).or_insert(0);
            *times += 1;
            if *times >= if member { 2 } else { 1 } {
                self.suspend(who, now);
            }
        }
        self.unanswered += 1;
        self.lost_joins += u32::from(joins_lost);
    }

    /// Leaves an instance out of the next views for T_stable, and for twice as long on repetition.
    /// Every attempt to admit an unresponsive node holds up the members.
    pub(crate) fn suspend(&mut self, who: NodeInc, now: Instant) {
        self.suspended.entry(who).or_default().failed(now, T_STABLE, 1);
    }

    pub(super) fn is_suspended(&self, who: NodeInc) -> bool {
        self.suspended.get(&who).is_some_and(|again| again.at > Instant::ZERO)
    }

    /// Lifts all suspensions: a slow member is better than no quorum.
    pub(super) fn forgive(&mut self) {
        self.suspended.clear();
    }

    /// Lifts the suspensions that have expired.
    pub(super) fn pass(&mut self, now: Instant) {
        for again in self.suspended.values_mut().filter(|again| again.at <= now) {
            again.at = Instant::ZERO;
        }
    }

    /// Resets the back-offs that a newly reachable node or a new instance makes obsolete.
    pub(crate) fn somebody_came(&mut self) {
        self.fruitless = Again::default();
        self.unanswered = 0;
    }

    /// Resets the state when a view is installed: the attempt that this node yielded to has
    /// finished, and whatever failed before may work now.
    pub(super) fn installed(&mut self, now: Instant, former: Option<&View>, view: &View) {
        if former.is_some_and(|former| view.members.keys().any(|&n| !former.has_node(n))) {
            self.lost_joins = 0;
        }
        self.somebody_came();
        self.back_off = now;
        self.refused = Again::default();
        (self.outbid, self.outbid_before) = (0, 0);
        self.silent.clear();
        for (_, again) in self.suspended.iter_mut().filter(|(who, _)| view.has(**who)) {
            again.failures = 0;
        }
        self.suspended.retain(|_, again| again.failures > 0 || again.at > Instant::ZERO);
        self.witness = WitnessPart::default();
    }

    /// Records the number of timeout doublings in the `Prepare` that this node has promised.
    pub(super) fn promised_to(&mut self, doublings: u8) {
        self.promised = u32::from(doublings).min(DOUBLINGS_MAX);
    }

    /// How often an attempt's timeout is doubled. A disk or network that is slower than the
    /// configured times assume must not block a view or a join indefinitely. Every second attempt
    /// that times out doubles the timeout, and so does every join that was not answered.
    fn doublings(&self, joins: bool) -> u32 {
        let joins = if joins { self.lost_joins.min(JOIN_DOUBLINGS_MAX) } else { 0 };
        (self.unanswered / 2).min(DOUBLINGS_MAX).max(joins)
    }

    /// Records that the promisers had too few votes. The next attempt includes the witness,
    /// regardless of the vote tables.
    pub(super) const fn votes_were_missing(&mut self) {
        self.witness.needed = true;
    }

    /// Records the start of an attempt. Missing votes bring in the witness for one attempt only,
    /// because other nodes may have appeared since.
    pub(super) fn begins(&mut self) {
        self.witness.needed = false;
        self.outbid_before = std::mem::take(&mut self.outbid);
    }

    /// Records that the current attempt has met a higher ballot.
    pub(super) const fn was_outbid(&mut self) {
        self.outbid = self.outbid_before.saturating_add(1);
    }

    /// How far the next ballot's counter is above the highest one seen. That counter is stale by
    /// the time of this node's turn, so a rival that tries more often, yet never forms a view,
    /// would outbid this node indefinitely. The lead therefore grows from the second consecutive
    /// defeat. The rival is never beaten twice in a row and gets no lead.
    pub(super) fn lead(&self) -> u64 {
        1 << self.outbid.saturating_sub(1).saturating_mul(2).min(LEAD_BITS_MAX)
    }

    pub(super) const fn needs_witness(&self) -> bool {
        self.witness.needed
    }

    /// Records that the witness failed in an attempt. `spare` is true if the members are a majority
    /// without it.
    pub(super) const fn witness_failed(&mut self, spare: bool) {
        self.witness.spared = spare || self.witness.failed;
        self.witness.failed = true;
    }

    pub(super) const fn has_witness_failed(&self) -> bool {
        self.witness.failed
    }

    /// Whether the next attempt leaves out the witness unless it is needed.
    pub(super) const fn spares_witness(&self) -> bool {
        self.witness.spared
    }

    pub(super) const fn witness_is_out_of_reach(&mut self) {
        self.witness.out_of_reach = true;
    }

    pub(super) const fn witness_is_back(&mut self) {
        self.witness.out_of_reach = false;
    }

    /// Whether this node yields its turn to nodes that have not found the witness unreachable.
    pub(super) const fn lets_others_ask_witness(&self) -> bool {
        self.witness.out_of_reach
    }
}

impl Core {
    /// Handles a voter's `Nack`. `refused` is true if the voter is protecting its own live view.
    pub(crate) fn on_nack(&mut self, now: Instant, from: NodeInc, counter: u64, refused: bool) {
        self.membership.saw_counter(counter);
        let wait = if refused {
            self.membership.back_offs.refused(now);
            self.refused_by(from.node);
            self.refused_by_earlier_force(from.node);
            let has_view = |p: &Peer| p.standing.installed > Ballot::default();
            if !self.membership.peers.get(&from.node).is_some_and(has_view) {
                // The voter has no view either, but distrusts this node: go on without it.
                self.membership.back_offs.suspend(from, now);
            }
            self.yield_budget() * 3
        } else {
            self.membership.back_offs.was_outbid();
            self.rank_back_off()
        };
        self.give_up(now, wait, &format!("node {} did not promise", from.node));
    }

    /// Back-off after a lost ballot: a third of the vote budget per rank, plus jitter.
    pub(crate) fn rank_back_off(&mut self) -> Duration {
        let me = self.config.me.node;
        let rank = self.config.nodes.keys().position(|&n| n == me).unwrap_or(0);
        let step = self.config.times.vote_budget / 3;
        step * u32::try_from(rank).unwrap_or(u32::MAX) + self.random.jitter(step)
    }

    fn challenge_wait(&self) -> Duration {
        let challenged = self.witness_exclusion() == Some(Exclusion::Reserve);
        if challenged { self.config.times.challenge_wait() } else { Duration::ZERO }
    }

    /// The current timeout of one attempt, with or without the witness.
    pub(crate) fn attempt_budget(&self, witness: bool) -> Duration {
        self.budget(witness, self.membership.back_offs.doublings(false))
    }

    /// The timeout of an attempt with the given number of doublings.
    pub(crate) fn budget(&self, witness: bool, doublings: u32) -> Duration {
        let times = &self.config.times;
        let disk =
            if witness { self.challenge_wait() + times.command_timeout } else { Duration::ZERO };
        times.vote_budget * 2 * 2_u32.pow(doublings) + disk + self.transfer_time(witness)
    }

    /// The number of timeout doublings for the next attempt. A creation gets the maximum: no other
    /// node can create the cluster meanwhile, and an administrator would have to repeat it.
    pub(crate) fn doublings(&self, members: &Members, creating: bool, witness: bool) -> u32 {
        let m = &self.membership;
        let joins = m.installed.as_ref().is_some_and(|v| members.keys().any(|&n| !v.has_node(n)));
        // No extra time for a join with the witness: it renews no lease during an attempt.
        if creating { DOUBLINGS_MAX } else { m.back_offs.doublings(joins && !witness) }
    }

    /// Extra time for a database that goes to a witness disk or comes from a backup. It must be
    /// read, transferred and rewritten, which a fixed timeout would abort every time.
    pub(crate) fn transfer_time(&self, witness: bool) -> Duration {
        let disk = self.witness_spec().is_some_and(|w| w.kind == WitnessKind::Disk);
        let own = if witness && disk { self.database.row_bytes() } else { 0 };
        let bytes = own.max(self.membership.restoring().map_or(0, Database::row_bytes));
        TRANSFER_PER_MIB * u32::try_from(bytes >> 20).unwrap_or(u32::MAX)
    }

    /// One budget (P3), including the challenge if the witness has a reservation.
    pub(crate) fn yield_budget(&self) -> Duration {
        self.config.times.vote_budget * 2 + self.challenge_wait()
    }

    /// How long a voter that promised another node's ballot waits before it starts its own.
    pub(crate) fn time_to_finish(&self) -> Duration {
        let votes = self.config.times.vote_budget * 2;
        votes * 2_u32.pow(self.membership.back_offs.promised) + self.challenge_wait()
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_types::{Incarnation, NodeId};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_pause_doubles_with_each_failure_up_to_its_limit() {
        let (now, mut again) = (Instant(0), Again::default());
        let pauses: Vec<u64> = (0..5)
            .map(|_| {
                again.failed(now, SECOND, 2);
                again.at.since(now).as_secs()
            })
            .collect();
        assert_eq!(pauses, [1, 2, 4, 4, 4]);
    }

    #[test]
    fn who_tries_seldom_comes_to_outbid_a_rival_that_tries_often() {
        /// Makes one attempt at a voter. Returns whether the voter promised.
        fn bid((back_offs, seen): &mut (BackOffs, u64), promised: &mut u64) -> bool {
            let counter = *seen + back_offs.lead();
            back_offs.begins();
            let won = counter > *promised;
            if !won {
                back_offs.was_outbid();
            }
            *promised = counter.max(*promised);
            *seen = *promised;
            won
        }
        for (often, tries) in [(2, 3), (10, 4), (500, 7)] {
            let (mut slow, mut rival, mut promised) = Default::default();
            let won = (1..100).find(|_| {
                for _ in 0..often {
                    bid(&mut rival, &mut promised);
                }
                bid(&mut slow, &mut promised)
            });
            assert_eq!(won, Some(tries), "against {often} attempts for each of its own");
            assert_eq!(slow.0.lead(), 1, "a lead that stayed would shut the rival out");
        }
    }

    #[test]
    fn a_stranger_that_does_not_answer_is_left_out_at_once_and_for_longer_each_time() {
        let who = NodeInc::new(NodeId::new(2).unwrap(), Incarnation(1));
        let mut now = Instant(1);
        let mut back_offs = BackOffs::new(now);
        for leases in [1, 2, 2] {
            back_offs.not_answered(now, &[who], None);
            back_offs.pass(now + (T_STABLE * leases - SECOND));
            assert!(back_offs.is_suspended(who), "{leases}");
            now += T_STABLE * leases;
            back_offs.pass(now);
            assert!(!back_offs.is_suspended(who), "{leases}");
        }
        assert_eq!(back_offs.doublings(true), 2, "a node that is to be let in has more time");
    }
}
