//! Notices which paths of a scope may have changed, so that a scan reads only those.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::inotify::{AddWatchFlags as Flags, InitFlags, Inotify, WatchDescriptor};

use crate::scope::Filter;

const NAMES: Flags = Flags::IN_CREATE.union(Flags::IN_DELETE).union(Flags::IN_MOVE);
const CONTENT: Flags = Flags::IN_MODIFY.union(Flags::IN_ATTRIB).union(Flags::IN_CLOSE_WRITE);
/// A file that stays open counts as complete after a pause in its writes, or after the maximum.
pub(crate) const WRITE_PAUSE: Duration = Duration::from_secs(5);
const WRITE_MAX: Duration = Duration::from_mins(10);

/// How much of a directory may have changed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Depth {
    Attributes,
    All,
}

#[derive(Debug)]
pub(crate) struct Watch {
    inotify: Inotify,
    directories: HashMap<WatchDescriptor, PathBuf>,
    /// Those of the last whole scan that this one has not met yet.
    former: HashMap<WatchDescriptor, PathBuf>,
    /// The paths that the next scan has to read.
    pub(crate) dirty: BTreeMap<PathBuf, Depth>,
    /// Any path may have changed.
    pub(crate) is_all_dirty: bool,
    /// The files that were written and not closed yet, with the times of their first and last write.
    pub(crate) unfinished: HashMap<PathBuf, (Instant, Instant)>,
    /// The kernel's limit has refused a watch.
    pub(crate) is_incomplete: bool,
}

impl Watch {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            inotify: Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?,
            directories: HashMap::new(),
            former: HashMap::new(),
            dirty: BTreeMap::new(),
            is_all_dirty: true,
            unfinished: HashMap::new(),
            is_incomplete: false,
        })
    }

    pub(crate) fn begin_whole_scan(&mut self) {
        self.former.extend(self.directories.drain());
        self.is_incomplete = false;
    }

    /// Must precede the reading of the directory.
    pub(crate) fn add(&mut self, directory: &Path) {
        let flags = NAMES | CONTENT | Flags::IN_ONLYDIR | Flags::IN_DONT_FOLLOW;
        match self.inotify.add_watch(directory, flags) {
            Ok(watch) => {
                self.former.remove(&watch);
                self.directories.insert(watch, directory.into());
            }
            // The directory above reports its return.
            Err(Errno::ENOENT | Errno::ENOTDIR) => {}
            Err(_) => self.is_incomplete = true,
        }
    }

    pub(crate) fn end_whole_scan(&mut self) {
        for (watch, _) in self.former.drain() {
            // The kernel has dropped those of deleted directories.
            let _ = self.inotify.rm_watch(watch);
        }
    }

    /// Has the next scan read the files that are open for writing: all, or those that count as complete.
    pub(crate) fn finish(&mut self, is_for_all: bool) {
        let finished = self.unfinished.extract_if(|_, (first, last)| {
            is_for_all || first.elapsed() >= WRITE_MAX || last.elapsed() >= WRITE_PAUSE
        });
        self.dirty.extend(finished.map(|(path, _)| (path, Depth::All)));
    }

    /// Takes the events that wait, up to a limit: a busy directory always has more.
    pub(crate) fn has_events(&mut self, filter: &Filter) -> bool {
        let now = Instant::now();
        let mut is_changed = false;
        for event in std::iter::from_fn(|| self.inotify.read_events().ok()).take(1000).flatten() {
            if event.mask.contains(Flags::IN_IGNORED) {
                self.directories.remove(&event.wd);
            }
            let directory = self.directories.get(&event.wd);
            let path = directory.map(|directory| match &event.name {
                Some(name) => directory.join(name),
                None => directory.clone(),
            });
            let Some(path) = path else {
                let is_overflow = event.mask.contains(Flags::IN_Q_OVERFLOW);
                self.is_all_dirty |= is_overflow;
                is_changed |= is_overflow;
                continue;
            };
            if !filter.covers(&path) {
                let is_above = filter.leads_to_a_root(&path);
                self.is_all_dirty |= is_above;
                is_changed |= is_above;
                continue;
            }
            is_changed = true;
            if event.mask.contains(Flags::IN_MODIFY) && !event.mask.contains(Flags::IN_ISDIR) {
                self.unfinished.entry(path.clone()).or_insert((now, now)).1 = now;
            } else if !event.mask.contains(Flags::IN_ATTRIB) {
                self.unfinished.remove(&path);
            }
            let depth = if event.mask.intersects(NAMES) { Depth::All } else { Depth::Attributes };
            let known = self.dirty.entry(path).or_insert(depth);
            *known = depth.max(*known);
        }
        is_changed
    }
}

impl AsFd for Watch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.inotify.as_fd()
    }
}
