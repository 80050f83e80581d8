//! Opens paths without following any link. The application's users own many of the directories
//! in which this program works as root, and could replace one by a link at any moment.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

fn open_with(path: &Path, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::CLOEXEC;
    match openat2(CWD, path, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS) {
        Err(Errno::LOOP) => Err(io::Error::other("a symbolic link leads to it; name its target")),
        opened => Ok(opened?.into()),
    }
}

/// For reading. A pipe in the place of a file does not block.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    open_with(path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY)
}

pub(crate) fn open_directory(path: &Path) -> io::Result<File> {
    open_with(path, OFlags::RDONLY | OFlags::DIRECTORY)
}

/// None: the path has vanished.
pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}

/// The place of an absolute path within a directory that stands for `/`.
pub(crate) fn below(top: &Path, path: &Path) -> PathBuf {
    top.join(path.strip_prefix("/").unwrap_or(path))
}

/// Keeps the last directory open, because paths come in order.
#[derive(Default)]
pub(crate) struct Parent(Option<(PathBuf, File)>);

impl Parent {
    /// The directory of a path, and its name there.
    pub(crate) fn of<'a>(&mut self, path: &'a Path) -> io::Result<(&File, &'a OsStr)> {
        let (directory, name) =
            path.parent().zip(path.file_name()).ok_or(ErrorKind::InvalidInput)?;
        let open = match self.0.take() {
            Some(open) if open.0.as_os_str() == directory.as_os_str() => open,
            _ => (directory.into(), open_directory(directory)?),
        };
        Ok((&self.0.insert(open).1, name))
    }
}
