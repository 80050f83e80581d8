//! Who takes over from the primary: which of several standbys commits should wait for, and whether any is
//! to take over at all.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use wolfpack_admin::api::{NodeState, NodeStatus, Reply, Request, ResourceStatus};
use wolfpack_kinds::primary;
use wolfpack_types::NodeId;
use wolfpack_types::objects::Wanted;

use crate::cluster::Cluster;

const REFRESH: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Successors {
    /// The nodes that could own the primary's group, the preferred ones first.
    nodes: Vec<NodeId>,
    read_at: Option<Instant>,
    /// The primary's group, once that was looked for.
    group: Option<Option<String>>,
}

impl Successors {
    /// A standby that cannot take over still protects the commits, if there is no other.
    pub(super) fn choose(
        &mut self,
        cluster: &mut Cluster<'_>,
        servers: &str,
        standbys: Vec<NodeId>,
    ) -> Vec<NodeId> {
        if standbys.len() < 2 {
            return standbys;
        }
        self.refresh(cluster, servers);
        let fit: Vec<_> =
            self.nodes.iter().copied().filter(|node| standbys.contains(node)).collect();
        if fit.is_empty() { standbys } else { fit }
    }

    pub(super) fn could_take_over(
        &mut self,
        cluster: &mut Cluster<'_>,
        servers: &str,
        node: NodeId,
    ) -> bool {
        self.refresh(cluster, servers);
        self.nodes.contains(&node) && !cluster.view.options.is_asynchronous(cluster.view.name(node))
    }

    fn refresh(&mut self, cluster: &mut Cluster<'_>, servers: &str) {
        if self.read_at.is_none_or(|at| at.elapsed() > REFRESH) {
            // Without an answer, commits go on waiting for the same standby.
            (self.nodes, self.read_at) =
                (read(cluster, servers).unwrap_or_default(), Some(Instant::now()));
        }
    }

    /// Lists all resources, which a move should not wait for.
    pub(super) fn find_group(&mut self, cluster: &mut Cluster<'_>, servers: &str) {
        if self.group.is_none() {
            self.group = Some(resources(cluster, servers).ok().and_then(|(group, _)| group));
        }
    }

    /// The group may have another name by the next promotion.
    pub(super) fn forget_group(&mut self) {
        self.group = None;
    }

    /// Whether the primary's group is known to be wanted offline.
    pub(super) fn is_offline(&self, cluster: &mut Cluster<'_>) -> bool {
        let Some(group) = self.group.clone().flatten() else { return false };
        matches!(cluster.ask(&Request::GroupStatus { group: Some(group) }),
            Ok(Some(Reply::Groups { groups })) if groups.iter().all(|g| g.wanted == Wanted::Offline))
    }
}

/// The primary's group, and the resources of all groups.
fn resources(
    cluster: &mut Cluster<'_>,
    servers: &str,
) -> Result<(Option<String>, Vec<ResourceStatus>)> {
    let Some(Reply::Resources { resources }) =
        cluster.ask(&Request::ResourceStatus { resource: None })?
    else {
        bail!("the service lists no resources")
    };
    let promotes = |r: &&ResourceStatus| {
        r.kind == primary::NAME && r.properties.get(primary::OF).is_some_and(|of| of == servers)
    };
    Ok((resources.iter().find(promotes).map(|r| r.group.clone()), resources))
}

fn read(cluster: &mut Cluster<'_>, servers: &str) -> Result<Vec<NodeId>> {
    let (Some(group), resources) = resources(cluster, servers)? else { return Ok(Vec::new()) };
    let Some(Reply::Groups { groups }) =
        cluster.ask(&Request::GroupStatus { group: Some(group.clone()) })?
    else {
        bail!("the service lists no groups")
    };
    let may_own = |node: &&NodeStatus| {
        let mut lists = resources
            .iter()
            .filter(|r| r.group == group)
            .filter_map(|r| r.policy.get("possible_owners"));
        node.state == NodeState::Up
            && lists.all(|list| list.is_empty() || list.split(',').any(|name| name == node.name))
    };
    let mut nodes: Vec<_> = cluster.view.nodes.iter().filter(may_own).collect();
    nodes.sort_by_key(|node| {
        groups.iter().flat_map(|g| &g.preferred).take_while(|name| **name != node.name).count()
    });
    Ok(nodes.iter().flat_map(|node| NodeId::new(node.id)).collect())
}
