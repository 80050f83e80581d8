//! Two nodes without a witness (P16).

use std::collections::BTreeMap;

use wolfpack_admin::api::Request;
use wolfpack_core::Input as CoreInput;
use wolfpack_kinds::properties::outside;
use wolfpack_types::facts::FENCING_AGENTS;
use wolfpack_types::membership::QuorumType;
use wolfpack_types::pair::OwnerLoss;
use wolfpack_types::register::Exclusion;
use wolfpack_types::tree::Transaction;
use wolfpack_types::{NodeId, Rule};

use super::blips::move_to;
use super::{Scene, Start, cut, ms, must, n, together};
use crate::cluster::{Cluster, End};
use crate::event::Event;
use crate::invariants::survivor;
use crate::network::{Fate, Kind};
use crate::node::name_of;

const fn scene(name: &'static str, about: Rule, play: fn(&mut Cluster)) -> Scene {
    let (quorum, exclusion) = (QuorumType::Majority, Exclusion::None);
    Scene { name, about, nodes: 2, quorum, exclusion, start: Start::SettledPair, play }
}

pub(super) const ALL: &[Scene] = &[
    scene("pair-idle-node", Rule::VoteFollows, idle_node),
    scene("pair-confirmed", Rule::PairStart, confirmed),
    scene("pair-one-agent", Rule::PairRace, one_agent),
    scene("pair-late-agent", Rule::PairInTime, late_agent),
    scene("pair-shoot-out", Rule::PairHeadStart, shoot_out),
    scene("pair-firewall", Rule::PairChallenge, firewall),
    scene("pair-split", Rule::PairYields, split),
    scene("pair-changed-choice", Rule::PairTail, changed_choice),
    scene("pair-busy-survivor", Rule::PairStays, |cluster| busy_survivor(cluster, &[])),
    scene("pair-survivor-with-container", Rule::PairStays, |cluster| {
        busy_survivor(cluster, &[(outside::NAME, "true")]);
    }),
    scene("pair-survivor-without-holds", Rule::PairStays, |cluster| short_hold(cluster, 0)),
    scene("pair-survivor-with-short-holds", Rule::PairStays, |cluster| short_hold(cluster, 2_000)),
    scene("pair-busy-node-cut-off", Rule::PairRace, busy_node_cut_off),
    scene("pair-unseen-work", Rule::PairStays, unseen_work),
    scene("pair-longer-lease", Rule::EndStays, longer_lease),
];

fn runs(cluster: &Cluster, id: u8) -> bool {
    cluster.node(n(id)).machine.is_online("g1")
}

fn ask(cluster: &mut Cluster, id: u8, request: Request) {
    let Some(who) = cluster.instance(n(id)) else { return };
    cluster.ask(who, u64::MAX, request);
}

fn choose(cluster: &mut Cluster, choice: OwnerLoss) {
    cluster.only_asked();
    if choice == OwnerLoss::TakeOver {
        cluster.oracle.may_serve_twice = true;
        cluster.params.fencing = Some(false);
    }
    ask(cluster, 1, Request::TreeApply { transaction: choice.transaction() });
    cluster.run_for(ms(3_000));
    must(cluster, ms(1), "1 runs the group", |c| runs(c, 1));
}

/// Something is committed that only the nodes of the view have.
fn change(cluster: &mut Cluster, id: u8) {
    let group = format!("at-{}", cluster.now);
    ask(cluster, id, Request::GroupCreate { every: None, group, preferred: Vec::new() });
}

/// The vote follows a move and a clean stop. The owner outlives the idle node, and reboots without it.
fn idle_node(cluster: &mut Cluster) {
    choose(cluster, OwnerLoss::Wait);
    move_to(cluster, n(2));
    cluster.run_for(ms(3_000));
    let owner = cluster.instance(n(2));
    cluster.end(n(1), End::PowerCut);
    must(cluster, ms(2_000), "2 goes on", |c| together(c, &[2]) && c.instance(n(2)) == owner);
    cluster.end(n(2), End::PowerCut);
    cluster.start(n(2));
    must(cluster, ms(10_000), "2 serves after its boot", |c| runs(c, 2));
    cluster.start(n(1));
    must(cluster, ms(10_000), "1 joins", |c| together(c, &[1, 2]));
    let Some(who) = cluster.instance(n(2)) else { return };
    cluster.soon(Event::ToCore(who, Box::new(CoreInput::Leave)));
    must(cluster, ms(5_000), "1 goes on", |c| together(c, &[1]) && runs(c, 1));
}

/// The owner boots behind a broken cable, after people have confirmed that it is off.
fn confirmed(cluster: &mut Cluster) {
    choose(cluster, OwnerLoss::Wait);
    cluster.end(n(1), End::PowerCut);
    cut(cluster, 1, 2);
    cluster.run_for(ms(60_000));
    must(cluster, ms(1), "2 waits", |c| !runs(c, 2));
    cluster.confirm_off(n(1));
    must(cluster, ms(10_000), "2 takes over", |c| runs(c, 2));
    cluster.start(n(1));
    cluster.run_for(ms(20_000));
    cluster.heal_links();
    must(cluster, ms(10_000), "1 joins", |c| together(c, &[1, 2]) && runs(c, 2));
}

/// In a split only the survivor's agent works. It must find nothing missing.
fn one_agent(cluster: &mut Cluster) {
    choose(cluster, OwnerLoss::Fence);
    cluster.pair.agents = vec![(n(1), ms(50), false), (n(2), ms(3_000), true)];
    cut(cluster, 1, 2);
    cluster.run_for(ms(3_000));
    change(cluster, 1);
    must(cluster, ms(10_000), "2 takes over", |c| runs(c, 2));
    cluster.pair.agents = vec![(n(1), ms(50), true)];
    cluster.start(n(1));
    cluster.run_for(ms(60_000));
    must(cluster, ms(1), "1 does not fence back", |c| runs(c, 2));
}

/// The survivor's agent succeeds after the owner has gone on alone.
fn late_agent(cluster: &mut Cluster) {
    choose(cluster, OwnerLoss::Fence);
    cluster.pair.agents = vec![(n(1), ms(50), false), (n(2), ms(50_000), true)];
    cut(cluster, 1, 2);
    must(cluster, ms(45_000), "1 goes on", |c| together(c, &[1]) && runs(c, 1));
    change(cluster, 1);
    must(cluster, ms(20_000), "1 is fenced", |c| c.instance(n(1)).is_none());
    cluster.start(n(1));
    must(cluster, ms(10_000), "1 serves after its boot", |c| runs(c, 1));
}

/// With the choice *fence*, the node without the vote runs group g2.
fn run_on_survivor(cluster: &mut Cluster, kind: &str, properties: &[(&str, &str)]) {
    choose(cluster, OwnerLoss::Fence);
    let group = || "g2".to_owned();
    let properties = BTreeMap::from_iter(properties.iter().map(|&(k, v)| (k.into(), v.into())));
    let requests = [
        Request::GroupCreate { every: None, group: group(), preferred: vec![name_of(n(2))] },
        Request::ResourceCreate {
            resource: "g2-app".into(),
            group: group(),
            kind: kind.into(),
            properties,
            depends_on: Vec::new(),
        },
        Request::GroupOnline { group: group() },
    ];
    for request in requests {
        ask(cluster, 1, request);
        cluster.run_for(ms(3_000));
    }
    must(cluster, ms(1), "2 runs g2", |c| c.node(n(2)).machine.is_online("g2"));
}

const SCRIPT: (&str, &str) = ("script", "/usr/bin/app");

fn lose_owner(cluster: &mut Cluster) {
    cluster.end(n(1), End::PowerCut);
    let verdict = survivor::takes_over(cluster, n(2), &["g1", "g2"]);
    cluster.judge(verdict);
}

/// All that the survivor runs cannot be held.
fn busy_survivor(cluster: &mut Cluster, properties: &[(&str, &str)]) {
    run_on_survivor(cluster, "generic-script", &[&[SCRIPT], properties].concat());
    lose_owner(cluster);
}

/// Only the survivor's guard knows that no hold lasts until the fence.
fn short_hold(cluster: &mut Cluster, hold_ms: u64) {
    run_on_survivor(cluster, "generic-application", &[("command", "/usr/bin/app")]);
    cluster.params.hold = ms(hold_ms);
    lose_owner(cluster);
}

/// The owner still hears the other node, and must not take the end of its resources for its end.
fn busy_node_cut_off(cluster: &mut Cluster) {
    run_on_survivor(cluster, "generic-script", &[SCRIPT]);
    cluster.pair.agents = vec![(n(1), ms(50), false), (n(2), ms(3_000), true)];
    cluster.network.cut_all(n(1), n(2));
    cluster.run_for(ms(4_000));
    change(cluster, 1);
    let verdict = survivor::takes_over(cluster, n(2), &["g1", "g2"]);
    cluster.judge(verdict);
}

/// Where the survivor could not keep the promise, the status makes none.
fn unseen_work(cluster: &mut Cluster) {
    // The service records that, not the core.
    let has_agent = |(by, of)| FENCING_AGENTS.set(n(by), vec![name_of(n(of))]);
    let ops = [(1, 2), (2, 1)].map(has_agent).into();
    let transaction = Transaction { preconditions: Vec::new(), ops };
    ask(cluster, 1, Request::TreeApply { transaction });
    let properties = [("command", "/usr/bin/app"), (outside::NAME, "true")];
    run_on_survivor(cluster, "generic-application", &properties);
    ask(cluster, 1, Request::ClusterStatus);
    must(cluster, ms(100), "the status names the group", |c| {
        let pair = c.admin.status.as_ref().and_then(|status| status.quorum.pair.as_ref());
        pair.is_some_and(|pair| pair.obstacle.as_ref().is_some_and(|why| why.contains("'g2'")))
    });
}

/// The survivor begins to ask for long leases while its agent runs. Its last long grant is old.
fn longer_lease(cluster: &mut Cluster) {
    choose(cluster, OwnerLoss::Fence);
    cluster.pair.agents = vec![(n(2), ms(3_000), true)];
    cluster.run_for(ms(60_000));
    cluster.end(n(1), End::PowerCut);
    cluster.run_for(ms(7_000));
    let Some(who) = cluster.instance(n(2)) else { return };
    cluster.tell_core(who, CoreInput::GuardCanHold(false));
    let verdict = survivor::takes_over(cluster, n(2), &["g1"]);
    cluster.judge(verdict);
}

fn shoot_out(cluster: &mut Cluster) {
    choose(cluster, OwnerLoss::Fence);
    cluster.pair.agents = vec![(n(1), ms(2_000), true), (n(2), ms(50), true)];
    let owner = cluster.instance(n(1));
    cut(cluster, 1, 2);
    cluster.run_for(ms(20_000));
    must(cluster, ms(1), "the owner has won", |c| together(c, &[1]) && c.instance(n(1)) == owner);
}

/// Only the heartbeats are dropped.
fn firewall(cluster: &mut Cluster) {
    choose(cluster, OwnerLoss::TakeOver);
    cluster.pair.has_firewall = true;
    cut(cluster, 1, 2);
    cluster.run_for(ms(10_000));
    cluster.end(n(1), End::PowerCut);
    must(cluster, ms(1_500), "2 takes over", |c| runs(c, 2));
    cluster.start(n(1));
    cluster.run_for(ms(10_000));
}

fn split(cluster: &mut Cluster) {
    choose(cluster, OwnerLoss::TakeOver);
    cut(cluster, 1, 2);
    must(cluster, ms(1_500), "each half has a server", |c| runs(c, 1) && runs(c, 2));
    change(cluster, 1);
    cluster.run_for(ms(5_000));
    cluster.heal_links();
    must(cluster, ms(10_000), "1 has yielded", |c| together(c, &[1, 2]) && runs(c, 2));
}

fn commits_are_lost(_: NodeId, to: NodeId, kind: Kind) -> Fate {
    if to == n(2) && matches!(kind, Kind::Other | Kind::Heartbeat) {
        Fate::Lose
    } else {
        Fate::Pass
    }
}

/// The choice goes back to *wait*, and the survivor does not learn that this is committed.
fn changed_choice(cluster: &mut Cluster) {
    choose(cluster, OwnerLoss::Fence);
    cluster.network.rig(Some(commits_are_lost));
    ask(cluster, 1, Request::TreeApply { transaction: OwnerLoss::Wait.transaction() });
    must(cluster, ms(100), "1 has applied it, and 2 has not", |c| {
        let applied = |id| c.oracle.instances.get(&n(id)).map(|facts| facts.sight.applied);
        applied(1) > applied(2)
    });
    cut(cluster, 1, 2);
    cluster.run_for(ms(3_000));
    change(cluster, 1);
    cluster.run_for(ms(20_000));
}
