//! P10.45: while a split lasts, the groups come to run on a node that can serve, and stay there.

use std::time::Duration;

use wolfpack_types::NodeId;

use super::holds;
use crate::cluster::Cluster;
use crate::liveness::groups_online;

const NAME: &str = "P10.45 a split goes to a node that can serve";

/// The group must be served by one of `able` after `within`, and without a pause for `lasts` more.
pub fn check(cluster: &mut Cluster, able: &[NodeId], within: Duration, lasts: Duration) {
    let serves = |c: &Cluster| {
        groups_online(c) && able.iter().any(|&node| c.node(node).machine.is_online("g1"))
    };
    cluster.run_for(within);
    let pauses = cluster.run_while_not(lasts, Duration::from_millis(10), |c| !serves(c));
    cluster.judge(holds(!pauses, NAME, || {
        format!("none of the nodes {able:?} serves from {within:?} after the split on")
    }));
}
