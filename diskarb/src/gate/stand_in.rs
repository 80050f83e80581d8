//! Stand-ins: the devices that a virtual machine opens instead of its disks. One can exist on a node that
//! does not have the disk yet, and fails all requests until it is connected. So the guest can migrate there
//! while the disk has one owner.

use std::path::{Path, PathBuf};

use super::control::Control;
use super::table::Table;
use super::{GateError, PART_UUID_PREFIX, devices, number_of, possible, remove_above, unique};

fn name(owner: &str, index: usize) -> String {
    format!("guest-{owner}-{index}")
}

#[must_use]
pub fn path(owner: &str, index: usize) -> PathBuf {
    Path::new("/dev/mapper").join(name(owner, index))
}

/// Of a disk, in units of 512 bytes.
///
/// # Errors
/// It is no block device.
pub fn sectors(disk: &Path) -> Result<u64, GateError> {
    devices::sectors(number_of(disk)?)
}

fn load(name: &str, table: &Table, sectors: u64) -> Result<(), GateError> {
    let control = Control::open()?;
    let number = match control.status(name)? {
        Some(header) => header.number,
        // As a partition, udev hides it and a closed gate removes it.
        None => control.create(name, &format!("{PART_UUID_PREFIX}{name}-{}", unique()))?,
    };
    control.load(name, table, sectors)?;
    control.resume(name, 0)?;
    devices::link(name, number);
    Ok(())
}

/// Makes one that leads nowhere.
///
/// # Errors
/// The kernel refuses.
pub fn prepare(owner: &str, index: usize, sectors: u64) -> Result<(), GateError> {
    load(&name(owner, index), &Table::Error, sectors)
}

/// Leads it to its disk. It is made if there is none.
///
/// # Errors
/// The disk is missing or in use.
pub fn connect(owner: &str, index: usize, disk: &Path) -> Result<(), GateError> {
    load(&name(owner, index), &Table::Linear(number_of(disk)?), sectors(disk)?)
}

/// Removes all of an owner.
///
/// # Errors
/// The kernel refuses.
pub fn remove(owner: &str) -> Result<(), GateError> {
    if !possible() {
        return Ok(());
    }
    let control = Control::open()?;
    let prefix = format!("guest-{owner}-");
    let mut own = control.list()?.into_iter().filter(|name| name.starts_with(&prefix));
    own.try_for_each(|name| {
        control.status(&name)?.map_or(Ok(()), |header| remove_above(header.number))
    })
}
