//! Shows the cluster service that the worker of a copy still takes steps. Otherwise its absence would be noticed only
//! at the next failure.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use wolfpack_os::boottime;
use wolfpack_types::Instant;
use wolfpack_types::mirror::BEATS_DIRECTORY;

/// Longer than a worker waits for the database.
const PROMISE: Duration = Duration::from_secs(20);
const RENEW: Duration = Duration::from_secs(2);
/// Longer than a restart of the agent.
const AFTER_STOP: Duration = Duration::from_secs(3);

pub(super) struct Beat {
    file: PathBuf,
    due: Instant,
}

impl Beat {
    pub(super) fn new(run_dir: &Path, mirror: &str) -> Self {
        Self { file: run_dir.join(BEATS_DIRECTORY).join(mirror), due: Instant::ZERO }
    }

    pub(super) fn renew(&mut self) {
        let now = boottime();
        if now >= self.due {
            self.due = now + RENEW;
            self.promise(now + PROMISE);
        }
    }

    /// The agent stops, and the copy stays.
    pub(super) fn stop(&self) {
        self.promise(boottime() + AFTER_STOP);
    }

    /// The copy is no longer this node's.
    pub(super) fn end(&self) {
        // One that stays names a mirror without a copy here.
        let _ = fs::remove_file(&self.file);
    }

    fn promise(&self, next: Instant) {
        let write = || -> io::Result<()> {
            self.file.parent().map_or(Ok(()), fs::create_dir_all)?;
            // In place, which works in a full file system too.
            let file =
                OpenOptions::new().write(true).create(true).truncate(false).open(&self.file)?;
            file.write_all_at(format!("{:020}", next.0).as_bytes(), 0)
        };
        if let Err(e) = write() {
            tracing::debug!("cannot write {}: {e}", self.file.display());
        }
    }
}
