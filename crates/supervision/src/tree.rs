//! The process tree from `/proc`: finds descendants and processes that carry a mark, and kills
//! exactly the intended process.
//!
//! Process ids are reused, so a process is always identified by id *and* start time.

use std::collections::BTreeSet;
use std::fs;
use std::os::fd::AsFd;

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use crate::sys;

/// One process, for as long as this boot lasts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ProcessId {
    pub pid: i32,
    /// Clock ticks since boot (field 22 of /proc/PID/stat).
    pub start: u64,
}

/// What /proc/PID/stat says of a process.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Process {
    pub id: ProcessId,
    pub name: String,
    pub parent: i32,
    pub group: i32,
    pub session: i32,
    /// Ended with all its threads, not yet reaped.
    pub(crate) zombie: bool,
    /// In an uninterruptible sleep, or a thread of it is though the first has ended: SIGKILL waits.
    pub(crate) blocked: bool,
}

/// Reads one line of /proc/PID/stat (proc(5)). The name may contain anything, parentheses too.
#[must_use]
pub(crate) fn parse_stat(text: &str) -> Option<Process> {
    let open = text.find('(')?;
    let close = text.rfind(')')?;
    let pid = text[..open].trim().parse().ok()?;
    let name = text.get(open + 1..close)?.to_owned();
    let rest: Vec<&str> = text.get(close + 1..)?.split_ascii_whitespace().collect();
    let ended = matches!(*rest.first()?, "Z" | "X" | "x");
    // A process whose first thread has ended shows that one's state, while others may still be in the
    // middle of a write.
    let threads: u32 = rest.get(17)?.parse().ok()?;
    Some(Process {
        id: ProcessId { pid, start: rest.get(19)?.parse().ok()? },
        name,
        parent: rest.get(1)?.parse().ok()?,
        group: rest.get(2)?.parse().ok()?,
        session: rest.get(3)?.parse().ok()?,
        zombie: ended && threads <= 1,
        blocked: rest.first() == Some(&"D") || (ended && threads > 1),
    })
}

/// One process now.
#[must_use]
pub fn process(pid: i32) -> Option<Process> {
    // A name need not be UTF-8.
    let bytes = fs::read(format!("/proc/{pid}/stat")).ok()?;
    parse_stat(&String::from_utf8_lossy(&bytes))
}

/// This process itself.
#[must_use]
pub fn own_id() -> ProcessId {
    let pid = i32::try_from(std::process::id()).unwrap_or(0);
    // Without /proc no process can be told from another; start 0 is nobody's.
    process(pid).map_or(ProcessId { pid, start: 0 }, |p| p.id)
}

/// Whether exactly this process runs (a zombie does not).
#[must_use]
pub fn runs(id: ProcessId) -> bool {
    process(id.pid).is_some_and(|p| p.id == id && !p.zombie)
}

/// Whether the process table can be read at all.
#[must_use]
pub(crate) fn can_look() -> bool {
    fs::read_dir("/proc").is_ok()
}

/// All processes now. One that ends meanwhile may be missing; one that is born may be too: whoever
/// ends processes looks again until nothing is found.
#[must_use]
pub fn snapshot() -> Vec<Process> {
    pids().filter_map(process).collect()
}

pub(crate) fn pids() -> impl Iterator<Item = i32> {
    let all = fs::read_dir("/proc").into_iter().flatten().flatten();
    all.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The children of this process's first thread, to which orphans are given too. What other threads have
/// started (`nft`, for the address filter) is theirs.
#[must_use]
pub fn own_children(all: &[Process]) -> Vec<i32> {
    let own = own_id().pid;
    match fs::read_to_string(format!("/proc/self/task/{own}/children")) {
        Ok(text) => text.split_ascii_whitespace().filter_map(|pid| pid.parse().ok()).collect(),
        // A kernel without CONFIG_PROC_CHILDREN: better one too many than one too few.
        Err(_) => all.iter().filter(|p| p.parent == own).map(|p| p.id.pid).collect(),
    }
}

/// The living processes among `roots` and everything below them, also below zombies.
#[must_use]
pub fn with_descendants<'a>(all: &'a [Process], roots: &BTreeSet<i32>) -> Vec<&'a Process> {
    let mut inside = roots.clone();
    loop {
        let born = |p: &&Process| inside.contains(&p.parent) && !inside.contains(&p.id.pid);
        let more: Vec<i32> = all.iter().filter(born).map(|p| p.id.pid).collect();
        if more.is_empty() {
            break;
        }
        inside.extend(more);
    }
    all.iter().filter(|p| inside.contains(&p.id.pid) && !p.zombie).collect()
}

/// Whether the process was started with `mark` ("NAME=value") in its environment. Children inherit
/// it unless they wipe their environment on purpose.
#[must_use]
pub(crate) fn has_mark(pid: i32, mark: &str) -> bool {
    fs::read(format!("/proc/{pid}/environ"))
        .is_ok_and(|bytes| bytes.split(|&b| b == 0).any(|v| v == mark.as_bytes()))
}

/// Whether a signal with which units are stopped waits for this frozen process.
pub fn is_asked_to_stop(pid: i32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("ShdPnd:"));
    let pending = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    [libc::SIGTERM, libc::SIGINT, libc::SIGQUIT, libc::SIGWINCH]
        .iter()
        .any(|n| pending & 1 << (n - 1) != 0)
}

/// Sends a signal to exactly this process; false if it does not run any more.
#[must_use]
pub fn signal(id: ProcessId, signal: Signal) -> bool {
    let Ok(fd) = sys::pidfd_open(id.pid) else { return false };
    // The descriptor holds whoever has the number now; the start time says whether it is the one.
    runs(id) && sys::pidfd_send_signal(fd.as_fd(), signal).is_ok()
}

/// Lets a process that is to die do so before ordinary work: its end is its own work too, thread by
/// thread, and on a busy machine it would wait for its turn.
pub fn hasten(pid: i32) {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { return };
    for thread in threads.flatten() {
        if let Some(tid) = thread.file_name().to_str().and_then(|t| t.parse().ok()) {
            // Without the permission it ends all the same, only later.
            let _ = sys::make_realtime(tid, HASTE);
        }
    }
}

/// Real-time priority of the dying: below that of the guard, which watches them.
const HASTE: i32 = 1;

/// The warning about a resource whose main process runs a deleted program.
pub fn outdated(pid: i32) -> Option<String> {
    let path = wolfpack_host::deleted_program(pid.try_into().ok()?)?;
    Some(format!(
        "it still runs the former {path}, which was replaced or deleted; a restart ends that"
    ))
}

/// How a process is named to people.
#[must_use]
pub fn describe(p: &Process) -> String {
    let why = if p.blocked { ", in uninterruptible sleep" } else { "" };
    format!("process {} ({}{why})", p.id.pid, p.name)
}

/// Whether one of its threads runs, waits for a processor, or waits for a disk.
pub fn is_at_work(pid: i32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut all = threads.flat_map(|thread| fs::read_to_string(thread.path().join("stat")));
    all.any(|stat| stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['R', 'D'])))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn stat_is_read_whatever_the_name() {
        let tail = "S 1 7 8 0 -1 4 0 0 0 0 0 0 0 0 20 0 1 0 4711 9 9";
        let p = parse_stat(&format!("42 (a) b (c) {tail}")).unwrap();
        assert_eq!((p.name.as_str(), p.id), ("a) b (c", ProcessId { pid: 42, start: 4711 }));
        assert_eq!((p.parent, p.group, p.session, p.zombie), (1, 7, 8, false));
        assert!(parse_stat(&format!("42 (x) {}", tail.replace('S', "Z"))).unwrap().zombie);
        let threads = tail.replace('S', "Z").replace("20 0 1", "20 0 2");
        let half_dead = parse_stat(&format!("42 (x) {threads}")).unwrap();
        assert!(!half_dead.zombie && half_dead.blocked, "a thread of it is still there");
        assert_eq!(parse_stat("42 (x) S 1"), None);
        assert_eq!(parse_stat(")("), None);
    }

    proptest! {
        #[test]
        fn no_text_panics(text in ".{0,200}") {
            let _ = parse_stat(&text);
        }
    }

    fn born(pid: i32, parent: i32, zombie: bool) -> Process {
        let id = ProcessId { pid, start: 0 };
        let name = String::new();
        Process { id, name, parent, group: 0, session: 0, zombie, blocked: false }
    }

    #[test]
    fn descendants_are_found_through_zombies() {
        let all = [born(5, 4, false), born(2, 1, false), born(4, 2, true), born(3, 9, false)];
        let pids = |v: Vec<&Process>| v.iter().map(|p| p.id.pid).collect::<Vec<_>>();
        assert_eq!(pids(with_descendants(&all, &BTreeSet::from([4]))), [5]);
        assert_eq!(pids(with_descendants(&all, &BTreeSet::from([1]))), [5, 2]);
        assert_eq!(pids(with_descendants(&all, &BTreeSet::from([2, 3]))), [5, 2, 3]);
    }

    #[test]
    fn a_real_child_is_found_signalled_and_gone() {
        let mut child = std::process::Command::new("/bin/sleep")
            .arg("600")
            .env("WOLFPACK_TEST", "tree")
            .spawn()
            .unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        let all = snapshot();
        let found = all.iter().find(|p| p.id.pid == pid).unwrap();
        assert_eq!(found.parent, own_id().pid);
        assert!(!own_children(&all).contains(&pid), "it belongs to the thread of this test");
        // The kernel shows the environment only at the end of exec, after spawn has returned.
        let end = std::time::Instant::now() + std::time::Duration::from_secs(20);
        while !has_mark(pid, "WOLFPACK_TEST=tree") {
            assert!(std::time::Instant::now() < end, "the mark never appeared");
            std::thread::yield_now();
        }
        assert!(!has_mark(pid, "WOLFPACK_TEST=tre"));
        let other_start = ProcessId { start: found.id.start + 1, ..found.id };
        assert!(!signal(other_start, Signal::SIGKILL), "a reused number is not signalled");
        assert!(runs(found.id) && signal(found.id, Signal::SIGKILL));
        child.wait().unwrap();
        assert!(!runs(found.id) && !signal(found.id, Signal::SIGKILL));
    }
}
