//! When a later instance of a node proves that the former one is silent (P7).
//!
//! Within one boot the guard has silenced the former instance, and the successor records that in the
//! tree. Any other successor may be a copy of a machine that still runs, so `not_before` counts.

use std::collections::BTreeMap;

use wolfpack_database::Database;
use wolfpack_types::facts::SILENCED;
use wolfpack_types::objects::Group;
use wolfpack_types::update::Update;
use wolfpack_types::{Incarnation, Instant, NodeId, NodeInc, Rule, View};

use super::Planner;

#[derive(Debug, Default)]
pub struct Succession {
    /// The last instance of this node that was a member, if it ran in this boot.
    predecessor: Option<NodeInc>,
    /// `not_before` of each lost owner, by the first view without it that this node led. Later views
    /// also count the leases of its successor.
    pub bounds: BTreeMap<NodeInc, Instant>,
}

impl Succession {
    /// Finds the predecessor. An incarnation alone names none: an older copy counts through the
    /// numbers of its original, but is in no view with them.
    pub fn begin(&mut self, me: NodeInc, accepted: Option<&View>, first: Incarnation) {
        let mut members = accepted.into_iter().flat_map(View::instances);
        self.predecessor = members.find(|who| who.node == me.node && who.inc >= first);
    }

    /// The update that vouches for the predecessor, if that still owns a group. Made once, when the
    /// database has caught up with the first view.
    pub fn vouch(&mut self, database: &Database, view: &View) -> Option<Update> {
        let who = self.predecessor.take_if(|_| database.seq() >= view.base_seq)?;
        let owns = owners(database).any(|owner| owner == who);
        owns.then(|| SILENCED.update(who.node, who.inc))
    }

    /// Keeps the bounds of the owners outside a view that this node leads.
    pub fn note_bounds(
        &mut self,
        database: &Database,
        view: &View,
        not_before: &BTreeMap<NodeId, Instant>,
    ) {
        let bound = |owner: NodeInc| {
            let known = self.bounds.get(&owner);
            Some((owner, *known.or_else(|| not_before.get(&owner.node))?))
        };
        self.bounds = owners(database).filter(|&o| !view.has(o)).filter_map(bound).collect();
    }
}

fn owners(database: &Database) -> impl Iterator<Item = NodeInc> {
    database.groups().values().filter(|group| !group.released).filter_map(|group| group.owner)
}

impl Planner<'_> {
    /// Whether an owner whose node is back may still run on another machine. No fencing agent is
    /// asked: it would end the node that has just booted.
    pub(super) fn awaits_original(&mut self, group: &Group, owner: NodeInc) -> bool {
        let s = self.s;
        let until =
            s.bounds.get(&owner).and_then(|&bound| s.release(group, owner, Some(bound)).lease_over);
        let Some(until) = until.filter(|&until| s.now < until) else {
            return false;
        };
        let vouched = s.database.get(SILENCED, owner.node);
        let silent = vouched == Some(owner.inc) || s.dead.contains_key(&owner);
        if silent || !s.view.has_node(owner.node) || !s.rules.holds(Rule::OneBoot) {
            return false;
        }
        self.plan.waits.insert(owner.node, until);
        self.plan.look_again(until);
        true
    }
}
