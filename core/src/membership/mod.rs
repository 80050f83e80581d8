//! The Membership Manager: views by ballots (protocol P2, P3), the witness' part in them (P4), and
//! the own standing towards leases (P6).
//!
//! ```text
//!           reason to regroup            own Prepare durable        all promised (and witness)
//!  installed ----------------> wanting ----------------> promising ----------------> fetching
//!      ^   \                      | a better coordinator      | Nack, budget over       | log there
//!      |    `--- Prepare of another, promised ---.            v                         v
//!      |                                         `------> back-off <--------------- accepting
//!      `-------------------------- Established <----------------- all accepted (and witness) --'
//! ```
//!
//! One idea per file. `regroup` decides that a new view is wanted, `turn` when this node may coordinate it and
//! `candidates` with whom. `attempt` is its state, `coordinator` brings it to its pure decision, `choose`, and
//! `accepting` to its end; `creation`, `planned` and `force` are its special cases. `patience` remembers
//! what has failed and says how long it may take. `voter` answers other coordinators, `witness` speaks with
//! the register, `standing` keeps masks and lease terms true, `pruning` is the graph maths.

mod accepting;
pub(crate) mod attempt;
mod candidates;
pub(crate) mod choose;
mod coordinator;
pub(crate) mod creation;
mod force;
mod heard;
mod joining;
mod patience;
pub(crate) mod planned;
pub(crate) mod pruning;
mod regroup;
mod standing;
mod turn;
mod voter;
pub(crate) mod witness;
mod witness_time;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_types::event::Proof;
use wolfpack_types::heartbeat::{Reach, Standing};
use wolfpack_types::store::{Record, Snapshot};
use wolfpack_types::{
    Ballot, Force, Incarnation, Instant, Members, NodeId, NodeInc, NodeSet, View,
};

use attempt::Attempt;
use force::Forced;
use joining::Exits;
use patience::Patience;
use regroup::{NoQuorum, Want};
use standing::DriverSettings;

/// A node that was left out may come back after this.
const T_STABLE: Duration = Duration::from_secs(10);

/// What is known of a peer by its heartbeats.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) inc: Incarnation,
    pub(crate) reach: Reach,
    pub(crate) standing: Standing,
    pub(crate) row: NodeSet,
    /// Whom it hears over each network.
    pub(crate) networks: wolfpack_types::networks::NetworkRows,
}

/// The state of membership (P2), durable and volatile.
#[derive(Debug)]
pub(crate) struct Membership {
    /// The record as it is durable.
    pub(crate) record: Record,
    /// The record as it will be when all steps handed to the store are durable.
    pub(crate) queued: Record,
    pub(crate) installed: Option<View>,
    /// When the view was installed.
    pub(crate) installed_at: Instant,
    /// When the newest promise became durable.
    pub(crate) promised_at: Instant,
    /// A Prepare in hand: its mask is being put in force.
    pub(crate) pending: Option<Pending>,
    pub(crate) attempt: Option<Attempt>,
    /// A snapshot accepted and not yet durable.
    pub(crate) incoming: Option<Snapshot>,
    pub(crate) want: Option<Want>,
    pub(crate) no_quorum: NoQuorum,
    /// Why the last attempt failed.
    pub(crate) last_failure: Option<String>,
    /// The request of a creation that may still come about, and until when.
    late_creation: Option<(u64, Instant)>,
    /// What has failed, and when it may be tried again.
    pub(crate) patience: Patience,
    /// Highest counter ever seen in a ballot.
    pub(crate) counter_seen: u64,
    /// The ballot of the next attempt, if it was written before this node's turn came.
    early_ballot: Option<Ballot>,
    pub(crate) peers: BTreeMap<NodeId, Peer>,
    /// Own times of the last acknowledgements that other voters reported (merged by Accept).
    pub(crate) carried_ack: BTreeMap<NodeId, Instant>,
    /// Own times up to which earlier views bound leases at the register.
    pub(crate) carried_bound: BTreeMap<NodeId, Instant>,
    /// Highest ballot of a view without witness that this instance ever accepted.
    pub(crate) no_witness_since: Ballot,
    pub(crate) not_before: BTreeMap<NodeId, Instant>,
    pub(crate) lease_end: Instant,
    /// Something else than a loss asks for a new view.
    pub(crate) requested: Option<RegroupRequest>,
    /// Instances of which nothing runs, proven.
    pub(crate) dead: BTreeMap<NodeInc, Proof>,
    /// Members that want to leave.
    pub(crate) leaving: BTreeSet<NodeId>,
    /// The newest view that others were found to have accepted.
    learnt: Option<View>,
    /// The view that a former witness was told on its farewell: it was established then.
    pub(crate) farewell: Ballot,
    /// Nodes that were left out of views, and how it went since.
    exits: BTreeMap<NodeId, Exits>,
    /// A planned change of votes is not tried before this.
    next_table: Instant,
    /// A quorum that an administrator forces.
    forced: Option<Forced>,
    /// The forces of a database that was put aside for a restore.
    inherited: Vec<Force>,
    /// Peers whose views were forced apart from this node's.
    forks: BTreeSet<NodeId>,
    /// Members that were evicted, and since when this node knows.
    pub(crate) evicted: BTreeMap<NodeId, Instant>,
    told: DriverSettings,
}

/// A Prepare whose mask is not yet in force or whose promise is not yet durable.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(crate) ballot: Ballot,
    pub(crate) members: Members,
    pub(crate) from: NodeId,
    pub(crate) patience: u8,
    /// Names the mask that must be in force first.
    pub(crate) mask: u64,
    /// Acknowledgements as read when the mask was in force.
    pub(crate) last_ack: Option<BTreeMap<NodeId, Instant>>,
}

/// What asks for a new view where no loss does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RegroupRequest {
    /// The reservation or an append at the witness was lost.
    WitnessLost,
    /// A member did not acknowledge an update in time, or left.
    MemberGone,
    /// The leader cannot reach the witness and asks this node to lead.
    TakeOver,
}

impl Membership {
    pub(crate) fn new(mut record: Record, new_store: bool, now: Instant) -> Self {
        record.learner |= new_store;
        let counter_seen = record
            .max_ballot
            .counter
            .max(record.promised.counter)
            .max(record.accepted.as_ref().map_or(0, |v| v.ballot.counter));
        Self {
            queued: record.clone(),
            record,
            installed: None,
            installed_at: now,
            promised_at: now,
            pending: None,
            attempt: None,
            incoming: None,
            want: None,
            no_quorum: NoQuorum::default(),
            last_failure: None,
            late_creation: None,
            patience: Patience::new(now),
            counter_seen,
            early_ballot: None,
            peers: BTreeMap::new(),
            carried_ack: BTreeMap::new(),
            carried_bound: BTreeMap::new(),
            no_witness_since: Ballot::ZERO,
            not_before: BTreeMap::new(),
            lease_end: Instant::ZERO,
            requested: None,
            dead: BTreeMap::new(),
            leaving: BTreeSet::new(),
            learnt: None,
            farewell: Ballot::ZERO,
            exits: BTreeMap::new(),
            next_table: now,
            forced: None,
            inherited: Vec::new(),
            forks: BTreeSet::new(),
            evicted: BTreeMap::new(),
            told: DriverSettings::default(),
        }
    }

    /// The newest view known: the accepted one, or one that others reported to have accepted.
    /// Advisory: it says whom to ask, never what is decided.
    pub(crate) fn newest(&self) -> Option<&View> {
        let accepted = self.record.accepted.as_ref();
        let learnt = self.learnt.as_ref();
        learnt.filter(|l| accepted.is_none_or(|a| a.ballot < l.ballot)).or(accepted)
    }

    /// Whether a vote of the node may be needed: by the newest view, or by the former votes of one that is not known
    /// to be established.
    pub(crate) fn may_need_vote_of(&self, node: NodeId) -> bool {
        self.newest().is_some_and(|view| {
            let open = self.record.established < view.ballot;
            let former = view.prev_votes.as_ref().filter(|_| open && self.installed.is_none());
            view.votes.of(node) > 0 || former.is_some_and(|votes| votes.of(node) > 0)
        })
    }

    /// Notes a view that others have accepted.
    pub(crate) fn learn(&mut self, view: View) {
        if self.learnt.as_ref().is_none_or(|l| l.ballot < view.ballot) {
            self.learnt = Some(view);
        }
    }

    pub(crate) fn accepted_ballot(&self) -> Ballot {
        self.record.accepted.as_ref().map_or(Ballot::ZERO, |v| v.ballot)
    }

    /// Never accepted a view with this instance in it.
    pub(crate) fn is_fresh(&self, me: NodeInc) -> bool {
        self.installed.is_none() && !self.record.accepted.as_ref().is_some_and(|v| v.has(me))
    }

    /// The installed view is the newest thing this node knows of: nothing is under way.
    pub(crate) fn settled(&self) -> bool {
        self.installed.as_ref().is_some_and(|v| {
            v.ballot == self.accepted_ballot()
                && v.ballot == self.queued.promised
                && self.pending.is_none()
        })
    }

    /// After a force of its own a node stays in that lineage: its counter is kept by `max_ballot`.
    fn own_lineage(&self) -> Force {
        self.queued.promised.force.max(self.queued.max_ballot.force)
    }

    pub(crate) fn saw_counter(&mut self, counter: u64) {
        self.counter_seen = self.counter_seen.max(counter);
    }

    /// Moves a bound forward only.
    pub(crate) fn merge(map: &mut BTreeMap<NodeId, Instant>, node: NodeId, at: Instant) {
        let entry = map.entry(node).or_insert(at);
        *entry = (*entry).max(at);
    }

    /// The attempt under way, where something has come of it: `legal` lets no other answer pass, and what the
    /// register was asked is cancelled with its attempt.
    fn attempt(&self) -> &Attempt {
        self.attempt.as_ref().expect("an answer belongs to the attempt under way")
    }

    fn attempt_mut(&mut self) -> &mut Attempt {
        self.attempt.as_mut().expect("an answer belongs to the attempt under way")
    }

    /// Age at `now`.
    pub(crate) fn age(now: Instant, at: Instant) -> Duration {
        now.since(at)
    }
}
