//! Read-only protection: keeps the cluster's disks read-only on nodes that do not own them. The
//! kernel then refuses writes to their devices, from any process and by any command. Reservations
//! do this at the disk, but some disks block only WRITE for other initiators, and a disk is not
//! reserved while its group is offline.
//!
//! A disk is in use while one of its devices has a gate on top. No lock serializes [`shut`] and
//! [`open_up`]. Instead, the owner makes the devices writable both before and after it creates the
//! gate, and `shut` checks for a gate again after it has made them read-only. So the presence of a
//! gate always decides the final state.
//!
//! SCSI commands (reservations, the witness) are not affected, because they bypass the block layer.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;

use wolfpack_types::disks::DiskId;

use crate::blockdev::sys;
use crate::find::Sysfs;

/// Makes a disk read-only on this node, by all its paths and partitions, unless a gate stands on it: then
/// they are made writable. Says whether it is read-only now.
///
/// # Errors
/// The kernel does not say which devices there are, or refuses.
pub fn shut(id: &DiskId) -> io::Result<bool> {
    settle(&Sysfs::default(), id, &mut set)
}

/// Makes a disk writable on this node, by all its paths and partitions.
///
/// # Errors
/// As for [`shut`].
pub fn open_up(id: &DiskId) -> io::Result<()> {
    all(&devices(&Sysfs::default(), id)?, false, &mut set)
}

/// Sets the devices of a name read-only, or writable.
type Set<'a> = dyn FnMut(&str, bool) -> io::Result<()> + 'a;

fn settle(sysfs: &Sysfs, id: &DiskId, set: &mut Set<'_>) -> io::Result<bool> {
    let devices = devices(sysfs, id)?;
    let in_use = || devices.iter().any(|name| sysfs.has_gate(name));
    if !in_use() {
        let done = all(&devices, true, set);
        if !in_use() {
            return done.map(|()| !devices.is_empty());
        }
    }
    all(&devices, false, set)?;
    Ok(false)
}

/// The devices of a disk: its paths, what multipath makes of them, and the partitions of all.
fn devices(sysfs: &Sysfs, id: &DiskId) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for found in sysfs.disks()?.into_iter().filter(|found| found.id.as_ref() == Some(id)) {
        names.extend(sysfs.partitions(&found.name));
        names.push(found.name);
    }
    Ok(names)
}

/// All are tried; the first error is returned.
fn all(devices: &[String], read_only: bool, set: &mut Set<'_>) -> io::Result<()> {
    let mut end = Ok(());
    for name in devices {
        let done =
            set(name, read_only).map_err(|e| io::Error::new(e.kind(), format!("/dev/{name}: {e}")));
        if end.is_ok() {
            end = done;
        }
    }
    end
}

fn set(name: &str, read_only: bool) -> io::Result<()> {
    let flags = libc::O_NONBLOCK | libc::O_CLOEXEC;
    let opened = OpenOptions::new().read(true).custom_flags(flags).open(format!("/dev/{name}"));
    let device: File = match opened {
        Ok(device) => device,
        // A path that is gone carries nothing.
        Err(e) if matches!(e.raw_os_error(), Some(libc::ENOENT | libc::ENXIO | libc::ENODEV)) => {
            return Ok(());
        }
        Err(e) => return Err(e),
    };
    if sys::is_read_only(&device)? == read_only {
        return Ok(());
    }
    sys::set_read_only(&device, read_only)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::path::Path;

    use super::*;

    fn put(root: &Path, path: &str, bytes: &[u8]) {
        let path = root.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }

    fn disk(root: &Path, name: &str, id: u8) {
        put(root, &format!("{name}/size"), b"2048\n");
        put(root, &format!("{name}/device/type"), b"0\n");
        put(root, &format!("{name}/device/vpd_pg83"), &[0, 0x83, 0, 6, 1, 3, 0, 2, 0x60, id]);
    }

    /// Two paths of one disk under multipath, one with a partition; another disk.
    fn machine() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        disk(root, "sda", 1);
        disk(root, "sdb", 1);
        disk(root, "sdc", 2);
        put(root, "sda/sda1/partition", b"1\n");
        put(root, "dm-0/size", b"2048\n");
        put(root, "dm-0/dm/uuid", b"mpath-6001\n");
        for path in ["sda", "sdb"] {
            put(root, &format!("dm-0/slaves/{path}/x"), b"");
            put(root, &format!("{path}/holders/dm-0/x"), b"");
        }
        dir
    }

    fn gate(root: &Path) {
        put(root, "dm-1/size", b"2048\n");
        put(root, "dm-1/dm/uuid", b"WOLFPACK-7-1\n");
        put(root, "dm-0/holders/dm-1/x", b"");
    }

    #[test]
    fn all_devices_of_the_disk_are_shut_and_no_other() {
        let dir = machine();
        let id = DiskId::parse("naa.6001").unwrap();
        let mut now = BTreeMap::<String, bool>::new();
        let mut set = |name: &str, ro: bool| -> io::Result<()> {
            now.insert(name.to_owned(), ro);
            Ok(())
        };
        assert!(settle(&Sysfs::at(dir.path()), &id, &mut set).unwrap());
        let shut = ["dm-0", "sda", "sda1", "sdb"].map(|name| (name.to_owned(), true));
        assert_eq!(now, BTreeMap::from(shut));
        let other = DiskId::parse("naa.6009").unwrap();
        let mut none =
            |name: &str, _: bool| -> io::Result<()> { panic!("{name} is not of that disk") };
        assert!(!settle(&Sysfs::at(dir.path()), &other, &mut none).unwrap());
    }

    #[test]
    fn the_owner_is_never_locked_out() {
        let dir = machine();
        let (sysfs, id) = (Sysfs::at(dir.path()), DiskId::parse("naa.6001").unwrap());
        // The gate comes while the disk is being shut: what was shut is undone.
        let mut now = BTreeMap::<String, bool>::new();
        let mut set = |name: &str, ro: bool| -> io::Result<()> {
            gate(dir.path());
            now.insert(name.to_owned(), ro);
            Ok(())
        };
        assert!(!settle(&sysfs, &id, &mut set).unwrap());
        assert!(now.len() == 4 && now.values().all(|ro| !ro), "{now:?}");
        // It is there: nothing is shut, and what was is opened, a path that has just come too.
        disk(dir.path(), "sdd", 1);
        let mut opened = Vec::new();
        let mut set = |name: &str, ro: bool| -> io::Result<()> {
            assert!(!ro, "{name}");
            opened.push(name.to_owned());
            Ok(())
        };
        assert!(!settle(&sysfs, &id, &mut set).unwrap());
        assert!(opened.contains(&"sdd".to_owned()), "{opened:?}");
    }

    #[test]
    fn one_path_that_refuses_leaves_no_other_as_it_was() {
        let dir = machine();
        let id = DiskId::parse("naa.6001").unwrap();
        let mut tried = 0;
        let mut set = |name: &str, _: bool| -> io::Result<()> {
            tried += 1;
            if name == "sda" { Err(io::ErrorKind::PermissionDenied.into()) } else { Ok(()) }
        };
        let err = settle(&Sysfs::at(dir.path()), &id, &mut set).unwrap_err();
        assert!(tried == 4 && err.to_string().contains("/dev/sda"), "{err}");
    }
}
