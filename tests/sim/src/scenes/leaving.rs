//! Clean stops: a node leaves only when the rest can go on without it (P7).

use std::collections::BTreeMap;

use wolfpack_admin::api::Request;
use wolfpack_core::Input as CoreInput;

use super::{ms, must, n, together};
use crate::cluster::{Cluster, End};
use crate::event::Event;
use crate::invariants::clean_leave;

/// Stops a service cleanly. The instances of the others must go on, and run the group.
fn stop_unnoticed(cluster: &mut Cluster, id: u8, others: &[u8]) {
    let rest: Vec<_> = others.iter().filter_map(|&id| cluster.instance(n(id))).collect();
    let Some(who) = cluster.instance(n(id)) else { return };
    cluster.soon(Event::ToCore(who, Box::new(CoreInput::Leave)));
    must(cluster, ms(15_000), "the node has left", |c| c.instance(n(id)).is_none());
    let verdict = clean_leave::left(cluster, &rest);
    cluster.judge(verdict);
    must(cluster, ms(5_000), "one of them runs the group", |c| {
        others.iter().any(|&id| c.node(n(id)).machine.is_online("g1"))
    });
}

/// 2 restarts, and 1 is stopped as soon as 2 is a member again. The witness is on another machine,
/// and gives 2 nothing for L_r.
pub(super) fn rolling_restart(cluster: &mut Cluster) {
    cluster.end(n(2), End::PowerCut);
    must(cluster, ms(20_000), "1 goes on with the witness", |c| together(c, &[1]));
    cluster.start(n(2));
    must(cluster, ms(20_000), "2 is a member again", |c| together(c, &[1, 2]));
    stop_unnoticed(cluster, 1, &[2]);
}

/// With dynamic votes, 1 has the only vote of the last two nodes, and is stopped.
pub(super) fn last_voter(cluster: &mut Cluster) {
    let Some(who) = cluster.instance(n(1)) else { return };
    let dynamic = Request::QuorumSet {
        kind: None,
        witness: None,
        exclusion: None,
        weights: BTreeMap::new(),
        dynamic: Some(true),
        overwrite: false,
        on_loss: None,
        room: None,
    };
    cluster.ask(who, u64::MAX, dynamic);
    cluster.run_for(ms(1_000));
    cluster.end(n(3), End::PowerCut);
    must(cluster, ms(30_000), "1 has the only vote", |c| {
        let newest = c.oracle.established.values().next_back().map(|e| &e.view.votes);
        together(c, &[1, 2])
            && newest.is_some_and(|votes| (votes.of(n(1)), votes.total()) == (1, 1))
    });
    stop_unnoticed(cluster, 1, &[2]);
}
