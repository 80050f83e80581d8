//! Cleans up the kernel state that agents and scripts have created (mounts, addresses, exports).
//! That state outlives their processes, and their own programs must undo it.
//!
//! The guard does not run those programs itself. A separate process does so once nothing else is
//! running, and removes the ledger entries that it has cleaned up.
//!
//! This is the only place that stops a virtual machine or container which an agent runs under
//! another daemon. Other nodes wait only for the lease and its margin, so agents are told to use
//! force at once.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use wolfpack_types::Instant;

use crate::cgroup::Base;
use crate::kinds;
use crate::ledger::{Entry, Held, Ledger, LedgerError};
use crate::sys;

/// How long one attempt may take, and the pause before the next.
const ATTEMPT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(1);

/// The clearing up of one ending.
#[derive(Debug, Default)]
pub(super) struct Clearing {
    /// Until when the process under way is left alone, and when the next one may start.
    attempt: Option<(Instant, Instant)>,
}

impl Clearing {
    /// Whether what runs below the guard is only what clears up, within its time.
    pub(super) fn under_way(&self, now: Instant, childless: bool) -> bool {
        !childless && self.attempt.is_some_and(|(until, _)| now < until)
    }

    /// To be called when no process is left: what is still to be cleared up, in words.
    pub(super) fn step(
        &mut self,
        now: Instant,
        entries: &[Entry],
        ledger: &Ledger,
        cgroups: Option<&Base>,
    ) -> Vec<String> {
        let ours = entries.iter().filter(|e| e.of_this_boot());
        let ours = ours.filter(|e| matches!(e.what, Held::Program { .. }));
        let left: Vec<String> = ours.map(|e| format!("the remains of '{}'", e.name)).collect();
        if !left.is_empty() && self.attempt.is_none_or(|(_, next)| now >= next) {
            self.attempt = Some((now + ATTEMPT, now + PAUSE));
            if let Err(e) = start(ledger.dir(), cgroups) {
                tracing::error!("cannot start the clean-up: {e}");
            }
        }
        left
    }
}

/// Starts the process. The guard reaps it with all others.
fn start(ledger: &Path, cgroups: Option<&Base>) -> std::io::Result<()> {
    let cgroup = cgroups.and_then(|base| base.sub("clearing").ok()?.procs_file().ok());
    let mut command = Command::new("/proc/self/exe");
    command.arg0("wolfpack-resmon").arg("--clear").arg(ledger).stdin(Stdio::null());
    sys::prepare_monitor(&mut command, &[], cgroup.as_ref());
    command.spawn().map(drop)
}

/// Carries it out: the part of the process.
///
/// # Errors
/// The ledger cannot be read.
pub fn clear(ledger: &Path) -> Result<(), LedgerError> {
    let ledger = Ledger::at(ledger);
    let (entries, _) = ledger.all()?;
    let ours = entries.iter().filter(|e| matches!(e.what, Held::Program { .. }));
    thread::scope(|scope| {
        for entry in ours {
            scope.spawn(|| match kinds::clearer_of(entry).terminate() {
                Ok(()) => {
                    if let Err(e) = ledger.remove(entry.resource) {
                        tracing::error!("{e}");
                    }
                }
                Err(fault) => {
                    tracing::error!(resource = entry.name, "it is not cleaned up: {fault}");
                }
            });
        }
    });
    Ok(())
}
