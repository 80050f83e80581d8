//! Scenes of disks that people give to one group and then to another.

use std::collections::BTreeMap;

use wolfpack_admin::api::Request;

use super::{ms, must, n};
use crate::cluster::Cluster;

/// Somebody at a node wants something. `number`: of the request, each with its own.
fn ask(cluster: &mut Cluster, at: u8, number: u64, request: Request) {
    if let Some(who) = cluster.instance(n(at)) {
        cluster.ask(who, u64::MAX - number, request);
    }
}

fn give(group: &str, disk: &str) -> Request {
    let set = BTreeMap::from([("disk".into(), disk.into())]);
    Request::ResourceSet { resource: format!("{group}-app"), set, expect: BTreeMap::new() }
}

/// Takes a group offline, and online again.
fn restart(cluster: &mut Cluster, number: u64, group: &'static str) {
    ask(cluster, 1, number, Request::GroupOffline { group: group.into() });
    must(cluster, ms(20_000), "the group is offline", |c| !is_online(c, group));
    ask(cluster, 1, number + 1, Request::GroupOnline { group: group.into() });
}

fn is_online(cluster: &Cluster, group: &str) -> bool {
    cluster.nodes.iter().any(|node| node.machine.is_online(group))
}

fn both_come_online(cluster: &mut Cluster) {
    must(cluster, ms(20_000), "both groups are online", |c| {
        is_online(c, "g1") && is_online(c, "g2")
    });
}

/// People at two nodes give the same disk to two groups at the same moment: one of them is refused.
pub(super) fn same(cluster: &mut Cluster) {
    cluster.only_asked();
    ask(cluster, 1, 0, give("g1", "naa.6003"));
    ask(cluster, 2, 1, give("g2", "naa.6003"));
    cluster.run_for(ms(1_000));
    restart(cluster, 2, "g1");
    restart(cluster, 4, "g2");
    both_come_online(cluster);
}

/// A group that runs is given another disk, and a second group its former one: that has to wait until the first
/// does not write to it any more.
pub(super) fn former(cluster: &mut Cluster) {
    cluster.only_asked();
    ask(cluster, 1, 0, give("g1", "naa.6003"));
    cluster.run_for(ms(1_000));
    ask(cluster, 1, 1, give("g2", "naa.6001"));
    cluster.run_for(ms(1_000));
    restart(cluster, 2, "g2");
    cluster.run_for(ms(20_000));
    must(cluster, ms(1), "the second group waits", |c| is_online(c, "g1") && !is_online(c, "g2"));
    restart(cluster, 4, "g1");
    both_come_online(cluster);
}
