//! What the cluster's records ask of this node for one group. Pure.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use wolfpack_admin::api::{ClusterStatus, NodeState, ResourceStatus};
use wolfpack_admin::files::{Choice, GroupFiles, PORT_OFFSET};
use wolfpack_jobs::role::Instance;
use wolfpack_kinds::{generic_service, physical_disk, replica};
use wolfpack_types::config::{Config, Role};
use wolfpack_types::{VersionRange, checkpoints};

use crate::sandbox::Test;
use crate::scope::Scope;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Peer {
    pub(crate) name: String,
    pub(crate) addresses: Vec<SocketAddr>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Assignment {
    pub(crate) group: String,
    pub(crate) node: String,
    pub(crate) scope: Scope,
    pub(crate) owner: Peer,
    /// The state that the owner has published.
    pub(crate) newest: Option<String>,
    /// The number of the request to answer. None: the owner has to answer first.
    pub(crate) asked: Option<u64>,
    /// A node is still copying for that request.
    pub(crate) is_awaited: bool,
    /// An idle node has the state that the owner has published.
    pub(crate) is_copied: bool,
    pub(crate) is_paused: bool,
    /// A node may have 0.4.0.
    pub(crate) is_first_format: bool,
    /// All nodes that have a copy, this one too.
    pub(crate) copies: Vec<Peer>,
    /// While this node has not answered it. With the node whose files it keeps.
    pub(crate) choice: Option<(Choice, Peer)>,
    pub(crate) test: Option<Test>,
    /// The units that run for the group on every node.
    pub(crate) instances: Vec<String>,
}

/// A node's addresses for files, the best network first.
pub(crate) fn peer(config: &Config, name: &str) -> Peer {
    let mut networks = Vec::from_iter(config.networks.iter().filter(|n| n.role != Role::Client));
    networks.sort_by_key(|network| (network.role != Role::Internal, network.priority));
    let node = config.nodes.values().find(|node| node.name == name);
    let ips = networks.iter().filter_map(|network| node?.addresses.get(&network.id));
    let port = config.port.wrapping_add(PORT_OFFSET);
    Peer { name: name.into(), addresses: ips.map(|ip| SocketAddr::new(*ip, port)).collect() }
}

/// The group's list, without what reaches the next owner in another way, and without the files that
/// roles write on each node.
#[must_use]
pub fn scope(list: &GroupFiles, resources: &[ResourceStatus], roles: &[Instance]) -> Scope {
    let mut scope = Scope { roots: list.paths.clone(), exceptions: list.exceptions.clone() };
    let mut others: Vec<PathBuf> = Vec::new();
    for role in roles {
        let paths = role.data.iter().chain(&role.replicated).chain(role.files.keys());
        others.extend(paths.map(Into::into));
    }
    for ResourceStatus { kind, properties, .. } in resources {
        others.extend(checkpoints::of(properties));
        if kind == replica::NAME {
            others.extend(replica::read(properties).map(|server| server.data));
        }
        if let Some(disk) = physical_disk::read(properties).ok()
            && kind == physical_disk::NAME
        {
            let mounts =
                disk.mount.into_iter().chain(disk.more.into_iter().map(|(_, mount)| mount));
            others.extend(mounts.map(|mount| mount.point));
            others.extend(disk.binds.into_iter().map(|(_, point)| point));
        }
    }
    let overlaps = |path: &Path, root: &Path| path.starts_with(root) || root.starts_with(path);
    others.retain(|path| list.paths.iter().any(|root| overlaps(path, root)));
    others.sort();
    others.dedup();
    others.iter().for_each(|path| scope.except(path));
    scope
}

impl Assignment {
    /// None: the group has no owner among the members.
    pub(crate) fn new(
        s: &ClusterStatus,
        list: &GroupFiles,
        config: &Config,
        resources: &[ResourceStatus],
        roles: &[Instance],
    ) -> Option<Self> {
        let group = s.groups.iter().find(|group| group.name == list.group)?;
        let owner = group.owner.as_ref()?;
        let is_pending = list.copies.iter().any(|copy| copy.node == *owner && copy.is_pending);
        s.view.as_ref()?.members.iter().find(|member| *member == owner)?;
        let role = roles.iter().find(|role| role.group(s).is_some_and(|g| g.id == group.id));
        // A test needs all of the configuration, and an idle node has none of the group's disk.
        let role = role.filter(|role| role.data.iter().all(|path| !path.starts_with("/etc/")));
        let own = resources.iter().filter(|resource| resource.group == group.name);
        let needed = resources.iter().filter(|resource| group.needs.contains(&resource.group));
        let services = needed.filter(|resource| resource.kind == generic_service::NAME);
        let units = services.flat_map(|resource| generic_service::read(&resource.properties));
        let is_for_this_node = |choice: &Choice| {
            choice.states.contains_key(&s.node)
                && list.copies.iter().any(|copy| copy.node == s.node && copy.is_pending)
        };
        Some(Self {
            group: group.name.clone(),
            node: s.node.clone(),
            scope: scope(list, resources, roles),
            owner: peer(config, owner),
            newest: list.newest.clone(),
            asked: (*owner == s.node || !is_pending).then_some(list.asked),
            is_awaited: list.copies.iter().any(|copy| copy.is_pending),
            is_copied: list.copies.iter().any(|copy| copy.node != *owner && list.is_current(copy)),
            is_paused: s.nodes.iter().any(|n| n.name == s.node && n.state == NodeState::Paused),
            is_first_format: s.protocol < VersionRange::SIXTH,
            copies: list.copies.iter().map(|copy| peer(config, &copy.node)).collect(),
            choice: list.choice.clone().filter(is_for_this_node).map(|choice| {
                let keep = peer(config, &choice.keep);
                (choice, keep)
            }),
            test: role.and_then(|role| Test::of(role, config, own)),
            instances: units.map(|service| service.unit).collect(),
        })
    }

    pub(crate) fn is_owner(&self) -> bool {
        self.owner.name == self.node
    }
}
