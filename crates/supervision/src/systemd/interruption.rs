//! Follows the unit of an online resource while it is not active: systemd restarts it, or a person, a
//! package script or a vendor's tool has asked for a stop or restart. The cluster lets them.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use nix::fcntl::{FcntlArg, fcntl};
use wolfpack_types::Instant;
use wolfpack_types::condition::STOPPED_ON_REQUEST;

use super::State;

/// After so long a wait for systemd's restart, the health check decides.
const RESTART_GRACE: Duration = Duration::from_secs(5);
/// A crash after a run of this length begins a new series.
const STAYS_UP: Duration = Duration::from_mins(1);
/// systemd's default `StartLimitBurst=`, which a `RestartSec=` of a few seconds defeats.
pub const CRASHES_MAX: u32 = 5;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// systemd works on a request to stop or restart.
    Stopping,
    /// systemd starts the unit, or cleans up after its process.
    Changing,
    /// systemd waits for `RestartSec=`.
    Restarting,
    Stopped,
    /// Package scripts stop a disabled unit too, but do not start it again. So the cluster does.
    AwaitsPackages,
}

#[derive(Clone, Copy, Debug)]
pub struct Interruption {
    pub stage: Stage,
    since: Instant,
    /// A stage says nothing about a later run.
    run: u64,
}

impl Interruption {
    /// None: the unit has failed. `limit`: for one stop or start.
    pub fn follow(
        known: Option<Self>,
        state: &State,
        now: Instant,
        limit: Duration,
    ) -> Option<Self> {
        let known = known.filter(|known| known.run == state.run);
        let stage = stage_of(state, known.map(|known| known.stage))?;
        let since = known.filter(|known| known.stage == stage).map_or(now, |known| known.since);
        let hangs = matches!(stage, Stage::Stopping | Stage::Changing) && now.since(since) >= limit;
        (!hangs).then_some(Self { stage, since, run: state.run })
    }

    /// For a monitor that finds the unit stopped. systemd may have forgotten why.
    pub fn found(state: &State, now: Instant) -> Option<Self> {
        let is_stopped = state.active == "inactive" && state.result == "success";
        (is_stopped || state.is_stopped() && state.stop_was_asked).then_some(Self {
            stage: Stage::Stopped,
            since: now,
            run: state.run,
        })
    }

    pub fn excuses_checks(self, now: Instant) -> bool {
        self.stage != Stage::Restarting || now.since(self.since) < RESTART_GRACE
    }

    /// Whether it is the cluster's turn to start the unit.
    pub fn is_over(self) -> bool {
        self.stage == Stage::AwaitsPackages && !packages_are_being_installed()
    }

    pub const fn concern(self) -> Option<&'static str> {
        match self.stage {
            Stage::Stopping => {
                Some("systemd is stopping or restarting it, at a request from outside the cluster")
            }
            Stage::Changing | Stage::Restarting => None,
            Stage::Stopped => Some(STOPPED_ON_REQUEST),
            Stage::AwaitsPackages => {
                Some("it is stopped while packages are installed, and starts afterwards")
            }
        }
    }
}

/// `before`: the last stage of the same run.
fn stage_of(state: &State, before: Option<Stage>) -> Option<Stage> {
    if state.work_is_stopped {
        return Some(Stage::Stopped);
    }
    if state.awaits_restart() {
        return Some(Stage::Restarting);
    }
    if state.busy && state.active == "deactivating" {
        return Some(Stage::Stopping);
    }
    if state.busy || !state.is_stopped() {
        let may_return = state.busy || state.restarts || state.stop_was_asked;
        return may_return.then_some(Stage::Changing);
    }
    let was_asked = match before {
        Some(Stage::Stopped | Stage::AwaitsPackages) => return before,
        Some(Stage::Stopping) => true,
        // A unit on which systemd has given up is failed.
        Some(Stage::Restarting) => state.active == "inactive",
        Some(Stage::Changing) | None => state.stop_was_asked,
    };
    let awaits_packages = state.file_state == "disabled" && packages_are_being_installed();
    was_asked.then_some(if awaits_packages { Stage::AwaitsPackages } else { Stage::Stopped })
}

/// The crashes in a row after which systemd has restarted a unit.
#[derive(Debug, Default)]
pub struct Crashes {
    pub count: u32,
    last_run: u64,
    up_since: Option<Instant>,
}

impl Crashes {
    /// Returns whether `state` shows a new crash.
    pub fn note(&mut self, state: &State, now: Instant) -> bool {
        if self.up_since.is_some_and(|since| now.since(since) >= STAYS_UP) {
            self.count = 0;
        }
        if state.is_active() {
            self.up_since.get_or_insert(now);
        }
        if !state.awaits_restart() || self.last_run == state.run {
            return false;
        }
        self.last_run = state.run;
        self.up_since = None;
        self.count = if state.result == "success" { 0 } else { self.count + 1 };
        self.count > 0
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    /// From `RUN ACTIVE SUB RESULT`, and `job` if the unit has one.
    fn state(line: &str) -> State {
        let words = Vec::from_iter(line.split(' '));
        State {
            run: words[0].parse().unwrap(),
            active: words[1].into(),
            sub: words[2].into(),
            result: words[3].into(),
            busy: words.contains(&"job"),
            restarts: true,
            ..State::default()
        }
    }

    #[test]
    fn only_a_stop_that_was_asked_for_lasts() {
        let stop = "1 deactivating stop-sigterm success job";
        let wait = "1 activating auto-restart exit-code";
        for (first, second, stage) in [
            (stop, "1 failed failed timeout", Some(Stage::Stopped)),
            (stop, "2 failed failed exit-code", None),
            (wait, "1 inactive dead exit-code", Some(Stage::Stopped)),
            (wait, "1 failed failed exit-code", None),
            (wait, "2 inactive dead exec-condition", None),
            ("1 deactivating stop-post signal", "1 failed failed signal", None),
        ] {
            let follow = |known, line| {
                Interruption::follow(known, &state(line), Instant::ZERO, Duration::from_secs(1))
            };
            let known = follow(None, first);
            assert!(known.is_some(), "{first}");
            assert_eq!(follow(known, second).map(|now| now.stage), stage, "{first}; {second}");
        }
    }

    #[test]
    fn a_clean_exit_or_a_long_run_ends_a_series_of_crashes() {
        let mut crashes = Crashes::default();
        for (second, line, count) in [
            (0, "1 activating auto-restart signal", 1),
            (1, "1 activating auto-restart signal", 1),
            (90, "2 activating auto-restart exit-code", 2),
            (91, "3 active running success", 2),
            (160, "4 activating auto-restart signal", 1),
            (161, "5 activating auto-restart success", 0),
        ] {
            crashes.note(&state(line), Instant::ZERO + Duration::from_secs(second));
            assert_eq!(crashes.count, count, "{line}");
        }
    }
}
