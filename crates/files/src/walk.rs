//! Compares directories with a manifest, and reads only the inodes that have changed.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use ring::digest::{self, SHA256};

use crate::attributes::Accounts;
use crate::manifest::{Changes, Content, Entry, Manifest, Name};
use crate::nofollow::{self, if_present};
use crate::scope::Filter;
use crate::watch::{Depth, Watch};

const ENTRIES_MAX: usize = 1_000_000;
const BYTES_MAX: u64 = 20 << 30;
/// A file that was written so recently may be written again without getting another stamp.
const CLOCK_TICK: Duration = Duration::from_millis(20);
const READERS: usize = 4;
pub(crate) const BUFFER_BYTES: usize = 256 << 10;

/// The scope has more than a group's files may have.
#[derive(Debug)]
pub struct TooLarge;

impl std::fmt::Display for TooLarge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "there are over {ENTRIES_MAX} files or {} GiB", BYTES_MAX >> 30)
    }
}

impl std::error::Error for TooLarge {}

pub(crate) fn stamp(about: &Metadata) -> u64 {
    let mut hasher = DefaultHasher::new();
    (about.ino(), about.len(), about.ctime(), about.ctime_nsec()).hash(&mut hasher);
    hasher.finish()
}

pub(crate) fn modified(about: &Metadata) -> (i64, i64) {
    if about.is_file() { (about.mtime(), about.mtime_nsec()) } else { (0, 0) }
}

/// Copies all of `from`, and describes it.
pub(crate) fn copy_content(
    mut from: impl Read,
    mut to: impl Write,
    buffer: &mut [u8],
) -> io::Result<Content> {
    let mut sum = digest::Context::new(&SHA256);
    let mut bytes = 0;
    loop {
        let length = from.read(buffer)?;
        if length == 0 {
            let sha256 = sum.finish().as_ref().try_into().map_err(io::Error::other)?;
            return Ok(Content::File { bytes, sha256 });
        }
        sum.update(&buffer[..length]);
        to.write_all(&buffer[..length])?;
        bytes += length as u64;
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Directory,
    File,
    Link,
}

impl Kind {
    /// None: a socket, pipe or device, which belongs to its machine.
    pub(crate) fn of(kind: fs::FileType) -> Option<Self> {
        if kind.is_dir() {
            Some(Self::Directory)
        } else if kind.is_file() {
            Some(Self::File)
        } else {
            kind.is_symlink().then_some(Self::Link)
        }
    }
}

/// As much of an inode as a walk needs. A directory can have a million of them.
struct Inode {
    path: PathBuf,
    kind: Kind,
    stamp: u64,
    modified: (i64, i64),
    bytes: u64,
    has_other_names: bool,
}

impl Inode {
    fn new(path: PathBuf, about: &Metadata) -> Option<Self> {
        let kind = Kind::of(about.file_type())?;
        let bytes = if kind == Kind::File { about.len() } else { 0 };
        let has_other_names = kind == Kind::File && about.nlink() > 1;
        Some(Self {
            path,
            kind,
            stamp: stamp(about),
            modified: modified(about),
            bytes,
            has_other_names,
        })
    }
}

/// What a walk has found. The entries have no dots yet.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) entries: Changes,
    pub(crate) unread: BTreeMap<Name, String>,
    /// A file has changed that has further names, which no watch reports.
    pub(crate) has_hard_link: bool,
}

pub(crate) struct Walk<'a> {
    old: &'a Manifest,
    filter: &'a Filter,
    mounts: &'a [Name],
    watch: &'a mut Watch,
    reader: Reader,
    found: Found,
    /// The files and links that are still to be read.
    changed: Vec<(Name, Kind)>,
    changed_bytes: u64,
}

impl<'a> Walk<'a> {
    pub(crate) fn new(
        old: &'a Manifest,
        filter: &'a Filter,
        mounts: &'a [Name],
        watch: &'a mut Watch,
    ) -> Self {
        Self {
            old,
            filter,
            mounts,
            watch,
            reader: Reader::new(),
            found: Found::default(),
            changed: Vec::new(),
            changed_bytes: 0,
        }
    }

    /// The path is no longer in the scope.
    pub(crate) fn forget(&mut self, name: &Name) {
        self.found.entries.push((name.clone(), None));
    }

    /// No two calls may meet the same path. Returns whether it has gone through all below `top`.
    pub(crate) fn visit(&mut self, top: &Path, depth: Depth) -> Result<bool> {
        let look = || nofollow::Parent::default().of(top).and_then(|_| top.symlink_metadata());
        let inode = match if_present(look()) {
            Ok(about) => about.and_then(|about| Inode::new(top.into(), &about)),
            Err(e) => {
                self.found.unread.insert(Name::new(top), e.to_string());
                return Ok(true);
            }
        };
        let old = self.old;
        if let Some(inode) = &inode
            && let Some(former) = old.get(top).filter(|former| former.is_directory())
            && (inode.kind, depth) == (Kind::Directory, Depth::Attributes)
        {
            // Its own event follows if it has vanished.
            if let Err(e) = self.directory(inode, Some(former)) {
                self.found.unread.insert(Name::new(top), format!("{e:#}"));
            }
            return Ok(false);
        }
        let mut formers = old.below(top).peekable();
        let mut stack = Vec::from_iter(inode);
        while let Some(inode) = stack.pop() {
            let is_same = |name: &Name| name.as_os_str() == inode.path.as_os_str();
            while let Some((name, _)) = formers.next_if(|(n, _)| !is_same(n) && ***n < *inode.path)
            {
                self.forget(name);
            }
            let former = formers.next_if(|(name, _)| is_same(name));
            if inode.kind != Kind::Directory {
                self.file(inode, former)?;
                continue;
            }
            let children = self.children(&inode.path).and_then(|children| {
                let is_there = self.directory(&inode, former.map(|(_, entry)| entry))?;
                Ok(is_there.then_some(children))
            });
            match children {
                Ok(Some(children)) => stack.extend(children),
                Ok(None) => former.iter().for_each(|(name, _)| self.forget(name)),
                Err(e) => {
                    while formers.next_if(|(name, _)| name.starts_with(&inode.path)).is_some() {}
                    self.found.unread.insert(Name::new(inode.path), format!("{e:#}"));
                }
            }
        }
        formers.for_each(|(name, _)| self.forget(name));
        Ok(true)
    }

    /// The last one first.
    fn children(&mut self, directory: &Path) -> Result<Vec<Inode>> {
        self.watch.add(directory);
        let mut all = Vec::new();
        for child in if_present(fs::read_dir(directory))?.into_iter().flatten() {
            let child = child?;
            let path = child.path();
            if self.filter.excludes(&path) || self.mounts.iter().any(|mount| **mount == *path) {
                continue;
            }
            all.extend(if_present(child.metadata())?.and_then(|about| Inode::new(path, &about)));
        }
        all.sort_unstable_by(|one, other| other.path.as_os_str().cmp(one.path.as_os_str()));
        Ok(all)
    }

    /// Returns whether it is still there.
    fn directory(&mut self, inode: &Inode, former: Option<&Entry>) -> Result<bool> {
        if former.is_some_and(|former| former.stamp == Some(inode.stamp)) {
            return Ok(true);
        }
        let Some(entry) = self.reader.entry(&inode.path, inode.kind, former)? else {
            return Ok(false);
        };
        self.found.entries.push((Name::new(&inode.path), Some(entry)));
        Ok(true)
    }

    fn file(&mut self, inode: Inode, former: Option<(&Name, &Entry)>) -> Result<()> {
        let is_known = former
            .is_some_and(|(_, e)| e.stamp == Some(inode.stamp) && e.modified == inode.modified);
        // The other nodes keep the last complete version during an upload.
        if is_known || self.watch.unfinished.contains_key(&inode.path) {
            return Ok(());
        }
        self.found.has_hard_link |=
            inode.has_other_names && former.is_some_and(|(_, e)| e.modified != inode.modified);
        let name = former.map_or_else(|| Name::new(&inode.path), |(name, _)| name.clone());
        self.changed.push((name, inode.kind));
        self.changed_bytes += inode.bytes;
        ensure!(self.changed.len() + self.found.entries.len() <= 2 * ENTRIES_MAX, TooLarge);
        Ok(())
    }

    /// Reads the files that have changed, unless there are too many.
    pub(crate) fn finish(self) -> Result<Found> {
        let Self { old, mut found, changed, changed_bytes, .. } = self;
        let names = found.entries.iter().map(|(name, _)| name).chain(changed.iter().map(|c| &c.0));
        let formers = names.filter_map(|name| old.get(name));
        let (count, bytes) = formers.fold((0, 0), |sum, e| (sum.0 + 1, sum.1 + e.bytes()));
        let new = changed.len() + found.entries.iter().filter(|(_, new)| new.is_some()).count();
        ensure!(old.entries().len() - count + new <= ENTRIES_MAX, TooLarge);
        ensure!(old.bytes() - bytes + changed_bytes <= BYTES_MAX, TooLarge);
        let read = |share: &[(Name, Kind)]| -> Vec<Result<Option<Entry>>> {
            let mut reader = Reader::new();
            share.iter().map(|(name, kind)| reader.entry(name, *kind, old.get(name))).collect()
        };
        found.entries.reserve_exact(changed.len());
        thread::scope(|scope| {
            let shares = changed.chunks(changed.len().div_ceil(READERS).max(1));
            let readers: Vec<_> = shares.map(|share| scope.spawn(move || read(share))).collect();
            let results =
                readers.into_iter().flat_map(|r| r.join().unwrap_or_else(|e| resume_unwind(e)));
            for ((name, _), result) in changed.iter().zip(results) {
                match result {
                    Ok(entry) => found.entries.push((name.clone(), entry)),
                    Err(e) => drop(found.unread.insert(name.clone(), format!("{e:#}"))),
                }
            }
        });
        found.entries.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        Ok(found)
    }
}

pub(crate) struct Reader {
    accounts: Accounts,
    buffer: Vec<u8>,
}

impl Reader {
    pub(crate) fn new() -> Self {
        Self { accounts: Accounts::default(), buffer: vec![0; BUFFER_BYTES] }
    }

    /// None: the path no longer has such a thing, which the watch reports.
    pub(crate) fn entry(
        &mut self,
        path: &Path,
        kind: Kind,
        former: Option<&Entry>,
    ) -> Result<Option<Entry>> {
        let file = match kind {
            Kind::Link => Ok(None),
            _ => nofollow::open(path).map(Some),
        };
        let about = match &file {
            Ok(Some(file)) => Some(file.metadata()?),
            _ => if_present(path.symlink_metadata())?,
        };
        let Some(about) = about.filter(|about| Kind::of(about.file_type()) == Some(kind)) else {
            return Ok(None);
        };
        let Some(file) = if_present(file)? else { return Ok(None) };
        let changed = Duration::new(about.ctime().cast_unsigned(), about.ctime_nsec().try_into()?);
        let is_fresh =
            (SystemTime::UNIX_EPOCH + changed).elapsed().is_ok_and(|age| age < CLOCK_TICK);
        let content = match &file {
            Some(_) if kind == Kind::Directory => Content::Directory,
            Some(file) => copy_content(file.take(about.len()), io::sink(), &mut self.buffer)?,
            None => match if_present(fs::read_link(path))? {
                Some(target) => Content::Link(target.into()),
                None => return Ok(None),
            },
        };
        let former = former.map(|former| &*former.attributes);
        let attributes = self.accounts.read(file.as_ref(), &about, former)?.into();
        let stamp = (!is_fresh).then(|| stamp(&about));
        Ok(Some(Entry { content, attributes, modified: modified(&about), dot: None, stamp }))
    }
}
