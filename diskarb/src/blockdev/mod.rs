//! Transport for block devices without SG_IO, mainly NVMe. Reads and writes bypass the page cache.
//! Persistent reservations use NVMe commands on NVMe, and the kernel's ioctls (`linux/pr.h`) on
//! other devices.
//!
//! These system calls have no timeout, so a worker thread of the device makes them, and a call that
//! hangs must be waited for ([`crate::files::worker`]). They also report less than SCSI does: a
//! check condition comes without sense data. It is treated as a unit attention, and the command is
//! retried.

mod nvme;
mod report;
pub(crate) mod sys;

use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, FileTypeExt, OpenOptionsExt};

use wolfpack_types::disk::{DiskOp, DiskOutcome, PrIn, PrOut};
use wolfpack_types::disks::DiskId;

use crate::device::{Capacity, Device, Identity, OpenError};
use crate::files::worker::{Aligned, FileDevice, Files, ILLEGAL};
use report::Report;

/// Longest transfer.
const TRANSFER_MAX: usize = 4 << 20;
/// Bytes that are asked of a reservation report: 255 registered controllers.
const REPORT_BYTES: usize = 64 + 64 * 255;

struct BlockDisk {
    file: File,
    capacity: Capacity,
    /// Its number, if it is an NVMe namespace.
    namespace: Option<u32>,
    /// PREEMPT takes the victim's key first. Linux calls the arguments old and new and means own and
    /// victim's (6.1: both drivers); should a kernel mean what it says, its first refusal shows it.
    swapped: bool,
}

/// Opens it. `id`: what it says of itself, as found; it cannot be asked again.
pub(crate) fn open(name: &str, path: &str, id: Option<DiskId>) -> Result<Device, OpenError> {
    let failed = |source| OpenError::Os { disk: name.to_owned(), source };
    let mut options = OpenOptions::new();
    options.read(true).write(true).custom_flags(libc::O_DIRECT | libc::O_DSYNC | libc::O_CLOEXEC);
    let mut file = options.open(path).map_err(failed)?;
    if !file.metadata().map_err(failed)?.file_type().is_block_device() {
        return Err(OpenError::NotADisk { disk: name.to_owned(), kind: 0x1f });
    }
    let block_size = sys::block_size(&file).map_err(failed)?;
    if !matches!(block_size, 512 | 4096) {
        return Err(OpenError::BlockSize { disk: name.to_owned(), block_size });
    }
    let bytes = file.seek(SeekFrom::End(0)).map_err(failed)?;
    let capacity = Capacity { blocks: bytes / u64::from(block_size), block_size };
    let namespace = sys::nvme_namespace(&file).ok();
    let identity = Identity { product: "block device".to_owned(), id, ..Identity::default() };
    let disk = BlockDisk { file, capacity, namespace, swapped: false };
    Ok(Box::new(FileDevice::start_as(name, capacity, identity, disk)?))
}

impl BlockDisk {
    /// The place of a transfer, if it lies within the disk.
    fn place(&self, lba: u64, length: usize) -> Option<u64> {
        let at = lba.checked_mul(u64::from(self.capacity.block_size))?;
        let end = at.checked_add(length as u64)?;
        (length <= TRANSFER_MAX && end <= self.capacity.bytes()).then_some(at)
    }

    fn read(&self, lba: u64, blocks: u32) -> io::Result<DiskOutcome> {
        let length = blocks as usize * self.capacity.block_size as usize;
        let Some(at) = self.place(lba, length) else { return Ok(ILLEGAL) };
        let mut buffer = Aligned::new(length);
        self.file.read_exact_at(buffer.bytes(), at)?;
        Ok(DiskOutcome::Good(buffer.bytes().to_vec()))
    }

    fn write(&self, lba: u64, data: &[u8]) -> io::Result<DiskOutcome> {
        let Some(at) = self.place(lba, data.len()) else { return Ok(ILLEGAL) };
        let mut buffer = Aligned::new(data.len());
        buffer.bytes().copy_from_slice(data);
        let written = self.file.write_all_at(buffer.bytes(), at);
        match written {
            // This node does not own the disk and keeps it read-only; whoever writes here may (a proof, a
            // witness).
            Err(e) if e.raw_os_error() == Some(libc::EPERM) && sys::is_read_only(&self.file)? => {
                sys::set_read_only(&self.file, false)?;
                self.file.write_all_at(buffer.bytes(), at)?;
            }
            other => other?,
        }
        Ok(DiskOutcome::Good(vec![]))
    }

    /// One command to an NVMe namespace; GOOD comes with its data.
    fn command(&self, namespace: u32, mut command: nvme::Command) -> io::Result<DiskOutcome> {
        let what = (command.opcode, command.dwords);
        let status = sys::nvme(&self.file, namespace, what, &mut command.data)?;
        Ok(match nvme::meaning(status) {
            DiskOutcome::Good(_) => DiskOutcome::Good(command.data),
            other => other,
        })
    }

    fn change(&mut self, change: PrOut) -> io::Result<DiskOutcome> {
        if let Some(namespace) = self.namespace {
            let mut outcome = self.command(namespace, nvme::Command::of(change))?;
            if let (DiskOutcome::Conflict, PrOut::RegisterIgnore { new, aptpl }) =
                (&outcome, change)
            {
                outcome = self.command(namespace, nvme::Command::replace(new, aptpl))?;
            }
            return Ok(outcome);
        }
        let result = match change {
            PrOut::Register { old, new, .. } => sys::register(&self.file, old, new, false),
            PrOut::RegisterIgnore { new, .. } => sys::register(&self.file, 0, new, true),
            PrOut::Reserve { key } => sys::reserve(&self.file, key),
            PrOut::Release { key } => sys::release(&self.file, key),
            PrOut::Clear { key } => sys::clear(&self.file, key),
            PrOut::Preempt { key, victim, abort } => return self.preempt(key, victim, abort),
        };
        Ok(meaning(result?))
    }

    /// The wrong order names a key that this nexus is not registered under: the unit refuses that and
    /// does nothing, so the other order may be tried.
    fn preempt(&mut self, own: u64, victim: u64, abort: bool) -> io::Result<DiskOutcome> {
        let (first, second) = if self.swapped { (victim, own) } else { (own, victim) };
        let outcome = meaning(sys::preempt(&self.file, first, second, abort)?);
        if outcome != DiskOutcome::Conflict {
            return Ok(outcome);
        }
        let other = meaning(sys::preempt(&self.file, second, first, abort)?);
        if matches!(other, DiskOutcome::Good(_)) {
            self.swapped = !self.swapped;
            return Ok(other);
        }
        Ok(outcome)
    }

    fn ask(&self, question: PrIn) -> io::Result<DiskOutcome> {
        let Some(namespace) = self.namespace else { return Ok(ILLEGAL) };
        if question == PrIn::Capabilities {
            return Ok(ILLEGAL);
        }
        // A controller without host identifiers of fabrics has the shorter form alone.
        let mut extended = true;
        let mut answer = self.command(namespace, nvme::Command::report(REPORT_BYTES, true))?;
        if !matches!(answer, DiskOutcome::Good(_)) {
            extended = false;
            answer = self.command(namespace, nvme::Command::report(REPORT_BYTES, false))?;
        }
        let DiskOutcome::Good(data) = answer else { return Ok(answer) };
        Ok(match Report::parse(&data, extended) {
            Ok(report) if question == PrIn::Keys => DiskOutcome::Good(report.keys_data()),
            Ok(report) => DiskOutcome::Good(report.reservation_data()),
            Err(why) => DiskOutcome::Transport(format!("reservation report: {why}")),
        })
    }
}

impl Files for BlockDisk {
    fn carry_out(&mut self, op: &DiskOp) -> DiskOutcome {
        let end = match op {
            DiskOp::Read { lba, blocks } => self.read(*lba, *blocks),
            DiskOp::Write { lba, data } => self.write(*lba, data),
            DiskOp::Test => self.read(0, 1).map(|end| match end {
                DiskOutcome::Good(_) => DiskOutcome::Good(vec![]),
                other => other,
            }),
            DiskOp::Pr(change) => self.change(*change),
            DiskOp::PrIn(question) => self.ask(*question),
            DiskOp::Rewrite { how, lba, block } => {
                match (self.namespace, nvme::Command::rewrite(*how, *lba, block)) {
                    (Some(namespace), Some(command)) => self.command(namespace, command),
                    _ => Ok(ILLEGAL),
                }
            }
            DiskOp::Reserve | DiskOp::Release | DiskOp::LunReset => Ok(ILLEGAL),
        };
        end.unwrap_or_else(|e| failure(&e))
    }
}

/// What the kernel's positive result means: a SCSI status with the host byte above it.
fn meaning(result: i32) -> DiskOutcome {
    match result {
        0 => DiskOutcome::Good(vec![]),
        other if other < 0 => DiskOutcome::Transport(format!("result {other}")),
        other if (other >> 16) & 0xff != 0 => DiskOutcome::Transport(format!(
            "the kernel could not carry it out (host byte {:#04x})",
            (other >> 16) & 0xff
        )),
        other => match other & 0xff {
            0x18 => DiskOutcome::Conflict,
            0x02 => DiskOutcome::UnitAttention { asc: 0, ascq: 0 },
            0x08 | 0x28 => DiskOutcome::Busy,
            _ => DiskOutcome::Transport(format!("unexpected result {other:#x}")),
        },
    }
}

/// A call that failed. EBADE is a reservation conflict (the block layer's `BLK_STS_RESV_CONFLICT`).
fn failure(e: &io::Error) -> DiskOutcome {
    match e.raw_os_error() {
        Some(libc::EBADE) => DiskOutcome::Conflict,
        Some(libc::EOPNOTSUPP | libc::ENOTTY | libc::EINVAL) => ILLEGAL,
        Some(libc::ETIMEDOUT) => DiskOutcome::Aborted,
        Some(libc::ENODATA | libc::EILSEQ) => DiskOutcome::Sense { key: 3, asc: 0x11, ascq: 0 },
        _ => DiskOutcome::Transport(e.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_the_kernel_are_outcomes() {
        assert_eq!(meaning(0), DiskOutcome::Good(vec![]));
        assert_eq!(meaning(0x18), DiskOutcome::Conflict);
        assert_eq!(meaning(0x02), DiskOutcome::UnitAttention { asc: 0, ascq: 0 });
        assert!(matches!(meaning(0xe_0000), DiskOutcome::Transport(_)));
        assert!(matches!(meaning(-5), DiskOutcome::Transport(_)));
        let os = |code| failure(&io::Error::from_raw_os_error(code));
        assert_eq!(os(libc::EBADE), DiskOutcome::Conflict);
        assert_eq!(os(libc::EOPNOTSUPP), ILLEGAL);
        assert!(matches!(os(libc::EIO), DiskOutcome::Transport(_)));
    }

    #[test]
    fn what_is_no_block_device_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        assert!(open("x", path, None).is_err());
        assert!(open("x", "/dev/wolfpack-no-such-disk", None).is_err());
    }
}
