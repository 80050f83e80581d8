//! `wolfpack drill`: shows the plan of a drill, asks, and orders the job.

use clap::{ArgGroup, Args};
use serde_json::json;
use wolfpack_admin::drill::{LIMIT_S_MAX, NewDrill};
use wolfpack_admin::jobs::Order;
use wolfpack_jobs::drill::schedule;

use crate::clock;
use crate::exit::{Exit, Failure};
use crate::flags::seconds;
use crate::output::Output;
use crate::output::table::Table;
use crate::session::Session;

const EXAMPLES: &str = "\
Examples:
  wolfpack drill web                                 move 'web' to each other node, and back
  wolfpack drill --node-fails a                      cut node a off, as a power cut would
  wolfpack drill web --schedule 'Sun 02:00-04:00'    repeat it every week
  wolfpack drill web --schedule off";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, group = ArgGroup::new("subject").required(true))]
pub(crate) struct Drill {
    /// Move this group to each other possible owner, ask it as a client, and bring it back
    #[arg(group = "subject")]
    group: Option<String>,
    /// Cut this node off from all networks, so that the others take over; it returns by itself
    #[arg(long, value_name = "NODE", group = "subject")]
    node_fails: Option<String>,
    /// List the scheduled drills
    #[arg(long, group = "subject", conflicts_with_all = ["limit", "schedule", "crash_safe"])]
    list: bool,
    /// The longest outage of one attempt, which turns back after half of it; default: 30s, or more
    /// for a group that starts slowly
    #[arg(long, value_name = "TIME", value_parser = |text: &str| seconds(text, LIMIT_S_MAX))]
    limit: Option<u64>,
    /// Confirm that the node's groups with a disk or guest acknowledge only what they have flushed
    #[arg(long, conflicts_with = "group")]
    crash_safe: bool,
    /// Run it once in each such window instead of now, such as 'Sun 02:00-04:00'; 'off' ends that
    #[arg(long, value_name = "WINDOW")]
    schedule: Option<String>,
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
    /// Only show the plan and the expected outage
    #[arg(long)]
    dry_run: bool,
}

pub(crate) fn run(session: &Session, output: &mut Output, asked: &Drill) -> Result<(), Failure> {
    if asked.list {
        return list(session, output);
    }
    let order = Order::Drill(NewDrill {
        group: asked.group.clone(),
        node_fails: asked.node_fails.clone(),
        limit_s: asked.limit,
        crash_safe: asked.crash_safe,
        schedule: asked.schedule.clone(),
    });
    let ends_schedule = asked.schedule.as_deref().is_some_and(schedule::is_off);
    if asked.yes || asked.dry_run || ends_schedule {
        return crate::commands::job::start(session, output, order, asked.dry_run);
    }
    let unconfirmed = Failure::new(
        Exit::Usage,
        "a drill interrupts its groups",
        "to continue, repeat it with --yes",
    );
    if session.json {
        return Err(unconfirmed);
    }
    crate::commands::job::start(session, output, order.clone(), true)?;
    let question = if asked.schedule.is_some() { "Schedule it?" } else { "Begin the drill?" };
    if !crate::setup::wanted(question) {
        return Err(unconfirmed);
    }
    crate::commands::job::start(session, output, order, false)
}

fn list(session: &Session, output: &mut Output) -> Result<(), Failure> {
    let all = schedule::list(&session.service())?;
    let mut table = Table::new(&["DRILL", "WINDOW", "LAST BEGUN"]);
    for scheduled in &all {
        let last = scheduled.ordered_s.map(|s| clock::at(s * clock::SECOND, clock::now_us()));
        table.row(&[
            &scheduled.drill.subject(),
            &scheduled.window,
            last.as_deref().unwrap_or("never"),
        ]);
    }
    let text = if all.is_empty() { "no drill is scheduled".into() } else { table.render(0) };
    output.local(&json!({ "reply": "drills", "drills": all }), &text)
}
