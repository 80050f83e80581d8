//! `wolfpack what-if`: predicts the consequences of an event. The service computes them with the
//! planner that makes the real decisions; nothing is changed.

use std::fmt::Write as _;

use clap::Subcommand;
use serde_json::json;
use wolfpack_admin::api::{Reply, Request};
use wolfpack_admin::forecast::{Forecast, Supposition};
use wolfpack_admin::verdict::Verdict;
use wolfpack_insight::forecast::{last_start, outages, without_network};
use wolfpack_insight::{source, verdict};

use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::clean;
use crate::session::Session;
use crate::story::Story;

#[derive(Subcommand, Debug)]
pub(crate) enum WhatIf {
    /// A node loses power
    NodeFails { node: String },
    /// All nodes of a site lose power
    SiteFails { site: String },
    /// A group is moved
    Move {
        group: String,
        /// The new owner; default: the best other node
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
    },
    /// A network fails as a whole
    NetworkFails { network: String },
}

/// Carries out the command.
pub(crate) fn what_if(
    session: &Session,
    output: &mut Output,
    what: &WhatIf,
) -> Result<(), Failure> {
    let supposed = match what {
        WhatIf::NetworkFails { network } => return network_fails(session, output, network),
        WhatIf::NodeFails { node } => Supposition::NodeFails { node: node.clone() },
        WhatIf::SiteFails { site } => Supposition::SiteFails { site: site.clone() },
        WhatIf::Move { group, to } => {
            Supposition::GroupMoves { group: group.clone(), to: to.clone() }
        }
    };
    let reply = session.ask(&Request::WhatIf(supposed))?;
    let Reply::Forecast(forecast) = &reply else {
        return Err(Failure::new(Exit::Internal, "the service returned no forecast", ""));
    };
    let story = if session.json { Story::default() } else { source::story(&session.service())? };
    output.reply(&reply, || told(forecast, what, &story))
}

fn told(forecast: &Forecast, what: &WhatIf, story: &Story) -> String {
    let mut out = String::new();
    if !forecast.quorum_holds {
        let lost = if matches!(what, WhatIf::SiteFails { .. }) { "site" } else { "node" };
        let _ = writeln!(
            out,
            "The quorum would be lost: ALL GROUPS WOULD STOP until the {lost} returns."
        );
        for unready in &forecast.unready {
            let _ = writeln!(out, "{}", clean(unready));
        }
        out.push_str("'wolfpack quorum explain' shows what would be missing.\n");
        return out;
    }
    for m in &forecast.moves {
        // Writing to a String does not fail.
        let from = m.from.as_deref().unwrap_or("no node");
        let _ =
            write!(out, "Group '{}' would move from {from} to {}", clean(&m.group), clean(&m.to));
        let _ = writeln!(out, ": {}.", clean(&m.decision.because));
        for (node, why) in
            m.decision.rejected.iter().filter(|(node, _)| Some(*node) != m.from.as_ref())
        {
            let _ = writeln!(out, "  not to {}: {}", clean(node), clean(why));
        }
        let _ = writeln!(out, "  {}", outage(forecast, m.online, story, &m.group));
        for verdict in forecast.verdicts.iter().filter(|verdict| verdict.group == m.group) {
            out.push_str(&judged(verdict, clock::now_us()));
        }
    }
    for (group, nodes) in &forecast.reduced {
        let _ = writeln!(
            out,
            "Group '{}' would keep running on {}.",
            clean(group),
            clean(&nodes.join(", "))
        );
    }
    for (group, by) in &forecast.preempted {
        let group = clean(group);
        let by = clean(by);
        let _ = writeln!(
            out,
            "Group '{group}' would be OFFLINE until there is capacity: group '{by}' of higher \
             priority needs it."
        );
    }
    for (group, why) in &forecast.stranded {
        let _ = writeln!(out, "Group '{}' would have NO NODE to run on:", clean(group));
        for (node, why) in why {
            let _ = writeln!(out, "  not {}: {}", clean(node), clean(why));
        }
    }
    for unready in &forecast.unready {
        let _ = writeln!(out, "BUT {}.", clean(unready));
    }
    if !forecast.not_held.is_empty() {
        out.push_str("Even a short loss of its lease would stop the groups of these resources:\n");
        for why in &forecast.not_held {
            let _ = writeln!(out, "  {}", clean(why));
        }
    }
    if out.is_empty() {
        out.push_str(match what {
            WhatIf::NodeFails { .. } => "No group runs there: nothing would move.\n",
            _ => "Nothing would move.\n",
        });
    }
    if matches!(what, WhatIf::SiteFails { .. }) {
        out.push_str(
            "This assumes that no witness, shared disk or fencing device is lost with the site.\n",
        );
    }
    out
}

/// The verdict with what supports it. The problems against it follow after `BUT`.
fn judged(verdict: &Verdict, now_us: u64) -> String {
    let mut out = String::new();
    if let Some(drill) = &verdict.measured {
        let date = clock::at(drill.at_us, 0);
        let _ = writeln!(out, "  Measured on {date}: {}.", clean(&verdict::outcome(drill)));
    }
    let has_problem = verdict.evidence.iter().any(|evidence| evidence.problem.is_some());
    let pointer = if has_problem { ", for the reasons after BUT" } else { "" };
    let _ = writeln!(out, "  Verdict: {}{pointer}.", verdict.grade);
    let deciding = verdict.evidence.iter().filter(|evidence| evidence.grade == verdict.grade);
    for evidence in deciding.filter(|evidence| evidence.problem.is_none()) {
        let advice = Some(&evidence.advice).filter(|advice| !advice.is_empty());
        let advice = advice.map(|advice| format!("; {advice}")).unwrap_or_default();
        let _ = writeln!(out, "    {}", clean(&(verdict::dated(evidence, now_us) + &advice)));
    }
    out
}

/// The time that the configuration allows, and what the group itself took the last time.
fn outage(forecast: &Forecast, online: bool, story: &Story, group: &str) -> String {
    if !online {
        return "It is offline and would stay offline: no outage.".into();
    }
    if let Some(guest) = &forecast.guest {
        return clean(guest);
    }
    let start = match last_start(story, group) {
        Some(us) => format!("then it starts, which took {} the last time", clock::span(us)),
        None => "then it starts".to_owned(),
    };
    if let Some(time) = forecast.failover.get(group) {
        let span = clock::span(time.ms * 1000);
        let because = clean(&time.because);
        return format!(
            "Outage: up to {span} until it can start there, because {because}; {start}."
        );
    }
    match forecast.wait_ms {
        0 if let Some(&us) = outages(story, 0, true).get(group).and_then(|all| all.first()) => {
            format!("Outage: its resources stop and start. The last move took {}.", clock::span(us))
        }
        0 => format!("Outage: its resources stop, {start}."),
        ms => {
            format!("Outage: up to {} until it can start there; {start}.", clock::span(ms * 1000))
        }
    }
}

fn network_fails(session: &Session, output: &mut Output, network: &str) -> Result<(), Failure> {
    // It also says whether there is such a network.
    let question = Request::NetworkStatus { network: Some(network.into()), paths: false };
    session.ask(&question)?;
    let lines = without_network(&session.service().status()?, network);
    let lines = Vec::from_iter(lines.into_iter().map(|(_, line)| line));
    output.local(&json!({ "reply": "forecast-network", "lines": lines }), &lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use wolfpack_admin::forecast::{DecisionStatus, ForecastMove};

    use super::*;
    use crate::fixtures::power_cut;

    #[test]
    fn a_forecast_names_outage_and_alternatives() {
        let rejected = [("a", "it is down"), ("c", "it is paused")];
        let rejected = rejected.map(|(n, why)| (n.to_owned(), why.to_owned()));
        let decision = DecisionStatus {
            because: "no other node can".into(),
            rejected: BTreeMap::from(rejected),
        };
        let moved = ForecastMove {
            group: "web".into(),
            from: Some("a".into()),
            to: "b".into(),
            online: true,
            decision,
        };
        let mut forecast = Forecast {
            quorum_holds: true,
            wait_ms: 2505,
            moves: vec![moved],
            ..Forecast::default()
        };
        let what = WhatIf::NodeFails { node: "a".into() };
        let expected = "Group 'web' would move from a to b: no other node can.
  not to c: it is paused
  Outage: up to 2.5 s until it can start there; then it starts, which took 90 ms the last time.
";
        assert_eq!(told(&forecast, &what, &Story::new(power_cut())), expected);
        forecast.unready = vec!["node 'b' does not have disk 'data'".into()];
        let warned = told(&forecast, &what, &Story::default());
        assert!(warned.ends_with("BUT node 'b' does not have disk 'data'.\n"), "{warned}");
        forecast.quorum_holds = false;
        forecast.unready = vec!["Node 'b' cannot reach the witness.".into()];
        let told = told(&forecast, &what, &Story::default());
        assert!(told.contains("ALL GROUPS WOULD STOP") && told.contains("'b' cannot reach"));
    }
}
