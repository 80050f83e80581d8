//! Protocol rules that can be switched off individually.
//!
//! The daemon always runs with [`Rules::ALL`]. The simulator removes one rule and must then find a
//! violation, because a check that cannot fail proves nothing. Each name states what *holds*.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// A rule that can be replaced by a wrong one. The simulator names the wrong ones (`wolfpack-sim --break`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Rule {
    /// Only members of the promised or accepted view are acknowledged (P6).
    Mask,
    /// A promise waits until the driver has confirmed the mask (P3, invariant 10).
    MaskBeforePromise,
    /// `not_before` includes the drift of the clocks (P6).
    Drift,
    /// A promise is sent when it is durable (P2, invariant 12).
    DurablePromise,
    /// A dead view passes on its log and votes (P3).
    DeadViewCounts,
    /// A voter that restarted reports at least its own start as its last acknowledgement (P6).
    RestartedVoter,
    /// A commit at the disk reads all slots back (P4).
    ReadBack,
    /// A renewal counts from the time at which it was sent, not completed (P4).
    RenewalFromSending,
    /// A restarted node carries its slots over (P4).
    CarrySlot,
    /// A restarted node writes its slot when no command of its former instance can be alive (P4).
    Drain,
    /// A later view with the witness does not revive the register's grant for an older one (P4).
    GrantStaysEnded,
    /// A view without the witness ends the register's grant for older views (P4).
    GrantEnds,
    /// The register term is dropped only where V* is known to be established (P6).
    DropTermWhenKnown,
    /// The members' heartbeats are noted before the renewal is sent, not when it completes (P4).
    ProxyFromSending,
    /// No grant by proxy for members that the leader's own slot excludes (P4).
    ProxyExclusion,
    /// The former votes of a view remain until it is known to be established (P5).
    KeepFormerVotes,
    /// New votes follow only a view that is known to be established (P5).
    TableWhenKnown,
    /// The former votes count too when a view is chosen (P5).
    FormerVotes,
    /// Only a view that is installed refuses a node that is not in it (P3).
    RefuseByInstalled,
    /// A node that only a dead view excluded may return (P3).
    DeadViewExcludesNone,
    /// The reservation is defended only with a chance to form a view (P4).
    DefendWithVotes,
    /// The reservation is not defended against a coordinator that has this node's promise (P4).
    DefendOwn,
    /// The groups of a lost owner wait for `not_before` (P7).
    OwnerWait,
    /// Authority ends with the lease (P6).
    Lease,
    /// Views of two different forces never merge (P9).
    ForcesApart,
    /// A node that missed a forced quorum gives up the updates that the force has lost (P9).
    ForceReplaces,
    /// Votes change only when no lease outside the view can be alive (P5).
    OutsideWait,
    /// An evicted node stays out and has no votes (P5).
    Eviction,
    /// A view that only a share names is continued only from a log that belongs to it (P3,
    /// invariant 13).
    ShareHasNoLog,
    /// Learners count in no set of promises or accepts (P2, invariant 19).
    LearnersApart,
    /// The promise of a register counts only for views with that witness (P5).
    SameWitness,
    /// A data disk is opened after the keys of others are preempted (P7).
    Preempt,
    /// Only the success of a fencing agent proves a death (P7).
    FenceSucceeded,
    /// What another daemon runs for a resource has ended only where that is proven (P7).
    ProvenEnd,
    /// A later instance proves that the former one is silent only within one boot (P7).
    OneBoot,
    /// The vote of a possible copy does not replace its original without the witness (P7).
    CopyAsksWitness,
    /// What only one resource may have is given to one (P7).
    GiveOnce,
    /// No resource is started with what another one still uses (P7).
    StartOnce,
    /// A group stays failed only for as long as its reason lasts (invariant 31).
    Reconsider,
    /// A slot of a sealed witness counts only if a node has sealed it (P4).
    Seal,
    /// A witness over the network that may have forgotten something is not used (P4).
    WitnessMemory,
    /// Who comes back to such a witness gets nothing from it before all leases that it may have granted to others are
    /// over (P4).
    WitnessDoubt,
    /// Resources that can be held are frozen at lease end, not killed (P13, H1).
    Hold,
    /// A hold also suspends the gates of disks (P13, H1).
    HoldIsSilent,
    /// A hold is no proof of death (P13, H2).
    HoldProvesNothing,
    /// Only a valid lease thaws (P13, H3).
    ThawByLease,
    /// A hold ends before its node promises a forced ballot (P13, H5).
    ForceEndsHold,
    /// An excluded instance leaves its hold to the next one (P13, H6).
    Heir,
    /// An heir thaws only groups that no other node has owned meanwhile (P13, H6).
    Tenure,
    /// A member that is heard again before `Accept` is not excluded (P13, H7).
    Reprieve,
    /// The groups of a lost owner wait for their patience (P13, H10).
    Patience,
    /// Patience never shortens the wait for `not_before` (P13, H10).
    PatienceOnTop,
    /// A lost owner that is heard again gets time to join (P13, H10).
    TimeToJoin,
    /// A leader that was cut off itself waits longer for lost owners (P13, H11).
    Grace,
    /// A copy of a mirror is promoted without its peer only after the database calls the peer outdated (P12, M1).
    MirrorRecord,
    /// A primary that has lost its peer writes again only after the database calls the peer outdated (P12, M2).
    MirrorFreeze,
    /// A copy whose disk has failed is not promoted before it has met the other (P12, M2).
    MirrorLostDisk,
    /// A record of a mirror replaces only the one that it was made from (P12, M2).
    MirrorVersion,
    /// The only good copy has a generation of its own before it accepts a connection (P12, M3).
    MirrorGeneration,
    /// A copy gives up its changes only after a person has chosen the other (P12, M4).
    MirrorKeeps,
    /// An outdated copy is not promoted (P12, M5).
    MirrorWaits,
    /// At the end of a lease a frozen mirror is resumed only without its disk (P12, M6).
    MirrorDiskless,
    /// A copy that a person has given up forgets its generations if DRBD refuses it the chosen one (P12, M4).
    MirrorForgets,
    /// A copy whose node has crashed is not promoted before it has met the other (P12, M7).
    MirrorDoubt,
    /// A frozen primary gives up its volume instead of being demoted (P12, M7).
    MirrorAbandons,
    /// A primary accepts no second connection without its keeper (P12, M8).
    MirrorSeal,
    /// A standby that stops does not freeze the primary (P12, M9).
    MirrorWithdraws,
    /// A copy whose flush has failed is overwritten in full (P12, M7).
    MirrorFlushes,
    /// Such a copy forgets its generations only after it has seen the other up to date (P12, M7).
    MirrorMeetsFirst,
    /// A primary parts from a standby whose volume hangs (P12, M10).
    MirrorHangs,
    /// An older database calls no copy good (P12, M11).
    MirrorReset,
    /// A node leaves cleanly only when the rest can go on without it (P7).
    RestGoesOn,
    /// A group leaves a network fault only if it lasts, and for a node known to be better off (P7).
    Carrier,
    /// An instance that a view has excluded is in no later view (P3).
    StayOut,
    /// What is held is killed without a thaw (P13, H4).
    EndFrozen,
    /// An heir starts only when the hold is complete (P13, H6).
    HeirWaits,
    /// A loss while the leader was cut off too counts against no node (P13, H11).
    SharedLoss,
    /// The status names a group that no other node could take (P10.35).
    Exposure,
    /// A forecast includes the wait for the witness's lease (P10.35).
    ForecastWitness,
    /// A server always starts as a standby (P14, R1).
    ReplicaStandby,
    /// A promotion follows an own record (P14, R2).
    ReplicaRecord,
    /// Commits stop to wait only after an own record (P14, R3).
    ReplicaAlone,
    /// A standby is recorded as good only on proof (P14, R4).
    ReplicaProof,
    /// A copy that is not good is not promoted (P14, R5).
    ReplicaWaits,
    /// After a choice the other copies are cloned (P14, R5).
    ReplicaLineage,
    /// A copy is rebuilt only after an own record (P14, R6).
    ReplicaRebuild,
    /// A guest runs only after its node has replaced the record (P15, V1).
    GuestClaim,
    /// Only the memory that the record names is resumed (P15, V2).
    GuestReceipt,
    /// Memory is recorded as sent only if it is whole, and the source has ended (P15, V3).
    GuestSent,
    /// The source resumes only a guest that has run there (P15, V3).
    GuestOwn,
    /// A planned move waits for the guest (P15, V4).
    GuestWaits,
    /// Saved memory goes back only if the guest has not run since (P15, V5).
    GuestReturns,
    /// An image that was replaced under the running guest is never booted (P15, V6).
    GuestImages,
    /// Nothing is booted while the record announces a change of images (P15, V6).
    GuestSwitch,
    /// A grant has the length of the heartbeat that it acknowledges (P13, H8).
    ShortGrant,
    /// A voter remembers the grant that ends last, not the newest one (P13, H8).
    LongestGrant,
    /// A node that runs what cannot be held asks for a long lease (P13, H9).
    AsksLong,
    /// What cannot be held starts only once the lease rests on long grants (P13, H9).
    AwaitsLong,
    /// In the strict mode commits never stop to wait (P14, R9).
    ReplicaStrict,
    /// A former primary resumes as one only after an own record (P14, R10).
    ReplicaResume,
    /// A server that has restarted is promoted only after a comparison (P14, R11).
    ReplicaCompared,
    /// It waits for an absent copy that may be further on (P14, R11).
    ReplicaAwaits,
    /// A copy that has writes that the primary lacks is set aside (P14, R12).
    ReplicaSetAside,
    /// What cannot be held ends only its own group (P13, H14).
    GroupHold,
    /// A group whose long wait is recorded is given away that much later (P13, H15).
    LongWait,
    /// A long wait counts for the owner only once it is committed (P13, H15).
    LongWaitCommitted,
    /// An owner that is excluded while it is heard gets patience and time to join (P13, H10).
    LivingPatience,
    /// One stall of a node gives all groups patience (P13, H16).
    StallTeaches,
    /// Of sets with equal votes, the one that runs more stays (P3).
    BusierStays,
    /// Of two members, the one that runs more leads (P3).
    LeadFollows,
    /// An instance that must restart is not asked to join (P3).
    ExcludedNoJoiner,
    /// At a witness without reservations, the leader's first ballot after a loss is above its rivals' (P4).
    LeaderOutbids,
    /// A node promises nothing at the witness while a view without that node is defended there (P4).
    SlotDefence,
    /// A leader whose renewal meets a higher ballot begins a regroup (P4).
    Reclaims,
    /// A member that does not hear this node is lost, however well it is heard (P3).
    DeafIsLost,
    /// A leader that is cut off from its clients lets its rivals go first at the witness (P4).
    CutOffGoesLast,
    /// A holder of the witness that is cut off from its clients defends it slowly (P4).
    SlowDefence,
    /// A challenger that is cut off from its clients waits for a slow defence (P4).
    SlowChallenge,
    /// A holder whose defence brings it no lease releases the witness disk (P4).
    DefendsForLease,
    /// Of two nodes without a witness, the one that runs the groups has the vote (T1).
    VoteFollows,
    /// After a start, that vote suffices only if the other node cannot have taken over (T3).
    PairStart,
    /// The owner commits nothing alone while the other node may still fence it (T4).
    PairRace,
    /// The survivor takes over only if its agent has succeeded within the race (T4).
    PairInTime,
    /// The survivor lets a living owner fence first (T4).
    PairHeadStart,
    /// No node takes over while an address is defended (T5).
    PairChallenge,
    /// A node that hears of a take-over ends its groups (T5).
    PairYields,
    /// Updates that may be committed count for the choice of two nodes (T6).
    PairTail,
    /// The service silences the node in the place of a guard that hangs (H17).
    Deputy,
    /// A read is answered after a barrier has been committed (P8).
    ReadBarrier,
    /// An update that may have been applied is not refused (P8).
    InDoubt,
    /// The survivor's instance outlives its lease, whatever runs there (T7).
    PairStays,
    /// Dropping short grants does not move the end of a lease that is over (H9).
    EndStays,
    /// After a crash the copies of a mirror are compared, and repaired (M12).
    MirrorVerifies,
}

impl Rule {
    /// All of them, for the simulator's table of mutants.
    pub const EVERY: [Self; 133] = [
        Self::Mask,
        Self::MaskBeforePromise,
        Self::Drift,
        Self::DurablePromise,
        Self::DeadViewCounts,
        Self::RestartedVoter,
        Self::ReadBack,
        Self::RenewalFromSending,
        Self::CarrySlot,
        Self::Drain,
        Self::GrantStaysEnded,
        Self::GrantEnds,
        Self::DropTermWhenKnown,
        Self::ProxyFromSending,
        Self::ProxyExclusion,
        Self::KeepFormerVotes,
        Self::TableWhenKnown,
        Self::FormerVotes,
        Self::RefuseByInstalled,
        Self::DeadViewExcludesNone,
        Self::DefendWithVotes,
        Self::DefendOwn,
        Self::OwnerWait,
        Self::Lease,
        Self::ForcesApart,
        Self::ForceReplaces,
        Self::OutsideWait,
        Self::Eviction,
        Self::ShareHasNoLog,
        Self::LearnersApart,
        Self::SameWitness,
        Self::Preempt,
        Self::FenceSucceeded,
        Self::ProvenEnd,
        Self::OneBoot,
        Self::CopyAsksWitness,
        Self::GiveOnce,
        Self::StartOnce,
        Self::Reconsider,
        Self::Seal,
        Self::WitnessMemory,
        Self::WitnessDoubt,
        Self::Hold,
        Self::HoldIsSilent,
        Self::HoldProvesNothing,
        Self::ThawByLease,
        Self::ForceEndsHold,
        Self::Heir,
        Self::Tenure,
        Self::Reprieve,
        Self::Patience,
        Self::PatienceOnTop,
        Self::TimeToJoin,
        Self::Grace,
        Self::MirrorRecord,
        Self::MirrorFreeze,
        Self::MirrorLostDisk,
        Self::MirrorVersion,
        Self::MirrorGeneration,
        Self::MirrorKeeps,
        Self::MirrorWaits,
        Self::MirrorDiskless,
        Self::MirrorForgets,
        Self::MirrorDoubt,
        Self::MirrorAbandons,
        Self::MirrorSeal,
        Self::MirrorWithdraws,
        Self::MirrorFlushes,
        Self::MirrorMeetsFirst,
        Self::MirrorHangs,
        Self::MirrorReset,
        Self::RestGoesOn,
        Self::Carrier,
        Self::StayOut,
        Self::EndFrozen,
        Self::HeirWaits,
        Self::SharedLoss,
        Self::Exposure,
        Self::ForecastWitness,
        Self::ReplicaStandby,
        Self::ReplicaRecord,
        Self::ReplicaAlone,
        Self::ReplicaProof,
        Self::ReplicaWaits,
        Self::ReplicaLineage,
        Self::ReplicaRebuild,
        Self::GuestClaim,
        Self::GuestReceipt,
        Self::GuestSent,
        Self::GuestOwn,
        Self::GuestWaits,
        Self::GuestReturns,
        Self::GuestImages,
        Self::GuestSwitch,
        Self::ShortGrant,
        Self::LongestGrant,
        Self::AsksLong,
        Self::AwaitsLong,
        Self::ReplicaStrict,
        Self::ReplicaResume,
        Self::ReplicaCompared,
        Self::ReplicaAwaits,
        Self::ReplicaSetAside,
        Self::GroupHold,
        Self::LongWait,
        Self::LongWaitCommitted,
        Self::LivingPatience,
        Self::StallTeaches,
        Self::BusierStays,
        Self::LeadFollows,
        Self::ExcludedNoJoiner,
        Self::LeaderOutbids,
        Self::SlotDefence,
        Self::Reclaims,
        Self::DeafIsLost,
        Self::CutOffGoesLast,
        Self::SlowDefence,
        Self::SlowChallenge,
        Self::DefendsForLease,
        Self::VoteFollows,
        Self::PairStart,
        Self::PairRace,
        Self::PairInTime,
        Self::PairHeadStart,
        Self::PairChallenge,
        Self::PairYields,
        Self::PairTail,
        Self::Deputy,
        Self::ReadBarrier,
        Self::InDoubt,
        Self::PairStays,
        Self::EndStays,
        Self::MirrorVerifies,
    ];
}

/// The rules in force: all, but for those switched off.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    off: BTreeSet<Rule>,
}

impl Rules {
    /// Every rule holds.
    pub const ALL: Self = Self { off: BTreeSet::new() };

    /// All rules but these. For the simulator only.
    #[must_use]
    pub fn without(off: impl IntoIterator<Item = Rule>) -> Self {
        Self { off: off.into_iter().collect() }
    }

    /// Whether the rule is in force: always, but for the simulator.
    #[must_use]
    pub fn holds(&self, rule: Rule) -> bool {
        !self.off.contains(&rule)
    }
}
