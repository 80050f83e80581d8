//! The one system call of this crate that has no safe wrapper.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::signal::SigSet;

/// Makes `command` start with no signal blocked. It would inherit the mask that
/// [`crate::signals::catch`] sets.
pub fn with_signals(command: &mut Command) -> &mut Command {
    let unblock = || SigSet::empty().thread_set_mask().map_err(io::Error::from);
    // SAFETY: between fork and exec only `pthread_sigmask` is called, which is async-signal-safe.
    unsafe { command.pre_exec(unblock) }
}
