//! Disk commands as data: the requests that the pure state machines of `diskarb` send to a disk
//! thread (or to the simulator's device), and their results.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How the disk keeps others out, beside the register.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Exclusion {
    /// SCSI-2 RESERVE(6) with challenge and defence.
    Reserve,
    /// The register alone.
    #[default]
    None,
    /// SCSI-3 persistent reservations (or those of NVMe), Write Exclusive - Registrants Only.
    Persistent,
    /// To be found by proof when the disk is added: `persistent`, else `reserve`. Never stored with a
    /// disk or witness in use.
    Auto,
}

impl Exclusion {
    /// The word that commands, files and messages use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Reserve => "reserve",
            Self::None => "none",
            Self::Persistent => "persistent",
            Self::Auto => "auto",
        }
    }

    /// Reads that word.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        [Self::Reserve, Self::None, Self::Persistent, Self::Auto]
            .into_iter()
            .find(|e| e.name() == word)
    }
}

impl std::fmt::Display for Exclusion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// Stages of challenge and defence.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ChallengeStage {
    /// RESERVE met a conflict.
    Conflict,
    /// LUN reset done, waiting 2R + margin.
    Reset,
    Won,
    Lost,
}

/// One command to a logical unit. Blocks are `block_size` bytes of the unit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskOp {
    /// RESERVE(6) (SPC-2).
    Reserve,
    /// RELEASE(6) (SPC-2).
    Release,
    /// LOGICAL UNIT RESET (SAM-5).
    LunReset,
    /// TEST UNIT READY.
    Test,
    Read {
        lba: u64,
        blocks: u32,
    },
    /// WRITE with FUA; the data is a whole number of blocks.
    Write {
        lba: u64,
        data: Vec<u8>,
    },
    /// PERSISTENT RESERVE OUT (SPC-4 section 6.16), always of type [`WE_RO`].
    Pr(PrOut),
    /// PERSISTENT RESERVE IN (SPC-4 section 6.15): GOOD comes with the parameter data as it is.
    PrIn(PrIn),
    /// A command that changes what is on the medium and is no WRITE, so that it changes nothing: `block`
    /// is what the block has. Only whether it is carried out is of interest.
    Rewrite {
        how: Rewrite,
        lba: u64,
        block: Vec<u8>,
    },
}

/// The commands of [`DiskOp::Rewrite`]. Some units keep strangers from WRITE alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rewrite {
    /// WRITE SAME(10) (SBC-3 section 5.42): how kernels make zeros, mkfs above all.
    WriteSame10,
    /// WRITE SAME(16) (SBC-3 section 5.43).
    WriteSame16,
    /// UNMAP (SBC-3 section 5.28), of no block.
    Unmap,
    /// COMPARE AND WRITE (SBC-3 section 5.2).
    CompareAndWrite,
    /// WRITE AND VERIFY(10) (SBC-3 section 5.36).
    WriteAndVerify,
    /// NVMe: Write Zeroes, only of a block that has nothing but zeros.
    WriteZeroes,
    /// NVMe: Dataset Management, with a hint alone.
    DatasetManagement,
}

impl Rewrite {
    /// All of them; a unit knows those of its kind.
    pub const ALL: [Self; 7] = [
        Self::WriteSame10,
        Self::WriteSame16,
        Self::Unmap,
        Self::CompareAndWrite,
        Self::WriteAndVerify,
        Self::WriteZeroes,
        Self::DatasetManagement,
    ];

    /// The command's name, for messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::WriteSame10 => "WRITE SAME(10)",
            Self::WriteSame16 => "WRITE SAME(16)",
            Self::Unmap => "UNMAP",
            Self::CompareAndWrite => "COMPARE AND WRITE",
            Self::WriteAndVerify => "WRITE AND VERIFY",
            Self::WriteZeroes => "Write Zeroes",
            Self::DatasetManagement => "Dataset Management",
        }
    }
}

/// Write Exclusive - Registrants Only: whoever is registered may write, everybody may read
/// (SPC-4 section 5.12.3). The only type of persistent reservation that is made.
pub const WE_RO: u8 = 5;

/// A change of registrations or of the reservation. Keys are those of [`crate::disks::PrKey`], but a
/// victim's may be anybody's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PrOut {
    /// REGISTER: this nexus, registered under `old` (0: not), is registered under `new` (0: not).
    /// `aptpl`: registrations and reservation are to outlast a power loss of the target.
    Register { old: u64, new: u64, aptpl: bool },
    /// REGISTER AND IGNORE EXISTING KEY.
    RegisterIgnore { new: u64, aptpl: bool },
    /// RESERVE.
    Reserve { key: u64 },
    /// RELEASE: the registration stays.
    Release { key: u64 },
    /// CLEAR: all registrations and the reservation.
    Clear { key: u64 },
    /// PREEMPT, with `abort` PREEMPT AND ABORT: all registrations under `victim` are removed, and
    /// its reservation, if it holds it, is this nexus' own.
    Preempt { key: u64, victim: u64, abort: bool },
}

/// A question about registrations.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PrIn {
    Keys,
    Reservation,
    Capabilities,
}

impl DiskOp {
    /// The command's name, for messages.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Reserve => "RESERVE",
            Self::Release => "RELEASE",
            Self::LunReset => "LUN RESET",
            Self::Test => "TEST UNIT READY",
            Self::Read { .. } => "READ",
            Self::Write { .. } => "WRITE",
            Self::Pr(PrOut::Register { new: 0, .. }) => "PR UNREGISTER",
            Self::Pr(PrOut::Register { .. }) => "PR REGISTER",
            Self::Pr(PrOut::RegisterIgnore { .. }) => "PR REGISTER AND IGNORE EXISTING KEY",
            Self::Pr(PrOut::Reserve { .. }) => "PR RESERVE",
            Self::Pr(PrOut::Release { .. }) => "PR RELEASE",
            Self::Pr(PrOut::Clear { .. }) => "PR CLEAR",
            Self::Pr(PrOut::Preempt { abort: false, .. }) => "PR PREEMPT",
            Self::Pr(PrOut::Preempt { abort: true, .. }) => "PR PREEMPT AND ABORT",
            Self::PrIn(PrIn::Keys) => "PR READ KEYS",
            Self::PrIn(PrIn::Reservation) => "PR READ RESERVATION",
            Self::PrIn(PrIn::Capabilities) => "PR REPORT CAPABILITIES",
            Self::Rewrite { how, .. } => how.name(),
        }
    }
}

/// How a command ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DiskOutcome {
    /// GOOD, with the data of a read.
    Good(Vec<u8>),
    /// RESERVATION CONFLICT (18h): somebody else holds the unit.
    Conflict,
    /// CHECK CONDITION, UNIT ATTENTION: not executed; reservation unknown.
    UnitAttention { asc: u8, ascq: u8 },
    /// Aborted (by a reset) or never executed as far as is known.
    Aborted,
    /// CHECK CONDITION with another sense key.
    Sense { key: u8, asc: u8, ascq: u8 },
    /// BUSY or TASK SET FULL.
    Busy,
    /// The transport failed; whether the command was executed is not known.
    Transport(String),
    /// No answer within the deadline: *the command may still be executed*, until the driver
    /// reports it dead.
    Timeout,
}
