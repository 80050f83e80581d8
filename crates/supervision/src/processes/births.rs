//! Knows which processes are older than an application, so that its stop need not read them.
//!
//! A process inherits its mark and its tag, so one that existed before the start has neither. The
//! list of `/proc` shows which existed, without a read of any. Only the monitor that made the start
//! has this knowledge: the guard, and a monitor that took over, read all processes.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::DirEntryExt;
use std::sync::Mutex;

use wolfpack_host::{boottime, lock};
use wolfpack_types::Instant;

use crate::tag::Tag;

/// The number and inode of a process. The inode differs when a number is used again.
pub(super) type Key = (i32, u64);

/// What the kernel lists if it could not make an inode.
const NO_INODE: u64 = 1;

static FIRST_LISTED: Mutex<BTreeMap<Key, Instant>> = Mutex::new(BTreeMap::new());
static STARTS: Mutex<BTreeMap<Tag, Instant>> = Mutex::new(BTreeMap::new());

/// No process has this tag, and the first one is about to be started.
pub fn note_start(tag: Tag) {
    // Without a list, more processes count as young.
    let _ = listing(None);
    lock(&STARTS).insert(tag, boottime());
}

/// The processes that can have this tag, or all without one. None if `/proc` cannot be listed.
pub(super) fn listing(tag: Option<Tag>) -> Option<Vec<Key>> {
    let entries = fs::read_dir("/proc").and_then(Iterator::collect::<Result<Vec<_>, _>>).ok()?;
    let key = |entry: &fs::DirEntry| Some((entry.file_name().to_str()?.parse().ok()?, entry.ino()));
    let keys = entries.iter().filter_map(key);
    let now = boottime();
    let start = tag.and_then(|tag| lock(&STARTS).get(&tag).copied());
    let mut listed = lock(&FIRST_LISTED);
    *listed = keys.map(|key| (key, listed.get(&key).copied().unwrap_or(now))).collect();
    let is_young = |key: &Key, at: Instant| key.1 == NO_INODE || start.is_none_or(|s| at > s);
    Some(listed.iter().filter(|&(key, &at)| is_young(key, at)).map(|(&key, _)| key).collect())
}

/// The numbers of the [`listing`].
pub(crate) fn candidates(tag: Option<Tag>) -> impl Iterator<Item = i32> {
    listing(tag).into_iter().flatten().map(|(pid, _)| pid)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn only_processes_born_after_a_start_can_have_its_tag() {
        let (started, other) = (Tag(3), Tag(5));
        // The kernel may drop an unused inode, after which its process counts as young.
        let _pinned = fs::File::open("/proc/self").unwrap();
        note_start(started);
        let mut child = Command::new("true").spawn().unwrap();
        let [elder, young] =
            [std::process::id(), child.id()].map(|pid| i32::try_from(pid).unwrap());
        let lists = |tag, pid| candidates(tag).any(|listed| listed == pid);
        assert!(lists(Some(started), young) && !lists(Some(started), elder));
        assert!(lists(Some(other), elder) && lists(None, elder));
        child.wait().unwrap();
    }
}
