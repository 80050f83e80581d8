//! Moves files between two directories that each stand for `/`, also across file systems.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::fs::{
    AtFlags, Gid, Mode, OFlags, Uid, chownat, mkdirat, openat, renameat, symlinkat, syncfs,
    unlinkat,
};
use rustix::io::Errno;
use walkdir::WalkDir;

use crate::attributes::Accounts;
use crate::nofollow::{self, Parent, below, if_present};
use crate::walk::Kind;

/// What `top` has at and below a path, as the paths that it stands for.
pub(crate) fn list(top: &Path, path: &Path) -> Result<Vec<(PathBuf, Kind)>> {
    let start = below(top, path);
    let mut all = Vec::new();
    if if_present(start.symlink_metadata())?.is_some() {
        for entry in WalkDir::new(start).follow_root_links(false) {
            let entry = entry?;
            let path = Path::new("/").join(entry.path().strip_prefix(top)?);
            all.extend(
                Kind::of(entry.path().symlink_metadata()?.file_type()).map(|kind| (path, kind)),
            );
        }
    }
    Ok(all)
}

pub(crate) struct Mover {
    from: PathBuf,
    to: PathBuf,
    accounts: Accounts,
    provided: BTreeSet<PathBuf>,
    /// These are deleted once their copies are durable.
    copied: Vec<PathBuf>,
}

impl Mover {
    /// The parent of `to` must exist, and no link may lead to either.
    pub(crate) fn new(from: &Path, to: &Path) -> Self {
        let from = from.into();
        let to = to.into();
        Self {
            from,
            to,
            accounts: Accounts::default(),
            provided: BTreeSet::new(),
            copied: Vec::new(),
        }
    }

    /// Makes a directory and those above it, each with the attributes of its namesake.
    pub(crate) fn provide(&mut self, directory: &Path) -> Result<()> {
        if self.provided.contains(directory) {
            return Ok(());
        }
        directory.parent().into_iter().try_for_each(|above| self.provide(above))?;
        let place = below(&self.to, directory);
        let mut parent = Parent::default();
        let (above, name) = parent.of(&place)?;
        match mkdirat(above, name, Mode::RWXU) {
            Err(Errno::EXIST) => {}
            made => {
                made?;
                if let Ok(attributes) = self.accounts.of_directory(&below(&self.from, directory)) {
                    // What is kept is worth more than an attribute that this file system lacks.
                    let _ = self.accounts.set(&nofollow::open_directory(&place)?, &attributes);
                }
            }
        }
        self.provided.insert(directory.into());
        Ok(())
    }

    /// Takes the place of a copy that an interrupted call has left.
    pub(crate) fn carry(&mut self, path: &Path, kind: Kind) -> Result<()> {
        let failure = || format!("cannot copy {}", path.display());
        if kind == Kind::Directory {
            return self.provide(path).with_context(failure);
        }
        self.carry_file(path).with_context(failure)
    }

    fn carry_file(&mut self, path: &Path) -> Result<()> {
        path.parent().into_iter().try_for_each(|above| self.provide(above))?;
        let source = below(&self.from, path);
        let target = below(&self.to, path);
        let mut from = Parent::default();
        let mut to = Parent::default();
        let (from, name) = from.of(&source)?;
        let (to, _) = to.of(&target)?;
        match renameat(from, name, to, name) {
            Err(Errno::XDEV) => {}
            moved => return Ok(moved?),
        }
        if_present(unlinkat(to, name, AtFlags::empty()).map_err(Into::into))?;
        let about = source.symlink_metadata()?;
        if about.is_symlink() {
            symlinkat(fs::read_link(&source)?, to, name)?;
            let user = Uid::from_raw(about.uid());
            let group = Gid::from_raw(about.gid());
            chownat(to, name, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW)?;
        } else {
            let mut original = nofollow::open(&source)?;
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            let mut copy = File::from(openat(to, name, flags, Mode::RUSR | Mode::WUSR)?);
            io::copy(&mut original, &mut copy)?;
            let attributes = self.accounts.read(Some(&original), &about, None)?;
            self.accounts.set(&copy, &attributes)?;
            copy.set_modified(about.modified()?)?;
        }
        self.copied.push(source);
        Ok(())
    }

    /// Makes all of it durable.
    pub(crate) fn finish(self) -> Result<()> {
        if self.provided.is_empty() {
            return Ok(());
        }
        syncfs(nofollow::open_directory(&self.to)?)?;
        let mut parent = Parent::default();
        for source in &self.copied {
            let (directory, name) = parent.of(source)?;
            unlinkat(directory, name, AtFlags::empty())?;
        }
        Ok(())
    }
}
