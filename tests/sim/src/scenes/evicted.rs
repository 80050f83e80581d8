//! Scenes of nodes that were evicted.

use wolfpack_admin::api::Request;
use wolfpack_types::NodeId;

use super::{cut, ms, must, n, together};
use crate::cluster::{Cluster, End};
use crate::network::{Fate, Kind};
use crate::node::name_of;

/// 4 is evicted, and 1, 2 and 3 go on.
fn evict_4(cluster: &mut Cluster) {
    let Some(who) = cluster.instance(n(1)) else { return };
    cluster.ask(who, u64::MAX, Request::NodeEvict { node: name_of(n(4)) });
    must(cluster, ms(60_000), "1, 2 and 3 go on without 4", |c| {
        together(c, &[1, 2, 3]) && c.instance(n(4)).is_none()
    });
}

/// It starts again without having been added.
pub(super) fn returns(cluster: &mut Cluster) {
    evict_4(cluster);
    cluster.start(n(4));
    cluster.run_for(ms(20_000));
    must(cluster, ms(1), "4 stays out, and its vote is gone", |c| {
        let newest = c.oracle.established.values().next_back();
        together(c, &[1, 2, 3]) && newest.is_some_and(|e| !e.view.votes.nodes.contains_key(&n(4)))
    });
}

/// It has kept its keys, and is the only one that speaks to 3, which starts anew; until the others are
/// heard. Then it is added again while 3 is away, and leads: 3 believes the others that it is a member.
pub(super) fn speaks(cluster: &mut Cluster) {
    evict_4(cluster);
    for id in [1, 2, 3] {
        cluster.end(n(id), End::PowerCut);
    }
    cluster.start(n(3));
    let Some(who) = cluster.instance(n(3)) else { return };
    cluster.ghosts_notice(who);
    cluster.run_for(ms(1_000));
    must(cluster, ms(1), "3 is as it was", |c| c.instance(n(3)) == Some(who));
    cluster.start(n(1));
    cluster.start(n(2));
    must(cluster, ms(60_000), "1, 2 and 3 are together again", |c| together(c, &[1, 2, 3]));
    cluster.end(n(3), End::PowerCut);
    must(cluster, ms(60_000), "1 and 2 go on without 3", |c| together(c, &[1, 2]));
    let Some(who) = cluster.instance(n(1)) else { return };
    cluster.ask(who, u64::MAX - 1, Request::NodeAdd { node: name_of(n(4)) });
    cluster.run_for(ms(1_000));
    cluster.start(n(4));
    must(cluster, ms(60_000), "4 is a member again", |c| together(c, &[1, 2, 4]));
    cluster.ask(who, u64::MAX - 2, Request::QuorumMove { to: Some(name_of(n(4))) });
    must(cluster, ms(60_000), "4 leads", |c| {
        let newest = c.oracle.established.values().next_back();
        together(c, &[1, 2, 4]) && newest.is_some_and(|e| e.view.leader() == n(4))
    });
    cluster.start(n(3));
    must(cluster, ms(60_000), "3 is let in by 4", |c| together(c, &[1, 2, 3, 4]));
}

fn prepare_lost_to_3(_: NodeId, to: NodeId, kind: Kind) -> Fate {
    if kind == Kind::Prepare && to == n(3) { Fate::Lose } else { Fate::Pass }
}

/// 3 is off while 4 is evicted, so its own database calls 4 a member. The others tell it otherwise; then only
/// 4 speaks to it.
pub(super) fn speaks_to_who_was_away(cluster: &mut Cluster) {
    cluster.end(n(3), End::PowerCut);
    must(cluster, ms(60_000), "the others go on without 3", |c| together(c, &[1, 2, 4, 5]));
    let Some(who) = cluster.instance(n(1)) else { return };
    cluster.ask(who, u64::MAX, Request::NodeEvict { node: name_of(n(4)) });
    must(cluster, ms(60_000), "1, 2 and 5 go on without 4", |c| {
        together(c, &[1, 2, 5]) && c.instance(n(4)).is_none()
    });
    cluster.network.rig(Some(prepare_lost_to_3));
    cluster.start(n(3));
    must(cluster, ms(10_000), "3 hears of it", |c| {
        let instance = c.node(n(3)).instance.as_ref();
        instance.is_some_and(|instance| instance.core.calls_evicted(n(4)))
    });
    for other in [1, 2, 5] {
        cut(cluster, other, 3);
    }
    let Some(who) = cluster.instance(n(3)) else { return };
    cluster.ghosts_notice(who);
    cluster.run_for(ms(1_000));
    must(cluster, ms(1), "3 is as it was", |c| c.instance(n(3)) == Some(who));
    cluster.network.rig(None);
    cluster.heal_links();
    must(cluster, ms(60_000), "3 is a member again", |c| together(c, &[1, 2, 3, 5]));
}
