//! Tells the udev rules whether a block device is a gate or a cluster disk
//! (`wolfpack-resmon --udev-identify sdb`). Reads sysfs and one small file, and prints `KEY=VALUE`
//! lines.
//!
//! A cluster disk, or a path to one, is read-only from the moment it appears unless this node owns
//! it, because at boot no other part of the cluster is running yet.

use std::fs;
use std::io;
use std::path::Path;

use wolfpack_diskarb::find::Sysfs;
use wolfpack_diskarb::gate;
use wolfpack_diskarb::readonly;
use wolfpack_types::config::valid_name;
use wolfpack_types::disks::DiskId;

/// The cluster's disks: `NAME IDENTITY` in each line. The cluster service keeps it; it is on the root
/// file system, because it is needed when the machine starts, before `/var` is there.
pub const DISKS: &str = "/etc/wolfpack/disks";

/// No list is longer.
const BYTES_MAX: usize = 1 << 20;

/// What to tell udev of the device of this kernel name; empty: nothing.
///
/// # Errors
/// The list is there and cannot be read.
pub fn identify(name: &str) -> io::Result<String> {
    if let Some(gate) = gate::named(name) {
        return Ok(format!("WOLFPACK_GATE={gate}\n"));
    }
    let Some(id) = Sysfs::default().disk(name).and_then(|found| found.id) else {
        return Ok(String::new());
    };
    let list = match fs::read(Path::new(DISKS)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
        other => other?,
    };
    let list = String::from_utf8_lossy(list.get(..BYTES_MAX).unwrap_or(&list)).into_owned();
    let Some(name) = name_of(&list, &id) else { return Ok(String::new()) };
    if let Err(e) = readonly::shut(&id) {
        // udev logs it. The service tries again.
        eprintln!("cannot keep {name} read-only: {e}");
    }
    Ok(format!("WOLFPACK_DISK={name}\n"))
}

/// Who has the identity, by the text of a list. What is no line of it is passed over: a disk must
/// not appear because another one's line is broken.
fn name_of<'a>(list: &'a str, id: &DiskId) -> Option<&'a str> {
    list.lines().find_map(|line| {
        let (name, text) = line.trim().split_once(' ')?;
        (valid_name(name) && DiskId::parse(text.trim()).as_ref() == Some(id)).then_some(name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_are_known_by_their_identity() {
        let list = "# kept by wolfpackd\nweb naa.6001\nbroken\ndb  naa.6002 \n$(x) naa.6003\n";
        let of = |text: &str| name_of(list, &DiskId::parse(text).unwrap());
        assert_eq!(of("naa.6001"), Some("web"));
        assert_eq!(of("naa.6002"), Some("db"));
        assert_eq!(of("naa.6003"), None, "no name");
        assert_eq!(of("naa.6004"), None);
    }

    #[test]
    fn what_is_no_disk_is_nothing() {
        for name in ["", "no-such", "../sda", "loop0"] {
            assert_eq!(identify(name).unwrap(), "", "{name}");
        }
    }
}
