//! Mounts and unmounts file systems.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use wolfpack_diskarb::gate;
use wolfpack_host::DeviceNumber;
use wolfpack_host::mountinfo::{self, Mount};
use wolfpack_kinds::physical_disk::Filesystem;
use wolfpack_resource::kind::Fault;

/// Options as mount(2) takes them: those of the kernel's own, and those of the file system.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Options {
    pub flags: MsFlags,
    pub data: String,
}

/// Options that are flags, and those that undo one.
const FLAGS: &[(&str, MsFlags)] = &[
    ("ro", MsFlags::MS_RDONLY),
    ("nosuid", MsFlags::MS_NOSUID),
    ("nodev", MsFlags::MS_NODEV),
    ("noexec", MsFlags::MS_NOEXEC),
    ("sync", MsFlags::MS_SYNCHRONOUS),
    ("dirsync", MsFlags::MS_DIRSYNC),
    ("noatime", MsFlags::MS_NOATIME),
    ("nodiratime", MsFlags::MS_NODIRATIME),
    ("relatime", MsFlags::MS_RELATIME),
    ("strictatime", MsFlags::MS_STRICTATIME),
    ("lazytime", MsFlags::MS_LAZYTIME),
];
const UNFLAGS: &[(&str, MsFlags)] = &[
    ("rw", MsFlags::MS_RDONLY),
    ("suid", MsFlags::MS_NOSUID),
    ("dev", MsFlags::MS_NODEV),
    ("exec", MsFlags::MS_NOEXEC),
    ("async", MsFlags::MS_SYNCHRONOUS),
    ("atime", MsFlags::MS_NOATIME),
    ("diratime", MsFlags::MS_NODIRATIME),
    ("norelatime", MsFlags::MS_RELATIME),
    ("nostrictatime", MsFlags::MS_STRICTATIME),
    ("nolazytime", MsFlags::MS_LAZYTIME),
];

/// Sorts options; a later one overrides an earlier one. An ext4 that finds itself damaged must stop
/// to be written: what a superblock says of that is not asked.
#[must_use]
pub fn options(words: &[String], filesystem: Filesystem) -> Options {
    let mut flags = MsFlags::empty();
    let mut data: Vec<&str> = Vec::new();
    for word in words.iter().map(String::as_str).filter(|w| *w != "defaults") {
        let of =
            |table: &[(&str, MsFlags)]| table.iter().find(|(n, _)| *n == word).map(|(_, f)| *f);
        if let Some(flag) = of(FLAGS) {
            flags.insert(flag);
        } else if let Some(flag) = of(UNFLAGS) {
            flags.remove(flag);
        } else {
            data.push(word);
        }
    }
    if filesystem == Filesystem::Ext4 && !data.iter().any(|o| o.starts_with("errors=")) {
        data.push("errors=remount-ro");
    }
    Options { flags, data: data.join(",") }
}

/// Mounts, and sees that exactly this device is there then.
///
/// # Errors
/// Something else is mounted there, or the kernel refuses; with what to do.
pub fn attach(
    source: &Path,
    device: DeviceNumber,
    point: &Path,
    filesystem: Filesystem,
    options: &Options,
) -> Result<(), Fault> {
    let fault = |what: &str, e: &dyn std::error::Error| {
        Fault::of(e).while_doing(format_args!("{what} {}", point.display()))
    };
    fs::create_dir_all(point).map_err(|e| fault("making", &e))?;
    if let Some(there) = top_at(point)? {
        let what = format!(
            "{} already has a {} file system mounted (device {}): unmount it, or use another \
             mount_point",
            point.display(),
            there.kind,
            there.device
        );
        return Err(Fault(what));
    }
    let flags = options.flags;
    let data = options.data.as_str();
    mount(Some(source), point, Some(filesystem.name()), flags, Some(data)).map_err(|e| {
        Fault(format!(
            "cannot mount {} ({}) on {}: {}",
            source.display(),
            filesystem.name(),
            point.display(),
            advice(e, filesystem)
        ))
    })?;
    match top_at(point)? {
        Some(there) if there.device == device => Ok(()),
        other => {
            let is = other.map_or_else(|| "nothing".to_owned(), |m| format!("device {}", m.device));
            Err(Fault(format!("{} has {is} mounted, not device {device}", point.display())))
        }
    }
}

/// Mounts a directory of `device` at `point` too, over what is there. It is unmounted with the device.
///
/// # Errors
/// The directory is missing or on another device, or the kernel refuses.
pub fn bind(device: DeviceNumber, source: &Path, point: &Path) -> Result<(), Fault> {
    let bind = || {
        // An empty directory in its place would let the application start without its data.
        if DeviceNumber::of_stat(source.metadata()?.dev()) != device {
            return Err(io::Error::other("it is on another file system"));
        }
        fs::create_dir_all(point)?;
        Ok(mount(Some(source), point, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
    };
    let source = source.display();
    let point = point.display();
    // wolfpack-jobs removes the empty mount points of an idle role, and may just have looked.
    bind().or_else(|_| bind()).map_err(|e| Fault(format!("cannot mount {source} on {point}: {e}")))
}

fn advice(e: Errno, filesystem: Filesystem) -> String {
    match (e, filesystem) {
        (Errno::EUCLEAN | Errno::EBADMSG, Filesystem::Xfs) => format!(
            "{e}: the file system is damaged; take the resource offline everywhere and run xfs_repair"
        ),
        (Errno::EUCLEAN | Errno::EBADMSG, Filesystem::Ext4) => {
            format!("{e}: the file system is damaged; set fsck=always, or run e2fsck manually")
        }
        (Errno::EINVAL, _) => {
            format!(
                "{e}: an unknown mount option, or another type of file system (see the kernel log)"
            )
        }
        (Errno::ENODEV, _) => format!("{e}: this kernel has no {}", filesystem.name()),
        (Errno::EROFS | Errno::EACCES, _) => format!("{e}: the disk is write-protected"),
        _ => e.to_string(),
    }
}

/// What is mounted at exactly this place, on top.
fn top_at(point: &Path) -> Result<Option<Mount>, Fault> {
    let all = mountinfo::own().map_err(|e| Fault::of(&e).while_doing("reading mountinfo"))?;
    let point = fs::canonicalize(point).unwrap_or_else(|_| point.to_owned());
    Ok(all.into_iter().rev().find(|m| m.point == point))
}

/// The mount of `device` at `point`, if it is what is seen there.
///
/// # Errors
/// What is there instead.
pub fn check(device: DeviceNumber, point: &Path, may_be_read_only: bool) -> Result<(), Fault> {
    let Some(mount) = top_at(point)? else {
        return Err(Fault(format!("{} is no longer mounted", point.display())));
    };
    if mount.device != device {
        return Err(Fault(format!("{} is hidden by another mount", point.display())));
    }
    let stopped = ["emergency_ro", "shutdown"];
    if let Some(word) = mount.super_options.iter().find(|o| stopped.contains(&o.as_str())) {
        return Err(Fault(format!("{}: the file system has stopped ({word})", point.display())));
    }
    if mount.read_only() && !may_be_read_only {
        return Err(after_an_error(point));
    }
    Ok(())
}

fn after_an_error(point: &Path) -> Fault {
    let point = point.display();
    Fault(format!(
        "{point}: the file system has become read-only after an error (see the kernel log)"
    ))
}

/// The errors that an ext4 has counted since it was made or mended; none of another file system. Not every
/// kernel shows one that has stopped after an error as read-only: that of Debian 12 says `rw`, and only
/// this number tells.
pub fn errors(device: DeviceNumber) -> Option<u64> {
    let node = gate::node_of(device);
    let count = Path::new("/sys/fs/ext4").join(node.file_name()?).join("errors_count");
    fs::read_to_string(count).ok()?.trim().parse().ok()
}

/// That no error has come to those that there were.
///
/// # Errors
/// One has.
pub fn check_errors(device: DeviceNumber, point: &Path, before: Option<u64>) -> Result<(), Fault> {
    match (before, errors(device)) {
        (Some(before), Some(now)) if now > before => Err(after_an_error(point)),
        _ => Ok(()),
    }
}

/// Why something is still mounted.
#[derive(Debug)]
pub enum Stuck {
    /// Processes, or mounts below it, use it.
    Busy {
        point: std::path::PathBuf,
    },
    Failed(Fault),
}

/// Unmounts all that is mounted from the devices, the newest first.
///
/// # Errors
/// The first one that is in use, or cannot be unmounted.
pub fn detach(devices: &BTreeSet<DeviceNumber>, lazily: bool) -> Result<(), Stuck> {
    let all = mountinfo::own()
        .map_err(|e| Stuck::Failed(Fault::of(&e).while_doing("reading mountinfo")))?;
    let flags = if lazily { MntFlags::MNT_DETACH } else { MntFlags::empty() };
    for mount in all.into_iter().rev().filter(|m| devices.contains(&m.device)) {
        match umount2(&mount.point, flags) {
            // Somebody else was quicker.
            Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => {}
            Err(Errno::EBUSY) => return Err(Stuck::Busy { point: mount.point }),
            Err(e) => {
                let point = mount.point.display();
                return Err(Stuck::Failed(Fault(format!("cannot unmount {point}: {e}"))));
            }
        }
    }
    Ok(())
}

/// Other mounts below a mount point, which keep it busy.
pub fn below(point: &Path, devices: &BTreeSet<DeviceNumber>) -> Vec<String> {
    let all = mountinfo::own().unwrap_or_default();
    let inside = |m: &&Mount| m.point.starts_with(point) && !devices.contains(&m.device);
    all.iter().filter(inside).map(|m| format!("the mount at {}", m.point.display())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str, filesystem: Filesystem) -> Options {
        options(&text.split(',').map(str::to_owned).collect::<Vec<_>>(), filesystem)
    }

    #[test]
    fn options_are_flags_or_the_file_systems_own() {
        let o = of("defaults,noatime,data=journal,nodev,dev", Filesystem::Ext4);
        assert_eq!(o.flags, MsFlags::MS_NOATIME);
        assert_eq!(o.data, "data=journal,errors=remount-ro");
        let o = of("ro,logbufs=8", Filesystem::Xfs);
        assert_eq!((o.flags, o.data.as_str()), (MsFlags::MS_RDONLY, "logbufs=8"));
        assert_eq!(of("errors=remount-ro", Filesystem::Ext4).data, "errors=remount-ro");
    }

    #[test]
    fn what_is_not_mounted_is_said() {
        let dir = tempfile::tempdir().unwrap();
        let nobody = DeviceNumber { major: 4095, minor: 1 };
        let err = check(nobody, dir.path(), false).unwrap_err();
        assert!(err.0.ends_with("is no longer mounted"), "{err}");
        assert!(matches!(detach(&BTreeSet::from([nobody]), false), Ok(())));
    }
}
