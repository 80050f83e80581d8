//! Where the disks of a guest are, and what that means for a move.

use std::fs;
use std::path::Path;

use wolfpack_admin::guest::Way;
use wolfpack_diskarb::gate;
use wolfpack_host::DeviceNumber;
use wolfpack_host::mountinfo::{self, Mount};
use wolfpack_kinds::domain::{Disk, Domain};
use wolfpack_kinds::virtual_machine::GuestProperties;

/// File systems that several nodes can mount at once.
const SHARED: [&str; 8] =
    ["nfs", "nfs4", "cifs", "smb3", "ceph", "fuse.glusterfs", "gfs2", "ocfs2"];

/// What the path of every stand-in begins with.
pub const STAND_INS: &str = "/dev/mapper/guest-";

fn device(disk: &Disk) -> Option<DeviceNumber> {
    gate::number_of(disk.path.as_ref()?.as_ref()).ok()
}

fn mount(path: &str) -> Option<Mount> {
    let path = fs::canonicalize(path).ok()?;
    mountinfo::own()
        .ok()?
        .into_iter()
        .filter(|m| path.starts_with(&m.point))
        .max_by_key(|m| m.point.as_os_str().len())
}

/// The disks that get stand-ins, by their index.
pub fn raw_devices(domain: &Domain) -> impl Iterator<Item = (usize, &Path)> {
    let raw = domain
        .disks
        .iter()
        .enumerate()
        .filter(|(_, disk)| disk.format == "raw" && device(disk).is_some());
    raw.filter_map(|(index, disk)| Some((index, disk.path.as_ref()?.as_ref())))
}

/// Whether a device or file is on a disk of the cluster that this node has.
#[must_use]
pub fn is_gated(path: &str) -> bool {
    let below = gate::number_of(path.as_ref()).ok().or_else(|| Some(mount(path)?.device));
    let gates = gate::all().unwrap_or_default().into_iter().map(|gate| gate.number());
    gates
        .flat_map(|number| gate::above(number).into_iter().chain([number]))
        .any(|number| Some(number) == below)
}

/// Whether a file is on a file system that several nodes can mount.
#[must_use]
pub fn is_on_server(path: &str) -> bool {
    mount(path).is_some_and(|mount| SHARED.contains(&&*mount.kind))
}

#[must_use]
pub fn is_on_root(path: &str) -> bool {
    mount(path).is_some_and(|mount| mount.point.parent().is_none())
}

/// Whether the next owner would have this image. With `storage=shared`, the places of the defined disks count.
#[must_use]
pub fn travels(path: &str, guest: &GuestProperties) -> bool {
    let point = |path: &str| mount(path).map(|mount| mount.point);
    let defined = guest.domain.disks.iter().flat_map(|disk| &disk.path);
    let mut places = defined
        .filter_map(|path| Path::new(path).ancestors().find_map(|above| point(above.to_str()?)));
    let is_declared = point(path).is_some_and(|own| places.any(|place| place == own));
    guest.is_shared && (is_declared || is_on_server(path) || !path.starts_with('/'))
        || is_gated(path)
}

/// Where its memory is saved: beside its first image file.
#[must_use]
pub fn saved_memory(domain: &Domain) -> Option<String> {
    let image = domain
        .disks
        .iter()
        .filter(|disk| device(disk).is_none())
        .find_map(|disk| disk.path.as_ref());
    Some(format!("{}.memory", image?))
}

/// A stand-in that leads nowhere has sectors of 512 bytes, and QEMU asks only once.
fn has_large_sectors(device: DeviceNumber) -> bool {
    fs::read_to_string(format!("/sys/dev/block/{device}/queue/logical_block_size"))
        .is_ok_and(|size| size.trim() != "512")
}

/// The best way that the devices and disks of a running guest allow.
#[must_use]
pub fn way(domain: &Domain) -> Way {
    if let Some(element) = &domain.bound_by {
        return Way::Restarted(format!("its <{element}> is a part of its node"));
    }
    let obstacle = domain.disks.iter().find_map(|disk| {
        let why = match (device(disk), disk.path.as_deref().and_then(mount)) {
            (Some(_), _) if disk.format != "raw" => "is not raw",
            (Some(device), _) if has_large_sectors(device) => "has sectors of more than 512 bytes",
            (Some(_), _)
                if disk
                    .path
                    .as_ref()
                    .is_some_and(|path| !path.starts_with(STAND_INS) && is_gated(path)) =>
            {
                "is not in the property 'domain'"
            }
            (None, Some(mount)) if !SHARED.contains(&&*mount.kind) => {
                "is a file that only one node can open"
            }
            _ if disk.is_cached => "needs cache='none'",
            _ => return None,
        };
        Some(format!("its disk {} {why}", disk.path.as_deref().unwrap_or("on the network")))
    });
    let medium = domain.media.iter().find(|path| is_gated(path));
    let obstacle = obstacle.or_else(|| Some(format!("only one node can open {}", medium?)));
    obstacle
        .map_or(Way::Live, if saved_memory(domain).is_some() { Way::Saved } else { Way::Restarted })
}
