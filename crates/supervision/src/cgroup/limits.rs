//! Sets limits on all processes of a resource together, and reports whether a limit is what stopped
//! them.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::fd::OwnedFd;

use super::Cgroup;

/// Limits of all processes of a resource together.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Limits {
    /// Bytes.
    pub memory: Option<u64>,
    /// Percent of one processor.
    pub(crate) cpu: Option<u32>,
    pub(crate) pids: Option<u32>,
}

/// The period over which processor time is counted, in microseconds: the kernel's default.
const CPU_PERIOD_US: u64 = 100_000;

impl Limits {
    /// Controller, file of version 2, file of version 1, value of either.
    fn settings(self) -> Vec<(&'static str, &'static str, &'static str, String, String)> {
        let mut out = Vec::new();
        if let Some(bytes) = self.memory {
            let v = bytes.to_string();
            out.push(("memory", "memory.max", "memory.limit_in_bytes", v.clone(), v));
        }
        if let Some(percent) = self.cpu {
            let quota = u64::from(percent) * CPU_PERIOD_US / 100;
            let v2 = format!("{quota} {CPU_PERIOD_US}");
            out.push(("cpu", "cpu.max", "cpu.cfs_quota_us", v2, quota.to_string()));
        }
        if let Some(count) = self.pids {
            out.push(("pids", "pids.max", "pids.max", count.to_string(), count.to_string()));
        }
        out
    }
}

impl Cgroup {
    /// Puts limits on it. Where the unified hierarchy has not the controller, version 1 may have it
    /// (hybrid systems): then its group has to be joined too; the files to join by come back.
    ///
    /// # Errors
    /// A limit that this system cannot enforce, in words: it must not be pretended.
    pub fn limit(&self, limits: Limits) -> Result<Vec<OwnedFd>, String> {
        let mut join = Vec::new();
        for (controller, v2, v1, value2, value1) in limits.settings() {
            let cannot = |e: io::Error| format!("cannot limit its {controller}: {e}");
            let file = self.path.join(v2);
            if file.exists() {
                fs::write(&file, value2).map_err(cannot)?;
                continue;
            }
            let Some(dir) = self.first_version(controller) else {
                return Err(format!(
                    "its {controller} cannot be limited: the cgroup of the guard has no {controller} \
                     controller (run the guard as its systemd unit, or remove the limit)"
                ));
            };
            fs::create_dir_all(&dir)
                .and_then(|()| fs::write(dir.join(v1), value1))
                .map_err(cannot)?;
            let procs = OpenOptions::new().write(true).open(dir.join("cgroup.procs"));
            join.push(procs.map_err(cannot)?.into());
        }
        Ok(join)
    }

    /// What the kernel has refused to its processes since it was made, in words: nothing that an exit
    /// status says.
    pub fn refusals(&self) -> Vec<String> {
        let mut out = Vec::new();
        let (reached, killed) = match self.text("memory", "memory.events") {
            Some(events) => (count(&events, "oom"), count(&events, "oom_kill")),
            // Version 1 counts how often the limit was reached, not what came of it.
            None => {
                let read = |file| self.text("memory", file).unwrap_or_default();
                let reached = read("memory.failcnt").trim().parse().unwrap_or(0);
                (reached, count(&read("memory.oom_control"), "oom_kill"))
            }
        };
        if killed > 0 {
            let why = if reached > 0 {
                "they reached memory_max"
            } else {
                "the machine ran out of memory"
            };
            out.push(format!("the kernel killed {killed} of its processes: {why}"));
        }
        let forks = self.text("pids", "pids.events").map_or(0, |events| count(&events, "max"));
        if forks > 0 {
            out.push(format!("it could not start {forks} more processes: it reached pids_max"));
        }
        out
    }

    /// A file of its own, or of its group in a hierarchy of version 1.
    fn text(&self, controller: &str, file: &str) -> Option<String> {
        let own = fs::read_to_string(self.path.join(file));
        own.or_else(|e| {
            let first = self.first_version(controller).ok_or(e)?;
            fs::read_to_string(first.join(file))
        })
        .ok()
    }
}

/// The number behind a word, in lines of `word number`.
fn count(text: &str, word: &str) -> u64 {
    let number = |line: &str| line.strip_prefix(word)?.strip_prefix(' ')?.parse().ok();
    text.lines().find_map(number).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_told_by_their_cause() {
        let dir = tempfile::tempdir().unwrap();
        let cgroup = Cgroup::at(dir.path().into());
        assert!(cgroup.refusals().is_empty());
        let memory = |text| fs::write(dir.path().join("memory.events"), text).unwrap();
        memory("low 0\nhigh 0\nmax 812\noom 0\noom_kill 0\n");
        assert!(cgroup.refusals().is_empty(), "memory that was found again is no refusal");
        memory("low 0\nhigh 0\nmax 812\noom 1\noom_kill 2\n");
        assert_eq!(
            cgroup.refusals(),
            ["the kernel killed 2 of its processes: they reached memory_max"]
        );
        memory("low 0\nhigh 0\nmax 0\noom 0\noom_kill 1\n");
        assert!(cgroup.refusals()[0].contains("machine"));
        memory("garbage");
        fs::write(dir.path().join("pids.events"), "max 31\n").unwrap();
        assert_eq!(
            cgroup.refusals(),
            ["it could not start 31 more processes: it reached pids_max"]
        );
    }
}
