//! P10.35: when a node says that all is well, every group serves, and survives any one loss that the
//! quorum survives, where and when `what-if` says.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_admin::api::Request;
use wolfpack_admin::forecast::Supposition;
use wolfpack_insight::problems::{Code, Problem};
use wolfpack_types::NodeId;

use super::{Verdict, holds};
use crate::cluster::{Cluster, End};
use crate::liveness::groups_online;
use crate::node::name_of;

const NAME: &str = "P10.35 all is well";

/// A forecast ends where the groups may start. The update of their owner and the simulated monitor's start follow.
const START: Duration = Duration::from_millis(200);

/// Whether `wolfpack status` on this node says it.
pub fn is_said(cluster: &mut Cluster, by: NodeId) -> bool {
    problems(cluster, by).is_some_and(|all| all.is_empty())
}

/// Whether this node warns of recent crashes, and of nothing else.
pub fn is_on_probation(cluster: &mut Cluster, by: NodeId) -> bool {
    problems(cluster, by)
        .is_some_and(|all| !all.is_empty() && all.iter().all(|p| p.code == Code::ResourceUnstable))
}

fn problems(cluster: &mut Cluster, by: NodeId) -> Option<Vec<Problem>> {
    cluster.admin.status = None;
    cluster.ask_at(by, Request::ClusterSummary);
    cluster.admin.status.take().map(|s| wolfpack_insight::readiness::problems(&s))
}

/// A node has just said it. Another one, or itself, loses its power now.
pub fn survives(cluster: &mut Cluster, by: NodeId, lost: NodeId) -> Verdict {
    holds(groups_online(cluster), NAME, || {
        format!("node {by} says so, and a group does not serve")
    })?;
    cluster.ask_at(by, Request::WhatIf(Supposition::NodeFails { node: name_of(lost) }));
    let forecast = cluster.admin.forecast.take().unwrap_or_default();
    let mut expected = places(cluster);
    for moved in &forecast.moves {
        // Of a place that is drawn, it is foretold only that there is one.
        if moved.decision.because.contains("at random") {
            expected.remove(&moved.group);
        } else {
            expected.insert(moved.group.clone(), moved.to.clone());
        };
    }
    cluster.end(lost, End::PowerCut);
    cluster.run_for(Duration::from_millis(forecast.wait_ms) + START);
    let is = places(cluster);
    let as_told =
        groups_online(cluster) && expected.iter().all(|(group, node)| is.get(group) == Some(node));
    holds(as_told || cluster.violation().is_some(), NAME, || {
        format!(
            "node {by} said so, but without {lost} the groups are at {is:?}; it foretold {forecast:?}"
        )
    })
}

fn places(cluster: &Cluster) -> BTreeMap<String, String> {
    let at = |group: &String| {
        let node = cluster.nodes.iter().find(|node| node.machine.is_online(group))?;
        Some((group.clone(), name_of(node.id)))
    };
    cluster.admin.groups().iter().filter_map(at).collect()
}
