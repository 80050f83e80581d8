//! P10.32: a node that leaves cleanly costs the others neither their quorum nor their instances, if
//! time could have prevented that.

use wolfpack_types::{NodeId, NodeInc};

use super::{Verdict, holds};
use crate::cluster::Cluster;
use crate::liveness::together;

const NAME: &str = "P10.32 the rest goes on after a clean leave";

/// A node has just left, and `rest` were the other members before. Lets three leases pass at most.
pub fn left(cluster: &mut Cluster, rest: &[NodeInc]) -> Verdict {
    let nodes: Vec<NodeId> = rest.iter().map(|who| who.node).collect();
    let lease = cluster.params.times.lease;
    let regrouped = cluster.run_while_not(lease, lease / 100, |c| together(c, &nodes));
    holds(regrouped, NAME, || format!("nodes {nodes:?} have no view after a lease"))?;
    cluster.run_for(lease * 2);
    let ended = rest.iter().find(|who| cluster.instance(who.node) != Some(**who));
    holds(ended.is_none(), NAME, || format!("{ended:?} has ended"))
}
