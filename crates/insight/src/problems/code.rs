//! The kinds of problems. Codes and the forms of their ids are stable; `docs/problems.md` explains each.

use serde::{Deserialize, Serialize};

/// Each row has the form of the id, and the commands that help. Words in capitals stand for objects.
macro_rules! codes {
    ($($code:ident $form:literal $commands:expr;)*) => {
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Code { $($code),* }

        impl Code {
            pub const ALL: &[Self] = &[$(Self::$code),*];

            const fn row(self) -> (&'static str, &'static [&'static str]) {
                match self { $(Self::$code => ($form, &$commands)),* }
            }
        }
    };
}

codes! {
    NoCluster "no-cluster/NODE" [];
    NoQuorum "no-quorum/NODE" ["quorum explain"];
    NoService "no-service/NODE" [];
    Regrouping "regrouping/NODE" [];
    NoWitness "no-witness" ["node token"];
    QuorumFragile "quorum-fragile/NODE" ["quorum explain"];
    WitnessDown "witness-down" ["quorum explain"];
    WitnessUnreachable "witness-unreachable/NODE" ["events --node NODE"];
    WitnessSlow "witness-slow" ["quorum explain"];
    WitnessFull "witness-full" [];
    WitnessOnNode "witness-on-node/NODE" [];
    WitnessRefuses "witness-refuses/NODE" [];
    DiskRefuses "disk-refuses/DISK/NODE" ["disk show DISK"];
    UpdateStuck "update-stuck/NODE" [];
    UpgradePending "upgrade-pending" ["cluster upgrade"];
    RecordUnreadable "record-unreadable/KEY/VALUE" ["database get KEY"];
    NodeDown "node-down/NODE" ["why node NODE"];
    NodeSilent "node-silent/NODE" [];
    NodeJoining "node-joining/NODE" [];
    NodePaused "node-paused/NODE" ["node resume NODE"];
    NodeAvoided "node-avoided/NODE" ["node resume NODE"];
    NodeCopied "node-copied/NODE" [];
    NodeFull "node-full/NODE" [];
    DirectoryFull "directory-full/NODE/PATH" [];
    NodeStalled "node-stalled/NODE" [];
    ProgramSilent "program-silent/NODE/PROGRAM" [];
    WatchdogFailed "watchdog-failed/NODE" [];
    PathBroken "path-broken/NETWORK/NODE/PEER" ["network status"];
    ClusterMaintenance "cluster-maintenance" ["cluster set --maintenance no"];
    NodeMaintenance "node-maintenance/NODE" ["node set NODE --maintenance no"];
    GroupMaintenance "group-maintenance/GROUP" ["group set GROUP --maintenance no"];
    ResourceMaintenance "resource-maintenance/GROUP/RESOURCE" ["resource set RESOURCE --maintenance no"];
    GroupDown "group-down/GROUP" ["why group GROUP"];
    CannotFailOver "cannot-fail-over/GROUP/NODE" ["what-if node-fails NODE"];
    NeedsProof "needs-proof/GROUP" [];
    Draining "draining/NODE/OBJECT" [];
    NoPossibleOwner "no-possible-owner/GROUP" [];
    GroupMisplaced "group-misplaced/GROUP" ["group move GROUP"];
    LacksDisk "lacks-disk/GROUP/NODE/DISK" ["disk list --local"];
    LacksEquipment "lacks-equipment/GROUP/NODE/THING" [];
    LacksNetwork "lacks-network/GROUP/NODE/NETWORK" ["network status"];
    NodeLacks "node-lacks/GROUP/NODE/THING" ["role check GROUP"];
    NodeDiffers "node-differs/GROUP/NODE/THING" ["role check GROUP"];
    TestFails "test-fails/GROUP/NODE/THING" ["role check GROUP"];
    DataStays "data-stays/GROUP/NODE/THING" ["role check GROUP"];
    PortClosed "port-closed/GROUP/NODE/THING" ["role check GROUP"];
    Unreachable "unreachable/GROUP/NODE/THING" ["role check GROUP"];
    PartlyRehearsed "partly-rehearsed/GROUP/NODE/THING" ["role check GROUP"];
    FilesStale "files-stale/GROUP/NODE/THING" ["files list GROUP", "files sync GROUP"];
    FilesConflict "files-conflict/GROUP/NODE/THING" ["files list GROUP"];
    FilesUndone "files-undone/GROUP/NODE" ["files list GROUP"];
    DrillFailed "drill-failed/GROUP/NODE/THING" ["why group GROUP"];
    DoorOpen "door-open/GROUP/NODE/THING" ["role check GROUP"];
    Unrehearsed "unrehearsed/GROUP/NODE" ["role check GROUP"];
    StartFailed "start-failed/GROUP/NODE" ["log"];
    WrongSubnet "wrong-subnet/GROUP/RESOURCE" [];
    ResourceFailed "resource-failed/GROUP/RESOURCE" ["why resource RESOURCE"];
    ResourceUnstable "resource-unstable/GROUP/RESOURCE" ["why group GROUP", "resource output RESOURCE"];
    CheckFailing "check-failing/GROUP/RESOURCE" [];
    ChangePending "change-pending/GROUP/RESOURCE" ["resource restart RESOURCE"];
    ProgramReplaced "program-replaced/GROUP/RESOURCE" ["resource restart RESOURCE"];
    FileSystemFull "file-system-full/GROUP/RESOURCE" [];
    ResourceImpaired "resource-impaired/GROUP/RESOURCE" [];
    ResourceStopped "resource-stopped/GROUP/RESOURCE" ["resource restart RESOURCE", "resource online RESOURCE"];
    InstanceDown "instance-down/GROUP/NODE" ["why group GROUP"];
    StandbyLags "standby-lags/GROUP/NODE" ["why group GROUP"];
    StandbyUnready "standby-unready/GROUP/NODE" [];
    CopySetAside "copy-set-aside/GROUP/NODE" [];
    CommitsWait "commits-wait/GROUP" ["why group GROUP"];
    SingleCopy "single-copy/GROUP" ["why group GROUP"];
    GuestUnfit "guest-unfit/GROUP/NODE" [];
    GuestUnprotected "guest-unprotected/GROUP" [];
    GuestStuck "guest-stuck/GROUP" [];
    ServerDown "server-down/GROUP/RESOURCE/SERVER" [];
    NoServer "no-server/GROUP/RESOURCE" ["resource status RESOURCE"];
    MirrorDegraded "mirror-degraded/DISK" ["disk show DISK"];
    MirrorUnavailable "mirror-unavailable/DISK" ["disk show DISK"];
    MirrorDiverged "mirror-diverged/DISK" ["disk show DISK"];
    MirrorCopy "mirror-copy/DISK/NODE" [];
    MirrorDamaged "mirror-damaged/DISK" [];
    Stray "stray/RESOURCE/NODE/OBJECT" [];
    StartsAtBoot "starts-at-boot/RESOURCE/NODE/OBJECT" [];
    Unguarded "unguarded/RESOURCE/NODE/OBJECT" [];
    JobRunning "job-running/JOB" ["job show JOB"];
    JobStalled "job-stalled/JOB" ["job show JOB"];
    JobFailed "job-failed/JOB" ["job show JOB"];
    Muted "muted/PROBLEM" [];
    ReceiverFailing "receiver-failing/RECEIVER" ["notify test RECEIVER"];
    ApiDown "api-down/NODE" ["api enable"];
    ApiBlocked "api-blocked/NODE" [];
    CertificateExpires "certificate-expires" ["api enable"];
    CertificateNames "certificate-names" ["api enable"];
    TokenExpires "token-expires/TOKEN" ["access revoke TOKEN"];
}

impl Code {
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().0.split('/').next().unwrap_or_default()
    }

    /// Of an id, or of its first parts. None: no code of this release.
    #[must_use]
    pub fn of_id(id: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| id.split('/').next() == Some(code.name()))
    }

    /// The kinds of objects that such a problem is about, in capitals.
    pub fn objects(self) -> impl Iterator<Item = &'static str> {
        self.row().0.split('/').skip(1)
    }

    pub(super) const fn commands(self) -> &'static [&'static str] {
        self.row().1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_every_code_as_json_has_it() {
        let manual = include_str!("../../../../docs/problems.md");
        for code in Code::ALL {
            assert!(manual.contains(&format!("\n| `{}` |", code.row().0)), "{code:?}");
            assert_eq!(serde_json::to_value(code).unwrap(), code.name());
        }
    }
}
