//! Predicts the effect of each single failure: of a node, the witness or a network.

use serde::Serialize;
use serde_json::json;
use wolfpack_admin::api::{ClusterStatus, NetworkStatus, NodeState, Reply, Request};
use wolfpack_admin::forecast::{Forecast, Supposition};
use wolfpack_admin::verdict::Grade;
use wolfpack_insight::forecast::without_network;
use wolfpack_types::event::Severity;

use crate::answer::{Answer, Context, unexpected};
use crate::call::Call;
use crate::problem::Problem;

/// Groups that are named; the rest are counted.
const NAMED: usize = 3;
pub(super) const QUORUM_LOST: &str = "everything stops, because the quorum is lost";
const NOTHING: &str = "nothing is interrupted";

#[derive(PartialEq, Eq, Serialize, Debug)]
pub(super) struct Loss {
    /// `node`, `witness` or `network`.
    pub(super) kind: &'static str,
    /// Empty: the witness.
    pub(super) name: String,
    pub(super) severity: Severity,
    /// What would follow, as a clause.
    pub(super) what: String,
}

pub(super) fn losses(context: &Context, _: &Call) -> Result<Answer, Problem> {
    let status = context.service.summary()?;
    let networks = match context.ask(&Request::NetworkStatus { network: None, paths: false })? {
        Reply::Networks { networks, .. } => networks,
        other => return Err(unexpected(&other)),
    };
    Answer::json(&json!({ "losses": all(context, &status, &networks)? }))
}

/// Of everything that works now.
pub(super) fn all(
    context: &Context,
    status: &ClusterStatus,
    networks: &[NetworkStatus],
) -> Result<Vec<Loss>, Problem> {
    let mut losses = Vec::new();
    for node in status.nodes.iter().filter(|n| matches!(n.state, NodeState::Up | NodeState::Paused))
    {
        let supposed = Supposition::NodeFails { node: node.name.clone() };
        let (severity, what) = match context.ask(&Request::WhatIf(supposed))? {
            Reply::Forecast(forecast) => without_node(&forecast),
            other => return Err(unexpected(&other)),
        };
        losses.push(Loss { kind: "node", name: node.name.clone(), severity, what });
    }
    losses.extend(without_witness(status));
    losses.extend(networks.iter().map(|n| network(status, n)));
    Ok(losses)
}

fn without_node(f: &Forecast) -> (Severity, String) {
    if !f.quorum_holds {
        return (Severity::Error, QUORUM_LOST.to_owned());
    }
    let mut said = Vec::new();
    let stranded: Vec<&str> = f.stranded.keys().map(String::as_str).collect();
    if !stranded.is_empty() {
        said.push(format!("{} would have no other node", named(&stranded)));
    }
    let preempted: Vec<&str> = f.preempted.keys().map(String::as_str).collect();
    if !preempted.is_empty() {
        said.push(format!("{} would go offline to make room", named(&preempted)));
    }
    let objected =
        f.verdicts.iter().filter(|v| !v.grade.is_good() && !f.stranded.contains_key(&v.group));
    said.extend(
        objected.take(NAMED).map(|v| format!("{}: {}, because {}", v.group, v.grade, v.reason())),
    );
    let fails = |group: &String| {
        f.verdicts.iter().any(|v| v.group == *group && v.grade == Grade::WouldFail)
    };
    let severity = match f.verdicts.iter().any(|v| v.grade == Grade::WouldFail) {
        true => Severity::Error,
        false if said.is_empty() => Severity::Info,
        false => Severity::Warning,
    };
    let starting = || f.moves.iter().filter(|m| m.online && !fails(&m.group));
    let mut targets: Vec<&str> = starting().map(|m| m.to.as_str()).collect();
    targets.sort_unstable();
    targets.dedup();
    for to in targets {
        let groups: Vec<&str> =
            starting().filter(|m| m.to == to).map(|m| m.group.as_str()).collect();
        #[expect(clippy::cast_precision_loss, reason = "seconds with one digit")]
        let seconds = f.wait_ms as f64 / 1000.0;
        said.push(format!("{} can start on {to} after {seconds:.1} s", named(&groups)));
    }
    if said.is_empty() {
        said.push(NOTHING.to_owned());
    }
    (severity, said.join("; "))
}

fn named(groups: &[&str]) -> String {
    let more = groups.len().saturating_sub(NAMED);
    let shown = groups.iter().take(NAMED).copied().collect::<Vec<_>>().join(", ");
    if more > 0 { format!("{shown} and {more} more") } else { shown }
}

fn without_witness(s: &ClusterStatus) -> Option<Loss> {
    s.quorum.witness.as_ref()?;
    let ends = s.quorum.critical.iter().any(|one| one == "(witness)");
    let (severity, what) =
        if ends { (Severity::Error, QUORUM_LOST) } else { (Severity::Info, NOTHING) };
    Some(Loss { kind: "witness", name: String::new(), severity, what: what.to_owned() })
}

fn network(s: &ClusterStatus, n: &NetworkStatus) -> Loss {
    let lines = without_network(s, &n.name).into_iter();
    let harm = Vec::from_iter(
        lines.filter(|(severity, _)| *severity > Severity::Info).map(|(_, line)| line),
    );
    let (severity, what) = if harm.is_empty() {
        (Severity::Info, NOTHING.to_owned())
    } else {
        (Severity::Warning, harm.join(" "))
    };
    Loss { kind: "network", name: n.name.clone(), severity, what }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use wolfpack_admin::forecast::ForecastMove;

    use super::*;
    use crate::fixtures::status;

    fn forecast(moves: &[(&str, &str)]) -> Forecast {
        let one = |(group, to): &(&str, &str)| ForecastMove {
            group: (*group).into(),
            from: Some("a".into()),
            to: (*to).into(),
            online: true,
            decision: Default::default(),
        };
        let moves = moves.iter().map(one).collect();
        Forecast { quorum_holds: true, wait_ms: 2505, moves, ..Forecast::default() }
    }

    #[test]
    fn a_lost_node_is_told_by_what_becomes_of_its_groups() {
        assert_eq!(without_node(&forecast(&[])), (Severity::Info, NOTHING.into()));
        let (severity, what) = without_node(&forecast(&[("web", "b"), ("db", "c"), ("mail", "b")]));
        assert_eq!(severity, Severity::Info);
        assert_eq!(what, "web, mail can start on b after 2.5 s; db can start on c after 2.5 s");
        let stranded = BTreeMap::from([("files".to_owned(), BTreeMap::new())]);
        let alone = without_node(&Forecast { stranded, ..forecast(&[]) });
        assert_eq!(alone, (Severity::Warning, "files would have no other node".into()));
        let end = without_node(&Forecast { quorum_holds: false, ..forecast(&[("web", "b")]) });
        assert_eq!(end, (Severity::Error, QUORUM_LOST.into()));
        assert_eq!(named(&["a", "b", "c", "d", "e"]), "a, b, c and 2 more");
    }

    #[test]
    fn the_witness_matters_where_it_is_the_last_vote() {
        let mut s = status();
        assert_eq!(without_witness(&s).unwrap().severity, Severity::Info);
        s.quorum.critical = vec!["(witness)".into()];
        assert_eq!(without_witness(&s).unwrap().severity, Severity::Error);
        s.quorum.witness = None;
        assert_eq!(without_witness(&s), None);
    }

    #[test]
    fn a_network_matters_for_the_addresses_on_it() {
        let mut s = status();
        let public = NetworkStatus {
            name: "public".into(),
            state: None,
            why: String::new(),
            interfaces: Vec::new(),
            paths: Vec::new(),
        };
        assert_eq!(network(&s, &public).what, NOTHING);
        s.resources[0].properties.insert("network".into(), "public".into());
        let loss = network(&s, &public);
        assert_eq!(loss.severity, Severity::Warning);
        assert!(loss.what.starts_with("Clients would not reach 'ip'"), "{}", loss.what);
    }
}
