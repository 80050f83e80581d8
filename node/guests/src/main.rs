//! `wolfpack-guests`: migrates the virtual machines of a node, receives those of others, and says
//! beforehand how each could move. Guests run and fail over without it.

#![forbid(unsafe_code)]

mod fitness;
mod guest;
mod receive;
mod send;
mod tunnel;
mod virsh;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Parser;
use wolfpack_guests::files::{DAEMON, Files};
use wolfpack_guests::stored::{Stored, ask};
use wolfpack_types::api::{GroupStatus, Reply, Request};
use wolfpack_types::config::Config;
use wolfpack_types::guest::KEY;
use wolfpack_types::programs::GUESTS;

/// Between two looks at the groups, and in a cluster without guests.
const LOOK: Duration = Duration::from_millis(500);
const IDLE: Duration = Duration::from_secs(2);
/// Without a look for so long, this program counts as hung.
const SILENCE: Duration = Duration::from_mins(1);

/// Migrates the virtual machines of a Wolfpack cluster. systemd starts it where libvirt is installed.
#[derive(Parser, Debug)]
#[command(name = "wolfpack-guests", version)]
struct Args {
    /// The node's configuration, the same as wolfpackd's
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
}

/// The thread of each guest, by the identity of its group.
type Workers = BTreeMap<String, SyncSender<GroupStatus>>;

fn look(config: &Arc<Config>, workers: &mut Workers) -> Result<()> {
    let run_dir = &config.run_dir;
    for files in Files::with_receipts(run_dir) {
        // What cannot be ended now is found again.
        let _ = receive::tidy(&files, &Stored::new(run_dir, &files.id), true);
    }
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
            let ((worker, news), config) = (sync_channel(0), Arc::clone(config));
            thread::spawn(move || guest::watch(&config, &news));
            worker
        });
        // One that is busy looks for itself.
        let _ = worker.try_send(group);
    }
    Ok(())
}

fn main() -> Result<()> {
    let config = Arc::new(wolfpack_os::load_config(&Args::parse().config)?);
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
        wolfpack_os::beat::promise(&config.run_dir.join(GUESTS.beat_file), SILENCE);
        thread::sleep(if look(&config, &mut workers).is_ok() { LOOK } else { IDLE });
    }
}
