//! What people do for a cluster that has lost too much to go on by itself: they force a quorum (P9)
//! on a node that still has the newest copy, and say truly which nodes are switched off.

use std::time::Duration;

use wolfpack_admin::api::Request;
use wolfpack_types::{Ballot, NodeId, Seq};

use crate::cluster::Cluster;
use crate::invariants::Violation;
use crate::node::name_of;
use crate::oracle::InstanceFacts;

/// They ask again, as often, where it did not come about.
const TRIES: u64 = 5;
/// The wait for the leases of the dead, and for all that are heard to answer.
const TIMEOUT: Duration = Duration::from_secs(45);

/// Whether a part of the cluster still goes on: what was lost need not be what it lives on.
#[must_use]
pub fn is_running(cluster: &Cluster) -> bool {
    let holds = |facts: &InstanceFacts| facts.view.is_some() && facts.lease_end > cluster.now;
    cluster.oracle.instances.values().any(holds)
}

/// Forces a quorum where anybody has a copy of the cluster left; whether somebody had.
///
/// # Errors
/// A forced quorum that does not come about.
pub fn force(cluster: &mut Cluster) -> Result<bool, Violation> {
    for attempt in 0..TRIES {
        let Some(best) = newest_copy(cluster) else { return Ok(false) };
        let Some(who) = cluster.instance(best) else { return Ok(false) };
        let down = cluster.ids().into_iter().filter(|&id| cluster.instance(id).is_none());
        // An evicted machine may still be heard, and is then not taken for dead. If it is silent, a node
        // that has not applied the eviction wants its name.
        let is_named = |id: &NodeId| !cluster.node(*id).evicted || attempt % 2 == 1;
        let dead = down.filter(is_named).map(name_of).collect();
        cluster.ask(who, u64::MAX - attempt, Request::QuorumForce { dead });
        let step = cluster.params.times.heartbeat;
        if cluster.run_while_not(TIMEOUT, step, is_forced) {
            cluster.tally.forced += 1;
            return Ok(true);
        }
        if is_running(cluster) {
            // It came about without them.
            return Ok(true);
        }
        if cluster.violation().is_some() {
            return Ok(false);
        }
    }
    let what = format!("a quorum was forced {TRIES} times, and there is none");
    Err(Violation { invariant: "P10.21 liveness", what })
}

fn is_forced(cluster: &Cluster) -> bool {
    let newest = cluster.oracle.established.values().next_back();
    newest.is_some_and(|established| !established.view.forces.is_empty())
}

/// The node that runs and has accepted the newest view, with the longest log.
fn newest_copy(cluster: &Cluster) -> Option<NodeId> {
    let copy = |id: NodeId| -> Option<(Ballot, Seq)> {
        let store = &cluster.node(id).store;
        let record = store.record();
        let whole = !record.learner && !cluster.oracle.learners.contains(&record.store);
        let accepted =
            record.accepted.as_ref().filter(|_| whole && cluster.instance(id).is_some())?;
        Some((accepted.ballot, store.last().1))
    };
    cluster.ids().into_iter().filter(|&id| copy(id).is_some()).max_by_key(|&id| copy(id))
}
