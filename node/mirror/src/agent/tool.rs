//! Runs the external programs that volumes need. None of them is on the failover path.

use std::io;
use std::process::{Command, Stdio};

/// How a program has ended.
pub(super) struct Outcome {
    pub(super) status: Option<i32>,
    pub(super) said: String,
    complaint: String,
}

fn package(program: &str) -> &'static str {
    match program {
        "drbdmeta" | "drbdsetup" => "drbd-utils",
        "lvcreate" | "lvchange" | "lvextend" | "lvs" => "lvm2",
        "mkfs.ext4" | "resize2fs" => "e2fsprogs",
        "mkfs.xfs" | "xfs_growfs" => "xfsprogs",
        "modprobe" => "kmod",
        "systemd-run" => "systemd",
        "losetup" => "mount",
        _ => "util-linux",
    }
}

/// Runs a program to its end, whatever that is.
pub(super) fn attempt(program: &str, args: &[&str]) -> Result<Outcome, String> {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::null());
    command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("LC_ALL", "C");
    let output = command.output().map_err(|e| match e.kind() {
        io::ErrorKind::NotFound => {
            format!("{program} is missing: install the package {}", package(program))
        }
        _ => format!("cannot start {program}: {e}"),
    })?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = complaint.lines().map(str::trim).filter(|l| !l.is_empty()).collect();
    Ok(Outcome {
        status: output.status.code(),
        said: String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        complaint: format!("{program} has failed: {:.500}", lines.join("; ")),
    })
}

/// Runs a program that must succeed; what it has printed.
pub(super) fn run(program: &str, args: &[&str]) -> Result<String, String> {
    attempt(program, args)?.succeeded()
}

impl Outcome {
    pub(super) fn succeeded(self) -> Result<String, String> {
        if self.status == Some(0) { Ok(self.said) } else { Err(self.complaint) }
    }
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
    Ok(found.succeeded()?.lines().next().map(str::to_owned))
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
