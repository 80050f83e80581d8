//! Safe wrapper for the device-mapper ioctl.

#![expect(unsafe_code, reason = "an ioctl with a pointer to a buffer")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use super::message::{Command, Message};

/// Says `message`, and waits for the answer, which is in `message` then. A suspension waits for
/// requests under way, for as long as the disk keeps them.
pub(super) fn say(control: &File, command: Command, message: &mut Message) -> io::Result<()> {
    let request = libc::Ioctl::try_from(command.request()).map_err(io::Error::other)?;
    let buffer = message.bytes().as_mut_ptr();
    // SAFETY: the buffer begins with a `struct dm_ioctl` whose `data_size` is the buffer's own
    // length; the kernel reads and writes no more than that, and not after the call has returned.
    let result = unsafe { libc::ioctl(control.as_raw_fd(), request, buffer) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
