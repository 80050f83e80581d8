//! What the nodes have recorded about their networks, and about the servers and routers that they reach (P7).

use std::collections::BTreeSet;

use wolfpack_kinds::equipment::Equipment;
use wolfpack_types::condition::ConcernKind;
use wolfpack_types::facts::{NETWORK_FAULTS, REACHES};
use wolfpack_types::interfaces::NetworkFault;
use wolfpack_types::objects::{Group, Resource, Wanted};
use wolfpack_types::{GroupId, NodeId};

use crate::Database;

impl Database {
    /// The networks that do not work on a node, as it has recorded.
    pub fn network_faults(&self, node: NodeId) -> Vec<(&str, NetworkFault)> {
        let entries =
            self.entries(NETWORK_FAULTS, node).iter().filter_map(|entry| entry.split_once(' '));
        entries
            .filter_map(|(network, code)| Some((network, NetworkFault::of_code(code)?)))
            .collect()
    }

    pub fn network_fault(&self, node: NodeId, network: &str) -> Option<NetworkFault> {
        self.network_faults(node).into_iter().find(|(on, _)| *on == network).map(|(_, f)| f)
    }

    /// The network on which a resource has its address.
    pub fn network_of(&self, resource: &Resource) -> Option<String> {
        let schema = self.schema(resource.kind).filter(|s| s.traits.address.is_some())?;
        match Equipment::of(schema, &resource.properties)? {
            Equipment::Network(name) => Some(name),
            _ => None,
        }
    }

    /// The networks of a group's addresses, but for those that an administrator took offline.
    pub fn networks_of(&self, group: GroupId) -> BTreeSet<String> {
        let wanted = self.resources_in(group).filter(|r| r.wanted == Wanted::Online);
        wanted.filter_map(|r| self.network_of(r)).collect()
    }

    /// The resources of a group of which the node is not a possible owner.
    pub fn barring(&self, group: GroupId, node: NodeId) -> impl Iterator<Item = &Resource> {
        self.resources_in(group).filter(move |resource| {
            let owners = &resource.placing.possible_owners;
            !owners.is_empty() && !owners.contains(&node)
        })
    }

    /// Whether the node is a possible owner of all resources of the group.
    #[must_use]
    pub fn may_own(&self, group: GroupId, node: NodeId) -> bool {
        self.barring(group, node).next().is_none() && self.absent_from(group, node).is_none()
    }

    /// Those of a node's faults that concern a group.
    pub fn faults_for(&self, group: GroupId, node: NodeId) -> Vec<(&str, NetworkFault)> {
        let mut faults = self.network_faults(node);
        if !faults.is_empty() {
            let networks = self.networks_of(group);
            faults.retain(|(network, _)| networks.contains(*network));
        }
        faults
    }

    /// A disk that is cut off has its resource fail instead.
    pub fn is_cut_off(&self, resource: &Resource) -> bool {
        ConcernKind::CutOff.is_among(&resource.condition.concerns)
            && self.disk_of(resource).is_none()
    }

    /// The resources whose servers or routers a node reaches. A report from before the present ownership
    /// does not count: its sentry may have ended.
    pub fn reached_by(&self, node: NodeId) -> impl Iterator<Item = (&Group, &Resource)> {
        let (names, reported) = self.dated_entries(REACHES, node);
        names.iter().filter_map(move |name| {
            let resource = self.resource_by_name(name).ok()?;
            let group = self.groups.get(&resource.group)?;
            (reported > group.owned_since).then_some((group, resource))
        })
    }
}
