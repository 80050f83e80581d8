//! Which of several standbys commits should wait for: only that one can take over.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use wolfpack_types::NodeId;
use wolfpack_types::api::{NodeState, NodeStatus, Reply, Request, ResourceStatus};
use wolfpack_types::kinds::primary;

use crate::cluster::Cluster;

const REFRESH: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Successors {
    /// The nodes that could own the primary's group, the preferred ones first.
    nodes: Vec<NodeId>,
    read_at: Option<Instant>,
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
        if self.read_at.is_none_or(|at| at.elapsed() > REFRESH) {
            // Without an answer, commits go on waiting for the same standby.
            (self.nodes, self.read_at) =
                (read(cluster, servers).unwrap_or_default(), Some(Instant::now()));
        }
        let fit: Vec<_> =
            self.nodes.iter().copied().filter(|node| standbys.contains(node)).collect();
        if fit.is_empty() { standbys } else { fit }
    }
}

fn read(cluster: &mut Cluster<'_>, servers: &str) -> Result<Vec<NodeId>> {
    let Some(Reply::Resources { resources }) =
        cluster.ask(&Request::ResourceStatus { resource: None })?
    else {
        bail!("the service lists no resources")
    };
    let promotes = |r: &&ResourceStatus| {
        r.kind == primary::NAME && r.properties.get(primary::OF).is_some_and(|of| of == servers)
    };
    let Some(group) = resources.iter().find(promotes).map(|r| &r.group) else {
        return Ok(Vec::new());
    };
    let Some(Reply::Groups { groups }) =
        cluster.ask(&Request::GroupStatus { group: Some(group.clone()) })?
    else {
        bail!("the service lists no groups")
    };
    let may_own = |node: &&NodeStatus| {
        let mut lists = resources
            .iter()
            .filter(|r| r.group == *group)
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
