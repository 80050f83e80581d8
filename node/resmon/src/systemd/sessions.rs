//! Ends what a unit's former run has left in login sessions, before systemd starts the next run.
//!
//! `su`, `sudo -i` and `PAMName=` move a unit's work into a session, where the unit's `KillMode=` does not
//! reach it. After a crash of the main process, `Restart=` would start a second copy beside that work.
//! The unit's [permit](super::permits) runs this module as a program of its own.

use std::collections::BTreeSet;
use std::io;
use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;
use wolfpack_host::boottime;

use super::State;
use crate::tag::{self, ESCAPEE_PATIENCE, Tag};
use crate::tree::{self, ProcessId};

const LOOK: Duration = Duration::from_millis(20);

/// The command for the permit of this service. None if systemd too would let the service's processes
/// outlive a run, as with the sessions of sshd, or if each run is a job that may leave a daemon behind.
pub(crate) fn command(service: &State) -> io::Result<Option<Vec<String>>> {
    let ends_all = service.kills_its_cgroup && !service.is_oneshot;
    let Some(Tag(slack)) = Tag::of_unit(service.slack).filter(|_| ends_all) else {
        return Ok(None);
    };
    let program = std::env::current_exe()?.display().to_string();
    // The kernel appends this word when an upgrade has replaced the file.
    let program = program.trim_end_matches(" (deleted)");
    Ok(Some(vec![program.into(), "--end-sessions".into(), slack.to_string()]))
}

/// Ends the processes in login sessions that have this timer slack, and returns when they are gone.
/// The unit's `TimeoutStartSec=` limits the wait.
pub fn end_sessions(slack: u64) {
    let Some(tag) = Tag::of_unit(slack) else { return };
    let kill_at = boottime() + ESCAPEE_PATIENCE;
    let mut known = BTreeSet::new();
    loop {
        for process in in_sessions(tag) {
            if known.insert(process) {
                // The process may have ended.
                let _ = tree::signal(process, Signal::SIGTERM);
            }
        }
        if known.is_empty() {
            return;
        }
        // Only the next search may end the loop: these processes may fork before they exit.
        known.retain(|&process| tree::runs(process));
        if boottime() >= kill_at {
            for &process in &known {
                let _ = tree::signal(process, Signal::SIGKILL);
            }
        }
        thread::sleep(LOOK);
    }
}

/// Other scopes are left alone: a program asks for one in order to outlive its unit.
fn in_sessions(tag: Tag) -> Vec<ProcessId> {
    let mut escapees = tag::escapees(&[(tag, ())].into());
    escapees.retain(|escapee| escapee.cgroup.name().starts_with("session-"));
    if escapees.is_empty() {
        return Vec::new();
    }
    let roots = escapees.iter().map(|escapee| escapee.pid).collect();
    tree::with_descendants(&tree::snapshot(), &roots).iter().map(|process| process.id).collect()
}
