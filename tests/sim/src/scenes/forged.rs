//! A sealed witness that somebody else writes to (P4).

use std::collections::BTreeMap;

use wolfpack_admin::api::Request;
use wolfpack_types::NodeInc;
use wolfpack_types::register::Exclusion;

use super::{ms, must, n, together};
use crate::cluster::{Cluster, End};
use crate::sight;

/// The witness is moved, and sealed since then. 2 loses its power, and somebody forges its slot there: it has
/// accepted a view above all others. 1 needs the witness to go on, and must not believe that; it waits until
/// the slot is put right.
pub(super) fn slot(cluster: &mut Cluster) {
    cluster.params.sealed = true;
    cluster.admin.want_all_offline();
    must(cluster, ms(20_000), "all groups are offline", |c| {
        c.admin.is_done() && c.nodes.iter().all(|node| node.machine.runs().next().is_none())
    });
    let Some(who) = cluster.instance(n(1)) else { return };
    let replace = Request::QuorumSet {
        kind: None,
        witness: Some("witness 2".into()),
        exclusion: Some(Exclusion::None),
        weights: BTreeMap::new(),
        dynamic: None,
        overwrite: false,
        on_loss: None,
        room: None,
    };
    cluster.ask(who, u64::MAX, replace);
    must(cluster, ms(60_000), "the sealed witness has the vote", |c| {
        let newest = c.oracle.established.values().next_back().map(|e| &e.view);
        newest.is_some_and(|view| {
            let moved = view.witness.as_ref().is_some_and(|w| w.id == c.witnesses[1].id);
            moved && view.votes.witness > 0 && together(c, &[1, 2])
        })
    });
    let Some(other) = cluster.instance(n(2)) else { return };
    cluster.end(n(2), End::PowerCut);
    // Its last write may still be on the way.
    cluster.run_for(ms(100));
    cluster.forge_slot(1, NodeInc::new(n(2), other.inc), sight::forged_slot);
    cluster.run_for(cluster.params.times.register_lease * 3);
    cluster.end_forgery(1);
    must(cluster, ms(60_000), "1 goes on with the witness", |c| together(c, &[1]));
}
