//! Says cheaply that a resource has left no process, for hundreds of starts and stops in a row.
//!
//! A process has its mark and its tag from its first `exec` on. So they are read again only while the
//! process is young, and otherwise the list of `/proc` is enough. Kills and the guard do not use this.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;
use std::time::Duration;

use wolfpack_host::{boottime, lock};
use wolfpack_types::Instant;

use super::births::{Key, listing};
use crate::ledger::MARK_NAME;
use crate::tag::Tag;

/// What was read of a process that had been known for `YOUNG` is believed for `BELIEVED`.
const YOUNG: Duration = Duration::from_millis(100);
const BELIEVED: Duration = Duration::from_secs(2);

struct Sign<T> {
    since: Instant,
    read: Instant,
    value: T,
}

type Known<T> = Mutex<BTreeMap<Key, Sign<T>>>;

static MARKS: Known<Vec<Vec<u8>>> = Mutex::new(BTreeMap::new());
static TAGS: Known<Option<Tag>> = Mutex::new(BTreeMap::new());

/// False also if that is not certain.
pub(super) fn lacks(mark: &str, tag: Option<Tag>) -> bool {
    let Some(all) = listing(tag) else { return false };
    let marked = bearers(&all, &MARKS, marks, |own| own.iter().any(|own| own == mark.as_bytes()));
    marked.is_some_and(|pids| pids.is_empty())
        && tag.is_none_or(|tag| tagged_among(&all, tag).is_some_and(|pids| pids.is_empty()))
}

/// The processes with this tag, if that is certain.
pub(crate) fn tagged(tag: Tag) -> Option<Vec<i32>> {
    tagged_among(&listing(Some(tag))?, tag)
}

fn tagged_among(all: &[Key], tag: Tag) -> Option<Vec<i32>> {
    bearers(all, &TAGS, |pid| Some(Tag::on(pid)), |own| *own == Some(tag))
}

fn marks(pid: i32) -> Option<Vec<Vec<u8>>> {
    let environment = match fs::read(format!("/proc/{pid}/environ")).map_err(|e| e.raw_os_error()) {
        Err(Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM)) => return None,
        read => read.unwrap_or_default(),
    };
    let marks = environment.split(|&b| b == 0).filter(|v| v.starts_with(MARK_NAME.as_bytes()));
    Some(marks.map(Vec::from).collect())
}

fn bearers<T>(
    all: &[Key],
    known: &Known<T>,
    read: fn(i32) -> Option<T>,
    matches: impl Fn(&T) -> bool,
) -> Option<Vec<i32>> {
    let now = boottime();
    let mut found = Vec::new();
    lock(known).retain(|_, sign| now < sign.read + 2 * BELIEVED);
    // Threads that search together use each other's reads. None holds the lock during a read, which
    // may wait for the memory of its process.
    for &key in all {
        let since = match lock(known).get(&key) {
            Some(s) if s.is_believed(now) && !matches(&s.value) => continue,
            sign => sign.map_or_else(boottime, |sign| sign.since),
        };
        let sign = Sign { since, read: boottime(), value: read(key.0)? };
        if matches(&sign.value) {
            found.push(key.0);
        }
        lock(known).insert(key, sign);
    }
    Some(found)
}

impl<T> Sign<T> {
    fn is_believed(&self, now: Instant) -> bool {
        self.read >= now || self.read >= self.since + YOUNG && now < self.read + BELIEVED
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_marked_process_is_found_while_it_lives_whether_young_or_known() {
        let value = format!("census-{}", std::process::id());
        let mark = format!("{MARK_NAME}={value}");
        assert!(lacks(&mark, None));
        let mut command = Command::new("sh");
        command.args(["-c", "echo; read line"]).env(MARK_NAME, value);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        for _ in 0..3 {
            assert!(!lacks(&mark, None) && lacks("WOLFPACK_OTHER=1", None));
            std::thread::sleep(YOUNG);
        }
        child.wait().unwrap();
        assert!(lacks(&mark, None));
    }
}
