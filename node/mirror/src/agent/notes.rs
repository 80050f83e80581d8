//! What a node notes of its copy outside the volume: that the volume has failed (M2), and whether the copy is in doubt
//! (M7).
//!
//! Doubt needs no write. A copy is trusted by a mark that is gone after a reboot, and only a durable note of an orderly
//! end brings that mark back. So a full disk keeps no copy from being attached.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::marks;

#[derive(Debug)]
pub(super) struct Notes {
    id: String,
    failed: PathBuf,
    has_failed: bool,
    closed: PathBuf,
    trusted: PathBuf,
}

impl Notes {
    /// By the id of the copy: its replacement begins without notes. `trusted`: the mark of its device.
    pub(super) fn of(state_dir: &Path, trusted: PathBuf, copy: u64) -> Self {
        let id = format!("{copy:016x}");
        let [failed, closed] =
            ["failed", "closed"].map(|kind| state_dir.join(format!("mirror-{id}.{kind}")));
        // What cannot be looked up may be there.
        Self { has_failed: failed.try_exists().unwrap_or(true), id, failed, closed, trusted }
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// It counts from now on also if the node's disk does not take it: the record in the database must follow anyway.
    pub(super) fn mark_failed(&mut self) -> io::Result<()> {
        self.has_failed = true;
        create(&self.failed)
    }

    pub(super) fn clear_failed(&mut self) -> io::Result<()> {
        marks::remove(&self.failed)?;
        self.has_failed = false;
        sync_directory(&self.failed)
    }

    pub(super) fn in_doubt(&self) -> bool {
        !fs::read_to_string(&self.trusted).is_ok_and(|id| id == self.id)
    }

    pub(super) fn trust(&self) -> io::Result<()> {
        fs::write(&self.trusted, &self.id)
    }

    pub(super) fn doubt(&self) -> io::Result<()> {
        marks::remove(&self.trusted)
    }

    /// Before the volume is attached: from now on a crash leaves the copy in doubt.
    pub(super) fn open(&self) -> io::Result<()> {
        if self.closed.try_exists()? {
            self.trust()?;
            marks::remove(&self.closed)?;
        }
        // Also if an interrupted attempt has removed it.
        sync_directory(&self.closed)
    }

    /// After the volume is detached and flushed.
    pub(super) fn close(&self) -> io::Result<()> {
        if self.in_doubt() { Ok(()) } else { create(&self.closed) }
    }
}

fn create(note: &Path) -> io::Result<()> {
    File::create(note)?.sync_all()?;
    sync_directory(note)
}

fn sync_directory(note: &Path) -> io::Result<()> {
    note.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each boot has another mark.
    fn notes(dir: &Path, boot: u8, copy: u64) -> Notes {
        Notes::of(dir, dir.join(format!("trusted-{boot}")), copy)
    }

    #[test]
    fn a_failure_outlives_the_agent_and_belongs_to_one_copy() {
        let dir = tempfile::tempdir().unwrap();
        notes(dir.path(), 1, 7).mark_failed().unwrap();
        assert!(!notes(dir.path(), 2, 8).has_failed());
        let mut again = notes(dir.path(), 2, 7);
        assert!(again.has_failed());
        again.clear_failed().unwrap();
        assert!(!notes(dir.path(), 2, 7).has_failed());
    }

    #[test]
    fn a_failure_counts_also_where_it_cannot_be_written() {
        let mut notes = notes(Path::new("/nonexistent"), 1, 7);
        assert!(notes.mark_failed().is_err());
        assert!(notes.has_failed());
    }

    #[test]
    fn only_an_orderly_end_of_a_trusted_copy_carries_trust_over_a_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let opened = |boot| {
            let notes = notes(dir.path(), boot, 7);
            notes.open().unwrap();
            notes
        };
        opened(1).trust().unwrap();
        assert!(notes(dir.path(), 1, 8).in_doubt(), "another copy on the same device");
        opened(1).close().unwrap();
        assert!(!opened(2).in_doubt());
        assert!(opened(3).in_doubt(), "it has crashed");
        opened(3).close().unwrap();
        assert!(opened(4).in_doubt(), "it has not met the other");
    }
}
