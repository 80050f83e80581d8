//! The kernel's iSCSI initiator in a machine, whatever array is on the other end.

use anyhow::Result;

use crate::machine::Machine;

/// What the initiator of a machine calls itself (`guest/setup.sh`).
#[must_use]
pub fn name(machine: &str) -> String {
    format!("iqn.2026-11.org.wolfpack.lab:node-{machine}")
}

/// The name of a logical unit in every machine that has logged in, which stays the same over logins.
pub(crate) fn path(portal: &str, iqn: &str, lun: u32) -> String {
    format!("/dev/disk/by-path/ip-{portal}-iscsi-{iqn}-lun-{lun}")
}

/// Logs a machine in.
pub(crate) fn login(machine: &Machine, portal: &str, iqn: &str, automatic: bool) -> Result<()> {
    let startup = if automatic { "automatic" } else { "manual" };
    machine.sh(&format!(
        "iscsiadm -m discovery -t st -p {portal} >/dev/null && \
         iscsiadm -m node -T {iqn} -p {portal} -o update -n node.startup -v {startup} && \
         iscsiadm -m node -T {iqn} -p {portal} --login && udevadm settle"
    ))?;
    Ok(())
}

/// Waits for the device of a logical unit.
pub(crate) fn device(machine: &Machine, portal: &str, iqn: &str, lun: u32) -> Result<String> {
    let path = path(portal, iqn, lun);
    machine.sh(&format!(
        "for n in $(seq 100); do [ -b {path} ] && exec readlink -f {path}; sleep 0.1; done; \
         echo 'no device {path}' >&2; lsscsi >&2; exit 1"
    ))
}
