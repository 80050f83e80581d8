//! Full-disk tests: durable data survives, and nothing fails earlier than it must. They use a real
//! file system of a few MiB, mounted in the test's own namespace.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use wolfpack_types::store::Persist;
use wolfpack_types::update::{LogEntry, Update};
use wolfpack_types::{Ballot, GroupId, Guid, Seq};

use crate::Store;

/// Names the small file system to the inner run of the test.
const PLACE: &str = "WOLFPACK_SMALL_DISK";

/// Runs the test of this name again, on a file system of its own.
fn on_a_small_disk(test: &str, story: impl FnOnce(&Path)) {
    if let Some(place) = std::env::var_os(PLACE) {
        return story(&PathBuf::from(place));
    }
    let apart = ["--map-root-user", "--mount"];
    let allowed = Command::new("unshare").args(apart).arg("true").status();
    if !allowed.is_ok_and(|status| status.success()) {
        wolfpack_skip::skip("missing the right to make a namespace with file systems of its own");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let script = r#"mount -t tmpfs -o size=12m small "$1" && shift && exec "$@""#;
    let run = Command::new("unshare")
        .args(apart)
        .args(["sh", "-c", script, "sh"])
        .args([dir.path().as_os_str(), std::env::current_exe().unwrap().as_os_str()])
        .args(["--exact", &format!("full_disk_tests::{test}"), "--nocapture"])
        .env(PLACE, dir.path())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&run.stdout) + String::from_utf8_lossy(&run.stderr);
    assert!(run.status.success() && said.contains("1 passed"), "{said}");
}

/// Takes all room but for so many bytes.
fn fill(dir: &Path, left: usize) {
    let path = dir.join("filler");
    let mut filler = File::create(&path).unwrap();
    let full = loop {
        if let Err(e) = filler.write_all(&[1; 4096]) {
            break e;
        }
    };
    assert_eq!(full.kind(), ErrorKind::StorageFull);
    let length = filler.metadata().unwrap().len();
    OpenOptions::new().write(true).open(&path).unwrap().set_len(length - left as u64).unwrap();
}

fn update(seq: u64) -> Vec<Persist> {
    let entry = LogEntry {
        ballot: Ballot::ZERO,
        seq: Seq(seq),
        wall_ms: seq,
        request: None,
        update: Update::DeleteGroup(GroupId(Guid(u128::from(seq)))),
        cause: None,
    };
    let rows = vec![(format!("row{seq}"), Some(vec![1; 40]))];
    let apply = Persist::Apply { seq: Seq(seq), ballot: Ballot::ZERO, rows };
    vec![Persist::Append { entries: vec![entry] }, apply]
}

#[test]
fn a_full_disk_takes_updates_to_its_last_page_and_loses_none() {
    on_a_small_disk("a_full_disk_takes_updates_to_its_last_page_and_loses_none", |dir| {
        let (mut store, _) = Store::open(dir).unwrap();
        store.persist(update(1)).unwrap();
        // One page: an update fits, and the zeros ahead of the log's end do not.
        fill(dir, 4096);
        let mut last = 1;
        let full = loop {
            match store.persist(update(last + 1)) {
                Ok(()) => last += 1,
                Err(e) => break e,
            }
        };
        assert!(full.is_full(), "{full}");
        assert!(last > 60, "{last} updates of some 60 bytes");
        drop(store);
        let full = Store::open(dir).unwrap_err();
        assert!(full.is_full(), "{full}");
        std::fs::remove_file(dir.join("filler")).unwrap();
        let (_, loaded) = Store::open(dir).unwrap();
        assert!(loaded.log.last().unwrap().seq >= Seq(last), "{:?}", loaded.log.last());
    });
}

#[test]
fn a_checkpoint_without_room_is_put_off() {
    on_a_small_disk("a_checkpoint_without_room_is_put_off", |dir| {
        let (mut store, _) = Store::open(dir).unwrap();
        fill(dir, 1 << 20);
        // One is due after a thousand.
        for seq in 1..=1100 {
            store.persist(update(seq)).unwrap();
        }
        drop(store);
        std::fs::remove_file(dir.join("filler")).unwrap();
        let (mut store, loaded) = Store::open(dir).unwrap();
        assert_eq!((loaded.database.seq, loaded.log.len()), (Seq(0), 1100));
        store.persist(update(1101)).unwrap();
        store.close().unwrap();
        assert_eq!(Store::open(dir).unwrap().1.database.seq, Seq(1101));
    });
}
