//! Gives up root, for short-lived programs that read what the network sends.

use std::io;

use nix::errno::Errno;
use nix::unistd::{Gid, Uid, geteuid, setgid, setgroups, setuid};

const NOBODY: u32 = 65_534;

/// Continues as the user `nobody`, if this is root.
///
/// # Errors
/// The kernel refuses it.
pub fn drop_root() -> io::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    match setgid(Gid::from_raw(NOBODY)) {
        // The root of a user namespace that has no other user.
        Err(Errno::EINVAL) => return Ok(()),
        changed => changed?,
    }
    setgroups(&[])?;
    Ok(setuid(Uid::from_raw(NOBODY))?)
}
