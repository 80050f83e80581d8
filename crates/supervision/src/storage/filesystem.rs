//! Identifies the file system on a device, finds out whether it is clean, and checks it before it
//! is mounted.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use wolfpack_kinds::physical_disk::{Filesystem, Fsck};
use wolfpack_resource::kind::Fault;

use super::tool;

/// Bytes at the beginning that say what it is.
const HEAD: usize = 4096;

/// What was found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Found {
    pub filesystem: Filesystem,
    /// It was unmounted in order and is not marked as damaged. (An XFS does not say at its
    /// beginning: its log is replayed by each mount.)
    pub clean: bool,
}

/// Looks at the first bytes (ext4: Documentation/filesystems/ext4/super.rst; XFS: xfs_dsb).
#[must_use]
pub fn identify(head: &[u8]) -> Option<Found> {
    if head.starts_with(b"XFSB") {
        return Some(Found { filesystem: Filesystem::Xfs, clean: true });
    }
    let block = head.get(1024..)?;
    let u16_at = |at: usize| Some(u16::from_le_bytes(*block.get(at..)?.first_chunk()?));
    let u32_at = |at: usize| Some(u32::from_le_bytes(*block.get(at..)?.first_chunk()?));
    if u16_at(0x38)? != 0xef53 {
        return None;
    }
    const VALID: u16 = 1;
    const ERRORS: u16 = 2;
    const INCOMPAT_RECOVER: u32 = 4;
    let state = u16_at(0x3a)?;
    let replay = u32_at(0x60)? & INCOMPAT_RECOVER != 0;
    let clean = state & VALID != 0 && state & ERRORS == 0 && !replay;
    Some(Found { filesystem: Filesystem::Ext4, clean })
}

/// What is on a device.
///
/// # Errors
/// It cannot be read, or there is nothing that can be mounted.
pub fn find(device: &Path, wanted: Option<Filesystem>) -> Result<Found, Fault> {
    let reading = format_args!("reading {}", device.display()).to_string();
    let fault = |e: std::io::Error| Fault::of(&e).while_doing(&reading);
    let mut head = vec![0; HEAD];
    File::open(device).and_then(|f| f.read_exact_at(&mut head, 0)).map_err(fault)?;
    let Some(found) = identify(&head) else {
        let other = if head.get(512..520) == Some(b"LABELONE") {
            ": it is an LVM physical volume; set volume_group and logical_volume"
        } else if head.get(510..512) == Some(&[0x55, 0xaa]) {
            ": it has a partition table; set partition"
        } else {
            ": create one (mkfs.ext4, mkfs.xfs) on /dev/wolfpack/NAME while the resource is online \
             without mount_point"
        };
        let device = device.display();
        return Err(Fault(format!("{device} has no ext4 or xfs file system{other}")));
    };
    match wanted {
        Some(wanted) if wanted != found.filesystem => Err(Fault(format!(
            "{} has a file system of type {}, but the property 'filesystem' is {}",
            device.display(),
            found.filesystem.name(),
            wanted.name()
        ))),
        _ => Ok(found),
    }
}

/// Checks, and mends what can be mended without asking, as far as the policy wants it. What cannot
/// is left as it is.
///
/// # Errors
/// It is damaged, with what to do; or the check was ended.
pub fn check(
    device: &Path,
    found: Found,
    policy: Fsck,
    go_on: &dyn Fn() -> Result<(), Fault>,
) -> Result<(), Fault> {
    let needed = match policy {
        Fsck::Never => false,
        Fsck::Dirty => !found.clean,
        Fsck::Always => true,
    };
    if !needed || found.filesystem == Filesystem::Xfs {
        return Ok(());
    }
    let path = device.to_string_lossy();
    let mut args = vec!["-p"];
    if policy == Fsck::Always {
        args.push("-f");
    }
    args.push(&path);
    let done = tool::run("/sbin/e2fsck", "e2fsprogs", &args, go_on)?;
    match done.status {
        Some(0) => Ok(()),
        // 1: errors were corrected; 2: and a root file system would need a reboot.
        Some(1..=3) => {
            tracing::warn!("e2fsck has repaired {path}: {}", done.line());
            Ok(())
        }
        _ => Err(Fault(format!(
            "e2fsck could not repair {path} automatically: {}. To read the data, set fsck=never \
             and mount_options=ro. To repair it, remove mount_point, bring the resource online and \
             run 'e2fsck -f' manually",
            done.line()
        ))),
    }
}

/// The check of an XFS that is not mounted and whose log is replayed: nothing is changed.
///
/// # Errors
/// It is damaged, with what to do; or the check was ended.
pub fn check_xfs(device: &Path, go_on: &dyn Fn() -> Result<(), Fault>) -> Result<(), Fault> {
    let path = device.to_string_lossy();
    let done = tool::run("/sbin/xfs_repair", "xfsprogs", &["-n", &path], go_on)?;
    if done.status == Some(0) {
        return Ok(());
    }
    Err(Fault(format!(
        "{path} is damaged: {}. Remove mount_point, bring the resource online and run xfs_repair \
         manually",
        done.line()
    )))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ext4(state: u16, incompat: u32) -> Vec<u8> {
        let mut head = vec![0; HEAD];
        head[1024 + 0x38..1024 + 0x3a].copy_from_slice(&0xef53u16.to_le_bytes());
        head[1024 + 0x3a..1024 + 0x3c].copy_from_slice(&state.to_le_bytes());
        head[1024 + 0x60..1024 + 0x64].copy_from_slice(&incompat.to_le_bytes());
        head
    }

    #[test]
    fn file_systems_say_what_they_are_and_how_they_were_left() {
        let clean = |head: &[u8]| identify(head).map(|f| (f.filesystem, f.clean));
        assert_eq!(clean(&ext4(1, 0x2c2)), Some((Filesystem::Ext4, true)));
        assert_eq!(clean(&ext4(1, 0x2c6)), Some((Filesystem::Ext4, false)), "journal to replay");
        assert_eq!(clean(&ext4(0, 0)), Some((Filesystem::Ext4, false)), "not unmounted");
        assert_eq!(clean(&ext4(3, 0)), Some((Filesystem::Ext4, false)), "errors were seen");
        let mut xfs = vec![0; HEAD];
        xfs[..4].copy_from_slice(b"XFSB");
        assert_eq!(clean(&xfs), Some((Filesystem::Xfs, true)));
        assert_eq!(clean(&vec![0; HEAD]), None);
    }

    #[test]
    fn what_is_no_file_system_is_said_with_what_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("disk");
        let says = |bytes: &[u8], wanted| {
            std::fs::write(&path, bytes).unwrap();
            find(&path, wanted).unwrap_err().0
        };
        assert!(says(&[0; HEAD], None).contains("mkfs.ext4"));
        let mut lvm = vec![0; HEAD];
        lvm[512..520].copy_from_slice(b"LABELONE");
        assert!(says(&lvm, None).contains("logical_volume"));
        let mut parts = vec![0; HEAD];
        parts[510..512].copy_from_slice(&[0x55, 0xaa]);
        assert!(says(&parts, None).contains("partition table"));
        assert!(
            says(&ext4(1, 0), Some(Filesystem::Xfs))
                .contains("has a file system of type ext4, but the property 'filesystem' is xfs")
        );
        assert!(says(&[0; 100], None).starts_with("reading"));
    }

    #[test]
    fn a_real_file_system_is_checked_by_the_policy() {
        if !Path::new("/sbin/mke2fs").exists() {
            wolfpack_skip::skip("missing mke2fs (Debian package e2fsprogs)");
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("image");
        File::create(&path).unwrap().set_len(8 << 20).unwrap();
        let text = path.to_str().unwrap();
        let made = tool::run(
            "/sbin/mke2fs",
            "e2fsprogs",
            &["-q", "-t", "ext4", "-O", "^metadata_csum", text],
            &|| Ok(()),
        );
        assert_eq!(made.unwrap().status, Some(0));
        let found = find(&path, None).unwrap();
        assert_eq!(found, Found { filesystem: Filesystem::Ext4, clean: true });
        check(&path, found, Fsck::Always, &|| Ok(())).unwrap();
        // The count of free blocks is wrong, and it was not unmounted: mended without asking.
        let file = File::options().write(true).open(&path).unwrap();
        file.write_all_at(&[9, 9], 1024 + 0x0c).unwrap();
        file.write_all_at(&[0, 0], 1024 + 0x3a).unwrap();
        let found = find(&path, None).unwrap();
        assert!(!found.clean);
        check(&path, found, Fsck::Never, &|| Ok(())).unwrap();
        assert!(!find(&path, None).unwrap().clean, "never is never");
        check(&path, found, Fsck::Dirty, &|| Ok(())).unwrap();
        assert!(find(&path, None).unwrap().clean);
        // The tables of inodes are gone: not without asking.
        file.write_all_at(&vec![0xff; 1 << 20], 4096).unwrap();
        let found = find(&path, None).unwrap();
        let err = check(&path, found, Fsck::Always, &|| Ok(())).unwrap_err();
        assert!(err.0.contains("manually"), "{err}");
    }

    proptest! {
        #[test]
        fn no_bytes_panic(bytes in proptest::collection::vec(any::<u8>(), 0..2048)) {
            let _ = identify(&bytes);
        }
    }
}
