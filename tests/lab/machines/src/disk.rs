//! A machine's disk with a volatile write cache: a power cut loses every write that was not flushed. QEMU's own cache
//! modes leave such writes in the host's page cache, so QEMU gets the disk from this small NBD server.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

const PAGE: usize = 4096;
/// A fuller cache is written back unasked.
const CACHED_PAGES_MAX: usize = 8192;

/// The old handshake of NBD, in which only the server speaks.
const GREETING: &[u8; 16] = b"NBDMAGIC\x00\x00\x42\x02\x81\x86\x12\x53";
const HAS_FLAGS_AND_FLUSH: u32 = 1 | 4;
const REPLY: u32 = 0x6744_6698;
const READ: u16 = 0;
const WRITE: u16 = 1;
const FLUSH: u16 = 3;
const EIO: u32 = 5;

#[derive(Debug, Default)]
struct Switches {
    off: AtomicBool,
    hangs: AtomicBool,
    flush_ms: AtomicU64,
    fails_flush: AtomicBool,
}

/// One disk of one machine. Its troubles end with a power cut.
#[derive(Debug)]
pub struct Disk {
    file: PathBuf,
    switches: Arc<Switches>,
    server: Option<JoinHandle<()>>,
}

impl Disk {
    /// `file` has what is durable.
    pub(crate) fn new(file: PathBuf) -> Self {
        Self { file, switches: Arc::default(), server: None }
    }

    fn socket(&self) -> PathBuf {
        self.file.with_extension("nbd")
    }

    /// Its name for QEMU.
    pub(crate) fn url(&self) -> String {
        format!("nbd+unix:///?socket={}", self.socket().display())
    }

    pub(crate) fn power_on(&mut self) -> Result<()> {
        self.power_cut();
        let listener = UnixListener::bind(self.socket()).context("the socket of a disk")?;
        let file = File::options().read(true).write(true).open(&self.file)?;
        self.switches = Arc::default();
        let switches = Arc::clone(&self.switches);
        self.server = Some(thread::spawn(move || {
            let mut cache = Cache { file, pages: BTreeMap::new() };
            // It ends with an error when QEMU does.
            let _ = listener.accept().and_then(|(qemu, _)| serve(&qemu, &mut cache, &switches));
        }));
        Ok(())
    }

    /// To be called after QEMU has ended.
    pub(crate) fn power_cut(&mut self) {
        let Some(server) = self.server.take() else { return };
        self.switches.off.store(true, Relaxed);
        // For a server that QEMU has never reached.
        drop(UnixStream::connect(self.socket()));
        // Its panic has been printed.
        let _ = server.join();
        let _ = fs::remove_file(self.socket());
    }

    /// While it hangs, it answers nothing and reports no error.
    pub fn hang(&self, hangs: bool) {
        self.switches.hangs.store(hangs, Relaxed);
    }

    /// Each flush takes this long, and makes nothing durable before its end.
    pub fn slow_flushes(&self, each: Duration) {
        self.switches.flush_ms.store(u64::try_from(each.as_millis()).unwrap_or(u64::MAX), Relaxed);
    }

    /// The next flush that has something to write fails, and the cache is lost.
    pub fn fail_a_flush(&self) {
        self.switches.fails_flush.store(true, Relaxed);
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.power_cut();
    }
}

struct Cache {
    file: File,
    /// By their offset.
    pages: BTreeMap<u64, Vec<u8>>,
}

impl Cache {
    /// The whole pages around a range, with the offset of the first and the place of the range in them.
    fn around(&self, offset: u64, bytes: usize) -> io::Result<(u64, Vec<u8>, usize)> {
        let skip = usize::try_from(offset % PAGE as u64).map_err(io::Error::other)?;
        let (first, mut all) =
            (offset - skip as u64, vec![0; (skip + bytes).next_multiple_of(PAGE)]);
        self.file.read_exact_at(&mut all, first)?;
        for (at, page) in (first..).step_by(PAGE).zip(all.chunks_mut(PAGE)) {
            self.pages.get(&at).into_iter().for_each(|cached| page.copy_from_slice(cached));
        }
        Ok((first, all, skip))
    }

    fn read(&self, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
        self.around(offset, bytes).map(|(_, all, skip)| all[skip..skip + bytes].to_vec())
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let (first, mut all, skip) = self.around(offset, data.len())?;
        all[skip..skip + data.len()].copy_from_slice(data);
        self.pages.extend((first..).step_by(PAGE).zip(all.chunks(PAGE).map(<[u8]>::to_vec)));
        if self.pages.len() > CACHED_PAGES_MAX { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        let pages = std::mem::take(&mut self.pages);
        pages.iter().try_for_each(|(at, page)| self.file.write_all_at(page, *at))
    }
}

fn take<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}

/// One request at a time: a slow flush holds up the rest, as on a disk without a queue.
fn serve(mut qemu: &UnixStream, cache: &mut Cache, switches: &Switches) -> io::Result<()> {
    let size = cache.file.metadata()?.len().to_be_bytes();
    qemu.write_all(
        &[&GREETING[..], &size, &HAS_FLAGS_AND_FLUSH.to_be_bytes(), &[0; 124]].concat(),
    )?;
    let mut from = BufReader::new(qemu);
    loop {
        let _magic_and_flags: [u8; 6] = take(&mut from)?;
        let command = u16::from_be_bytes(take(&mut from)?);
        let cookie: [u8; 8] = take(&mut from)?;
        let offset = u64::from_be_bytes(take(&mut from)?);
        let bytes = u32::from_be_bytes(take(&mut from)?) as usize;
        let begun = Instant::now();
        let slow = || Duration::from_millis(switches.flush_ms.load(Relaxed));
        while switches.hangs.load(Relaxed) || (command == FLUSH && begun.elapsed() < slow()) {
            if switches.off.load(Relaxed) {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(2));
        }
        let (mut error, mut data) = (0, Vec::new());
        match command {
            READ => data = cache.read(offset, bytes)?,
            WRITE => {
                let mut written = vec![0; bytes];
                from.read_exact(&mut written)?;
                cache.write(offset, &written)?;
            }
            FLUSH if !cache.pages.is_empty() && switches.fails_flush.swap(false, Relaxed) => {
                cache.pages.clear();
                error = EIO;
            }
            FLUSH => cache.flush()?,
            _ => return Ok(()),
        }
        qemu.write_all(&[&REPLY.to_be_bytes()[..], &error.to_be_bytes(), &cookie, &data].concat())?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_flush_makes_a_write_durable() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(3 * PAGE as u64).unwrap();
        let after_a_power_cut =
            || Cache { file: file.try_clone().unwrap(), pages: BTreeMap::new() };
        let mut cache = after_a_power_cut();
        cache.write(4094, b"kept").unwrap();
        cache.flush().unwrap();
        cache.write(4097, b"lost").unwrap();
        assert_eq!(cache.read(4093, 8).unwrap(), b"\0keplost");
        assert_eq!(after_a_power_cut().read(4093, 8).unwrap(), b"\0kept\0\0\0");
    }
}
