//! Cleans up the kernel state that agents and scripts have created (mounts, addresses, exports).
//! That state outlives their processes, and their own programs must undo it.
//!
//! The guard does not run those programs itself. A separate process does so once nothing else is
//! running, and removes the ledger entries that it has cleaned up.
//!
//! This is the only place that stops a virtual machine or container which an agent runs under
//! another daemon. Other nodes wait only for the lease and its margin, so agents are told to use
//! force at once.

use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;
use wolfpack_host::boottime;
use wolfpack_supervision::cgroup::Base;
use wolfpack_supervision::ledger::{Entry, Held, Ledger};
use wolfpack_supervision::log::error_once;
use wolfpack_supervision::sys;
use wolfpack_supervision::tree::{self, ProcessId};
use wolfpack_types::{Instant, ResourceId};

/// How long one attempt may take, and the pause before the next.
const ATTEMPT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(1);

/// The clearing up of one ending.
#[derive(Debug, Default)]
pub(super) struct Clearing {
    /// Until when the process under way is left alone, and when the next one may start.
    attempt: Option<(Instant, Instant)>,
    /// What the last step has returned.
    left: Vec<String>,
}

impl Clearing {
    /// What is being cleaned up, if nothing else runs below the guard and the attempt is within its time.
    pub(super) fn under_way(&self, now: Instant, childless: bool) -> Option<&[String]> {
        let is_under_way = !childless && self.attempt.is_some_and(|(until, _)| now < until);
        (is_under_way && !self.left.is_empty()).then_some(&self.left)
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
        self.left = ours.map(|entry| ledger.describe_stop(entry)).collect();
        if !self.left.is_empty() && self.attempt.is_none_or(|(_, next)| now >= next) {
            self.attempt = Some((now + ATTEMPT, now + PAUSE));
            if let Err(e) = start(ledger.dir(), cgroups) {
                error_once(format!("cannot start the clean-up: {e}"));
            }
        }
        self.left.clone()
    }
}

/// The same for the groups that end during a hold (H14). Its process runs outside the node's frozen control group.
#[derive(Debug, Default)]
pub(super) struct PartialClearing {
    /// Those that no process has been started for, or whose process has failed.
    waiting: Vec<ResourceId>,
    attempts: Vec<Attempt>,
    next_retry: Instant,
}

#[derive(Debug)]
struct Attempt {
    resources: Vec<ResourceId>,
    process: Option<ProcessId>,
    /// The guard reaps all its children alike, so success is a byte here.
    output: UnixStream,
}

/// A late stop must not hit the resource's next start.
impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(id) = self.process.filter(|&id| tree::signal(id, Signal::SIGSTOP)) {
            for process in tree::with_descendants(&tree::snapshot(), &[id.pid].into()) {
                let _ = tree::signal(process.id, Signal::SIGKILL);
            }
        }
    }
}

impl Attempt {
    fn start(ledger: &Ledger, resources: Vec<ResourceId>) -> std::io::Result<Self> {
        let (output, theirs) = UnixStream::pair()?;
        output.set_nonblocking(true)?;
        let mut command = command(ledger.dir(), None);
        let child = command
            .args(resources.iter().map(ToString::to_string))
            .stdout(OwnedFd::from(theirs))
            .spawn()?;
        Ok(Self {
            resources,
            process: tree::process(child.id().cast_signed()).map(|p| p.id),
            output,
        })
    }
}

impl PartialClearing {
    pub(super) fn add(&mut self, resources: &[ResourceId]) {
        self.waiting.extend(resources);
        self.next_retry = Instant::ZERO;
    }

    pub(super) const fn is_done(&self) -> bool {
        self.waiting.is_empty() && self.attempts.is_empty()
    }

    pub(super) fn step(&mut self, ledger: &Ledger) {
        self.attempts.retain_mut(|attempt| {
            let read = attempt.output.read(&mut [0]);
            if matches!(read, Ok(0)) {
                self.waiting.append(&mut attempt.resources);
            }
            read.is_err()
        });
        if self.waiting.is_empty() || boottime() < self.next_retry {
            return;
        }
        self.next_retry = boottime() + PAUSE;
        match Attempt::start(ledger, self.waiting.clone()) {
            Ok(attempt) => {
                self.waiting.clear();
                self.attempts.push(attempt);
            }
            Err(e) => error_once(format!("cannot start the clean-up: {e}")),
        }
    }
}

fn command(ledger: &Path, cgroup: Option<&OwnedFd>) -> Command {
    #[expect(clippy::disallowed_methods, reason = "the guard never waits for a child")]
    let mut command = Command::new("/proc/self/exe");
    command.arg0("wolfpack-resmon").arg("--clear").arg(ledger).stdin(Stdio::null());
    sys::prepare_monitor(&mut command, &[], cgroup);
    command
}

/// Starts the process. The guard reaps it with all others.
fn start(ledger: &Path, cgroups: Option<&Base>) -> std::io::Result<()> {
    let cgroup = cgroups.and_then(|base| base.sub("clearing").ok()?.procs_file().ok());
    command(ledger, cgroup.as_ref()).spawn().map(drop)
}
