//! Read-only access to the core's state for the service, the simulator and tests.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_database::room;
use wolfpack_types::membership::{Illegal, WitnessSpec};
use wolfpack_types::{Ballot, GroupId, Instant, NodeId, NodeInc, Seq, View};

use crate::Core;

/// A look into a core.
#[derive(Clone, Debug)]
pub struct Observation {
    pub installed: Option<View>,
    /// As durable.
    pub accepted: Option<View>,
    pub promised: Ballot,
    pub max_ballot: Ballot,
    pub established_record: Ballot,
    pub learner: bool,
    pub lease_end: Instant,
    pub commit_seq: Seq,
    pub digest: u64,
    pub log_last: (Ballot, Seq),
    pub not_before: BTreeMap<NodeId, Instant>,
    /// Leads its installed view, and nothing newer is under way.
    pub leader: bool,
    /// The committed owners.
    pub owners: BTreeMap<GroupId, Option<NodeInc>>,
    /// Groups that this instance may run now (P6: authority).
    pub authority: BTreeSet<GroupId>,
    pub exiting: bool,
    /// Messages of peers that were refused, by reason.
    pub illegal: BTreeMap<Illegal, u64>,
    /// The register that is open.
    pub witness: Option<WitnessSpec>,
}

/// The part of an [`Observation`] that is worth a look after every single input.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Glance {
    pub installed: Option<Ballot>,
    pub commit_seq: Seq,
    pub digest: u64,
    /// Groups that this instance may run now (P6: authority).
    pub authority: BTreeSet<GroupId>,
}

/// Views established by this node and updates committed by it, kept where somebody looks at them.
#[derive(Debug, Default)]
pub(crate) struct Decisions {
    looked_at: bool,
    established: Vec<(Ballot, BTreeMap<NodeId, Instant>)>,
    committed: Vec<(Ballot, Seq)>,
}

impl Decisions {
    pub(crate) fn established(&mut self, ballot: Ballot, bound: BTreeMap<NodeId, Instant>) {
        if self.looked_at {
            self.established.push((ballot, bound));
        }
    }

    pub(crate) fn committed(&mut self, ballot: Ballot, seq: Seq) {
        if self.looked_at {
            self.committed.push((ballot, seq));
        }
    }
}

impl Core {
    /// The other members of the installed view; nobody while there is none.
    #[must_use]
    pub fn other_members(&self) -> BTreeSet<NodeId> {
        let view = self.membership.installed.as_ref();
        let nodes = view.into_iter().flat_map(|v| v.members.keys().copied());
        nodes.filter(|&n| n != self.config.me.node).collect()
    }

    /// The other members, while this node leads them in a calm view that does not depend on the witness.
    #[must_use]
    pub fn standbys_of_witness(&self) -> Vec<NodeInc> {
        let m = &self.membership;
        let me = self.config.me;
        let is_calm = self.can_lead() && m.want.is_none() && self.witness.answered();
        let view = m.installed.iter().filter(|view| is_calm && !view.witness_in);
        view.flat_map(|view| view.instances()).filter(|&who| who != me).collect()
    }

    /// Whether it is between two views.
    #[must_use]
    pub fn is_regrouping(&self) -> bool {
        self.membership.installed.is_some() && !self.membership.settled()
    }

    /// What the cluster speaks, by this node's database.
    #[must_use]
    pub fn functional_level(&self) -> u16 {
        self.database.functional_level()
    }

    /// Nodes of the cluster that are in no view with this one.
    #[must_use]
    pub fn absent_nodes(&self) -> BTreeSet<NodeId> {
        let members = self.membership.installed.as_ref().map(|view| &view.members);
        let nodes = self.database.nodes().values().filter(|node| !node.evicted).map(|node| node.id);
        nodes.filter(|id| members.is_none_or(|members| !members.contains_key(id))).collect()
    }

    /// Looks in passing: no view is copied.
    #[must_use]
    pub fn glance(&self, now: Instant) -> Glance {
        Glance {
            installed: self.membership.installed.as_ref().map(|v| v.ballot),
            commit_seq: self.database.seq(),
            digest: self.database.digest(),
            authority: self.authorised(now),
        }
    }

    /// Whether members, or the own database, old or not, call a node evicted, and no vote of it is known.
    #[must_use]
    pub fn calls_evicted(&self, node: NodeId) -> bool {
        self.contacts.are_evicted(node)
            || self.database.is_evicted(node)
                && !self.membership.may_need_vote_of(node)
                && !self.is_being_added(node)
    }

    /// Whether this node has reported that `node` belongs to a cluster that never merges with its own.
    #[must_use]
    pub fn calls_forked(&self, node: NodeId) -> bool {
        self.membership.is_fork(node)
    }

    fn authorised(&self, now: Instant) -> BTreeSet<GroupId> {
        if !self.has_lease(now) {
            return BTreeSet::new();
        }
        let me = self.config.me;
        // A group that is released, or offered for it, is its owner's by name only.
        self.database
            .groups()
            .iter()
            .filter(|(_, g)| g.owner == Some(me) && !g.released)
            .map(|(&id, _)| id)
            .filter(|&id| !self.manager.offered(id))
            .collect()
    }

    /// Looks; changes nothing.
    #[must_use]
    pub fn observe(&self, now: Instant) -> Observation {
        let m = &self.membership;
        Observation {
            installed: m.installed.clone(),
            accepted: m.record.accepted.clone(),
            promised: m.record.promised,
            max_ballot: m.record.max_ballot,
            established_record: m.record.established,
            learner: m.record.learner,
            lease_end: m.lease_end,
            commit_seq: self.database.seq(),
            digest: self.database.digest(),
            log_last: self.log.last(),
            not_before: m.not_before.clone(),
            leader: self.can_lead(),
            owners: self.database.groups().iter().map(|(&id, g)| (id, g.owner)).collect(),
            authority: self.authorised(now),
            exiting: self.exiting,
            illegal: self.nodes.illegal().clone(),
            witness: self.witness_spec().cloned(),
        }
    }

    /// Views that this node has established since the last call (from the first call on), each with its bound: own time up
    /// to which a node outside it may hold a lease (`not_before` less the margin).
    pub fn take_established(&mut self) -> Vec<(Ballot, BTreeMap<NodeId, Instant>)> {
        self.decisions.looked_at = true;
        std::mem::take(&mut self.decisions.established)
    }

    /// What this node has committed as a leader since the last call.
    pub fn take_committed(&mut self) -> Vec<(Ballot, Seq)> {
        self.decisions.looked_at = true;
        std::mem::take(&mut self.decisions.committed)
    }

    /// The entry of the log at `seq`, while it is held.
    #[must_use]
    pub fn log_entry(&self, seq: Seq) -> Option<&wolfpack_types::update::LogEntry> {
        self.log.get(seq)
    }

    /// The replicated database, as applied here.
    #[must_use]
    pub fn database(&self) -> &wolfpack_database::Database {
        &self.database
    }
}

impl Core {
    /// Bytes that a disk must keep for each node to be made the witness now, for those who prepare
    /// it.
    #[must_use]
    pub fn witness_bytes_needed(&self) -> u64 {
        room::needed(self.database.row_bytes()) as u64
    }
}
