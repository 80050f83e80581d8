//! What a node notes of its copy outside the volume: that the volume has failed (M2), whether the copy is in doubt,
//! that a flush has failed (M7), and whether the copy is verified (M12).
//!
//! Doubt needs no write. A copy is trusted by a mark that is gone after a reboot, and only a durable note of an orderly
//! end brings that mark back. So a full disk keeps no copy from being attached.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::marks;

/// An empty file that outlives a reboot.
#[derive(Debug)]
pub(super) struct Note {
    file: PathBuf,
    is_set: bool,
}

impl Note {
    fn at(file: PathBuf) -> Self {
        // What cannot be looked up may be there.
        Self { is_set: file.try_exists().unwrap_or(true), file }
    }

    pub(super) const fn is_set(&self) -> bool {
        self.is_set
    }

    /// It counts from now on also if the node's disk does not take it: the record in the database must follow anyway.
    pub(super) fn set(&mut self) -> io::Result<()> {
        self.is_set = true;
        create(&self.file)
    }

    pub(super) fn clear(&mut self) -> io::Result<()> {
        marks::remove(&self.file)?;
        self.is_set = false;
        sync_directory(&self.file)
    }
}

/// What is known of a copy until its node crashes.
#[derive(Debug)]
pub(super) struct Assurance {
    id: String,
    /// Has the id, and is gone after a reboot.
    mark: PathBuf,
    /// Brings the mark back after an orderly end.
    note: PathBuf,
}

impl Assurance {
    pub(super) fn holds(&self) -> bool {
        fs::read_to_string(&self.mark).is_ok_and(|id| id == self.id)
    }

    pub(super) fn begin(&self) -> io::Result<()> {
        fs::write(&self.mark, &self.id)
    }

    pub(super) fn end(&self) -> io::Result<()> {
        marks::remove(&self.mark)
    }

    fn open(&self) -> io::Result<()> {
        if self.note.try_exists()? {
            self.begin()?;
            marks::remove(&self.note)?;
        }
        // Also if an interrupted attempt has removed it.
        sync_directory(&self.note)
    }

    fn close(&self) -> io::Result<()> {
        if self.holds() { create(&self.note) } else { Ok(()) }
    }
}

#[derive(Debug)]
pub(super) struct Notes {
    pub(super) failed: Note,
    /// The kernel forgets a failed flush with the device, and no meeting of the copies shows it.
    pub(super) unflushed: Note,
    pub(super) trusted: Assurance,
    pub(super) verified: Assurance,
}

impl Notes {
    /// By the id of the copy: its replacement begins without notes. `trusted`: the mark of its device.
    pub(super) fn of(state_dir: &Path, trusted: PathBuf, copy: u64) -> Self {
        let id = format!("{copy:016x}");
        let note = |kind: &str| state_dir.join(format!("mirror-{id}.{kind}"));
        let assurance = |mark, kind| Assurance { id: id.clone(), mark, note: note(kind) };
        Self {
            failed: Note::at(note("failed")),
            unflushed: Note::at(note("unflushed")),
            verified: assurance(trusted.with_extension("verified"), "verified"),
            trusted: assurance(trusted, "closed"),
        }
    }

    pub(super) fn in_doubt(&self) -> bool {
        !self.trusted.holds()
    }

    /// Before the volume is attached: from now on a crash leaves the copy in doubt, and unverified.
    pub(super) fn open(&self) -> io::Result<()> {
        self.trusted.open()?;
        self.verified.open()
    }

    /// After the volume is detached and flushed.
    pub(super) fn close(&self) -> io::Result<()> {
        self.trusted.close()?;
        self.verified.close()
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
        notes(dir.path(), 1, 7).failed.set().unwrap();
        assert!(!notes(dir.path(), 2, 8).failed.is_set());
        let mut again = notes(dir.path(), 2, 7);
        assert!(again.failed.is_set());
        again.failed.clear().unwrap();
        assert!(!notes(dir.path(), 2, 7).failed.is_set());
    }

    #[test]
    fn a_failure_counts_also_where_it_cannot_be_written() {
        let mut notes = notes(Path::new("/nonexistent"), 1, 7);
        assert!(notes.failed.set().is_err());
        assert!(notes.failed.is_set());
    }

    #[test]
    fn only_an_orderly_end_of_a_trusted_copy_carries_trust_over_a_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let opened = |boot| {
            let notes = notes(dir.path(), boot, 7);
            notes.open().unwrap();
            notes
        };
        opened(1).trusted.begin().unwrap();
        assert!(notes(dir.path(), 1, 8).in_doubt(), "another copy on the same device");
        opened(1).close().unwrap();
        assert!(!opened(2).in_doubt());
        assert!(opened(3).in_doubt(), "it has crashed");
        opened(3).close().unwrap();
        assert!(opened(4).in_doubt(), "it has not met the other");
    }

    #[test]
    fn a_standby_that_stops_in_doubt_stays_verified_and_one_that_crashes_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let is_verified = |boot| {
            let notes = notes(dir.path(), boot, 7);
            notes.open().unwrap();
            assert!(notes.in_doubt());
            notes.verified.holds()
        };
        notes(dir.path(), 1, 7).verified.begin().unwrap();
        notes(dir.path(), 1, 7).close().unwrap();
        assert!(is_verified(2));
        assert!(!is_verified(3), "it has crashed");
        notes(dir.path(), 3, 7).close().unwrap();
        assert!(!is_verified(4), "it has not been compared");
    }
}
