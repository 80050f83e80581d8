//! `wolfpack-guests`: records what changes in the virtual machines of a node, migrates them, receives those of
//! others, and says beforehand how each could move. Guests run and fail over without the daemon.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start programs as they like"))]
#![forbid(unsafe_code)]

mod bell;
mod boot;
mod command;
mod defined;
mod evacuate;
mod fitness;
mod follow;
mod followed;
mod guest;
mod job;
mod overlays;
mod packed;
mod receive;
mod record;
mod revert;
mod send;
mod snapshots;
mod state;
mod subject;
mod tunnel;
mod virsh;
mod xml;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Parser;
use wolfpack_admin::api::{GroupStatus, Reply, Request};
use wolfpack_admin::guest::KEY;
use wolfpack_admin::programs::GUESTS;
use wolfpack_guests::files::{DAEMON, Files};
use wolfpack_guests::stored::{Stored, ask};
use wolfpack_types::config::Config;

use crate::bell::Bell;

/// Between two looks at the groups, and in a cluster without guests.
const LOOK: Duration = Duration::from_millis(500);
const IDLE: Duration = Duration::from_secs(2);
/// Without a look for so long, this program counts as hung.
const SILENCE: Duration = Duration::from_mins(1);

/// Follows and migrates the virtual machines of a Wolfpack cluster. systemd starts it where libvirt is installed.
#[derive(Parser, Debug)]
#[command(name = "wolfpack-guests", version)]
struct Args {
    /// The node's configuration, the same as wolfpackd's
    #[arg(long, value_name = "FILE", default_value = "/etc/wolfpack/wolfpack.toml")]
    config: PathBuf,
    /// The monitor gives this instead
    #[arg(long, hide = true)]
    run_dir: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<command::Command>,
}

/// The thread of each guest, by the identity of its group.
type Workers = BTreeMap<String, SyncSender<GroupStatus>>;

fn look(config: &Arc<Config>, bell: &Arc<Bell>, workers: &mut Workers) -> Result<()> {
    let run_dir = &config.run_dir;
    // What cannot be cleared now is found again.
    for files in Files::with_receipts(run_dir) {
        let _ = receive::tidy(&files, &Stored::new(run_dir, &files.id), true);
    }
    let _ = defined::sweep(run_dir);
    match ask(run_dir, &Request::TreeGet { key: KEY.into(), name: None })? {
        Reply::TreeKey(key) if !key.subkeys.is_empty() => {}
        _ => bail!("there is no guest"),
    }
    let Reply::Groups { mut groups } = ask(run_dir, &Request::GroupStatus { group: None })? else {
        bail!("there is no group")
    };
    groups.retain(|group| group.guest.is_some());
    workers.retain(|id, _| groups.iter().any(|group| group.id == *id));
    for group in groups.into_iter().filter(|group| group.unknown.is_none()) {
        let worker = workers.entry(group.id.clone()).or_insert_with(|| {
            let (worker, news) = sync_channel(0);
            let config = Arc::clone(config);
            let bell = Arc::clone(bell);
            thread::spawn(move || guest::watch(&config, &bell, &news));
            worker
        });
        // One that is busy looks for itself.
        let _ = worker.try_send(group);
    }
    Ok(())
}

fn main() -> ExitCode {
    let Err(error) = run(Args::parse()) else { return ExitCode::SUCCESS };
    eprintln!("{error:#}");
    if error.is::<boot::Unfit>() { wolfpack_guests::UNFIT.into() } else { ExitCode::FAILURE }
}

fn run(args: Args) -> Result<()> {
    let config = || wolfpack_host::load_config(&args.config);
    match (args.command, args.run_dir) {
        (Some(command), Some(run_dir)) => command.run(&run_dir),
        (Some(command), None) => command.run(&config()?.run_dir),
        (None, _) => serve(&Arc::new(config()?)),
    }
}

fn serve(config: &Arc<Config>) -> Result<()> {
    let bell = Bell::new()?;
    // A monitor takes the lock for a moment to see whether this runs.
    let files = Files::new(&config.run_dir, DAEMON);
    let _alive = loop {
        match files.lock()? {
            Some(lock) => break lock,
            None => thread::sleep(LOOK),
        }
    };
    let mut workers = Workers::new();
    loop {
        wolfpack_host::beat::promise(&config.run_dir.join(GUESTS.beat_file), SILENCE);
        thread::sleep(if look(config, &bell, &mut workers).is_ok() { LOOK } else { IDLE });
    }
}
