//! What the database says about two nodes without a witness (P16).

use std::collections::BTreeSet;

use wolfpack_kinds as kinds;
use wolfpack_kinds::properties::outside;
use wolfpack_types::facts::{FENCING_AGENTS, OWNER_LOSS};
use wolfpack_types::membership::QuorumType;
use wolfpack_types::objects::{Group, Resource, Wanted};
use wolfpack_types::pair::{Challenged, OwnerLoss};
use wolfpack_types::{NetworkId, NodeId, View};

use super::Database;
use super::instances::node_of_instance;

impl Database {
    /// Whether the cluster is two nodes without a witness, whose votes no administrator has set.
    pub fn is_pair(&self) -> bool {
        let quorum = self.cluster.as_ref().map(|cluster| &cluster.quorum);
        quorum.is_some_and(|q| q.kind == QuorumType::Majority && q.weights.is_empty())
            && self.active_nodes().count() == 2
    }

    /// The other node of a pair.
    pub fn partner(&self, me: NodeId) -> Option<NodeId> {
        let other = self.active_nodes().map(|node| node.id).find(|&node| node != me);
        if self.is_pair() && !self.is_evicted(me) { other } else { None }
    }

    /// A value that this release does not know counts as the choice that is always safe.
    pub fn owner_loss(&self) -> OwnerLoss {
        self.get(OWNER_LOSS, ()).unwrap_or(OwnerLoss::Wait)
    }

    /// The member that should have the deciding vote (T1).
    pub fn decider(&self, view: &View, leaving: &BTreeSet<NodeId>) -> Option<NodeId> {
        let runs = |node: NodeId| {
            let owned = self.groups.values().filter(|g| g.owner.is_some_and(|o| o.node == node));
            owned.filter(|g| g.wanted == Wanted::Online && node_of_instance(g).is_none()).count()
        };
        let members = view.members.keys().copied().filter(|&node| !self.is_evicted(node));
        members.max_by_key(|&node| {
            let stays = !leaving.contains(&node);
            (stays, runs(node), self.takes(node), view.votes.of(node), node == view.leader())
        })
    }

    /// The addresses that a running owner defends. Only networks with heartbeats count, because two
    /// owners must hear each other as soon as they reach each other's address.
    pub fn defended_addresses(
        &self,
        heartbeats_on: impl Fn(&str) -> Option<NetworkId>,
    ) -> Vec<Challenged> {
        let address = |resource: &Resource| {
            let network = heartbeats_on(&self.network_of(resource)?)?;
            let ip = kinds::announced_address(resource.kind.name(), &resource.properties)?.ip;
            Some((network, ip))
        };
        let wanted = self.groups.values().filter(|group| group.wanted == Wanted::Online);
        let resources = wanted.flat_map(|group| self.resources_in(group.id));
        resources.filter(|r| r.wanted == Wanted::Online).filter_map(address).collect()
    }

    /// Whether a take-over would bring any group to the node. If not, it could only harm the owner.
    pub fn would_take_groups(&self, node: NodeId) -> bool {
        let wanted = self.groups.values().filter(|group| group.wanted == Wanted::Online);
        let mut movable = wanted.filter(|group| node_of_instance(group).is_none());
        self.takes(node)
            && !self.is_left_alone(node)
            && movable.any(|group| !self.in_maintenance(group) && self.may_own(group.id, node))
    }

    /// Whether an administrator works on the node, or on the whole cluster.
    pub fn is_left_alone(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.policy.maintenance)
            || self.cluster.as_ref().is_some_and(|cluster| cluster.maintenance)
    }

    /// Why a choice is not permitted.
    pub fn forbids(&self, choice: OwnerLoss) -> Option<String> {
        match choice {
            OwnerLoss::Wait => None,
            OwnerLoss::Fence => self.without_agent(),
            OwnerLoss::TakeOver => self.resources.values().find_map(|r| self.never_twice(r)),
        }
    }

    /// Why the survivor would wait instead of following the choice.
    pub fn owner_loss_obstacle(
        &self,
        heartbeats_on: impl Fn(&str) -> Option<NetworkId>,
    ) -> Option<String> {
        let choice = self.owner_loss();
        let is_blind = choice == OwnerLoss::TakeOver
            && self.groups.values().any(|group| group.wanted == Wanted::Online)
            && self.defended_addresses(heartbeats_on).is_empty();
        let blind = "no group has an announced address on a network that carries heartbeats";
        self.forbids(choice).or_else(|| is_blind.then(|| blind.into()))
    }

    /// Why the node without the deciding vote would not fence: its instance ends with its lease if the
    /// guard cannot tell that everything has stopped (T7).
    pub fn survivor_obstacle(&self, decider: NodeId) -> Option<String> {
        if self.owner_loss() != OwnerLoss::Fence {
            return None;
        }
        let survivor = self.partner(decider)?;
        let is_there = |group: &&Group| {
            group.wanted == Wanted::Online && group.owner.is_some_and(|o| o.node == survivor)
        };
        let group = self.groups.values().filter(is_there).find(|g| self.leaves_strays(g.id))?;
        Some(format!(
            "node '{}' cannot stop all work of group '{}' by itself, so its service would restart \
             before it has fenced; move that group to node '{}'",
            self.node_name(survivor),
            group.name,
            self.node_name(decider)
        ))
    }

    fn never_twice(&self, resource: &Resource) -> Option<String> {
        let what = match self.schema(resource.kind).map(|schema| &schema.traits) {
            None => "of an unknown type",
            Some(traits) if traits.disk.is_some() => "a disk",
            Some(traits) if traits.first_copy.is_some() || traits.promotes.is_some() => "a replica",
            Some(_) if outside::writes_in_kernel(resource.kind.name(), &resource.properties) => {
                "a file system or volume"
            }
            Some(_) if self.known_work_of(resource).is_some() => "a guest or container",
            Some(_) => return None,
        };
        Some(format!("resource '{}' is {what}, and must never run twice", resource.name))
    }

    fn without_agent(&self) -> Option<String> {
        let nodes = self.active_nodes();
        let mut pairs = nodes.flat_map(|by| self.active_nodes().map(move |of| (by, of)));
        let (by, of) = pairs.find(|(by, of)| {
            by.id != of.id && !self.entries(FENCING_AGENTS, by.id).contains(&of.name)
        })?;
        Some(format!(
            "node '{}' has no fencing agent for node '{}' that has passed its test",
            by.name, of.name
        ))
    }
}
