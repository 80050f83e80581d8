//! `wolfpack job`, and how other commands order a job and follow it. `wolfpack-jobs` on the nodes does
//! the work, so the job goes on without this command.

use std::time::{Duration, Instant};

use clap::Subcommand;
use serde_json::json;
use wolfpack_admin::api::{Reply, Request};
use wolfpack_admin::jobs::{NewJob, Order, Removal};
use wolfpack_jobs::stored::{Jobs, Record};

use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::{Table, clean};
use crate::session::Session;

/// Between two looks: a tenth of the time so far, within these bounds.
const PACE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// A node whose `wolfpack-jobs` runs has begun a job by then.
const BEGINNING: Duration = Duration::from_secs(40);
/// An update may restart the service that is asked.
const ABSENCE: Duration = Duration::from_mins(5);

#[derive(Subcommand, Debug)]
pub(crate) enum Job {
    /// List the recent jobs
    List,
    /// Show the steps of a job, and follow it to its end
    Show {
        /// Default: the newest
        number: Option<u64>,
    },
    /// Have the job that is under way stop, and undo what it can; an installation is not interrupted
    Cancel,
}

/// Carries out the command.
pub(crate) fn run(session: &Session, output: &mut Output, command: &Job) -> Result<(), Failure> {
    let jobs = Jobs::read(&session.service())?;
    match command {
        Job::List => list(session, output, &jobs.numbers),
        Job::Show { number } => {
            let mut known = jobs.numbers.into_iter().chain(jobs.current.map(|(number, _)| number));
            let found = known.rfind(|known| number.is_none_or(|wanted| wanted == *known));
            let unknown =
                || Failure::new(Exit::Unknown, "there is no such job", "see 'wolfpack job list'");
            follow(session, output, found.ok_or_else(unknown)?, false)
        }
        Job::Cancel => session.change(
            output,
            &Request::JobCancel,
            "the job stops; 'wolfpack job show' follows it",
        ),
    }
}

/// Orders a job, and follows it.
pub(crate) fn start(
    session: &Session,
    output: &mut Output,
    order: Order,
    plan_only: bool,
) -> Result<(), Failure> {
    let node = session.service().summary()?.node;
    let lasts =
        !matches!(order, Order::RoleCheck { .. } | Order::RoleRemove(Removal { to: None, .. }));
    let Reply::Done { seq } = session.ask(&Request::JobStart(NewJob { node, plan_only, order }))?
    else {
        return Err(Failure::new(Exit::Internal, "the service has not named the job", ""));
    };
    follow(session, output, seq, lasts)
}

/// Carries a job out, or only its checks, and prints nothing.
pub(crate) fn silently(session: &Session, order: Order, plan_only: bool) -> Result<(), Failure> {
    Output::new(true).as_part(|silent| start(session, silent, order, plan_only))
}

fn list(session: &Session, output: &mut Output, numbers: &[u64]) -> Result<(), Failure> {
    let mut table = Table::new(&["JOB", "BEGAN", "STATE", "COMMAND"]);
    let mut all = Vec::new();
    for &number in numbers {
        let Some(record) = Record::read(&session.service(), number)? else { continue };
        table.row(&[
            &number.to_string(),
            &clock::utc(record.job.began_us),
            record.job.state(),
            &record.status().title,
        ]);
        all.push(record.status());
    }
    let text = if all.is_empty() { "there has been no job".into() } else { table.render(0) };
    output.local(&json!({ "reply": "jobs", "jobs": all }), &text)
}

/// `lasts`: once the job changes something, the user is reminded that Ctrl-C does not stop it.
fn follow(
    session: &Session,
    output: &mut Output,
    number: u64,
    mut lasts: bool,
) -> Result<(), Failure> {
    let began = Instant::now();
    let mut seen = Instant::now();
    let mut printed = 0;
    let mut progress = String::new();
    loop {
        match Record::read(&session.service(), number).map_err(Failure::from) {
            Ok(Some(record)) => {
                if record.job.is_under_way() && std::mem::take(&mut lasts) {
                    output.progress(&format!(
                        "Job {number} goes on without this terminal: see 'wolfpack job show' and 'job cancel'."
                    ));
                }
                if !output.is_json() {
                    record.job.lines.iter().skip(printed).try_for_each(|line| output.text(line))?;
                }
                if record.job.is_over() {
                    return end(output, &record);
                }
                if !record.progress.is_empty() && record.progress != progress {
                    output.progress(&format!("   {}", clean(&record.progress)));
                }
                (seen, printed, progress) =
                    (Instant::now(), printed.max(record.job.lines.len()), record.progress);
            }
            Ok(None) if seen.elapsed() >= BEGINNING => return withdraw(session, number),
            Ok(None) => {}
            Err(e)
                if matches!(e.exit, Exit::NotRunning | Exit::Busy | Exit::NoQuorum)
                    && seen.elapsed() < ABSENCE => {}
            Err(e) => return Err(e),
        }
        std::thread::sleep((began.elapsed() / 10).clamp(PACE.0, PACE.1));
    }
}

fn end(output: &mut Output, record: &Record) -> Result<(), Failure> {
    if output.is_json() {
        output.data("job", &record.status())?;
    }
    record.job.failure.as_ref().map_or(Ok(()), |why| {
        Err(Failure::new(Exit::Failed, why.lines().map(clean).collect::<Vec<_>>().join("\n  "), ""))
    })
}

/// Otherwise the job would begin by surprise, whenever that program is started.
fn withdraw(session: &Session, number: u64) -> Result<(), Failure> {
    let Some((_, asked)) = Jobs::read(&session.service())?.current.filter(|(n, _)| *n == number)
    else {
        return Err(Failure::new(Exit::Failed, "the job was cancelled", ""));
    };
    session.ask(&Request::JobCancel)?;
    let what = format!("node '{}' has not begun the job, so it is withdrawn", asked.node);
    Err(Failure::new(Exit::Failed, what, "see 'systemctl status wolfpack-jobs' there"))
}
