//! Lets the nodes that run more come first (P3), so that the trouble of an idle node costs no group. All of this
//! is advisory: it only says who coordinates.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_database::instances::node_of_instance;
use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::objects::Wanted;
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::{Instant, NodeId, Rule};

use super::regroup::Reason;
use crate::Core;

/// The lead follows after this time, when the groups have mostly started.
const STEADY: Duration = Duration::from_secs(2);
/// If the other member has not taken it.
const AGAIN: Duration = Duration::from_mins(10);

/// For each node, the number of groups that its exclusion would move.
pub(super) type Runs = BTreeMap<NodeId, u8>;

impl Core {
    pub(super) fn runs(&self) -> Runs {
        let wanted = self
            .database
            .groups()
            .values()
            .filter(|g| g.wanted == Wanted::Online && node_of_instance(g).is_none());
        let mut runs = Runs::new();
        if self.config.rules.holds(Rule::BusierStays) {
            for owner in wanted.filter_map(|group| group.owner) {
                let count = runs.entry(owner.node).or_default();
                *count = count.saturating_add(1);
            }
        }
        runs
    }

    /// If the rest of `set` still hears the lost members, only links are broken, and either they or this node
    /// must go. Then: whether this node runs more or less than they do, as far as the votes leave a choice.
    pub(super) fn against_rivals(&self, set: &BTreeSet<NodeId>, reason: &Reason) -> Ordering {
        let m = &self.membership;
        let me = self.config.me.node;
        let (Reason::Loss(gone), Some(view)) = (reason, &m.installed) else {
            return Ordering::Equal;
        };
        let is_heard =
            |node| set.iter().filter_map(|n| m.peers.get(n)).all(|peer| peer.row.contains(node));
        let are_rivals = gone.iter().all(|who| {
            is_heard(who.node) && !m.dead.contains_key(who) && !self.is_evicted(who.node)
        });
        let rivals = || gone.iter().map(|who| who.node);
        if set.len() < 2 || !are_rivals || view.votes.sum(rivals(), false) != view.votes.of(me) {
            return Ordering::Equal;
        }
        let runs = self.runs();
        let of = |node| runs.get(&node).map_or(0, |&count| u32::from(count));
        of(me).cmp(&rivals().map(of).sum())
    }

    /// Of two members, the one that does not lead is held when the other is lost, and loses a split.
    pub(crate) fn let_the_busier_lead(&mut self, now: Instant) {
        let m = &self.membership;
        let is_calm = self.can_lead() && m.want.is_none() && m.leaving.is_empty();
        let may_yield = is_calm && !m.is_appointed && !self.has_just_resigned(now);
        let Some(other) = may_yield.then(|| self.busier_member()).flatten() else {
            self.membership.yields_at = None;
            return;
        };
        if now < *self.membership.yields_at.get_or_insert(now + STEADY) {
            return;
        }
        self.membership.yields_at = Some(now + AGAIN);
        let text = format!("node {} runs more groups, and is asked to lead", self.name(other));
        self.event(Severity::Info, EventKind::QuorumMoving { to: other }, text);
        self.send(
            other,
            PeerMessage::Resign { ballot: self.membership.accepted_ballot(), cause: None },
        );
    }

    /// The member that should have the lead instead of the leader.
    pub(super) fn busier_member(&self) -> Option<NodeId> {
        let view = self
            .membership
            .installed
            .as_ref()
            .filter(|v| v.members.len() == 2 && v.votes.witness > 0 && !v.witness_in)?;
        let other = *view.members.keys().find(|&&node| node != view.leader())?;
        let applies =
            self.config.times.short.is_some() && self.config.rules.holds(Rule::LeadFollows);
        let is_fit = || {
            !self.events.witness.is_cut_off(other) && self.database.network_faults(other).is_empty()
        };
        let runs = (applies && is_fit()).then(|| self.runs())?;
        (runs.get(&other) > runs.get(&view.leader())).then_some(other)
    }
}
