//! The helper program that the kernel starts on DRBD device events.
//!
//! The kernel has one helper for all devices. While a node has mirrors it is `wolfpack-mirror`,
//! which forwards events of foreign devices to the previous helper. It never uses netlink, because
//! the request that triggered the call may hold the kernel's netlink lock.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use crate::marks::{self, DIRECTORY, Mark};
use crate::{drbd, hold};

const PARAMETER: &str = "/sys/module/drbd/parameters/usermode_helper";
const USUAL: &str = "/sbin/drbdadm";

/// The answers to `fence-peer`.
const PEER_IS_OUTDATED: u8 = 4;
const NOT_KNOWN: u8 = 1;

/// How long a frozen primary's question waits for the record. If that comes later, the agent resumes the device.
const TIMEOUT: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(5);

fn former() -> PathBuf {
    Path::new(DIRECTORY).join("former-helper")
}

fn former_program() -> String {
    fs::read_to_string(former()).unwrap_or_else(|_| USUAL.into())
}

/// Has the kernel start `program` from now on.
pub(crate) fn install(program: &str) -> io::Result<()> {
    let now = fs::read_to_string(PARAMETER)?;
    if now.trim() == program {
        return Ok(());
    }
    if !former().exists() {
        fs::write(former(), now.trim())?;
    }
    fs::write(PARAMETER, program)
}

/// Gives the place back. For when no device of a mirror is left.
pub(crate) fn uninstall() -> io::Result<()> {
    if former().exists() {
        fs::write(PARAMETER, former_program())?;
    }
    marks::remove(&former())
}

/// Answers the kernel: the exit status. `about`: `minor-N`, or the name of a resource.
#[must_use]
pub fn run(event: &str, about: &str) -> u8 {
    let by_minor = about.strip_prefix("minor-").and_then(|n| drbd::minor_of(&format!("drbd{n}")));
    let Some(minor) = by_minor.or_else(|| marks::minor_of_resource(about)) else {
        #[expect(clippy::disallowed_methods, reason = "this process becomes the former helper")]
        let e = Command::new(former_program()).args([event, about]).exec();
        // A helper that is not there objects to nothing, also for the kernel.
        return u8::from(e.kind() != io::ErrorKind::NotFound);
    };
    if event == "split-brain" {
        // Without it the copies are only shown as apart.
        let _ = Mark::Diverged.set(minor);
    }
    hold::wake(minor);
    if event == "fence-peer" { fence(minor) } else { 0 }
}

/// M2: only the agent knows what the database says. A promotion that has no grant is not the agent's.
fn fence(minor: u32) -> u8 {
    let read_only = format!("/sys/block/drbd{minor}/ro");
    let primary = || fs::read_to_string(&read_only).is_ok_and(|text| text.trim() == "0");
    let begun = Instant::now();
    while !Mark::Granted.is_set(minor) {
        if !primary() || begun.elapsed() >= TIMEOUT {
            return NOT_KNOWN;
        }
        thread::sleep(LOOK);
    }
    PEER_IS_OUTDATED
}
