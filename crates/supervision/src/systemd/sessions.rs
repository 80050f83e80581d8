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
use wolfpack_resource::kind::Fault;

use super::State;
use crate::tag::{self, ESCAPEE_TIMEOUT, Tag};
use crate::tree::{self, ProcessId};

const LOOK: Duration = Duration::from_millis(20);

/// The command for the permit of this service. None if systemd too would let the service's processes
/// outlive a run, as with the sessions of sshd, or if each run is a job that may leave a daemon behind.
pub fn command(service: &State) -> io::Result<Option<Vec<String>>> {
    let ends_all = service.kills_its_cgroup && !service.is_oneshot;
    let Some(Tag(slack)) = Tag::of_unit(service.slack) else {
        return Ok(None);
    };
    if !ends_all {
        return Ok(None);
    }
    let program = std::env::current_exe()?.display().to_string();
    // The kernel appends this word when an upgrade has replaced the file.
    let program = program.trim_end_matches(" (deleted)");
    Ok(Some(vec![program.into(), "--end-sessions".into(), slack.to_string()]))
}

/// Ends the processes in login sessions that have this timer slack, and returns when they are gone.
/// The unit's `TimeoutStartSec=` limits the wait.
///
/// # Errors
/// The slack is no unit's tag, or the process table cannot be read.
pub fn end_sessions(slack: u64) -> Result<(), Fault> {
    let tag = Tag::of_unit(slack).ok_or_else(|| Fault(format!("{slack} is no unit's tag")))?;
    end_all(|| in_sessions(tag), ESCAPEE_TIMEOUT)
}

/// Sends SIGTERM to each process that `search` finds, and SIGKILL after `timeout`.
fn end_all(
    search: impl Fn() -> Result<Vec<ProcessId>, Fault>,
    timeout: Duration,
) -> Result<(), Fault> {
    let kill_at = boottime() + timeout;
    let mut known = BTreeSet::new();
    loop {
        for process in search()? {
            if known.insert(process) {
                // The process may have ended.
                let _ = tree::signal(process, Signal::SIGTERM);
            }
        }
        if known.is_empty() {
            return Ok(());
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
fn in_sessions(tag: Tag) -> Result<Vec<ProcessId>, Fault> {
    if !tree::can_look() {
        return Err("cannot read /proc, so the unit's former run may still be at work".into());
    }
    let mut escapees = tag::escapees(&[(tag, ())].into());
    escapees.retain(|escapee| escapee.cgroup.is_login_session());
    if escapees.is_empty() {
        return Ok(Vec::new());
    }
    let roots = escapees.iter().map(|escapee| escapee.pid).collect();
    Ok(tree::with_descendants(&tree::snapshot(), &roots).iter().map(|process| process.id).collect())
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Command, Stdio};

    use super::*;

    fn signal_that_ends(trap: &str, timeout: Duration) -> Option<i32> {
        let script = format!("{trap}; echo; exec sleep 600");
        let mut child =
            Command::new("sh").args(["-c", &script]).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let process = tree::process(child.id().try_into().unwrap()).unwrap().id;
        let search = || Ok([process].into_iter().filter(|&id| tree::runs(id)).collect());
        end_all(search, timeout).unwrap();
        assert!(!tree::runs(process));
        child.wait().unwrap().signal()
    }

    #[test]
    fn only_a_process_that_ignores_sigterm_is_killed() {
        assert_eq!(signal_that_ends("true", Duration::from_mins(10)), Some(libc::SIGTERM));
        assert_eq!(signal_that_ends("trap '' TERM", LOOK), Some(libc::SIGKILL));
    }

    #[test]
    fn a_search_that_fails_is_no_proof_of_an_end() {
        end_all(|| Err("unreadable".into()), LOOK).unwrap_err();
    }
}
