//! Scenes in which a split must go to a node that can serve (P4, P10.45).

use std::time::Duration;

use wolfpack_admin::api::Request;
use wolfpack_core::Input as CoreInput;
use wolfpack_types::heartbeat::{HeartbeatNotice, Reach};
use wolfpack_types::interfaces::NetworkFault;
use wolfpack_types::membership::QuorumType;
use wolfpack_types::register::Exclusion;
use wolfpack_types::{NodeId, Rule};

use super::blips::{ask, calm, heal, isolate, move_to, others, owner};
use super::lengths::{of_two, scene};
use super::{Scene, Start, ms};
use crate::cluster::{Cluster, End};
use crate::event::Event;
use crate::invariants::split_serves;
use crate::node::{Queue, name_of};

const fn at_disk(name: &'static str, about: Rule, play: fn(&mut Cluster)) -> Scene {
    Scene { about, ..of_two(name, Exclusion::Reserve, play) }
}

const fn at_slots(name: &'static str, about: Rule, play: fn(&mut Cluster)) -> Scene {
    Scene { about, ..of_two(name, Exclusion::None, play) }
}

pub(super) const ALL: &[Scene] = &[
    at_disk("one-way-of-two", Rule::DeafIsLost, one_way),
    at_slots("one-way-at-slots", Rule::DeafIsLost, one_way),
    Scene {
        quorum: QuorumType::NodeAndShare,
        ..at_slots("one-way-at-a-share", Rule::DeafIsLost, one_way)
    },
    Scene {
        start: Start::SettledAway,
        ..at_slots("one-way-at-a-machine", Rule::DeafIsLost, one_way)
    },
    scene("one-way-of-three", Rule::DeafIsLost, one_way),
    Scene {
        nodes: 3,
        quorum: QuorumType::Disk,
        ..at_disk("one-way-of-three-at-a-disk", Rule::DeafIsLost, one_way)
    },
    at_disk("unplugged", Rule::SlowDefence, unplugged),
    at_slots("unplugged-at-slots", Rule::SlowDefence, unplugged),
    Scene {
        quorum: QuorumType::NodeAndShare,
        ..at_slots("unplugged-at-a-share", Rule::SlowDefence, unplugged)
    },
    Scene {
        start: Start::SettledAway,
        ..at_slots("unplugged-at-a-machine", Rule::SlowDefence, unplugged)
    },
    Scene { start: Start::Settled, ..at_disk("unplugged-long", Rule::SlowDefence, unplugged) },
    Scene {
        start: Start::Settled,
        ..at_slots("unplugged-long-at-slots", Rule::SlowDefence, unplugged)
    },
    at_disk("unacknowledged", Rule::DefendsForLease, unacknowledged),
];

/// A split may take this long, with the witness's lease and a second challenge.
const DECIDED: Duration = ms(15_000);

/// A new cluster of the same kind, which has learned nothing from earlier troubles.
fn settled_like(model: &Cluster) -> Cluster {
    let mut cluster =
        Cluster::new(model.params.clone(), model.rules.clone(), model.story.is_wanted());
    cluster.ids().into_iter().for_each(|id| cluster.soon(Event::Start(id)));
    cluster.soon(Event::Administer);
    calm(&mut cluster);
    cluster.only_asked();
    cluster
}

/// Ends the troubles, and gives group and lead to one node.
fn start_over(cluster: &mut Cluster, at: NodeId) {
    heal(cluster);
    for id in cluster.ids() {
        cluster.set_network_fault(id, None);
    }
    calm(cluster);
    move_to(cluster, at);
    ask(cluster, at, Request::QuorumMove { to: Some(name_of(at)) });
    cluster.run_for(ms(6_000));
}

/// Every combination of links that are lost in one direction, and of nodes that lose the witness. The
/// witness's transports need both directions, so the loss of either is the loss of the path.
fn one_way(cluster: &mut Cluster) {
    let ids = cluster.ids();
    let links: Vec<(NodeId, NodeId)> =
        ids.iter().flat_map(|&a| others(cluster, a).into_iter().map(move |b| (a, b))).collect();
    let paths = if cluster.params.quorum.has_witness() { ids.len() } else { 0 };
    for lost in 1..1_u32 << (links.len() + paths) {
        let is_lost = |k: usize| lost >> k & 1 == 1;
        let passes =
            |a, b| links.iter().position(|&link| link == (a, b)).is_some_and(|k| !is_lost(k));
        let has_pair = links.iter().any(|&(a, b)| passes(a, b) && passes(b, a));
        let has_witness = (0..paths).any(|k| !is_lost(links.len() + k));
        let can_serve = match cluster.params.quorum {
            QuorumType::Disk => has_witness,
            _ => has_pair || has_witness,
        };
        if !can_serve {
            continue;
        }
        let mut trial = settled_like(cluster);
        trial.story.say(trial.now, || format!("--- losses {lost:b}"));
        for &(a, b) in links.iter().filter(|&&(a, b)| !passes(a, b)) {
            trial.network.cut_all(a, b);
        }
        for k in (0..paths).filter(|k| is_lost(links.len() + k)) {
            trial.witnesses[0].set_path(ids[k], false);
        }
        split_serves::check(&mut trial, &ids, DECIDED, ms(5_000));
        if trial.violation().is_some() {
            *cluster = trial;
            return;
        }
    }
}

fn unplug(cluster: &mut Cluster, id: NodeId, fault: NetworkFault) {
    isolate(cluster, id);
    cluster.set_network_fault(id, Some(fault));
}

fn unplugged(cluster: &mut Cluster) {
    cluster.only_asked();
    let is_short = cluster.params.times.short.is_some();
    for id in cluster.ids() {
        let standby = others(cluster, id)[0];
        // The owner's cables are pulled.
        start_over(cluster, id);
        unplug(cluster, id, NetworkFault::NoCarrier);
        let within = if is_short && id == cluster.ids()[0] { ms(1_500) } else { DECIDED };
        split_serves::check(cluster, &[standby], within, ms(30_000));
        // The switch fails, and the nodes notice that a moment apart.
        for (fault, apart) in [(NetworkFault::NoCarrier, 50), (NetworkFault::Unanswered, 1_000)] {
            start_over(cluster, id);
            isolate(cluster, id);
            if !fault.is_certain() {
                cluster.run_for(ms(2_000));
            }
            for node in [id, standby] {
                cluster.set_network_fault(node, Some(fault));
                cluster.run_for(ms(apart));
            }
            cluster.run_for(ms(2_000));
            split_serves::check(cluster, &[id], ms(1), ms(40_000));
        }
        // Only the standby's port returns. A share cannot give it what the owner has committed since.
        cluster.set_network_fault(standby, None);
        let is_share = cluster.params.quorum == QuorumType::NodeAndShare;
        split_serves::check(
            cluster,
            &[if is_share { id } else { standby }],
            DECIDED * 2,
            ms(30_000),
        );
        // A node that is cut off is better than none.
        start_over(cluster, id);
        unplug(cluster, standby, NetworkFault::NoCarrier);
        split_serves::check(cluster, &[id], ms(1), ms(10_000));
        start_over(cluster, id);
        unplug(cluster, standby, NetworkFault::NoCarrier);
        cluster.end(id, End::PowerCut);
        split_serves::check(cluster, &[standby], DECIDED, ms(5_000));
        cluster.start(id);
    }
}

/// The standby's core has given the owner up although heartbeats pass, so the owner sees no reason
/// for a regroup, and gets no lease.
fn unacknowledged(cluster: &mut Cluster) {
    cluster.only_asked();
    cluster.run_for(ms(6_000));
    let Some(node) = owner(cluster) else { return };
    let standby = others(cluster, node)[0];
    let Some(who) = cluster.instance(standby) else { return };
    let notice = HeartbeatNotice::Reach { node, reach: Reach::Unreachable, silence: ms(1_000) };
    cluster.to_core(who, Queue::DriverToCore, CoreInput::Heartbeat(notice));
    split_serves::check(cluster, &cluster.ids(), DECIDED, ms(5_000));
}
