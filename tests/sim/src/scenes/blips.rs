//! Scenes of troubles that pass (P13): the group is held and continues, or it moves and the held
//! copy never acts again. A needless restart breaks P10.30, a wrong thaw P10.29.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_admin::api::Request;
use wolfpack_types::membership::QuorumType;
use wolfpack_types::policy::LOSSES_MAX;
use wolfpack_types::register::Exclusion;
use wolfpack_types::{NodeId, NodeInc, Rule};

use super::{Scene, Start, cut, ms, must, together};
use crate::cluster::{Cluster, End};
use crate::liveness;
use crate::node::name_of;

const fn scene(name: &'static str, about: Rule, play: fn(&mut Cluster)) -> Scene {
    let (quorum, exclusion) = (QuorumType::Majority, Exclusion::None);
    Scene { name, about, nodes: 3, quorum, exclusion, start: Start::Settled, play }
}

const fn of_two(name: &'static str, exclusion: Exclusion, play: fn(&mut Cluster)) -> Scene {
    Scene {
        nodes: 2,
        quorum: QuorumType::NodeAndDisk,
        exclusion,
        ..scene(name, Rule::Reprieve, play)
    }
}

pub(super) const ALL: &[Scene] = &[
    scene("all-networks-away", Rule::Hold, all_networks_away),
    scene("all-stalled", Rule::Hold, all_stalled),
    scene("peers-stalled", Rule::Hold, peers_stalled),
    scene("hold-limit", Rule::Hold, hold_limit),
    scene("held-and-replaced", Rule::HoldIsSilent, held_and_replaced),
    scene("held-then-thawed", Rule::HoldProvesNothing, held_then_thawed),
    scene("forced-while-held", Rule::ForceEndsHold, forced_while_held),
    scene("only-owner-away", Rule::Heir, only_owner_away),
    Scene { nodes: 5, ..scene("there-and-back", Rule::Tenure, there_and_back) },
    scene("slow-guard", Rule::HeirWaits, slow_guard),
    of_two("blip-of-every-length", Exclusion::None, blip_of_every_length),
    of_two("blip-in-a-challenge", Exclusion::Reserve, blip_of_every_length),
    of_two("witness-back-first", Exclusion::Reserve, witness_back_first),
    scene("patient-group", Rule::Patience, patient_group),
    scene("patience-is-learned", Rule::Patience, patience_is_learned),
    scene("heard-in-time", Rule::TimeToJoin, heard_in_time),
    scene("late-port", Rule::Grace, late_port),
    scene("last-port-three-times", Rule::SharedLoss, last_port_three_times),
    scene("random-blips", Rule::Heir, |cluster| random_blips(cluster, 60)),
    of_two("random-blips-of-two", Exclusion::Reserve, |cluster| random_blips(cluster, 60)),
];

pub(super) fn owner(cluster: &Cluster) -> Option<NodeId> {
    cluster.ids().into_iter().find(|&id| cluster.node(id).machine.is_online("g1"))
}

/// The owner of the group. From here on, only blips happen.
pub(super) fn begin(cluster: &mut Cluster) -> NodeId {
    cluster.only_asked();
    cluster.oracle.tenures.only_blips = true;
    owner(cluster).expect("a settled cluster runs its group")
}

pub(super) fn others(cluster: &Cluster, id: NodeId) -> Vec<NodeId> {
    cluster.ids().into_iter().filter(|&other| other != id).collect()
}

pub(super) fn isolate(cluster: &mut Cluster, id: NodeId) {
    for other in others(cluster, id) {
        cut(cluster, id.get(), other.get());
    }
}

pub(super) fn isolate_all(cluster: &mut Cluster) {
    cluster.ids().into_iter().for_each(|id| isolate(cluster, id));
    reach_witness(cluster, false);
}

fn reach_witness(cluster: &mut Cluster, reached: bool) {
    for id in cluster.ids() {
        cluster.witnesses[0].set_path(id, reached);
    }
}

pub(super) fn heal(cluster: &mut Cluster) {
    cluster.heal_links();
    reach_witness(cluster, true);
}

pub(super) fn ask(cluster: &mut Cluster, at: NodeId, request: Request) {
    let Some(who) = cluster.instance(at) else { return };
    cluster.ask(who, u64::MAX - cluster.now, request);
    cluster.run_for(ms(500));
}

pub(super) fn set(name: &str, value: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(name.to_owned(), value.to_owned())])
}

fn only_on(cluster: &mut Cluster, at: NodeId, nodes: &[NodeId]) {
    let names: Vec<String> = nodes.iter().copied().map(name_of).collect();
    let (set, expect) = (set("possible_owners", &names.join(",")), BTreeMap::new());
    ask(cluster, at, Request::ResourceSet { resource: "g1-app".into(), set, expect });
}

fn prefer(cluster: &mut Cluster, at: NodeId, nodes: &[NodeId]) {
    let names: Vec<String> = nodes.iter().copied().map(name_of).collect();
    let (set, expect) = (set("preferred", &names.join(",")), BTreeMap::new());
    ask(cluster, at, Request::GroupSet { group: "g1".into(), set, expect });
}

pub(super) fn move_to(cluster: &mut Cluster, to: NodeId) {
    ask(
        cluster,
        to,
        Request::GroupMove { group: "g1".into(), to: Some(name_of(to)), force: false },
    );
    calm(cluster);
}

fn be_patient(cluster: &mut Cluster, at: NodeId, patience_ms: &str) {
    let (set, expect) = (set("patience_ms", patience_ms), BTreeMap::new());
    ask(cluster, at, Request::GroupSet { group: "g1".into(), set, expect });
}

/// All nodes are together again, and quiet.
pub(super) fn calm(cluster: &mut Cluster) {
    let verdict = liveness::settles(cluster, liveness::MENDED);
    cluster.judge(verdict);
    let verdict = liveness::becomes_quiet(cluster);
    cluster.judge(verdict);
}

/// The group never left `id`. (P10.30 sees that it was not restarted there.)
pub(super) fn is_kept(cluster: &mut Cluster, id: NodeId) {
    calm(cluster);
    must(cluster, ms(1), "the group has not moved", |c| c.tally.moves == 0 && owner(c) == Some(id));
}

pub(super) fn moves_from(cluster: &mut Cluster, id: NodeId) -> NodeId {
    must(cluster, ms(20_000), "the group is online elsewhere", |c| {
        owner(c).is_some_and(|o| o != id)
    });
    owner(cluster).unwrap_or(id)
}

fn instances(cluster: &Cluster) -> Vec<Option<NodeInc>> {
    cluster.ids().into_iter().map(|id| cluster.instance(id)).collect()
}

fn all_networks_away(cluster: &mut Cluster) {
    let id = begin(cluster);
    for seconds in [1, 3, 10, 50] {
        isolate_all(cluster);
        cluster.run_for(Duration::from_secs(seconds));
        heal(cluster);
        must(cluster, ms(2000), "the group serves again", |c| owner(c) == Some(id));
        is_kept(cluster, id);
    }
}

fn all_stalled(cluster: &mut Cluster) {
    let id = begin(cluster);
    cluster.ids().into_iter().for_each(|node| cluster.freeze(node, ms(10_000), true));
    cluster.run_for(ms(10_100));
    is_kept(cluster, id);
}

fn peers_stalled(cluster: &mut Cluster) {
    let id = begin(cluster);
    others(cluster, id).into_iter().for_each(|node| cluster.freeze(node, ms(10_000), true));
    cluster.run_for(ms(10_100));
    is_kept(cluster, id);
}

fn hold_limit(cluster: &mut Cluster) {
    let id = begin(cluster);
    isolate_all(cluster);
    cluster.run_for(cluster.params.hold + ms(10_000));
    must(cluster, ms(1), "nothing is held any more", |c| {
        c.node(id).machine.runs().next().is_none()
    });
    heal(cluster);
    calm(cluster);
}

fn held_and_replaced(cluster: &mut Cluster) {
    let id = begin(cluster);
    isolate(cluster, id);
    moves_from(cluster, id);
    cluster.run_for(ms(3000));
    heal(cluster);
    calm(cluster);
    must(cluster, ms(1), "the held copy is dead", |c| c.node(id).machine.runs().next().is_none());
}

/// The owner hears nobody, so its lease ends; the others hear it, and exclude nobody.
fn held_then_thawed(cluster: &mut Cluster) {
    let id = begin(cluster);
    let rest = others(cluster, id);
    cut(cluster, rest[0].get(), rest[1].get());
    rest.into_iter().for_each(|other| cluster.network.cut_all(other, id));
    cluster.run_for(ms(4000));
    heal(cluster);
    is_kept(cluster, id);
}

/// The others run the group and die. The surviving database still names the held node as owner.
fn forced_while_held(cluster: &mut Cluster) {
    let id = begin(cluster);
    isolate(cluster, id);
    moves_from(cluster, id);
    let dead = others(cluster, id);
    dead.iter().for_each(|&other| cluster.end(other, End::PowerCut));
    ask(cluster, id, Request::QuorumForce { dead: dead.into_iter().map(name_of).collect() });
    must(cluster, ms(20_000), "the group starts there again", |c| owner(c) == Some(id));
}

fn only_owner_away(cluster: &mut Cluster) {
    let id = begin(cluster);
    only_on(cluster, id, &[id]);
    isolate(cluster, id);
    cluster.run_for(ms(20_000));
    heal(cluster);
    is_kept(cluster, id);
    cluster.freeze(id, ms(10_000), true);
    cluster.run_for(ms(10_100));
    is_kept(cluster, id);
}

/// Another node runs the group and is lost. The group comes back to the node that holds it.
fn there_and_back(cluster: &mut Cluster) {
    let id = begin(cluster);
    let rest = others(cluster, id);
    only_on(cluster, id, &[id, rest[0]]);
    isolate(cluster, id);
    let second = moves_from(cluster, id);
    cluster.end(second, End::PowerCut);
    cluster.run_for(ms(3000));
    heal(cluster);
    must(cluster, ms(60_000), "the group is online where it was", |c| owner(c) == Some(id));
}

/// The owner is excluded while its lease is valid, and its guard needs all of that to hold. The next
/// instance is ready at once, and the group prefers another node.
fn slow_guard(cluster: &mut Cluster) {
    let id = begin(cluster);
    prefer(cluster, id, &others(cluster, id));
    let node = cluster.node(id);
    let complete = node.clock.when(node.machine.guard.lease_end);
    cluster.begin_hold(id, complete);
    cluster.end(id, End::Excluded);
    cluster.start(id);
    calm(cluster);
}

/// A blip ends at each step of a regroup and its challenge.
fn blip_of_every_length(cluster: &mut Cluster) {
    let id = begin(cluster);
    for length in (1..=40).map(|k| cluster.params.times.lease * k / 10).collect::<Vec<_>>() {
        let before = instances(cluster);
        isolate_all(cluster);
        cluster.run_for(length);
        heal(cluster);
        // A node that can still save its lease does not wait for the next heartbeat (H7).
        cluster.run_for(cluster.params.times.heartbeat);
        let has_raced = length < cluster.params.times.lease
            && [1, 2].iter().any(|&node| together(cluster, &[node]));
        is_kept(cluster, id);
        must(cluster, ms(1), "no node was excluded", |c| has_raced || instances(c) == before);
    }
}

fn witness_back_first(cluster: &mut Cluster) {
    let id = begin(cluster);
    let before = instances(cluster);
    isolate_all(cluster);
    cluster.run_for(ms(10_000));
    reach_witness(cluster, true);
    cluster.run_for(cluster.params.times.detect() * 9 / 10);
    heal(cluster);
    is_kept(cluster, id);
    must(cluster, ms(1), "no node was excluded", |c| instances(c) == before);
}

fn patient_group(cluster: &mut Cluster) {
    let id = begin(cluster);
    be_patient(cluster, id, "10000");
    cluster.freeze(id, ms(9000), true);
    cluster.run_for(ms(9100));
    is_kept(cluster, id);
    cluster.end(id, End::PowerCut);
    moves_from(cluster, id);
}

/// Two pulled cables of a node cost its group a move each. The third one does not.
fn patience_is_learned(cluster: &mut Cluster) {
    let id = begin(cluster);
    for _ in 0..2 {
        isolate(cluster, id);
        cluster.run_for(ms(4000));
        heal(cluster);
        moves_from(cluster, id);
        calm(cluster);
        move_to(cluster, id);
    }
    cluster.tally.moves = 0;
    isolate(cluster, id);
    cluster.run_for(ms(5000));
    heal(cluster);
    is_kept(cluster, id);
}

/// The owner is excluded, and is heard again just before its group may be given away.
fn heard_in_time(cluster: &mut Cluster) {
    let id = begin(cluster);
    let times = cluster.params.times;
    isolate(cluster, id);
    cluster.run_for(times.lease + times.margin - times.heartbeat * 2 - ms(10));
    heal(cluster);
    is_kept(cluster, id);
}

/// All ports were away, and the owner's returns 3 s after the others.
fn late_port(cluster: &mut Cluster) {
    let id = begin(cluster);
    isolate_all(cluster);
    cluster.run_for(ms(5000));
    heal(cluster);
    isolate(cluster, id);
    cluster.run_for(ms(3000));
    heal(cluster);
    is_kept(cluster, id);
}

/// A switch restarts three times, and the owner's port always returns too late. The node is still
/// the first choice afterwards.
fn last_port_three_times(cluster: &mut Cluster) {
    let id = begin(cluster);
    let mut other = id;
    for _ in 0..LOSSES_MAX {
        move_to(cluster, id);
        isolate_all(cluster);
        cluster.run_for(ms(5000));
        heal(cluster);
        isolate(cluster, id);
        other = moves_from(cluster, id);
        heal(cluster);
        calm(cluster);
    }
    prefer(cluster, id, &[other, id]);
    cluster.end(other, End::PowerCut);
    must(cluster, ms(20_000), "the group goes to the node that it prefers", |c| {
        owner(c) == Some(id)
    });
}

/// Cuts and stalls of any length below the hold limit, for one node or all. The group may move.
pub(super) fn random_blips(cluster: &mut Cluster, rounds: u32) {
    begin(cluster);
    for _ in 0..rounds {
        let ids = cluster.ids();
        let (one, other) = (cluster.dice.pick(&ids), cluster.dice.pick(&ids));
        let most = cluster.params.times.lease * cluster.dice.pick(&[1, 2, 10]);
        let length = cluster.dice.span(most);
        match cluster.dice.range(0, 4) {
            0 => isolate_all(cluster),
            1 => isolate(cluster, one),
            2 => cluster.network.cut_all(one, other),
            3 => cluster.freeze(one, length, true),
            _ => ids.into_iter().for_each(|id| cluster.freeze(id, length, true)),
        }
        cluster.run_for(length);
        heal(cluster);
        calm(cluster);
    }
}
