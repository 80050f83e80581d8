//! All unsafe code of this crate: access to shared memory, local time, and access control for local
//! sockets.
//!
//! Each mapping is backed by a memfd whose size is sealed, so an access within its length cannot
//! fault. It is only ever read and written as whole, aligned 64-bit atomics, so other processes may
//! do the same at any time.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering, fence};

use memmap2::{MmapOptions, MmapRaw};

use crate::section::Words;

/// What local time is ahead of UTC at this time (seconds since 1970), summer time included.
pub fn utc_offset_s(unix_s: u64) -> i32 {
    let Ok(time) = libc::time_t::try_from(unix_s) else { return 0 };
    // SAFETY: `tm` is plain data for which all zeroes are valid; both pointers are to values that
    // live here and are not kept.
    let local = unsafe {
        let mut tm: libc::tm = std::mem::zeroed();
        (!libc::localtime_r(&raw const time, &raw mut tm).is_null()).then_some(tm)
    };
    local.and_then(|tm| i32::try_from(tm.tm_gmtoff).ok()).unwrap_or(0)
}

/// The groups of the process that has connected to a local socket, but for its first one.
///
/// # Errors
/// It is no such socket.
pub fn peer_groups(socket: BorrowedFd<'_>) -> io::Result<Vec<u32>> {
    let mut groups = vec![0_u32; 64];
    loop {
        let room = groups.len();
        let mut bytes = libc::socklen_t::try_from(size_of_val(groups.as_slice()))
            .map_err(|_| io::ErrorKind::InvalidData)?;
        // SAFETY: the kernel writes at most `bytes` bytes of plain numbers to the vector, which has so many.
        let got = unsafe {
            libc::getsockopt(
                socket.as_raw_fd(),
                libc::SOL_SOCKET,
                libc::SO_PEERGROUPS,
                groups.as_mut_ptr().cast(),
                &raw mut bytes,
            )
        };
        let count = usize::try_from(bytes).unwrap_or(usize::MAX) / size_of::<u32>();
        if got == 0 {
            groups.truncate(count);
            return Ok(groups);
        }
        let e = io::Error::last_os_error();
        // With too little room it says how many there are: no process has more than 65536.
        if e.raw_os_error() != Some(libc::ERANGE) || !(room + 1..=65_536).contains(&count) {
            return Err(e);
        }
        groups.resize(count, 0);
    }
}

/// Lets the members of these groups use a file or local socket, beside its owner and nobody else.
///
/// # Errors
/// The file system keeps no such lists.
pub fn open_to_groups(path: &Path, groups: &BTreeSet<u32>) -> io::Result<()> {
    // The kernel's form of an access control list: version 2, then tag, permissions and number of each entry.
    const OWNER: u16 = 1;
    const ITS_GROUP: u16 = 4;
    const GROUP: u16 = 8;
    const MASK: u16 = 16;
    const OTHERS: u16 = 32;
    const READ_AND_WRITE: u16 = 6;
    const NOBODY: u32 = u32::MAX;
    let mut list = 2_u32.to_le_bytes().to_vec();
    let mut entry = |tag: u16, may: u16, id: u32| {
        list.extend([tag.to_le_bytes(), may.to_le_bytes()].concat());
        list.extend(id.to_le_bytes());
    };
    entry(OWNER, READ_AND_WRITE, NOBODY);
    entry(ITS_GROUP, 0, NOBODY);
    groups.iter().for_each(|&id| entry(GROUP, READ_AND_WRITE, id));
    entry(MASK, READ_AND_WRITE, NOBODY);
    entry(OTHERS, 0, NOBODY);
    let path = CString::new(path.as_os_str().as_bytes())?;
    let name = c"system.posix_acl_access";
    // SAFETY: both names end with a zero, and the list is as long as it is said to be; nothing is kept.
    let set = unsafe {
        libc::setxattr(path.as_ptr(), name.as_ptr(), list.as_ptr().cast(), list.len(), 0)
    };
    if set == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Part of a section, for reading only: a stray write faults here and harms nobody else.
#[derive(Debug)]
pub(crate) struct ReadMap(MmapRaw);

/// Part of a section, for reading and writing.
#[derive(Debug)]
pub(crate) struct WriteMap(MmapRaw);

/// Offset and length in bytes; the offset is a multiple of the page size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Part {
    pub(crate) offset: usize,
    pub(crate) len: usize,
}

fn options(part: Part) -> MmapOptions {
    let mut options = MmapOptions::new();
    options.offset(part.offset as u64).len(part.len);
    options
}

impl ReadMap {
    pub(crate) fn new(fd: BorrowedFd<'_>, part: Part) -> io::Result<Self> {
        options(part).map_raw_read_only(&fd).map(Self)
    }

    /// The word at a byte offset; only to be loaded.
    fn word(&self, at: usize) -> &AtomicU64 {
        assert!(at.is_multiple_of(8) && at + 8 <= self.0.len());
        // SAFETY: within the mapping (asserted), aligned (asserted; mappings start at a page), and
        // shared memory is only accessed as atomics. The reference borrows `self`, and this
        // module only calls `load` through it, which a read-only page allows.
        unsafe { &*self.0.as_ptr().add(at).cast::<AtomicU64>() }
    }

    pub(crate) fn load(&self, at: usize) -> u64 {
        self.word(at).load(Ordering::SeqCst)
    }
}

impl WriteMap {
    pub(crate) fn new(fd: BorrowedFd<'_>, part: Part) -> io::Result<Self> {
        options(part).map_raw(&fd).map(Self)
    }

    /// The word at a byte offset.
    pub(crate) fn word(&self, at: usize) -> &AtomicU64 {
        assert!(at.is_multiple_of(8) && at + 8 <= self.0.len());
        // SAFETY: within the mapping (asserted), aligned (asserted; mappings start at a page), and
        // shared memory is only accessed as atomics. The reference borrows `self`, which unmaps
        // only when dropped.
        unsafe { &*self.0.as_mut_ptr().add(at).cast::<AtomicU64>() }
    }

    pub(crate) fn load(&self, at: usize) -> u64 {
        self.word(at).load(Ordering::SeqCst)
    }

    pub(crate) fn store(&self, at: usize, value: u64) {
        self.word(at).store(value, Ordering::SeqCst);
    }
}

impl Words for WriteMap {
    fn load(&self, at: usize, order: Ordering) -> u64 {
        self.word(at).load(order)
    }
    fn store(&self, at: usize, value: u64, order: Ordering) {
        self.word(at).store(value, order);
    }
    fn fence(&self, order: Ordering) {
        fence(order);
    }
}

impl Words for ReadMap {
    fn load(&self, at: usize, order: Ordering) -> u64 {
        self.word(at).load(order)
    }
    fn store(&self, _: usize, _: u64, _: Ordering) {
        unreachable!("a reader's mapping is never written")
    }
    fn fence(&self, order: Ordering) {
        fence(order);
    }
}

/// Takes over a descriptor that the kernel has just made for this process (received with a packet).
pub(crate) fn own(raw: RawFd) -> OwnedFd {
    // SAFETY: the callers pass descriptors fresh from the kernel, which nobody else knows.
    unsafe { OwnedFd::from_raw_fd(raw) }
}
