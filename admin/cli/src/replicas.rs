//! The commands for replicated databases: `group rebuild`, `group restore`, and what precedes a move.

use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use wolfpack_types::api::{GroupStatus, Reply, Request};
use wolfpack_types::jobs::{Order, Restore};
use wolfpack_types::objects::GroupState;
use wolfpack_types::replica::{Instruction, Role};

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;

/// A standby is good only after a checkpoint of the primary.
const SWITCH: Duration = Duration::from_mins(2);

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("how").required(true))]
pub(crate) struct GroupRestore {
    name: String,
    /// Restore with pgBackRest, from this stanza
    #[arg(long, group = "how")]
    stanza: Option<String>,
    /// Recover up to this time, such as '2026-03-01 10:00:00+01'; default: the end of the archive
    #[arg(long, conflicts_with = "command")]
    time: Option<String>,
    /// A shell command that fills $WOLFPACK_DATA instead; it runs as the server's user
    #[arg(long, group = "how")]
    command: Option<String>,
    /// Where the backup is restored; default: the primary's node
    #[arg(long)]
    node: Option<String>,
    /// Confirm the outage, and that clients lose all later commits
    #[arg(long, required_unless_present = "dry_run")]
    yes: bool,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
}

pub(crate) fn restore(
    session: &Session,
    output: &mut Output,
    asked: &GroupRestore,
) -> Result<(), Failure> {
    let restore = Restore {
        node: asked.node.clone(),
        stanza: asked.stanza.clone(),
        time: asked.time.clone(),
        command: asked.command.as_deref().map(Into::into),
    };
    let order = Order::GroupRestore { group: asked.name.clone(), restore };
    crate::job::start(session, output, order, asked.dry_run)
}

fn instruct(group: &str, node: &str, instruction: Instruction) -> Request {
    Request::GroupInstruct { group: group.into(), node: node.into(), instruction }
}

pub(crate) fn rebuild(
    session: &Session,
    output: &mut Output,
    group: &str,
    node: &str,
) -> Result<(), Failure> {
    let done =
        format!("the copy on {node} is replaced by a clone; 'wolfpack status' shows the progress");
    session.change(output, &instruct(group, node, Instruction::Rebuild), &done)
}

fn status(session: &Session, name: &str) -> Result<Option<GroupStatus>, Failure> {
    Ok(match session.ask(&Request::GroupStatus { group: Some(name.into()) })? {
        Reply::Groups { mut groups } => groups.pop(),
        _ => None,
    })
}

/// Whether the node has a standby that follows, while commits wait for another one.
fn is_further_standby(session: &Session, servers: &str, node: &str) -> Result<bool, Failure> {
    let all = status(session, servers)?.map(|g| g.instances).unwrap_or_default();
    let standbys = all.iter().filter(|i| i.state == GroupState::Online);
    let standbys =
        standbys.filter_map(|i| Some((&i.node, i.replica.filter(|r| r.role == Role::Standby)?)));
    let (own, others): (Vec<_>, Vec<_>) = standbys.partition(|(on, _)| *on == node);
    Ok(own.iter().any(|(_, r)| !r.good) && others.iter().any(|(_, r)| r.good))
}

/// Makes the target of a move the synchronous standby. Where that is refused, the move says why.
pub(crate) fn prepare_move(
    session: &Session,
    output: &mut Output,
    group: &str,
    to: &str,
) -> Result<(), Failure> {
    let Ok(Some(moved)) = status(session, group) else { return Ok(()) };
    for servers in &moved.needs {
        if !is_further_standby(session, servers, to)?
            || session.ask(&instruct(servers, to, Instruction::Synchronous)).is_err()
        {
            continue;
        }
        output.progress(&format!("commits first wait for the standby on {to}"));
        let is_good = |g: GroupStatus| {
            g.instances.iter().any(|i| i.node == to && i.replica.is_some_and(|r| r.good))
        };
        let began = Instant::now();
        while !status(session, servers)?.is_some_and(is_good) {
            if began.elapsed() > SWITCH {
                let what = format!("the standby on {to} has not caught up, so nothing was moved");
                return Err(Failure::new(Exit::Failed, what, "see 'wolfpack status'"));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(())
}
