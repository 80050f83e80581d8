//! Runs the external programs that volumes need. None of them is on the failover path.

use std::io;
use std::time::Duration;

use wolfpack_host::program::Output;
use wolfpack_host::{Error, Program};

/// Making or growing a large file system takes minutes, and must not be cut short.
const TIMEOUT: Duration = Duration::from_hours(24);

fn package(program: &str) -> &'static str {
    match program {
        "drbdmeta" | "drbdsetup" => "drbd-utils",
        "lvcreate" | "lvchange" | "lvextend" | "lvs" => "lvm2",
        "mkfs.ext4" | "resize2fs" => "e2fsprogs",
        "mkfs.xfs" | "xfs_growfs" => "xfsprogs",
        "modprobe" => "kmod",
        "systemctl" | "systemd-run" => "systemd",
        "losetup" => "mount",
        _ => "util-linux",
    }
}

pub(super) fn attempt(program: &str, args: &[&str]) -> Result<Output, String> {
    Program::isolated(program).args(args).timeout(TIMEOUT).output().map_err(|e| match e {
        Error::Missing { .. } => {
            format!("{program} is missing: install the package {}", package(program))
        }
        e => e.to_string(),
    })
}

/// The output of a program that must succeed.
pub(super) fn run(program: &str, args: &[&str]) -> Result<String, String> {
    Ok(attempt(program, args)?.success().map_err(|e| e.to_string())?.trim().into())
}

/// What a device or file has, by its signature: a file system, a partition table, DRBD's metadata.
pub(super) fn signature(path: &str) -> Result<Option<String>, String> {
    const NOTHING: i32 = 2;
    // blkid says "nothing" also of what it cannot read.
    let mut first = [0; 512];
    let read = std::fs::File::open(path).and_then(|mut f| io::Read::read_exact(&mut f, &mut first));
    read.map_err(|e| format!("cannot read {path}: {e}"))?;
    let found = attempt("blkid", &["-p", "-o", "value", "-s", "TYPE", "-s", "PTTYPE", path])?;
    if found.status == Some(NOTHING) {
        return Ok(None);
    }
    // Of an empty partition it finds the entry in the table, and neither of the two.
    Ok(found.success().map_err(|e| e.to_string())?.trim().lines().next().map(str::to_owned))
}

/// Makes a file system, unless the device has something: a record from a backup may still ask for it.
pub(super) fn make_file_system(kind: &str, device: &str, name: &str) -> Result<(), String> {
    if signature(device)?.is_some() {
        return Ok(());
    }
    // Without discards, which would make holes in a file whose room was reserved. With units of 4,096 bytes: a copy
    // may come to lie on a disk with such sectors, where smaller ones cannot be mounted.
    let (label, options) = match kind {
        "xfs" => (format!("{name:.12}"), &["-K", "-s", "size=4096"][..]),
        _ => (format!("{name:.16}"), &["-E", "nodiscard", "-b", "4096"][..]),
    };
    run(&format!("mkfs.{kind}"), &[&["-q", "-L", &label], options, &[device]].concat()).map(drop)
}
