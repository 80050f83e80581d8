//! Messages with which two nodes jointly prove that a disk's reservations exclude other nodes. One
//! node leads; the other executes each requested step over its own path to the disk.
//!
//! Only these few steps can be requested from a node. A write only puts back the data that was read
//! from that block.

use serde::{Deserialize, Serialize};

use crate::disks::{DiskId, DiskSpec, PrKey};

/// Between the services of two nodes; no core sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ProofMessage {
    /// From who leads. Steps of one call are asked one after the other.
    Ask {
        call: u64,
        step: ProofStep,
    },
    Answer {
        call: u64,
        answer: ProofAnswer,
    },
}

/// What is asked of a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ProofStep {
    /// Open the disk; if `id` is given it must say this of itself.
    Open {
        spec: DiskSpec,
        id: Option<DiskId>,
    },
    Run(ProofOp),
    /// Undo everything and close it.
    Close,
}

/// One act at the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ProofOp {
    Test,
    Read,
    /// Write the block that was read at opening as it was.
    WriteBack,
    Reserve,
    Release,
    LunReset,
    /// Register under a key of this node's own.
    Register,
    PrReserve,
    Preempt {
        victim: PrKey,
    },
    Clear,
    ReadKeys,
}

/// What a node says to a step.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ProofAnswer {
    Opened(OpenedDisk),
    Done(ProofOutcome),
    Keys(Vec<PrKey>),
    Closed,
    /// In words, with what to do.
    Failed(String),
}

/// A disk as a node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OpenedDisk {
    pub id: Option<DiskId>,
    pub bytes: u64,
    pub block_size: u32,
    pub model: String,
    /// The key that this node registers under.
    pub key: PrKey,
}

/// How an act ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ProofOutcome {
    Good,
    Conflict,
    /// The disk does not know the command.
    Unsupported,
    /// Anything else, in words.
    Other(String),
}
