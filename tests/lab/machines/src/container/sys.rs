//! The one system call of containers that has no safe wrapper.

use std::fs::File;
use std::os::fd::AsRawFd;

/// `EXT4_GOING_FLAGS_NOLOGFLUSH`: neither data nor journal is written first.
const WITHOUT_FLUSH: u32 = 2;

nix::ioctl_read!(ext4_shutdown, b'X', 125, u32);

/// Stops the ext4 of this directory as a power cut does: nothing more reaches its device.
pub(super) fn shut_down(directory: &File) -> nix::Result<()> {
    let mut flags = WITHOUT_FLUSH;
    // SAFETY: the descriptor is open, and the kernel reads one u32 from the pointer.
    unsafe { ext4_shutdown(directory.as_raw_fd(), &raw mut flags) }.map(drop)
}
