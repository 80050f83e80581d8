//! Finds the processes that keep a file system or block device busy, and how they hold it.
//! Everything is read from `/proc`; no file on the file system itself is touched, because that may
//! hang. A process that cannot be read is left out: only the unmount says that nothing is left.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::PathBuf;

use wolfpack_host::process::Descriptor;
use wolfpack_host::{DeviceNumber, mountinfo};

use crate::tree::{self, Process};

/// One process, and why it is in the way.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Holder {
    pub process: Process,
    pub how: String,
}

impl Holder {
    /// For people.
    pub fn describe(&self) -> String {
        format!("{}: {}", tree::describe(&self.process), self.how)
    }
}

/// What is looked for.
#[derive(Clone, Debug, Default)]
struct Wanted {
    devices: BTreeSet<DeviceNumber>,
    /// Ids of their mounts (each is one number in all mount namespaces).
    mounts: BTreeSet<u32>,
    points: Vec<PathBuf>,
    /// Groups of their peers.
    peers: BTreeSet<u32>,
    /// Whoever has a device itself open, too.
    openers: bool,
}

/// All processes that keep a file system on one of the devices busy: by a file, a directory, a
/// program or library on it, or by a mount in a namespace of their own. Never this process.
#[must_use]
pub fn of(devices: &BTreeSet<DeviceNumber>) -> Vec<Holder> {
    look(devices, false)
}

/// As [`of`], and those that have one of the devices itself open (which keeps no file system busy:
/// udev looks at a device from time to time).
#[must_use]
pub(crate) fn of_devices(devices: &BTreeSet<DeviceNumber>) -> Vec<Holder> {
    look(devices, true)
}

fn look(devices: &BTreeSet<DeviceNumber>, openers: bool) -> Vec<Holder> {
    let mut wanted = Wanted { devices: devices.clone(), openers, ..Wanted::default() };
    for mount in mountinfo::own().unwrap_or_default() {
        if devices.contains(&mount.device) {
            wanted.mounts.insert(mount.id);
            wanted.points.push(mount.point);
            wanted.peers.extend(mount.shared);
        }
    }
    let me = tree::own_id();
    let own_space = namespace(me.pid);
    // One look per mount namespace: there may be thousands of processes in few.
    let mut spaces: BTreeMap<PathBuf, bool> = BTreeMap::new();
    let mut found = Vec::new();
    for process in tree::snapshot() {
        if process.id == me || process.zombie {
            continue;
        }
        let pid = process.id.pid;
        let how = by_file(pid, &wanted).or_else(|| by_map(pid, &wanted)).or_else(|| {
            let space = namespace(pid)?;
            if Some(&space) == own_space.as_ref() {
                return None;
            }
            let mounted = *spaces.entry(space).or_insert_with(|| mounts_one(pid, &wanted));
            mounted.then(|| "has it mounted in its own mount namespace".to_owned())
        });
        if let Some(how) = how {
            found.push(Holder { process, how });
        }
    }
    found
}

fn namespace(pid: i32) -> Option<PathBuf> {
    wolfpack_host::Process(pid).link("ns/mnt").ok()?
}

fn mounts_one(pid: i32, wanted: &Wanted) -> bool {
    wolfpack_host::Process(pid).text("mountinfo").is_ok_and(|mounts| keeps_one(&mounts, wanted))
}

/// Services of systemd often have a mount namespace of their own, into which every mount of the machine
/// comes and goes with that: such a copy keeps nothing busy, and its processes must not be ended for it.
fn keeps_one(mounts: &str, wanted: &Wanted) -> bool {
    let goes_along = |group: Option<u32>| group.is_some_and(|group| wanted.peers.contains(&group));
    let copy = |m: &mountinfo::Mount| goes_along(m.shared) || goes_along(m.master);
    mountinfo::parse(mounts).iter().any(|m| wanted.devices.contains(&m.device) && !copy(m))
}

fn by_file(pid: i32, wanted: &Wanted) -> Option<String> {
    let process = wolfpack_host::Process(pid);
    for (link, what) in [("cwd", "stands in"), ("root", "has its root in")] {
        let Ok(Some(path)) = process.link(link) else { continue };
        if wanted.points.iter().any(|point| path.starts_with(point)) {
            return Some(format!("{what} {}", path.display()));
        }
    }
    // Only for what is in /dev: to ask about a file of a network file system may hang.
    let is_device = |open: &Descriptor| {
        open.target.starts_with("/dev")
            && fs::metadata(process.path(&format!("fd/{}", open.number))).is_ok_and(|meta| {
                meta.file_type().is_block_device()
                    && wanted.devices.contains(&DeviceNumber::of_stat(meta.rdev()))
            })
    };
    let open = process.descriptors(usize::MAX).ok()?.into_iter().find(|open| {
        open.mount.is_some_and(|id| wanted.mounts.contains(&id))
            || wanted.openers && is_device(open)
    })?;
    Some(format!("has {} open", open.target.display()))
}

/// Programs and libraries that run from it, and files mapped into memory.
fn by_map(pid: i32, wanted: &Wanted) -> Option<String> {
    let all = wolfpack_host::Process(pid).mappings().ok()?;
    let mapped = all.iter().find(|mapping| wanted.devices.contains(&mapping.device))?;
    Some(format!("runs or has mapped {}", mapped.path.display()))
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn a_copy_that_goes_with_the_machines_own_mount_holds_nothing() {
        let mut wanted = Wanted::default();
        wanted.devices.insert(DeviceNumber { major: 253, minor: 0 });
        wanted.peers.insert(7);
        let copy = "40 22 253:0 / /srv/d rw master:7 - ext4 /dev/dm-0 rw";
        let private = "40 22 253:0 / /srv/d rw - ext4 /dev/dm-0 rw";
        assert!(!keeps_one(copy, &wanted));
        assert!(keeps_one(private, &wanted));
        assert!(!keeps_one("40 22 8:1 / / rw - ext4 /dev/sda1 rw", &wanted));
    }

    #[test]
    fn a_process_that_stands_in_a_file_system_is_found_by_it() {
        let dir = tempfile::tempdir().unwrap();
        let device = DeviceNumber::of_stat(fs::metadata(dir.path()).unwrap().dev());
        let file = File::create(dir.path().join("open")).unwrap();
        let mut child = std::process::Command::new("/bin/sleep")
            .arg("600")
            .current_dir("/")
            .stdin(file)
            .spawn()
            .unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        let mut wanted = Wanted::default();
        wanted.devices.insert(device);
        let info = fs::read_to_string(format!("/proc/{pid}/fdinfo/0")).unwrap();
        wanted
            .mounts
            .insert(wolfpack_host::process::field(&info, "mnt_id:").unwrap().parse().unwrap());
        let how = by_file(pid, &wanted).unwrap();
        let _ = (child.kill(), child.wait());
        assert!(how.ends_with("open open"), "{how}");
        assert_eq!(by_file(pid, &wanted), None, "it has ended");
    }
}
