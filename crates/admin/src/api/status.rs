//! The states of the cluster and of its objects, as replies have them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::condition::{Concern, Failures};
use wolfpack_types::disks::DiskId;
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::membership::{Illegal, NodeState, QuorumType, Stage};
use wolfpack_types::objects::{GroupState, ResourceState, Wanted};
use wolfpack_types::update::WaitingFor;
use wolfpack_types::version::Mismatch;
use wolfpack_types::{Guid, millis};

use crate::access::ApiStatus;
use crate::copies::MirrorStatus;
use crate::forecast::DecisionStatus;
use crate::instances::InstanceStatus;
use crate::jobs::Summary;
use crate::notify::NotifyStatus;

/// The cluster at a glance.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ClusterStatus {
    /// The cluster's name. None: this node has no cluster yet.
    pub name: Option<String>,
    pub cluster: String,
    /// The node that answers.
    pub node: String,
    /// The number of this run of its cluster service, which grows at each start.
    pub incarnation: u64,
    pub state: ServiceState,
    /// What this node waits for while it is no member, as a sentence.
    pub waiting_for: Option<String>,
    /// Without a quorum: an address of this node that its machine does not have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_address: Option<std::net::IpAddr>,
    /// The present members and their leader.
    pub view: Option<ViewStatus>,
    /// The stage of a change of members that is under way.
    pub stage: Option<Stage>,
    /// What is left of this node's lease.
    pub lease_ms: Option<u64>,
    /// The number of the last update of the cluster database.
    pub commit_seq: u64,
    /// The version of the protocol that the cluster speaks: its functional level.
    #[serde(default)]
    pub protocol: u16,
    /// A newer level that all members support. `cluster upgrade` changes to it.
    #[serde(default)]
    pub next_protocol: Option<u16>,
    /// The nodes for which updates wait. Only the leader fills it in.
    #[serde(default)]
    pub stuck: Vec<StuckNode>,
    /// Nodes that are heard, and are not members yet.
    #[serde(default)]
    pub joining: Vec<JoiningNode>,
    /// Counts of the other nodes' messages that this node has ignored, by reason. A few late ones
    /// are normal after each change of members.
    #[serde(default)]
    pub refused: BTreeMap<Illegal, u64>,
    /// The watchdog timer of this node, where it has one.
    #[serde(default)]
    pub watchdog: Option<wolfpack_types::monitor::WatchdogState>,
    /// For how long this node's resources have been frozen, if they are: it has no lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_ms: Option<u64>,
    /// What the configured times allow a failover to take.
    #[serde(default)]
    pub budget: Option<BudgetStatus>,
    /// Its properties, as 'cluster set' takes them.
    #[serde(default)]
    pub policy: BTreeMap<String, String>,
    /// What members lack to take groups over, one clause each.
    #[serde(default)]
    pub unready: Vec<String>,
    /// The same as `unready`, for programs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<crate::lack::Lack>,
    /// Groups that would not survive the loss of a node, for a reason that no other field shows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exposed: Vec<Exposure>,
    /// Groups that no node may run, or that are on a node which may not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub misplaced: Vec<Misplaced>,
    /// How much the node that answers logs: `info` or `debug`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_level: Option<String>,
    /// The mirrored disks.
    #[serde(default)]
    pub mirrors: Vec<MirrorStatus>,
    /// Why the records of further mirrors cannot be read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged_mirrors: Vec<String>,
    /// The names of the `damaged_mirrors`, in the same order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged_disks: Vec<String>,
    /// Members that have little room left for the cluster database.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nearly_full: Vec<String>,
    /// Directories of members to which a start could not write.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub full_directories: Vec<FullDirectory>,
    /// For each member whose firewall admits no client to the API, the remedy.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub api_blocked: BTreeMap<String, String>,
    /// What runs outside the cluster on the members, and what else could let a resource run twice.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sightings: Vec<crate::sightings::Sighting>,
    /// Members that have stopped looking for what runs outside the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsearched: Vec<String>,
    /// Whether the possible owners could serve their groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rehearsals: Vec<crate::rehearsal::Rehearsal>,
    /// Members whose rehearsals have stopped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unrehearsed: Vec<String>,
    /// The groups that have a list of files, and the copies on their possible owners.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<crate::files::GroupFiles>,
    /// Members that have stopped copying files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uncopied: Vec<String>,
    /// Members on which a small durable write fails, hangs or takes seconds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stalled: Vec<String>,
    /// For each member that hears a second machine with its identity, that machine's MAC address.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub twins: BTreeMap<String, String>,
    /// What members could not do when they tried their part of a take-over.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_trials: Vec<FailedTrial>,
    /// Addresses with connection draining: their former owner still serves the older connections.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drains: Vec<AddressDrain>,
    /// The receivers of notifications, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notifications: Option<NotifyStatus>,
    /// Acknowledgements and mutes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silences: Vec<crate::silence::Silence>,
    /// Records of the cluster database that this node cannot read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreadable: Vec<wolfpack_types::record::Unreadable>,
    #[serde(default)]
    pub jobs: JobsStatus,
    /// The Cluster API, if it is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<ApiStatus>,
    pub nodes: Vec<NodeStatus>,
    pub groups: Vec<GroupStatus>,
    pub resources: Vec<ResourceStatus>,
    pub quorum: QuorumStatus,
}

/// Planned work.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct JobsStatus {
    /// The newest job that has changed something, or is under way.
    pub last: Option<Summary>,
    /// Failed jobs that are not yet dismissed.
    pub failed: Vec<Summary>,
    /// Members on which `wolfpack-jobs` does not work.
    pub silent: Vec<String>,
}

impl JobsStatus {
    #[must_use]
    pub fn running(&self) -> Option<&Summary> {
        self.last.as_ref().filter(|job| job.ended_us.is_none())
    }
}

/// A group that would not survive the loss of a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Exposure {
    pub group: String,
    /// The node whose loss would stop the group.
    pub node: String,
    pub why: String,
}

/// A group that is at odds with its possible owners.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Misplaced {
    pub group: String,
    pub has_possible_owner: bool,
    /// Why a node may not run the group: for its owner, or for all nodes if none may.
    pub barred: BTreeMap<String, String>,
}

/// How long a failover may take by the configured times, counted from a power cut.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BudgetStatus {
    /// Until the silence is reported.
    pub detect_ms: u64,
    /// From then until the survivors agree on the members, without a challenge at the witness.
    pub regroup_ms: u64,
    /// Until the lost node's groups may start elsewhere.
    pub failover_ms: u64,
}

impl From<wolfpack_types::times::Budget> for BudgetStatus {
    fn from(budget: wolfpack_types::times::Budget) -> Self {
        Self {
            detect_ms: millis(budget.detect),
            regroup_ms: millis(budget.regroup),
            failover_ms: millis(budget.failover),
        }
    }
}

/// A node that an update waits for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StuckNode {
    pub node: String,
    pub waiting_for: WaitingFor,
    pub since_ms: u64,
    /// The update.
    pub seq: u64,
}

/// A node that is heard, and is not a member yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JoiningNode {
    pub node: String,
    pub since_ms: u64,
    /// What it waits for, as a sentence.
    pub waiting_for: String,
}

/// Identity and name of an object.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ObjectName {
    pub id: String,
    /// `group`, `resource` or `node`.
    pub kind: String,
    pub name: String,
    /// The update that deleted it.
    pub deleted: Option<u64>,
}

/// The state of this node's cluster service.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceState {
    /// No cluster was created or joined yet.
    #[default]
    Empty,
    /// Looks for the others, or for quorum.
    Waiting,
    Regrouping,
    Member,
    Leaving,
}

/// The members on which the nodes have agreed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ViewStatus {
    /// The number of that agreement.
    pub ballot: String,
    pub leader: String,
    pub members: Vec<String>,
    /// The witness takes part in it.
    pub witness_in: bool,
}

/// One node as seen from here.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatus {
    pub id: u8,
    pub name: String,
    pub state: NodeState,
    /// Why the node that answers cannot know its state. `state` is then no more than a guess.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unknown: Option<String>,
    /// Whether the node that answers hears its heartbeats.
    pub reach: Option<Reach>,
    /// The number of the present run of its cluster service.
    pub incarnation: Option<u64>,
    /// The identity of its machine, if the node has joined a running cluster.
    #[serde(default)]
    pub machine: Option<Guid>,
    pub paths: Vec<PathStatus>,
    /// For how much longer it is avoided as an owner, because it was lost too often.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub avoided_ms: Option<u64>,
    /// Why its release keeps it apart from the node that answers, while it is heard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mismatch: Option<Mismatch>,
    /// Its properties, as 'node set' takes them.
    #[serde(default)]
    pub policy: BTreeMap<String, String>,
}

/// A directory that is full or read-only.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FullDirectory {
    pub node: String,
    pub path: String,
    /// Wolfpack itself writes there at each start of a resource.
    pub is_vital: bool,
}

/// A disk that a node could not take.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FailedTrial {
    pub node: String,
    /// None: the witness.
    pub disk: Option<String>,
    pub why: String,
}

/// An address that has moved, and passes its older connections back.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AddressDrain {
    pub address: String,
    pub from: String,
    pub to: String,
}

/// One path to a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PathStatus {
    pub network: String,
    pub up: bool,
}

/// One group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GroupStatus {
    pub name: String,
    pub id: String,
    pub state: GroupState,
    /// Why the node that answers cannot know its state. `state` is then no more than a guess.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unknown: Option<String>,
    pub wanted: Wanted,
    /// The node that has the group.
    pub owner: Option<String>,
    /// The target of a move that is under way.
    pub moving_to: Option<String>,
    /// Its preferred owners, the best first.
    pub preferred: Vec<String>,
    /// Why the owner is the owner, or why it failed.
    pub because: String,
    /// While its node is drained: the node that cannot take it yet, and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaits: Option<(String, String)>,
    /// How the owner was chosen among the nodes.
    #[serde(default)]
    pub decision: DecisionStatus,
    /// How well its disks are protected against a second writer.
    pub protection: Protection,
    /// How long it would wait after a power cut. Only if it is wanted online, and another node
    /// could take it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<crate::forecast::FailoverTime>,
    /// When failures have moved it, in milliseconds since 1970. Those within the failover period
    /// count for the failover threshold.
    #[serde(default)]
    pub failovers_wall_ms: Vec<u64>,
    /// It is online, except for resources that were stopped on purpose.
    #[serde(default)]
    pub as_wanted: bool,
    /// Its properties, as 'group set' takes them.
    #[serde(default)]
    pub policy: BTreeMap<String, String>,
    /// The resource for which the group would stay with its owner if that were lost now: another daemon does
    /// its work, and neither a watchdog nor a fencing agent would prove that it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unproven: Option<String>,
    /// Why it stays failed until its next attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
    /// The longest time until a failed group is tried again. None: not by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retries_in_ms: Option<u64>,
    /// The instances of a clone, one for each node. A clone has no owner.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<InstanceStatus>,
    /// The clones that must be online on its node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<String>,
    /// Its virtual machine, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guest: Option<crate::guest::GuestStatus>,
}

/// How a group's disks are protected against a second writer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Protection {
    /// All its disks are reserved (SCSI-2); `reserve` is exclusion, not a full fence.
    Reserved,
    /// It has no disk: leases alone.
    Lease,
}

/// One resource.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ResourceStatus {
    pub name: String,
    pub id: String,
    pub group: String,
    /// Its resource type.
    pub kind: String,
    pub state: ResourceState,
    /// Why the node that answers cannot know its state. `state` is then no more than a guess.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unknown: Option<String>,
    pub node: Option<String>,
    /// Why it is in this state. For a resource that is online it is empty, or a warning.
    pub why: String,
    pub depends_on: Vec<String>,
    pub properties: BTreeMap<String, String>,
    /// For how long it is in this state, as far as the node that is asked has seen it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// The time until a failed resource is restarted. None: not by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts_in_ms: Option<u64>,
    /// It has failed and could not be ended: something of it may still run there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_ended: bool,
    /// Its owner was lost before it reported a stop. `state` says offline all the same.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_still_run: bool,
    /// What is wrong with it although it has not failed. `why` has them too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub concerns: Vec<Concern>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<Failures>,
    /// The load that it reports.
    #[serde(default)]
    pub reported_load: Option<u32>,
    /// The servers of a load balancer that is online.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<crate::balance::ServerStatus>,
    /// Its common properties, as 'resource set' takes them.
    #[serde(default)]
    pub policy: BTreeMap<String, String>,
}

/// Who counts, who is there, and what it takes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct QuorumStatus {
    pub kind: Option<QuorumType>,
    pub witness: Option<String>,
    pub exclusion: Option<String>,
    /// The votes of each node.
    pub votes: BTreeMap<String, u8>,
    pub witness_votes: u8,
    /// The votes that are present.
    pub have: u32,
    /// All votes.
    pub total: u32,
    pub has_quorum: bool,
    /// The witness does not answer, as far as this node or the leader knows.
    #[serde(default)]
    pub witness_fails: bool,
    /// The witness is on another machine, and answers so late that a node which takes over would
    /// first freeze or stop its own groups.
    #[serde(default)]
    pub witness_slow: bool,
    /// The disk of the witness's machine lacks room for what a failover writes.
    #[serde(default)]
    pub witness_full: bool,
    /// The member on whose machine the witness is. Only the cluster's status has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness_on: Option<String>,
    /// Members whose own way to the witness is broken.
    #[serde(default)]
    pub without_witness: Vec<String>,
    /// Whether the witness is sealed: only the cluster's nodes can read and change it. None without a witness.
    #[serde(default)]
    pub witness_sealed: Option<bool>,
    /// Nodes, or `(witness)`, whose loss alone would end the quorum that holds now.
    #[serde(default)]
    pub critical: Vec<String>,
    /// Only for two nodes without a witness.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pair: Option<wolfpack_types::pair::PairStatus>,
    /// What holds and what may still fail, for people.
    pub explanation: String,
}

/// A disk as this node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LocalDisk {
    /// The kernel's name at this moment.
    pub name: String,
    /// None: it reports no identity, and cannot be a disk of the cluster.
    pub id: Option<DiskId>,
    pub bytes: u64,
    pub model: String,
    /// The kernel made it of several paths.
    pub multipath: bool,
    /// Why this node does not offer it as a new shared disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_use: Option<String>,
}

/// The quorum explained: one plain sentence per line.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QuorumExplanation {
    pub quorum: QuorumStatus,
    pub lines: Vec<String>,
}

/// The resources that stand on the disk of this name.
#[must_use]
pub fn users_of_disk<'a>(name: &str, resources: &'a [ResourceStatus]) -> Vec<&'a str> {
    let uses = |r: &&ResourceStatus| r.properties.get("disk").is_some_and(|disk| disk == name);
    resources.iter().filter(uses).map(|r| r.name.as_str()).collect()
}
