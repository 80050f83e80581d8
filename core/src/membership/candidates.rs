//! Selects the members of the next view (P3: Closing, Pruning; P9), and checks whether they can
//! form a quorum.

use std::collections::BTreeSet;

use wolfpack_types::heartbeat::Reach;
use wolfpack_types::{Instant, Member, Members, NodeId, NodeInc, Rule, StoreId, View, VoteTable};

use super::Peer;
use super::pruning::{Rows, prune};
use super::regroup::Reason;
use crate::Core;

impl Core {
    /// This node and the peers that are up and may be in a view with it.
    pub(crate) fn alive(&self) -> BTreeSet<NodeId> {
        let m = &self.membership;
        let usable = |node: NodeId, p: &Peer| {
            let instance = NodeInc::new(node, p.inc);
            p.reach == Reach::Up
                && !m.dead.contains_key(&instance)
                && !m.back_offs.is_suspended(instance)
                && self.admissible(node)
                && !self.is_far(node, p.standing.commit_seq)
        };
        let mut alive: BTreeSet<NodeId> =
            m.peers.iter().filter(|&(&n, p)| usable(n, p)).map(|(&n, _)| n).collect();
        alive.insert(self.config.me.node);
        alive
    }

    /// Closing and Pruning: the fully connected set with the most votes that includes this node.
    pub(crate) fn pruned(&self, now: Instant) -> BTreeSet<NodeId> {
        let set = self.pruned_of(self.candidates(now));
        let counts = |set: &BTreeSet<NodeId>| {
            self.eligible(&set.iter().copied().filter(|&n| !self.looks_like_learner(n)).collect())
        };
        if counts(&set) {
            return set;
        }
        // A flaky or evicted node is better than no quorum. This also applies if the others only
        // appear to suffice, because some of them have new stores.
        let all = self.pruned_of(self.alive());
        if self.eligible(&set) && !counts(&all) { set } else { all }
    }

    /// The live nodes that may be in the next view. If a view is installed, these are only its
    /// members that are not being expelled, and the nodes that may join it.
    fn candidates(&self, now: Instant) -> BTreeSet<NodeId> {
        let mut alive = self.alive();
        if let Some(view) = &self.membership.installed {
            let joiners = self.joiners(now);
            let stays = |n| view.has_node(n) && !self.expelled(now, n);
            alive.retain(|&n| stays(n) || joiners.contains(&n));
        }
        alive
    }

    pub(crate) fn pruned_of(&self, alive: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let m = &self.membership;
        let me = self.config.me.node;
        let mut rows: Rows = m.peers.iter().map(|(&n, p)| (n, p.row)).collect();
        rows.insert(me, alive.iter().copied().collect());
        let votes = m.record.accepted.as_ref().map_or(&self.config.votes, |v| &v.votes);
        let leader = m.installed.as_ref().map(View::leader);
        prune(me, &alive, &rows, votes, leader, || self.runs())
    }

    /// The vote tables in which the next view needs a majority (P6): the newest view's votes, and
    /// its previous votes unless it is known to be established.
    pub(crate) fn tables(&self) -> Vec<&VoteTable> {
        let m = &self.membership;
        let Some(accepted) = m.newest() else { return vec![&self.config.votes] };
        let mut tables = vec![&accepted.votes];
        if let Some(prev) = &accepted.prev_votes
            && m.record.established != accepted.ballot
            && m.farewell != accepted.ballot
        {
            tables.push(prev);
        }
        tables
    }

    pub(super) fn needs_witness(&self, set: &BTreeSet<NodeId>) -> bool {
        let m = &self.membership;
        let has_witness = self.witness_votes();
        let always = self.tables().iter().any(|t| t.witness_alone());
        // A node with a store that no view has included counts in no majority.
        let counts = |&n: &NodeId| !self.looks_like_learner(n) && !self.doubts_vote_of(n);
        let counted: Vec<NodeId> = set.iter().copied().filter(counts).collect();
        let enough = self.tables().iter().all(|t| t.exceeds_half(counted.iter().copied(), false));
        // A witness without a vote in the views known here may hold a later view that gives it one.
        let last_hope = m.back_offs.needs_witness() && self.witness_spec().is_some();
        last_hope || has_witness && (always || !enough)
    }

    /// Whether the witness must vote in place of a node that may be a copy (P7): the original has the
    /// same vote, and could form a second majority with the witness. No machine boots before its
    /// silence is noticed. A witness that is away is not waited for.
    pub(super) fn doubts_vote_of(&self, node: NodeId) -> bool {
        let m = &self.membership;
        let may_run = |who: &NodeInc| {
            !m.dead.contains_key(who) && m.installed.as_ref().is_some_and(|view| view.has(*who))
        };
        m.overtaken.iter().any(|who| who.node == node && may_run(who))
            && self.witness_votes()
            && !self.events.witness.is_cut_off(self.config.me.node)
            && !m.back_offs.lets_others_ask_witness()
            && self.config.rules.holds(Rule::CopyAsksWitness)
    }

    /// Whether the next view keeps the witness even if its vote is not needed. A joining member has
    /// not acknowledged any node yet, so the register's grant must continue to count. A separate
    /// view change drops the witness once all members acknowledge each other.
    pub(super) fn keeps_witness(&self) -> bool {
        let m = &self.membership;
        let dropping = m.want.as_ref().is_some_and(|w| w.reason == Reason::DropWitness);
        let witness_in =
            |v: &View| v.witness_in && v.votes.witness > 0 && v.same_witness(self.witness_spec());
        m.installed.as_ref().is_some_and(witness_in) && !dropping && !m.back_offs.spares_witness()
    }

    pub(crate) fn looks_like_learner(&self, node: NodeId) -> bool {
        let m = &self.membership;
        let store = self.store_of(node);
        m.record
            .accepted
            .as_ref()
            .and_then(|v| v.members.get(&node))
            .is_some_and(|member| member.store != store)
    }

    fn store_of(&self, node: NodeId) -> StoreId {
        if node == self.config.me.node {
            return self.membership.record.store;
        }
        self.membership.peers.get(&node).map_or_else(StoreId::default, |p| p.standing.store)
    }

    /// Whether `set` can form a quorum, together with the witness if that has a vote.
    pub(crate) fn eligible(&self, set: &BTreeSet<NodeId>) -> bool {
        let witness = self.witness_votes();
        self.tables().iter().all(|t| t.exceeds_half(set.iter().copied(), witness))
    }

    pub(crate) fn members_of(&self, set: &BTreeSet<NodeId>) -> Members {
        let me = self.config.me;
        set.iter()
            .filter_map(|&n| {
                let inc = if n == me.node { me.inc } else { self.membership.peers.get(&n)?.inc };
                Some((n, Member { inc, store: self.store_of(n) }))
            })
            .collect()
    }
}
