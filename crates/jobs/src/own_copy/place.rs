//! The renames of one directory. Each can be repeated after a power cut, and none deletes a file.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use wolfpack_host::{Program, mountinfo};
use wolfpack_insight::clock;

/// Has what is set aside. Patterns such as `sites/*` do not match it, and only root can enter it.
pub const HOLDER: &str = ".before-wolfpack";

pub(super) struct Place {
    path: PathBuf,
    aside: PathBuf,
    /// A volume or a link cannot be renamed, so its entries are. The descriptor stays below a later mount.
    fixed: Option<File>,
}

fn is_fixed(path: &Path) -> io::Result<bool> {
    let Ok(real) = path.canonicalize() else { return Ok(false) };
    Ok(path.is_symlink() || mountinfo::own()?.iter().any(|mount| mount.point == real))
}

pub(crate) fn aside(path: &Path) -> io::Result<PathBuf> {
    let holder = if is_fixed(path)? { path.join(HOLDER) } else { path.with_file_name(HOLDER) };
    Ok(holder.join(path.file_name().unwrap_or_default()))
}

fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_name() != HOLDER && entry.file_name() != "lost+found")
}

pub(super) fn has_files(directory: &Path) -> bool {
    entries(directory)
        .any(|entry| !entry.file_type().is_ok_and(|kind| kind.is_dir()) || has_files(&entry.path()))
}

fn remove_empty(directory: &Path) -> io::Result<()> {
    entries(directory).try_for_each(|entry| {
        let below = open(&entry.path(), nix::libc::O_NOFOLLOW)?;
        remove_empty(&by_descriptor(&below)).and_then(|()| fs::remove_dir(entry.path()))
    })
}

fn open(directory: &Path, flags: i32) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;
    File::options().read(true).custom_flags(nix::libc::O_DIRECTORY | flags).open(directory)
}

fn by_descriptor(directory: &File) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), directory.as_raw_fd()).into()
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        // An overlay cannot rename the directories of its lower layer.
        Err(e) if e.kind() == ErrorKind::CrossesDevices => {
            Ok(Program::new("mv").arg("-T").args([from, to]).with_progress().run().map(drop)?)
        }
        done => done,
    }
}

fn flush(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

impl Place {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let name = path.file_name().unwrap_or_default();
        let place = match is_fixed(path)?.then(|| open(path, 0)).transpose()? {
            Some(fixed) => Self {
                path: by_descriptor(&fixed),
                aside: by_descriptor(&fixed).join(HOLDER).join(name),
                fixed: Some(fixed),
            },
            None => Self {
                path: path.into(),
                aside: path.with_file_name(HOLDER).join(name),
                fixed: None,
            },
        };
        // The application's user may own the directory above.
        if place.holder().is_symlink() || place.aside.is_symlink() {
            Err(io::Error::other(format!("{HOLDER} has a symbolic link in place of a directory")))
        } else {
            Ok(place)
        }
    }

    fn holder(&self) -> &Path {
        self.aside.parent().unwrap_or(&self.aside)
    }

    fn beside(&self, ending: &str) -> PathBuf {
        let mut name = self.aside.clone().into_os_string();
        name.push(format!(".{ending}"));
        name.into()
    }

    fn dated(&self) -> PathBuf {
        self.beside(&clock::now_us().to_string())
    }

    pub(super) fn has_files(&self) -> bool {
        has_files(&self.path)
    }

    /// Removes the path if it has only empty directories. Returns whether it is free.
    pub(super) fn prune(&self) -> io::Result<bool> {
        let Ok(top) = open(&self.path, 0) else { return Ok(true) };
        // The group's disk may just have been mounted there.
        if self.fixed.is_none() && is_fixed(&self.path)? || has_files(&by_descriptor(&top)) {
            return Ok(false);
        }
        remove_empty(&by_descriptor(&top))?;
        self.fixed.as_ref().map_or_else(|| fs::remove_dir(&self.path), |_| Ok(())).map(|()| true)
    }

    fn shift(&self, from: &Path, to: &Path) -> io::Result<()> {
        if !self.holder().exists() {
            DirBuilder::new().mode(0o700).create(self.holder())?;
        }
        if self.fixed.is_none() {
            rename(from, to)?;
            return flush(self.holder()).and_then(|()| flush(&self.path.with_file_name("")));
        }
        let about = from.metadata()?;
        let spare = self.dated();
        fs::create_dir_all(to)?;
        std::os::unix::fs::chown(to, Some(about.uid()), Some(about.gid()))?;
        fs::set_permissions(to, about.permissions())?;
        for name in Vec::from_iter(entries(from).map(|entry| entry.file_name())) {
            if to.join(&name).symlink_metadata().is_ok() {
                fs::create_dir_all(&spare)?;
                rename(&to.join(&name), &spare.join(&name))?;
            }
            rename(&from.join(&name), &to.join(&name))?;
        }
        if from != self.path {
            fs::remove_dir(from)?;
        }
        flush(to).and_then(|()| flush(&self.path))
    }

    /// Makes room for the own copy, if an earlier role has left one.
    pub(super) fn retire_former(&self) -> io::Result<()> {
        if self.aside.exists() && self.has_files() {
            rename(&self.aside, &self.dated())
        } else {
            Ok(())
        }
    }

    /// Frees the path. Its files are kept under a name with the time.
    pub(super) fn clear(&self) -> io::Result<()> {
        if self.prune()? { Ok(()) } else { self.shift(&self.path, &self.dated()) }
    }

    pub(super) fn hide(&self) -> io::Result<()> {
        if self.path.exists() && (self.fixed.is_some() || !self.aside.exists()) {
            self.shift(&self.path, &self.aside)
        } else {
            self.clear()
        }
    }

    pub(super) fn show(&self) -> io::Result<()> {
        self.bring(&self.aside)
    }

    fn bring(&self, from: &Path) -> io::Result<()> {
        if from.exists() {
            // The entries of a volume may be half in place already.
            self.fixed.as_ref().map_or_else(|| self.clear(), |_| Ok(()))?;
            self.shift(from, &self.path)?;
        }
        // It stays if it has other copies.
        let _ = fs::remove_dir(self.holder());
        Ok(())
    }

    pub(super) fn adopt(&self) -> io::Result<()> {
        let incoming = self.beside("incoming");
        let arriving = self.beside("arriving");
        if incoming.exists() {
            self.clear()?;
            if arriving.exists() {
                rename(&arriving, &self.dated())?;
            }
            rename(&incoming, &arriving)?;
        }
        self.bring(&arriving)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rename_can_be_repeated_and_no_file_is_lost() {
        for name in ["plain", "link"] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join("plain")).unwrap();
            std::os::unix::fs::symlink("plain", dir.path().join("link")).unwrap();
            let path = dir.path().join(name);
            let write = |top: &Path, text| {
                fs::create_dir_all(top.join("d"))
                    .and_then(|()| fs::write(top.join("d/f"), text))
                    .unwrap()
            };
            let twice = |act: fn(&Place) -> io::Result<()>| {
                (0..2).for_each(|_| act(&Place::open(&path).unwrap()).unwrap());
                fs::read_to_string(path.join("d/f")).unwrap_or_default()
            };
            write(&path, "text own");
            assert_eq!(twice(Place::hide), "");
            assert_eq!(path.exists(), name == "link");
            write(&path, "text stray");
            assert!(!Place::open(&path).unwrap().prune().unwrap());
            assert_eq!(twice(Place::show), "text own");
            write(&aside(&path).unwrap().with_extension("incoming"), "text newest");
            assert_eq!(twice(Place::adopt), "text newest");
            let all = Program::new("grep").args(["-rh", "text"]).arg(dir.path()).run().unwrap();
            assert_eq!(all.lines().count(), 3, "{name}");
        }
    }
}
