//! Keeps the note of a copy (R11) in the node's state directory, where no backup of the data replaces it.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use wolfpack_host::{lock, update_file};
use wolfpack_replica::comparison::Note;
use wolfpack_replica::control::Setup;

use crate::process::Stopwatch;

const PACE: Duration = Duration::from_secs(1);

/// The append-only file of a Redis server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Log {
    #[default]
    Unknown,
    /// The snapshot has newer data.
    Unused,
    Bytes(u64),
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Page {
    #[serde(flatten)]
    pub(crate) note: Note,
    pub(crate) log: Log,
}

#[derive(Debug)]
struct Shared {
    page: Mutex<Page>,
    /// Locked for a whole write, so that an older page never replaces a newer one.
    path: Mutex<PathBuf>,
}

impl Shared {
    fn save(&self) -> io::Result<()> {
        let path = lock(&self.path);
        let bytes = serde_json::to_vec(&*lock(&self.page))?;
        update_file(&path, &bytes, 0o600).map(drop)
    }
}

#[derive(Debug)]
pub(crate) struct Notebook {
    shared: Arc<Shared>,
    /// Releases up to 0.3.0 write none.
    pub(crate) was_missing: bool,
    writer: Mutex<(Option<JoinHandle<io::Result<()>>>, Stopwatch)>,
}

impl Notebook {
    /// A note that cannot be read vouches for nothing.
    pub(crate) fn open(setup: &Setup) -> Self {
        let path = setup.state_dir.join(format!("position-{}", setup.definition));
        let bytes = fs::read(&path);
        let was_missing = bytes.as_ref().is_err_and(|e| e.kind() == ErrorKind::NotFound);
        let page = bytes.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let shared = Shared { page: Mutex::new(page.unwrap_or_default()), path: Mutex::new(path) };
        Self { shared: Arc::new(shared), was_missing, writer: Mutex::default() }
    }

    pub(crate) fn page(&self) -> MutexGuard<'_, Page> {
        lock(&self.shared.page)
    }

    /// Changes the note durably.
    pub(crate) fn write(&self, change: impl FnOnce(&mut Page)) -> Result<()> {
        change(&mut self.page());
        self.shared.save().context("noting the position of its copy")
    }

    /// Saves the page now and then, in a thread, because the disk may hang. The next call repeats a
    /// write that has failed.
    pub(crate) fn save_soon(&self) {
        let (thread, since) = &mut *lock(&self.writer);
        if since.elapsed() >= PACE && thread.as_ref().is_none_or(JoinHandle::is_finished) {
            let shared = Arc::clone(&self.shared);
            *thread = std::thread::Builder::new().spawn(move || shared.save()).ok();
            *since = Stopwatch::default();
        }
    }
}
