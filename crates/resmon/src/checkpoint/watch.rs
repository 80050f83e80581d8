//! Uses inotify to detect which checkpoints may have changed. If the kernel has no room for more
//! watches, the files are still read periodically ([`super::LOOK`]).

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use nix::errno::Errno;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, WatchDescriptor};

use super::directory::BESIDE;

/// A checkpoint, and the name in the watched directory that counts for it (none: all).
type Concern = (u32, Option<OsString>);

/// The watches of one resource.
#[derive(Debug)]
pub(super) struct Watch {
    inotify: Inotify,
    of: BTreeMap<WatchDescriptor, BTreeSet<Concern>>,
    /// A directory could not be watched: said once.
    pub(super) missing: Option<Errno>,
}

impl Watch {
    pub(super) fn new() -> Result<Self, Errno> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        Ok(Self { inotify, of: BTreeMap::new(), missing: None })
    }

    /// Watches a directory for a checkpoint; again, if it was watched before.
    pub(super) fn add(&mut self, number: u32, directory: &Path, name: Option<&OsStr>) {
        let mask = AddWatchFlags::IN_MODIFY
            | AddWatchFlags::IN_ATTRIB
            | AddWatchFlags::IN_CREATE
            | AddWatchFlags::IN_DELETE
            | AddWatchFlags::IN_MOVE
            | AddWatchFlags::IN_DELETE_SELF
            | AddWatchFlags::IN_MOVE_SELF
            | AddWatchFlags::IN_ONLYDIR;
        match self.inotify.add_watch(directory, mask) {
            Ok(watch) => {
                let concerns = self.of.entry(watch).or_default();
                concerns.insert((number, name.map(OsStr::to_owned)));
            }
            Err(e) => self.missing = Some(e),
        }
    }

    /// The checkpoints that may have changed since the last call.
    pub(super) fn changed(&mut self) -> BTreeSet<u32> {
        let mut changed = BTreeSet::new();
        while let Ok(events) = self.inotify.read_events() {
            for event in events {
                if event.mask.contains(AddWatchFlags::IN_Q_OVERFLOW) {
                    changed.extend(self.of.values().flatten().map(|(number, _)| *number));
                }
                if event.name.as_deref() == Some(OsStr::new(BESIDE)) {
                    continue;
                }
                let concerns = self.of.get(&event.wd).into_iter().flatten();
                let told = concerns.filter(|(_, name)| match (name, &event.name) {
                    (Some(name), Some(of)) => name == of,
                    _ => true,
                });
                changed.extend(told.map(|(number, _)| *number));
                if event.mask.contains(AddWatchFlags::IN_IGNORED) {
                    self.of.remove(&event.wd);
                }
            }
        }
        changed
    }
}

impl AsFd for Watch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.inotify.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_what_concerns_a_checkpoint_wakes_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut watch = Watch::new().unwrap();
        watch.add(1, dir.path(), Some(OsStr::new("f")));
        fs::write(dir.path().join("other"), "x").unwrap();
        assert!(watch.changed().is_empty());
        fs::write(dir.path().join("f"), "x").unwrap();
        assert_eq!(watch.changed(), BTreeSet::from([1]));
        watch.add(2, dir.path(), None);
        fs::rename(dir.path().join("other"), dir.path().join("f")).unwrap();
        assert_eq!(watch.changed(), BTreeSet::from([1, 2]));
        fs::remove_file(dir.path().join("f")).unwrap();
        assert_eq!(watch.changed(), BTreeSet::from([1, 2]));
        assert!(watch.changed().is_empty());
    }
}
