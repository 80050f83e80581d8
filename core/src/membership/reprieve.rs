//! Keeps a regroup from excluding members that have just returned, or are about to (P13, H7).
//!
//! After a blip the paths do not come back at the same instant. Whoever reaches the witness or a
//! majority first would exclude the others, who are only a heartbeat away.

use std::collections::BTreeSet;
use std::time::Duration;

use wolfpack_types::{Instant, NodeId, NodeInc, Rule, Times};

use super::attempt::Step;
use crate::Core;

/// What this node knows of its own isolation, and of members that have returned.
#[derive(Debug, Default)]
pub(crate) struct Reprieve {
    /// This node has lost its lease, and has found no quorum since.
    cut_off: bool,
    /// When this node last came out of an isolation or a stall.
    pub(crate) doubted: Option<Instant>,
    /// No view leaves out a member before this.
    until: Instant,
    /// Members that were unreachable and have been heard since. Each delays a regroup only once, so
    /// a link that flaps cannot put it off for good.
    returned: BTreeSet<NodeId>,
    /// Nodes whose first heartbeat after a silence has arrived. A view can be installed before the
    /// detector's notice of the return follows.
    heard_again: BTreeSet<NodeId>,
}

impl Reprieve {
    /// This node did not run for a while, so it cannot tell whether the others were silent.
    pub(crate) fn was_stalled(&mut self, now: Instant, times: &Times) {
        self.doubted = Some(now);
        self.until = now + times.detect();
    }

    /// A voter answers. Returns whether it is the first since an isolation, which starts T_detect
    /// again for the others.
    fn contact(&mut self, now: Instant, times: &Times) -> bool {
        let first = std::mem::take(&mut self.cut_off);
        if first {
            self.was_stalled(now, times);
        }
        first
    }

    /// Whether contact has returned so lately that the peers may not have heard this node yet.
    pub(super) fn lasts(&self, now: Instant) -> bool {
        now < self.until
    }

    pub(super) fn hears_again(&mut self, node: NodeId) {
        self.heard_again.insert(node);
    }

    /// Whether a member that is heard now was silent when it was left out.
    pub(super) fn has_returned(&self, node: NodeId) -> bool {
        self.returned.contains(&node) || self.heard_again.contains(&node)
    }

    /// A view is installed, or none is needed any more.
    pub(super) fn settle(&mut self) {
        self.cut_off = false;
        self.returned.clear();
        self.heard_again.clear();
    }
}

impl Core {
    /// Records that this node has found no quorum.
    pub(super) fn note_cut_off(&mut self, now: Instant) {
        let lapsed = self.membership.installed.is_some() && !self.has_lease(now);
        self.membership.reprieve.cut_off |= lapsed;
    }

    /// Handles a node that is heard after it was unreachable.
    pub(super) fn note_return(&mut self, now: Instant, node: NodeId) {
        let m = &mut self.membership;
        let times = &self.config.times;
        let first = m.reprieve.contact(now, times);
        let who = m.peers.get(&node).map(|peer| NodeInc::new(node, peer.inc));
        let member = who.zip(m.installed.as_ref()).is_some_and(|(who, view)| view.has(who));
        let new = member && m.reprieve.returned.insert(node);
        if new {
            // Its next heartbeats show whom it hears itself.
            m.reprieve.until = m.reprieve.until.max(now + times.heartbeat * 3);
        }
        if first || new {
            self.reconsider(now);
        }
    }

    /// Handles the witness's promise. Returns whether the attempt was given up.
    pub(super) fn note_witness_contact(&mut self, now: Instant) -> bool {
        self.membership.reprieve.contact(now, &self.config.times) && self.reconsider(now)
    }

    /// Gives up an attempt that leaves out a member and has not sent `Accept`. Returns whether it did.
    fn reconsider(&mut self, now: Instant) -> bool {
        let open = self.membership.attempt.as_ref().filter(|a| a.step() < Step::Accept);
        let ordinary = open.filter(|attempt| attempt.proposal.force.is_none());
        let nodes = ordinary.map(|attempt| attempt.members().keys().copied().collect());
        let early = nodes.is_some_and(|nodes| now < self.reprieve_until(&nodes));
        if early {
            self.give_up(now, Duration::ZERO, "members that were silent may be returning");
        }
        early
    }

    /// When a view of `set` may be proposed.
    pub(super) fn reprieve_until(&self, set: &BTreeSet<NodeId>) -> Instant {
        let m = &self.membership;
        let mut members = m.installed.iter().flat_map(|view| view.instances());
        let drops = members.any(|who| !set.contains(&who.node) && !m.dead.contains_key(&who));
        if drops && self.config.rules.holds(Rule::Reprieve) {
            m.reprieve.until
        } else {
            Instant::ZERO
        }
    }
}
