//! Holds `status` and `what-if` against what then happens (P10.35). An administrator changes something,
//! a lost node returns, and at the first moment at which a node says that all is well, one loses its
//! power.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_admin::api::{Request, ServiceState};
use wolfpack_types::condition::PROBATION_MAX;
use wolfpack_types::membership::QuorumType;
use wolfpack_types::register::Exclusion;
use wolfpack_types::{NodeId, Rules};

use crate::cluster::Cluster;
use crate::draw::{Dice, Params};
use crate::event::Event;
use crate::invariants::{all_is_well, holds};
use crate::liveness;
use crate::node::name_of;
use crate::run::{Outcome, finish};

/// A node cannot know of a change that is still on its way to it.
const NEWS: Duration = Duration::from_millis(300);

/// Plays a quiet cluster with several groups.
#[must_use]
pub fn play(nodes: u8, quorum: QuorumType, groups: u8) -> Outcome {
    let params = Params { groups, ..Params::quiet(nodes, quorum, Exclusion::None) };
    let mut cluster = Cluster::new(params, Rules::ALL, false);
    for id in cluster.ids() {
        cluster.soon(Event::Start(id));
    }
    cluster.soon(Event::Administer);
    let verdict = liveness::settles(&mut cluster, liveness::SETUP);
    cluster.judge(verdict);
    losses(&mut cluster, 12);
    finish(&cluster)
}

/// Plays so many losses on a settled cluster.
pub(crate) fn losses(cluster: &mut Cluster, rounds: u32) {
    let (mut dice, ids) = (Dice::new(cluster.params.seed, 35), cluster.ids());
    cluster.only_asked();
    let mut away: Option<NodeId> = None;
    for _ in 0..rounds {
        let up: Vec<NodeId> = ids.iter().copied().filter(|&id| Some(id) != away).collect();
        let (admin, by) = (dice.pick(&up), dice.pick(&ids));
        let [change, back] = change(cluster, &mut dice);
        // Earlier losses would have nodes avoided, which is a problem of its own.
        ask(
            cluster,
            admin,
            ids.iter().map(|&id| Request::NodeResume { node: name_of(id) }).chain([change]),
        );
        away.into_iter().for_each(|id| cluster.start(id));
        if !becomes_well(cluster, by, cluster.params.times.register_lease * 2) {
            ask(cluster, admin, [back.clone()]);
            let well = becomes_well(cluster, by, liveness::MENDED)
                || all_is_well::is_on_probation(cluster, by)
                    && becomes_well(cluster, by, PROBATION_MAX);
            cluster.judge(holds(well, "P10.21 liveness", || {
                format!("node {by} never says that all is well")
            }));
        }
        if cluster.violation().is_some() {
            return;
        }
        let lost = owner(cluster).filter(|_| dice.permille(700)).unwrap_or_else(|| dice.pick(&ids));
        let verdict = all_is_well::survives(cluster, by, lost);
        cluster.judge(verdict);
        ids.iter()
            .filter(|&&id| id != lost)
            .take(1)
            .for_each(|&id| ask(cluster, id, [back.clone()]));
        away = Some(lost);
    }
}

fn owner(cluster: &Cluster) -> Option<NodeId> {
    cluster.nodes.iter().find(|node| node.machine.is_online("g1")).map(|node| node.id)
}

fn ask(cluster: &mut Cluster, whom: NodeId, requests: impl IntoIterator<Item = Request>) {
    // Requests wait for a regroup, and would then meet the next ones.
    for _ in 0..liveness::MENDED.as_nanos() / NEWS.as_nanos() {
        cluster.ask_at(whom, Request::ClusterSummary);
        if cluster
            .admin
            .status
            .take()
            .is_some_and(|s| s.state == ServiceState::Member && s.stage.is_none())
        {
            break;
        }
        cluster.run_for(NEWS);
    }
    requests.into_iter().for_each(|request| cluster.ask_at(whom, request));
    cluster.run_for(NEWS);
}

fn becomes_well(cluster: &mut Cluster, by: NodeId, within: Duration) -> bool {
    let step = cluster.params.times.heartbeat;
    (0..within.as_nanos() / step.as_nanos()).any(|_| {
        cluster.run_for(step);
        cluster.violation().is_some() || all_is_well::is_said(cluster, by)
    })
}

/// A change that may keep a group from failing over, and the request that takes it back.
fn change(cluster: &Cluster, dice: &mut Dice) -> [Request; 2] {
    let node = name_of(dice.pick(&cluster.ids()));
    let set = |name: &str, value: &str| BTreeMap::from([(name.to_owned(), value.to_owned())]);
    let of_group = |name: &str, value: &str| Request::GroupSet {
        group: "g1".into(),
        set: set(name, value),
        expect: BTreeMap::new(),
    };
    match dice.range(0, 5) {
        0 | 1 => {
            let mut owners: Vec<String> =
                owner(cluster).map(name_of).into_iter().chain([node]).collect();
            owners.dedup();
            [&owners.join(","), ""].map(|owners| Request::ResourceSet {
                resource: "g1-app".into(),
                set: set("possible_owners", owners),
                expect: BTreeMap::new(),
            })
        }
        2 => {
            [Request::NodePause { node: node.clone(), drain: false }, Request::NodeResume { node }]
        }
        3 => ["yes", "no"].map(|value| of_group("maintenance", value)),
        _ => [&node, ""].map(|value| of_group("preferred", value)),
    }
}
