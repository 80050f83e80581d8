//! The disk of a role in containers, which have neither device-mapper nor DRBD.
//!
//! All nodes see a loop device with an ext4. A relay on the local socket turns the `physical-disk`
//! that a job creates into a script that mounts this device. Checks, plan, copy and units remain the
//! product's own. There is no gate, so this disk proves nothing about partitions.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::Result;
use wolfpack_lab::netns::{output, run};

use crate::{Lab, container};

const DEVICE: &str = "/dev/role-disk";
const SCRIPT: &str = "/usr/local/sbin/role-disk";
const FILES: [(&str, &str); 5] = [
    (SCRIPT, include_str!("../container/disk.sh")),
    ("/usr/local/lib/relay.py", include_str!("../container/relay.py")),
    (
        "/etc/systemd/system/relay.socket",
        "[Socket]\nListenStream=/run/wolfpack/relay.sock\nSocketMode=0600\n",
    ),
    ("/etc/systemd/system/relay.service", "[Service]\nExecStart=python3 /usr/local/lib/relay.py\n"),
    (
        "/etc/systemd/system/wolfpack-jobs.service.d/relay.conf",
        "[Unit]\nWants=relay.socket\nAfter=relay.socket\n\
         [Service]\nEnvironment=WOLFPACK_SOCKET=/run/wolfpack/relay.sock\n",
    ),
];

/// Keeps the loop device. The kernel removes that at its last close, also if the test is killed.
#[derive(Debug)]
pub struct RoleDisk {
    _device: File,
}

impl RoleDisk {
    /// Gives the disk to containers that have not booted yet. One role can then use `--disk` with any name.
    ///
    /// # Errors
    /// There is no free loop device.
    pub fn attach(lab: &mut Lab) -> Result<Self> {
        Self::attach_as(lab, DEVICE)
    }

    /// As [`Self::attach`], for the role that uses `--disk` with this name.
    ///
    /// # Errors
    /// As there.
    pub fn attach_named(lab: &mut Lab, name: &str) -> Result<Self> {
        Self::attach_as(lab, &format!("{DEVICE}-{name}"))
    }

    fn attach_as(lab: &mut Lab, inside: &str) -> Result<Self> {
        let file = lab.memory().join(inside.trim_start_matches("/dev/"));
        container::make_disk(&file, container::DISK_SIZE)?;
        let device = output("losetup", &["--find", "--show", &file.to_string_lossy()], None)?;
        let (device, disk) = (device.trim(), Self { _device: File::open(device.trim())? });
        run("losetup", &["--detach", device], None)?;
        lab.bind(Path::new(device), inside);
        FILES.iter().try_for_each(|(path, content)| lab.install(path, content))?;
        fs::set_permissions(lab.overlay(SCRIPT)?, Permissions::from_mode(0o755))?;
        Ok(disk)
    }
}

/// Where the host reaches the disks that the container with this systemd has mounted.
pub(crate) fn mounted_by(init: u32) -> Vec<String> {
    let mounts = fs::read_to_string(format!("/proc/{init}/mounts")).unwrap_or_default();
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    let of_roles =
        points.filter(|point| Path::new(point).parent() == Some(Path::new("/srv/wolfpack")));
    of_roles.map(|point| format!("/proc/{init}/root{point}")).collect()
}
