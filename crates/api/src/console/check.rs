//! The console's readiness report: current problems, the effect of each single failure, and the
//! state of the paths between nodes. Pure except for its queries to the service.

use serde::Serialize;
use serde_json::json;
use wolfpack_admin::api::{
    ClusterStatus, DelayStatus, NetworkStatus, NodeState, PathDetail, Reply, Request,
};
use wolfpack_insight::{clock, readiness};
use wolfpack_types::event::Severity;

use super::losses::{self, Loss};
use crate::answer::{Answer, Context, unexpected};
use crate::call::Call;
use crate::problem::Problem;

const NOW: &str = "Now";
const LOSSES: &str = "If one part fails";
const PATHS: &str = "How the nodes hear each other";
/// Heartbeats in a thousand that may be lost without a word.
const LOST_MAX: u32 = 10;

/// As `wolfpack validate` has them.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Debug)]
#[serde(rename_all = "kebab-case")]
enum Grade {
    Good,
    Warning,
    Bad,
}

impl From<Severity> for Grade {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Info => Self::Good,
            Severity::Warning => Self::Warning,
            Severity::Error => Self::Bad,
        }
    }
}

#[derive(PartialEq, Eq, Serialize, Debug)]
struct Finding {
    about: &'static str,
    grade: Grade,
    what: String,
    /// What to do; empty where nothing is.
    advice: String,
}

fn finding(about: &'static str, grade: Grade, what: String, advice: &str) -> Finding {
    Finding { about, grade, what, advice: advice.to_owned() }
}

pub(super) fn check(context: &Context, _: &Call) -> Result<Answer, Problem> {
    let status = context.service.summary()?;
    let request = Request::NetworkStatus { network: None, paths: true };
    let (networks, delays) = match context.ask(&request)? {
        Reply::Networks { networks, delays } => (networks, delays),
        other => return Err(unexpected(&other)),
    };
    let mut findings = now(&status);
    // Without quorum there is nothing left to lose.
    if status.quorum.has_quorum {
        findings.extend(losses::all(context, &status, &networks)?.into_iter().map(loss));
    }
    findings.extend(paths(&status, &networks));
    findings.push(delay(&status.node, delays));
    Answer::json(&json!({ "at_us": clock::now_us(), "findings": findings }))
}

fn now(s: &ClusterStatus) -> Vec<Finding> {
    let all = readiness::problems(s);
    if all.is_empty() {
        return vec![finding(NOW, Grade::Good, "no problem is open".into(), "")];
    }
    all.into_iter().map(|p| finding(NOW, p.severity.into(), p.what, &p.advice)).collect()
}

fn loss(loss: Loss) -> Finding {
    let Loss { kind, name, severity, what } = loss;
    let part = if name.is_empty() { kind.to_owned() } else { format!("{kind} '{name}'") };
    let advice = match severity {
        Severity::Error if what == losses::QUORUM_LOST => {
            "bring back what is missing, or add a node or a witness: 'wolfpack quorum explain'"
        }
        _ => "",
    };
    finding(LOSSES, severity.into(), format!("{part}: {what}"), advice)
}

/// A node that is down is one finding, not one more for each network.
fn paths(s: &ClusterStatus, networks: &[NetworkStatus]) -> Vec<Finding> {
    let is_down = |name: &str| s.nodes.iter().any(|n| n.name == name && n.state == NodeState::Down);
    let all = networks.iter().flat_map(|n| n.paths.iter().map(move |p| (n, p)));
    all.filter(|(_, p)| !is_down(&p.node)).map(|(n, p)| path(&s.node, &n.name, p)).collect()
}

fn path(here: &str, network: &str, p: &PathDetail) -> Finding {
    let way = format!("'{here}' and '{}' over network '{network}'", p.node);
    if !p.up {
        let advice = "check cables, switches and packet filters between them";
        return finding(PATHS, Grade::Warning, format!("{way}: no contact"), advice);
    }
    if p.loss_permille > LOST_MAX {
        let percent = f64::from(p.loss_permille) / 10.0;
        let what = format!("{way}: {percent} % of the heartbeats are lost");
        return finding(PATHS, Grade::Warning, what, "check the ports between them for errors");
    }
    let trip = p.round_trip.map_or_else(String::new, |trip| {
        let us = trip.smoothed_us;
        format!(", {}.{} ms there and back", us / 1000, us / 100 % 10)
    });
    finding(PATHS, Grade::Good, format!("{way}: nothing is lost{trip}"), "")
}

fn delay(here: &str, delays: DelayStatus) -> Finding {
    let worst = clock::span(delays.worst_us);
    let allowed = clock::span(delays.allowed_us);
    if delays.worst_us > delays.allowed_us {
        let what = format!("'{here}' sent heartbeats {worst} late; the limit is {allowed}");
        return finding(PATHS, Grade::Bad, what, "reduce its load, or choose a slower profile");
    }
    finding(PATHS, Grade::Good, format!("'{here}' is fast enough for the times that are set"), "")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{quorum, status};

    #[test]
    fn what_is_wrong_is_a_finding_and_so_is_that_nothing_is() {
        let mut s = status();
        assert_eq!(now(&s), [finding(NOW, Grade::Good, "no problem is open".into(), "")]);
        s.quorum = quorum(false);
        let found = now(&s);
        assert_eq!(found[0].grade, Grade::Bad);
        assert!(found[0].what.starts_with("no quorum") && !found[0].advice.is_empty());
    }

    #[test]
    fn a_loss_that_ends_everything_is_bad() {
        let lost = |severity| {
            loss(Loss { kind: "witness", name: String::new(), severity, what: "all stops".into() })
        };
        assert_eq!(
            (lost(Severity::Error).grade, lost(Severity::Info).grade),
            (Grade::Bad, Grade::Good)
        );
        assert_eq!(lost(Severity::Error).what, "witness: all stops");
    }

    #[test]
    fn a_path_is_judged_by_what_it_loses() {
        let path = |up, loss_permille| {
            let p = PathDetail {
                node: "b".into(),
                up,
                silence_ms: 0,
                sent: 0,
                received: 0,
                lost: 0,
                reordered: 0,
                loss_permille,
                history: String::new(),
                jitter_us: 0,
                round_trip: None,
                gaps: Vec::new(),
            };
            path("a", "private", &p)
        };
        assert_eq!(path(true, LOST_MAX).grade, Grade::Good);
        assert!(path(true, 285).what.contains("28.5 %"));
        assert!(path(false, 0).what.ends_with("no contact"));
        let late = DelayStatus { worst_us: 350_000, worst_ever_us: 350_000, allowed_us: 333_333 };
        assert_eq!(delay("a", late).grade, Grade::Bad);
        assert_eq!(delay("a", DelayStatus::default()).grade, Grade::Good);
    }
}
