//! Checks that a disk responds, with real reads that bypass the page cache. They run on a separate
//! thread, because a read from a hung disk never returns.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use wolfpack_resource::kind::Fault;

/// Bytes of a read, and what O_DIRECT wants it to begin at, in memory and on the disk.
const BLOCK: usize = 4096;

/// The thread's other end. Dropped, the thread ends after the read under way.
#[derive(Debug)]
pub struct Health {
    device: PathBuf,
    ask: Sender<()>,
    answers: Receiver<Result<(), Fault>>,
    /// Since when a read has been under way that was waited for in vain.
    hung: Option<Instant>,
}

impl Health {
    /// Starts the thread. `point`: where the file system of the device is, which is asked too. The
    /// device is opened for each read alone: a gate that is to be removed must not be in use.
    ///
    /// # Errors
    /// There can be no thread.
    pub fn start(device: &Path, point: Option<PathBuf>) -> Result<Self, Fault> {
        let (ask, asked) = channel();
        let (answer, answers) = channel();
        let path = device.to_owned();
        let work = move || {
            let mut turn = 0;
            while asked.recv() == Ok(()) {
                turn += 1;
                let read = read(&path, turn)
                    .map_err(|e| Fault(format!("reading {}: {e}", path.display())));
                if answer.send(read.and_then(|()| stat(point.as_deref()))).is_err() {
                    return;
                }
            }
        };
        thread::Builder::new()
            .name("disk-health".into())
            .spawn(work)
            .map_err(|e| Fault::of(&e).while_doing("starting a thread"))?;
        Ok(Self { device: device.to_owned(), ask, answers, hung: None })
    }

    /// For how long a read that was waited for in vain has been under way.
    pub fn silence(&self) -> Duration {
        self.hung.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Takes the late answer of such a read, if it has come.
    ///
    /// # Errors
    /// As for [`Health::check`].
    pub fn follow_up(&mut self, limit: Duration) -> Result<(), Fault> {
        self.hung.map_or(Ok(()), |_| self.check(Duration::ZERO, limit))
    }

    /// One read, which is waited for no longer than `wait`.
    ///
    /// # Errors
    /// The read has failed, or has been under way for `limit`.
    pub fn check(&mut self, wait: Duration, limit: Duration) -> Result<(), Fault> {
        let gone = || Fault("the thread that reads the disk has stopped".into());
        if self.hung.is_none() {
            self.ask.send(()).map_err(|_| gone())?;
        }
        match self.answers.recv_timeout(wait) {
            Ok(answer) => {
                self.hung = None;
                answer
            }
            Err(RecvTimeoutError::Disconnected) => Err(gone()),
            Err(RecvTimeoutError::Timeout) => {
                let since = *self.hung.get_or_insert_with(|| Instant::now() - wait);
                if since.elapsed() < limit {
                    return Ok(());
                }
                let device = self.device.display();
                let ms = since.elapsed().as_millis();
                Err(Fault(format!("{device} has answered no read for {ms} ms")))
            }
        }
    }
}

/// A file system that has shut itself down refuses even this.
fn stat(point: Option<&Path>) -> Result<(), Fault> {
    let Some(point) = point else { return Ok(()) };
    fs::metadata(point)
        .map(drop)
        .map_err(|e| Fault(format!("the file system at {} has failed: {e}", point.display())))
}

/// The first block, then others in turn, so that not always the same cache of the array answers.
fn read(device: &Path, turn: u64) -> io::Result<()> {
    use io::{Seek, SeekFrom};
    let mut options = OpenOptions::new();
    let mut file = options.read(true).custom_flags(libc::O_DIRECT).open(device)?;
    // A block device has its size at its end.
    let size = file.seek(SeekFrom::End(0))?;
    let blocks = (size / BLOCK as u64).max(1);
    // A prime near the golden ratio of 2^32: places spread over the whole disk.
    let place = turn.wrapping_mul(2_654_435_761) % blocks;
    for offset in [0, place * BLOCK as u64] {
        let mut room = vec![0u8; 2 * BLOCK];
        let skip = room.as_ptr().align_offset(BLOCK);
        let buffer =
            room.get_mut(skip..skip + BLOCK).ok_or_else(|| io::Error::other("alignment"))?;
        let n = file.read_at(buffer, offset)?;
        if n < BLOCK && offset + (BLOCK as u64) <= size {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("{n} bytes at {offset}"),
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(20);

    #[test]
    fn reads_are_real() {
        // Not on tmpfs, which older kernels do not read past the cache.
        let dir = tempfile::tempdir_in("/var/tmp").unwrap();
        let path = dir.path().join("disk");
        fs::write(&path, vec![7; 64 * BLOCK]).unwrap();
        let mut health = Health::start(&path, Some(dir.path().join("gone"))).unwrap();
        let err = health.check(LONG, LONG).unwrap_err();
        assert!(err.0.contains("file system at"), "{err}");
        let mut health = Health::start(&path, Some(dir.path().to_owned())).unwrap();
        for _ in 0..100 {
            health.check(LONG, LONG).unwrap();
        }
        let mut health = Health::start(&dir.path().join("no"), None).unwrap();
        let err = health.check(LONG, LONG).unwrap_err();
        assert!(err.0.starts_with("reading"), "{err}");
    }
}
