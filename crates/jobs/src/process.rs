//! A script that outlives this program: an update may restart `wolfpack-jobs`, and must not kill apt.
//!
//! Its output, process group and exit status are in files. The output file stays locked while the
//! script runs.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wolfpack_host::program::PATH;

use crate::step::Trouble;

const WRAPPER: &str =
    r#"echo $$ > "$0.pid"; WOLFPACK_SCRIPT=$1 /bin/sh -ec "$1"; echo $? > "$0.status""#;
/// So much of the output's end is read.
const OUTPUT_BYTES_MAX: u64 = 64 << 10;
/// So many lines explain a failure.
const LAST_LINES: usize = 3;
/// Marks the processes of a script, also those that leave its process group.
const MARK: &str = "WOLFPACK_STEP";
/// For a script's own clean-up, and again for the end of what is killed.
const GRACE: Duration = Duration::from_secs(5);
/// A script that has not printed, computed, read or written for so long is reported, and later killed.
pub(crate) const IDLE: (Duration, Duration) = (Duration::from_mins(2), Duration::from_hours(1));
const TIME_MAX: Duration = Duration::from_hours(24);
/// Between two looks at the processes.
const LOOK: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Process {
    /// Without their extensions.
    files: PathBuf,
    /// It runs, and is killed when this is dropped.
    to_kill: bool,
    began: Instant,
    looked: Instant,
    /// The counters of its work, and since when they stand.
    work: (String, Instant),
}

/// The fields of `/proc/PID/stat` from the state on.
fn state_of(pid: i32) -> Vec<String> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    text.rsplit(')').next().unwrap_or_default().split_whitespace().map(Into::into).collect()
}

impl Process {
    pub(crate) fn new(files: PathBuf) -> Self {
        let now = Instant::now();
        Self { files, to_kill: false, began: now, looked: now, work: (String::new(), now) }
    }

    fn members(&self) -> Vec<i32> {
        // The number of a group that has ended may be that of another one by now.
        let group = self.number("pid").filter(|_| self.is_locked()).map(|pid| pid.to_string());
        let mark = format!("{MARK}={}", self.files.display());
        let is_member = |pid: &i32| {
            let state = state_of(*pid);
            let variables = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            let is_marked = variables.split(|&byte| byte == 0).any(|it| it == mark.as_bytes());
            state.first().is_some_and(|state| state != "Z")
                && (is_marked || state.get(2) == group.as_ref())
        };
        let all = fs::read_dir("/proc").into_iter().flatten().flatten();
        all.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(is_member).collect()
    }

    /// Returns when all its processes have ended, so that none writes during the undo.
    pub(crate) fn end(&mut self) {
        self.to_kill = false;
        let send = |signal| {
            // A process may just have ended.
            self.members().into_iter().for_each(|pid| _ = kill(Pid::from_raw(pid), signal));
        };
        let began = Instant::now();
        send(Signal::SIGTERM);
        while !self.members().is_empty() && began.elapsed() < 2 * GRACE {
            if began.elapsed() > GRACE {
                send(Signal::SIGKILL);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn measure_work(&mut self) {
        let of = |pid: i32| {
            let times = state_of(pid).get(11..13).map(|times| times.join(" "));
            times.unwrap_or_default()
                + &fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default()
        };
        let work: String = self.members().into_iter().map(of).collect();
        self.looked = Instant::now();
        if work != self.work.0 {
            self.work = (work, self.looked);
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.looked.duration_since(self.work.1) > IDLE.0
    }

    /// Kills a script that has exceeded a limit.
    fn enforce_limits(&mut self) -> Result<(), String> {
        if self.looked.elapsed() > LOOK {
            self.measure_work();
        }
        let excess = match () {
            () if self.looked.duration_since(self.work.1) > IDLE.1 => {
                "has done nothing for an hour"
            }
            () if self.began.elapsed() > TIME_MAX => "has not ended within a day",
            () => return Ok(()),
        };
        self.end();
        Err(format!("its script {excess}, and was killed; see {} there", self.log().display()))
    }

    fn log(&self) -> PathBuf {
        self.files.with_extension("log")
    }

    fn number(&self, extension: &str) -> Option<i32> {
        fs::read_to_string(self.files.with_extension(extension)).ok()?.trim().parse().ok()
    }

    fn is_locked(&self) -> bool {
        File::open(self.log()).is_ok_and(|log| log.try_lock().is_err())
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.log().exists()
    }

    pub(crate) fn start(
        &self,
        script: &str,
        environment: &BTreeMap<String, String>,
    ) -> Result<(), String> {
        let start = || -> io::Result<()> {
            DirBuilder::new().recursive(true).mode(0o700).create(self.files.with_file_name(""))?;
            let log = File::create(self.log())?;
            log.lock()?;
            #[expect(clippy::disallowed_methods, reason = "the script outlives this program")]
            let mut command = Command::new("/bin/sh");
            command.args(["-c", WRAPPER]).arg(&self.files).arg(script).current_dir("/");
            command.envs([("PATH", PATH), ("LC_ALL", "C.UTF-8")]).envs(environment);
            command.env(MARK, &self.files);
            command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0);
            let mut child = command.spawn()?;
            std::thread::Builder::new().spawn(move || child.wait()).map(drop)
        };
        start()
            .map_err(|e| format!("a script cannot be started with {}: {e}", self.log().display()))
    }

    /// Its output, once it has ended well.
    pub(crate) fn outcome(&mut self, may_be_killed: bool) -> Result<String, Trouble> {
        // In this order, because it may end between any two.
        let locked = self.is_locked();
        let status = self.number("status");
        let output = self.output().map_err(|e| format!("{}: {e}", self.log().display()))?;
        self.to_kill = may_be_killed && locked && status.is_none();
        let lines = output.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty());
        let lines: Vec<&str> = lines.collect();
        let last = |count: usize| lines[lines.len().saturating_sub(count)..].join("; ");
        let end = match status {
            Some(0) => return Ok(output),
            None if locked => {
                self.enforce_limits()?;
                return Err(Trouble::NotYet(last(1)));
            }
            Some(status) => format!("exit status {status}"),
            None => "killed".into(),
        };
        Err(format!("{:.600} ({end}; see {} there)", last(LAST_LINES), self.log().display()).into())
    }

    fn output(&self) -> io::Result<String> {
        let mut log = File::open(self.log())?;
        let mut bytes = Vec::new();
        log.seek(SeekFrom::Start(log.metadata()?.len().saturating_sub(OUTPUT_BYTES_MAX)))?;
        log.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.to_kill && self.is_locked() {
            self.end();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(directory: &tempfile::TempDir, script: &str, processes: usize) -> Process {
        let mut process = Process::new(directory.path().join("1-1"));
        process.start(&format!("{script} echo ready; exec sleep 600"), &BTreeMap::new()).unwrap();
        while !matches!(process.outcome(true), Err(Trouble::NotYet(line)) if line == "ready") {
            std::thread::sleep(Duration::from_millis(10));
        }
        assert_eq!(process.members().len(), processes);
        process
    }

    #[test]
    fn the_end_of_a_script_includes_a_daemon_that_ignores_the_signal() {
        let directory = tempfile::tempdir().unwrap();
        let mut process =
            started(&directory, "trap '' TERM; setsid sleep 600 > /dev/null 2>&1 &", 3);
        process.end();
        assert!(process.members().is_empty() && !process.is_locked());
    }

    #[test]
    fn a_script_that_does_nothing_is_reported_and_then_killed() {
        let directory = tempfile::tempdir().unwrap();
        let mut process = started(&directory, "", 2);
        process.measure_work();
        assert!(!process.is_idle());
        process.looked += 2 * IDLE.0;
        assert!(process.is_idle() && matches!(process.outcome(false), Err(Trouble::NotYet(_))));
        process.looked += IDLE.1;
        assert!(
            matches!(process.outcome(false), Err(Trouble::Failed(why)) if why.contains("an hour"))
        );
        assert!(process.members().is_empty());
    }
}
