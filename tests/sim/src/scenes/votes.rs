//! Scenes about changes of votes: two tables count until a change is established, and none is made
//! while a lease outside the view is alive (P3, P5).

use std::collections::BTreeMap;

use wolfpack_admin::api::Request;
use wolfpack_types::register::Exclusion;
use wolfpack_types::{Ballot, NodeId};

use super::{cut, ms, must, n, together};
use crate::cluster::{Cluster, End};
use crate::network::{Fate, Kind};
use crate::node::name_of;

fn votes_of(node: u8, votes: u8) -> Request {
    let weights = BTreeMap::from([(name_of(n(node)), votes)]);
    Request::QuorumSet {
        kind: None,
        witness: None,
        exclusion: None,
        weights,
        dynamic: None,
        overwrite: false,
        on_loss: None,
        room: None,
    }
}

fn accept_reaches_2_only(_: NodeId, to: NodeId, kind: Kind) -> Fate {
    if kind == Kind::Accept && to != n(2) { Fate::Lose } else { Fate::Pass }
}

fn accept_reaches_1_only(_: NodeId, to: NodeId, kind: Kind) -> Fate {
    if kind == Kind::Accept && to != n(1) { Fate::Lose } else { Fate::Pass }
}

/// The ballot of the view that a node has accepted, if 1 alone holds more than half in it.
fn heavy(cluster: &Cluster, id: u8) -> Option<Ballot> {
    let accepted = cluster.node(n(id)).store.record().accepted.as_ref();
    accepted.filter(|view| view.votes.of(n(1)) > 4).map(|view| view.ballot)
}

/// A view that gives 1 more than half of the votes reaches 1 and 2 only; the next one, which goes on
/// from it, 1 only. 3, 4 and 5 form by the votes that they know: 1 alone must not, by its own.
pub(super) fn former_votes(cluster: &mut Cluster) {
    let Some(who) = cluster.instance(n(1)) else { return };
    cluster.network.rig(Some(accept_reaches_2_only));
    cluster.ask(who, u64::MAX, votes_of(1, 9));
    must(cluster, ms(20_000), "2 accepts the new votes", |c| heavy(c, 2).is_some());
    cluster.network.rig(Some(accept_reaches_1_only));
    must(cluster, ms(20_000), "1 goes on from them", |c| heavy(c, 1) > heavy(c, 2));
    for (a, b) in [(1, 2), (1, 3), (1, 4), (1, 5), (2, 3), (2, 4), (2, 5)] {
        cut(cluster, a, b);
    }
    cluster.network.rig(None);
    must(cluster, ms(20_000), "3, 4 and 5 form a view", |c| together(c, &[3, 4, 5]));
    cluster.run_for(cluster.params.times.lease * 8);
}

fn accept_reaches_nobody(from: NodeId, to: NodeId, kind: Kind) -> Fate {
    if kind == Kind::Accept && to != from { Fate::Lose } else { Fate::Pass }
}

/// A view that gives 1 more than half of the votes is accepted by 1 alone, who made it. 2 comes back
/// from a power cut and hears 1 only: the new instance knows nothing of votes, and asks. By the new votes
/// both are more than half, by the former ones, which count until that view is established, they are
/// not; 3, 4 and 5 are.
pub(super) fn former_promisers(cluster: &mut Cluster) {
    let Some(who) = cluster.instance(n(1)) else { return };
    cluster.network.rig(Some(accept_reaches_nobody));
    cluster.ask(who, u64::MAX, votes_of(1, 9));
    must(cluster, ms(20_000), "1 accepts the new votes", |c| heavy(c, 1).is_some());
    cluster.end(n(2), End::PowerCut);
    for (a, b) in [(1, 3), (1, 4), (1, 5), (2, 3), (2, 4), (2, 5)] {
        cut(cluster, a, b);
    }
    cluster.network.rig(None);
    cluster.start(n(2));
    must(cluster, ms(20_000), "3, 4 and 5 form a view", |c| together(c, &[3, 4, 5]));
    cluster.run_for(ms(20_000));
}

/// 2 is cut off from 1 and from the witness, where it has renewed its lease for long. 1 goes on with
/// the witness and is given more than half of the votes; then it loses its power, and with it what it
/// knew of that lease. It forms without the witness, so it learns nothing of it there either.
pub(super) fn change_before_the_wait(cluster: &mut Cluster) {
    must(cluster, ms(5_000), "1 and 2 form the first view", |c| together(c, &[1, 2]));
    cluster.run_for(ms(300));
    cut(cluster, 1, 2);
    cluster.witnesses[0].set_path(n(2), false);
    must(cluster, ms(10_000), "1 goes on with the witness", |c| together(c, &[1]));
    let Some(who) = cluster.instance(n(1)) else { return };
    cluster.ask(who, u64::MAX, votes_of(1, 9));
    must(cluster, ms(40_000), "1 has more than half of the votes", |c| {
        let newest = c.oracle.established.values().next_back();
        newest.is_some_and(|e| e.view.votes.of(n(1)) > 4)
    });
    cluster.run_for(ms(100));
    cluster.end(n(1), End::PowerCut);
    cluster.start(n(1));
    must(cluster, ms(20_000), "1 forms again", |c| together(c, &[1]));
    cluster.run_for(ms(100));
}

/// The witness is replaced while 2 is down. 2 comes back and hears 3 only, who is cut off from the
/// others: 2 knows the former witness, and asks it. It has promised and never heard of the present
/// one, whose vote 1 and 4 need: its word must not count for that vote.
pub(super) fn former_witness(cluster: &mut Cluster) {
    cluster.end(n(2), End::PowerCut);
    must(cluster, ms(20_000), "1, 3 and 4 form a view", |c| together(c, &[1, 3, 4]));
    let Some(who) = cluster.instance(n(1)) else { return };
    let former = cluster.witnesses[0].id;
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
    must(cluster, ms(60_000), "another witness has the vote", |c| {
        let newest = c.oracle.established.values().next_back().map(|e| &e.view);
        newest.is_some_and(|view| {
            let other = view.witness.as_ref().is_some_and(|w| w.id != former);
            other && view.votes.witness > 0 && together(c, &[1, 3, 4])
        })
    });
    for (a, b) in [(1, 2), (1, 3), (2, 4), (3, 4)] {
        cut(cluster, a, b);
    }
    cluster.start(n(2));
    must(cluster, ms(20_000), "1 and 4 go on with the present witness", |c| together(c, &[1, 4]));
    // As a member, 3 would always coordinate before 2.
    cluster.end(n(3), End::PowerCut);
    cluster.start(n(3));
    cluster.run_for(ms(20_000));
}
