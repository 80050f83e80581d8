//! Finds out whether this machine uses a disk, without opening it: an exclusive open could make a
//! mount fail that happens at the same moment.

use std::fs;
use std::path::Path;

/// Why the disk with this kernel name is not free, as a clause. `witness` is the witness's place.
pub(crate) fn of(name: &str, witness: Option<&str>) -> Option<&'static str> {
    let device = Path::new("/dev").join(name);
    let is_it = |path: &str| {
        path.starts_with("/dev/") && fs::canonicalize(path).is_ok_and(|path| path == device)
    };
    // By name too, because the mounts of btrfs have device numbers of their own.
    let lists = |file: &str| {
        read(Path::new(file)).lines().filter_map(|line| line.split_whitespace().next()).any(is_it)
    };
    let sys = Path::new("/sys/block").join(name);
    let number = read(&sys.join("dev"));
    let mounts = read(Path::new("/proc/self/mountinfo"));
    let mounted = mounts.lines().any(|line| line.split(' ').nth(2) == Some(number.trim()));
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
    let uses = [
        (witness.is_some_and(is_it), "it is the witness"),
        (mounted || lists("/proc/self/mounts"), "it is mounted"),
        (lists("/proc/swaps"), "it is swap space"),
        (entries(&sys.join("holders")).next().is_some(), "another device is built on it"),
        (entries(&sys).any(|entry| entry.path().join("partition").exists()), "it has partitions"),
    ];
    uses.into_iter().find(|(applies, _)| *applies).map(|(_, why)| why)
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_default()
}
