//! Watches the volume of a copy for what DRBD does not notice: that it hangs (M10), or that its room runs out. Both
//! looks can block for ever, so each has a thread.

use std::fs::OpenOptions;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use nix::fcntl::OFlag;
use wolfpack_host::lock;

use super::volume::Place;
use super::{spawn, wireguard};

/// A volume hangs if a read takes longer.
pub(super) const HANGS_AFTER: Duration = Duration::from_secs(10);
const READ: Duration = Duration::from_secs(1);
const WARN: Duration = Duration::from_secs(60);

/// The threads end when this is dropped.
pub(super) struct Watch {
    reading_since: Arc<Mutex<Option<Instant>>>,
    warnings: Arc<Mutex<Vec<String>>>,
}

impl Watch {
    pub(super) fn start(place: &Place) -> io::Result<Self> {
        let watch = Self { reading_since: Arc::default(), warnings: Arc::default() };
        let since = Arc::downgrade(&watch.reading_since);
        let path = place.path().to_owned();
        spawn("read", move || {
            while let Some(since) = since.upgrade() {
                *lock(&since) = Some(Instant::now());
                // An error is an answer too, and DRBD acts on its own errors.
                let _ = read_last_block(&path);
                *lock(&since) = None;
                drop(since);
                thread::sleep(READ);
            }
        })?;
        let warnings = Arc::downgrade(&watch.warnings);
        let place = place.clone();
        spawn("warn", move || {
            // The first look comes after the volume is attached.
            thread::sleep(HANGS_AFTER);
            while let Some(warnings) = warnings.upgrade() {
                // Here, because the agent's other threads must not wait for systemd.
                wireguard::order();
                let found = place.warnings();
                *lock(&warnings) = found;
                drop(warnings);
                thread::sleep(WARN);
            }
        })?;
        Ok(watch)
    }

    pub(super) fn hangs(&self) -> bool {
        lock(&self.reading_since).is_some_and(|since| since.elapsed() >= HANGS_AFTER)
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        lock(&self.warnings).clone()
    }
}

/// The last block has DRBD's metadata, so even a thin volume or a file must ask its disk.
fn read_last_block(path: &str) -> io::Result<()> {
    const BLOCK: usize = 4096;
    let mut file = OpenOptions::new().read(true).custom_flags(OFlag::O_DIRECT.bits()).open(path)?;
    let last = (file.seek(SeekFrom::End(0))? / BLOCK as u64).saturating_sub(1);
    let mut room = [0; 2 * BLOCK];
    let skip = room.as_ptr().align_offset(BLOCK);
    file.read_exact_at(&mut room[skip..skip + BLOCK], last * BLOCK as u64)
}
