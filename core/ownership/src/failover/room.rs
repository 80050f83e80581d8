//! Pre-emption: on a node without free capacity, lower-priority groups give way to higher-priority
//! ones, and return when capacity is available.
//!
//! This happens only when a group is placed, never because a weight or a capacity changed: editing
//! a number does not stop a running group. A displaced group moves to a node with enough capacity,
//! so that it displaces no other. If there is none, it is *pre-empted*: it stays offline on its
//! current node, whatever its wanted state. Groups of equal priority never stop each other.

use std::cmp::Reverse;

use wolfpack_types::event::Cause;
use wolfpack_types::objects::{Group, Wanted};
use wolfpack_types::policy::{Decision, Rejection};
use wolfpack_types::update::Update;
use wolfpack_types::{GroupId, NodeId, NodeInc};

use super::placement::Need;
use super::{Nodes, Planner, random_for};

impl<'a> Nodes<'a> {
    pub(super) fn capacity(&self, node: NodeId) -> Option<u32> {
        self.database.nodes().get(&node)?.policy.capacity
    }

    /// The weight of what is to run there, from a priority on.
    fn runs_from(&self, node: NodeId, priority: u16) -> u32 {
        let from = self.running.range((node, priority)..=(node, u16::MAX));
        from.fold(0, |sum, (_, weight)| sum.saturating_add(*weight))
    }

    /// What is free for the group if only groups from this priority on ran there, itself aside.
    fn free_beside(&self, group: &Group, node: NodeId, priority: u16) -> Option<u32> {
        let own = self.hosts.get(&group.id).filter(|l| l.at == node).map_or(0, |l| l.running);
        let own = if group.policy.priority >= priority { own } else { 0 };
        let others = self.runs_from(node, priority).saturating_sub(own);
        Some(self.capacity(node)?.saturating_sub(others))
    }

    /// It has no room there even if all groups of lower priority went.
    pub(super) fn crowded(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        let needed = self.weight(group);
        let free = self.free_beside(group, node, group.policy.priority)?;
        (needed > free).then_some(Rejection::Crowded { free, needed })
    }

    /// It would have to make room there itself: groups of higher priority are among those that take it.
    pub(super) fn must_stand_by(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        let above = self.runs_from(node, group.policy.priority.saturating_add(1));
        if above > 0 { self.crowded(group, node) } else { None }
    }

    /// The most important of the groups that would have to make room for it there.
    pub(super) fn dearest(&self, group: &Group, node: NodeId) -> Option<&'a Group> {
        self.who_goes(group, node).into_iter().max_by_key(|g| g.policy.priority)
    }

    /// More important groups would have to go there than elsewhere (`least`).
    pub(super) fn dearer(
        &self,
        group: &Group,
        node: NodeId,
        least: Option<u16>,
    ) -> Option<Rejection> {
        let dearest = self.dearest(group, node)?;
        let group = dearest.name.clone();
        (Some(dearest.policy.priority) > least).then_some(Rejection::Dearer { group })
    }

    /// It has room beside all that is to run there.
    pub(super) fn fits(&self, group: &Group, node: NodeId) -> bool {
        self.free_beside(group, node, 0).is_none_or(|free| self.weight(group) <= free)
    }

    /// Groups that are to run there, with their weights.
    fn running_on(&self, node: NodeId) -> impl Iterator<Item = (&'a Group, u32)> {
        let there = self.hosts.iter().filter(move |(_, load)| load.at == node && load.running > 0);
        there.filter_map(|(id, load)| Some((self.database.groups().get(id)?, load.running)))
    }

    /// The groups that make room for this one: as few and as unimportant ones as will do.
    fn who_goes(&self, group: &Group, node: NodeId) -> Vec<&'a Group> {
        let needed = self.weight(group);
        let free = self.free_beside(group, node, 0).unwrap_or(u32::MAX);
        let Some(missing) = needed.checked_sub(free).filter(|&m| m > 0) else { return Vec::new() };
        let below = |(g, _): &(&Group, u32)| {
            g.policy.priority < group.policy.priority && !self.database.is_worked_on(g)
        };
        let mut lower: Vec<_> = self.running_on(node).filter(below).collect();
        lower.sort_by_key(|(g, weight)| (g.policy.priority, Reverse(*weight), g.id));
        let mut going = Vec::new();
        let mut freed = 0_u32;
        for one in lower {
            if freed >= missing {
                break;
            }
            freed = freed.saturating_add(one.1);
            going.push(one);
        }
        // A heavy one that had to go may have made others needless, the more important ones first.
        for i in (0..going.len()).rev() {
            let weight = going.get(i).map_or(0, |(_, weight)| *weight);
            if freed - weight >= missing {
                freed -= weight;
                going.remove(i);
            }
        }
        going.into_iter().map(|(g, _)| g).collect()
    }
}

impl<'a> Planner<'a> {
    /// The group is about to get this node: whoever has to make room for it there goes first.
    pub(super) fn make_room(&mut self, group: &'a Group, to: NodeId, cause: &Cause) {
        let waits = group.policy.priority == 0 && cause.is_failure();
        let stays = group.preempted.is_some() || self.s.database.in_maintenance(group);
        if group.wanted == Wanted::Offline || stays || waits {
            return;
        }
        let nodes = self.nodes();
        if nodes.crowded(group, to).is_some() {
            // Nobody else has to go for what would not be enough.
            if nodes.must_stand_by(group, to).is_some() {
                let above = nodes.running_on(to).map(|(g, _)| g);
                let by = above.max_by_key(|g| (g.policy.priority, Reverse(g.id))).map(|g| g.id);
                self.preempt(group, by);
            }
            return;
        }
        for lower in nodes.who_goes(group, to) {
            let here = lower.owner.filter(|o| o.node == to && self.s.view.has(*o));
            let settled = here.is_some() && lower.moving.is_none() && !lower.released;
            match self.elsewhere(lower, to).filter(|_| settled) {
                Some(chosen) => {
                    self.send(lower, chosen, Cause::MadeRoom { group: group.name.clone() });
                }
                None => self.preempt(lower, Some(group.id)),
            }
        }
    }

    /// A group that made room: it comes back here, or where there is some.
    pub(super) fn bring_back(&mut self, group: &'a Group, owner: NodeInc) {
        // Whoever still waits for the lease of a lost node is more important, and will need a place.
        let early = group.moving.is_some() || !self.plan.waits.is_empty();
        if early || group.wanted == Wanted::Offline {
            return;
        }
        if self.nodes().fits(group, owner.node) {
            self.nodes().place(group, owner.node);
            self.preempt(group, None);
        } else if let Some(chosen) = self.elsewhere(group, owner.node) {
            let cause = Cause::Room { node: chosen.0 };
            self.send(group, chosen, cause);
        }
    }

    /// Another node that has room for it, and against which nothing else speaks.
    fn elsewhere(&mut self, group: &'a Group, from: NodeId) -> Option<(NodeId, Decision)> {
        let random = random_for(self.s.random, group.id);
        let nodes = self.nodes();
        let chosen = nodes.choose(group, Need::Loss { from }, random).ok()?;
        (chosen.0 != from && nodes.suits(group, chosen.0)).then_some(chosen)
    }

    fn send(&mut self, group: &'a Group, (to, decision): (NodeId, Decision), cause: Cause) {
        self.nodes().place(group, to);
        self.settled.insert(group.id);
        self.plan.updates.push(Update::MoveGroup { group: group.id, to, cause, decision });
    }

    fn preempt(&mut self, group: &'a Group, by: Option<GroupId>) {
        if by.is_some() {
            self.nodes().stand_by(group);
        }
        self.settled.insert(group.id);
        let since = group.owned_since;
        self.plan.updates.push(Update::PreemptGroup { group: group.id, since, by });
    }
}
