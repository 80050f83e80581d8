//! Watches the disk of the data directory.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use wolfpack_host::lock;

use super::annex;

const PROBE: Duration = Duration::from_secs(10);
/// A promotion writes new segments of the log.
const FREE_MIB_MIN: u64 = 64;

/// The bytes that the server's user can still write, and those of the whole file system.
pub(crate) fn room(directory: &Path) -> Option<(u64, u64)> {
    let disk = nix::sys::statvfs::statvfs(directory).ok().filter(|disk| disk.blocks() > 0)?;
    Some((disk.blocks_available() * disk.fragment_size(), disk.blocks() * disk.fragment_size()))
}

/// Writes to the data's disk now and then: a server answers from memory while its commits hang.
/// Has the time of the last write, and whether the disk was full then.
#[derive(Debug)]
pub(crate) struct DiskProbe(Arc<Mutex<(Instant, bool)>>);

impl DiskProbe {
    pub(crate) fn start(directory: PathBuf) -> Self {
        let written = Arc::new(Mutex::new((Instant::now(), false)));
        let theirs = Arc::clone(&written);
        std::thread::spawn(move || {
            loop {
                let write =
                    |dir: File| dir.set_modified(SystemTime::now()).and_then(|()| dir.sync_all());
                if !directory.exists() || File::open(&directory).and_then(write).is_ok() {
                    let annexes = annex::links(&directory).into_iter().map(|(_, annex)| annex);
                    let mut rooms = annexes.chain([directory.clone()]).filter_map(|d| room(&d));
                    let is_full = rooms.any(|(free, _)| free >> 20 < FREE_MIB_MIN);
                    *lock(&theirs) = (Instant::now(), is_full);
                }
                std::thread::sleep(PROBE);
            }
        });
        Self(written)
    }

    pub(crate) fn concern(&self) -> Option<String> {
        let (written, is_full) = *lock(&self.0);
        if written.elapsed() > 3 * PROBE {
            return Some("the disk of its data takes no writes".into());
        }
        is_full.then(|| format!("the disk of its data has less than {FREE_MIB_MIN} MiB free"))
    }
}
