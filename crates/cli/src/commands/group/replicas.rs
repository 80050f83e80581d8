//! The commands for replicated databases, and what follows new settings.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args};
use wolfpack_admin::api::{Request, ResourceStatus};
use wolfpack_admin::jobs::{Order, Restore, Upgrade};
use wolfpack_admin::replica::Instruction;
use wolfpack_jobs::keeper;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;

const SETTINGS: &str = "settings";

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
    /// Do not save the present copy first, although no other copy is up to date
    #[arg(long)]
    no_way_back: bool,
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
        no_way_back: asked.no_way_back,
    };
    let order = Order::GroupRestore { group: asked.name.clone(), restore };
    crate::commands::job::start(session, output, order, asked.dry_run)
}

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("direction").required(true))]
pub(crate) struct GroupUpgrade {
    name: String,
    /// The new major version, which every node must have installed
    #[arg(long, value_name = "VERSION", group = "direction")]
    to: Option<u32>,
    /// Link the primary's files instead of copying them; the way back is then the standby's copy
    #[arg(long, conflicts_with = "back")]
    link: bool,
    /// Return to the version before the last upgrade, unless a client has written since
    #[arg(long, group = "direction")]
    back: bool,
    /// Go back even then, without those writes
    #[arg(long, conflicts_with = "to")]
    lose_writes: bool,
    /// Confirm the outage
    #[arg(long, required_unless_present = "dry_run")]
    yes: bool,
    /// Only make the checks, and show the plan
    #[arg(long)]
    dry_run: bool,
}

pub(crate) fn upgrade(
    session: &Session,
    output: &mut Output,
    asked: &GroupUpgrade,
) -> Result<(), Failure> {
    let &GroupUpgrade { to, link, back, lose_writes, dry_run, .. } = asked;
    let upgrade = Upgrade { to, link, back, lose_writes };
    crate::commands::job::start(
        session,
        output,
        Order::GroupUpgrade { group: asked.name.clone(), upgrade },
        dry_run,
    )
}

/// This is no job, so it also works during one, as when an update restarts the server's unit.
pub(crate) fn restart_here(
    session: &Session,
    output: &mut Output,
    group: &str,
) -> Result<(), Failure> {
    let node = session.service().summary()?.node;
    let reply = session.ask(&instruct(group, &node, Instruction::Restart))?;
    match keeper::await_own(&session.service(), group)? {
        Some(why) => Err(Failure::new(Exit::Failed, why, "see 'wolfpack status'")),
        None => {
            output.local(&serde_json::json!(reply), &format!("the server on {node} is restarted"))
        }
    }
}

/// Takes new settings back if a server refuses them, because the others may have accepted them.
pub(crate) fn await_settings(
    session: &Session,
    former: &ResourceStatus,
    new: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    let Some(settings) = new.get(SETTINGS) else { return Ok(()) };
    let Some(why) = keeper::refused_settings(&session.service(), former)? else { return Ok(()) };
    let set =
        [(SETTINGS.into(), former.properties.get(SETTINGS).cloned().unwrap_or_default())].into();
    let expect = [(SETTINGS.into(), settings.clone())].into();
    session.ask(&Request::ResourceSet { resource: former.name.clone(), set, expect })?;
    Err(Failure::new(Exit::Failed, why, "the former settings stay; correct the new ones"))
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
    let done = format!(
        "the copy on {node} is replaced by a full copy; 'wolfpack status' shows the progress"
    );
    session.change(output, &instruct(group, node, Instruction::Rebuild), &done)
}
