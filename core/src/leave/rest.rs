//! Whether the other nodes can go on without one that leaves (P7). A vote counts here only if it
//! can be used at once. The answer only delays an exit; no lease or view depends on it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_database::Database;
use wolfpack_types::membership::{QuorumType, WitnessSpec, is_remote_witness};
use wolfpack_types::{Guid, Instant, NodeId, NodeInc, Times, View, VoteTable};

/// The members that a witness on another machine does not serve yet: it gives nothing for L_r to a
/// node that has just come to it (P4). Nodes do not report that wait, so it is counted from when
/// this node saw them come, which errs late.
#[derive(Debug, Default)]
pub(crate) struct Newcomers {
    witness: Option<Guid>,
    since: BTreeMap<NodeInc, Instant>,
}

impl Newcomers {
    /// Notes who is at the witness now. `cut_off`: the members that do not reach it.
    pub(crate) fn note(
        &mut self,
        now: Instant,
        view: Option<&View>,
        witness: Option<&WitnessSpec>,
        cut_off: &BTreeSet<NodeId>,
    ) {
        let witness = witness.filter(|w| is_remote_witness(&w.place)).map(|w| w.id);
        let mut before = std::mem::take(&mut self.since);
        if std::mem::replace(&mut self.witness, witness) != witness {
            before.clear();
        }
        let members = view.filter(|_| witness.is_some()).into_iter().flat_map(View::instances);
        let there = members.filter(|who| !cut_off.contains(&who.node));
        self.since = there.map(|who| (who, before.get(&who).copied().unwrap_or(now))).collect();
    }

    /// How long a node waits: its session with the witness may open a moment after it has joined.
    pub(crate) fn wait(times: &Times) -> Duration {
        Times::drifted(times.register_lease) + times.register_renew
    }

    /// The members that still wait.
    pub(crate) fn waiting(&self, now: Instant, times: &Times) -> BTreeSet<NodeId> {
        let waits = |since: Instant| now - since < Self::wait(times);
        self.since.iter().filter(|(_, since)| waits(**since)).map(|(who, _)| who.node).collect()
    }
}

/// The nodes that stay when this one has left.
#[derive(Debug)]
pub(super) struct Rest {
    /// Those that run, whether they are members or about to join.
    pub(super) running: BTreeSet<NodeId>,
    /// Those that are members.
    pub(super) members: BTreeSet<NodeId>,
    /// The witness answers, and one of them reaches it.
    pub(super) reach_witness: bool,
    /// The witness does not serve one of them yet.
    pub(super) wait_for_witness: bool,
    /// All of them have installed the view, and no other is under way.
    pub(super) settled: bool,
}

impl Rest {
    /// Whether they would lose the quorum now, and would keep it a little later.
    pub(super) fn needs_time(&self, database: &Database, view: &View) -> bool {
        !self.goes_on(view) && self.will_go_on(database, view)
    }

    pub(super) fn goes_on(&self, view: &View) -> bool {
        let witness = self.reach_witness && !self.wait_for_witness;
        let suffice = |votes: &VoteTable| {
            !self.members.is_empty() && votes.exceeds_half(self.members.iter().copied(), witness)
        };
        // Until a change of votes is installed, the former ones count too (P5).
        suffice(&view.votes) && (self.settled || view.prev_votes.as_ref().is_none_or(suffice))
    }

    /// Whether they suffice once all have joined, and the votes are those that the database asks for.
    fn will_go_on(&self, database: &Database, view: &View) -> bool {
        let Some(config) = database.cluster().map(|c| &c.quorum) else { return false };
        let mut votes = database.full_table(config);
        if config.dynamic && config.kind != QuorumType::Disk || database.is_pair() {
            return votes.sum(self.running.iter().copied(), false) > 0;
        }
        votes.nodes.retain(|n, _| view.votes.nodes.contains_key(n) || self.running.contains(n));
        !self.running.is_empty()
            && votes.exceeds_half(self.running.iter().copied(), self.reach_witness)
    }
}
