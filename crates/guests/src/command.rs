//! The commands of `wolfpack-guests`: three for people, and those of the monitor, of jobs and of systemd.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Subcommand;
use wolfpack_client::ClientError;

use crate::guest::LOOK;
use crate::subject::Subject;
use crate::{defined, evacuate, job, revert};

/// For a regroup.
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Print the definition with which a guest would boot, with its passwords
    Definition { group: String },
    /// Say which images have the newest data of a guest that is not running
    Choose {
        group: String,
        /// Such as vda=/srv/images/erp.qcow2. The other disks keep their recorded images
        #[arg(value_name = "TARGET=FILE")]
        images: Vec<String>,
    },
    /// Take a guest that runs on this node back to a snapshot; all that it has written since is lost
    Revert { group: String, snapshot: String },
    #[command(hide = true)]
    PrepareBoot { resource: String },
    #[command(hide = true)]
    PrepareRestore { resource: String },
    #[command(hide = true)]
    Record { resource: String },
    #[command(hide = true)]
    Evacuate,
    #[command(hide = true)]
    Job { task: job::Task },
}

impl Command {
    pub(crate) fn run(&self, run_dir: &Path) -> Result<()> {
        let find = |word: &str| {
            Subject::find(run_dir, word)?
                .with_context(|| format!("no group '{word}' has a guest; see 'wolfpack status'"))
        };
        let with_retries = |resource: &str, work: fn(&Subject) -> Result<()>| {
            let began = Instant::now();
            loop {
                match find(resource).and_then(|subject| work(&subject)) {
                    Err(e) if e.is::<ClientError>() && began.elapsed() < TIMEOUT => {
                        std::thread::sleep(LOOK)
                    }
                    outcome => return outcome,
                }
            }
        };
        if matches!(self, Self::PrepareBoot { .. } | Self::Job { .. }) {
            // A guest that was just deleted may have had the same name. Any other is no reason to fail.
            let _ = defined::sweep(run_dir);
        }
        match self {
            Self::Definition { group } => {
                println!("{}", find(group)?.next_boot()?.0.for_people().trim())
            }
            Self::Choose { group, images } => {
                find(group)?.choose(images)?;
                println!("The choice is recorded; now run 'wolfpack group start {group}'.");
            }
            Self::PrepareBoot { resource } => with_retries(resource, Subject::prepare_boot)?,
            Self::PrepareRestore { resource } => with_retries(resource, Subject::prepare_restore)?,
            Self::Record { resource } => with_retries(resource, |subject| {
                subject.record_state().and_then(|()| subject.record_definition(false)).map(drop)
            })?,
            Self::Revert { group, snapshot } => revert::run(&find(group)?, snapshot)?,
            Self::Evacuate => evacuate::run(run_dir)?,
            Self::Job { task } => task.run(run_dir)?,
        }
        Ok(())
    }
}
