//! Scenes in which the owner is the last to go (P3, H10, H16), with default times.

use wolfpack_admin::api::Request;
use wolfpack_types::Rule;
use wolfpack_types::membership::QuorumType;
use wolfpack_types::register::Exclusion;

use super::blips::{ask, begin, calm, heal, is_kept, move_to, moves_from, others, set};
use super::lengths::{of_two, scene};
use super::{Scene, cut, ms, must, together};
use crate::cluster::{Cluster, End};

pub(super) const ALL: &[Scene] = &[
    scene("one-link", Rule::BusierStays, one_link),
    scene("slow-owner", Rule::LivingPatience, slow_owner),
    scene("one-stall-teaches", Rule::StallTeaches, one_stall_teaches),
    Scene {
        about: Rule::ExcludedNoJoiner,
        ..of_two("standby-returns", Exclusion::None, standby_returns)
    },
    Scene { about: Rule::LeadFollows, ..of_two("standby-dies", Exclusion::Reserve, standby_dies) },
    Scene { about: Rule::SlotDefence, ..of_two("lasting-split", Exclusion::None, lasting_split) },
    Scene {
        about: Rule::LeaderOutbids,
        quorum: QuorumType::NodeAndShare,
        ..of_two("lasting-split-at-a-share", Exclusion::None, lasting_split)
    },
    Scene { about: Rule::SlotDefence, ..of_two("winner-dies", Exclusion::None, winner_dies) },
    Scene { about: Rule::Reclaims, ..of_two("late-ballot", Exclusion::None, late_ballot) },
];

/// The owner loses its link to each idle node in turn, whichever leads.
fn one_link(cluster: &mut Cluster) {
    begin(cluster);
    for id in cluster.ids() {
        move_to(cluster, id);
        for idle in others(cluster, id) {
            cluster.tally.moves = 0;
            cut(cluster, id.get(), idle.get());
            cluster.run_for(ms(10_000));
            heal(cluster);
            is_kept(cluster, id);
        }
    }
}

/// The owner's system disk stands still for longer than an update may take.
fn slow_owner(cluster: &mut Cluster) {
    let other = begin(cluster);
    let id = others(cluster, other)[0];
    move_to(cluster, id);
    let (before, span) = (cluster.instance(id), cluster.params.times.update_timeout + ms(2500));
    cluster.tally.moves = 0;
    let until = cluster.now + wolfpack_types::nanos(span);
    cluster.node_mut(id).store.stalled_until = until;
    let (set, expect) = (set("priority", "1000"), std::collections::BTreeMap::new());
    ask(cluster, other, Request::GroupSet { group: "g1".into(), set, expect });
    cluster.run_for(span);
    is_kept(cluster, id);
    must(cluster, ms(1), "the owner was excluded", |c| c.instance(id) != before);
}

fn one_stall_teaches(cluster: &mut Cluster) {
    let first = begin(cluster);
    cluster.freeze(first, ms(3000), true);
    let second = moves_from(cluster, first);
    calm(cluster);
    cluster.tally.moves = 0;
    cluster.freeze(second, ms(3000), true);
    cluster.run_for(ms(3100));
    is_kept(cluster, second);
}

fn standby_returns(cluster: &mut Cluster) {
    let id = begin(cluster);
    let standby = others(cluster, id)[0];
    cluster.run_for(ms(3000));
    let before = cluster.instance(standby);
    cluster.freeze(standby, ms(800), true);
    cluster.run_for(ms(790));
    let promised = |c: &Cluster| c.node(id).store.record().promised;
    let alone = promised(cluster);
    must(cluster, ms(1000), "the standby's instance ends", |c| c.instance(standby) != before);
    cluster.run_for(ms(5));
    must(cluster, ms(1), "no ballot has stopped the updates", |c| promised(c) == alone);
    is_kept(cluster, id);
}

fn standby_dies(cluster: &mut Cluster) {
    begin(cluster);
    for id in cluster.ids() {
        move_to(cluster, id);
        cluster.run_for(ms(4000));
        let (standby, holds) = (others(cluster, id)[0], cluster.tally.holds);
        cluster.end(standby, End::PowerCut);
        cluster.run_for(ms(3000));
        must(cluster, ms(1), "the owner was not held", |c| c.tally.holds == holds);
        cluster.start(standby);
        calm(cluster);
    }
}

/// Both nodes reach the witness, for longer than a hold lasts. The idle one also reboots.
fn lasting_split(cluster: &mut Cluster) {
    begin(cluster);
    for id in cluster.ids() {
        move_to(cluster, id);
        cluster.run_for(ms(4000));
        cluster.tally.moves = 0;
        let idle = others(cluster, id)[0];
        cut(cluster, 1, 2);
        must(cluster, ms(2000), "the owner goes on alone", |c| together(c, &[id.get()]));
        let promised = |c: &Cluster| c.node(id).store.record().promised;
        let alone = promised(cluster);
        cluster.run_for(ms(70_000));
        cluster.end(idle, End::PowerCut);
        cluster.start(idle);
        cluster.run_for(ms(20_000));
        must(cluster, ms(1), "its view was not disturbed", |c| promised(c) == alone);
        heal(cluster);
        is_kept(cluster, id);
    }
}

/// The defence ends with the defender.
fn winner_dies(cluster: &mut Cluster) {
    let id = begin(cluster);
    cluster.run_for(ms(4000));
    cut(cluster, 1, 2);
    cluster.run_for(ms(10_000));
    cluster.end(id, End::PowerCut);
    moves_from(cluster, id);
}

/// The leader's disk delays its ballot until the other node has won the split. That ballot is the
/// higher one, and never becomes a view.
fn late_ballot(cluster: &mut Cluster) {
    let id = begin(cluster);
    cluster.run_for(ms(4000));
    let until = cluster.now + wolfpack_types::nanos(ms(1200));
    cluster.node_mut(id).store.stalled_until = until;
    cut(cluster, 1, 2);
    let winner = moves_from(cluster, id);
    cluster.run_for(ms(1000));
    let holds = cluster.tally.holds;
    cluster.tally.moves = 0;
    cluster.run_for(ms(20_000));
    must(cluster, ms(1), "the winner has kept its lease", |c| c.tally.holds == holds);
    heal(cluster);
    is_kept(cluster, winner);
}
