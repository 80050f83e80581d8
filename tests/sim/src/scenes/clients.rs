//! Scenes of what clients are told by a node that loses its quorum (P8).

use wolfpack_types::Rule;

use super::blips::{calm, heal, isolate, others};
use super::lengths::scene;
use super::{Scene, ms, must};
use crate::cluster::Cluster;

pub(super) const ALL: &[Scene] = &[
    scene("read-when-cut-off", Rule::ReadBarrier, read_when_cut_off),
    scene("write-when-deaf", Rule::InDoubt, write_when_deaf),
];

/// The leader is cut off, and then another node.
fn read_when_cut_off(cluster: &mut Cluster) {
    for (done, id) in cluster.ids().into_iter().enumerate().take(2) {
        let Some(writer) = cluster.instance(others(cluster, id)[0]) else { return };
        isolate(cluster, id);
        cluster.client_writes(writer);
        must(cluster, ms(5_000), "the write is acknowledged", |c| {
            c.history.acknowledged.len() > done
        });
        cluster.run_for(ms(1_000));
        must(cluster, ms(1), "the others read it", |c| c.history.seen.len() > done);
        heal(cluster);
        calm(cluster);
    }
}

/// The request reaches the leader, and the answer does not come back.
fn write_when_deaf(cluster: &mut Cluster) {
    // The first node leads.
    let id = cluster.ids()[2];
    let Some(writer) = cluster.instance(id) else { return };
    for other in others(cluster, id) {
        cluster.network.cut_all(other, id);
    }
    cluster.client_writes(writer);
    cluster.run_for(ms(15_000));
    cluster.clients_read();
    must(cluster, ms(1_000), "the write is applied", |c| !c.history.seen.is_empty());
    heal(cluster);
    calm(cluster);
}
