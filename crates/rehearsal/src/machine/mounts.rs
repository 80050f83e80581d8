//! File systems. One on the network may hang, so a thread asks it first.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use std::{fs, io, thread};

use nix::sys::statvfs::statvfs;
use wolfpack_host::mountinfo::{self, Mount};
pub(crate) use wolfpack_jobs::survey::places::is_shared;

use super::state;
use crate::needs::{State, aspect};

const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct Mounts {
    pub(crate) all: Vec<Mount>,
    /// The threads that still wait for a file system.
    hung: BTreeMap<PathBuf, Receiver<bool>>,
}

/// The fields of the last line for a mount point, in a file with the form of fstab.
pub(crate) fn listed(file: &str, point: &Path) -> Option<Vec<String>> {
    let text = fs::read_to_string(file).ok()?;
    let lines = text.lines().rev().filter(|line| !line.starts_with('#'));
    let mut rows = lines.map(|line| {
        Vec::from_iter(line.split_whitespace().map(|field| field.replace("\\040", " ")))
    });
    rows.find(|fields| fields.len() > 3 && Path::new(&fields[1]) == point)
}

impl Mounts {
    pub(crate) fn refresh(&mut self) -> io::Result<()> {
        self.hung.retain(|_, answer| answer.try_recv().is_err());
        mountinfo::own().map(|all| self.all = all)
    }

    pub(crate) fn of(&self, path: &Path) -> Option<&Mount> {
        self.all
            .iter()
            .filter(|mount| path.starts_with(&mount.point))
            .max_by_key(|mount| mount.point.as_os_str().len())
    }

    /// Whether a path is on a shared file system that does not work.
    pub(crate) fn hangs(&mut self, path: &Path) -> bool {
        let Some(point) =
            self.of(path).filter(|mount| is_shared(mount)).map(|mount| mount.point.clone())
        else {
            return false;
        };
        if self.hung.contains_key(&point) {
            return true;
        }
        let (tell, answer) = channel();
        let asked = point.clone();
        thread::spawn(move || tell.send(statvfs(&asked).is_ok()));
        let works = answer.recv_timeout(TIMEOUT);
        if works.is_err() {
            self.hung.insert(point, answer);
        }
        works != Ok(true)
    }

    pub(crate) fn measure(&mut self, point: &Path) -> Option<State> {
        // That also has an automatic mount made.
        let hangs = self.hangs(point);
        let fields =
            listed("/proc/self/mounts", point).filter(|fields| fields[2] != "autofs" && !hangs)?;
        let mut all = state([(aspect::TYPE, fields[2].trim_end_matches('4'))]);
        // The names of devices differ between nodes.
        if !fields[0].starts_with("/dev/") {
            all.insert("source".into(), fields[0].clone());
        }
        if fields[3].starts_with("rw") {
            all.insert(aspect::ROOM.into(), "yes".into());
        }
        Some(all)
    }
}
