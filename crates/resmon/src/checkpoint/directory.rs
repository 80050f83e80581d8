//! Open directory handles, and access to their immediate entries.
//!
//! The copied files belong to an application, which may be hostile and can replace a directory with
//! a symbolic link at any time. So no path with several components is ever used: each name is
//! opened relative to its directory's descriptor, and links are not followed.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};

use wolfpack_resource::kind::Fault;

/// The name under which something is made before it takes its place; never copied.
pub(super) const BESIDE: &str = ".wolfpack-checkpoint";

/// Deeper trees are refused, and not removed either.
pub(super) const DEPTH_MAX: usize = 32;

/// An open directory.
#[derive(Debug)]
pub(super) struct Directory(File);

impl Directory {
    fn open(path: &Path) -> io::Result<Self> {
        let flags = libc::O_DIRECTORY | libc::O_NOFOLLOW | libc::O_CLOEXEC;
        OpenOptions::new().read(true).custom_flags(flags).open(path).map(Self)
    }

    /// By a path that holds for the descriptor, whatever becomes of its name.
    pub(super) fn itself(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.0.as_raw_fd()))
    }

    /// Something in it, by one name.
    pub(super) fn at(&self, name: &OsStr) -> PathBuf {
        self.itself().join(name)
    }

    /// What has this name; none: nothing.
    pub(super) fn look(&self, name: &OsStr) -> io::Result<Option<Metadata>> {
        match fs::symlink_metadata(self.at(name)) {
            Ok(found) => Ok(Some(found)),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// A directory in it.
    pub(super) fn enter(&self, name: &OsStr) -> io::Result<Self> {
        Self::open(&self.at(name))
    }

    /// All names in it, in order.
    pub(super) fn names(&self) -> io::Result<Vec<OsString>> {
        self.names_up_to(usize::MAX)
    }

    /// So many names in it, whichever come first, in order.
    pub(super) fn names_up_to(&self, most: usize) -> io::Result<Vec<OsString>> {
        let mut names = fs::read_dir(self.itself())?
            .take(most)
            .map(|e| e.map(|e| e.file_name()))
            .collect::<Result<Vec<_>, _>>()?;
        names.sort_unstable();
        Ok(names)
    }

    pub(super) fn metadata(&self) -> io::Result<Metadata> {
        self.0.metadata()
    }

    pub(super) const fn file(&self) -> &File {
        &self.0
    }

    /// Removes what has this name, with all that is in it. File systems that are mounted there, sockets,
    /// pipes and devices stay: they were never copied.
    pub(super) fn remove(&self, name: &OsStr, depth: usize) -> io::Result<()> {
        let Some(found) = self.look(name)? else { return Ok(()) };
        if found.is_file() || found.is_symlink() {
            return fs::remove_file(self.at(name));
        }
        if !found.is_dir() || found.dev() != self.metadata()?.dev() {
            return Ok(());
        }
        if depth >= DEPTH_MAX {
            return Err(io::Error::other(format!(
                "directories are nested more than {DEPTH_MAX} deep"
            )));
        }
        let inner = self.enter(name)?;
        for name in inner.names()? {
            inner.remove(&name, depth + 1)?;
        }
        match fs::remove_dir(self.at(name)) {
            Err(e) if e.kind() == ErrorKind::DirectoryNotEmpty => Ok(()),
            other => other,
        }
    }
}

/// The directory in which `path` is, and its name there; none: there is no such directory. `make`: it is
/// made then.
pub(super) fn above(path: &Path, make: bool) -> Result<Option<(Directory, &OsStr)>, Fault> {
    let fault = |at: &Path, e: &io::Error| Fault(format!("{}: {e}", at.display()));
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(Fault(format!("'{}' is not the path of a file", path.display())));
    };
    let mut so_far = PathBuf::from("/");
    let mut dir = Directory::open(&so_far).map_err(|e| fault(&so_far, &e))?;
    for part in parent.components().filter(|c| *c != Component::RootDir) {
        so_far.push(part);
        let part = part.as_os_str();
        match dir.look(part).map_err(|e| fault(&so_far, &e))? {
            None if !make => return Ok(None),
            None => {
                let made = DirBuilder::new().mode(0o755).create(dir.at(part));
                made.map_err(|e| fault(&so_far, &e))?;
            }
            Some(found) if found.is_symlink() => {
                let shown = so_far.display();
                return Err(Fault(format!(
                    "'{shown}' is a symbolic link: use the path that it points to"
                )));
            }
            Some(_) => {}
        }
        dir = dir.enter(part).map_err(|e| fault(&so_far, &e))?;
    }
    Ok(Some((dir, name)))
}
