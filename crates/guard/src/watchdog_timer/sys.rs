//! The ioctls of kernel watchdogs (`Documentation/watchdog/watchdog-api.rst`).

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, RawFd};

/// `struct watchdog_info`.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub(super) struct Info {
    pub(super) options: u32,
    pub(super) firmware: u32,
    pub(super) identity: [u8; 32],
}

const _: () = assert!(size_of::<Info>() == 40);

/// WDIOF_SETTIMEOUT: the timeout can be set.
pub(super) const SETTIMEOUT: u32 = 0x80;
/// WDIOF_MAGICCLOSE: it is stopped by the letter V before the close.
pub(super) const MAGICCLOSE: u32 = 0x100;
/// WDIOF_PRETIMEOUT: something may be done before the reset.
pub(super) const PRETIMEOUT: u32 = 0x200;

/// `_IOR('W', 0, struct watchdog_info)`.
const GET_SUPPORT: libc::c_ulong = 0x8028_5700;
/// `_IOR('W', 4, int)`: it is read all the same.
const SET_OPTIONS: libc::c_ulong = 0x8004_5704;
/// WDIOS_DISABLECARD, WDIOS_ENABLECARD.
const DISABLE: i32 = 1;
const ENABLE: i32 = 2;
/// `_IOWR('W', 6, int)`.
const SET_TIMEOUT: libc::c_ulong = 0xc004_5706;
/// `_IOR('W', 7, int)`.
const GET_TIMEOUT: libc::c_ulong = 0x8004_5707;
/// `_IOWR('W', 8, int)`.
const SET_PRETIMEOUT: libc::c_ulong = 0xc004_5708;

/// What the watchdog is and can.
pub(super) fn info(device: &File) -> io::Result<Info> {
    let mut info = Info { options: 0, firmware: 0, identity: [0; 32] };
    // SAFETY: an open descriptor; the kernel writes 40 bytes, the size of the structure.
    let result = unsafe { libc::ioctl(device.as_raw_fd(), GET_SUPPORT, &raw mut info) };
    if result == 0 { Ok(info) } else { Err(io::Error::last_os_error()) }
}

fn number(device: &File, request: libc::c_ulong, value: i32) -> io::Result<i32> {
    let mut value = value;
    // SAFETY: an open descriptor; the kernel reads and writes one int.
    let result = unsafe { libc::ioctl(device.as_raw_fd(), request, &raw mut value) };
    if result == 0 { Ok(value) } else { Err(io::Error::last_os_error()) }
}

/// Asks for a timeout in seconds; the device may take another.
pub(super) fn set_timeout(device: &File, seconds: i32) -> io::Result<()> {
    number(device, SET_TIMEOUT, seconds).map(drop)
}

/// The timeout in force, in seconds.
pub(super) fn timeout(device: &File) -> io::Result<i32> {
    number(device, GET_TIMEOUT, 0)
}

/// It counts no more, though it stays open.
pub(super) fn disable(device: &File) -> io::Result<()> {
    number(device, SET_OPTIONS, DISABLE).map(drop)
}

/// One that was disabled counts again.
pub(super) fn enable(device: &File) -> io::Result<()> {
    number(device, SET_OPTIONS, ENABLE).map(drop)
}

/// A descriptor that was passed to this process, and is nobody's yet.
pub(super) fn given(fd: RawFd) -> File {
    // SAFETY: the callers have it from the kernel or from systemd's list, each of which names it once.
    unsafe { File::from_raw_fd(fd) }
}

/// Nothing is done before the reset.
pub(super) fn no_pretimeout(device: &File) -> io::Result<()> {
    number(device, SET_PRETIMEOUT, 0).map(drop)
}
