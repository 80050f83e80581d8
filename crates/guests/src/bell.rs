//! Wakes threads when a file changes in a directory that one of them watches.

use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use wolfpack_host::lock;

/// All guests share one, because a user has only 128 instances of inotify.
pub(crate) struct Bell {
    inotify: Inotify,
    rings: Mutex<u64>,
    rung: Condvar,
}

impl Bell {
    pub(crate) fn new() -> Result<Arc<Self>> {
        let inotify = Inotify::init(InitFlags::IN_CLOEXEC)
            .context("cannot watch files; raise fs.inotify.max_user_instances")?;
        let bell = Arc::new(Self { inotify, rings: Mutex::new(0), rung: Condvar::new() });
        let own = Arc::clone(&bell);
        std::thread::spawn(move || {
            loop {
                // Each thread looks for itself at what has changed.
                let _ = own.inotify.read_events();
                *lock(&own.rings) += 1;
                own.rung.notify_all();
            }
        });
        Ok(bell)
    }

    /// A file that is written, or a directory whose entries change. One that is missing is found by a later look.
    pub(crate) fn watch(&self, path: &Path) {
        let entries = AddWatchFlags::IN_MOVED_TO | AddWatchFlags::IN_DELETE;
        let _ = self
            .inotify
            .add_watch(path, if path.is_dir() { entries } else { AddWatchFlags::IN_MODIFY });
    }

    /// `heard`: what the last call has returned.
    pub(crate) fn wait(&self, heard: u64, limit: Duration) -> u64 {
        *self
            .rung
            .wait_timeout_while(lock(&self.rings), limit, |rings| *rings == heard)
            .unwrap_or_else(PoisonError::into_inner)
            .0
    }
}
