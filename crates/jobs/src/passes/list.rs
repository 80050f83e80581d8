//! Lists of a directory's entries, in the order of their paths.

use std::cmp::Ordering;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Seek, Write};
use std::iter;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use wolfpack_host::files::walk;

use crate::own_copy::HOLDER;

/// The time of a file that has just changed may stay the same at its next change.
const SETTLED: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Kind {
    Directory,
    /// Or a link.
    File,
    Special,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    /// From the top.
    #[serde(skip)]
    pub(super) path: PathBuf,
    pub(super) kind: Kind,
    /// The inode, and the time of its last change.
    stamp: (u64, Duration),
    /// The size, and the time of modification.
    look: (u64, i64, i64),
    /// Any later change alters the stamp.
    is_settled: bool,
}

fn time(seconds: i64, nanoseconds: i64) -> Duration {
    Duration::from_secs(seconds.unsigned_abs()) + Duration::from_nanos(nanoseconds.unsigned_abs())
}

impl Entry {
    pub(super) fn unsettled(self) -> Self {
        Self { is_settled: false, ..self }
    }

    pub(super) fn changed(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.stamp.1
    }

    /// A new entry in a directory sets both of its times, and a rename of the directory only one.
    pub(super) fn may_be_renamed(&self) -> bool {
        let (_, seconds, nanoseconds) = self.look;
        self.stamp.1 != time(seconds, nanoseconds)
    }

    pub(super) fn looks_like(&self, other: &Self) -> bool {
        self.kind == other.kind && self.look == other.look
    }

    pub(super) fn is_copied_as(&self, copy: &Self) -> bool {
        copy.is_settled && self.stamp == copy.stamp && self.looks_like(copy)
    }
}

pub(super) fn scan(top: &Path) -> impl Iterator<Item = io::Result<Entry>> {
    let all = walk(top, |entry| {
        entry.file_name() != HOLDER && !(entry.depth() == 1 && entry.file_name() == "lost+found")
    });
    let began = SystemTime::now();
    let read = move |path: &Path| -> io::Result<Entry> {
        let stat = path.symlink_metadata()?;
        let kind = match stat.file_type() {
            kind if kind.is_dir() => Kind::Directory,
            kind if kind.is_file() || kind.is_symlink() => Kind::File,
            _ => Kind::Special,
        };
        let changed = time(stat.ctime(), stat.ctime_nsec());
        Ok(Entry {
            path: path.strip_prefix(top).map_err(io::Error::other)?.into(),
            kind,
            stamp: (stat.ino(), changed),
            look: (stat.len(), stat.mtime(), stat.mtime_nsec()),
            is_settled: SystemTime::UNIX_EPOCH + changed + SETTLED < began,
        })
    };
    // The application may delete a file at any moment.
    all.map(move |entry| read(entry?.path())).filter(|entry| {
        !entry
            .as_ref()
            .is_err_and(|e| matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory))
    })
}

/// Only a whole list gets the file's name. A path may have any byte but zero.
pub(super) fn write(
    file: &Path,
    entries: impl Iterator<Item = io::Result<Entry>>,
) -> io::Result<()> {
    let draft = file.with_extension("new");
    let mut list = BufWriter::new(File::create(&draft)?);
    for entry in entries {
        let entry = entry?;
        serde_json::to_writer(&mut list, &entry)?;
        list.write_all(&[b"\n", entry.path.as_os_str().as_bytes(), b"\0"].concat())?;
    }
    list.into_inner()?.sync_all()?;
    fs::rename(draft, file)
}

pub(super) fn read(file: &Path) -> io::Result<impl Iterator<Item = io::Result<Entry>> + use<>> {
    Ok(BufReader::new(File::open(file)?).split(0).map(|record| {
        let record = record?;
        let end = record.iter().position(|&byte| byte == b'\n').ok_or(ErrorKind::InvalidData)?;
        let path = OsStr::from_bytes(&record[end + 1..]).into();
        Ok(Entry { path, ..serde_json::from_slice(&record[..end])? })
    }))
}

/// Pairs the entries of two lists by their paths.
pub(super) fn join(
    left: impl Iterator<Item = io::Result<Entry>>,
    right: impl Iterator<Item = io::Result<Entry>>,
) -> impl Iterator<Item = io::Result<(Option<Entry>, Option<Entry>)>> {
    let mut left = left.peekable();
    let mut right = right.peekable();
    iter::from_fn(move || {
        let order = match (left.peek(), right.peek()) {
            (None, None) => return None,
            (Some(Ok(first)), Some(Ok(second))) => first.path.cmp(&second.path),
            (Some(Err(_)), _) | (_, None) => Ordering::Less,
            _ => Ordering::Greater,
        };
        let first = left.next_if(|_| order.is_le()).transpose();
        let second = right.next_if(|_| order.is_ge()).transpose();
        Some(first.and_then(|first| Ok((first, second?))))
    })
}

/// Paths for rsync, in a file without a name. Without a prefix, rsync takes `#notes` for a comment.
pub(super) struct Names(BufWriter<File>);

impl Names {
    pub(super) fn new(directory: &Path) -> io::Result<Self> {
        Ok(Self(BufWriter::new(tempfile::tempfile_in(directory)?)))
    }

    pub(super) fn add(&mut self, prefix: &str, path: &Path) -> io::Result<()> {
        self.0.write_all(&[prefix.as_bytes(), path.as_os_str().as_bytes(), b"\0"].concat())
    }

    pub(super) fn finish(self) -> io::Result<File> {
        let mut file = self.0.into_inner()?;
        file.rewind()?;
        Ok(file)
    }
}
