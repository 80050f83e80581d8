//! Measures a resource's load from its control group. The monitor reads it at each check; the core
//! smooths it.

use std::fs;
use std::time::Duration;

use wolfpack_types::{Instant, micros};

use super::Cgroup;

/// Processor time is averaged over at least so long.
const SPAN_MIN: Duration = Duration::from_secs(1);

/// Of one start of a resource.
#[derive(Debug)]
pub enum Meter {
    Memory(Cgroup),
    /// With the microseconds that it had used at the last reading.
    Processor(Cgroup, Option<(Instant, u64)>),
}

/// The number behind a name at the start of a line.
fn field(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    lines.find_map(|mut words| (words.next()? == name).then(|| words.next()?.parse().ok())?)
}

impl Meter {
    /// By the value of the property.
    pub fn new(what: &str, cgroup: Cgroup) -> Self {
        if what == "memory" { Self::Memory(cgroup) } else { Self::Processor(cgroup, None) }
    }

    /// MiB, or percent of one processor; none where it cannot be said now.
    pub fn read(&mut self, now: Instant) -> Option<u32> {
        let load = match self {
            Self::Memory(cgroup) => memory(cgroup) >> 20,
            Self::Processor(_, Some((at, _))) if now.since(*at) < SPAN_MIN => return None,
            Self::Processor(cgroup, last) => {
                let stat = fs::read_to_string(cgroup.path.join("cpu.stat")).ok()?;
                let used = field(&stat, "usage_usec")?;
                let (at, before) = last.replace((now, used))?;
                // The group of a timer's job is a new one each time.
                used.checked_sub(before)? * 100 / micros(now.since(at))
            }
        };
        Some(u32::try_from(load).unwrap_or(u32::MAX))
    }
}

/// Bytes that the kernel cannot take back as it can cached files.
fn memory(cgroup: &Cgroup) -> u64 {
    if let Ok(stat) = fs::read_to_string(cgroup.path.join("memory.stat")) {
        return ["anon", "shmem"].iter().filter_map(|name| field(&stat, name)).sum();
    }
    // Without the controller, process by process. What they share counts once.
    let status = |pid| fs::read_to_string(format!("/proc/{pid}/status")).ok();
    let all: Vec<String> = cgroup.processes().into_iter().filter_map(status).collect();
    let each = |name| all.iter().filter_map(move |status| field(status, name));
    (each("RssAnon:").sum::<u64>() + each("RssShmem:").max().unwrap_or(0)) << 10
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_without_caches_and_processor_time_is_per_time() {
        let dir = tempfile::tempdir().unwrap();
        let meter = |what| Meter::new(what, Cgroup::at(dir.path().into()));
        let write = |file, text: &str| fs::write(dir.path().join(file), text).unwrap();
        write("memory.stat", "anon_thp 7\nanon 3145728\nfile 900000000\nshmem 1048576\n");
        assert_eq!(meter("memory").read(Instant::ZERO), Some(4));
        let mut processor = meter("processor");
        let readings = [(0, 500), (10, 900), (2000, 3_000_500), (4000, 7)].map(|(ms, used)| {
            write("cpu.stat", &format!("usage_usec {used}\nuser_usec 1\n"));
            processor.read(Instant::ZERO + Duration::from_millis(ms))
        });
        assert_eq!(readings, [None, None, Some(150), None]);
    }
}
