//! Decides which nodes may join the installed view (P3): those with two-way links to all members.
//!
//! A node that was pruned, or that is lost repeatedly, must have had these links for T_stable,
//! which doubles on repetition. One flaky link must not force a new view every few seconds.

use std::collections::BTreeSet;
use std::time::Duration;

use wolfpack_types::heartbeat::Reach;
use wolfpack_types::update::Update;
use wolfpack_types::{Ballot, Force, Instant, NodeId, NodeInc, Rule, View};

use super::{Membership, Peer, T_STABLE};
use crate::Core;

/// How long a node's exit from a view is remembered.
const MEMORY: Duration = Duration::from_secs(300);
/// A node that was lost this often within `MEMORY` is treated as if it had been pruned.
const LOST_OFTEN: usize = 3;
/// Maximum number of doublings of T_stable.
const DOUBLINGS_MAX: u32 = 2;

/// The history of a node that was left out of views.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exits {
    /// The times at which it was left out.
    marks: Vec<Instant>,
    /// It was still reachable when it was last left out, so its links failed, not its power.
    pruned: bool,
    /// Since when it has had two-way links with all members.
    connected: Option<Instant>,
}

impl Exits {
    /// How long the node must be connected before it may join.
    fn probation(&self) -> Duration {
        if !self.pruned && self.marks.len() < LOST_OFTEN {
            return Duration::ZERO;
        }
        let often = if self.pruned { self.marks.len() } else { self.marks.len() - LOST_OFTEN + 1 };
        let doublings = u32::try_from(often.saturating_sub(1)).unwrap_or(u32::MAX);
        T_STABLE * 2_u32.pow(doublings.min(DOUBLINGS_MAX))
    }

    fn ripe(&self, now: Instant) -> bool {
        let probation = self.probation();
        probation.is_zero() || self.connected.is_some_and(|since| now - since >= probation)
    }
}

impl Membership {
    /// Records the members of `former` that the newly installed `view` leaves out.
    pub(crate) fn note_exits(&mut self, now: Instant, former: &View, view: &View) {
        for who in former.instances().filter(|who| !view.has_node(who.node)) {
            if self.dead.contains_key(&who) || self.leaving.contains(&who.node) {
                continue;
            }
            let heard = self
                .peers
                .get(&who.node)
                .is_some_and(|p| p.reach != Reach::Unreachable && p.inc == who.inc);
            let exits = self.exits.entry(who.node).or_default();
            exits.marks.retain(|&at| now - at < MEMORY);
            exits.marks.push(now);
            exits.pruned = heard && !self.reprieve.has_returned(who.node);
            exits.connected = None;
        }
    }

    /// Whether `a` and `b` receive each other's heartbeats, according to their newest rows.
    fn linked(&self, me: NodeInc, alive: &BTreeSet<NodeId>, a: NodeId, b: NodeId) -> bool {
        let hears = |x: NodeId, y: NodeId| {
            if x == me.node {
                alive.contains(&y)
            } else {
                self.peers.get(&x).is_some_and(|p| p.row.contains(y))
            }
        };
        hears(a, b) && hears(b, a)
    }
}

impl Core {
    /// Nodes outside the installed view that may join it now.
    pub(crate) fn joiners(&self, now: Instant) -> BTreeSet<NodeId> {
        let m = &self.membership;
        let Some(view) = &m.installed else { return BTreeSet::new() };
        // A node that falls silent often has learned patience for that, and its groups wait for it.
        let awaited = |n: NodeId| {
            self.database.groups().values().any(|g| g.owner.is_some_and(|owner| owner.node == n))
        };
        let is_flaky = |e: &Exits| e.pruned && e.marks.len() >= LOST_OFTEN;
        let ripe =
            |n: &NodeId| m.exits.get(n).is_none_or(|e| e.ripe(now) || !is_flaky(e) && awaited(*n));
        // It is told to restart, and would leave the attempt waiting.
        let is_excluded = |n: &NodeId| {
            m.peers
                .get(n)
                .and_then(|p| p.standing.accepted)
                .is_some_and(|accepted| accepted < view.ballot)
                && self.config.rules.holds(Rule::ExcludedNoJoiner)
                && self.config.rules.holds(Rule::StayOut)
        };
        self.connected(view).into_iter().filter(|n| ripe(n) && !is_excluded(n)).collect()
    }

    /// Nodes outside the view with two-way links to all its members.
    fn connected(&self, view: &View) -> BTreeSet<NodeId> {
        let me = self.config.me;
        if self.membership.peers.keys().all(|n| view.has_node(*n)) {
            return BTreeSet::new();
        }
        let alive = self.alive();
        alive
            .iter()
            .copied()
            .filter(|&n| !view.has_node(n) && !self.is_evicted(n))
            .filter(|&n| {
                view.members.keys().all(|&member| self.membership.linked(me, &alive, n, member))
            })
            .collect()
    }

    /// Tracks since when each node that was left out has been connected to all members.
    pub(crate) fn watch_exits(&mut self, now: Instant) {
        if self.membership.exits.is_empty() {
            return;
        }
        let Some(view) = &self.membership.installed else { return };
        let connected = self.connected(view);
        let m = &mut self.membership;
        let Some(view) = &m.installed else { return };
        for (node, exits) in &mut m.exits {
            if connected.contains(node) {
                exits.connected.get_or_insert(now);
            } else {
                exits.connected = None;
            }
        }
        m.exits.retain(|node, exits| {
            exits.marks.retain(|&at| now - at < MEMORY);
            !exits.marks.is_empty() || exits.pruned && !view.has_node(*node)
        });
    }

    /// Whether this peer may be proposed for a view with this node at all: it is not shut out as
    /// evicted, and its views do not descend from a different force.
    pub(crate) fn admissible(&self, node: NodeId) -> bool {
        !self.is_out(node) && self.descends(node)
    }

    /// Whether `node` is evicted and no longer needed: it is not handing over groups, its vote does
    /// not count, and other nodes have all its updates.
    ///
    /// An evicted machine may have kept its keys. It could take control of a starting node by
    /// presenting a view and database as the newest. So until a view is installed, a node is out if
    /// the local database or a member lists it as evicted, unless other nodes vouch for it.
    pub(crate) fn is_out(&self, node: NodeId) -> bool {
        let m = &self.membership;
        if m.installed.is_none() && self.is_said_to_be_evicted(node) {
            return !self.is_followed(node);
        }
        if node == self.config.me.node || !self.is_evicted(node) {
            return false;
        }
        // The eviction is not complete: without this node's vote there may never be a view.
        if m.may_need_vote_of(node) {
            return false;
        }
        let Some(installed) = &m.installed else { return !self.is_vouched_for(node) };
        !installed.has_node(node) && !self.may_know_more(node)
    }

    /// Whether there is evidence against the local database, which lists `node` as evicted but may
    /// be old: a node that is not evicted reports that `node` was added again, or that it leads a
    /// later view than is known here. Views that this instance has accepted, and later views
    /// learned from other voters, count too, because they came only from such nodes.
    fn is_vouched_for(&self, node: NodeId) -> bool {
        let m = &self.membership;
        let accepted = m.accepted_ballot();
        let own = m.queued.accepted.iter().filter(|view| view.has(self.config.me));
        let found = m.learnt.iter().filter(|view| view.ballot > accepted);
        own.chain(found).any(|view| view.has_node(node))
            || self.contacts.are_said(node)
            || self.is_followed(node)
            || self.is_being_added(node)
    }

    /// Whether the local log adds `node` again, in an update that this instance does not yet know
    /// to be committed. If it was committed, `node` may be the leader by now, with no other node to
    /// vouch for it.
    pub(crate) fn is_being_added(&self, node: NodeId) -> bool {
        let added = self.log.back_to(self.database.seq()).find_map(|entry| match entry.update {
            Update::AddNode { node: n } if n == node => Some(true),
            Update::EvictNode { node: n } if n == node => Some(false),
            _ => None,
        });
        added == Some(true)
    }

    /// Whether `node` leads a later view than is known here, according to another peer that is
    /// neither listed nor reported as evicted.
    fn is_followed(&self, node: NodeId) -> bool {
        let m = &self.membership;
        let accepted = m.accepted_ballot();
        let follows = |(&n, peer): (&NodeId, &Peer)| {
            let view = peer.standing.installed;
            let out = self.is_evicted(n) || self.is_said_to_be_evicted(n);
            n != node && view > accepted && view.node() == Some(node) && !out
        };
        m.peers.iter().any(follows)
    }

    /// Whether a member reported `node` as evicted while this node was in no view.
    fn is_said_to_be_evicted(&self, node: NodeId) -> bool {
        self.contacts.are_evicted(node) && self.config.rules.holds(Rule::Eviction)
    }

    /// Whether the newest known view is later than the installed one and includes `node`. The
    /// initial state of that view may exist nowhere else.
    pub(crate) fn may_know_more(&self, node: NodeId) -> bool {
        let m = &self.membership;
        let installed = m.installed.as_ref().map_or(Ballot::ZERO, |view| view.ballot);
        m.newest().is_some_and(|view| view.ballot > installed && view.has_node(node))
    }

    /// Whether the database lists `node` as evicted. Always false if the simulator has disabled
    /// [`Rule::Eviction`].
    pub(crate) fn is_evicted(&self, node: NodeId) -> bool {
        self.database.is_evicted(node) && self.config.rules.holds(Rule::Eviction)
    }

    /// Whether this node's accepted view descends from the force of the peer's, so that the peer
    /// can continue from it. A peer that is ahead by a force will itself ask this node to follow.
    pub(crate) fn descends(&self, node: NodeId) -> bool {
        let m = &self.membership;
        let Some(own) = &m.record.accepted else { return true };
        let theirs = m.peers.get(&node).and_then(|p| p.standing.accepted);
        theirs.is_none_or(|b| own.descends_from(b.force))
            || !self.config.rules.holds(Rule::ForcesApart)
    }

    /// Whether the peer's accepted view descends from a different forced quorum than this node's.
    pub(crate) fn forked(&self, node: NodeId) -> bool {
        let m = &self.membership;
        let Some(peer) = m.peers.get(&node) else { return false };
        let Some(own) = &m.record.accepted else { return false };
        let theirs = peer.standing.accepted.map_or_else(Force::default, |b| b.force);
        // A force with a higher count may descend from this node's. Its members know, and will
        // report a fork themselves.
        theirs.count <= own.ballot.force.count
            && !own.descends_from(theirs)
            && self.config.rules.holds(Rule::ForcesApart)
    }
}
