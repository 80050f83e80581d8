//! Disk discovery: maps this node's devices to disks by the identity that each disk reports. It
//! only reads `/sys/block`; it sends no command to a disk and makes no decisions.
//!
//! The kernel caches the identification pages of SCSI disks from the time of discovery (`vpd_pg83`,
//! `vpd_pg80`), and the names of NVMe namespaces. If the disk behind a device was replaced, opening
//! it detects that, because the identity is queried again then.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use wolfpack_types::disks::{DiskId, IdKind};

use crate::cdb::{parse_id, text};

/// Bytes of a file below `/sys` that are read at most.
const FILE_MAX: usize = 4096;

/// By which commands a device is reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reach {
    /// SG_IO.
    Scsi,
    /// linux/pr.h and NVMe commands.
    Nvme,
    /// Several paths as one device of the kernel.
    Multipath,
    /// Reads and writes only.
    Block,
}

/// A disk of the kernel.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found {
    /// The kernel's name at this moment: `sdb`.
    pub name: String,
    pub reach: Reach,
    /// None: it says nothing of itself.
    pub id: Option<DiskId>,
    pub bytes: u64,
    /// Vendor and model.
    pub model: String,
}

impl Found {
    /// Where it is opened.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        Path::new("/dev").join(&self.name)
    }
}

/// The kernel's list of block devices.
#[derive(Clone, Debug)]
pub struct Sysfs {
    block: PathBuf,
}

impl Default for Sysfs {
    fn default() -> Self {
        Self { block: "/sys/block".into() }
    }
}

impl Sysfs {
    /// Another directory of the same form, for tests.
    #[must_use]
    pub fn at(block: &Path) -> Self {
        Self { block: block.to_owned() }
    }

    /// All disks, ordered by name; those that are no disks (loop, ram, partitions) are left out.
    ///
    /// # Errors
    /// `/sys/block` cannot be read.
    pub fn disks(&self) -> io::Result<Vec<Found>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.block)? {
            let Ok(name) = entry?.file_name().into_string() else { continue };
            found.extend(self.disk(&name));
        }
        found.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(found)
    }

    /// The disk of this kernel name; none if there is no such disk.
    #[must_use]
    pub fn disk(&self, name: &str) -> Option<Found> {
        if name.is_empty() || name.contains('/') || name.starts_with('.') {
            return None;
        }
        let dir = self.block.join(name);
        // A path below the kernel's own NVMe multipath (`nvme0c0n1`): it says the same of itself as the
        // disk, and has no node in /dev.
        if line(&dir.join("hidden")).as_deref() == Some("1") {
            return None;
        }
        let sectors: u64 = line(&dir.join("size"))?.parse().ok()?;
        let vendor = line(&dir.join("device/vendor"));
        let model = line(&dir.join("device/model"));
        let vendor = vendor.unwrap_or_default();
        let model = model.unwrap_or_default();
        let (reach, id) = if name.starts_with("sd") {
            // Peripheral device type 0: a disk.
            if line(&dir.join("device/type"))? != "0" {
                return None;
            }
            let page = |name: &str| bytes(&dir.join("device").join(name)).unwrap_or_default();
            let page83 = page("vpd_pg83");
            let page80 = page("vpd_pg80");
            (Reach::Scsi, parse_id(&page83, &page80, (&vendor, &model)))
        } else if name.starts_with("nvme") {
            (Reach::Nvme, nvme_id(&line(&dir.join("wwid"))?))
        } else if name.starts_with("dm-") {
            let uuid = line(&dir.join("dm/uuid"))?;
            if !uuid.starts_with("mpath-") {
                return None;
            }
            let paths = self.slaves(name);
            let id = paths.iter().find_map(|p| self.disk(p)?.id);
            (Reach::Multipath, id)
        } else if name.starts_with("vd") {
            let serial = line(&dir.join("serial")).unwrap_or_default();
            (
                Reach::Block,
                DiskId::new(IdKind::Serial, &format!("virtio.{serial}"))
                    .filter(|_| !serial.is_empty()),
            )
        } else {
            return None;
        };
        let model = format!("{vendor} {model}").trim().to_owned();
        Some(Found { name: name.to_owned(), reach, id, bytes: sectors.saturating_mul(512), model })
    }

    /// The paths of a device that the kernel made of several.
    #[must_use]
    pub fn slaves(&self, name: &str) -> Vec<String> {
        self.names_in(name, "slaves")
    }

    /// The devices that the kernel made of this one.
    #[must_use]
    pub fn holders(&self, name: &str) -> Vec<String> {
        self.names_in(name, "holders")
    }

    /// The partitions of a device.
    #[must_use]
    pub fn partitions(&self, name: &str) -> Vec<String> {
        let mut names = self.names_in(name, "");
        names.retain(|part| self.block.join(name).join(part).join("partition").exists());
        names
    }

    /// Whether a gate that lets requests pass stands on this device, or on what the kernel made of it.
    #[must_use]
    pub fn has_gate(&self, name: &str) -> bool {
        let is_gate = |name: &str| {
            let uuid = line(&self.block.join(name).join("dm/uuid"));
            uuid.is_some_and(|uuid| uuid.starts_with(crate::gate::UUID_PREFIX))
        };
        let mut floor = self.holders(name);
        // No more floors than this are ever built; a circle cannot be, but would end here.
        for _ in 0..16 {
            if floor.iter().any(|holder| is_gate(holder)) {
                return true;
            }
            floor = floor.iter().flat_map(|holder| self.holders(holder)).collect();
        }
        false
    }

    fn names_in(&self, name: &str, what: &str) -> Vec<String> {
        let dir = self.block.join(name).join(what);
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let mut names: Vec<String> =
            entries.filter_map(|e| e.file_name().into_string().ok()).collect();
        names.sort();
        names
    }

    /// The devices by which the disk is reached directly, each a path of its own; devices that the
    /// kernel made of several are left out.
    ///
    /// # Errors
    /// `/sys/block` cannot be read.
    pub fn paths_of(&self, id: &DiskId) -> io::Result<Vec<Found>> {
        let mut found = self.disks()?;
        found.retain(|f| f.reach != Reach::Multipath && f.id.as_ref() == Some(id));
        Ok(found)
    }

    /// The disk behind a name such as `/dev/disk/by-id/...`; none if the name stands for none.
    #[must_use]
    pub fn behind(&self, path: &Path) -> Option<Found> {
        let real = fs::canonicalize(path).ok()?;
        let name = real.strip_prefix("/dev").ok()?.to_str()?;
        self.disk(name)
    }
}

/// A number that grows whenever the kernel says that a device came, went or changed: to ask for is
/// far cheaper than to look. None: this kernel does not tell.
#[must_use]
pub fn changes() -> Option<u64> {
    line(Path::new("/sys/kernel/uevent_seqnum"))?.parse().ok()
}

/// The first line of a small file, trimmed; none if it cannot be read.
fn line(path: &Path) -> Option<String> {
    let read = bytes(path)?;
    let first = read.split(|&b| b == b'\n').next().unwrap_or_default();
    Some(text(first))
}

fn bytes(path: &Path) -> Option<Vec<u8>> {
    let mut read = fs::read(path).ok()?;
    read.truncate(FILE_MAX);
    Some(read)
}

/// An NVMe namespace calls itself `eui.<digits>`, `uuid.<uuid>` or `nvme.<vendor>-<serial>-...`.
fn nvme_id(wwid: &str) -> Option<DiskId> {
    match wwid.split_once('.') {
        Some(("eui", digits)) => DiskId::new(IdKind::Eui, digits),
        Some(("uuid", uuid)) => DiskId::new(IdKind::Uuid, uuid),
        Some(("nvme", rest)) => DiskId::new(IdKind::Serial, rest),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn put(dir: &Path, files: &[(&str, &[u8])]) {
        for (name, content) in files {
            let path = dir.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
    }

    #[test]
    fn disks_are_found_by_what_they_say_of_themselves() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        let page: &[u8] = &[0, 0x83, 0, 12, 1, 3, 0, 8, 0x60, 1, 4, 5, 6, 7, 8, 9];
        for (name, kind) in [("sda", "0\n"), ("sdc", "0\n"), ("sdz", "5\n")] {
            let files: [(&str, &[u8]); 5] = [
                ("size", b"2048\n"),
                ("device/vendor", b"LIO-ORG \n"),
                ("device/model", b"disk            \n"),
                ("device/type", kind.as_bytes()),
                ("device/vpd_pg83", page),
            ];
            put(&root.join(name), &files);
        }
        for (name, hidden) in [("nvme0n1", b"0\n"), ("nvme0c0n1", b"1\n")] {
            let files: [(&str, &[u8]); 3] =
                [("size", b"4096\n"), ("wwid", b"uuid.12-ab\n"), ("hidden", hidden)];
            put(&root.join(name), &files);
        }
        put(&root.join("dm-0"), &[("size", b"2048\n"), ("dm/uuid", b"mpath-36001\n")]);
        fs::create_dir_all(root.join("dm-0/slaves")).unwrap();
        symlink(root.join("sda"), root.join("dm-0/slaves/sda")).unwrap();
        put(&root.join("dm-1"), &[("size", b"2048\n"), ("dm/uuid", b"LVM-x\n")]);
        put(&root.join("loop0"), &[("size", b"2048\n")]);
        put(&root.join("vda"), &[("size", b"8\n"), ("serial", b"s1\n")]);
        put(&root.join("vdb"), &[("size", b"8\n")]);
        let sysfs = Sysfs::at(root);
        let found = sysfs.disks().unwrap();
        let names: Vec<&str> = found.iter().map(|f| f.name.as_str()).collect();
        assert_eq!(names, ["dm-0", "nvme0n1", "sda", "sdc", "vda", "vdb"]);
        let id = DiskId::parse("naa.6001040506070809").unwrap();
        let paths = sysfs.paths_of(&id).unwrap();
        assert_eq!(
            paths.iter().map(|f| f.path()).collect::<Vec<_>>(),
            [PathBuf::from("/dev/sda"), PathBuf::from("/dev/sdc")]
        );
        assert_eq!((paths[0].bytes, paths[0].model.as_str()), (1 << 20, "LIO-ORG disk"));
        assert_eq!(sysfs.disk("dm-0").unwrap().id, Some(id));
        let nvme = sysfs.disk("nvme0n1").unwrap();
        assert_eq!((nvme.reach, nvme.id.unwrap().to_string()), (Reach::Nvme, "uuid.12-ab".into()));
        assert_eq!(sysfs.disk("vda").unwrap().id.unwrap().to_string(), "serial.virtio.s1");
        assert_eq!(sysfs.disk("vdb").unwrap().id, None);
        for name in ["", "..", "sdz", "sdq", "a/b", "nvme0c0n1"] {
            assert_eq!(sysfs.disk(name), None);
        }
    }
}
