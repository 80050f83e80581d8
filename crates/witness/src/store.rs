//! The file of one register: its owner, its write history (`Memory`) and its blocks.
//!
//! ```text
//!  | head | copy | head | copy | block 0 | block 1 | ...
//! ```
//! Each part has 4096 bytes. All blocks are allocated beforehand (`Room`).
//!
//! **A block is written atomically**, as the register machine requires for its slots, although a
//! power cut can tear a write in progress. A single block is first written to the copy that follows
//! the head which counts the write. Once both are durable, the block is written in place and the
//! request is answered; the next write makes the in-place block durable. The two heads are written
//! alternately, so after a power cut the copies repair any block that may be torn.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise, posix_fallocate};
use wolfpack_netdrv::join::{TokenSecret, machine};
use wolfpack_types::{ClusterId, Guid};
use zeroize::Zeroizing;

use crate::memory::{BYTES_MAX, Loss, Memory};
use crate::room::Room;
use crate::wire::Span;
use crate::{BLOCK, DISK_FULL, TRANSFER_MAX};

const MAGIC: [u8; 8] = *b"WPWITN01";
/// Heads and copies.
const FIRST_BLOCK: u64 = 4;
/// Bytes of a head before its memory.
const FIXED: usize = 8 + 8 + 16 + 16 + 16 + 8 + 8 + 4 + 4;
/// Where the addresses begin that the witness connects to: their length, and they by lines.
const CALLS: usize = FIXED + BYTES_MAX;
/// Bytes of these.
const CALLS_BYTES_MAX: usize = BLOCK - 4 - CALLS - 2;
const _: () = assert!(CALLS_BYTES_MAX > 2000, "room for the addresses of sixteen nodes");

/// An open register.
pub(crate) struct Store {
    file: File,
    /// Tells this file on this machine from its copies.
    home: u128,
    /// Counts the heads.
    sequence: u64,
    pub(crate) secret: TokenSecret,
    /// Whose it is, from the first write on.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) blocks: u64,
    pub(crate) memory: Memory,
    /// Nodes that the witness connects to; none: they connect to it.
    pub(crate) calls: Vec<String>,
    /// A write could not be made durable: what is in the kernel's cache may be another state than the disk's.
    broken: Option<String>,
    room: Room,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("memory", &self.memory).finish_non_exhaustive()
    }
}

/// Blocks could not be read or written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Trouble {
    Outside,
    NoSpace,
    Failed(String),
}

impl From<io::Error> for Trouble {
    fn from(e: io::Error) -> Self {
        match e.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Self::NoSpace,
            _ => Self::Failed(e.to_string()),
        }
    }
}

/// What a head says of the write that it counts.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Written {
    first: u64,
    blocks: u32,
    /// Of the copy, if it was one block.
    sum: u32,
}

impl Written {
    const fn covers(&self, block: u64) -> bool {
        self.first <= block && block - self.first < self.blocks as u64
    }
}

fn home(file: &File) -> io::Result<u128> {
    let own = fs::read_to_string("/etc/machine-id").unwrap_or_default();
    Ok(machine(&own).0 ^ u128::from(file.metadata()?.ino()))
}

impl Store {
    /// Makes the register of a line. The file appears whole, or not at all.
    pub(crate) fn create(
        path: &Path,
        secret: TokenSecret,
        blocks: u64,
        term: u64,
        calls: Vec<String>,
    ) -> io::Result<Self> {
        let new = path.with_extension("new");
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(&new)?;
        file.set_len((FIRST_BLOCK + blocks) * BLOCK as u64)?;
        let home = home(&file)?;
        let memory = Memory::new(term);
        let room = Room::default();
        let mut store = Self {
            file,
            home,
            sequence: 0,
            secret,
            cluster: None,
            blocks,
            memory,
            calls,
            broken: None,
            room,
        };
        // Also where the file system cannot allocate, these blocks have their room.
        store.file.write_all_at(&[0; 4 * BLOCK], 0)?;
        store.put_head(Written::default())?;
        store.file.sync_all()?;
        // A register that is there is never replaced.
        fs::hard_link(&new, path)?;
        fs::remove_file(&new)?;
        if let Some(directory) = path.parent() {
            File::open(directory)?.sync_all()?;
        }
        Ok(store)
    }

    /// Opens it after a start.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        // After a write that failed the kernel's cache may show what the disk does not have.
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
        let mut heads = Vec::new();
        for at in [0, 2] {
            heads.extend(read_head(&file, at)?);
        }
        heads.sort_by_key(|(head, _)| head.sequence);
        mend(&file, &heads)?;
        let damaged = || io::Error::new(ErrorKind::InvalidData, "it is damaged, or no register");
        let (newest, _) = heads.pop().ok_or_else(damaged)?;
        let Head { sequence, home: known, secret, cluster, blocks, mut memory, calls, .. } = newest;
        let home = home(&file)?;
        if home != known {
            memory.lose(Loss::Copied);
        }
        Ok(Self {
            file,
            home,
            sequence,
            secret,
            cluster,
            blocks,
            memory,
            calls,
            broken: None,
            room: Room::default(),
        })
    }

    /// Allocates its blocks, and returns how many bytes the disk lacks for that.
    pub(crate) fn keep_room(&mut self) -> u64 {
        self.room.keep(&self.file)
    }

    /// Bytes that it takes on the disk.
    pub(crate) fn used(&self) -> u64 {
        self.file.metadata().map_or(0, |about| about.blocks() * 512)
    }

    pub(crate) fn read(&self, span: Span) -> Result<Vec<u8>, Trouble> {
        self.check()?;
        let length = span.blocks as usize * BLOCK;
        let at = self.place(span.first, length)?;
        let mut data = vec![0; length];
        self.file.read_exact_at(&mut data, at)?;
        Ok(data)
    }

    /// Writes blocks. They are durable with what the head says now: cluster and memory.
    pub(crate) fn write(&mut self, first: u64, data: &[u8]) -> Result<(), Trouble> {
        self.check()?;
        let at = self.place(first, data.len())?;
        let blocks = u32::try_from(data.len() / BLOCK).unwrap_or(u32::MAX);
        if blocks != 1 {
            self.file.write_all_at(data, at)?;
            return self.commit_write(Written { first, blocks, sum: 0 });
        }
        // A full disk is met before anything is written. Where the file system cannot promise room, later.
        let [offset, length] = [at, BLOCK as u64].map(|n| i64::try_from(n).unwrap_or(i64::MAX));
        let room = posix_fallocate(&self.file, offset, length).map_err(io::Error::from);
        if room.map_err(Trouble::from) == Err(Trouble::NoSpace) {
            return Err(Trouble::NoSpace);
        }
        self.file.write_all_at(data, self.next_head() + BLOCK as u64)?;
        self.commit_write(Written { first, blocks, sum: crc32c::crc32c(data) })?;
        let placed = self.file.write_all_at(data, at);
        placed.map_err(|e| self.breaks(&e))
    }

    /// Makes durable what the head says now. After a failure the kernel may show another state than the disk
    /// has: nothing is read or written until the next start.
    pub(crate) fn commit(&mut self) -> Result<(), Trouble> {
        self.commit_write(Written::default())
    }

    fn commit_write(&mut self, written: Written) -> Result<(), Trouble> {
        self.check()?;
        let done = self.put_head(written).and_then(|()| self.file.sync_data());
        done.map_err(|e| self.breaks(&e))
    }

    fn breaks(&mut self, e: &io::Error) -> Trouble {
        let why = match e.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                format!("{DISK_FULL}: free some space there, and restart the witness")
            }
            _ => format!("a write did not reach the disk ({e}): restart the witness"),
        };
        self.broken = Some(why.clone());
        Trouble::Failed(why)
    }

    /// Whether it has these blocks.
    pub(crate) fn has(&self, span: Span) -> bool {
        self.place(span.first, span.blocks as usize * BLOCK).is_ok()
    }

    /// Whether it can be used, as far as the disk is concerned.
    pub(crate) fn check(&self) -> Result<(), Trouble> {
        self.broken.clone().map_or(Ok(()), |why| Err(Trouble::Failed(why)))
    }

    fn place(&self, first: u64, length: usize) -> Result<u64, Trouble> {
        let blocks = (length / BLOCK) as u64;
        let end = first.checked_add(blocks).ok_or(Trouble::Outside)?;
        if end > self.blocks || length > TRANSFER_MAX {
            return Err(Trouble::Outside);
        }
        Ok((FIRST_BLOCK + first) * BLOCK as u64)
    }

    /// Where the next head goes.
    const fn next_head(&self) -> u64 {
        (self.sequence + 1) % 2 * 2 * BLOCK as u64
    }

    fn put_head(&mut self, written: Written) -> io::Result<()> {
        let at = self.next_head();
        self.sequence += 1;
        let mut head = Zeroizing::new(Vec::with_capacity(BLOCK));
        head.extend_from_slice(&MAGIC);
        head.extend_from_slice(&self.sequence.to_le_bytes());
        head.extend_from_slice(&self.home.to_le_bytes());
        head.extend_from_slice(self.secret.as_slice());
        head.extend_from_slice(&self.cluster.map_or(0, |cluster| cluster.0.0).to_le_bytes());
        head.extend_from_slice(&self.blocks.to_le_bytes());
        head.extend_from_slice(&written.first.to_le_bytes());
        head.extend_from_slice(&written.blocks.to_le_bytes());
        head.extend_from_slice(&written.sum.to_le_bytes());
        head.extend_from_slice(&self.memory.to_bytes());
        head.resize(CALLS, 0);
        let calls = self.calls.join("\n");
        let length = u16::try_from(calls.len()).unwrap_or(u16::MAX);
        head.extend_from_slice(&length.to_le_bytes());
        head.extend_from_slice(calls.as_bytes());
        head.resize(BLOCK - 4, 0);
        let sum = crc32c::crc32c(&head);
        head.extend_from_slice(&sum.to_le_bytes());
        self.file.write_all_at(&head, at)
    }
}

/// Whether a head has room for these addresses.
pub(crate) fn fit(calls: &[String]) -> bool {
    calls.iter().map(|call| call.len() + 1).sum::<usize>() <= CALLS_BYTES_MAX
}

/// What a head says.
struct Head {
    sequence: u64,
    home: u128,
    secret: TokenSecret,
    cluster: Option<ClusterId>,
    blocks: u64,
    written: Written,
    memory: Memory,
    calls: Vec<String>,
}

/// A whole head, and its copy of a block.
fn read_head(file: &File, at: u64) -> io::Result<Option<(Head, Vec<u8>)>> {
    let mut both = Zeroizing::new(vec![0; 2 * BLOCK]);
    file.read_exact_at(&mut both, at * BLOCK as u64)?;
    let (head, copy) = both.split_at(BLOCK);
    let found = parse(head).filter(|head| {
        // Both were written together.
        head.written.blocks != 1 || head.written.sum == crc32c::crc32c(copy)
    });
    Ok(found.map(|head| (head, copy.to_vec())))
}

/// Writes the blocks of the last two heads to their places again: a power cut may have torn them.
fn mend(file: &File, heads: &[(Head, Vec<u8>)]) -> io::Result<()> {
    let mut mended = false;
    for (number, (head, copy)) in heads.iter().enumerate() {
        let block = head.written.first;
        let later = heads[number + 1..].iter().any(|(later, _)| later.written.covers(block));
        if head.written.blocks == 1 && block < head.blocks && !later {
            file.write_all_at(copy, (FIRST_BLOCK + block) * BLOCK as u64)?;
            mended = true;
        }
    }
    if mended { file.sync_data() } else { Ok(()) }
}

fn parse(block: &[u8]) -> Option<Head> {
    let (head, sum) = block.split_last_chunk::<4>()?;
    if head[..8] != MAGIC || crc32c::crc32c(head) != u32::from_le_bytes(*sum) {
        return None;
    }
    let small = |at: usize| head[at..].first_chunk::<4>().map(|b| u32::from_le_bytes(*b));
    let number = |at: usize| head[at..].first_chunk::<8>().map(|b| u64::from_le_bytes(*b));
    let long = |at: usize| head[at..].first_chunk::<16>().map(|b| u128::from_le_bytes(*b));
    let cluster = Some(long(48)?).filter(|&id| id != 0).map(|id| ClusterId(Guid(id)));
    let length = head[CALLS..].first_chunk::<2>().map(|b| u16::from_le_bytes(*b))?;
    let calls = head.get(CALLS + 2..CALLS + 2 + usize::from(length))?;
    Some(Head {
        sequence: number(8)?,
        home: long(16)?,
        secret: Zeroizing::new(*head[32..].first_chunk()?),
        cluster,
        blocks: number(64)?,
        written: Written { first: number(72)?, blocks: small(80)?, sum: small(84)? },
        memory: Memory::from_bytes(&head[FIXED..])?,
        calls: std::str::from_utf8(calls).ok()?.lines().map(str::to_owned).collect(),
    })
}

#[cfg(test)]
mod tests {
    use wolfpack_types::NodeId;

    use super::*;
    use crate::memory::Availability;

    fn create(path: &Path) -> Store {
        Store::create(path, Zeroizing::new([3; 16]), 10, 1, vec!["a".into(), "b:5".into()]).unwrap()
    }

    fn write(store: &mut Store, first: u64, byte: u8, blocks: usize) -> Result<(), Trouble> {
        store.memory.wrote(NodeId::new(1).unwrap());
        store.write(first, &vec![byte; blocks * BLOCK])
    }

    fn read(store: &Store, first: u64) -> Vec<u8> {
        store.read(Span { first, blocks: 1 }).unwrap()
    }

    /// What a power cut may leave of a block that was not durable yet.
    fn tear(store: &Store, block: u64) {
        let at = (FIRST_BLOCK + block) * BLOCK as u64;
        store.file.write_all_at(&[0xee; BLOCK / 2], at).unwrap();
    }

    #[test]
    fn what_was_written_is_there_after_a_start() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("shop.witness");
        let mut store = create(&path);
        store.cluster = Some(ClusterId(Guid(5)));
        write(&mut store, 9, 7, 1).unwrap();
        assert_eq!(write(&mut store, 10, 7, 1), Err(Trouble::Outside));
        assert_eq!(write(&mut store, u64::MAX, 7, 1), Err(Trouble::Outside));
        let again = Store::create(&path, Zeroizing::new([3; 16]), 10, 1, vec![]);
        assert!(again.is_err(), "it is there already");
        drop(store);
        let store = Store::open(&path).unwrap();
        assert_eq!((store.cluster, store.blocks), (Some(ClusterId(Guid(5))), 10));
        assert_eq!((store.secret[0], store.calls.join(" ")), (3, "a b:5".into()));
        assert_eq!(store.memory.mark().writes, 1);
        assert_eq!(read(&store, 9), vec![7; BLOCK]);
        assert_eq!(store.read(Span { first: 9, blocks: 2 }), Err(Trouble::Outside));
        store.file.write_all_at(&[1; 4 * BLOCK], 0).unwrap();
        assert!(Store::open(&path).unwrap_err().to_string().contains("damaged"));
    }

    #[test]
    fn a_power_cut_tears_no_block() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("shop.witness");
        let mut store = create(&path);
        write(&mut store, 1, 1, 1).unwrap();
        write(&mut store, 2, 2, 1).unwrap();
        // The last write was answered, and was on its way to its place.
        tear(&store, 2);
        store = Store::open(&path).unwrap();
        assert_eq!((read(&store, 1), read(&store, 2)), (vec![1; BLOCK], vec![2; BLOCK]));
        write(&mut store, 3, 3, 1).unwrap();
        tear(&store, 3);
        // The next write had begun too.
        let next = store.next_head();
        store.file.write_all_at(&[0xee; BLOCK], next).unwrap();
        store = Store::open(&path).unwrap();
        assert_eq!(read(&store, 3), vec![3; BLOCK]);
        // What was written over since, with other blocks, stays.
        write(&mut store, 3, 4, 2).unwrap();
        store = Store::open(&path).unwrap();
        assert_eq!((read(&store, 3), read(&store, 4)), (vec![4; BLOCK], vec![4; BLOCK]));
    }

    #[test]
    fn a_write_whose_copy_is_torn_never_was() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("shop.witness");
        let mut store = create(&path);
        write(&mut store, 1, 1, 1).unwrap();
        let mark = store.memory.mark();
        // The second write of the block is on its way: its head came through, its copy did not.
        store.memory.wrote(NodeId::new(1).unwrap());
        let copy = store.next_head() + BLOCK as u64;
        store.put_head(Written { first: 1, blocks: 1, sum: 9 }).unwrap();
        store.file.write_all_at(&[0xee; BLOCK / 2], copy).unwrap();
        store = Store::open(&path).unwrap();
        assert_eq!((store.memory.mark(), read(&store, 1)), (mark, vec![1; BLOCK]));
    }

    #[test]
    fn a_full_disk_is_told_from_a_broken_one() {
        let trouble = |number| Trouble::from(io::Error::from_raw_os_error(number));
        // ENOSPC, EDQUOT, EIO.
        assert_eq!((trouble(28), trouble(122)), (Trouble::NoSpace, Trouble::NoSpace));
        assert!(matches!(trouble(5), Trouble::Failed(_)));
    }

    #[test]
    fn a_copy_knows_that_it_is_one() {
        let dir = tempfile::tempdir().unwrap();
        let (path, copy) = (dir.path().join("a"), dir.path().join("b"));
        drop(create(&path));
        fs::copy(&path, &copy).unwrap();
        let standing = |path| Store::open(path).unwrap().memory.standing();
        assert_eq!(standing(&copy), Availability::Lost(Loss::Copied));
        assert_ne!(standing(&path), Availability::Lost(Loss::Copied));
    }
}
