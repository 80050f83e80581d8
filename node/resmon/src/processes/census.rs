//! Says cheaply that a resource has left no process, for hundreds of starts and stops in a row.
//!
//! A process has its mark and its tag from its first `exec` on. So they are read again only while the
//! process is young, and otherwise the list of `/proc` is enough. Terminates and the guard do not use this.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::DirEntryExt;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use wolfpack_os::{boottime, lock};
use wolfpack_types::Instant;

use crate::ledger::MARK_NAME;
use crate::tag::Tag;

/// What was read of a process that had been known for `YOUNG` is believed for `BELIEVED`.
const YOUNG: Duration = Duration::from_millis(100);
const BELIEVED: Duration = Duration::from_secs(2);

struct Signs {
    since: Instant,
    read: Instant,
    marks: Vec<Vec<u8>>,
    tag: Option<Tag>,
}

/// By number and inode, which differs when a number is used again.
static KNOWN: LazyLock<Mutex<HashMap<(i32, u64), Signs>>> = LazyLock::new(Mutex::default);

/// False also if that is not certain.
pub(super) fn lacks(mark: &str, tag: Option<Tag>) -> bool {
    let entries = fs::read_dir("/proc").and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let Ok(entries) = entries else { return false };
    let key = |entry: &fs::DirEntry| Some((entry.file_name().to_str()?.parse().ok()?, entry.ino()));
    let is_other = |signs: &Signs| {
        (tag.is_none() || signs.tag != tag) && signs.marks.iter().all(|own| own != mark.as_bytes())
    };
    let (now, mut due) = (boottime(), Vec::new());
    let mut known = lock(&KNOWN);
    known.retain(|_, signs| now < signs.read + 2 * BELIEVED);
    for key in entries.iter().filter_map(key) {
        match known.get(&key) {
            Some(s) if s.read >= s.since + YOUNG && now < s.read + BELIEVED && is_other(s) => {}
            signs => due.push((key, signs.map_or(now, |signs| signs.since))),
        }
    }
    // A read may wait for the memory of its process.
    drop(known);
    due.into_iter().all(|(key, since)| {
        let environment = match fs::read(format!("/proc/{}/environ", key.0)) {
            Err(e)
                if matches!(e.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM)) =>
            {
                return false;
            }
            read => read.unwrap_or_default(),
        };
        let marks = environment.split(|&b| b == 0).filter(|v| v.starts_with(MARK_NAME.as_bytes()));
        let signs =
            Signs { since, read: now, marks: marks.map(Vec::from).collect(), tag: Tag::on(key.0) };
        let is_other = is_other(&signs);
        lock(&KNOWN).insert(key, signs);
        is_other
    })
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
