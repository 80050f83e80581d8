//! Scenes of an owner that is lost and runs on.

use wolfpack_types::NodeId;

use super::{cut, ms, must, together};
use crate::cluster::Cluster;
use crate::liveness;

/// The node that runs the group, cut off from the others and running on.
fn cut_owner_off(cluster: &mut Cluster) -> Option<NodeId> {
    let owner = cluster.ids().into_iter().find(|&id| cluster.node(id).machine.is_online("g1"))?;
    for other in cluster.ids() {
        cut(cluster, owner.get(), other.get());
    }
    Some(owner)
}

/// The owner of the group is cut off. Its fencing agent fails: it runs on until its lease ends, and is
/// waited for. The next time the agent works: the machine is off, and the group need not wait.
pub(super) fn fenced(cluster: &mut Cluster) {
    let online = |c: &Cluster, but: NodeId| {
        c.nodes.iter().any(|node| node.id != but && node.machine.is_online("g1"))
    };
    must(cluster, ms(20_000), "the group is online", |c| {
        c.nodes.iter().any(|node| node.machine.is_online("g1"))
    });
    let Some(lost) = cut_owner_off(cluster) else { return };
    must(cluster, ms(20_000), "the group is online elsewhere", |c| online(c, lost));
    cluster.heal_links();
    must(cluster, ms(60_000), "all are together again", |c| together(c, &[1, 2, 3]));
    let verdict = liveness::becomes_quiet(cluster);
    cluster.judge(verdict);
    cluster.params.fencing = Some(true);
    let Some(lost) = cut_owner_off(cluster) else { return };
    must(cluster, ms(20_000), "the machine is off", |c| c.instance(lost).is_none());
    must(cluster, ms(20_000), "the group is online elsewhere", |c| online(c, lost));
}

/// The owner is cut off, and what another daemon does for the group goes on there after its lease: nobody
/// else takes the group. The node comes back, and finds it.
pub(super) fn outlives_its_lease(cluster: &mut Cluster) {
    let Some(lost) = cut_owner_off(cluster) else { return };
    cluster.run_for(cluster.params.times.lease * 10);
    must(cluster, ms(1), "the group is online nowhere", |c| {
        c.nodes.iter().all(|node| !node.machine.is_online("g1"))
    });
    cluster.heal_links();
    must(cluster, ms(60_000), "the group is online where it was", |c| {
        c.node(lost).machine.is_online("g1")
    });
}
