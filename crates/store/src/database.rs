//! The rows of the cluster database in a redb file, which advances by whole checkpoints.
//!
//! Between checkpoints, the log holds the updates that the file lacks. So the file is written
//! rarely, and always in one synchronous transaction that includes its new log position.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use redb::backends::FileBackend;
use redb::{Builder, Database as Redb, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};
use wolfpack_types::store::Snapshot;
use wolfpack_types::{Ballot, Seq, StoreId, codec};

use crate::StoreError;

const ROWS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("rows");
/// A copy that comes in pieces, until it replaces the rows.
const COPY: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("copy");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
const POSITION: &str = "position";

/// Format of the tables and of [`Position`].
const VERSION: u16 = 2;
/// The file is read whole at the start and written rarely: a large cache would be idle memory.
const CACHE_BYTES: usize = 1 << 20;

/// What redb writes at once.
const PAGE_BYTES: u64 = 4096;

/// Rows to set (Some) or to delete (None).
pub(crate) type Changes = BTreeMap<String, Option<Vec<u8>>>;

/// What the file stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) version: u16,
    pub(crate) store: StoreId,
    /// All updates up to here are in the rows.
    pub(crate) seq: Seq,
    pub(crate) ballot: Ballot,
    /// The log generation whose snapshot replaced the rows last.
    pub(crate) replaced_by: u64,
}

/// The open file.
#[derive(Debug)]
pub(crate) struct Database {
    path: PathBuf,
    redb: Redb,
}

impl Database {
    /// Makes an empty database.
    pub(crate) fn create(path: &Path, store: StoreId) -> Result<(), StoreError> {
        // For its owner alone, as the other files of the store.
        let file = std::fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)
            .map_err(|e| failed(path)(e.into()))?;
        let redb = builder().create_with_backend(FileBackend::new(file));
        let redb = redb.map_err(|e| failed(path)(e.into()))?;
        let database = Self { path: path.to_owned(), redb };
        let position =
            Position { version: VERSION, store, seq: Seq(0), ballot: Ballot::ZERO, replaced_by: 0 };
        database.write(&position, None, &Changes::new())
    }

    /// Opens an existing database.
    pub(crate) fn open(path: &Path) -> Result<Self, StoreError> {
        let redb = builder().open(path).map_err(|e| unreadable(path)(e.into()))?;
        Ok(Self { path: path.to_owned(), redb })
    }

    /// Bytes that it may need more while these changes are written: it never writes over what counts, so
    /// each row may cost a page or two, but never more than the whole file again.
    pub(crate) fn room_for(&self, changes: &Changes) -> u64 {
        let size = std::fs::metadata(&self.path).map_or(0, |m| m.len());
        let new: usize =
            changes.iter().map(|(k, v)| k.len() + v.as_ref().map_or(0, Vec::len)).sum();
        size.min(2 * PAGE_BYTES * changes.len() as u64) + 2 * new as u64
    }

    /// Reads everything.
    pub(crate) fn read(&self) -> Result<(Position, Snapshot), StoreError> {
        let damaged = |what: String| StoreError::Damaged { path: self.path.clone(), what };
        let read = || -> Result<_, redb::Error> {
            let transaction = self.redb.begin_read()?;
            let meta = transaction.open_table(META)?;
            let position = meta.get(POSITION)?.map(|v| v.value().to_vec());
            let mut rows = Vec::new();
            for row in transaction.open_table(ROWS)?.iter()? {
                let (key, value) = row?;
                rows.push((key.value().to_owned(), value.value().to_vec()));
            }
            Ok((position, rows))
        };
        let (position, rows) = read().map_err(unreadable(&self.path))?;
        let position =
            position.ok_or_else(|| damaged("it does not contain its position".into()))?;
        let position: Position =
            codec::decode("position", &position).map_err(|e| damaged(e.to_string()))?;
        if position.version != VERSION {
            return Err(StoreError::Version {
                path: self.path.clone(),
                found: position.version,
                known: VERSION,
            });
        }
        Ok((position, Snapshot { seq: position.seq, ballot: position.ballot, rows }))
    }

    /// Moves forward by these changes.
    pub(crate) fn checkpoint(
        &self,
        position: &Position,
        changes: &Changes,
    ) -> Result<(), StoreError> {
        self.write(position, None, changes)
    }

    /// Takes the rows of a snapshot for its own.
    pub(crate) fn replace(
        &self,
        position: &Position,
        snapshot: &Snapshot,
    ) -> Result<(), StoreError> {
        self.write(position, Some(snapshot), &Changes::new())
    }

    /// Adds rows of a copy; `anew`: forgets an earlier one first. Durable when it returns.
    pub(crate) fn copy_rows(
        &self,
        anew: bool,
        rows: &[(String, Vec<u8>)],
    ) -> Result<(), StoreError> {
        let write = || -> Result<(), redb::Error> {
            let transaction = self.redb.begin_write()?;
            if anew {
                transaction.delete_table(COPY)?;
            }
            {
                let mut copy = transaction.open_table(COPY)?;
                for (key, value) in rows {
                    copy.insert(key.as_str(), value.as_slice())?;
                }
            }
            transaction.commit()?;
            Ok(())
        };
        write().map_err(failed(&self.path))
    }

    /// The copy's rows are the database's from now on, at this position. One transaction that
    /// moves no row.
    pub(crate) fn take_copy(&self, position: &Position) -> Result<(), StoreError> {
        let write = || -> Result<(), redb::Error> {
            let transaction = self.redb.begin_write()?;
            // A copy of nothing is a copy too.
            drop(transaction.open_table(COPY)?);
            transaction.delete_table(ROWS)?;
            transaction.rename_table(COPY, ROWS)?;
            {
                let mut meta = transaction.open_table(META)?;
                meta.insert(POSITION, codec::encode(position).as_slice())?;
            }
            transaction.commit()?;
            Ok(())
        };
        write().map_err(failed(&self.path))
    }

    /// One transaction, durable when it returns (redb's default).
    fn write(
        &self,
        position: &Position,
        instead: Option<&Snapshot>,
        changes: &Changes,
    ) -> Result<(), StoreError> {
        let write = || -> Result<(), redb::Error> {
            let transaction = self.redb.begin_write()?;
            if instead.is_some() {
                transaction.delete_table(ROWS)?;
            }
            {
                let mut rows = transaction.open_table(ROWS)?;
                for (key, value) in instead.iter().flat_map(|s| &s.rows) {
                    rows.insert(key.as_str(), value.as_slice())?;
                }
                for (key, value) in changes {
                    match value {
                        Some(value) => drop(rows.insert(key.as_str(), value.as_slice())?),
                        None => drop(rows.remove(key.as_str())?),
                    }
                }
                let mut meta = transaction.open_table(META)?;
                meta.insert(POSITION, codec::encode(position).as_slice())?;
            }
            transaction.commit()?;
            Ok(())
        };
        write().map_err(failed(&self.path))
    }
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

fn failed(path: &Path) -> impl FnOnce(redb::Error) -> StoreError {
    let path = path.to_owned();
    move |e| match e {
        redb::Error::Io(source) => StoreError::Io { act: "write", path, source },
        e => StoreError::Database { path, what: e.to_string() },
    }
}

/// A disk that fails is no damage: what it has may be whole, and the next start may read it.
fn unreadable(path: &Path) -> impl FnOnce(redb::Error) -> StoreError {
    let path = path.to_owned();
    move |e| match e {
        redb::Error::Io(e) if e.kind() == ErrorKind::NotFound => {
            StoreError::Damaged { path, what: "it is missing".into() }
        }
        redb::Error::Io(source)
            if !matches!(source.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) =>
        {
            StoreError::Io { act: "read", path, source }
        }
        e => StoreError::Damaged { path, what: e.to_string() },
    }
}
