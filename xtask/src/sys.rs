//! The one system call of this crate that has no safe wrapper.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::signal::SigSet;

/// Makes `command` start with no signal blocked. It would inherit the mask that
/// [`crate::signals::catch`] sets, and the variables of `cargo run`, for which cargo would build `ring` and
/// its dependents again.
pub fn as_from_a_shell(command: &mut Command) -> &mut Command {
    for name in std::env::vars_os().flat_map(|(name, _)| name.into_string()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    // The event log would name this user, and tests compare its text.
    command.env_remove("SUDO_USER");
    let unblock = || SigSet::empty().thread_set_mask().map_err(io::Error::from);
    // SAFETY: between fork and exec only `pthread_sigmask` is called, which is async-signal-safe.
    unsafe { command.pre_exec(unblock) }
}
