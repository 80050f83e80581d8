//! Keeps the disk space that a register was promised. A takeover writes blocks that no renewal
//! touches, so a disk that another program has filled would show only when a node fails.
//!
//! The server does not know which blocks those are, and allocates the whole file.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, fstatfs};
use nix::sys::statvfs::fstatvfs;

/// How long the result of a check is used: every node asks twice a second.
const FRESH: Duration = Duration::from_secs(1);
/// Btrfs writes an allocated block to a new place, so it needs this much free space beside the file.
const COPIES_BYTES: u64 = 32 << 20;

/// The disk space of one register.
#[derive(Debug, Default)]
pub(crate) struct Room {
    checked: Option<Instant>,
    /// Bytes that the disk lacked then.
    lacking: u64,
}

impl Room {
    /// Allocates what `file` does not have yet, and returns how many bytes the disk lacks for that.
    pub(crate) fn keep(&mut self, file: &File) -> u64 {
        if self.checked.is_none_or(|checked| checked.elapsed() >= FRESH) {
            self.checked = Some(Instant::now());
            // A disk that cannot be examined fails its writes too, which is reported.
            self.lacking = allocate(file).unwrap_or(self.lacking);
        }
        self.lacking
    }
}

/// Returns the bytes that the disk lacks. A file system that cannot allocate must have them free.
fn allocate(file: &File) -> io::Result<u64> {
    let about = file.metadata()?;
    let disk = fstatvfs(file)?;
    let free = disk.blocks_available().saturating_mul(disk.fragment_size());
    let holes = about.len().saturating_sub(about.blocks() * 512);
    let copies = fstatfs(file)?.filesystem_type() == BTRFS_SUPER_MAGIC;
    let needed = holes + if copies { COPIES_BYTES } else { 0 };
    // An allocation that fails half way keeps what it got, and would fill the disk for everybody.
    if holes == 0 || free < needed {
        return Ok(needed.saturating_sub(free));
    }
    let length = i64::try_from(about.len()).unwrap_or(i64::MAX);
    match fallocate(file, FallocateFlags::empty(), 0, length) {
        Ok(()) | Err(Errno::EOPNOTSUPP) => Ok(0),
        Err(Errno::ENOSPC | Errno::EDQUOT) => Ok(holes),
        Err(e) => Err(e.into()),
    }
}
