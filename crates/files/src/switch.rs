//! Replaces this node's files by a staged state, with a redo log.
//!
//! The stage is durable before the [`Journal`] is written. Until then the node has the former state.
//! From then on [`Journal::apply`] can be repeated until it succeeds, and no resource of the group
//! starts before the journal is gone. So an application sees one state or the other, wherever a power
//! cut falls.
//!
//! No step overwrites or deletes a file: it exchanges or moves it. So whatever a path has at that
//! moment is kept, also if it was saved after the last scan.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::fs::{
    AtFlags, CWD, FileType, IFlags, Mode, RenameFlags, StatxFlags, ioctl_getflags, mkdirat,
    renameat, renameat_with, statat, statx, syncfs, unlinkat,
};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::attributes::Accounts;
use crate::kept::{Change, Kept};
use crate::manifest::{
    Attributes, Changes, Delta, Entry, Manifest, Name, SharedAttributes, position,
};
use crate::mover::{Mover, list};
use crate::nofollow::{self, Parent, below, if_present};
use crate::scope::{SET_ASIDE, Scope};
use crate::stage::{check_room, set_modified};
use crate::walk::{Kind, Reader, modified, stamp};

const FLUSHED_SINGLY_MAX: usize = 100;
/// In a [`Side`].
const NEW: &str = "new";
const OLD: &str = "old";

/// What is done at one path.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Step {
    /// It gets these attributes, and is made if it is missing.
    Directory(SharedAttributes),
    /// The path gets the staged file or link, or the staged directory with all in it. A repetition knows
    /// that by its inode from the former one, which an exchange leaves in its place.
    Put {
        inode: u64,
    },
    /// Only the file's time changes.
    Touch((i64, i64)),
    Remove,
    /// A directory that still has exceptions in it stays.
    RemoveDirectory,
}

/// The steps that make these changes. `parents`: the directories above the roots.
pub(crate) fn plan(
    own: &Manifest,
    parents: &BTreeMap<Name, Attributes>,
    changes: &Changes,
) -> Vec<(Name, Step)> {
    let mut steps = Vec::new();
    for (name, new) in changes.iter().rev() {
        let Some(old) = own.get(name) else { continue };
        if old.is_directory() && !new.as_ref().is_some_and(Entry::is_directory) {
            steps.push((name.clone(), Step::RemoveDirectory));
        } else if new.is_none() {
            steps.push((name.clone(), Step::Remove));
        }
    }
    for (above, attributes) in parents {
        if !own.head.parents.contains_key(above)
            && changes.iter().any(|(name, new)| new.is_some() && name.starts_with(above))
        {
            steps.push((above.clone(), Step::Directory(attributes.clone().into())));
        }
    }
    let mut put: Option<&Name> = None;
    for (name, new) in changes {
        let Some(new) = new else { continue };
        if put.is_some_and(|above| name.starts_with(above)) {
            continue;
        }
        let step = match own.get(name) {
            Some(old) if old.is_like(new) && old.modified == new.modified => continue,
            Some(old) if old.is_like(new) => Step::Touch(new.modified),
            Some(old) if old.is_directory() && new.is_directory() => {
                Step::Directory(new.attributes.clone())
            }
            _ => {
                put = Some(name);
                Step::Put { inode: 0 }
            }
        };
        steps.push((name.clone(), step));
    }
    steps
}

/// Makes the changes at these paths durable. For a few, it spares the rest of their file system.
pub(crate) fn flush(scope: &Scope, changed: &Changes) -> Result<()> {
    if changed.len() > FLUSHED_SINGLY_MAX {
        let tops = scope.roots.iter().filter_map(|root| Some((volume(root).ok()?.0, root)));
        for root in BTreeMap::from_iter(tops).into_values() {
            root.ancestors().flat_map(nofollow::open_directory).take(1).try_for_each(syncfs)?;
        }
        return Ok(());
    }
    let paths = BTreeSet::from_iter(changed.iter().flat_map(|(name, _)| name.ancestors().take(2)));
    // Links and deletions are in their directories.
    for file in paths.into_iter().flat_map(nofollow::open) {
        match file.sync_all() {
            Err(e) if e.kind() != ErrorKind::InvalidInput => return Err(e.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Files can be renamed only where this is the same.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Volume {
    mount: u64,
    /// Or the subvolume.
    device: (u32, u32),
    /// A directory under a project quota takes only files of its project.
    has_project: bool,
}

/// That of this directory, or of the nearest one above that exists, and which one that is.
fn volume(path: &Path) -> Result<(Volume, &Path)> {
    let mut all = path.ancestors().filter_map(|above| {
        let about = statx(CWD, above, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::MNT_ID).ok()?;
        if !FileType::from_raw_mode(about.stx_mode.into()).is_dir() {
            return None;
        }
        let flags = File::open(above).and_then(|directory| Ok(ioctl_getflags(directory)?));
        let volume = Volume {
            mount: about.stx_mnt_id,
            device: (about.stx_dev_major, about.stx_dev_minor),
            has_project: flags.is_ok_and(|flags| flags.contains(IFlags::PROJECT_INHERIT)),
        };
        Some((volume, above))
    });
    all.next().context("no file system")
}

/// Holds the new and the former files of a volume other than the stage's, for the time of a switch.
#[derive(Debug, Serialize, Deserialize)]
struct Side {
    /// The top of that volume.
    top: Name,
    directory: Name,
}

impl Side {
    fn make(top: &Path, group: &str) -> Result<Self> {
        let directory = Name::new(top.join(format!("{SET_ASIDE}-{group}")));
        // An attempt has ended before its journal.
        if_present(fs::remove_dir_all(&directory))?;
        let made = DirBuilder::new().mode(0o700).create(&directory);
        made.with_context(|| format!("cannot write in {}", top.display()))?;
        Ok(Self { top: Name::new(top), directory })
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Journal {
    pub(crate) change: Change,
    sides: Vec<Side>,
    /// In the order in which they are taken, each with the number of its side.
    pub(crate) steps: Vec<(Name, Step, Option<usize>)>,
    /// What becomes of the manifest.
    pub(crate) delta: Delta,
}

impl Journal {
    /// Brings each staged file to the volume of its path, durably. `id`: that of the group.
    pub(crate) fn prepare(
        id: &str,
        stage: &Path,
        change: Change,
        steps: Vec<(Name, Step)>,
        delta: Delta,
    ) -> Result<Self> {
        let mut journal = Self { change, sides: Vec::new(), steps: Vec::new(), delta };
        let (home, _) = volume(stage)?;
        let mut known: BTreeMap<PathBuf, Option<usize>> = BTreeMap::new();
        for (name, step) in steps {
            let directory = name.parent().unwrap_or(&name);
            if !known.contains_key(directory) {
                known.insert(directory.into(), journal.side_for(directory, home, id)?);
            }
            let side = known[directory];
            journal.steps.push((name, step, side));
        }
        for (number, side) in journal.sides.iter().enumerate() {
            let mut staged = Vec::new();
            for (name, step, at) in &journal.steps {
                if matches!(step, Step::Put { .. }) && *at == Some(number) {
                    staged.extend(list(stage, name)?);
                }
            }
            let sizes = staged.iter().flat_map(|(path, _)| below(stage, path).symlink_metadata());
            check_room(&side.top, sizes.map(|about| about.len()).sum())?;
            let mut mover = Mover::new(stage, &side.directory.join(NEW));
            staged.iter().try_for_each(|(path, kind)| mover.carry(path, *kind))?;
            mover.finish()?;
        }
        for (name, step, side) in &mut journal.steps {
            if let Step::Put { inode } = step {
                let top =
                    side.map_or_else(|| stage.into(), |at| journal.sides[at].directory.join(NEW));
                *inode = below(&top, name).symlink_metadata()?.ino();
            }
        }
        journal.flush(stage)?;
        Ok(journal)
    }

    fn side_for(&mut self, directory: &Path, home: Volume, id: &str) -> Result<Option<usize>> {
        let (own, nearest) = volume(directory)?;
        if own == home && !own.has_project {
            return Ok(None);
        }
        let is_on_it = |above: &&Path| volume(above).is_ok_and(|(other, _)| other == own);
        let top = nearest.ancestors().take_while(is_on_it).last().unwrap_or(nearest);
        if let Some(known) = self.sides.iter().position(|side| *side.top == *top) {
            return Ok(Some(known));
        }
        self.sides.push(Side::make(top, id)?);
        Ok(Some(self.sides.len() - 1))
    }

    fn flush(&self, stage: &Path) -> Result<()> {
        for top in self.sides.iter().map(|side| &*side.top).chain(stage.parent()) {
            syncfs(File::open(top)?)?;
        }
        Ok(())
    }

    /// Takes all steps, also those that an interrupted call has taken. They are durable on return.
    /// Returns the paths that have to stay as they are, and why.
    pub(crate) fn apply(&mut self, stage: &Path, kept: &Kept) -> Result<BTreeMap<Name, String>> {
        let mut home = Target::new(stage.into(), kept.directory(&self.change));
        let directories = self.sides.iter().map(|side| &side.directory);
        let mut sides: Vec<Target> =
            directories.map(|at| Target::new(at.join(NEW), at.join(OLD))).collect();
        let mut troubles = BTreeMap::new();
        for (name, step, side) in &self.steps {
            let target = side.map_or(&mut home, |at| &mut sides[at]);
            let new = position(&self.delta.entries, name).map(|at| &mut self.delta.entries[at].1);
            match target.take(name, step, new) {
                Ok(()) => {}
                Err(Failure::OfThePath(e)) => {
                    troubles
                        .insert(name.clone(), format!("cannot replace {}: {e}", name.display()));
                }
                Err(Failure::OfTheSwitch(e)) => {
                    return Err(e.context(format!("cannot replace {}", name.display())));
                }
            }
        }
        for (name, entry) in &mut self.delta.entries {
            if let Some(entry) = entry.as_mut().filter(|e| e.stamp.is_none() && !e.is_directory())
                && let Ok(about) = name.symlink_metadata()
                && about.is_file()
                && (about.len(), modified(&about)) == (entry.bytes(), entry.modified)
            {
                entry.stamp = Some(stamp(&about));
            }
        }
        self.flush(stage)?;
        Ok(troubles)
    }

    /// After the switch, or instead of it: brings the former files to their lasting places.
    pub(crate) fn settle(&self, kept: &Kept) -> Result<()> {
        kept.rescue(&self.change, &kept.directory(&self.change))?;
        for Side { directory, .. } in &self.sides {
            kept.rescue(&self.change, &directory.join(OLD))?;
            kept.collect(&self.change, &directory.join(OLD))?;
            if_present(fs::remove_dir_all(directory))?;
        }
        kept.enter(self.change.clone())
    }
}

enum Failure {
    /// The path is as it was, and the other steps go on.
    OfThePath(io::Error),
    /// The journal stays.
    OfTheSwitch(anyhow::Error),
}

impl From<io::Error> for Failure {
    fn from(e: io::Error) -> Self {
        let of_the_disk = [Errno::IO, Errno::NOSPC, Errno::DQUOT, Errno::ROFS];
        if Errno::from_io_error(&e).is_some_and(|errno| of_the_disk.contains(&errno)) {
            return Self::OfTheSwitch(e.into());
        }
        Self::OfThePath(e)
    }
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Self {
        io::Error::from(errno).into()
    }
}

/// A directory, and a name in it.
type Place<'a> = (&'a File, &'a OsStr);

/// Fails with `EXIST` if something is there.
fn rename_to_vacancy(from: Place<'_>, to: Place<'_>) -> Result<(), Errno> {
    match renameat_with(from.0, from.1, to.0, to.1, RenameFlags::NOREPLACE) {
        // NFS and ZFS before 2.2 have no such flags.
        Err(Errno::INVAL) => match statat(to.0, to.1, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => renameat(from.0, from.1, to.0, to.1),
            found => found.and(Err(Errno::EXIST)),
        },
        renamed => renamed,
    }
}

fn set_aside(name: &OsStr) -> io::Result<OsString> {
    let mut aside = name.to_owned();
    aside.push(format!("{SET_ASIDE}-{:x}", getrandom::u32()?));
    Ok(aside)
}

/// The paths of one volume.
struct Target {
    new: PathBuf,
    old: PathBuf,
    /// Gives the directories in `old` the attributes of the real ones.
    skeleton: Mover,
    accounts: Accounts,
}

impl Target {
    fn new(new: PathBuf, old: PathBuf) -> Self {
        let skeleton = Mover::new("/".as_ref(), &old);
        Self { new, old, skeleton, accounts: Accounts::default() }
    }

    /// `new`: the path's next entry.
    fn take(
        &mut self,
        path: &Path,
        step: &Step,
        new: Option<&mut Option<Entry>>,
    ) -> Result<(), Failure> {
        let mut parent = Parent::default();
        let real = parent.of(path);
        match step {
            Step::Directory(attributes) => {
                let real = real?;
                match mkdirat(real.0, real.1, Mode::RWXU) {
                    Err(Errno::EXIST) => self.provide(path)?,
                    made => made?,
                }
                let set = self.accounts.set(&nofollow::open_directory(path)?, attributes);
                Ok(set.map_err(io::Error::other)?)
            }
            Step::Put { inode } => self.put(path, real, *inode),
            Step::Touch(time) => {
                Ok(set_modified(&nofollow::open(path)?, *time).map_err(io::Error::other)?)
            }
            // In a repetition, a directory above may be gone, or be the file or link that replaces it.
            Step::Remove | Step::RemoveDirectory => match real {
                Err(e) if e.raw_os_error().is_none() => Ok(()),
                real => match if_present(real)? {
                    None => Ok(()),
                    Some(real) if *step == Step::Remove => self.remove(path, real),
                    Some(real) => self.remove_directory(path, real, new),
                },
            },
        }
    }

    fn provide(&mut self, directory: &Path) -> Result<(), Failure> {
        self.skeleton.provide(directory).map_err(Failure::OfTheSwitch)
    }

    /// Moves what is at `from` among the former files, as that of `path`.
    fn keep(&mut self, from: Place<'_>, path: &Path) -> Result<(), Failure> {
        path.parent().into_iter().try_for_each(|above| self.provide(above))?;
        let place = below(&self.old, path);
        let mut parent = Parent::default();
        let to = parent.of(&place)?;
        match rename_to_vacancy(from, to) {
            Err(Errno::EXIST) => Ok(rename_to_vacancy(from, (to.0, &set_aside(to.1)?))?),
            moved => Ok(moved?),
        }
    }

    fn put(&mut self, path: &Path, real: io::Result<Place<'_>>, inode: u64) -> Result<(), Failure> {
        let place = below(&self.new, path);
        let mut parent = Parent::default();
        // An interrupted call has taken the whole step.
        let Some(about) = if_present(place.symlink_metadata())? else { return Ok(()) };
        let staged = parent.of(&place)?;
        if about.ino() == inode {
            let real = real?;
            match rename_to_vacancy(staged, real) {
                Err(Errno::EXIST) => {}
                moved => return Ok(moved?),
            }
            match renameat_with(staged.0, staged.1, real.0, real.1, RenameFlags::EXCHANGE) {
                Err(Errno::INVAL) => {
                    self.keep(real, path)?;
                    return Ok(rename_to_vacancy(staged, real)?);
                }
                exchanged => exchanged?,
            }
        }
        // The stage has the former file now, and must not be cleared.
        self.keep(staged, path).map_err(|failure| match failure {
            Failure::OfThePath(e) => Failure::OfTheSwitch(e.into()),
            failure => failure,
        })
    }

    fn remove(&mut self, path: &Path, real: Place<'_>) -> Result<(), Failure> {
        let is_done = below(&self.old, path).symlink_metadata().is_ok();
        let found = if_present(path.symlink_metadata())?;
        if is_done || found.is_none_or(|about| about.is_dir()) {
            return Ok(());
        }
        self.keep(real, path)
    }

    fn remove_directory(
        &mut self,
        path: &Path,
        real: Place<'_>,
        new: Option<&mut Option<Entry>>,
    ) -> Result<(), Failure> {
        if !if_present(path.symlink_metadata())?.is_some_and(|about| about.is_dir()) {
            return Ok(());
        }
        self.provide(path)?;
        match (unlinkat(real.0, real.1, AtFlags::REMOVEDIR), new) {
            (Err(Errno::NOTEMPTY | Errno::BUSY), Some(new @ None)) => {
                *new =
                    Reader::new().entry(path, Kind::Directory, None).map_err(io::Error::other)?;
                Ok(())
            }
            (Err(Errno::NOTEMPTY), Some(_)) => {
                Ok(renameat(real.0, real.1, real.0, set_aside(real.1)?)?)
            }
            (Err(Errno::NOTEMPTY), None) => Ok(()),
            (removed, _) => Ok(removed?),
        }
    }
}
