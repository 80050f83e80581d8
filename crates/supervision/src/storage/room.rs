//! Detects full file systems. A full one makes every application on it fail, on any node, and the
//! application's exit status does not show the cause.

use std::path::Path;

use nix::sys::statvfs::statvfs;

use wolfpack_host::mountinfo;

/// What the file system that is mounted at exactly this place lacks; none if it has room, if nothing is
/// mounted there, or if it does not say. Nothing is read from the disk for it.
pub fn lack(point: &Path) -> Option<String> {
    // Without a mount the answer would be that of the machine's own disk.
    mountinfo::own().ok()?.iter().find(|m| m.point == point)?;
    let room = statvfs(point).ok()?;
    let lack =
        lack_of((room.blocks(), room.blocks_available()), (room.files(), room.files_available()))?;
    Some(format!("the file system at {} {lack}", point.display()))
}

/// The same for one that is known to be mounted, with a warning from 90 % on.
pub fn shortage(point: &Path) -> Option<String> {
    let room = statvfs(point).ok()?;
    // As df counts: what is reserved for root is no room.
    let usable = room.blocks().saturating_sub(room.blocks_free()) + room.blocks_available();
    let shortage =
        shortage_of((usable, room.blocks_available()), (room.files(), room.files_available()))?;
    Some(format!("the file system at {} {shortage}", point.display()))
}

fn shortage_of(blocks: (u64, u64), files: (u64, u64)) -> Option<&'static str> {
    let scarce = |(all, free): (u64, u64)| free < all / 10;
    lack_of(blocks, files)
        .or_else(|| scarce(blocks).then_some("is more than 90 % full"))
        .or_else(|| scarce(files).then_some("has used more than 90 % of its inodes"))
}

/// Of each: how many there are, and how many can still be had.
fn lack_of(blocks: (u64, u64), files: (u64, u64)) -> Option<&'static str> {
    match (blocks, files) {
        ((1.., 0), _) => Some("is full"),
        (_, (1.., 0)) => Some("has no room for another file (no inodes left)"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_file_system_is_told_from_one_that_counts_nothing() {
        assert_eq!(lack_of((100, 0), (10, 5)), Some("is full"));
        assert!(lack_of((100, 1), (10, 0)).is_some_and(|why| why.contains("inodes")));
        assert_eq!(lack_of((100, 1), (10, 1)), None);
        // As of btrfs and of file systems without blocks.
        assert_eq!(lack_of((100, 1), (0, 0)), None);
        assert_eq!(lack_of((0, 0), (0, 0)), None);
        assert_eq!(lack(Path::new("/proc")), None);
        assert_eq!(lack(Path::new("/no/such/place")), None);
    }

    #[test]
    fn the_last_tenth_is_a_shortage() {
        assert_eq!(shortage_of((100, 10), (0, 0)), None);
        assert_eq!(shortage_of((100, 9), (0, 0)), Some("is more than 90 % full"));
        assert_eq!(shortage_of((100, 0), (0, 0)), Some("is full"));
        assert!(shortage_of((100, 50), (100, 9)).is_some_and(|why| why.contains("inodes")));
    }
}
