//! P10.53: with the choice *fence* and an agent that works, the survivor runs the groups of an owner
//! that has lost its power, whatever else it was running.

use std::time::Duration;

use wolfpack_types::NodeId;

use super::{Verdict, holds};
use crate::cluster::Cluster;

const NAME: &str = "P10.53 a pair that promises to fence takes over";
/// Lease, head start and the slowest agent of a scene, with time to spare.
const TO_TAKE_OVER: Duration = Duration::from_secs(20);

/// The owner of `groups` has lost its power. Lets time pass until `survivor` runs them.
pub fn takes_over(cluster: &mut Cluster, survivor: NodeId, groups: &[&str]) -> Verdict {
    let runs = |c: &Cluster| groups.iter().all(|group| c.node(survivor).machine.is_online(group));
    let has_taken_over = cluster.run_while_not(TO_TAKE_OVER, Duration::from_millis(10), runs);
    holds(has_taken_over, NAME, || format!("node {survivor} does not run {groups:?}"))
}
