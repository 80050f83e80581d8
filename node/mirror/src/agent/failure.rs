//! The mark on the node's own disk that records the failure of a copy's volume (M2).

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use crate::marks;

#[derive(Debug)]
pub(super) struct Failure {
    file: PathBuf,
    noted: bool,
}

impl Failure {
    /// By the id of the copy: its replacement begins without the note.
    pub(super) fn of(state_dir: &Path, copy: u64) -> Self {
        let file = state_dir.join(format!("mirror-{copy:016x}.failed"));
        // What cannot be looked up may be there.
        Self { noted: file.try_exists().unwrap_or(true), file }
    }

    pub(super) const fn is_noted(&self) -> bool {
        self.noted
    }

    /// It counts from now on also if the node's disk does not take it: the record in the database must follow anyway.
    pub(super) fn note(&mut self) -> io::Result<()> {
        self.noted = true;
        File::create(&self.file)?.sync_all()?;
        self.sync()
    }

    pub(super) fn clear(&mut self) -> io::Result<()> {
        marks::remove(&self.file)?;
        self.noted = false;
        self.sync()
    }

    fn sync(&self) -> io::Result<()> {
        self.file.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_note_outlives_the_agent_and_belongs_to_one_copy() {
        let dir = tempfile::tempdir().unwrap();
        Failure::of(dir.path(), 7).note().unwrap();
        assert!(!Failure::of(dir.path(), 8).is_noted());
        let mut again = Failure::of(dir.path(), 7);
        assert!(again.is_noted());
        again.clear().unwrap();
        assert!(!Failure::of(dir.path(), 7).is_noted());
    }

    #[test]
    fn a_failure_counts_also_where_it_cannot_be_written() {
        let mut failure = Failure::of(Path::new("/nonexistent"), 7);
        assert!(failure.note().is_err());
        assert!(failure.is_noted());
    }
}
