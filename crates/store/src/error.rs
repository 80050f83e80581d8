//! Store errors. Each message explains what to do.

use std::io;
use std::path::PathBuf;

/// A store that cannot be opened, or a step that could not be made durable.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error(
        "another wolfpackd ({holder}) on this node uses the database {}; stop it first", dir.display())]
    InUse { dir: PathBuf, holder: String },
    #[error("cannot {act} {}", path.display())]
    Io {
        act: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Never repaired silently: a forgotten promise could make two clusters of one.
    #[error(
        "the local database is damaged: {}: {what}; if other nodes of the cluster are running, \
         move all but node.key out of the directory, and start again. This node then copies everything from them; it \
         has no vote until it is a member again",
        path.display()
    )]
    Damaged { path: PathBuf, what: String },
    #[error(
        "{} has format {found}, but this program reads format {known}; use the release that wrote \
         it",
        path.display()
    )]
    Version { path: PathBuf, found: u16, known: u16 },
    #[error("the database {} failed: {what}", path.display())]
    Database { path: PathBuf, what: String },
    #[error("a write that does not match the database was refused: {0}")]
    Misfit(String),
    #[error("the database accepts no writes after an earlier failure")]
    Stopped,
    #[error("the disk under the database is too slow: {queued} writes are waiting")]
    Behind { queued: usize },
}

impl StoreError {
    /// The disk, or what this user may have of it, is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let Self::Io { source, .. } = self else { return false };
        matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// The error with its causes, for a log.
    #[must_use]
    pub fn in_full(&self) -> String {
        let mut text = self.to_string();
        let mut cause = std::error::Error::source(self);
        while let Some(e) = cause {
            text.push_str(": ");
            text.push_str(&e.to_string());
            cause = e.source();
        }
        text
    }
}
