//! Updates that affect node participation: quorum configuration, pause and eviction. The database
//! stores the wanted state; the leader changes the views to match ([`membership`]).

use wolfpack_types::membership::{QuorumConfig, QuorumType, WITNESS_NODES_MAX};
use wolfpack_types::objects::{Contact, Group, Node};
use wolfpack_types::policy::Losses;
use wolfpack_types::update::{Refusal, Update};
use wolfpack_types::{NodeId, VoteTable};

use super::check::invalid;
use super::{Change, Database, Key};

/// Votes of one node at most: what differs more is a mistake.
const WEIGHT_MAX: u8 = 16;
/// A node has one address on each network.
const ADDRESSES_MAX: usize = 16;
/// Bytes of a witness' place.
const PLACE_BYTES_MAX: usize = 255;

fn few_addresses(contact: &Contact) -> bool {
    contact.addresses.len() <= ADDRESSES_MAX
}

/// A witness has slots for the nodes with the lowest numbers alone.
fn room_at_witness<'a>(
    kind: QuorumType,
    mut nodes: impl Iterator<Item = &'a Node>,
) -> Result<(), Refusal> {
    match nodes.find(|n| kind.has_witness() && n.id.get() > WITNESS_NODES_MAX) {
        Some(n) => Err(invalid(format!(
            "a witness supports only nodes 1 to {WITNESS_NODES_MAX}, and '{}' is node {}; use \
             quorum type 'majority'",
            n.name, n.id
        ))),
        None => Ok(()),
    }
}

impl Database {
    /// Nodes that are not evicted.
    pub fn active_nodes(&self) -> impl Iterator<Item = &Node> + '_ {
        self.nodes.values().filter(|n| !n.evicted)
    }

    /// Whether the node was evicted, and not added again.
    pub fn is_evicted(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|n| n.evicted)
    }

    /// Whether groups may be placed on the node.
    pub fn takes(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|n| !n.evicted && !n.paused)
    }

    /// Whether an administrator works on the group, its node or the whole cluster: then nothing is
    /// started, stopped or moved but by command.
    pub fn in_maintenance(&self, group: &Group) -> bool {
        let node = group.owner.and_then(|o| self.nodes.get(&o.node)).filter(|n| !n.evicted);
        group.policy.maintenance
            || node.is_some_and(|n| n.policy.maintenance)
            || self.cluster.as_ref().is_some_and(|c| c.maintenance)
    }

    /// The same, or an administrator works on one of its resources: it is not stopped for something
    /// that can wait.
    pub fn is_worked_on(&self, group: &Group) -> bool {
        self.in_maintenance(group)
            || self.resources_in(group.id).any(|r| r.placing.maintenance || self.stays_stopped(r))
    }

    /// Whether the groups of the node are to leave it.
    pub fn drains(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|n| n.evicted || n.drain)
    }

    fn active(&self, node: NodeId) -> Result<&Node, Refusal> {
        match self.nodes.get(&node) {
            Some(n) if !n.evicted => Ok(n),
            Some(n) => Err(Refusal::State(format!("node '{}' is evicted", n.name))),
            None => Err(invalid(format!("there is no node {node}"))),
        }
    }

    /// Structure of an update of this kind.
    pub(super) fn possible_quorum(&self, update: &Update) -> Result<(), Refusal> {
        match update {
            Update::SetNodePaused { node, .. } => self.active(*node).map(|_| ()),
            Update::EvictNode { node } => {
                let name = &self.active(*node)?.name;
                if self.active_nodes().count() < 2 {
                    return Err(invalid(format!(
                        "node '{name}' is the last node of the cluster and cannot be evicted"
                    )));
                }
                Ok(())
            }
            Update::AddNode { node } => match self.nodes.get(node) {
                Some(n) if n.evicted => {
                    let quorum = self.cluster.as_ref().map(|cluster| cluster.quorum.kind);
                    quorum.map_or(Ok(()), |kind| room_at_witness(kind, std::iter::once(n)))
                }
                Some(n) => Err(Refusal::Exists { what: "node".into(), name: n.name.clone() }),
                None => Err(invalid(format!("there is no node {node}"))),
            },
            Update::AdmitNode(node) => self.possible_admission(node),
            Update::Readdress(contacts) => {
                contacts.iter().try_for_each(|(node, new)| self.possible_readdress(*node, new))
            }
            _ => Ok(()),
        }
    }

    fn possible_readdress(&self, node: NodeId, new: &Contact) -> Result<(), Refusal> {
        // An evicted node keeps its addresses too.
        let Some(Node { name, contact, .. }) = self.nodes.get(&node) else {
            return Err(invalid(format!("there is no node {node}")));
        };
        if contact.as_ref().is_some_and(|old| old.public_key != new.public_key) {
            return Err(invalid(format!("node '{name}' has another key; a new machine must join")));
        }
        if !few_addresses(new) {
            return Err(invalid(format!("node '{name}' cannot have this many addresses")));
        }
        Ok(())
    }

    /// Whether a machine may become this node: its name, number and keys are free, or were those of a
    /// node that is evicted; and the quorum bears one node more.
    fn possible_admission(&self, new: &Node) -> Result<(), Refusal> {
        let Some(contact) = &new.contact else {
            return Err(invalid("a joining node must give its addresses"));
        };
        if !wolfpack_types::config::valid_name(&new.name) {
            return Err(invalid(format!("'{}' is not a valid node name", new.name.escape_debug())));
        }
        if new.evicted || new.paused || new.drain || !few_addresses(contact) {
            return Err(invalid(
                "a new node cannot be paused or evicted, or have this many addresses",
            ));
        }
        let free = |n: &Node| n.evicted && n.id == new.id && n.name == new.name;
        let same = |n: &&Node| n.id == new.id || n.name == new.name;
        if let Some(n) = self.nodes.values().find(|n| same(n) && !free(n)) {
            return Err(Refusal::Exists { what: "node".into(), name: n.name.clone() });
        }
        let others = self.active_nodes().filter_map(|n| Some((n, n.contact.as_ref()?)));
        for (other, theirs) in others {
            if theirs.public_key == contact.public_key || theirs.machine == contact.machine {
                return Err(invalid(format!(
                    "this machine is a copy of node '{}': it has the same identity",
                    other.name
                )));
            }
        }
        let Some(cluster) = &self.cluster else { return Err(invalid("there is no cluster yet")) };
        let kind = cluster.quorum.kind;
        if kind == QuorumType::Local {
            return Err(invalid(
                "quorum type 'local' is for a single node; add a witness ('wolfpack quorum set \
                 --type node-and-disk --witness DISK'), or run 'wolfpack quorum set --type majority'",
            ));
        }
        room_at_witness(kind, std::iter::once(new))
    }

    /// Whether there can be such a node, as others tell of it: its name is one, and belongs with its
    /// number to no other node.
    pub fn is_possible_contact(&self, new: &Node) -> bool {
        let apart = |n: &Node| (n.id == new.id) == (n.name == new.name);
        wolfpack_types::config::valid_name(&new.name)
            && new.contact.as_ref().is_some_and(few_addresses)
            && self.nodes.values().all(apart)
    }

    /// The locker's evaluation of a quorum configuration.
    pub(super) fn check_quorum(&self, config: &QuorumConfig) -> Result<(), Refusal> {
        let kind = config.kind;
        match (&config.witness, kind.witness_kind()) {
            (None, None) => {}
            (Some(w), Some(expected)) if w.kind == expected => {
                if w.place.is_empty() || w.place.len() > PLACE_BYTES_MAX {
                    return Err(invalid(format!(
                        "the path of the witness must have 1 to {PLACE_BYTES_MAX} bytes"
                    )));
                }
            }
            (Some(w), Some(_)) => {
                return Err(invalid(format!(
                    "'{}' cannot be the witness of quorum type '{kind}'",
                    w.shown()
                )));
            }
            (Some(_), None) => {
                return Err(invalid(format!("quorum type '{kind}' has no witness")));
            }
            (None, Some(_)) => {
                return Err(invalid(format!(
                    "quorum type '{kind}' needs a witness; give its disk or directory"
                )));
            }
        }
        for (node, weight) in &config.weights {
            let name = &self.active(*node)?.name;
            if *weight > WEIGHT_MAX {
                return Err(invalid(format!(
                    "{weight} votes are too many for node '{name}'; the limit is {WEIGHT_MAX}"
                )));
            }
        }
        room_at_witness(kind, self.active_nodes())?;
        let nodes = self.active_nodes().count();
        if kind == QuorumType::Local && nodes != 1 {
            return Err(invalid(format!(
                "quorum type 'local' is for a single node, but the cluster has {nodes}; evict the \
                 others first"
            )));
        }
        crate::room::check_witness(self, config)?;
        if self.full_table(config).total() == 0 {
            return Err(invalid("with these weights no node has a vote"));
        }
        Ok(())
    }

    /// The votes when everybody takes part.
    pub fn full_table(&self, config: &QuorumConfig) -> VoteTable {
        VoteTable {
            nodes: self.active_nodes().map(|n| (n.id, config.weight(n.id))).collect(),
            witness: u8::from(config.kind.has_witness()),
        }
    }

    /// Carries out an update of this kind that was found possible.
    pub(super) fn mutate_quorum(&mut self, update: &Update) -> Vec<(Key, Change)> {
        match update {
            Update::SetQuorum(config) => {
                if let Some(cluster) = &mut self.cluster {
                    cluster.quorum = config.clone();
                }
                vec![(Key::Cluster, Change::QuorumChanged)]
            }
            Update::SetNodePaused { node, paused, drain } => {
                if let Some(n) = self.nodes.get_mut(node) {
                    (n.paused, n.drain) = (*paused, *paused && *drain);
                    if !paused {
                        n.losses = Losses::default();
                    }
                }
                vec![(Key::Node(*node), Change::NodeChanged(*node))]
            }
            Update::EvictNode { node } | Update::AddNode { node } => {
                let evicted = matches!(update, Update::EvictNode { .. });
                if let Some(n) = self.nodes.get_mut(node) {
                    (n.paused, n.drain, n.evicted) = (false, false, evicted);
                }
                let mut done = vec![(Key::Node(*node), Change::NodeChanged(*node))];
                if let Some(cluster) = self.cluster.as_mut()
                    && evicted
                    && cluster.quorum.weights.remove(node).is_some()
                {
                    done.push((Key::Cluster, Change::QuorumChanged));
                }
                done
            }
            _ => Vec::new(),
        }
    }
}
