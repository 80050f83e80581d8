//! `wolfpack-notify`: sends incidents and problems to webhooks, mail addresses and programs.
//!
//! It runs on every node as an ordinary client of the service, which never waits for it. One node
//! composes the messages into a [ledger](ledger) in the cluster database, so another can go on where
//! that one stopped. Without receivers it only waits.

#![forbid(unsafe_code)]

mod agent;
mod attempt;
mod composer;
mod courier;
#[cfg(test)]
#[path = "../../insight/src/fixtures.rs"]
#[expect(dead_code, reason = "these tests need no rehearsals")]
mod fixtures;
mod formats;
mod ledger;
mod message;
mod migrate;
mod own_file;
mod stored;
mod transport;

use std::path::PathBuf;

use clap::Parser;

/// Sends the cluster's notifications ('wolfpack notify add').
#[derive(Parser, Debug)]
#[command(name = "wolfpack-notify", version)]
struct Args {
    /// Socket of the service on this node
    #[arg(long, value_name = "PATH", env = "WOLFPACK_SOCKET", default_value = wolfpack_client::DEFAULT_SOCKET)]
    socket: PathBuf,
    /// File that keeps this node's own open problems over a restart
    #[arg(long, value_name = "PATH")]
    state: Option<PathBuf>,
    /// Send the one notification on standard input, without root
    #[arg(long, hide = true)]
    send: bool,
}

fn main() {
    let args = Args::parse();
    if !args.send {
        agent::run(&args.socket, args.state.as_deref());
    }
    let mut outcome = transport::send_input();
    if let Ok(Some(why)) | Err(attempt::Failure { why, .. }) = &mut outcome {
        *why = format!("{:.300}", wolfpack_insight::clean(why));
    }
    print!("{}", wolfpack_types::record::encode(&outcome));
}
