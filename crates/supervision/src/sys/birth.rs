//! Creates a child process directly in its cgroup.
//!
//! Moving it there afterwards makes every fork and exit on the machine wait for a kernel grace
//! period. These waits take about 7 ms each and are serialised, which would delay a failover that
//! starts hundreds of resources.

use std::io;
use std::os::fd::RawFd;

/// clone3(2), Linux 5.7; libc's own constant does not fit its type.
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

/// Between fork and exec: hands its place over to a twin in the cgroup (its opened directory), which is
/// a child of the same parent. The twin's number is written to `tell`, then the caller ends; the twin
/// returns true. False: this kernel cannot, and the caller goes on itself.
///
/// # Safety
/// Only async-signal-safe calls are made; there is nothing for the caller to uphold.
pub(super) unsafe fn be_born_into(cgroup: RawFd, tell: RawFd) -> io::Result<bool> {
    // SAFETY: zeroes are valid for a structure of integers.
    let mut how: libc::clone_args = unsafe { std::mem::zeroed() };
    how.flags = CLONE_INTO_CGROUP | u64::from(libc::CLONE_PARENT.unsigned_abs());
    how.cgroup = u64::from(cgroup.unsigned_abs());
    // SAFETY: the structure is of this frame, with its size; without CLONE_VM the twin has its own
    // copy of everything, as after fork.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, &raw const how, size_of_val(&how)) };
    match pid {
        0 => Ok(true),
        1.. => {
            let bytes = pid.to_ne_bytes();
            // SAFETY: bytes of this frame. A pipe takes them at once; if it does not, the parent reads
            // no number and says so. _exit runs nothing of the parent's.
            unsafe {
                libc::write(tell, bytes.as_ptr().cast(), bytes.len());
                libc::_exit(0)
            }
        }
        _ => match io::Error::last_os_error() {
            // An older kernel, or a filter of system calls that does not know it.
            e if matches!(e.raw_os_error(), Some(libc::ENOSYS | libc::EINVAL | libc::E2BIG)) => {
                Ok(false)
            }
            e if e.raw_os_error() == Some(libc::EPERM) => Ok(false),
            e => Err(e),
        },
    }
}
