//! The table of mutants: each rule of the protocol that can be taken away, and where the checks find
//! that it is missing. A check that cannot fail proves nothing.

use std::ops::Range;

use wolfpack_types::{Rule, Rules};

use crate::invariants::Violation;
use crate::{guest, many, mirror, replica, scenes};

/// Where a missing rule is found.
#[derive(Clone, Debug)]
pub enum Found {
    /// In random runs; within these seeds.
    Seeds(Range<u64>),
    /// In the last phase of this seed, after its faults have ended.
    Recovery(u64),
    /// In random runs of mirrored disks; within these seeds.
    MirrorSeeds(Range<u64>),
    /// In random runs of replicated servers.
    Replicas,
    /// In random runs of a virtual machine.
    Guests,
    /// In a directed scene.
    Scene(&'static str),
    /// Nowhere here, and why; another test looks at it.
    NotHere(&'static str),
}

impl std::fmt::Display for Found {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Recovery(seed) => write!(f, "seed {seed}"),
            Self::Seeds(seeds) => write!(f, "a seed from {} to {}", seeds.start, seeds.end - 1),
            Self::MirrorSeeds(seeds) => {
                write!(f, "`--mirror`, a seed from {} to {}", seeds.start, seeds.end - 1)
            }
            Self::Replicas => f.write_str("random runs of replicated servers"),
            Self::Guests => f.write_str("random runs of a guest"),
            Self::Scene(name) => write!(f, "scene `{name}`"),
            Self::NotHere(why) => write!(f, "not here: {why}"),
        }
    }
}

/// A wrong rule in place of a right one.
#[derive(Clone, Debug)]
pub struct Mutant {
    /// Its name on the command line and in the documents: what goes wrong.
    pub name: &'static str,
    /// The rule that it breaks.
    pub without: Rule,
    pub found: Found,
}

/// All of them, one for each rule.
#[must_use]
pub fn table() -> Vec<Mutant> {
    let mutants = [
        ("NoMask", Rule::Mask, Found::Seeds(0..5)),
        ("MaskAsync", Rule::MaskBeforePromise, Found::Seeds(0..40)),
        ("NoDrift", Rule::Drift, Found::Seeds(0..80)),
        ("PromiseFirst", Rule::DurablePromise, Found::Seeds(0..5)),
        ("DiscardDead", Rule::DeadViewCounts, Found::Seeds(20..300)),
        ("NoReadBack", Rule::ReadBack, Found::Seeds(50..300)),
        ("RenewDone", Rule::RenewalFromSending, Found::Seeds(60..400)),
        ("NoCarrySlot", Rule::CarrySlot, Found::Seeds(0..20)),
        ("NoDrain", Rule::Drain, Found::Seeds(90..400)),
        ("NoPreempt", Rule::Preempt, Found::Seeds(20..300)),
        ("FenceFailed", Rule::FenceSucceeded, Found::Scene("fenced")),
        ("NoProof", Rule::ProvenEnd, Found::Scene("container")),
        ("GiveTwice", Rule::GiveOnce, Found::Scene("same-disk")),
        ("StartTwice", Rule::StartOnce, Found::Scene("former-disk")),
        ("StaysFailed", Rule::Reconsider, Found::Scene("absent-array")),
        ("NoSeal", Rule::Seal, Found::Scene("forged-slot")),
        ("WitnessForgets", Rule::WitnessMemory, Found::Scene("witness-set-back")),
        ("NoDoubt", Rule::WitnessDoubt, Found::Scene("witness-doubted")),
        ("LeaveAtOnce", Rule::RestGoesOn, Found::Scene("rolling-restart")),
        ("MoveAtOnce", Rule::Carrier, Found::Scene("switch-restart")),
        ("GuardAlone", Rule::Deputy, Found::Scene("hung-guard")),
        ("ReadsOwnCopy", Rule::ReadBarrier, Found::Scene("read-when-cut-off")),
        ("LateIsRefused", Rule::InDoubt, Found::Scene("write-when-deaf")),
        ("NoOwnerWait", Rule::OwnerWait, Found::Seeds(0..30)),
        ("NoLease", Rule::Lease, Found::Seeds(0..20)),
        ("NoRestartRule", Rule::RestartedVoter, Found::Scene("restarted-voter")),
        ("ProxyDone", Rule::ProxyFromSending, Found::Scene("proxy-at-completion")),
        ("DefendAlways", Rule::DefendWithVotes, Found::Scene("ineligible-defender")),
        ("DefendForeign", Rule::DefendOwn, Found::Scene("hand-over")),
        ("KeepDead", Rule::DeadViewExcludesNone, Found::Scene("dead-view")),
        ("PrevDrop", Rule::KeepFormerVotes, Found::Scene("former-votes")),
        (
            "TableUnknown",
            Rule::TableWhenKnown,
            Found::NotHere(
                "a table is asked for by the leader of the installed view alone, who has accepted \
                 each of its own earlier ones and finishes that first; what others ask meanwhile has \
                 the same votes",
            ),
        ),
        ("NoPrev", Rule::FormerVotes, Found::Scene("former-promisers")),
        ("RegisterText", Rule::GrantStaysEnded, Found::Scene("register-grant-revived")),
        ("RegisterStale", Rule::GrantEnds, Found::Scene("register-grant-stale")),
        ("SkipAny", Rule::DropTermWhenKnown, Found::Scene("unknown-view")),
        ("ForceMerge", Rule::ForcesApart, Found::Scene("forced-twice")),
        ("ForceKeepsLost", Rule::ForceReplaces, Found::Recovery(18_014_399_279_490_748)),
        ("NoOutsideWait", Rule::OutsideWait, Found::Scene("change-before-the-wait")),
        ("EvictedReturns", Rule::Eviction, Found::Scene("evicted-node")),
        ("ShareDecides", Rule::ShareHasNoLog, Found::Seeds(0..40)),
        ("LearnerCounts", Rule::LearnersApart, Found::Seeds(60..200)),
        ("AnyWitness", Rule::SameWitness, Found::Scene("former-witness")),
        (
            "ProxySelf",
            Rule::ProxyExclusion,
            Found::NotHere(
                "this core does not renew while it prepares, so its own slot excludes a member only \
                 under a ballot whose bound comes later",
            ),
        ),
        (
            "RefusalText",
            Rule::RefuseByInstalled,
            Found::NotHere(
                "the voter that refuses indefinitely coordinates a view itself when its turn comes",
            ),
        ),
    ];
    let all = mutants
        .into_iter()
        .chain(OF_HOLDS)
        .chain(OF_LENGTHS)
        .chain(OF_SPLITS)
        .chain(OF_COPIES)
        .chain(OF_PAIRS)
        .chain(OF_STATUS)
        .chain(OF_MIRRORS)
        .chain(OF_REPLICAS)
        .chain(OF_GUESTS);
    all.map(|(name, without, found)| Mutant { name, without, found }).collect()
}

const OF_HOLDS: [(&str, Rule, Found); 16] = [
    ("NoHold", Rule::Hold, Found::Scene("all-networks-away")),
    ("GateStaysOpen", Rule::HoldIsSilent, Found::Scene("held-and-replaced")),
    ("HoldIsProof", Rule::HoldProvesNothing, Found::Scene("held-then-thawed")),
    ("ThawUnleased", Rule::ThawByLease, Found::Scene("held-and-replaced")),
    ("Readmit", Rule::StayOut, Found::Scene("held-and-replaced")),
    ("ThawToStop", Rule::EndFrozen, Found::Scene("held-and-replaced")),
    ("ForceKeepsHold", Rule::ForceEndsHold, Found::Scene("forced-while-held")),
    ("NoHeir", Rule::Heir, Found::Scene("only-owner-away")),
    ("HeirByNode", Rule::Tenure, Found::Scene("there-and-back")),
    ("HeirEarly", Rule::HeirWaits, Found::Scene("slow-guard")),
    ("NoReprieve", Rule::Reprieve, Found::Scene("witness-back-first")),
    ("NoPatience", Rule::Patience, Found::Scene("patient-group")),
    ("PatienceForBound", Rule::PatienceOnTop, Found::Scene("held-and-replaced")),
    ("NoTimeToJoin", Rule::TimeToJoin, Found::Scene("heard-in-time")),
    ("NoGrace", Rule::Grace, Found::Scene("late-port")),
    ("BlamesNode", Rule::SharedLoss, Found::Scene("last-port-three-times")),
];

const OF_LENGTHS: [(&str, Rule, Found); 15] = [
    ("ShortCountsLong", Rule::ShortGrant, Found::Scene("short-and-cut-off")),
    ("NewestGrant", Rule::LongestGrant, Found::Scene("long-then-short")),
    ("AlwaysShort", Rule::AsksLong, Found::Scene("cannot-be-held")),
    ("StartsUnderShort", Rule::AwaitsLong, Found::Scene("cannot-be-held")),
    ("OneEndsAll", Rule::GroupHold, Found::Scene("mixed-blip")),
    ("NoLongWait", Rule::LongWait, Found::Scene("mixed-cut-off")),
    ("UnrecordedWait", Rule::LongWaitCommitted, Found::Scene("mixed-cut-off")),
    ("HeardIsLost", Rule::LivingPatience, Found::Scene("slow-owner")),
    ("StallsForgotten", Rule::StallTeaches, Found::Scene("one-stall-teaches")),
    ("LeaderStays", Rule::BusierStays, Found::Scene("one-link")),
    ("IdleLeader", Rule::LeadFollows, Found::Scene("standby-dies")),
    ("ExcludedJoins", Rule::ExcludedNoJoiner, Found::Scene("standby-returns")),
    ("EqualBallots", Rule::LeaderOutbids, Found::Scene("lasting-split")),
    ("NoDefence", Rule::SlotDefence, Found::Scene("lasting-split")),
    ("NoReclaim", Rule::Reclaims, Found::Scene("late-ballot")),
];

const OF_SPLITS: [(&str, Rule, Found); 5] = [
    ("HeardIsEnough", Rule::DeafIsLost, Found::Scene("one-way-of-two")),
    ("UnpluggedGoesFirst", Rule::CutOffGoesLast, Found::Scene("unplugged")),
    ("UnpluggedDefends", Rule::SlowDefence, Found::Scene("unplugged")),
    ("UnpluggedTakes", Rule::SlowChallenge, Found::Scene("unplugged")),
    ("DefendsWithoutLease", Rule::DefendsForLease, Found::Scene("unacknowledged")),
];

const OF_PAIRS: [(&str, Rule, Found); 10] = [
    ("VoteStays", Rule::VoteFollows, Found::Scene("pair-idle-node")),
    ("BootsAlone", Rule::PairStart, Found::Scene("pair-confirmed")),
    ("CommitsDuringRace", Rule::PairRace, Found::Scene("pair-one-agent")),
    ("LateFenceCounts", Rule::PairInTime, Found::Scene("pair-late-agent")),
    ("NoHeadStart", Rule::PairHeadStart, Found::Scene("pair-shoot-out")),
    ("NoChallenge", Rule::PairChallenge, Found::Scene("pair-firewall")),
    ("NeverYields", Rule::PairYields, Found::Scene("pair-split")),
    ("TailIgnored", Rule::PairTail, Found::Scene("pair-changed-choice")),
    ("SurvivorExits", Rule::PairStays, Found::Scene("pair-busy-survivor")),
    ("EndJumpsBack", Rule::EndStays, Found::Scene("pair-longer-lease")),
];

const OF_COPIES: [(&str, Rule, Found); 2] = [
    ("CopyIsProof", Rule::OneBoot, Found::Scene("copy-boots")),
    ("CopyVotes", Rule::CopyAsksWitness, Found::Scene("copy-boots-of-two")),
];

const OF_STATUS: [(&str, Rule, Found); 2] = [
    ("HidesExposure", Rule::Exposure, Found::Scene("all-is-well")),
    ("ForecastsShort", Rule::ForecastWitness, Found::Scene("all-is-well")),
];

const OF_MIRRORS: [(&str, Rule, Found); 18] = [
    ("PromoteUnrecorded", Rule::MirrorRecord, Found::MirrorSeeds(0..500)),
    ("ThawUnrecorded", Rule::MirrorFreeze, Found::MirrorSeeds(0..500)),
    ("LostDiskServes", Rule::MirrorLostDisk, Found::MirrorSeeds(0..500)),
    ("LateRecord", Rule::MirrorVersion, Found::MirrorSeeds(0..1000)),
    ("NoGeneration", Rule::MirrorGeneration, Found::MirrorSeeds(0..2000)),
    ("DiscardUnasked", Rule::MirrorKeeps, Found::MirrorSeeds(0..500)),
    ("OutdatedServes", Rule::MirrorWaits, Found::MirrorSeeds(0..500)),
    ("ResumeEarly", Rule::MirrorDiskless, Found::MirrorSeeds(0..500)),
    ("CrashedServes", Rule::MirrorDoubt, Found::MirrorSeeds(0..500)),
    ("FrozenDemoted", Rule::MirrorAbandons, Found::MirrorSeeds(25_000..26_500)),
    ("MeetsFrozen", Rule::MirrorSeal, Found::MirrorSeeds(13_000..14_000)),
    ("StopFreezes", Rule::MirrorWithdraws, Found::MirrorSeeds(0..500)),
    ("FailedFlushIgnored", Rule::MirrorFlushes, Found::MirrorSeeds(0..500)),
    ("ForgetsLastWrites", Rule::MirrorMeetsFirst, Found::MirrorSeeds(900_014_346..900_014_347)),
    ("WaitsForHungStandby", Rule::MirrorHangs, Found::MirrorSeeds(0..2000)),
    ("OldRecordBelieved", Rule::MirrorReset, Found::MirrorSeeds(0..2000)),
    ("NeverCompared", Rule::MirrorVerifies, Found::MirrorSeeds(0..3000)),
    ("StaysUnrelated", Rule::MirrorForgets, Found::MirrorSeeds(0..500)),
];

const OF_REPLICAS: [(&str, Rule, Found); 12] = [
    ("RestartsAsPrimary", Rule::ReplicaStandby, Found::Replicas),
    ("PromotedUnrecorded", Rule::ReplicaRecord, Found::Replicas),
    ("AloneUnrecorded", Rule::ReplicaAlone, Found::Replicas),
    ("GoodUnproven", Rule::ReplicaProof, Found::Replicas),
    ("OutdatedPromoted", Rule::ReplicaWaits, Found::Replicas),
    ("FollowsAfterChoice", Rule::ReplicaLineage, Found::Replicas),
    ("RebuiltUnrecorded", Rule::ReplicaRebuild, Found::Replicas),
    ("StrictGoesAlone", Rule::ReplicaStrict, Found::Replicas),
    ("ResumedUnrecorded", Rule::ReplicaResume, Found::Replicas),
    ("RestartedUncompared", Rule::ReplicaCompared, Found::Replicas),
    ("AbsentCopyIgnored", Rule::ReplicaAwaits, Found::Replicas),
    ("SurplusOverwritten", Rule::ReplicaSetAside, Found::Replicas),
];

const OF_GUESTS: [(&str, Rule, Found); 8] = [
    ("RunsUnclaimed", Rule::GuestClaim, Found::Guests),
    ("AnyMemoryResumed", Rule::GuestReceipt, Found::Guests),
    ("SentUnfinished", Rule::GuestSent, Found::Guests),
    ("SourceResumesReceiver", Rule::GuestOwn, Found::Guests),
    ("MoveDoesNotWait", Rule::GuestWaits, Found::Guests),
    ("ReturnsAnyMemory", Rule::GuestReturns, Found::Guests),
    ("BootsDefinedImage", Rule::GuestImages, Found::Guests),
    ("BootsDuringSwitch", Rule::GuestSwitch, Found::Guests),
];

/// The table in Markdown.
#[must_use]
pub fn markdown() -> String {
    let rows = table().into_iter().map(|m| format!("| `{}` | {} |\n", m.name, m.found));
    "| rule taken away | found by |\n|---|---|\n".to_owned() + &rows.collect::<String>()
}

/// Looks for the violation that a mutant leads to.
#[must_use]
pub fn hunt(mutant: &Mutant) -> Option<Violation> {
    let rules = Rules::without([mutant.without]);
    match &mutant.found {
        Found::Seeds(seeds) => many::first_violation(seeds.clone(), &rules).map(|(_, v)| v),
        Found::MirrorSeeds(seeds) => {
            seeds.clone().find_map(|seed| mirror::run(seed, &rules, false).violation)
        }
        Found::Recovery(seed) => crate::run::run(*seed, &rules, false).violation,
        Found::Replicas => (0..5000).find_map(|seed| {
            replica::Kind::ALL
                .into_iter()
                .find_map(|kind| replica::run(seed, kind, &rules, None).err())
        }),
        Found::Guests => (0..2000).find_map(|seed| guest::run(seed, &rules).err()),
        Found::Scene(name) => scenes::Scene::named(name)?.play(&rules, false).violation,
        Found::NotHere(_) => None,
    }
}
