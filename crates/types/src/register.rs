//! The register: the witness as a voter (P4). Defines the contents of a slot, and the messages
//! between the core and the register state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use crate::disk::{ChallengeStage, Exclusion};
use crate::store::Snapshot;
use crate::update::LogEntry;
use crate::{
    Ballot, ClusterId, Guid, Incarnation, Instant, Members, NodeId, NodeInc, Seq, Times, View,
};

/// In the identity of a sealed register the lower half is the upper one with these bits changed.
const SEALED: u64 = 0x7365_616c_6564_2077;

/// Whether the register of this identity is sealed: encrypted and authenticated with a secret of the
/// cluster's nodes. Nodes know the identity from the cluster, not from the disk, so who writes to the disk
/// cannot bring them back to the unsealed format. (A random identity looks like this once in 2^64.)
#[must_use]
#[expect(clippy::cast_possible_truncation, reason = "the halves of the number")]
pub const fn is_sealed(register: Guid) -> bool {
    register.0 as u64 == (register.0 >> 64) as u64 ^ SEALED
}

/// The identity of a sealed register, made from the upper half of another identity.
#[must_use]
pub const fn sealed(from: Guid) -> Guid {
    let half = from.0 >> 64;
    Guid(half << 64 | half ^ SEALED as u128)
}

/// One slot, written only by its node, one per (node, incarnation parity).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Slot {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub inc: Incarnation,
    /// Counts the writes of this instance.
    pub wseq: u64,
    /// Highest ballot promised here, and its proposed members.
    pub mbal: Ballot,
    pub members: Members,
    /// Highest ballot accepted here, and its view.
    pub bal: Ballot,
    pub view: Option<View>,
    /// Last position of the log region: a replay that ends before it is refused.
    pub last_seq: Seq,
    /// Counts the renewals that defend the view.
    pub renew: u64,
}

/// How often the holder of the witness defends it, and so how long a challenger waits (P4).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Pace {
    /// The holder has a short lease, so its threads are known to run on time.
    Short,
    Usual,
    /// Of nodes that are cut off from their clients: any other challenger beats this defence.
    Slow,
}

impl Pace {
    /// The time between two defences.
    #[must_use]
    pub fn period(self, exclusion: Exclusion, times: &Times) -> Duration {
        match (exclusion, self) {
            // Each RESERVE also renews the lease, which must outlast one that fails.
            (Exclusion::Reserve, Self::Slow) => times.register_lease / 3,
            (Exclusion::Reserve, _) => times.reserve_renew,
            (_, Self::Slow) => times.register_renew * 10,
            _ => times.register_renew,
        }
    }

    /// The time without a defence after which a challenger has won.
    #[must_use]
    pub fn wait(self, exclusion: Exclusion, times: &Times) -> Duration {
        let usual = match exclusion {
            Exclusion::Reserve => times.shortened_if(self == Self::Short).challenge_wait(),
            _ => times.register_renew * 4,
        };
        if self == Self::Slow { usual + self.period(exclusion, times) } else { usual }
    }
}

/// Core to register machine. One at a time; a new `Promise` supersedes what is under way.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RegisterCommand {
    /// Win the exclusion (challenge, if somebody else holds it), carry the own slots over if this
    /// instance has not yet written, then write `mbal = ballot` and read all.
    /// `pace`: the slowest defence that is waited for.
    /// `yields_above`: read first, and write nothing while other nodes defend
    /// a view above this ballot.
    Promise { id: u64, pace: Pace, yields_above: Option<Ballot>, ballot: Ballot, members: Members },
    /// Checkpoint into the own region, then write `bal`, `view` and read all. `entries` continue
    /// `snapshot`.
    Accept { id: u64, view: View, snapshot: Snapshot, entries: Vec<LogEntry> },
    /// Append records to the own region and read all.
    Append { id: u64, ballot: Ballot, entries: Vec<LogEntry> },
    /// (With `reserve`: re-RESERVE, then) renew and read all. `view` is the installed view.
    /// `defends`: that view serves, and challengers are to leave it alone.
    Renew { id: u64, view: View, defends: bool },
    /// Read the log region that belongs to a slot reported by a promise.
    ReadLog { id: u64, slot: NodeInc },
    /// Stop defending and RELEASE.
    Release { id: u64 },
    /// Give up what is under way; its answer, if any, is not awaited.
    Cancel,
}

impl RegisterCommand {
    /// The number under which it is answered; `Cancel` is not.
    #[must_use]
    pub const fn id(&self) -> Option<u64> {
        match self {
            Self::Promise { id, .. }
            | Self::Accept { id, .. }
            | Self::Append { id, .. }
            | Self::Renew { id, .. }
            | Self::ReadLog { id, .. }
            | Self::Release { id } => Some(*id),
            Self::Cancel => None,
        }
    }
}

/// Register machine to core.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RegisterEvent {
    /// `written` is the own time at which the write of `mbal` completed. `best` is the slot with
    /// the highest `bal`.
    Promised {
        id: u64,
        written: Instant,
        best: Option<Slot>,
    },
    /// `sent`: own time at which the command was begun. Nobody had promised a higher ballot when its
    /// slot was written, so it grants what a renewal of that time would.
    Accepted {
        id: u64,
        sent: Instant,
    },
    Appended {
        id: u64,
    },
    /// `sent`: own time at which the renewal's first command was sent. `excluded`: the instances of
    /// members of the view (self included) that some slot excludes.
    Renewed {
        id: u64,
        sent: Instant,
        excluded: BTreeSet<NodeInc>,
    },
    Log {
        id: u64,
        snapshot: Snapshot,
        entries: Vec<LogEntry>,
    },
    Released {
        id: u64,
    },
    Failed {
        id: u64,
        why: RegisterFailure,
    },
    /// The stage of a challenge, for the timeline.
    Challenge {
        stage: ChallengeStage,
    },
}

/// Why a register command was not carried out.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RegisterFailure {
    /// The reservation is another's: the defender lives (after a challenge), or `Renew` met a
    /// holder and a background challenge was lost. Without reservations: a newer view is defended.
    Defended,
    /// A slot has promised a higher ballot; its counter.
    Outbid { counter: u64 },
    /// The disk or the path to it failed, or took too long.
    Io(String),
    /// What the disk says cannot be true (foreign, torn or short).
    Corrupt(String),
}

/// Slots by writer, as read.
pub type Slots = BTreeMap<NodeInc, Slot>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_register_is_known_by_its_identity() {
        for id in [0, 1, 7 << 64, u128::MAX, 0x15d0_23e0_e592_8a6d_6408_538e_dcd1_97ff] {
            let sealed = sealed(Guid(id));
            assert!(is_sealed(sealed) && !is_sealed(Guid(sealed.0 ^ 1)) && !is_sealed(Guid(id)));
            assert_eq!(sealed.0 >> 64, id >> 64);
        }
    }
}
