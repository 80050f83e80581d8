//! The local management protocol: one JSON object per line over the service's Unix socket.
//!
//! A client sends one [`Request`] per line, optionally with the extra fields of
//! [`crate::call::Call`], and receives one [`Reply`] line for each. For `events` with `follow`, it
//! receives [`Reply::Event`] lines until it disconnects.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::copies::MirrorStatus;
use crate::disk::Exclusion;
use crate::disks::{Disk, DiskId, DiskSpec};
use crate::event::EventQuery;
pub use crate::event::StampedEvent;
use crate::forecast::{DecisionStatus, Forecast, Supposition};
use crate::heartbeat::Reach;
use crate::log::LogLevel;
pub use crate::membership::NodeState;
use crate::membership::{Illegal, QuorumType, Stage};
use crate::mirror::asked::{Line, NewCopy, NewMirror};
pub use crate::netstatus::{
    AddressStatus, DelayStatus, DriverStatus, GapStatus, InterfaceStatus, LatenessStatus,
    NetworkStatus, PathDetail, RefusedStatus, RoundTripStatus,
};
use crate::objects::{Contact, GroupState, ResourceState, Wanted};
use crate::schema::TypeSchema;
use crate::tree::{Transaction, TreeChange, TreeEntry, TreeKey};
pub use crate::update::WaitingFor;
use crate::{Guid, NodeId, millis};

/// The longest that most answers may have, and the longest request of what is to be one update.
pub const LINE_BYTES_MAX: usize = 1 << 20;
/// The longest line the service accepts: a text for `config apply` of the largest cluster is looked at whole
/// before it is carried out in parts.
pub const REQUEST_BYTES_MAX: usize = 16 << 20;
/// The longest line a client accepts: a cluster of ten thousand resources with all their properties
/// is one answer.
pub const REPLY_BYTES_MAX: usize = 64 << 20;

/// What an administrator asks. What each of them needs and does is in [`crate::verbs`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "verb", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Request {
    ClusterCreate {
        name: String,
        /// Overwrite foreign data on the witness disk.
        overwrite: bool,
    },
    /// All groups offline, and the service stopped on all nodes.
    ClusterShutdown,
    /// The cluster speaks the newest version of the protocol that all nodes know from now on.
    ClusterUpgrade,
    /// Properties of the cluster by name.
    ClusterSet {
        set: BTreeMap<String, String>,
        #[serde(default)]
        expect: BTreeMap<String, String>,
    },
    ClusterStatus,
    /// The same, but of the `policy` of groups and resources only `maintenance`, where it is on.
    ClusterSummary,
    NodeStatus,
    GroupStatus {
        group: Option<String>,
    },
    GroupCreate {
        group: String,
        preferred: Vec<String>,
    },
    /// Properties of a group by name, as text; all or none.
    GroupSet {
        group: String,
        set: BTreeMap<String, String>,
        /// Values that must be there, else nothing is changed.
        #[serde(default)]
        expect: BTreeMap<String, String>,
    },
    GroupRename {
        group: String,
        to: String,
    },
    GroupDelete {
        group: String,
    },
    GroupOnline {
        group: String,
    },
    GroupOffline {
        group: String,
    },
    GroupMove {
        group: String,
        /// None: the best other node.
        to: Option<String>,
        /// Also to a node that is known to lack something of the group.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        force: bool,
    },
    ResourceStatus {
        resource: Option<String>,
    },
    ResourceCreate {
        resource: String,
        group: String,
        kind: String,
        properties: BTreeMap<String, String>,
        depends_on: Vec<String>,
    },
    /// Properties of a resource by name, common and private ones.
    ResourceSet {
        resource: String,
        set: BTreeMap<String, String>,
        #[serde(default)]
        expect: BTreeMap<String, String>,
    },
    ResourceRename {
        resource: String,
        to: String,
    },
    /// A code of a plug-in's own, to a resource that is online on this node: [`Reply::Controlled`].
    ResourceControl {
        resource: String,
        code: u32,
        #[serde(default)]
        input: String,
    },
    /// To another group, with all that dependencies connect with it.
    ResourceMove {
        resource: String,
        group: String,
    },
    ResourceDelete {
        resource: String,
        /// Also one that could not be ended: what is left of it goes on without the cluster.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        force: bool,
    },
    ResourceOnline {
        resource: String,
    },
    ResourceOffline {
        resource: String,
    },
    /// Make it fail, to see what happens.
    ResourceFail {
        resource: String,
    },
    QuorumShow,
    /// The arithmetic, and which losses the quorum survives.
    QuorumExplain,
    /// What is not given stays. `witness`: the place; where it differs from the present one, the
    /// service first prepares the register there under the identity that it hands to the core as
    /// the request's entropy.
    QuorumSet {
        kind: Option<QuorumType>,
        witness: Option<String>,
        exclusion: Option<Exclusion>,
        /// By node name; replaces what was set before for these nodes.
        weights: BTreeMap<String, u8>,
        dynamic: Option<bool>,
        /// Overwrite what somebody else has written to the new witness.
        #[serde(default)]
        overwrite: bool,
        /// Bytes of the database that the witness that was prepared can keep: said by the service,
        /// whatever the client said ([`crate::membership::WitnessSpec::checkpoint_bytes`]).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        room: Option<u64>,
    },
    /// Another member is to lead, and so to own the quorum resource.
    QuorumMove {
        /// None: the next member.
        to: Option<String>,
    },
    /// On a node without quorum: go on without these nodes, which are asserted to be dead.
    QuorumForce {
        dead: Vec<String>,
    },
    NodePause {
        node: String,
        /// Its groups leave it.
        drain: bool,
    },
    NodeResume {
        node: String,
    },
    /// Properties of a node by name.
    NodeSet {
        node: String,
        set: BTreeMap<String, String>,
        #[serde(default)]
        expect: BTreeMap<String, String>,
    },
    NodeEvict {
        node: String,
    },
    /// Lets an evicted node come back.
    NodeAdd {
        node: String,
    },
    /// Takes a machine in as a node: `wolfpack node join` asks for it through a member.
    NodeAdmit {
        node: String,
        id: NodeId,
        contact: Contact,
    },
    /// On a node without quorum: give up its copy of the cluster; it comes back as a learner.
    NodeDiscard,
    Events(EventQuery),
    /// One key of the tree, or one of its values. The empty key is the root.
    TreeGet {
        key: String,
        /// None: all of the key.
        name: Option<String>,
    },
    /// The keys below one, in order; as many as fit into a reply.
    TreeList {
        key: String,
        /// All of them, not only those directly below.
        recursive: bool,
        /// Only those behind this key: how to go on after a reply that was cut short.
        after: Option<String>,
    },
    /// A transaction on the tree.
    TreeApply {
        transaction: Transaction,
    },
    /// Changes from now on: a [`Reply::TreeChange`] each, until the client hangs up.
    TreeWatch {
        key: String,
        /// The keys below it too.
        recursive: bool,
    },
    /// Identity and name of every object, those lately deleted too.
    ObjectLog,
    /// Writes a consistent copy of the database to a file on this node.
    Backup {
        file: String,
    },
    /// Authoritative restore: the cluster begins anew from a backup. `dead`: the nodes asserted
    /// not to run (as with forced quorum).
    Restore {
        file: String,
        dead: Vec<String>,
        /// The backup is of another cluster, and that is meant.
        foreign: bool,
    },
    /// Before a [`Self::Restore`] of this backup: if it can be restored, all members end their groups, put their
    /// databases aside and start again.
    StopForRestore {
        file: String,
        dead: Vec<String>,
        foreign: bool,
    },
    /// The networks and the interfaces on them; with the figures of the paths from here if asked.
    NetworkStatus {
        /// None: all.
        network: Option<String>,
        paths: bool,
    },
    /// The interfaces of all nodes, by network.
    NetworkInterfaceStatus,
    /// Adds a disk to the cluster, or proves one anew: another member and this node show together that
    /// its reservations exclude. What was found is kept in the tree ([`crate::disks::Disk`]).
    DiskAdd {
        disk: String,
        spec: DiskSpec,
        exclusion: Exclusion,
        /// The other node; none: any.
        with: Option<String>,
        /// The disk is there already: what is found replaces what is kept.
        again: bool,
        /// What the disk said of itself when it was added: another one at its place is refused.
        #[serde(default)]
        known: Option<DiskId>,
        /// Another disk is at its place, and that is meant.
        #[serde(default)]
        replaced: bool,
    },
    /// The disks that this node sees.
    DiskScan,
    /// Reads this node's cluster key file again: the keys in it are used from now on.
    KeyReload,
    /// How this node's network driver fares.
    NetworkDriver,
    /// What would follow if something happened.
    WhatIf(Supposition),
    /// Changes of groups and resources as one update: all of them or none.
    ConfigApply {
        changes: Vec<Self>,
        /// Only say whether they could be made.
        #[serde(default)]
        dry_run: bool,
        /// The exported text that asks for them, by the name in its head: what it has set it may set again
        /// ([`crate::tree::NOTES_KEY`]).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        text: Option<String>,
    },
    /// The resource types, built in and registered, with their properties.
    ResourceTypeStatus {
        /// None: all.
        kind: Option<String>,
    },
    /// Registers a type with the cluster, or replaces its registration.
    ResourceTypeAdd {
        schema: Box<TypeSchema>,
    },
    /// Forgets a registered type of which there is no resource.
    ResourceTypeRemove {
        kind: String,
    },
    /// Gives all members a new cluster key. `without`: nodes that are away, and are given it by hand.
    KeyRotate {
        without: Vec<String>,
    },
    /// How much the service and the monitors of this node log, until the service ends.
    LogLevel {
        level: LogLevel,
    },
    /// Makes a mirrored disk. This and the following requests change the plan, and are answered then;
    /// `wolfpack-mirror` on the nodes carries it out.
    MirrorCreate(NewMirror),
    MirrorGrow {
        disk: String,
        bytes: u64,
        /// The file system keeps its size.
        #[serde(default)]
        device_only: bool,
    },
    /// Gives up the copy on `node`, and makes a new one from the other.
    MirrorReplace {
        disk: String,
        node: String,
        on: NewCopy,
        #[serde(default)]
        line: Line,
    },
    /// Begins to compare the copies, unless that is under way.
    MirrorVerify {
        disk: String,
    },
    /// Goes on with the copy on the node `keep`, and loses what only the other has.
    MirrorChoose {
        disk: String,
        keep: String,
    },
    /// What is not named stays.
    MirrorSet {
        disk: String,
        rate_bytes: Option<u64>,
        /// [`crate::mirror::Plan::wait_s`]; 0: for ever.
        wait_s: Option<u64>,
    },
    /// Forgets a mirror. Its volumes stay.
    MirrorRemove {
        disk: String,
    },
}

impl Request {
    /// The request on one line: its verb and its plain fields. For people.
    #[must_use]
    pub fn in_words(&self) -> String {
        const FIELD_MAX: usize = 100;
        const FIELDS_MAX: usize = 12;
        let Ok(serde_json::Value::Object(fields)) = serde_json::to_value(self) else {
            return String::new();
        };
        let plain = |value: &serde_json::Value| match value {
            serde_json::Value::String(s) => Some(s.chars().take(FIELD_MAX).collect()),
            serde_json::Value::Number(n) => Some(n.to_string()),
            serde_json::Value::Bool(true) => Some("yes".to_owned()),
            _ => None,
        };
        let verb = fields.get("verb").and_then(plain).unwrap_or_default();
        let rest = fields.iter().filter(|(name, _)| *name != "verb");
        let rest = rest.filter_map(|(name, value)| Some(format!(" {name}={}", plain(value)?)));
        rest.take(FIELDS_MAX).fold(verb, |words, field| words + &field)
    }
}

/// What the service answers.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "kebab-case")]
pub enum Reply {
    /// Committed and visible on every member. 0 for what is not logged (making a resource fail).
    Done {
        seq: u64,
    },
    Cluster(Box<ClusterStatus>),
    Nodes {
        nodes: Vec<NodeStatus>,
    },
    Groups {
        groups: Vec<GroupStatus>,
    },
    Resources {
        resources: Vec<ResourceStatus>,
    },
    Quorum(QuorumStatus),
    Explanation(QuorumExplanation),
    Event(Box<StampedEvent>),
    /// In place of events that are gone: a reader was too slow, or asks for what is no longer
    /// kept. None: how many is not known.
    Dropped {
        count: Option<u64>,
    },
    /// The end of a list of events that is not followed.
    End,
    Error(ErrorReply),
    TreeKey(TreeKey),
    TreeValue(TreeEntry),
    TreeKeys {
        keys: Vec<TreeKey>,
        /// More follow: ask again, after the last of these.
        more: bool,
    },
    TreeChange(TreeChange),
    Objects {
        objects: Vec<ObjectName>,
    },
    /// The file is written and synced.
    BackedUp {
        file: String,
        seq: u64,
        bytes: u64,
    },
    Networks {
        networks: Vec<NetworkStatus>,
        /// How late this node's network driver runs.
        delays: DelayStatus,
    },
    NetworkInterfaces {
        interfaces: Vec<InterfaceStatus>,
    },
    Disks {
        disks: Vec<Disk>,
        #[serde(default)]
        mirrors: Vec<MirrorStatus>,
    },
    LocalDisks {
        disks: Vec<LocalDisk>,
    },
    NetworkDriver(Box<DriverStatus>),
    Forecast(Forecast),
    /// Nothing was changed: all that is wrong.
    Mistakes {
        mistakes: Vec<Mistake>,
    },
    ResourceTypes {
        types: Vec<TypeSchema>,
    },
    /// What a plug-in has answered to a code of its own.
    Controlled {
        output: String,
    },
}

/// Mistakes that are named at once.
pub const MISTAKES_MAX: usize = 100;

/// What is wrong with one of several changes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Mistake {
    /// Its place among the changes, from 0.
    pub index: usize,
    #[serde(flatten)]
    pub error: ErrorReply,
}

/// A refusal: what, and what to do.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{what}{}{advice}", if .advice.is_empty() { "" } else { "; " })]
pub struct ErrorReply {
    pub kind: ErrorKind,
    pub what: String,
    pub advice: String,
}

/// Kinds of failure; the command line gives each its exit code.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    Invalid,
    Unknown,
    Exists,
    NoQuorum,
    Busy,
    Internal,
}

/// The cluster at a glance.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ClusterStatus {
    pub name: Option<String>,
    pub cluster: String,
    pub node: String,
    pub incarnation: u64,
    pub state: ServiceState,
    /// What it waits for, in words, when it is not `member`.
    pub waiting_for: Option<String>,
    pub view: Option<ViewStatus>,
    /// A regroup under way.
    pub stage: Option<Stage>,
    pub lease_ms: Option<u64>,
    pub commit_seq: u64,
    /// The version of the protocol that the cluster speaks: its functional level.
    #[serde(default)]
    pub protocol: u16,
    /// A newer one that all members know too: 'cluster upgrade' goes over to it.
    #[serde(default)]
    pub next_protocol: Option<u16>,
    /// Nodes that updates wait for, as the locker sees it (empty elsewhere).
    #[serde(default)]
    pub stuck: Vec<StuckNode>,
    /// Nodes that are heard, and are not members yet.
    #[serde(default)]
    pub joining: Vec<JoiningNode>,
    /// Messages of other nodes that this instance did not act upon, by reason. A few of those that are
    /// late belong to every regroup.
    #[serde(default)]
    pub refused: BTreeMap<Illegal, u64>,
    /// The watchdog timer of this node, where it has one.
    #[serde(default)]
    pub watchdog: Option<crate::monitor::WatchdogState>,
    /// For how long this node's resources have been frozen, if they are: it has no lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_ms: Option<u64>,
    /// What the configured times allow a failover to take.
    #[serde(default)]
    pub budget: Option<BudgetStatus>,
    /// Its properties, as 'cluster set' takes them.
    #[serde(default)]
    pub policy: BTreeMap<String, String>,
    /// What only a failover would show, one clause each: a member that could not take a group.
    #[serde(default)]
    pub unready: Vec<String>,
    /// The mirrored disks.
    #[serde(default)]
    pub mirrors: Vec<MirrorStatus>,
    /// Why others cannot be read from the database.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged_mirrors: Vec<String>,
    pub nodes: Vec<NodeStatus>,
    pub groups: Vec<GroupStatus>,
    pub resources: Vec<ResourceStatus>,
    pub quorum: QuorumStatus,
}

/// The time budget of a failover after a power cut, from the cut on ([`crate::times::Budget`]).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BudgetStatus {
    /// Until the silence is reported.
    pub detect_ms: u64,
    /// From then until the survivors have a view, without a challenge at the witness.
    pub regroup_ms: u64,
    /// Until the lost node's groups may start elsewhere.
    pub failover_ms: u64,
}

impl From<crate::times::Budget> for BudgetStatus {
    fn from(budget: crate::times::Budget) -> Self {
        Self {
            detect_ms: millis(budget.detect),
            regroup_ms: millis(budget.regroup),
            failover_ms: millis(budget.failover),
        }
    }
}

/// A node that an update waits for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StuckNode {
    pub node: String,
    pub waiting_for: WaitingFor,
    pub since_ms: u64,
    /// The update.
    pub seq: u64,
}

/// A node that is heard, and is not a member yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JoiningNode {
    pub node: String,
    pub since_ms: u64,
    /// In words.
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

/// What this node's service is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceState {
    /// No cluster was created or joined yet.
    Empty,
    /// Looks for the others, or for quorum.
    Waiting,
    Regrouping,
    Member,
    Leaving,
}

/// The installed view.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ViewStatus {
    pub ballot: String,
    pub leader: String,
    pub members: Vec<String>,
    pub witness_in: bool,
}

/// One node as seen from here.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    pub id: u8,
    pub name: String,
    pub state: NodeState,
    pub reach: Option<Reach>,
    pub incarnation: Option<u64>,
    /// What its machine is known by; of one that joined a running cluster.
    #[serde(default)]
    pub machine: Option<Guid>,
    pub paths: Vec<PathStatus>,
    /// It was lost too often, and is avoided as an owner of groups for so much longer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub avoided_ms: Option<u64>,
    /// Its properties, as 'node set' takes them.
    #[serde(default)]
    pub policy: BTreeMap<String, String>,
}

/// One path to a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PathStatus {
    pub network: String,
    pub up: bool,
}

/// One group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GroupStatus {
    pub name: String,
    pub id: String,
    pub state: GroupState,
    pub wanted: Wanted,
    pub owner: Option<String>,
    pub moving_to: Option<String>,
    pub preferred: Vec<String>,
    /// Why the owner is the owner, or why it failed.
    pub because: String,
    /// How the owner was chosen among the nodes.
    #[serde(default)]
    pub decision: DecisionStatus,
    /// How well its disks are protected against a second writer.
    pub protection: Protection,
    /// When failures moved it, wall clock in milliseconds: those within the failover period count
    /// for the failover threshold.
    #[serde(default)]
    pub failovers_wall_ms: Vec<u64>,
    /// It is wanted online, and so is everything in it that is wanted online: the rest was taken offline
    /// on purpose.
    #[serde(default)]
    pub as_wanted: bool,
    /// Its properties, as 'group set' takes them.
    #[serde(default)]
    pub policy: BTreeMap<String, String>,
    /// The resource for which the group would stay with its owner if that were lost now: another daemon does
    /// its work, and neither a watchdog nor a fencing agent would prove that it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unproven: Option<String>,
    /// Why it stays failed until its next attempt. What can run without what has failed does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
    /// It stays failed, and when it is tried again at the latest; none: not by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retries_in_ms: Option<u64>,
}

/// P7: computed and shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Protection {
    /// All its disks are reserved (SCSI-2); `reserve` is exclusion, not a full fence.
    Reserved,
    /// It has no disk: leases alone.
    Lease,
}

/// One resource.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResourceStatus {
    pub name: String,
    pub id: String,
    pub group: String,
    pub kind: String,
    pub state: ResourceState,
    pub node: Option<String>,
    pub why: String,
    pub depends_on: Vec<String>,
    pub properties: BTreeMap<String, String>,
    /// For how long it is in this state, as far as the node that is asked has seen it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// It has failed, and when it is restarted; none: not by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts_in_ms: Option<u64>,
    /// It has failed and could not be ended: something of it may still run there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_ended: bool,
    /// The load that it reports.
    #[serde(default)]
    pub reported_load: Option<u32>,
    /// Its common properties, as 'resource set' takes them.
    #[serde(default)]
    pub policy: BTreeMap<String, String>,
}

/// Who counts, who is there, and what it takes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct QuorumStatus {
    pub kind: Option<QuorumType>,
    pub witness: Option<String>,
    pub exclusion: Option<String>,
    pub votes: BTreeMap<String, u8>,
    pub witness_votes: u8,
    pub have: u32,
    pub total: u32,
    pub has_quorum: bool,
    /// The witness does not answer, as far as this node or the leader knows.
    #[serde(default)]
    pub witness_fails: bool,
    /// It is on another machine, and answers so late that a node which takes over would end its own groups first.
    #[serde(default)]
    pub witness_slow: bool,
    /// It is on another machine, whose disk lacks room for what a takeover writes.
    #[serde(default)]
    pub witness_full: bool,
    /// Members whose own way to the witness is broken.
    #[serde(default)]
    pub without_witness: Vec<String>,
    /// Whether the witness is sealed: only the cluster's nodes can read and change it. None without a witness.
    #[serde(default)]
    pub witness_sealed: Option<bool>,
    /// Nodes, or `(witness)`, whose loss alone would end the quorum that holds now.
    #[serde(default)]
    pub critical: Vec<String>,
    /// In plain words: what holds, and what can still fail.
    pub explanation: String,
}

/// A disk as this node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LocalDisk {
    /// The kernel's name at this moment.
    pub name: String,
    /// None: it says nothing of itself, and can be no disk of the cluster.
    pub id: Option<DiskId>,
    pub bytes: u64,
    pub model: String,
    /// The kernel made it of several paths.
    pub multipath: bool,
}

/// The quorum explained: one plain sentence per line.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct QuorumExplanation {
    pub quorum: QuorumStatus,
    pub lines: Vec<String>,
}
