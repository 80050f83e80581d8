//! Checks for restrictions by the kernel: a container, a security module, a read-only file system.
//! Each is reported in terms of what it prevents from working.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use wolfpack_ipowner::{IpError, IpOwner};

use super::{Finding, Topic};

const RIGHTS: Topic = Topic("Rights");

/// The tables of the packet filter are named so.
pub(super) const TABLE: &str = "wolfpack";

/// Rights that root has, unless somebody took them, and what each is for.
const CAPABILITIES: [(u32, &str, &str); 6] = [
    (12, "CAP_NET_ADMIN", "addresses and the packet filter"),
    (13, "CAP_NET_RAW", "announcing a moved address"),
    (14, "CAP_IPC_LOCK", "locked memory"),
    (17, "CAP_SYS_RAWIO", "reservations of disks (SG_IO)"),
    (21, "CAP_SYS_ADMIN", "mounts, device-mapper and reservations of disks"),
    (23, "CAP_SYS_NICE", "real-time scheduling"),
];

/// Everything; for root alone.
pub(super) fn all() -> Vec<Finding> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mut found = vec![capabilities(&status)];
    found.push(addresses(IpOwner::new(TABLE).and_then(|mut owner| owner.claimed())));
    found.extend(disks());
    found
}

fn capabilities(status: &str) -> Finding {
    let line = status.lines().find_map(|l| l.strip_prefix("CapEff:"));
    let Some(effective) = line.and_then(|l| u64::from_str_radix(l.trim(), 16).ok()) else {
        return RIGHTS.unknown("capabilities of root");
    };
    let missing = CAPABILITIES.iter().filter(|(bit, ..)| effective >> bit & 1 == 0);
    let missing: Vec<String> = missing.map(|(_, name, use_)| format!("{name} ({use_})")).collect();
    if missing.is_empty() {
        return RIGHTS.good("root has all capabilities that a node needs");
    }
    RIGHTS.bad(
        format!("root lacks {}", missing.join(", ")),
        "run the node outside the container, or give the container these capabilities",
    )
}

/// Netlink and nftables, as the guard uses them.
fn addresses<T>(tried: Result<T, IpError>) -> Finding {
    match tried {
        Ok(_) | Err(IpError::NoFilter { .. }) => {
            RIGHTS.good("netlink and nftables work: addresses can be brought online")
        }
        Err(e @ IpError::Permission { .. }) => RIGHTS.bad(
            format!("no address can be brought online (EPERM): {e}"),
            "check the capabilities of the container, and what the security module denies \
             ('journalctl -k')",
        ),
        Err(e) => RIGHTS.bad(
            format!("no address can be brought online: {e}"),
            "run 'modprobe nf_tables', and install the package nftables",
        ),
    }
}

/// Whether disks of the kernel may be opened (reservations are asked of an open disk).
fn disks() -> Option<Finding> {
    let names = fs::read_dir("/sys/class/scsi_disk").ok()?.flatten();
    let names =
        names.filter_map(|e| fs::read_dir(e.path().join("device/block")).ok()?.next()?.ok());
    let names: Vec<String> = names.map(|e| e.file_name().to_string_lossy().into_owned()).collect();
    let refused = names.iter().find_map(|name| {
        let error = File::open(Path::new("/dev").join(name)).err()?;
        (error.kind() == ErrorKind::PermissionDenied).then_some((name, error))
    });
    Some(match refused {
        Some((name, error)) => RIGHTS.bad(
            format!("/dev/{name} cannot be opened ({error}): disks cannot be reserved"),
            "allow the container these devices ('DeviceAllow=', 'lxc.cgroup2.devices.allow')",
        ),
        None if names.is_empty() => return None,
        None => RIGHTS.good("SCSI disks can be opened"),
    })
}

/// Whether the directories that a node writes to are on a file system that can be written.
pub(super) fn writable(topic: Topic) -> Vec<Finding> {
    let places = ["/etc/wolfpack", "/var/lib/wolfpack", "/run"];
    let looked = places.iter().filter_map(|place| {
        // Where there is no such directory yet, it is made in the one above.
        let here = Path::new(place).ancestors().find(|p| p.is_dir())?;
        let flags = nix::sys::statvfs::statvfs(here).map(|s| s.flags());
        Some((place, flags.map_err(io::Error::from)))
    });
    let bad = looked.filter_map(|(place, flags)| match flags {
        Ok(flags) if flags.contains(nix::sys::statvfs::FsFlags::ST_RDONLY) => Some(topic.bad(
            format!("{place} is on a file system that is mounted read-only"),
            "remount it writable, or use another file system. After errors the kernel makes a file \
             system read-only, too: see 'dmesg'",
        )),
        Ok(_) => None,
        Err(e) => Some(topic.unknown(format!("cannot determine whether {place} is writable: {e}"))),
    });
    let bad: Vec<Finding> = bad.collect();
    if bad.is_empty() {
        return vec![topic.good("configuration, database and run directory are writable")];
    }
    bad
}

#[cfg(test)]
mod tests {
    use super::super::Grade;
    use super::*;

    #[test]
    fn what_is_denied_is_named_by_what_it_keeps_from_working() {
        let all = capabilities("Name:\tx\nCapEff:\t000001ffffffffff\n");
        assert_eq!(all.grade, Grade::Good);
        let container = capabilities("CapEff:\t00000000a80425fb\n");
        assert_eq!(container.grade, Grade::Bad);
        assert!(container.what.contains("CAP_NET_ADMIN (addresses"), "{}", container.what);
        assert!(!container.what.contains("CAP_NET_RAW"), "{}", container.what);
        assert_eq!(capabilities("").grade, Grade::Unknown);

        let denied = addresses::<()>(Err(IpError::Permission { what: "reading the filter" }));
        assert!(denied.grade == Grade::Bad && denied.what.contains("EPERM"), "{}", denied.what);
        // A machine without a cluster has no table yet.
        let new = addresses::<()>(Err(IpError::NoFilter { table: TABLE.into() }));
        assert_eq!(new.grade, Grade::Good);
    }
}
