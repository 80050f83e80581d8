//! The border to the part above the core, which serves administrators.
//!
//! That part words answers and translates requests into updates. It sees only the database and [`Facts`],
//! and changes nothing: the locker checks each of its updates again. So it cannot give a group two owners.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use wolfpack_admin::api::{Reply, Request, ServiceState};
use wolfpack_database::Database;
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::membership::{QuorumType, Stage};
use wolfpack_types::objects::Node;
use wolfpack_types::pair::PairStatus;
use wolfpack_types::register::Exclusion;
use wolfpack_types::update::Update;
use wolfpack_types::version::Mismatch;
use wolfpack_types::{
    ClusterId, Incarnation, Instant, NetworkId, NodeId, NodeInc, Rules, Seq, Times, View, VoteTable,
};

use crate::lengths::Lengths;
use crate::since::Since;

/// What the core asks of that part.
pub trait Control: Debug + Sync {
    /// The answer to a question about the cluster. None: the request is no such question.
    fn answer(&self, facts: &Facts<'_>, database: &Database, request: &Request) -> Option<Reply>;

    /// The update that does what a request asks for. None: the request makes no update.
    ///
    /// `up` has the members that do not want to leave. `entropy` makes new identities and random placement.
    /// Changes may be tried on the database, which is as before afterwards.
    ///
    /// # Errors
    /// The reply that refuses the request.
    fn translate(
        &self,
        database: &mut Database,
        up: &BTreeSet<NodeId>,
        request: &Request,
        entropy: u128,
    ) -> Result<Option<Update>, Box<Reply>>;
}

/// What this node knows beside the database.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// Policies are left out: they are most of what a large cluster has to say.
    pub brief: bool,
    pub me: NodeInc,
    pub now: Instant,
    pub wall_ms: u64,
    pub cluster: ClusterId,
    pub state: ServiceState,
    /// In words, when the node is no member.
    pub waiting_for: Option<&'a str>,
    /// Configured nodes.
    pub names: &'a BTreeMap<NodeId, String>,
    /// By position.
    pub networks: &'a [String],
    pub view: Option<&'a View>,
    pub stage: Option<Stage>,
    /// Own time at which the lease ends.
    pub lease_end: Instant,
    pub lengths: &'a Lengths,
    pub times: &'a Times,
    pub rules: &'a Rules,
    pub commit_seq: Seq,
    /// What the cluster speaks.
    pub protocol: u16,
    /// Instances heard, by node.
    pub heard: &'a BTreeMap<NodeId, Incarnation>,
    pub mismatches: &'a BTreeMap<NodeId, Mismatch>,
    pub reach: &'a BTreeMap<NodeId, Reach>,
    pub paths: &'a BTreeMap<(NodeId, NetworkId), bool>,
    /// Lost owners that are waited for (own time).
    pub waits: &'a BTreeMap<NodeId, Instant>,
    pub votes: &'a VoteTable,
    pub quorum: QuorumType,
    pub witness: Option<&'a str>,
    /// Only the cluster's nodes can read and change it.
    pub witness_sealed: bool,
    pub exclusion: Exclusion,
    /// The witness answers, as far as is known.
    pub witness_ok: bool,
    /// It answers too late for a failover.
    pub witness_slow: bool,
    /// Members, and this node, that do not reach it.
    pub without_witness: &'a BTreeSet<NodeId>,
    /// Members that it does not serve yet.
    pub new_at_witness: &'a BTreeSet<NodeId>,
    pub dynamic: bool,
    pub pair: Option<&'a PairStatus>,
    /// Since when resources are in their states.
    pub since: &'a Since,
    /// Nodes as the database has them: paused, evicted.
    pub marks: &'a BTreeMap<NodeId, Node>,
}

impl Facts<'_> {
    #[must_use]
    pub fn name(&self, node: NodeId) -> String {
        self.names.get(&node).cloned().unwrap_or_else(|| format!("node {node}"))
    }

    /// The members, empty without an installed view.
    #[must_use]
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.view.map(|v| v.members.keys().copied().collect()).unwrap_or_default()
    }

    /// The view, while its quorum holds: a node that is cut off still has its last one.
    #[must_use]
    pub fn living_view(&self) -> Option<&View> {
        if self.lease_end > self.now { self.view } else { None }
    }

    /// Whether the witness would count for these nodes: one of them must reach it, and it must serve all.
    #[must_use]
    pub fn reach_witness(&self, nodes: impl IntoIterator<Item = NodeId>) -> bool {
        let nodes: BTreeSet<NodeId> = nodes.into_iter().collect();
        self.witness_ok
            && !nodes.is_subset(self.without_witness)
            && nodes.is_disjoint(self.new_at_witness)
    }

    #[must_use]
    pub fn in_view(&self, who: NodeInc) -> bool {
        self.view.is_some_and(|v| v.has(who))
    }
}
