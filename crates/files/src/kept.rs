//! The history of the listed files, and the versions that copies have replaced (docs/format.md).
//!
//! Each change has a record of what its paths had before. A copy also leaves those files, in a
//! directory that stands for `/`. Records and directories expire, the oldest first. A file is deleted
//! only if its record says that another node had it. Any other one moves to the backups, for good.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::Read;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use rustix::fs::statvfs;
use serde::{Deserialize, Serialize};
use walkdir::WalkDir;
use wolfpack_admin::files::KEPT_DAYS;
use wolfpack_host::{lock, replace_file};

use crate::index::FORMAT;
use crate::manifest::{Content, Entry, Name};
use crate::mover::{Mover, list};
use crate::nofollow::{below, if_present};
use crate::walk::{Kind, Reader};

const SECOND_US: u64 = 1_000_000;
const BLOCK_BYTES: u64 = 4096;
/// For a record and the directories of a change.
const OVERHEAD_BYTES: u64 = 8 * BLOCK_BYTES;
/// The history takes at most this share of its file system, and leaves as much free.
const SHARE: u64 = 10;
const HISTORY_BYTES_MAX: u64 = 20 << 30;
/// Caps the room that it leaves, and that of a group's stray changes in the backups.
const ROOM_BYTES_MAX: u64 = 1 << 30;
const RECORD: &str = ".record";
/// Has the time from which a group's records are complete.
const SINCE: &str = "since";
/// Ends the name of a directory with a node's own files from before its first copy.
const FIRST: &str = "-first";

/// What a path had before a change.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Former {
    pub(crate) name: Name,
    pub(crate) entry: Option<Entry>,
    /// It may exist on no other node.
    pub(crate) is_unique: bool,
}

/// One change of a group's files. The oldest sorts first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Change {
    time_us: u64,
    group: String,
}

impl Change {
    pub(crate) fn name(&self) -> String {
        format!("{}.{:06}", self.time_us / SECOND_US, self.time_us % SECOND_US)
    }

    fn parse(group: &str, name: &str) -> Option<Self> {
        let time_us = name.trim_end_matches(RECORD).replace('.', "").parse().ok()?;
        Some(Self { time_us, group: group.into() })
    }
}

#[derive(Debug)]
pub(crate) struct Kept {
    top: PathBuf,
    backups: PathBuf,
    /// The changes that are complete, with the room that each takes.
    sizes: Mutex<BTreeMap<Change, u64>>,
}

pub(crate) fn children(directory: &Path) -> Result<Vec<(String, PathBuf)>> {
    let mut all = Vec::new();
    for child in if_present(fs::read_dir(directory))?.into_iter().flatten() {
        let child = child?;
        all.push((child.file_name().to_string_lossy().into(), child.path()));
    }
    Ok(all)
}

/// Only root can enter it. Returns it without links.
pub(crate) fn private_directory(path: &Path) -> Result<PathBuf> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.and_then(|()| path.canonicalize())
        .with_context(|| format!("cannot make {}", path.display()))
}

/// The free and all bytes of the file system that has, or would have, this path.
pub(crate) fn room(path: &Path) -> Result<(u64, u64)> {
    let disk = path.ancestors().find_map(|above| statvfs(above).ok()).context("no file system")?;
    Ok((disk.f_bavail.saturating_mul(disk.f_frsize), disk.f_blocks.saturating_mul(disk.f_frsize)))
}

fn now_us() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_secs() * SECOND_US + u64::from(now.subsec_micros())
}

fn used_bytes(top: &Path) -> impl Iterator<Item = u64> + use<> {
    let all = WalkDir::new(top).into_iter().flatten();
    all.filter_map(|entry| {
        Some((entry.path().symlink_metadata().ok()?.blocks() * 512).max(BLOCK_BYTES))
    })
}

impl Kept {
    pub(crate) fn open(top: &Path, backups: &Path) -> Result<Self> {
        let top = private_directory(top)?;
        let mut sizes = BTreeMap::new();
        for (group, directory) in children(&top)? {
            for (name, path) in children(&directory)? {
                let Some(change) = Change::parse(&group, &name) else { continue };
                if name.ends_with(RECORD) {
                    let mut start = Vec::new();
                    File::open(&path)?.take(16).read_to_end(&mut start)?;
                    let (_, bytes): (u16, u64) = postcard::from_bytes(&start).unwrap_or_default();
                    sizes.insert(change, bytes);
                } else if !directory.join(name + RECORD).exists() {
                    sizes.insert(change, used_bytes(&path).sum());
                }
            }
        }
        Ok(Self { top, backups: backups.into(), sizes: Mutex::new(sizes) })
    }

    /// For the files that the change replaces.
    pub(crate) fn directory(&self, change: &Change) -> PathBuf {
        self.top.join(&change.group).join(change.name())
    }

    fn record_file(&self, change: &Change) -> PathBuf {
        self.top.join(&change.group).join(change.name() + RECORD)
    }

    /// Those of its files that no other node had.
    pub(crate) fn backup(&self, change: &Change) -> Option<PathBuf> {
        let names = [change.name(), change.name() + FIRST];
        names
            .map(|name| self.backups.join(&change.group).join(name))
            .into_iter()
            .find(|p| p.exists())
    }

    fn since_us(&self, group: &str) -> Option<u64> {
        fs::read_to_string(self.top.join(group).join(SINCE)).ok()?.trim().parse().ok()
    }

    fn set_since(&self, group: &str, time_us: u64) -> Result<()> {
        let file = private_directory(&self.top.join(group))?.join(SINCE);
        Ok(replace_file(&file, time_us.to_string().as_bytes(), 0o600)?)
    }

    /// The node's files are the group's from now on. `is_anew`: they were not so far.
    pub(crate) fn begin(&self, group: &str, is_anew: bool) -> Result<()> {
        if is_anew || self.since_us(group).is_none() {
            self.set_since(group, now_us())?;
        }
        Ok(())
    }

    /// `has_files`: a copy makes the change, and so leaves the former files. [`Self::enter`] must follow.
    pub(crate) fn record(
        &self,
        group: &str,
        formers: &[Former],
        has_files: bool,
    ) -> Result<Change> {
        // The order of the changes must outlast a clock that is set back.
        let last_us = lock(&self.sizes).last_key_value().map_or(0, |(last, _)| last.time_us);
        let change = Change { time_us: now_us().max(last_us + 1), group: group.into() };
        let record = postcard::to_vec(&formers)?;
        let mut bytes = OVERHEAD_BYTES + record.len() as u64;
        if has_files {
            let files = formers.iter().filter(|f| !f.is_unique).filter_map(|f| f.entry.as_ref());
            bytes += files.map(|e| e.bytes().max(1).next_multiple_of(BLOCK_BYTES)).sum::<u64>();
        }
        private_directory(&self.top.join(group))?;
        let file = self.record_file(&change);
        replace_file(&file, &[postcard::to_vec(&(FORMAT, bytes))?, record].concat(), 0o600)
            .with_context(|| format!("cannot write {}", file.display()))?;
        Ok(change)
    }

    /// None: it has no record, as those of 0.4.0. A damaged record has no paths.
    fn read(&self, change: &Change) -> Result<Option<(u64, Vec<Former>)>> {
        Ok(if_present(fs::read(self.record_file(change)))?.map(
            |bytes| match postcard::from_bytes::<(u16, u64, Vec<Former>)>(&bytes) {
                Ok((FORMAT, bytes, formers)) => (bytes, formers),
                _ => (0, Vec::new()),
            },
        ))
    }

    /// The change is complete, and may expire.
    pub(crate) fn enter(&self, change: Change) -> Result<()> {
        let (bytes, _) = self.read(&change)?.unwrap_or_default();
        lock(&self.sizes).insert(change, bytes);
        self.make_room(0)
    }

    /// Moves to the backups what `top` has of a change, unless it is just what another node had.
    pub(crate) fn rescue(&self, change: &Change, top: &Path) -> Result<()> {
        let mut files = list(top, "/".as_ref())?;
        files.retain(|(_, kind)| *kind != Kind::Directory);
        if files.is_empty() {
            return Ok(());
        }
        let Some((_, formers)) = self.read(change)? else { return Ok(()) };
        let mut reader = Reader::new();
        files.retain(|(path, kind)| {
            let former = formers.binary_search_by(|former| (*former.name).cmp(path)).ok();
            let shared = former.map(|at| &formers[at]).filter(|former| !former.is_unique);
            let Some(shared) = shared.and_then(|former| former.entry.as_ref()) else { return true };
            let found = reader.entry(&below(top, path), *kind, None);
            !matches!(found, Ok(Some(found)) if found.content == shared.content)
        });
        let is_first = formers.iter().flat_map(|former| &former.entry).any(|e| e.dot.is_none());
        self.back_up(
            top,
            &change.group,
            &(change.name() + if is_first { FIRST } else { "" }),
            &files,
        )
    }

    fn back_up(&self, top: &Path, group: &str, name: &str, all: &[(PathBuf, Kind)]) -> Result<()> {
        if all.is_empty() {
            return Ok(());
        }
        let mut mover = Mover::new(top, &private_directory(&self.backups.join(group))?.join(name));
        all.iter().try_for_each(|(path, kind)| mover.carry(path, *kind))?;
        mover.finish()
    }

    /// Takes in the files of a change that lie on another file system, if there is room for them.
    pub(crate) fn collect(&self, change: &Change, top: &Path) -> Result<()> {
        let bytes = used_bytes(top).sum();
        self.make_room(bytes)?;
        if !self.has_room(bytes)? {
            return Ok(());
        }
        let mut mover = Mover::new(top, &self.directory(change));
        list(top, "/".as_ref())?.iter().try_for_each(|(path, kind)| mover.carry(path, *kind))?;
        mover.finish()
    }

    pub(crate) fn has_room(&self, bytes: u64) -> Result<bool> {
        let (free, all) = room(&self.top)?;
        Ok(free >= bytes + ROOM_BYTES_MAX.min(all / SHARE))
    }

    /// Whether the backups can take more of a group's stray changes.
    pub(crate) fn has_room_for_strays(&self, group: &str) -> Result<bool> {
        let (free, all) = room(&self.backups)?;
        let limit = ROOM_BYTES_MAX.min(all / SHARE);
        let mut changes = children(&self.backups.join(group))?;
        changes.retain(|(name, _)| !name.ends_with(FIRST));
        let mut sizes = changes.iter().flat_map(|(_, path)| used_bytes(path));
        Ok(free > limit && sizes.try_fold(limit, u64::checked_sub).is_some())
    }

    /// Drops the oldest changes until the history keeps its limits, and so many bytes can be written.
    pub(crate) fn make_room(&self, bytes: u64) -> Result<()> {
        let mut sizes = lock(&self.sizes);
        let (free, all) = room(&self.top)?;
        // No history is given up for a copy that cannot fit anyway.
        if bytes > free + sizes.values().sum::<u64>() {
            return Ok(());
        }
        // The largest change does not count, or the deletion of all files could not be undone.
        let largest = sizes.iter().max_by_key(|(_, bytes)| **bytes).map(|(at, _)| at.clone());
        let counted =
            |change: &Change, bytes: u64| if Some(change) == largest.as_ref() { 0 } else { bytes };
        let mut used: u64 = sizes.iter().map(|(change, bytes)| counted(change, *bytes)).sum();
        let expired_us = now_us().saturating_sub(KEPT_DAYS * 86_400 * SECOND_US);
        while let Some(oldest) = sizes.first_entry() {
            let is_full = used > HISTORY_BYTES_MAX.min(all / SHARE) || !self.has_room(bytes)?;
            if !is_full && oldest.key().time_us > expired_us {
                break;
            }
            self.drop_change(oldest.key())?;
            let (change, bytes) = oldest.remove_entry();
            used -= counted(&change, bytes);
        }
        Ok(())
    }

    fn drop_change(&self, change: &Change) -> Result<()> {
        let directory = self.directory(change);
        // A program that had a file open may have written to it since.
        self.rescue(change, &directory)?;
        if_present(fs::remove_dir_all(directory))?;
        if self.since_us(&change.group).is_some_and(|since_us| since_us < change.time_us) {
            self.set_since(&change.group, change.time_us)?;
        }
        if_present(fs::remove_file(self.record_file(change)))?;
        Ok(())
    }

    pub(crate) fn prune(&self) -> Result<()> {
        for (group, directory) in children(&self.top)? {
            // 0.4.0 has kept them here.
            for (name, path) in children(&directory)?.iter().filter(|(n, _)| n.ends_with(FIRST)) {
                self.back_up(path, &group, name, &list(path, "/".as_ref())?)?;
                fs::remove_dir_all(path)?;
            }
        }
        self.make_room(0)
    }

    fn changes_after(&self, group: &str, time_us: u64) -> Vec<Change> {
        let is_wanted = |change: &&Change| change.group == group && change.time_us > time_us;
        lock(&self.sizes).keys().filter(is_wanted).cloned().collect()
    }

    /// What the paths had at a time, for all that have changed since.
    pub(crate) fn state_at(
        &self,
        group: &str,
        time_us: u64,
    ) -> Result<BTreeMap<Name, Option<Entry>>> {
        let mut state = BTreeMap::new();
        for change in self.changes_after(group, time_us) {
            let (_, formers) = self.read(&change)?.unwrap_or_default();
            for Former { name, entry, .. } in formers {
                state.entry(name).or_insert(entry);
            }
        }
        // Last, because records may expire meanwhile.
        let since_us = self.since_us(group).unwrap_or_else(now_us);
        let age_s = now_us().saturating_sub(since_us) / SECOND_US;
        ensure!(since_us <= time_us, "the history of the files goes back only {}", in_words(age_s));
        Ok(state)
    }

    /// The places of those of these versions that the node has kept.
    pub(crate) fn find(
        &self,
        group: &str,
        all: &[(Name, Content)],
    ) -> Result<BTreeMap<Name, PathBuf>> {
        let mut wanted: BTreeMap<&Name, &Content> = all.iter().map(|(n, c)| (n, c)).collect();
        let mut found = BTreeMap::new();
        for change in self.changes_after(group, 0).iter().rev() {
            let tops = [self.directory(change)].into_iter().chain(self.backup(change));
            let tops: Vec<PathBuf> = tops.flat_map(fs::canonicalize).collect();
            if wanted.is_empty() || tops.is_empty() {
                continue;
            }
            for Former { name, entry, .. } in self.read(change)?.unwrap_or_default().1 {
                if entry.is_some_and(|entry| wanted.get(&name) == Some(&&entry.content))
                    && let Some(place) =
                        tops.iter().map(|top| below(top, &name)).find(|place| place.exists())
                {
                    wanted.remove(&name);
                    found.insert(name, place);
                }
            }
        }
        Ok(found)
    }
}

fn in_words(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} minutes", seconds / 60),
        _ => format!("{} hours", seconds / 3600),
    }
}
