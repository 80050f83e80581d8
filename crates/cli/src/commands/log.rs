//! `wolfpack log`: one timeline for all nodes, and individual incidents with a breakdown of their
//! time.

use std::fmt::Write as _;

use clap::Args as ClapArgs;
use wolfpack_admin::api::BudgetStatus;
use wolfpack_insight::source;
use wolfpack_types::event::{EventFilter, EventId, EventQuery, Severity, StampedEvent};

use crate::clock;
use crate::commands::events::event_id;
use crate::exit::{Exit, Failure};
use crate::incident::{Incident, Stage, incidents};
use crate::output::Output;
use crate::output::screen::{Screen, Tint};
use crate::output::table::{Table, clean};
use crate::session::Session;
use crate::story::joined;

/// What is shown before new events when nothing else is asked for.
const BEFORE_NEW: u32 = 20;

/// Which part of the log.
#[derive(ClapArgs, Clone, Debug)]
pub(crate) struct Log {
    /// From this time on: '2026-11-20 18:23', '18:23' (UTC), or 90s, 10m, 2h, 3d ago
    #[arg(long, value_name = "TIME", value_parser = crate::commands::why::time)]
    since: Option<u64>,
    /// Until this time
    #[arg(long, value_name = "TIME", value_parser = crate::commands::why::time)]
    until: Option<u64>,
    /// Only of this group
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// Only of this resource
    #[arg(long, value_name = "RESOURCE")]
    resource: Option<String>,
    /// Only of this network
    #[arg(long, value_name = "NETWORK")]
    network: Option<String>,
    /// Only events logged by this node or about it
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Only events of at least this severity
    #[arg(long, value_name = "SEVERITY", value_parser = ["info", "warning", "error"])]
    severity: Option<String>,
    /// Only the newest COUNT events
    #[arg(long, short = 'n', value_name = "COUNT")]
    last: Option<u32>,
    /// Show the numbers of each event and its cause
    #[arg(long, short)]
    causes: bool,
    /// Continue with new events
    #[arg(long, short, conflicts_with_all = ["until", "incident", "incidents"])]
    follow: bool,
    /// List failovers, moves and failures, the newest first
    #[arg(long, conflicts_with = "incident")]
    incidents: bool,
    /// Show one of them with its events and a timeline. 1, the default, is the
    /// newest; NODE:NUMBER is the one that contains this event
    #[arg(long, value_name = "N", num_args = 0..=1, default_missing_value = "1")]
    incident: Option<String>,
}

impl Log {
    fn filter(&self) -> EventFilter {
        let severity = self.severity.as_deref().map(|s| match s {
            "error" => Severity::Error,
            "warning" => Severity::Warning,
            _ => Severity::Info,
        });
        EventFilter {
            kinds: Vec::new(),
            severity,
            group: self.group.clone(),
            resource: self.resource.clone(),
            network: self.network.clone(),
            node: self.node.clone(),
        }
    }

    fn in_time(&self, e: &StampedEvent) -> bool {
        self.since.is_none_or(|since| e.wall_us >= since)
            && self.until.is_none_or(|until| e.wall_us <= until)
    }
}

/// Carries out the command.
pub(crate) fn log(session: &Session, output: &mut Output, wanted: &Log) -> Result<(), Failure> {
    if wanted.follow {
        return follow(session, output, wanted);
    }
    if wanted.incidents || wanted.incident.is_some() {
        let story = source::story(&session.service())?;
        let budget = session.service().status()?.budget;
        let all = incidents(&story);
        return match &wanted.incident {
            None => list(output, &all, budget),
            Some(which) => one(session, output, &all, which, budget),
        };
    }
    let query = EventQuery { all_nodes: true, filter: wanted.filter(), ..EventQuery::default() };
    let events = session.service().events(query)?;
    let events: Vec<StampedEvent> = events.collect::<Result<_, _>>()?;
    let events: Vec<&StampedEvent> = events.iter().filter(|e| wanted.in_time(e)).collect();
    let most = wanted.last.and_then(|n| usize::try_from(n).ok()).unwrap_or(usize::MAX);
    let events = &events[events.len().saturating_sub(most)..];
    if session.json {
        return events.iter().try_for_each(|e| output.event(e));
    }
    if events.is_empty() {
        return output.text("the log of this node has no such event");
    }
    output.text(&lines(events.iter().copied(), None, wanted.causes, Screen::here()))
}

fn follow(session: &Session, output: &mut Output, wanted: &Log) -> Result<(), Failure> {
    let query = EventQuery {
        all_nodes: true,
        follow: true,
        filter: wanted.filter(),
        last: Some(wanted.last.unwrap_or(BEFORE_NEW)),
        ..EventQuery::default()
    };
    let screen = Screen::here();
    for event in session.service().events(query)? {
        let event = event?;
        if !wanted.in_time(&event) {
            continue;
        }
        if session.json {
            output.event(&event)?;
        } else {
            output.text(&lines([&event], None, wanted.causes, screen))?;
        }
    }
    Ok(())
}

/// Events as lines: the time (or the time since a moment), who said it, and what.
pub(crate) fn lines<'a>(
    events: impl IntoIterator<Item = &'a StampedEvent>,
    from_us: Option<u64>,
    causes: bool,
    screen: Screen,
) -> String {
    let joined = joined(events);
    let width = joined.iter().map(|(_, nodes)| nodes.join(" ").chars().count()).max().unwrap_or(0);
    let mut out = String::new();
    let mut day = String::new();
    for (e, nodes) in joined {
        let when = match from_us {
            Some(from) => {
                let us = e.wall_us.saturating_sub(from);
                format!("{:>+9.3} s", std::time::Duration::from_micros(us).as_secs_f64())
            }
            None => clock::time_ms(e.wall_us),
        };
        let today = clock::date(e.wall_us);
        if from_us.is_none() && today != day {
            let _ = writeln!(out, "{}", screen.paint(Tint::Faint, &format!("{today} (UTC)")));
            day = today;
        }
        let (label, tint) = match e.event.severity {
            Severity::Info => ("       ", Tint::Plain),
            Severity::Warning => ("WARNING", Tint::Warn),
            Severity::Error => ("ERROR  ", Tint::Bad),
        };
        let nodes = format!("{:width$}", clean(&nodes.join(" ")));
        let text = screen.paint(tint, &format!("{label}  {}", clean(&e.event.text)));
        let id = match e.cause {
            _ if !causes => String::new(),
            Some(cause) => format!("  ({}, because of {cause})", e.id),
            None => format!("  ({})", e.id),
        };
        // Writing to a String does not fail.
        let _ = writeln!(out, "{when}  {nodes}  {text}{}", screen.paint(Tint::Faint, &id));
    }
    out
}

fn list(
    output: &mut Output,
    all: &[Incident<'_>],
    budget: Option<BudgetStatus>,
) -> Result<(), Failure> {
    if output.is_json() {
        let mut numbered = all.iter().zip(1..);
        return numbered
            .try_for_each(|(i, number)| output.data("incident", &i.report(number, budget)));
    }
    if all.is_empty() {
        return output.text("the log of this node has no failover, move or failure");
    }
    let mut table = Table::new(&["N", "BEGAN (UTC)", "TOOK", "WANTED", "WHAT"]);
    for (i, number) in all.iter().zip(1..) {
        let began = clock::utc(i.began_us());
        let took = clock::span(i.ended_us().saturating_sub(i.began_us()));
        let planned = i.planned().map_or("", |planned| if planned { "yes" } else { "no" });
        let number = format!("{number}");
        table.row(&[&number, began.get(..19).unwrap_or(&began), &took, planned, &i.title()]);
    }
    output
        .text(&format!("{}\n'wolfpack log --incident N' shows the details of one", table.render(0)))
}

fn one(
    session: &Session,
    output: &mut Output,
    all: &[Incident<'_>],
    which: &str,
    budget: Option<BudgetStatus>,
) -> Result<(), Failure> {
    let place = match which.parse::<usize>() {
        Ok(number) => number.checked_sub(1).filter(|&place| place < all.len()),
        Err(_) => {
            let id: EventId = event_id(session, which)?;
            all.iter().position(|i| i.events.iter().any(|e| e.id == id))
        }
    };
    let Some((place, incident)) = place.and_then(|place| Some((place, all.get(place)?))) else {
        let what = format!("there is no incident {which} in the log of this node");
        return Err(Failure::new(Exit::Unknown, what, "'wolfpack log --incidents' lists them"));
    };
    if output.is_json() {
        return output.data("incident", &incident.report(place + 1, budget));
    }
    output.text(&told(incident, budget, Screen::here()))
}

/// The incident with its time budget, then its events.
fn told(incident: &Incident<'_>, budget: Option<BudgetStatus>, screen: Screen) -> String {
    let from = incident.began_us();
    let mut out = format!("{}\n", screen.paint(Tint::Strong, &clean(&incident.title())));
    let took = clock::span(incident.ended_us().saturating_sub(from));
    let wanted = match incident.planned() {
        Some(true) => "requested by an administrator",
        Some(false) => "not requested by an administrator",
        None => "the log of this node does not have its cause, or not yet",
    };
    let _ = writeln!(out, "from {}, for {took}; {wanted}\n", clock::utc(from));
    let mut table = Table::new(&["TIMELINE", "TOOK", "BUDGET"]);
    let mut row = |s: &Stage| {
        let over = s.budget_ms.is_some_and(|budget| s.took_us / 1000 > budget);
        let budget = s.budget_ms.map_or_else(String::new, |ms| format!("{ms} ms"));
        let took = format!("{} ms", s.took_us / 1000);
        let tint = if over { Tint::Warn } else { Tint::Plain };
        let budget = if over { format!("{budget}, exceeded") } else { budget };
        table.tinted(&[(s.name, Tint::Plain), (&took, tint), (&budget, tint)]);
    };
    incident.stages(budget).iter().for_each(&mut row);
    incident.until_owner(budget).iter().for_each(&mut row);
    out.push_str(&table.render_on(screen, 0));
    if incident.challenged() {
        out.push_str(
            "This node had to take the witness from another node, which the budget does not \
             include.\n",
        );
    }
    out.push('\n');
    out.push_str(&lines(incident.events.iter().copied(), Some(from), false, screen));
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::power_cut;
    use crate::story::Story;

    #[test]
    fn an_incident_is_told_from_the_last_sign_of_life_on() {
        let story = Story::new(power_cut());
        let budget = BudgetStatus { detect_ms: 1100, regroup_ms: 200, failover_ms: 2505 };
        let all = incidents(&story);
        let text = told(&all[0], Some(budget), Screen::PLAIN);
        let expected = "\
group 'web': node a is suspected
from 2026-11-20 18:23:20.000000Z, for 2.5 s; not requested by an administrator

TIMELINE                 TOOK     BUDGET
loss detected                  1000 ms  1100 ms
other nodes agree on it              300 ms   200 ms, exceeded
wait for the lease of the lost node  1110 ms  -
groups come online on the new owner                  90 ms    -
until groups could start elsewhere  2410 ms  2505 ms

   +0.500 s  b           node a is suspected
";
        let squeezed = |t: &str| t.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(squeezed(&text).starts_with(&squeezed(expected)), "{text}");
        assert!(text.ends_with("+2.500 s  b           group 'web' is online\n"), "{text}");
    }

    #[test]
    fn lines_have_times_and_causes() {
        let story = Story::new(power_cut());
        let text = lines(&story.events()[..2], None, true, Screen::PLAIN);
        let expected = "\
2026-11-20 (UTC)
18:23:20.500  b           node a is suspected  (2:1)
18:23:21.000  b           node a is unreachable  (2:2, because of 2:1)
";
        assert_eq!(text, expected);
    }
}
