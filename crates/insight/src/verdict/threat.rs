//! What each problem means for a change of owner. A problem that is not listed here casts doubt.

use wolfpack_admin::api::GroupStatus;
use wolfpack_admin::programs::{FILES, REHEARSAL};
use wolfpack_admin::verdict::Grade;
use wolfpack_types::event::Severity;

use crate::problems::{Code, Problem};

/// Why the quorum would end, the most exact cause first.
pub(super) const TO_QUORUM: &[Code] = &[
    Code::WitnessOnNode,
    Code::NoWitness,
    Code::NodeDown,
    Code::NodeJoining,
    Code::WitnessDown,
    Code::WitnessUnreachable,
    Code::QuorumFragile,
];

/// Why no node can take a group, the most exact cause first.
pub(super) const TO_PLACEMENT: &[Code] = &[
    Code::GroupMaintenance,
    Code::ClusterMaintenance,
    Code::NeedsProof,
    Code::NoPossibleOwner,
    Code::CannotFailOver,
    Code::NodeDown,
    Code::NodePaused,
    Code::NodeMaintenance,
    Code::NodeJoining,
    Code::SingleCopy,
    Code::InstanceDown,
    Code::ResourceStopped,
    Code::MirrorUnavailable,
    Code::MirrorDiverged,
    Code::MirrorDegraded,
    Code::GroupDown,
    Code::DataStays,
];

pub(super) const MAINTENANCE: &[Code] =
    &[Code::GroupMaintenance, Code::ClusterMaintenance, Code::NodeMaintenance];

/// The core sends a group to a node with this problem only if it has no other one.
pub(super) fn is_avoided(problem: &Problem) -> bool {
    problem.bars && !matches!(problem.code, Code::DirectoryFull | Code::NodeStalled)
        || matches!(
            problem.code,
            Code::InstanceDown | Code::LacksNetwork | Code::NodeMaintenance | Code::NodeAvoided
        )
}

/// The best verdict that a problem permits, if it concerns the group's way to one of the takers.
pub(super) fn of(
    problem: &Problem,
    g: &GroupStatus,
    takers: &[&String],
    is_failure: bool,
) -> Option<Grade> {
    let on_taker = problem.node().is_none_or(|node| takers.contains(&node));
    let on_owner = problem.node() == g.owner.as_ref();
    let is_evidence_of_owner = match problem.code {
        // Only a note, because it was configured so; but writes would wait after a failure.
        Code::StandbyUnready if is_failure => false,
        _ if problem.severity == Severity::Info => return None,
        // Who is a member, and whether the votes suffice, is judged before.
        code if TO_QUORUM.contains(&code) || MAINTENANCE.contains(&code) => return None,
        Code::Regrouping
        | Code::UpgradePending
        | Code::NodePaused
        | Code::NodeAvoided
        | Code::PathBroken
        | Code::GroupMisplaced
        | Code::Unrehearsed
        | Code::DoorOpen
        | Code::FilesUndone
        | Code::CopySetAside
        | Code::ServerDown
        | Code::ReceiverFailing
        | Code::ApiDown
        | Code::ApiBlocked
        | Code::CertificateExpires
        | Code::CertificateNames
        | Code::TokenExpires => return None,
        Code::NeedsProof | Code::WitnessSlow | Code::WitnessFull | Code::WitnessRefuses
            if !is_failure =>
        {
            return None;
        }
        Code::CannotFailOver => return on_owner.then_some(Grade::WouldFail),
        Code::DataStays if problem.bars => return on_owner.then_some(Grade::WouldFail),
        Code::WitnessRefuses | Code::DiskRefuses | Code::SingleCopy | Code::InstanceDown => {
            return on_taker.then_some(Grade::WouldFail);
        }
        Code::ProgramSilent => {
            let program = problem.about.get("program")?;
            [REHEARSAL.name, FILES.name].into_iter().find(|name| name == program)?;
            true
        }
        Code::MirrorCopy => true,
        // A finding of the rehearsal: the owner is the model for the other nodes.
        code => code.objects().eq(["GROUP", "NODE", "THING"]) && code != Code::LacksEquipment,
    };
    if on_taker && problem.bars {
        return Some(Grade::WouldFail);
    }
    (on_taker || on_owner && is_evidence_of_owner).then_some(Grade::Doubtful)
}
