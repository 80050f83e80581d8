//! NVMe reservation commands (NVMe base specification, "Reservation Register", "Acquire",
//! "Release", "Report"): maps operations to commands, and status codes to outcomes. Pure.
//!
//! The kernel's ioctls (`linux/pr.h`) are not adequate. With most kernels, unregistering leaves the
//! host registered under key 0, and some report a conflict as a medium error.

use wolfpack_types::disk::{DiskOutcome, PrOut, Rewrite};

use crate::files::worker::ILLEGAL;

const REGISTER: u8 = 0x0d;
const REPORT: u8 = 0x0e;
const ACQUIRE: u8 = 0x11;
const RELEASE: u8 = 0x15;
const WRITE_ZEROES: u8 = 0x08;
const DATASET_MANAGEMENT: u8 = 0x09;

/// Write Exclusive - Registrants Only, in the place of the type.
const WE_RO: u32 = 3 << 8;
/// The key that a host is registered under is not looked at.
const IGNORE_KEY: u32 = 1 << 3;
/// Registrations and reservation outlast a power loss.
const PERSIST: u32 = 0b11 << 30;

/// A command: opcode, dwords 10 to 12, data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Command {
    pub(super) opcode: u8,
    pub(super) dwords: [u32; 3],
    pub(super) data: Vec<u8>,
}

impl Command {
    fn new(opcode: u8, dword: u32, keys: [u64; 2]) -> Self {
        let data = keys.iter().flat_map(|key| key.to_le_bytes()).collect();
        Self { opcode, dwords: [dword, 0, 0], data }
    }

    /// A change of registrations or of the reservation.
    pub(super) fn of(change: PrOut) -> Self {
        let persist = |aptpl| if aptpl { PERSIST } else { 0 };
        match change {
            PrOut::Register { old, new: 0, .. } => Self::new(REGISTER, 1, [old, 0]),
            PrOut::Register { old: 0, new, aptpl } | PrOut::RegisterIgnore { new, aptpl } => {
                Self::new(REGISTER, persist(aptpl), [0, new])
            }
            PrOut::Register { old, new, aptpl } => {
                Self::new(REGISTER, 2 | persist(aptpl), [old, new])
            }
            PrOut::Reserve { key } => Self::new(ACQUIRE, WE_RO, [key, 0]),
            PrOut::Preempt { key, victim, abort } => {
                Self::new(ACQUIRE, WE_RO | if abort { 2 } else { 1 }, [key, victim])
            }
            PrOut::Release { key } => {
                Self { data: key.to_le_bytes().to_vec(), ..Self::new(RELEASE, WE_RO, [0; 2]) }
            }
            PrOut::Clear { key } => {
                Self { data: key.to_le_bytes().to_vec(), ..Self::new(RELEASE, 1, [0; 2]) }
            }
        }
    }

    /// Replaces whatever key this host is registered under. "Register" is refused to a host that has
    /// another one (a former instance's).
    pub(super) fn replace(new: u64, aptpl: bool) -> Self {
        let persist = if aptpl { PERSIST } else { 0 };
        Self::new(REGISTER, 2 | IGNORE_KEY | persist, [0, new])
    }

    /// Who is registered, into so many bytes. The extended form has the host identifiers of fabrics.
    pub(super) fn report(bytes: usize, extended: bool) -> Self {
        let dwords = u32::try_from(bytes / 4).unwrap_or(u32::MAX).saturating_sub(1);
        Self { opcode: REPORT, dwords: [dwords, u32::from(extended), 0], data: vec![0; bytes] }
    }

    /// A command that leaves a block as it is; none if this one would not.
    pub(super) fn rewrite(how: Rewrite, lba: u64, block: &[u8]) -> Option<Self> {
        match how {
            Rewrite::WriteZeroes if block.iter().all(|&b| b == 0) => {
                let [low, high] = [lba & 0xffff_ffff, lba >> 32];
                let dword = |half| u32::try_from(half).unwrap_or(u32::MAX);
                let dwords = [dword(low), dword(high), 0];
                Some(Self { opcode: WRITE_ZEROES, dwords, data: Vec::new() })
            }
            Rewrite::DatasetManagement => {
                // One range of one block; the hint that it will be read as a whole.
                let mut data = vec![0; 16];
                data[4] = 1;
                data[8..].copy_from_slice(&lba.to_le_bytes());
                Some(Self { opcode: DATASET_MANAGEMENT, dwords: [0, 1, 0], data })
            }
            _ => None,
        }
    }
}

/// What the status of a command means; bits beside code and type (Do Not Retry, More) say nothing of that.
pub(super) fn meaning(status: i32) -> DiskOutcome {
    match status & 0x7ff {
        0 => DiskOutcome::Good(Vec::new()),
        0x083 => DiskOutcome::Conflict,
        // Invalid Command Opcode, Invalid Field in Command.
        0x001 | 0x002 => ILLEGAL,
        // Abort requested, or the queue was deleted.
        0x007 | 0x008 => DiskOutcome::Aborted,
        other => DiskOutcome::Transport(format!("NVMe status {other:#05x}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_those_of_the_specification() {
        let of = |change| {
            let Command { opcode, dwords, data } = Command::of(change);
            let keys: Vec<u64> =
                data.as_chunks::<8>().0.iter().map(|k| u64::from_le_bytes(*k)).collect();
            (opcode, dwords[0], keys)
        };
        let first = PrOut::Register { old: 0, new: 7, aptpl: true };
        assert_eq!(of(first), (0x0d, 0xc000_0000, vec![0, 7]));
        // "Unregister", and not "replace by 0".
        assert_eq!(of(PrOut::Register { old: 7, new: 0, aptpl: true }), (0x0d, 1, vec![7, 0]));
        assert_eq!(of(PrOut::Register { old: 7, new: 7, aptpl: false }), (0x0d, 2, vec![7, 7]));
        assert_eq!(of(PrOut::Reserve { key: 7 }), (0x11, 0x300, vec![7, 0]));
        let preempt = PrOut::Preempt { key: 7, victim: 8, abort: true };
        assert_eq!(of(preempt), (0x11, 0x302, vec![7, 8]));
        assert_eq!(of(PrOut::Release { key: 7 }), (0x15, 0x300, vec![7]));
        assert_eq!(of(PrOut::Clear { key: 7 }), (0x15, 1, vec![7]));
        assert_eq!(Command::replace(7, false).dwords[0], 0b1010);
        assert_eq!(Command::report(4096, true).dwords, [1023, 1, 0]);
    }

    #[test]
    fn a_conflict_is_one_with_and_without_the_advice_not_to_retry() {
        assert_eq!(meaning(0), DiskOutcome::Good(vec![]));
        assert_eq!(meaning(0x83), DiskOutcome::Conflict);
        assert_eq!(meaning(0x4083), DiskOutcome::Conflict);
        assert_eq!(meaning(0x4002), ILLEGAL);
        assert!(matches!(meaning(0x4303), DiskOutcome::Transport(_)));
    }

    #[test]
    fn nothing_but_zeros_is_zeroed() {
        assert_eq!(Command::rewrite(Rewrite::WriteZeroes, 1, &[0, 1]), None);
        let zeroes = Command::rewrite(Rewrite::WriteZeroes, (1 << 32) + 5, &[0, 0]).unwrap();
        // The number of blocks counts from 0.
        assert_eq!((zeroes.opcode, zeroes.dwords), (8, [5, 1, 0]));
        let hint = Command::rewrite(Rewrite::DatasetManagement, 5, &[1]).unwrap();
        assert_eq!((hint.dwords[1] & 4, hint.data[4], hint.data[8]), (0, 1, 5), "no deallocation");
        assert_eq!(Command::rewrite(Rewrite::Unmap, 5, &[0]), None);
    }
}
