//! The externally visible state of membership: regroup stages, quorum, and the nodes being waited
//! for.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::disk::Exclusion;
use crate::{Guid, NodeId};

/// The six stages in which the nodes agree on their members.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    Activate,
    Closing,
    Pruning,
    /// Promises.
    Cleanup1,
    /// Accepts.
    Cleanup2,
    Stabilized,
}

impl std::fmt::Display for Stage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Activate => "activate",
            Self::Closing => "closing",
            Self::Pruning => "pruning",
            Self::Cleanup1 => "cleanup 1 (promise)",
            Self::Cleanup2 => "cleanup 2 (accept)",
            Self::Stabilized => "stabilized",
        })
    }
}

/// States of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    Up,
    Down,
    Joining,
    /// A member on which no group is placed.
    Paused,
    /// It has left or was removed, and is out of the cluster until it is added again.
    Evicted,
}

/// Who counts for quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum QuorumType {
    /// The witness disk alone: the standard quorum of the Cluster Service.
    Disk,
    /// Every node and the witness disk.
    NodeAndDisk,
    /// Every node: the majority node set.
    Majority,
    /// Every node and a file share, which stores views only.
    NodeAndShare,
    /// One node by itself: the lone wolf.
    Local,
}

impl QuorumType {
    /// All of them, as commands list them.
    pub const ALL: [Self; 5] =
        [Self::Disk, Self::NodeAndDisk, Self::NodeAndShare, Self::Majority, Self::Local];

    /// Whether the type needs a witness.
    #[must_use]
    pub const fn has_witness(self) -> bool {
        matches!(self, Self::Disk | Self::NodeAndDisk | Self::NodeAndShare)
    }

    /// What the witness must be; none where the type has no witness.
    #[must_use]
    pub const fn witness_kind(self) -> Option<WitnessKind> {
        match self {
            Self::Disk | Self::NodeAndDisk => Some(WitnessKind::Disk),
            Self::NodeAndShare => Some(WitnessKind::Share),
            Self::Majority | Self::Local => None,
        }
    }

    /// The name as commands and files take it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::NodeAndDisk => "node-and-disk",
            Self::NodeAndShare => "node-and-share",
            Self::Majority => "majority",
            Self::Local => "local",
        }
    }

    /// Finds a type by its name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|t| t.name() == name)
    }
}

impl std::fmt::Display for QuorumType {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// What a witness keeps (P4).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WitnessKind {
    /// Views and the log of updates: a disk, or a file used as one.
    #[default]
    Disk,
    /// Views only: a file share. It can name the newest view, never bring its log.
    Share,
}

/// A witness: which register, where, and how others are kept out of it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessSpec {
    /// `iscsi://host:port/iqn/lun`, a device path, `file:/path`, `share:/directory`, or the line of
    /// `wolfpack-witness invite`. Where a node's own file names another path to the register of the
    /// same `id`, that path is used there.
    pub place: String,
    pub kind: WitnessKind,
    pub exclusion: Exclusion,
    /// Which register it is: written into its superblock in place of the cluster's identity when it
    /// is prepared. One prepared anew has another, so that what the former one promised is never
    /// taken for forgotten. The witness of `cluster create` has the cluster's identity.
    pub id: Guid,
    /// Bytes of the database and the updates behind it that it keeps for each node, as it was found
    /// when it was prepared; 0: not known, so [`CHECKPOINT_BYTES_MIN`]. Without meaning for a share.
    pub checkpoint_bytes: u64,
}

impl std::fmt::Debug for WitnessSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { place, kind, exclusion, id, checkpoint_bytes } = self;
        let all = (shown_place(place), kind, exclusion, id, checkpoint_bytes);
        write!(f, "WitnessSpec{all:?}")
    }
}

/// Nodes that a witness, disk or share, is prepared for: those with the numbers 1 to this. A larger
/// cluster is of type `majority`.
pub const WITNESS_NODES_MAX: u8 = 16;

/// Bytes of a checkpoint that every witness disk has room for.
pub const CHECKPOINT_BYTES_MIN: u64 = 1 << 20;

/// How the line begins that names a witness on another machine (`wolfpack-witness invite`):
/// `wolfpack-witness1-HOST-PORT-SECRET`.
pub const REMOTE_WITNESS: &str = "wolfpack-witness1-";

/// Characters of the secret at its end.
pub const REMOTE_SECRET_CHARS: usize = 32;

/// Whether a place is a witness on another machine, reached over the network.
#[must_use]
pub fn is_remote_witness(place: &str) -> bool {
    place.starts_with(REMOTE_WITNESS)
}

/// How the place of a witness begins that a program serves: `program:/PATH ARGUMENT ...`.
pub const PROGRAM_WITNESS: &str = "program:";

/// Whether the witness at a place may be held by a reservation: only disks have any.
#[must_use]
pub fn can_be_reserved(place: &str) -> bool {
    let others = ["share:", "file:", PROGRAM_WITNESS, REMOTE_WITNESS];
    !others.iter().any(|kind| place.starts_with(kind))
}

/// Whether a witness is another machine or a program.
#[must_use]
pub fn is_served_witness(place: &str) -> bool {
    is_remote_witness(place) || place.starts_with(PROGRAM_WITNESS)
}

/// The refusal of a place that [has a password](has_password).
pub const PASSWORD_ELSEWHERE: &str = "an iscsi:// address takes no user or password: set them in the section [iscsi] of wolfpack.toml";

/// Whether a place is written as for libiscsi's tools: `iscsi://user%password@host/...`.
#[must_use]
pub fn has_password(place: &str) -> bool {
    place.starts_with("iscsi://") && place.contains('@')
}

/// The place of a witness as everybody may see it: without the secret, if it has one.
#[must_use]
pub fn shown_place(place: &str) -> &str {
    if has_password(place) {
        return place.rsplit('@').next().unwrap_or_default();
    }
    match place.rsplit_once('-') {
        // Longer than any port: also most of a secret is too much.
        Some((shown, secret)) if is_remote_witness(place) && secret.len() > 5 => shown,
        _ => place,
    }
}

impl WitnessSpec {
    /// Its place as everybody may see it.
    #[must_use]
    pub fn shown(&self) -> &str {
        shown_place(&self.place)
    }

    /// Bytes of the database and the updates behind it that it can keep; none: it keeps only views.
    #[must_use]
    pub const fn capacity(&self) -> Option<u64> {
        match self.kind {
            WitnessKind::Share => None,
            WitnessKind::Disk if self.checkpoint_bytes > CHECKPOINT_BYTES_MIN => {
                Some(self.checkpoint_bytes)
            }
            WitnessKind::Disk => Some(CHECKPOINT_BYTES_MIN),
        }
    }
}

/// The quorum as the administrator wants it; the leader brings the views there by planned view
/// changes (P5).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct QuorumConfig {
    pub kind: QuorumType,
    pub witness: Option<WitnessSpec>,
    /// Votes of nodes that have not one vote. Meaningless for `disk` and `local`.
    pub weights: BTreeMap<NodeId, u8>,
    /// Votes of nodes outside the view are taken away and given back (dynamic quorum).
    pub dynamic: bool,
}

impl QuorumConfig {
    /// Every node one vote, no dynamic votes.
    #[must_use]
    pub const fn of(kind: QuorumType, witness: Option<WitnessSpec>) -> Self {
        Self { kind, witness, weights: BTreeMap::new(), dynamic: false }
    }

    /// The votes that a node has while it takes part.
    #[must_use]
    pub fn weight(&self, node: NodeId) -> u8 {
        match self.kind {
            QuorumType::Disk => 0,
            QuorumType::Local => 1,
            _ => self.weights.get(&node).copied().unwrap_or(1),
        }
    }
}

/// Why a decodable message was refused: it does not fit the state it met. Counted by kind; a late
/// one of a former ballot is ordinary, the others point at a broken or hostile peer.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Illegal {
    /// The sender is no configured node.
    UnknownNode,
    /// The sender was evicted from the cluster.
    EvictedNode,
    /// The sender's instance is proven over, or a newer instance of it is known.
    DeadLife,
    /// It speaks of another instance than the sender's.
    NotTheSender,
    /// It speaks of an instance of this node that is not this one.
    NotThisLife,
    /// The ballot is not the sender's, and only its coordinator may say this.
    NotTheCoordinator,
    /// The ballot is below what was promised, accepted or begun: late.
    PastBallot,
    /// The ballot is above anything that could have brought this message about.
    FutureBallot,
    /// The sender, or this instance, is not among the members that it concerns.
    NotAMember,
    /// No attempt or stage waits for it.
    ImpossibleStage,
    /// It was said already, with another content.
    Contradiction,
    /// The log in it has gaps, or does not continue what is here.
    BrokenLog,
    /// A view, a table or a set in it cannot be.
    BrokenView,
    /// The update in it is of the wrong class, or malformed.
    BrokenUpdate,
    /// It descends from a force that this node's view does not descend from.
    OtherForce,
    /// It is larger than anything a peer has to say.
    TooLarge,
}

impl Illegal {
    /// In plain words, for status and events.
    #[must_use]
    pub const fn in_words(self) -> &'static str {
        match self {
            Self::UnknownNode => "the sender is not a configured node",
            Self::EvictedNode => "the sender was evicted from the cluster",
            Self::DeadLife => "the sender has been replaced by a newer instance",
            Self::NotTheSender => "it was written for another node than its sender",
            Self::NotThisLife => "it refers to another instance of this node",
            Self::NotTheCoordinator => "only the coordinator of its ballot may send it",
            Self::PastBallot => "its ballot is outdated",
            Self::FutureBallot => "its ballot is higher than any known here",
            Self::NotAMember => "its sender or this node is not one of the members in it",
            Self::ImpossibleStage => "this node is not waiting for it",
            Self::Contradiction => "it contradicts an earlier message of its sender",
            Self::BrokenLog => "its log has gaps or does not continue the log of this node",
            Self::BrokenView => "the view in it is invalid",
            Self::BrokenUpdate => "the update in it is invalid",
            Self::OtherForce => "it descends from another forced quorum",
            Self::TooLarge => "it is too large",
        }
    }
}

/// Why a quorum is forced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ForceWhy {
    /// The quorum is lost and will not come back by itself.
    QuorumLost,
    /// An older state of the database is to be the truth (authoritative restore).
    Restore,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secret_of_a_witness_is_not_shown() {
        let secret = "0123456789abcdefghjkmnpqrstvwxyz";
        for host in ["10.0.0.9", "2001:db8::9", "my-box.example.org"] {
            let shown = format!("{REMOTE_WITNESS}{host}-3344");
            assert_eq!(shown_place(&format!("{shown}-{secret}")), shown);
            assert_eq!(shown_place(&shown), shown);
        }
        for other in ["/dev/disk/by-id/wwn-0x5000", "share:/mnt/w", &format!("file:/x-{secret}")] {
            assert_eq!(shown_place(other), other);
        }
    }
}
