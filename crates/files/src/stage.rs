//! The changed files of the next state, complete and checked, in a directory that stands for `/`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::{OpenOptionsExt, lchown, symlink};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};

use anyhow::{Context, Result, ensure};
use rustix::fs::{Timespec, Timestamps, UTIME_OMIT, futimens, syncfs};

use crate::attributes::Accounts;
use crate::kept::room;
use crate::manifest::{Changes, Content, Entry, Manifest, Name, are_alike, position};
use crate::nofollow::{below, if_present};
use crate::wire::{Source, Version};

/// What a copy leaves free. The cluster database is usually on the same file system.
const RESERVE_BYTES: u64 = 128 << 20;
/// One batch is flushed while the next arrives. A write of the cluster database may wait for both.
const BATCH_BYTES: u64 = 128 << 20;

pub(crate) struct Stage {
    pub(crate) root: PathBuf,
    accounts: Accounts,
    /// The files that have arrived. The next attempt does not fetch them again.
    arrived: Vec<(Name, Entry)>,
}

/// Refuses to take the last room of the file system that has, or would have, this path.
pub(crate) fn check_room(path: &Path, bytes: u64) -> Result<()> {
    let (free, all) = room(path)?;
    ensure!(
        bytes == 0 || free >= bytes + RESERVE_BYTES.min(all / 20),
        "the file system of {} has {} MiB free, and the copy needs {} MiB and a reserve",
        path.display(),
        free >> 20,
        bytes.div_ceil(1 << 20)
    );
    Ok(())
}

pub(crate) fn set_modified(file: &File, (tv_sec, tv_nsec): (i64, i64)) -> Result<()> {
    let last_access = Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT };
    Ok(futimens(
        file,
        &Timestamps { last_access, last_modification: Timespec { tv_sec, tv_nsec } },
    )?)
}

fn finish(flush: Option<JoinHandle<rustix::io::Result<()>>>) -> Result<()> {
    Ok(flush.map_or(Ok(()), |thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))?)
}

/// What a [`Stage`] still lacks.
#[derive(Default)]
pub(crate) struct Layout {
    /// The files, by their positions among the changes.
    pub(crate) missing: Vec<usize>,
    /// The directories, which lack their attributes.
    directories: BTreeSet<Name>,
}

impl Layout {
    pub(crate) fn bytes(&self, changes: &Changes) -> u64 {
        let entries = self.missing.iter().flat_map(|&at| &changes[at].1);
        entries.map(|entry| entry.bytes().next_multiple_of(4096)).sum()
    }
}

impl Stage {
    pub(crate) fn new(root: PathBuf) -> Self {
        Self { root, accounts: Accounts::default(), arrived: Vec::new() }
    }

    /// Its files are about to leave it.
    pub(crate) fn forget(&mut self) {
        self.arrived = Vec::new();
    }

    pub(crate) fn clear(&mut self) -> Result<()> {
        self.forget();
        if_present(fs::remove_dir_all(&self.root))?;
        Ok(())
    }

    /// Makes the directories and links of these changes, and the directories that they are in.
    pub(crate) fn lay_out(&mut self, own: &Manifest, changes: &Changes) -> Result<Layout> {
        let former = self.root.with_extension("former");
        if_present(fs::remove_dir_all(&former))?;
        if_present(fs::rename(&self.root, &former))?;
        let arrived: BTreeMap<Name, Entry> =
            std::mem::take(&mut self.arrived).into_iter().collect();
        self.accounts = Accounts::default();
        let mut layout = Layout::default();
        // The test sees the stage over the real files, so it has no directory that is to vanish.
        let stays = |path: &&Path| match position(changes, path) {
            Some(at) => changes[at].1.as_ref().is_some_and(Entry::is_directory),
            None => true,
        };
        for (at, (name, entry)) in changes.iter().enumerate() {
            if are_alike(own.get(name), entry.as_ref()) {
                continue;
            }
            let is_directory = entry.as_ref().is_some_and(Entry::is_directory);
            let mut above = name.ancestors().skip(usize::from(!is_directory));
            let directory = if entry.is_some() { above.next() } else { above.find(stays) };
            if let Some(directory) = directory.filter(|path| !layout.directories.contains(*path)) {
                fs::create_dir_all(below(&self.root, directory))?;
                layout.directories.extend(directory.ancestors().map(Name::new));
            }
            let Some(entry) = entry else { continue };
            match &entry.content {
                Content::Directory => {}
                Content::Link(target) => {
                    let place = below(&self.root, name);
                    let (user, group) = self.accounts.owner(&entry.attributes)?;
                    symlink(target, &place)?;
                    lchown(&place, Some(user), Some(group))?;
                }
                Content::File { .. } if arrived.get(name) == Some(entry) => {
                    fs::rename(below(&former, name), below(&self.root, name))?;
                    self.arrived.push((name.clone(), entry.clone()));
                }
                Content::File { .. } => layout.missing.push(at),
            }
        }
        if_present(fs::remove_dir_all(&former))?;
        Ok(layout)
    }

    /// Gets what the source has of the missing files. A [`Version::Latest`] is entered in the changes.
    pub(crate) fn fetch(
        &mut self,
        source: &mut Source,
        version: Version,
        changes: &mut Changes,
        layout: &mut Layout,
    ) -> Result<()> {
        let content = |&at: &usize| Some((changes[at].0.clone(), changes[at].1.clone()?.content));
        let files: Vec<(Name, Content)> = layout.missing.iter().filter_map(content).collect();
        if files.is_empty() || !source.request(version, files)? {
            return Ok(());
        }
        let mut unflushed = 0;
        let mut flush = None;
        for at in std::mem::take(&mut layout.missing) {
            let (name, Some(entry)) = &mut changes[at] else { continue };
            let stored = self.store(source, name, entry);
            let Some(file) = stored.with_context(|| format!("cannot copy {}", name.display()))?
            else {
                layout.missing.push(at);
                continue;
            };
            self.arrived.push((name.clone(), entry.clone()));
            unflushed += entry.bytes();
            if unflushed > BATCH_BYTES {
                unflushed = 0;
                finish(flush.take())?;
                flush = Some(thread::Builder::new().spawn(|| syncfs(file))?);
            }
        }
        finish(flush)
    }

    /// None: the source lacks the file, or it has changed there.
    fn store(
        &mut self,
        source: &mut Source,
        name: &Name,
        entry: &mut Entry,
    ) -> Result<Option<File>> {
        let Some(length) = source.next_file(entry.bytes())? else { return Ok(None) };
        if length > entry.bytes() {
            check_room(&self.root, length)?;
        }
        let place = below(&self.root, name);
        let file = File::options().write(true).create_new(true).mode(0o600).open(&place)?;
        let (content, is_whole) = source.copy_file(length, &file)?;
        if content != entry.content && !is_whole {
            fs::remove_file(place)?;
            return Ok(None);
        }
        entry.content = content;
        self.accounts.set(&file, &entry.attributes)?;
        set_modified(&file, entry.modified)?;
        Ok(Some(file))
    }

    /// Last, so that no file inherits an access control list. The test sees these directories.
    pub(crate) fn complete(
        &mut self,
        own: &Manifest,
        changes: &Changes,
        layout: &Layout,
    ) -> Result<()> {
        for name in &layout.directories {
            let new = position(changes, name).and_then(|at| changes[at].1.as_ref());
            if let Some(entry) = new.or_else(|| own.get(name)).filter(|entry| entry.is_directory())
            {
                let directory = File::open(below(&self.root, name))?;
                let set = self.accounts.set(&directory, &entry.attributes);
                set.with_context(|| name.display().to_string())?;
            }
        }
        Ok(())
    }
}
