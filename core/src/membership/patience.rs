//! What has failed is tried again, ever more patiently: one rule ([`Again`]) for all of it, and one place
//! that remembers it ([`Patience`]). Here is also how long an attempt to form a view may take, and how
//! long those who promised wait for it.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_types::membership::WitnessKind;
use wolfpack_types::register::Exclusion;
use wolfpack_types::{Ballot, Instant, Members, NodeInc, View};

use crate::Core;
use crate::database::Database;
use crate::membership::{Peer, T_STABLE};

/// The time of an attempt is doubled so often at most.
const DOUBLINGS_MAX: u32 = 3;
/// Where it lets a node in: the members' updates wait for it.
const JOIN_DOUBLINGS_MAX: u32 = 2;
/// A ballot leaves out 2 to the power of this counters at most.
const LEAD_BITS_MAX: u32 = 10;
/// A slow disk (20 MB/s) reads or writes a MiB four times.
const TRANSFER_PER_MIB: Duration = Duration::from_millis(200);

/// The rule for all that is tried again: the pause doubles with every failure in a row, so often at most.
#[derive(Clone, Copy, Debug, Default)]
struct Again {
    failures: u32,
    /// Not before this.
    at: Instant,
}

impl Again {
    fn failed(&mut self, now: Instant, pause: Duration, doublings: u32) {
        self.at = now + pause * 2_u32.pow(self.failures.min(doublings));
        self.failures = self.failures.saturating_add(1);
    }
}

/// What this node remembers of attempts that came to nothing.
#[derive(Debug, Default)]
pub(crate) struct Patience {
    /// No attempt of its own before this: one was lost, or another node is to finish its own.
    back_off: Instant,
    /// Attempts to which everybody agreed and that had too few votes for all that.
    fruitless: Again,
    /// Ballots that a living view refused.
    refused: Again,
    /// Instances that are left out of the next views though they are heard.
    suspended: BTreeMap<NodeInc, Again>,
    /// How many attempts in a row each instance has left unanswered.
    silent: BTreeMap<NodeInc, u32>,
    /// Own attempts that were not answered in time since the last view, or since somebody came.
    unanswered: u32,
    /// Nodes that did not answer when they were to be let in, since one came in.
    lost_joins: u32,
    /// How patient the attempt is that was promised last.
    promised: u32,
    /// The last own attempts that met a higher ballot, in a row; and what that was when the last one began.
    outbid: u32,
    outbid_before: u32,
    witness: WitnessPart,
}

/// What the last attempts say of the witness' part in the next one.
#[derive(Debug, Default)]
struct WitnessPart {
    /// Votes were missing: the next attempt takes it in, whatever the tables say.
    needed: bool,
    /// It did not take part: where it is not needed, go without it.
    spared: bool,
    failed: bool,
    /// It failed twice: whoever has not met that goes first.
    out_of_reach: bool,
}

impl Patience {
    pub(super) fn new(now: Instant) -> Self {
        Self { back_off: now, ..Self::default() }
    }

    /// No attempt of this node before `at`.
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

    /// Everybody heard has promised, and that was too few: the same again would come to the same.
    /// Until somebody else is heard the pauses grow.
    pub(super) fn too_few(&mut self, now: Instant, pause: Duration) {
        self.fruitless.failed(now, pause, DOUBLINGS_MAX);
    }

    pub(crate) const fn has_had_too_few(&self) -> bool {
        self.fruitless.failures > 0
    }

    /// A living view refused this node's ballot: while one lives, no further ones for a while.
    pub(super) fn refused(&mut self, now: Instant) {
        self.refused.failed(now, T_STABLE, 2);
    }

    pub(super) const fn refused_until(&self) -> Instant {
        self.refused.at
    }

    /// An attempt was not answered in time. Who never answers must not keep the others from a view: a
    /// stranger is left out the next time, a member the time after that.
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

    /// Leaves this instance out of the next views for T_stable, and longer each time: every attempt to let in who
    /// does not answer holds up the members.
    pub(crate) fn suspend(&mut self, who: NodeInc, now: Instant) {
        self.suspended.entry(who).or_default().failed(now, T_STABLE, 1);
    }

    pub(super) fn is_suspended(&self, who: NodeInc) -> bool {
        self.suspended.get(&who).is_some_and(|again| again.at > Instant::ZERO)
    }

    /// Better a slow member than no quorum.
    pub(super) fn forgive(&mut self) {
        self.suspended.clear();
    }

    /// Lets those in again whose time is over.
    pub(super) fn pass(&mut self, now: Instant) {
        for again in self.suspended.values_mut().filter(|again| again.at <= now) {
            again.at = Instant::ZERO;
        }
    }

    /// A node is heard that was not, or another instance of it.
    pub(crate) fn somebody_came(&mut self) {
        self.fruitless = Again::default();
        self.unanswered = 0;
    }

    /// A view is installed: what was yielded to has come about, and what failed may work now.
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

    /// Somebody's ballot was promised, who says how patient the attempt is.
    pub(super) fn promised_to(&mut self, patience: u8) {
        self.promised = u32::from(patience).min(DOUBLINGS_MAX);
    }

    /// How often the time of an attempt is doubled: a disk or a network that is slower than the times assume
    /// must not keep a quorum from a view, or a node out, for ever. Every second attempt that is not answered in
    /// time doubles it, and every node that did not answer when it was to be let in.
    fn doublings(&self, joins: bool) -> u32 {
        let joins = if joins { self.lost_joins.min(JOIN_DOUBLINGS_MAX) } else { 0 };
        (self.unanswered / 2).min(DOUBLINGS_MAX).max(joins)
    }

    /// The promises were too few votes: the next attempt asks the witness, whatever the tables say.
    pub(super) const fn votes_were_missing(&mut self) {
        self.witness.needed = true;
    }

    /// An attempt begins. The witness is asked once for each time that votes were missing: others may have
    /// come since.
    pub(super) fn begins(&mut self) {
        self.witness.needed = false;
        self.outbid_before = std::mem::take(&mut self.outbid);
    }

    /// The attempt under way has met a higher ballot.
    pub(super) const fn was_outbid(&mut self) {
        self.outbid = self.outbid_before.saturating_add(1);
    }

    /// By how much the next ballot is above the highest counter seen. That one is old when this node's turn comes:
    /// a rival that tries more often, and never gets a view, would outbid it for ever. So the lead grows from the
    /// second defeat in a row. The rival is not beaten twice in a row, and gets none.
    pub(super) fn lead(&self) -> u64 {
        1 << self.outbid.saturating_sub(1).saturating_mul(2).min(LEAD_BITS_MAX)
    }

    pub(super) const fn needs_witness(&self) -> bool {
        self.witness.needed
    }

    /// The witness has failed an attempt. `spare`: the members are a majority without it.
    pub(super) const fn witness_failed(&mut self, spare: bool) {
        self.witness.spared = spare || self.witness.failed;
        self.witness.failed = true;
    }

    pub(super) const fn has_witness_failed(&self) -> bool {
        self.witness.failed
    }

    /// The next attempt does without the witness where it is not needed.
    pub(super) const fn spares_witness(&self) -> bool {
        self.witness.spared
    }

    pub(super) const fn witness_is_out_of_reach(&mut self) {
        self.witness.out_of_reach = true;
    }

    /// Whoever has not found the witness out of reach goes first.
    pub(super) const fn lets_others_ask_witness(&self) -> bool {
        self.witness.out_of_reach
    }
}

impl Core {
    /// A voter did not promise. `refused`: its own view lives.
    pub(crate) fn on_nack(&mut self, now: Instant, from: NodeInc, counter: u64, refused: bool) {
        self.membership.saw_counter(counter);
        let wait = if refused {
            self.membership.patience.refused(now);
            self.refused_by(from.node);
            let instances = |p: &Peer| p.standing.installed > Ballot::default();
            if !self.membership.peers.get(&from.node).is_some_and(instances) {
                // It is in no view either, and does not believe this node: the others go without it.
                self.membership.patience.suspend(from, now);
            }
            self.yield_budget() * 3
        } else {
            self.membership.patience.was_outbid();
            self.rank_back_off()
        };
        self.give_up(now, wait, &format!("node {} did not promise", from.node));
    }

    /// Back-off after a lost ballot: rank x 100 ms and jitter.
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

    /// Longest time of one attempt, with or without the witness.
    pub(crate) fn attempt_budget(&self, witness: bool) -> Duration {
        self.budget(witness, self.membership.patience.doublings(false))
    }

    /// The time of an attempt of so much patience.
    pub(crate) fn budget(&self, witness: bool, doublings: u32) -> Duration {
        let times = &self.config.times;
        let disk =
            if witness { self.challenge_wait() + times.command_timeout } else { Duration::ZERO };
        times.vote_budget * 2 * 2_u32.pow(doublings) + disk + self.transfer_time(witness)
    }

    /// How patient the next attempt is. Nobody else can create a cluster meanwhile, and an administrator
    /// would have to repeat it.
    pub(crate) fn patience(&self, members: &Members, creating: bool, witness: bool) -> u32 {
        let m = &self.membership;
        let joins = m.installed.as_ref().is_some_and(|v| members.keys().any(|&n| !v.has_node(n)));
        // While the witness is asked it renews no lease.
        if creating { DOUBLINGS_MAX } else { m.patience.doublings(joins && !witness) }
    }

    /// For a database that goes to a witness disk, or comes from a backup: it is read, carried over and
    /// written anew, which a fixed time would cut short again and again.
    pub(crate) fn transfer_time(&self, witness: bool) -> Duration {
        let disk = self.witness_spec().is_some_and(|w| w.kind == WitnessKind::Disk);
        let own = if witness && disk { self.database.row_bytes() } else { 0 };
        let bytes = own.max(self.membership.restoring().map_or(0, Database::row_bytes));
        TRANSFER_PER_MIB * u32::try_from(bytes >> 20).unwrap_or(u32::MAX)
    }

    /// One budget, and the challenge where there may be one (P3).
    pub(crate) fn yield_budget(&self) -> Duration {
        self.config.times.vote_budget * 2 + self.challenge_wait()
    }

    /// How long a voter that promised somebody's ballot starts none of its own.
    pub(crate) fn time_to_finish(&self) -> Duration {
        let votes = self.config.times.vote_budget * 2;
        votes * 2_u32.pow(self.membership.patience.promised) + self.challenge_wait()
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
        /// An attempt at a voter; whether it was promised.
        fn bid((patience, seen): &mut (Patience, u64), promised: &mut u64) -> bool {
            let counter = *seen + patience.lead();
            patience.begins();
            let won = counter > *promised;
            if !won {
                patience.was_outbid();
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
        let mut patience = Patience::new(now);
        for leases in [1, 2, 2] {
            patience.not_answered(now, &[who], None);
            patience.pass(now + (T_STABLE * leases - SECOND));
            assert!(patience.is_suspended(who), "{leases}");
            now += T_STABLE * leases;
            patience.pass(now);
            assert!(!patience.is_suspended(who), "{leases}");
        }
        assert_eq!(patience.doublings(true), 2, "a node that is to be let in has more time");
    }
}
