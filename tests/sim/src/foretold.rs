//! `what-if`, held against what then happens: a node is asked what the loss of another one would bring,
//! and then that one loses its power.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_types::api::Request;
use wolfpack_types::forecast::{Forecast, Supposition};
use wolfpack_types::membership::QuorumType;
use wolfpack_types::register::Exclusion;
use wolfpack_types::{NodeId, Rules};

use crate::cluster::{Cluster, End};
use crate::draw::Params;
use crate::event::Event;
use crate::invariants::{Verdict, Violation};
use crate::liveness;
use crate::node::name_of;
use crate::run::{Outcome, finish};

/// Far more than any wait for a lease.
const PATIENCE: Duration = Duration::from_secs(30);

/// Each node of a quiet cluster is lost, and comes back.
#[must_use]
pub fn play(nodes: u8, quorum: QuorumType, groups: u8) -> Outcome {
    let params = Params { groups, ..Params::quiet(nodes, quorum, Exclusion::None) };
    let mut cluster = Cluster::new(params, Rules::ALL, false);
    for id in cluster.ids() {
        cluster.soon(Event::Start(id));
    }
    cluster.soon(Event::Administer);
    for lost in cluster.ids() {
        let verdict = liveness::settles(&mut cluster, liveness::SETUP);
        cluster.judge(verdict);
        let verdict = liveness::becomes_quiet(&mut cluster);
        cluster.judge(verdict);
        if cluster.violation().is_some() {
            break;
        }
        let verdict = lose(&mut cluster, lost);
        cluster.judge(verdict);
        cluster.start(lost);
    }
    finish(&cluster)
}

fn places(cluster: &Cluster) -> BTreeMap<String, String> {
    let at = |group: &String| {
        let node = cluster.nodes.iter().find(|node| node.machine.is_online(group))?;
        Some((group.clone(), name_of(node.id)))
    };
    cluster.admin.groups().iter().filter_map(at).collect()
}

fn lose(cluster: &mut Cluster, lost: NodeId) -> Verdict {
    let Some(asked) = cluster.ids().into_iter().find(|&id| id != lost) else { return Ok(()) };
    let Some(asked) = cluster.instance(asked) else { return Ok(()) };
    let what = Request::WhatIf(Supposition::NodeFails { node: name_of(lost) });
    cluster.ask(asked, u64::MAX, what);
    let forecast = cluster.admin.forecast.take().unwrap_or_default();
    let expected = expected(&forecast, places(cluster));
    cluster.end(lost, End::PowerCut);
    let comes = |c: &Cluster| {
        let is = places(c);
        // Of a place that is drawn it is foretold that it is one.
        let as_told = |(group, node): (&String, &Option<String>)| {
            is.get(group).is_some_and(|at| node.as_ref().is_none_or(|node| node == at))
        };
        is.len() == expected.len() && expected.iter().all(as_told)
    };
    if cluster.run_while_not(PATIENCE, Duration::from_millis(10), comes)
        || cluster.violation().is_some()
    {
        return Ok(());
    }
    let is = places(cluster);
    let what = format!("without {lost} it was to be {expected:?}, and is {is:?}: {forecast:?}");
    Err(Violation { invariant: "what-if foretells", what })
}

/// Where the groups run then; none: at one of several nodes, by lot.
fn expected(
    forecast: &Forecast,
    places: BTreeMap<String, String>,
) -> BTreeMap<String, Option<String>> {
    if !forecast.quorum_holds {
        return BTreeMap::new();
    }
    let mut places: BTreeMap<String, Option<String>> =
        places.into_iter().map(|(group, node)| (group, Some(node))).collect();
    for moved in forecast.moves.iter().filter(|moved| moved.online) {
        let drawn = moved.decision.because.contains("at random");
        places.insert(moved.group.clone(), (!drawn).then(|| moved.to.clone()));
    }
    places.retain(|group, _| !forecast.stranded.contains_key(group));
    places
}
