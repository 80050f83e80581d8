//! `wolfpack-replica`: the keeper of one instance of a replicated server or promotable agent. A resource
//! monitor starts it, and the guard holds or kills it together with the server.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start programs as they like"))]
#![forbid(unsafe_code)]

mod agent;
mod cluster;
mod copy;
mod driver;
mod engine;
mod inbox;
mod links;
mod process;
mod transfer;
mod unit;

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result};
use wolfpack_replica::control::{self, Ask, Kept, SETUP_VARIABLE, Setup};

use crate::cluster::Cluster;
use crate::inbox::Inbox;

fn run() -> Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (program, arguments) = arguments.split_first().context("the program has no name")?;
    let tool = agent::tools::NAMES.into_iter().find(|tool| Path::new(program).ends_with(tool));
    if let ["--hold", socket] = arguments {
        // A process, so that a promotion is held, inherited and killed like any application.
        let _connection =
            control::ask(Path::new(socket), Ask::Hold).context("its keeper does not answer")?;
        loop {
            std::thread::park();
        }
    }
    let setup = std::env::var(SETUP_VARIABLE)
        .ok()
        .context("only the cluster starts this program; see wolfpack-replica(8)")?;
    let setup: Setup = serde_json::from_str(&setup)?;
    if let Some(tool) = tool {
        return agent::tools::run(&setup, tool, arguments);
    }
    let inbox = Inbox::listen(&setup)?;
    let cluster = Cluster::watching(&setup, &inbox);
    match &setup.kept {
        Kept::Server(properties) => driver::run(&setup, properties, cluster, &inbox)?,
        Kept::Agent(agent) => agent::run(&setup, agent, cluster, &inbox)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn main() -> ExitCode {
    run().unwrap_or_else(|e| {
        // One write: the server shares this stream, and its lines would come between the parts.
        let line = format!("{}{e:#}\n", control::FAILURE_PREFIX);
        eprint!("{line}");
        ExitCode::FAILURE
    })
}
