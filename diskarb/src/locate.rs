//! Device selection: picks the one kernel device that represents a disk on this node, and to which
//! a gate is opened. The candidates come from [`crate::find`]; if the choice is ambiguous, none is
//! picked.

use std::io;
use std::path::{Path, PathBuf};

use wolfpack_types::disks::{DiskId, DiskSpec};

use crate::find::{Found, Reach, Sysfs};
use crate::gate::{GateError, number_of};

/// Identities shown at most where one is not found.
const SHOWN_MAX: usize = 12;

/// A disk as this node reaches it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Located {
    /// What is to be opened: the multipath device if there is one.
    pub device: PathBuf,
    /// None for a device that says nothing of itself.
    pub id: Option<DiskId>,
}

/// A disk is not there, or not for certain.
#[derive(Debug, thiserror::Error)]
pub enum LocateError {
    #[error(
        "no disk of this node has the identity {id}; the node has: {seen}. Check that it is \
         connected and that its target allows this node"
    )]
    NotFound { id: DiskId, seen: String },
    #[error("several devices have the identity {id} ({devices}){advice}")]
    Ambiguous { id: DiskId, devices: String, advice: &'static str },
    #[error(
        "{} is a different disk now: its identity is {is}, not {wanted}. Specify which of the two \
         should be used", device.display()
    )]
    Changed { device: PathBuf, is: String, wanted: DiskId },
    #[error(transparent)]
    Device(#[from] GateError),
    #[error("{0} is not a kernel device")]
    NoDevice(DiskSpec),
    #[error("the kernel's list of disks cannot be read")]
    Sysfs(#[source] io::Error),
}

/// The device that a specification means on this node. `wanted`: what the disk must say that it is.
///
/// # Errors
/// None or several are it, it is another disk, or it is none of the kernel's.
pub fn locate(spec: &DiskSpec, wanted: Option<&DiskId>) -> Result<Located, LocateError> {
    let sysfs = Sysfs::default();
    match spec {
        DiskSpec::Id(id) => by_id(&sysfs, id),
        DiskSpec::Device(path) => by_device(&sysfs, Path::new(path), wanted),
        DiskSpec::Iscsi(_) | DiskSpec::File(_) => Err(LocateError::NoDevice(spec.clone())),
    }
}

fn by_device(
    sysfs: &Sysfs,
    device: &Path,
    wanted: Option<&DiskId>,
) -> Result<Located, LocateError> {
    // Said first, because it is what is wrong most often.
    number_of(device)?;
    let id = sysfs.behind(device).and_then(|found| found.id);
    match wanted {
        Some(wanted) if id.as_ref() != Some(wanted) => {
            let is = id.map_or_else(|| "nothing that can be read".into(), |id| id.to_string());
            let device = device.to_owned();
            Err(LocateError::Changed { device, is, wanted: wanted.clone() })
        }
        _ => Ok(Located { device: device.to_owned(), id }),
    }
}

fn by_id(sysfs: &Sysfs, id: &DiskId) -> Result<Located, LocateError> {
    let disks = sysfs.disks().map_err(LocateError::Sysfs)?;
    let own: Vec<&Found> = disks.iter().filter(|d| d.id.as_ref() == Some(id)).collect();
    let (joined, paths): (Vec<&Found>, Vec<&Found>) =
        own.iter().copied().partition(|d| d.reach == Reach::Multipath);
    let located = |found: &Found| Ok(Located { device: found.path(), id: Some(id.clone()) });
    match (&joined[..], &paths[..]) {
        ([], []) => Err(not_found(id, &disks)),
        ([], [only]) => located(only),
        ([joined], paths) => {
            let slaves = sysfs.slaves(&joined.name);
            if paths.iter().all(|p| slaves.contains(&p.name)) {
                located(joined)
            } else {
                Err(ambiguous(id, &own))
            }
        }
        _ => Err(ambiguous(id, &own)),
    }
}

fn not_found(id: &DiskId, disks: &[Found]) -> LocateError {
    let mut seen: Vec<String> =
        disks.iter().filter_map(|d| Some(d.id.as_ref()?.to_string())).collect();
    seen.dedup();
    let more = seen.len().saturating_sub(SHOWN_MAX);
    seen.truncate(SHOWN_MAX);
    if more > 0 {
        seen.push(format!("{more} more"));
    }
    let seen = if seen.is_empty() { "none".into() } else { seen.join(", ") };
    LocateError::NotFound { id: id.clone(), seen }
}

fn ambiguous(id: &DiskId, own: &[&Found]) -> LocateError {
    let devices: Vec<String> = own.iter().map(|d| d.path().display().to_string()).collect();
    let advice = if id.is_unique() {
        ", which are not all joined by multipath: start multipathd, or log out of all but one"
    } else {
        ", which may be different disks, because such an identity is not unique: give each disk a WWN of its own"
    };
    LocateError::Ambiguous { id: id.clone(), devices: devices.join(", "), advice }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Disks `name, identity`; a name that begins with dm- has the others as paths that are given.
    fn machine(disks: &[(&str, u8)], multipath: &[&str]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let put = |path: &str, bytes: &[u8]| {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        };
        for (name, id) in disks {
            put(&format!("{name}/size"), b"2048\n");
            put(&format!("{name}/device/type"), b"0\n");
            put(&format!("{name}/device/vpd_pg83"), &[0, 0x83, 0, 6, 1, 3, 0, 2, 0x60, *id]);
        }
        if !multipath.is_empty() {
            put("dm-0/size", b"2048\n");
            put("dm-0/dm/uuid", b"mpath-6001\n");
            for path in multipath {
                put(&format!("dm-0/slaves/{path}/x"), b"");
            }
        }
        dir
    }

    fn of(disks: &[(&str, u8)], multipath: &[&str]) -> Result<PathBuf, String> {
        let dir = machine(disks, multipath);
        let id = DiskId::parse("naa.6001").unwrap();
        by_id(&Sysfs::at(dir.path()), &id).map(|l| l.device).map_err(|e| e.to_string())
    }

    #[test]
    fn a_disk_is_found_by_what_it_says() {
        assert_eq!(of(&[("sda", 2), ("sdb", 1)], &[]), Ok("/dev/sdb".into()));
        let err = of(&[("sda", 2), ("sdb", 3)], &[]).unwrap_err();
        assert!(err.contains("naa.6002, naa.6003"), "{err}");
        assert!(of(&[], &[]).unwrap_err().contains("the node has: none"));
    }

    #[test]
    fn several_are_one_only_where_multipath_says_so() {
        let two = [("sda", 1), ("sdb", 1)];
        assert_eq!(of(&two, &["sda", "sdb"]), Ok("/dev/dm-0".into()));
        assert!(of(&two, &[]).unwrap_err().contains("start multipathd"));
        assert!(of(&two, &["sda"]).unwrap_err().contains("/dev/dm-0, /dev/sda, /dev/sdb"));
    }

    #[test]
    fn what_is_no_device_is_refused() {
        let spec = DiskSpec::parse("iscsi://h:1/t/1").unwrap();
        assert!(matches!(locate(&spec, None), Err(LocateError::NoDevice(_))));
        let spec = DiskSpec::parse("/dev/null").unwrap();
        assert_eq!(locate(&spec, None).unwrap_err().to_string(), "/dev/null is not a block device");
    }
}
