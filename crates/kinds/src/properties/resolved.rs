//! Properties that the core adds for the resource monitor: the database's information about the
//! disk that a resource names, and the addresses of the resources that it depends on. Users cannot
//! set these properties.

use std::borrow::Cow;
use std::collections::BTreeMap;

use wolfpack_types::disks::{Disk, DiskSpec};
use wolfpack_types::valid_name;

/// How a disk of the cluster is found, its identity, and how other nodes are kept out.
pub const DISK_SPEC: &str = "disk_spec";
pub const DISK_ID: &str = "disk_id";
pub const DISK_EXCLUSION: &str = "disk_exclusion";
/// Present if the disk is a mirror.
pub const DISK_MIRRORED: &str = "disk_mirrored";
/// Addresses, separated by blanks.
pub const ADDRESSES: &str = "ip_addresses";
/// Of an instance: the nodes of its group, separated by blanks, and the identity of its definition.
pub const INSTANCES: &str = "wolfpack_instances";
pub const DEFINITION: &str = "wolfpack_definition";
/// Of an address: the TCP ports whose connections end at other servers, separated by blanks.
pub const BALANCED_PORTS: &str = "wolfpack_balanced_ports";
/// Of a resource with a lenient check: its group has come to this node because that resource failed.
pub const MOVED: &str = "wolfpack_moved";
/// Of a resource that steers clients: the number of the update that gave its group to this node.
pub const OWNED_SINCE: &str = "wolfpack_owned_since";
/// Of an address that drains: the former owner's own address on that network. The service adds it.
pub const FORMER_OWNER: &str = "wolfpack_former_owner";

/// Whether the core adds a property of this name; it is in no schema.
#[must_use]
pub fn is_resolved(name: &str) -> bool {
    [
        MOVED,
        FORMER_OWNER,
        OWNED_SINCE,
        DISK_SPEC,
        DISK_ID,
        DISK_EXCLUSION,
        DISK_MIRRORED,
        ADDRESSES,
        INSTANCES,
        DEFINITION,
        BALANCED_PORTS,
    ]
    .contains(&name)
}

/// The properties as their type knows them.
#[must_use]
pub fn without(properties: &BTreeMap<String, String>) -> Cow<'_, BTreeMap<String, String>> {
    let mut properties = Cow::Borrowed(properties);
    if properties.keys().any(|name| is_resolved(name)) {
        properties.to_mut().retain(|name, _| !is_resolved(name));
    }
    properties
}

/// The name of a disk, if the text is that of one of the cluster's.
#[must_use]
pub fn disk_name(text: &str) -> Option<&str> {
    (DiskSpec::parse(text).is_err() && valid_name(text)).then_some(text)
}

/// Adds what the database knows of a named disk.
pub fn add_disk(properties: &mut BTreeMap<String, String>, disk: &Disk) {
    let exclusion = disk.exclusion.name().to_owned();
    let values = [(DISK_SPEC, disk.spec.to_string()), (DISK_ID, disk.id.to_string())];
    for (name, value) in values.into_iter().chain([(DISK_EXCLUSION, exclusion)]) {
        properties.insert(name.into(), value);
    }
}

/// Adds that the named disk is a mirror.
pub fn add_mirror(properties: &mut BTreeMap<String, String>) {
    properties.insert(DISK_MIRRORED.into(), "true".into());
}

/// Adds addresses, which may have their prefix length behind them.
pub fn add_addresses<'a>(
    properties: &mut BTreeMap<String, String>,
    addresses: impl Iterator<Item = &'a str>,
) {
    let plain = addresses
        .map(|a| a.split('/').next().unwrap_or_default())
        .filter(|a| a.contains(['.', ':']));
    properties.insert(ADDRESSES.into(), plain.collect::<Vec<_>>().join(" "));
}
