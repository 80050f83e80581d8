//! Shows the cluster service that the worker of a copy still takes steps. Otherwise its absence would be noticed only
//! at the next failure.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use wolfpack_admin::mirror::BEATS_DIRECTORY;
use wolfpack_host::{beat, boottime};
use wolfpack_types::Instant;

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
            self.promise(PROMISE);
        }
    }

    /// The agent stops, and the copy stays.
    pub(super) fn stop(&self) {
        self.promise(AFTER_STOP);
    }

    /// The copy is no longer this node's.
    pub(super) fn end(&self) {
        // One that stays names a mirror without a copy here.
        let _ = fs::remove_file(&self.file);
    }

    fn promise(&self, within: Duration) {
        match self.file.parent().map_or(Ok(()), fs::create_dir_all) {
            Ok(()) => beat::promise(&self.file, within),
            Err(e) => tracing::debug!("cannot write {}: {e}", self.file.display()),
        }
    }
}
