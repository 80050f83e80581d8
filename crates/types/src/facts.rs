//! The table of facts: the values in the tree by which the cluster decides, or which `status` reports.
//!
//! The rows of groups, resources and nodes are a released format and cannot gain fields, so whatever else the
//! cluster must remember is a value in the tree. A [`Fact`] gives such a value its place and its type once,
//! for its writer and for all readers. A value of another type reads as absent.
//!
//! Names and types are stored, and therefore never change. Documents that belong to one program, such as a job
//! or the plan of a mirror, are [records](crate::record) instead.

use std::borrow::Cow;
use std::marker::PhantomData;

use crate::pair::OwnerLoss;
use crate::policy::{self, POLICIES_KEY};
use crate::tree::{Transaction, TreeOp, TreeValue};
use crate::update::Update;
use crate::{GroupId, Incarnation, NodeId, ResourceId, Seq};

// Of the cluster.

pub const FUNCTIONAL_LEVEL: Fact<(), u32> = Fact::new("Cluster", "FunctionalLevel");
/// What the survivor of two nodes without a witness does.
pub const OWNER_LOSS: Fact<(), OwnerLoss> = Fact::new("Cluster", "OwnerLoss");
/// In milliseconds, for the groups that have none of their own.
pub const DEFAULT_PATIENCE: Fact<(), u32> = Fact::new(POLICIES_KEY, policy::PATIENCE);

// Of a group.

/// In milliseconds.
pub const GROUP_PATIENCE: Fact<GroupId, u32> = Fact::new(POLICIES_KEY, policy::PATIENCE);
pub const FAILBACK_LIMIT: Fact<GroupId, u32> = Fact::new(POLICIES_KEY, policy::FAILBACK_LIMIT);
/// The ownership during which the group is given away only when a long lease would be over (H15).
pub const LONG_WAIT: Fact<GroupId, Seq> = Fact::new(POLICIES_KEY, "LongWait");
/// The identities of the resources that their monitor has found it cannot hold.
pub const NOT_HELD: Fact<GroupId, Vec<String>> = Fact::new(POLICIES_KEY, "NotHeld");
/// Seconds that the last start of its slowest resource took, or 0 if it was quick.
pub const SLOW_START: Fact<GroupId, u64> = Fact::new(POLICIES_KEY, "SlowStart");

// Of a resource.

/// A person or a tool has stopped the resource outside the cluster, and it has not served since.
pub const LASTING_STOP: Fact<ResourceId, Stop> = Fact::by_name("ClusterStops");

// Of a node's losses, and of what proves them.

/// The numbers of the nodes for which it has a fencing agent.
pub const FENCES: Fact<NodeId, Vec<String>> = Fact::by_name("Fencing");
/// Its newest incarnation whose watchdog works.
pub const WATCHDOG: Fact<NodeId, Incarnation> = Fact::by_name("Watchdogs");
/// An incarnation that had a successor within its boot.
pub const SILENCED: Fact<NodeId, Incarnation> = Fact::by_name("Silenced");
/// Its last incarnation whose loss is not its fault: the leader was cut off too, or a drill has silenced it.
pub const SHARED_LOSS: Fact<NodeId, Incarnation> = Fact::by_name("SharedLosses");
/// The silences from which it has returned.
pub const FALSE_ALARMS: Fact<NodeId, Vec<Alarm>> = Fact::by_name("FalseAlarms");
/// Those during which its machine stood still.
pub const STALLS: Fact<NodeId, Vec<Alarm>> = Fact::by_name("Stalls");

// What a node reports of itself.

/// A list that only its node writes. It is empty while all is well. An entry with two parts has a blank
/// between them.
pub type Readiness = Fact<NodeId, Vec<String>>;

/// Has a key for each node.
pub const READINESS_KEY: &str = "Readiness";

/// The disks that it does not have.
pub const MISSING_DISKS: Readiness = readiness("MissingDisks");
/// The resources whose disks answer here, and not on their owner.
pub const ANSWERING_DISKS: Readiness = readiness("AnsweringDisks");
/// Why it has failed its trial of the witness disk.
pub const WITNESS_TRIAL: Readiness = readiness("WitnessTrial");
/// For each data disk whose trial it has failed: the disk, and why.
pub const DISK_TRIALS: Readiness = readiness("DiskTrials");
/// For each resource that it could not run: the resource, and what is missing.
pub const LACKING: Readiness = readiness("Lacking");
/// For each group that is better kept off it: the group, and what is missing.
pub const DOUBTS: Readiness = readiness("Doubts");
/// For each of its groups with data that would not move: the group's identity, and the place of that data.
pub const LOCAL_DATA: Readiness = readiness("LocalData");
/// For each group whose data it could not use: the group's identity, and what is missing.
pub const LACKED_DATA: Readiness = readiness("LackedData");
/// For each network that does not work here: its name, and the [code](crate::interfaces::NetworkFault::code).
pub const NETWORK_FAULTS: Readiness = readiness("NetworkFaults");
/// The resources whose servers or routers it reaches, while their owner does not.
pub const REACHES: Readiness = readiness("Reaches");
/// For each address whose older connections it passes back: the address, and the former owner.
pub const DRAINS: Readiness = readiness("Drains");
/// The nodes for which its fencing agents have passed their test.
pub const FENCING_AGENTS: Readiness = readiness("FencingAgents");
/// What its machine has been short of for minutes, if the node has a capacity.
pub const SHORT_OF: Readiness = readiness("Short");
/// Its state directory, while that has little room left.
pub const NEARLY_FULL: Readiness = readiness("NearlyFull");
/// Wolfpack's own directories that are full or read-only.
pub const UNWRITABLE_OWN: Readiness = readiness("UnwritableOwn");
/// The same for the directories that most applications write to.
pub const UNWRITABLE_COMMON: Readiness = readiness("UnwritableCommon");
/// The witness's place, if the witness is on this machine.
pub const LOCAL_WITNESS: Readiness = readiness("LocalWitness");
/// The MAC address of a second machine with this node's identity, while that is heard.
pub const TWIN: Readiness = readiness("Twin");
/// The port of its API, and in a second entry why the API cannot listen there.
pub const API_LISTENING: Readiness = readiness("Api");
/// The remedy, if its firewall admits no client to the API's port.
pub const API_BLOCKED: Readiness = readiness("ApiBlocked");

// Not empty while the beat of a program is overdue.
pub const NOTIFIER_SILENT: Readiness = readiness("NotifierSilent");
pub const GUESTS_SILENT: Readiness = readiness("GuestsSilent");
pub const JOBS_SILENT: Readiness = readiness("JobsSilent");
pub const SENTRY_SILENT: Readiness = readiness("SentrySilent");
pub const REHEARSAL_SILENT: Readiness = readiness("RehearsalSilent");
pub const FILES_SILENT: Readiness = readiness("FilesSilent");

const fn readiness(name: &'static str) -> Readiness {
    Fact::new(READINESS_KEY, name)
}

/// A value of type `T` for each subject `S`.
#[derive(PartialEq, Eq, Debug)]
pub struct Fact<S, T> {
    key: &'static str,
    /// None: the subject names the value. Otherwise it names a key below `key`.
    name: Option<&'static str>,
    types: PhantomData<fn(S) -> T>,
}

impl<S, T> Clone for Fact<S, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S, T> Copy for Fact<S, T> {}

impl<S: Subject, T: Content> Fact<S, T> {
    const fn new(key: &'static str, name: &'static str) -> Self {
        Self { key, name: Some(name), types: PhantomData }
    }

    const fn by_name(key: &'static str) -> Self {
        Self { key, name: None, types: PhantomData }
    }

    /// The key in or below which it is stored for all subjects.
    #[must_use]
    pub const fn key(self) -> &'static str {
        self.key
    }

    /// The key and the name of the value.
    #[must_use]
    pub fn place(self, subject: S) -> (Cow<'static, str>, Cow<'static, str>) {
        match (self.name, subject.name()) {
            (Some(name), Some(subject)) => (format!("{}/{subject}", self.key).into(), name.into()),
            (Some(name), None) => (self.key.into(), name.into()),
            (None, subject) => (self.key.into(), subject.unwrap_or_default().into()),
        }
    }

    /// None: the value has another type.
    #[must_use]
    pub fn read(self, value: &TreeValue) -> Option<T::Read<'_>> {
        T::read(value)
    }

    #[must_use]
    pub fn set(self, subject: S, content: T) -> TreeOp {
        let (key, name) = self.place(subject);
        TreeOp::SetValue { key: key.into(), name: name.into(), value: content.stored() }
    }

    /// The transaction that only sets it.
    #[must_use]
    pub fn transaction(self, subject: S, content: T) -> Transaction {
        Transaction { preconditions: Vec::new(), ops: vec![self.set(subject, content)] }
    }

    /// The update that only sets it.
    #[must_use]
    pub fn update(self, subject: S, content: T) -> Update {
        Update::Tree(self.transaction(subject, content))
    }
}

/// What a fact can be about. `()` is the cluster.
pub trait Subject: Copy {
    fn name(self) -> Option<String>;
}

impl Subject for () {
    fn name(self) -> Option<String> {
        None
    }
}

impl Subject for NodeId {
    fn name(self) -> Option<String> {
        Some(self.to_string())
    }
}

impl Subject for GroupId {
    fn name(self) -> Option<String> {
        Some(self.to_string())
    }
}

impl Subject for ResourceId {
    fn name(self) -> Option<String> {
        Some(self.to_string())
    }
}

/// A type that a fact can have, with its stored form.
pub trait Content {
    /// As it is read. The planner reads lists for each group and node, so they are not copied.
    type Read<'a>;

    fn read(value: &TreeValue) -> Option<Self::Read<'_>>;
    fn stored(self) -> TreeValue;
}

impl Content for u32 {
    type Read<'a> = Self;

    fn read(value: &TreeValue) -> Option<Self> {
        let TreeValue::Dword(number) = value else { return None };
        Some(*number)
    }

    fn stored(self) -> TreeValue {
        TreeValue::Dword(self)
    }
}

impl Content for u64 {
    type Read<'a> = Self;

    fn read(value: &TreeValue) -> Option<Self> {
        let TreeValue::Qword(number) = value else { return None };
        Some(*number)
    }

    fn stored(self) -> TreeValue {
        TreeValue::Qword(self)
    }
}

impl Content for Seq {
    type Read<'a> = Self;

    fn read(value: &TreeValue) -> Option<Self> {
        u64::read(value).map(Self)
    }

    fn stored(self) -> TreeValue {
        self.0.stored()
    }
}

impl Content for Incarnation {
    type Read<'a> = Self;

    fn read(value: &TreeValue) -> Option<Self> {
        u64::read(value).map(Self)
    }

    fn stored(self) -> TreeValue {
        self.0.stored()
    }
}

impl Content for Vec<String> {
    type Read<'a> = &'a [String];

    fn read(value: &TreeValue) -> Option<&[String]> {
        let TreeValue::MultiSz(entries) = value else { return None };
        Some(entries)
    }

    fn stored(self) -> TreeValue {
        TreeValue::MultiSz(self)
    }
}

impl Content for OwnerLoss {
    type Read<'a> = Self;

    fn read(value: &TreeValue) -> Option<Self> {
        let TreeValue::Sz(name) = value else { return None };
        Self::parse(name)
    }

    fn stored(self) -> TreeValue {
        TreeValue::Sz(self.name().into())
    }
}

/// How far the leader has acted on a [`LASTING_STOP`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    Seen,
    /// The leader has set the resource offline. If an administrator does that instead, the stop is accepted.
    SetOffline,
}

impl Content for Stop {
    type Read<'a> = Self;

    fn read(value: &TreeValue) -> Option<Self> {
        let TreeValue::Sz(text) = value else { return None };
        Some(if text == "offline" { Self::SetOffline } else { Self::Seen })
    }

    fn stored(self) -> TreeValue {
        TreeValue::Sz(if self == Self::SetOffline { "offline" } else { "" }.into())
    }
}

/// A silence of a node that turned out to be alive. Ordered by length.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Alarm {
    pub length_ms: u64,
    pub wall_ms: u64,
}

impl Content for Vec<Alarm> {
    type Read<'a> = Self;

    fn read(value: &TreeValue) -> Option<Self> {
        let parse = |entry: &String| {
            let (wall_ms, length_ms) = entry.split_once(' ')?;
            Some(Alarm { length_ms: length_ms.parse().ok()?, wall_ms: wall_ms.parse().ok()? })
        };
        Some(Vec::<String>::read(value)?.iter().filter_map(parse).collect())
    }

    fn stored(self) -> TreeValue {
        TreeValue::MultiSz(self.iter().map(|a| format!("{} {}", a.wall_ms, a.length_ms)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Guid;

    fn stored(key: &str, name: &str, value: TreeValue) -> TreeOp {
        TreeOp::SetValue { key: key.into(), name: name.into(), value }
    }

    #[test]
    fn facts_are_stored_as_the_releases_stored_them() {
        let node = NodeId::new(2).unwrap();
        let group = GroupId(Guid(10));
        let level = stored("Cluster", "FunctionalLevel", TreeValue::Dword(6));
        assert_eq!(FUNCTIONAL_LEVEL.set((), 6), level);
        let wait = stored(&format!("Policies/{:032x}", 10), "LongWait", TreeValue::Qword(7));
        assert_eq!(LONG_WAIT.set(group, Seq(7)), wait);
        let disks = stored("Readiness/2", "MissingDisks", TreeValue::MultiSz(vec!["data".into()]));
        assert_eq!(MISSING_DISKS.set(node, vec!["data".into()]), disks);
        let stalls = stored("Stalls", "2", TreeValue::MultiSz(vec!["5000 800".into()]));
        assert_eq!(STALLS.set(node, vec![Alarm { length_ms: 800, wall_ms: 5000 }]), stalls);
    }

    #[test]
    fn what_is_not_of_the_type_is_absent() {
        assert_eq!(GROUP_PATIENCE.read(&TreeValue::Sz("auto".into())), None);
        assert_eq!(OWNER_LOSS.read(&TreeValue::Sz("of-a-later-release".into())), None);
        let alarms = TreeValue::MultiSz(vec!["long".into(), "5000 800".into()]);
        assert_eq!(STALLS.read(&alarms), Some(vec![Alarm { length_ms: 800, wall_ms: 5000 }]));
    }
}
