//! A laboratory for ordinary users: the program starts itself again as the root of namespaces of its own
//! (users, mounts, network, processes), in which it may make networks and machines. Outside of them it
//! may do no more than the user himself; when it ends, the kernel ends everything in them.

use std::convert::Infallible;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result};
use nix::unistd::geteuid;
use xtask::as_from_a_shell;

use crate::netns;

/// Says to the program that it was started so.
const MARK: &str = "WOLFPACK_LAB_ROOTLESS";
/// The names of network namespaces are kept below `/run`, which is the machine's.
const SCRIPT: &str = "mount -t tmpfs tmpfs /run && mkdir -p /run/netns && exec \"$@\"";

/// What such a laboratory cannot show, for people.
pub const DIFFERENCES: &str = "\
This is no cluster of machines, but the real programs in network namespaces of this one. What differs:
  - a power cut is SIGKILL of all that a node runs; there is no kernel of its own to hang or panic
  - the disks are files behind an iSCSI target (tgt); reservations are real, device-mapper is not used
  - without root there are no real-time scheduling, no locked memory and no control groups: a busy
    machine may delay a failover, and applications are ended by the process tree";

/// Whether this program was started again by [`enter`].
#[must_use]
pub fn is_inside() -> bool {
    std::env::var_os(MARK).is_some()
}

/// Returns where the program may make a laboratory; else starts it again where it may.
///
/// # Errors
/// A program is missing, or this machine allows no namespaces to users.
pub fn enter() -> Result<()> {
    netns::programs()?;
    if geteuid().is_root() {
        return Ok(());
    }
    let allowed = Command::new("unshare").args(["--user", "--map-root-user", "true"]).output();
    let allowed = allowed.context("starting 'unshare' (package util-linux)")?;
    anyhow::ensure!(
        allowed.status.success(),
        "this machine allows its users no namespaces of their own ({}): run it as root, or see the sysctls \
         kernel.unprivileged_userns_clone, user.max_user_namespaces and \
         kernel.apparmor_restrict_unprivileged_userns",
        String::from_utf8_lossy(&allowed.stderr).trim()
    );
    start_again().map(|never| match never {})
}

fn start_again() -> Result<Infallible> {
    let me = std::env::current_exe().context("the path of the running program")?;
    let mut command = Command::new("unshare");
    command.args([
        "--user",
        "--map-root-user",
        "--mount",
        "--net",
        "--pid",
        "--fork",
        "--kill-child",
    ]);
    command.args(["--mount-proc", "sh", "-c", SCRIPT, "sh"]).arg(me);
    command.args(std::env::args_os().skip(1)).env(MARK, "1");
    Err(as_from_a_shell(&mut command).exec()).context("starting 'unshare'")
}
