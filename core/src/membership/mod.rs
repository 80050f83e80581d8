//! The Membership Manager: decides views by ballots (protocol P2, P3), with the witness as a voter
//! (P4), and sets the terms of this node's lease (P6).
//!
//! ```text
//!           reason to regroup          own ballot durable          all promised (and witness)
//!  installed ----------------> wanting ----------------> promising ----------------> fetching
//!      ^   \                      | a better coordinator      | Nack or timeout         | log here
//!      |    `--- promised another's Prepare -----.            v                         v
//!      |                                         `------> back-off <--------------- accepting
//!      `-------------------------- Established <----------- all accepted (and witness) -'
//! ```
//!
//! The main modules:
//!
//! - `regroup` decides that a new view is needed, `turn` when this node may coordinate it, and
//!   `candidates` which nodes it includes. `pruning` is the graph search behind that.
//! - `attempt` is the state of one attempt. `coordinator` drives it up to the pure decision in
//!   `choose`, and `accepting` completes it. `creation`, `planned` and `force` are special cases.
//! - `back_offs` remembers failures and computes back-offs and timeouts, and `reprieve` waits for
//!   members that are returning from a blip.
//! - `voter` answers coordinators, and `witness` drives the register. `yielding` leaves it to a
//!   node that can serve.
//! - `pair` decides when one of two nodes without a witness goes on alone.
//! - `heard` tracks the peers, and `joining` decides which of them may join.
//! - `standing` keeps the mask and the lease terms up to date.

mod accepting;
pub(crate) mod attempt;
mod back_offs;
mod busier;
mod candidates;
pub(crate) mod choose;
mod coordinator;
pub(crate) mod creation;
mod force;
mod heard;
mod joining;
pub(crate) mod pair;
pub(crate) mod planned;
pub(crate) mod pruning;
mod regroup;
mod reprieve;
mod standing;
mod turn;
mod voter;
pub(crate) mod witness;
mod witness_time;
mod yielding;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_types::event::Proof;
use wolfpack_types::heartbeat::{Reach, Standing};
use wolfpack_types::store::{Record, Snapshot};
use wolfpack_types::{
    Ballot, Force, Incarnation, Instant, Members, NodeId, NodeInc, NodeSet, View,
};

use attempt::Attempt;
use back_offs::BackOffs;
use force::Forced;
use joining::Exits;
use pair::Pair;
use regroup::{NoQuorum, Want};
use reprieve::Reprieve;
use standing::DriverSettings;

/// T_stable: the base time for which a node that was left out must wait before it may return.
const T_STABLE: Duration = Duration::from_secs(10);

/// The state of a peer, as learned from its heartbeats.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) inc: Incarnation,
    pub(crate) reach: Reach,
    pub(crate) standing: Standing,
    pub(crate) row: NodeSet,
    /// The nodes from which the peer receives heartbeats, per network.
    pub(crate) networks: wolfpack_types::networks::NetworkRows,
}

impl Peer {
    /// Whether heartbeats pass in both directions between this peer and `me`.
    pub(crate) fn is_linked_to(&self, me: NodeId) -> bool {
        self.reach != Reach::Unreachable && self.row.contains(me)
    }
}

/// The membership state (P2), durable and volatile.
#[derive(Debug)]
pub(crate) struct Membership {
    /// The record as it is on disk.
    pub(crate) record: Record,
    /// The record as it will be once all writes queued at the store are durable.
    pub(crate) queued: Record,
    pub(crate) installed: Option<View>,
    /// When the view was installed.
    pub(crate) installed_at: Instant,
    /// When the newest promise became durable.
    pub(crate) promised_at: Instant,
    /// The `Prepare` in hand, which this node is about to promise.
    pub(crate) pending: Option<Pending>,
    pub(crate) attempt: Option<Attempt>,
    /// A snapshot that is accepted but not yet durable.
    pub(crate) incoming: Option<Snapshot>,
    pub(crate) want: Option<Want>,
    pub(crate) no_quorum: NoQuorum,
    /// Why the last attempt failed.
    pub(crate) last_failure: Option<String>,
    /// The request ID and deadline of a creation whose attempt ended but which may still succeed.
    late_creation: Option<(u64, Instant)>,
    /// Past failures and their back-offs.
    pub(crate) back_offs: BackOffs,
    pub(crate) reprieve: Reprieve,
    pub(crate) pair: Pair,
    /// When this leader asks a member that runs more to lead.
    yields_at: Option<Instant>,
    /// An administrator has given this node the lead, so it does not yield.
    pub(crate) is_appointed: bool,
    /// Highest counter ever seen in a ballot.
    pub(crate) counter_seen: u64,
    /// The ballot for the next attempt, if it was written before this node's turn.
    early_ballot: Option<Ballot>,
    pub(crate) peers: BTreeMap<NodeId, Peer>,
    /// Per node: the local time of the last acknowledgement to it by any voter, merged from this
    /// node's promises and from `Accept`.
    pub(crate) carried_ack: BTreeMap<NodeId, Instant>,
    /// Per node: the bound, in local time, that earlier views put on its lease from the register.
    pub(crate) carried_bound: BTreeMap<NodeId, Instant>,
    /// Highest ballot of a view without the witness that this instance has accepted.
    pub(crate) no_witness_since: Ballot,
    pub(crate) not_before: BTreeMap<NodeId, Instant>,
    pub(crate) lease_end: Instant,
    /// A reason for a new view other than a loss that the failure detector reports.
    pub(crate) requested: Option<RegroupRequest>,
    /// Instances that are proven to run nothing any more.
    pub(crate) dead: BTreeMap<NodeInc, Proof>,
    /// Members that were still heard when a later instance of their node appeared.
    overtaken: BTreeSet<NodeInc>,
    /// Members that want to leave.
    pub(crate) leaving: BTreeSet<NodeId>,
    /// The newest view that other voters have reported as accepted.
    learnt: Option<View>,
    /// The ballot of the view found in a former witness's farewell note (P5). The note is written
    /// after the view is installed, so it proves that the view was established.
    pub(crate) farewell: Ballot,
    /// The history of nodes that were left out of views.
    exits: BTreeMap<NodeId, Exits>,
    /// Earliest time for the next planned change of votes.
    next_table: Instant,
    /// The forced quorum in progress.
    forced: Option<Forced>,
    /// The lineage of a database that was put aside for a restore.
    inherited: Vec<Force>,
    /// Peers whose views descend from a different forced quorum.
    forks: BTreeSet<NodeId>,
    /// Evicted members, and when this node learned of each eviction.
    pub(crate) evicted: BTreeMap<NodeId, Instant>,
    told: DriverSettings,
}

/// A `Prepare` whose mask is not yet in force or whose promise is not yet durable.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(crate) ballot: Ballot,
    pub(crate) members: Members,
    pub(crate) from: NodeId,
    pub(crate) doublings: u8,
    /// The number of the mask that must be in force before the promise.
    pub(crate) mask: u64,
    /// The times of the last acknowledgements, read once the mask was in force.
    pub(crate) last_ack: Option<BTreeMap<NodeId, Instant>>,
}

/// A reason for a new view other than a loss that the failure detector reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RegroupRequest {
    /// The witness's reservation was lost, an append to its log failed, or it refused a renewal.
    WitnessLost,
    /// A member did not acknowledge an update in time, or its database differs.
    MemberGone,
    /// This node is asked to lead, for example because the leader cannot reach the witness.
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
            back_offs: BackOffs::new(now),
            reprieve: Reprieve::default(),
            pair: Pair::default(),
            yields_at: None,
            is_appointed: false,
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
            overtaken: BTreeSet::new(),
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

    /// The newest known view: the accepted one, or a later one that other voters reported.
    /// Advisory: it selects whom to ask, and never decides anything.
    pub(crate) fn newest(&self) -> Option<&View> {
        let accepted = self.record.accepted.as_ref();
        let learnt = self.learnt.as_ref();
        learnt.filter(|l| accepted.is_none_or(|a| a.ballot < l.ballot)).or(accepted)
    }

    pub(crate) fn is_fork(&self, node: NodeId) -> bool {
        self.forks.contains(&node)
    }

    /// Whether the vote of `node` may be needed: it has one in the newest view, or in that view's
    /// previous votes while the view is not known to be established.
    pub(crate) fn may_need_vote_of(&self, node: NodeId) -> bool {
        self.newest().is_some_and(|view| {
            let open = self.record.established < view.ballot;
            let former =
                if open && self.installed.is_none() { view.prev_votes.as_ref() } else { None };
            view.votes.of(node) > 0 || former.is_some_and(|votes| votes.of(node) > 0)
        })
    }

    /// Records a view that other voters have accepted.
    pub(crate) fn learn(&mut self, view: View) {
        if self.learnt.as_ref().is_none_or(|l| l.ballot < view.ballot) {
            self.learnt = Some(view);
        }
    }

    pub(crate) fn accepted_ballot(&self) -> Ballot {
        self.record.accepted.as_ref().map_or(Ballot::ZERO, |v| v.ballot)
    }

    /// Whether this instance is fresh: it has never accepted a view that includes it (P3).
    pub(crate) fn is_fresh(&self, me: NodeInc) -> bool {
        self.installed.is_none() && !self.record.accepted.as_ref().is_some_and(|v| v.has(me))
    }

    /// Whether the installed view is also the newest ballot accepted and promised here, with no
    /// `Prepare` in hand.
    pub(crate) fn settled(&self) -> bool {
        self.installed.as_ref().is_some_and(|v| {
            v.ballot == self.accepted_ballot()
                && v.ballot == self.queued.promised
                && self.pending.is_none()
        })
    }

    /// The force for this node's next ballot. After forcing a quorum, a node stays in that lineage,
    /// because `max_ballot` keeps the force.
    fn own_lineage(&self) -> Force {
        self.queued.promised.force.max(self.queued.max_ballot.force)
    }

    pub(crate) fn saw_counter(&mut self, counter: u64) {
        self.counter_seen = self.counter_seen.max(counter);
    }

    /// Raises the bound for `node` to `at`. Never lowers it.
    pub(crate) fn merge(map: &mut BTreeMap<NodeId, Instant>, node: NodeId, at: Instant) {
        let entry = map.entry(node).or_insert(at);
        *entry = (*entry).max(at);
    }

    /// The attempt in progress, for handlers of its answers. It must exist: `message_checks`
    /// rejects answers to any other attempt, and register commands are cancelled with their
    /// attempt.
    fn attempt(&self) -> &Attempt {
        self.attempt.as_ref().expect("an answer belongs to the attempt under way")
    }

    fn attempt_mut(&mut self) -> &mut Attempt {
        self.attempt.as_mut().expect("an answer belongs to the attempt under way")
    }

    /// The time elapsed from `at` to `now`.
    pub(crate) fn age(now: Instant, at: Instant) -> Duration {
        now.since(at)
    }
}
