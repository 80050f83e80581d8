//! Scenes of short and long leases (P13, H8 and H9), with default times.

use std::collections::BTreeMap;

use wolfpack_admin::api::Request;
use wolfpack_core::Input;
use wolfpack_types::membership::QuorumType;
use wolfpack_types::register::Exclusion;
use wolfpack_types::{NodeId, Rule};

use super::blips::{
    ask, begin, calm, heal, is_kept, isolate, isolate_all, moves_from, others, owner, random_blips,
    set,
};
use super::{Scene, Start, ms, must};
use crate::cluster::{Cluster, End};
use crate::invariants::silent_in_time;
use crate::node::name_of;

pub(super) const fn scene(name: &'static str, about: Rule, play: fn(&mut Cluster)) -> Scene {
    let (quorum, exclusion) = (QuorumType::Majority, Exclusion::None);
    Scene { name, about, nodes: 3, quorum, exclusion, start: Start::SettledShort, play }
}

pub(super) const fn of_two(
    name: &'static str,
    exclusion: Exclusion,
    play: fn(&mut Cluster),
) -> Scene {
    Scene {
        nodes: 2,
        quorum: QuorumType::NodeAndDisk,
        exclusion,
        ..scene(name, Rule::ShortGrant, play)
    }
}

pub(super) const ALL: &[Scene] = &[
    scene("one-second", Rule::ShortGrant, one_second),
    of_two("one-second-of-two", Exclusion::None, one_second),
    of_two("one-second-with-a-challenge", Exclusion::Reserve, one_second),
    scene("short-and-cut-off", Rule::ShortGrant, cut_off),
    scene("long-then-short", Rule::LongestGrant, long_then_short),
    scene("cannot-be-held", Rule::AwaitsLong, cannot_be_held),
    scene("mixed-blip", Rule::GroupHold, mixed_blip),
    scene("mixed-cut-off", Rule::LongWait, mixed_cut_off),
    scene("hung-guard", Rule::Deputy, hung_guard),
    Scene { start: Start::Settled, ..scene("hung-guard-long-lease", Rule::Deputy, hung_guard) },
    scene("short-blips", Rule::ShortGrant, |cluster| random_blips(cluster, 30)),
    of_two("short-blips-of-two", Exclusion::Reserve, |cluster| random_blips(cluster, 30)),
];

/// The second power cut comes before L_r has passed since the first node's return.
fn one_second(cluster: &mut Cluster) {
    cluster.only_asked();
    for _ in 0..2 {
        let Some(lost) = owner(cluster) else { return };
        cluster.end(lost, End::PowerCut);
        must(cluster, ms(950), "the group starts elsewhere", |c| {
            c.nodes.iter().any(|node| node.machine.runs().next().is_some())
        });
        cluster.start(lost);
        cluster.run_for(ms(3_000));
    }
}

fn cut_off(cluster: &mut Cluster) {
    let id = begin(cluster);
    isolate(cluster, id);
    moves_from(cluster, id);
    heal(cluster);
    calm(cluster);
}

fn hung_guard(cluster: &mut Cluster) {
    cluster.only_asked();
    let Some(id) = owner(cluster) else { return };
    cluster.hang_guard(id);
    cluster.run_for(ms(1_000));
    isolate(cluster, id);
    // What was under way has arrived by then.
    cluster.run_for(ms(10));
    let node = cluster.node(id);
    cluster.run_until(node.clock.when(node.machine.guard.lease_end + cluster.margin(id)));
    cluster.judge(silent_in_time::check(cluster.node(id)));
    moves_from(cluster, id);
    heal(cluster);
    calm(cluster);
}

/// The last long grant outlasts the short ones that follow it.
fn long_then_short(cluster: &mut Cluster) {
    let id = begin(cluster);
    let Some(who) = cluster.instance(id) else { return };
    for can in [false, true] {
        cluster.tell_core(who, Input::GuardCanHold(can));
        cluster.run_for(ms(300));
    }
    cut_off(cluster);
}

/// Such a resource arrives at a node with a short lease, and then outlasts a blip as long as that.
fn cannot_be_held(cluster: &mut Cluster) {
    cluster.only_asked();
    let Some(from) = owner(cluster) else { return };
    let (set, expect) = (set(wolfpack_kinds::hold::PROPERTY, "false"), BTreeMap::new());
    ask(cluster, from, Request::ResourceSet { resource: "g1-app".into(), set, expect });
    let to = others(cluster, from)[0];
    ask(
        cluster,
        to,
        Request::GroupMove { group: "g1".into(), to: Some(name_of(to)), force: false },
    );
    calm(cluster);
    cluster.tally.moves = 0;
    cluster.oracle.tenures.only_blips = true;
    isolate(cluster, to);
    cluster.run_for(ms(750));
    heal(cluster);
    is_kept(cluster, to);
}

/// Brings g2, which cannot be held, to the owner of g1.
fn together(cluster: &mut Cluster) -> NodeId {
    cluster.only_asked();
    let id = owner(cluster).expect("a settled cluster runs its group");
    ask(
        cluster,
        id,
        Request::GroupMove { group: "g2".into(), to: Some(name_of(id)), force: false },
    );
    calm(cluster);
    cluster.run_for(ms(3000));
    id
}

/// Both groups outlast what a long lease would, and a longer blip costs only g2.
fn mixed_blip(cluster: &mut Cluster) {
    let id = together(cluster);
    let before = cluster.now;
    for (blip, kept) in [(1500, 2), (5000, 1)] {
        isolate_all(cluster);
        cluster.run_for(ms(blip));
        heal(cluster);
        calm(cluster);
        must(cluster, ms(1), "only what must end has restarted", |c| {
            c.node(id).machine.runs().filter(|run| run.began < before).count() == kept
        });
    }
}

/// P10.1 sees that g2 waits.
fn mixed_cut_off(cluster: &mut Cluster) {
    let id = together(cluster);
    isolate(cluster, id);
    for (group, span) in [("g1", 950), ("g2", 1750)] {
        must(cluster, ms(span), "the group starts elsewhere", |c| {
            c.nodes
                .iter()
                .any(|node| node.id != id && node.machine.runs().any(|run| run.group == group))
        });
    }
    heal(cluster);
    calm(cluster);
}
