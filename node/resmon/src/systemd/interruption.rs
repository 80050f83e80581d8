//! What follows when a person, a package script or logrotate has systemd stop or restart the unit of a
//! resource that is online. The cluster lets them finish, and then starts the unit if they have not.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use nix::fcntl::{FcntlArg, fcntl};
use wolfpack_resource::kind::Fault;
use wolfpack_types::Instant;

use super::State;

/// For a script that stops the unit, does something, and starts it.
const GRACE: Duration = Duration::from_secs(5);
/// For a package manager, which may wait for a person.
const INSTALLATION: Duration = Duration::from_mins(30);

/// A time in which the unit is not active, because of a job that the cluster has not asked for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Interruption {
    began: Instant,
    /// When systemd was last seen at work.
    worked: Instant,
    /// A start was seen, so an inactive unit has failed at that.
    started: bool,
    pub(crate) concern: &'static str,
}

impl Interruption {
    /// Follows a unit that is not active. None: it has failed. `limit`: for one job of systemd.
    pub(crate) fn follow(
        known: Option<Self>,
        state: &State,
        now: Instant,
        limit: Duration,
    ) -> Option<Self> {
        let concern = "systemd is stopping or restarting it, at a request from outside the cluster";
        let mut this = known.unwrap_or(Self { began: now, worked: now, started: false, concern });
        if state.busy && state.sub != "auto-restart" {
            let starts = state.active == "activating";
            if starts && !this.started {
                this.began = now;
            }
            this = Self { worked: now, started: starts, concern, ..this };
            return (now.since(this.began) < limit).then_some(this);
        }
        let stopped = state.active != "activating"
            && !this.started
            && (known.is_some() || state.stop_was_asked);
        stopped.then_some(this)
    }

    /// Fails when it is the cluster's turn to start the unit.
    pub(crate) fn wait(&mut self, now: Instant) -> Result<(), Fault> {
        let idle = now.since(self.worked);
        if idle < GRACE {
            return Ok(());
        }
        if idle < INSTALLATION && packages_are_being_installed() {
            self.concern = "it is stopped while packages are installed, and starts afterwards";
            return Ok(());
        }
        Err("it was stopped from outside the cluster; 'wolfpack resource offline' keeps it stopped"
            .into())
    }
}

/// A start now might load half of the old files and half of the new ones.
fn packages_are_being_installed() -> bool {
    let dpkg =
        std::env::var_os("DPKG_ADMINDIR").map_or_else(|| "/var/lib/dpkg".into(), PathBuf::from);
    let locks = [dpkg.join("lock-frontend"), "/var/lib/rpm/.rpm.lock".into()];
    locks.iter().flat_map(File::open).any(|file| {
        // Asks for a read lock on the whole file, which is all zeros.
        let mut lock = libc::flock { l_type: 0, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
        fcntl(&file, FcntlArg::F_GETLK(&mut lock)).is_ok()
            && i32::from(lock.l_type) != libc::F_UNLCK
    })
}
