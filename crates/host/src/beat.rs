//! Beats, by which a program shows the cluster service that it still works. Otherwise its absence
//! would be noticed only at the next failure. The file has the time by which the next beat is due.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use crate::boottime;

/// Promises the next beat. A failure needs no report, because `status` then shows the silence.
pub fn promise(file: &Path, within: Duration) {
    let write = || -> io::Result<()> {
        // In place, which works in a full file system too.
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(file)?;
        file.write_all_at(format!("{:020}", (boottime() + within).0).as_bytes(), 0)
    };
    let _ = write();
}

/// None: there has been no beat.
#[must_use]
pub fn is_overdue(file: &Path) -> Option<bool> {
    Some(fs::read_to_string(file).ok()?.parse::<u64>().ok()? < boottime().0)
}
