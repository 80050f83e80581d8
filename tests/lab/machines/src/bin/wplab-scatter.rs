//! Writes blocks of 4 KiB all over a device, for `cargo xtask bench mirror`. Only the first block of each of DRBD's
//! extents is written, so a thin volume that is larger than the activity log needs little room.
//!
//! `wplab-scatter DEVICE all` writes each of them. `wplab-scatter DEVICE COUNT SEED` writes so many random ones, each
//! durably, and prints the seconds that it took. Both destroy what the device has.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{Seek, SeekFrom};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use nix::fcntl::OFlag;

const EXTENT: u64 = 4 << 20;
/// DRBD notes the extents of concurrent writes in one transaction.
const WRITERS: u64 = 32;

/// Aligned for direct I/O.
#[repr(align(4096))]
struct Block([u8; 4096]);

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [device, "all"] => all(device),
        [device, count, seed] => random(device, count.parse()?, seed),
        _ => bail!("usage: wplab-scatter DEVICE all | DEVICE COUNT SEED"),
    }
}

/// The device, and the number of its extents.
fn open(device: &str, flags: OFlag) -> Result<(File, u64)> {
    let flags = (OFlag::O_DIRECT | flags).bits();
    let mut file = File::options().write(true).custom_flags(flags).open(device)?;
    let extents = file.seek(SeekFrom::End(0))? / EXTENT;
    ensure!(extents > 0, "{device} is smaller than one extent");
    Ok((file, extents))
}

fn write(file: &File, mut extents: impl Iterator<Item = u64>) -> std::io::Result<()> {
    let block = Block([1; 4096]);
    extents.try_for_each(|extent| file.write_all_at(&block.0, extent * EXTENT))
}

fn all(device: &str) -> Result<()> {
    let (file, extents) = &open(device, OFlag::empty())?;
    std::thread::scope(|scope| {
        let writer =
            |n| scope.spawn(move || write(file, (0..*extents).filter(|e| e % WRITERS == n)));
        let writers: Vec<_> = (0..WRITERS).map(writer).collect();
        writers.into_iter().try_for_each(|writer| writer.join().expect("it does not panic"))
    })?;
    Ok(file.sync_data()?)
}

fn random(device: &str, count: u32, seed: &str) -> Result<()> {
    let (file, extents) = open(device, OFlag::O_DSYNC)?;
    let draw = |n| {
        let mut hasher = DefaultHasher::new();
        (seed, n).hash(&mut hasher);
        hasher.finish() % extents
    };
    let began = Instant::now();
    write(&file, (0..count).map(draw))?;
    println!("{}", began.elapsed().as_secs_f64());
    Ok(())
}
