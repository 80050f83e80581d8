//! Files, directories and their owners. "Absent" is an answer only where the kernel says so.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use nix::unistd::{Group, User};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, lgetxattr, lgetxattr_query, statx};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use walkdir::{DirEntry, WalkDir};

use crate::error::if_present;
use crate::mountinfo::{self, Mount};
use crate::{Error, Host, Result};

/// A longer file is taken for data, and not for a script or configuration.
const TEXT_BYTES_MAX: u64 = 256 << 10;

/// A path, through its links.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Stat {
    pub is_link: bool,
    pub is_file: bool,
    pub is_directory: bool,
    pub bytes: u64,
}

/// What a tree of files has.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Usage {
    pub bytes: u64,
    /// The names of owners, and those in access lists. A number without a name is the same everywhere.
    pub users: BTreeSet<String>,
    pub groups: BTreeSet<String>,
    /// A file that is immutable or append-only.
    pub flagged: Option<PathBuf>,
}

/// All below a directory, in the order of [`Path`]. Follows only a link at the top, and leaves out
/// what is deleted meanwhile.
pub fn walk<F: FnMut(&DirEntry) -> bool>(
    top: &Path,
    is_wanted: F,
) -> impl Iterator<Item = Result<DirEntry>> + use<F> {
    // Without a limit, a deep tree would use up the file descriptors.
    let all = WalkDir::new(top).max_open(32).min_depth(1).sort_by_file_name().into_iter();
    all.filter_entry(is_wanted).filter_map(|entry| match entry {
        Err(e) if e.io_error().is_some_and(|e| e.kind() == io::ErrorKind::NotFound) => None,
        entry => Some(entry.map_err(|e| Error::io("cannot list files", e))),
    })
}

impl Host {
    /// None: there is not even a link.
    pub fn stat(&self, path: &Path) -> Result<Option<Stat>> {
        self.call(format_args!("stat {}", path.display()), || {
            let Some(own) = if_present(path.display(), path.symlink_metadata())? else {
                return Ok(None);
            };
            let is_link = own.is_symlink();
            let target = if_present(path.display(), path.metadata())?.unwrap_or(own);
            let bytes = target.len();
            Ok(Some(Stat {
                is_link,
                is_file: target.is_file(),
                is_directory: target.is_dir(),
                bytes,
            }))
        })
    }

    /// None: there is no such file, or it is long or binary.
    pub fn text(&self, path: &Path) -> Result<Option<String>> {
        // Files of the kernel have no length, and reading them may block.
        let is_short = |stat: Stat| stat.is_file && (1..TEXT_BYTES_MAX).contains(&stat.bytes);
        if !self.stat(path)?.is_some_and(is_short) {
            return Ok(None);
        }
        self.call(format_args!("read {}", path.display()), || {
            let bytes = if_present(path.display(), fs::read(path))?;
            let bytes = bytes.filter(|bytes| !bytes.contains(&0));
            Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
        })
    }

    /// Up to `limit` entries. A directory that does not exist has none.
    pub fn entries(&self, directory: &Path, limit: usize) -> Result<BTreeSet<PathBuf>> {
        self.call(format_args!("list {}", directory.display()), || {
            let list = || fs::read_dir(directory)?.take(limit).map(|e| Ok(e?.path())).collect();
            Ok(if_present(directory.display(), list())?.unwrap_or_default())
        })
    }

    /// Without links. A path that does not exist stays as it is.
    pub fn real_path(&self, path: &Path) -> Result<PathBuf> {
        self.call(format_args!("resolve {}", path.display()), || {
            Ok(if_present(path.display(), path.canonicalize())?.unwrap_or_else(|| path.into()))
        })
    }

    pub fn mounts(&self) -> Result<Vec<Mount>> {
        const TABLE: &str = "/proc/self/mountinfo";
        let text: String = self.call("mounts", || {
            let bytes = fs::read(TABLE).map_err(|e| Error::io(TABLE, e))?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        })?;
        Ok(mountinfo::parse(&text))
    }

    /// Such as `debian 13`.
    pub fn release(&self) -> Result<String> {
        let text = self.text("/etc/os-release".as_ref())?.unwrap_or_default();
        let [name, version] = ["ID=", "VERSION_ID="].map(|key| {
            let value = text.lines().find_map(|line| line.strip_prefix(key));
            value.unwrap_or_default().trim_matches('"')
        });
        Ok(format!("{name} {version}"))
    }

    /// The number of a `user` or `group`.
    pub fn account(&self, kind: &str, name: &str) -> Result<Option<u32>> {
        self.call(format_args!("{kind} {name}"), || {
            let number = match kind {
                "user" => User::from_name(name).map(|user| Some(user?.uid.as_raw())),
                _ => Group::from_name(name).map(|group| Some(group?.gid.as_raw())),
            };
            number.map_err(|e| Error::io(format_args!("cannot look up {kind} {name}"), e))
        })
    }

    /// Leaves out directories with the name `skipped`.
    pub fn usage(&self, top: &Path, skipped: &str) -> Result<Usage> {
        self.call(format_args!("usage {}", top.display()), || {
            let mut tally = Tally::default();
            tally.add(&top.join("."))?;
            for entry in walk(top, |entry| entry.file_name() != skipped) {
                tally.add(entry?.path())?;
            }
            tally.with_names().map_err(|e| Error::io("cannot look up the owners of files", e))
        })
    }
}

#[derive(Default)]
struct Tally {
    usage: Usage,
    users: BTreeSet<u32>,
    groups: BTreeSet<u32>,
}

impl Tally {
    fn add(&mut self, path: &Path) -> Result<()> {
        if_present(path.display(), self.read(path).map_err(Into::into)).map(drop)
    }

    fn read(&mut self, path: &Path) -> rustix::io::Result<()> {
        let stat = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BASIC_STATS)?;
        self.usage.bytes += (stat.stx_blocks * 512).next_multiple_of(1024);
        self.users.insert(stat.stx_uid);
        self.groups.insert(stat.stx_gid);
        if stat.stx_attributes.intersects(StatxAttributes::IMMUTABLE | StatxAttributes::APPEND) {
            self.usage.flagged.get_or_insert_with(|| path.into());
        }
        for name in ["system.posix_acl_access", "system.posix_acl_default"] {
            let mut list = match lgetxattr_query(path, name) {
                Err(Errno::NODATA | Errno::NOTSUP) => continue,
                length => vec![0; length?],
            };
            lgetxattr(path, name, &mut list[..])?;
            // After the version, each entry has its tag, permissions and number (posix_acl_xattr.h).
            for &[tag, _, _, _, number @ ..] in list.get(4..).unwrap_or_default().as_chunks::<8>().0
            {
                match tag {
                    2 => self.users.insert(u32::from_le_bytes(number)),
                    8 => self.groups.insert(u32::from_le_bytes(number)),
                    _ => continue,
                };
            }
        }
        Ok(())
    }

    fn with_names(mut self) -> nix::Result<Usage> {
        for number in self.users {
            self.usage.users.extend(User::from_uid(number.into())?.map(|user| user.name));
        }
        for number in self.groups {
            self.usage.groups.extend(Group::from_gid(number.into())?.map(|group| group.name));
        }
        Ok(self.usage)
    }
}
