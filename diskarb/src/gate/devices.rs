//! Block devices as sysfs shows them, and the links of gates in `/dev`.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use wolfpack_host::{DeviceNumber, mountinfo};

use super::{GateError, PREFIX};

fn sysfs(number: DeviceNumber) -> PathBuf {
    PathBuf::from(format!("/sys/dev/block/{number}"))
}

fn read(path: &Path) -> Result<String, GateError> {
    fs::read_to_string(path).map_err(|source| GateError::Sysfs { path: path.to_owned(), source })
}

/// The number of a block device.
///
/// # Errors
/// There is none at this path.
pub fn number_of(path: &Path) -> Result<DeviceNumber, GateError> {
    let meta =
        fs::metadata(path).map_err(|source| GateError::Sysfs { path: path.to_owned(), source })?;
    if !meta.file_type().is_block_device() {
        return Err(GateError::NotABlockDevice { path: path.to_owned() });
    }
    Ok(DeviceNumber::of_stat(meta.rdev()))
}

/// The kernel's name of a device (`sda`, `dm-3`), or its number where the kernel has none.
fn kernel_name(number: DeviceNumber) -> String {
    let target = fs::read_link(sysfs(number)).ok();
    let name = target.as_deref().and_then(Path::file_name);
    name.map_or_else(|| number.to_string(), |n| n.to_string_lossy().into_owned())
}

/// The kernel's own path of a device.
#[must_use]
pub fn node_of(number: DeviceNumber) -> PathBuf {
    Path::new("/dev").join(kernel_name(number))
}

/// Size in sectors of 512 bytes.
pub(super) fn sectors(number: DeviceNumber) -> Result<u64, GateError> {
    let path = sysfs(number).join("size");
    let text = read(&path)?;
    let nonsense = |e: std::num::ParseIntError| GateError::Sysfs {
        path: path.clone(),
        source: io::Error::other(e),
    };
    text.trim().parse().map_err(nonsense)
}

/// The name of a device of device-mapper.
#[must_use]
pub fn mapper_name(number: DeviceNumber) -> Option<String> {
    let name = fs::read_to_string(sysfs(number).join("dm/name")).ok()?;
    Some(name.trim_end().to_owned())
}

fn holders(number: DeviceNumber) -> Vec<DeviceNumber> {
    let Ok(dir) = fs::read_dir(sysfs(number).join("holders")) else { return Vec::new() };
    let number = |e: fs::DirEntry| {
        DeviceNumber::parse(
            &fs::read_to_string(Path::new("/sys/block").join(e.file_name()).join("dev")).ok()?,
        )
    };
    dir.filter_map(|e| number(e.ok()?)).collect()
}

/// All devices that stand on this one, those on top first.
#[must_use]
pub fn above(number: DeviceNumber) -> Vec<DeviceNumber> {
    let mut all = Vec::new();
    let mut floor = vec![number];
    // No more floors than this are ever built; a circle cannot be, but would end here.
    for _ in 0..16 {
        floor = floor.into_iter().flat_map(holders).collect();
        if floor.is_empty() {
            break;
        }
        // One that stands on two floors is removed from the upper one.
        all.retain(|n| !floor.contains(n));
        all.extend(floor.iter().copied());
    }
    all.reverse();
    all
}

/// Who uses a disk, for people: devices on it or its partitions, and mounts.
pub(super) fn users(number: DeviceNumber) -> String {
    let mut devices = vec![number];
    if let Ok(dir) = fs::read_dir(sysfs(number)) {
        let partition =
            |e: fs::DirEntry| DeviceNumber::parse(&fs::read_to_string(e.path().join("dev")).ok()?);
        devices.extend(dir.filter_map(|e| partition(e.ok()?)));
    }
    let mounts = mountinfo::own().unwrap_or_default();
    let mut users = Vec::new();
    for device in devices {
        users.extend(
            holders(device).into_iter().map(|h| mapper_name(h).unwrap_or_else(|| kernel_name(h))),
        );
        let mounted = mounts.iter().filter(|mount| mount.device == device);
        users.extend(mounted.map(|mount| format!("the mount at {}", mount.point.display())));
    }
    if users.is_empty() {
        return "an unknown user (such as swap, or another program)".into();
    }
    users.dedup();
    users.join(", ")
}

/// Links of a gate: in `/dev/mapper`, as udev would make it, and in `/dev/wolfpack` without the
/// prefix. Made here too, so that nothing depends on whether udev runs and how late it is.
pub(super) fn link(name: &str, number: DeviceNumber) {
    for link in links(name) {
        let target = Path::new("..").join(kernel_name(number));
        if fs::read_link(&link).is_ok_and(|now| now == target) {
            continue;
        }
        if let Err(e) = replace_link(&link, &target) {
            tracing::warn!(link = %link.display(), "the link could not be made: {e}");
        }
    }
}

fn replace_link(link: &Path, target: &Path) -> io::Result<()> {
    if let Some(dir) = link.parent() {
        fs::create_dir_all(dir)?;
    }
    let mut temporary = link.as_os_str().to_owned();
    temporary.push(format!(".{}", std::process::id()));
    symlink(target, &temporary)?;
    fs::rename(&temporary, link)
}

/// Removes the links, where they are still this gate's.
pub(super) fn unlink(name: &str, number: DeviceNumber) {
    for link in links(name) {
        let own = Path::new("..").join(kernel_name(number));
        if fs::read_link(&link).is_ok_and(|now| now == own) {
            // udev may have been quicker.
            let _ = fs::remove_file(&link);
        }
    }
}

fn links(name: &str) -> [PathBuf; 2] {
    let short = name.strip_prefix(PREFIX).unwrap_or(name);
    [Path::new("/dev/mapper").join(name), Path::new("/dev/wolfpack").join(short)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_block_device_is_refused() {
        let err = number_of(Path::new("/dev/null")).unwrap_err();
        assert_eq!(err.to_string(), "/dev/null is not a block device");
        assert!(number_of(Path::new("/dev/no-such-disk")).is_err());
    }

    #[test]
    fn links_have_a_short_and_a_long_name() {
        let [long, short] = links("wolfpack-web-disk");
        assert_eq!(long, Path::new("/dev/mapper/wolfpack-web-disk"));
        assert_eq!(short, Path::new("/dev/wolfpack/web-disk"));
    }
}
