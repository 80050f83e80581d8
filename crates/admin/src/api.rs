//! The local management protocol: one JSON object per line over the service's Unix socket.
//!
//! A client sends one [`Request`] per line, optionally with the extra fields of
//! [`crate::call::Call`], and receives one [`Reply`] line for each. For `events` with `follow`, it
//! receives [`Reply::Event`] lines until it disconnects.

mod refusal;
mod status;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::refusal::{ErrorKind, ErrorReply, Reason, refused};
pub use self::status::{
    AddressDrain, BudgetStatus, ClusterStatus, Exposure, FailedTrial, FullDirectory, GroupStatus,
    JobsStatus, JoiningNode, LocalDisk, Misplaced, NodeStatus, ObjectName, PathStatus, Protection,
    QuorumExplanation, QuorumStatus, ResourceStatus, ServiceState, StuckNode, ViewStatus,
    users_of_disk,
};
use wolfpack_types::NodeId;
use wolfpack_types::caller::{Caller, Right};
use wolfpack_types::disk::Exclusion;
use wolfpack_types::disks::{Disk, DiskId, DiskSpec};

use crate::access::TlsKeys;
use crate::copies::MirrorStatus;
pub use wolfpack_types::event::StampedEvent;
use wolfpack_types::event::{EventQuery, Severity};
use wolfpack_types::log::LogLevel;

use crate::forecast::{Forecast, Supposition};
use crate::jobs::NewJob;
pub use wolfpack_types::membership::NodeState;
use wolfpack_types::membership::QuorumType;

use crate::mirror::asked::{Line, NewCopy, NewMirror};
pub use crate::netstatus::{
    AddressStatus, DelayStatus, DriverStatus, GapStatus, InterfaceStatus, LatenessStatus,
    NetworkStatus, PathDetail, RefusedStatus, RoundTripStatus,
};
use wolfpack_kinds::schema::TypeSchema;
use wolfpack_types::objects::Contact;
use wolfpack_types::secrets::Secret;
use wolfpack_types::tree::{Transaction, TreeChange, TreeEntry, TreeKey};

use crate::notify::{Channel, Options};
use crate::remote::LoggedIn;
pub use wolfpack_types::update::WaitingFor;

/// The longest that most answers may have, and the longest request of what is to be one update.
pub const LINE_BYTES_MAX: usize = 1 << 20;
/// The longest line the service accepts: a text for `config apply` of the largest cluster is looked at whole
/// before it is carried out in parts.
pub const REQUEST_BYTES_MAX: usize = 16 << 20;
/// The longest line of a caller below [`Right::Administrator`].
pub const SMALL_BYTES_MAX: usize = 64 << 10;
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
        /// It runs on each of these nodes, separated by commas, or on `all`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        every: Option<String>,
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
        input: Secret,
    },
    /// What the program of a resource has written last, or before its failure: [`Reply::Controlled`].
    ResourceOutput {
        resource: String,
        /// None: its owner.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<String>,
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
        witness: Option<Secret>,
        exclusion: Option<Exclusion>,
        /// By node name; replaces what was set before for these nodes.
        weights: BTreeMap<String, u8>,
        dynamic: Option<bool>,
        /// For two nodes without a witness.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        on_loss: Option<wolfpack_types::pair::OwnerLoss>,
        /// Overwrite what somebody else has written to the new witness.
        #[serde(default)]
        overwrite: bool,
        /// Bytes of the database that the witness that was prepared can keep: said by the service,
        /// whatever the client said ([`wolfpack_types::membership::WitnessSpec::checkpoint_bytes`]).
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
    /// Records other addresses for these nodes: `wolfpack cluster readdress` asks for it.
    NodeReaddress {
        contacts: BTreeMap<String, Contact>,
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
        /// A newer backup, whose tokens, revocations and settings of the API stay in force.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        access_from: Option<String>,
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
    /// its reservations exclude. What was found is kept in the tree ([`wolfpack_types::disks::Disk`]).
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
        /// ([`wolfpack_types::tree::NOTES_KEY`]).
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
        #[serde(default, skip_serializing_if = "Option::is_none")]
        line: Option<Line>,
    },
    /// Forgets a mirror. Its volumes stay.
    MirrorRemove {
        disk: String,
    },
    /// Whom the call's token belongs to: [`Reply::LoggedIn`].
    AccessCheck,
    /// Begins a session for the call's token, or for a link, which is then used up: [`Reply::LoggedIn`].
    AccessLogIn {
        link: Option<Secret>,
    },
    /// Ends the session of the call's token. A program's token stays valid.
    AccessLogOut,
    /// Begins a session for a user whose password was checked: [`Reply::LoggedIn`].
    AccessSession {
        user: String,
        right: Right,
    },
    /// Makes the code of a one-time link to the console: [`Reply::Link`].
    AccessLink {
        user: String,
        right: Right,
    },
    /// The private keys for TLS: [`Reply::ApiKeys`].
    ApiKeys,
    /// The API of this node runs. `trouble`: why it cannot listen.
    ApiReport {
        port: u16,
        trouble: Option<String>,
    },
    /// The API has refused a request, and `more` of that client since its last such report.
    ApiRefused {
        request: String,
        by: Caller,
        /// The right that the caller lacks. None: the token or password was wrong.
        needs: Option<Right>,
        more: u64,
    },
    /// Adds a receiver of notifications.
    NotifyAdd {
        name: String,
        channel: Channel,
        #[serde(default, skip_serializing_if = "Options::is_default")]
        options: Options,
        /// A receiver of this name gets these settings, and keeps the messages that wait for it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        replace: bool,
    },
    NotifyRemove {
        name: String,
    },
    /// Has every member send a test message. It is answered before they have.
    NotifyTest {
        name: String,
    },
    /// No message is sent for so long; 0 ends that. `problem` as in [`crate::silence::Silence`].
    NotifyMute {
        seconds: u64,
        #[serde(default)]
        problem: String,
        #[serde(default)]
        comment: String,
    },
    /// Somebody looks after the problem with this `id`, at this severity; none takes that back.
    ProblemAcknowledge {
        problem: String,
        severity: Option<Severity>,
        #[serde(default)]
        comment: String,
    },
    /// A failed job is no longer a problem.
    JobDismiss {
        number: u64,
    },
    /// Orders a job, and is answered before it has begun. The `seq` of the answer is its number.
    JobStart(NewJob),
    /// Has the job stop, and undo what it can.
    JobCancel,
    /// A replicated group goes on with the data on the node `keep`, and loses what only others have.
    GroupChoose {
        group: String,
        keep: String,
    },
    /// Is answered before the keeper of a replicated group has acted.
    GroupInstruct {
        group: String,
        node: String,
        instruction: crate::replica::Instruction,
    },
    /// Is answered before the nodes have rehearsed.
    GroupRehearse {
        group: String,
    },
    /// Ends the conflicts of a group's files in favour of the node `keep`. Is answered before the copy.
    GroupChooseFiles {
        group: String,
        keep: String,
        /// Instead, the owner `keep` goes back to a former state.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        restore: Option<crate::files::Restore>,
    },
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
    LoggedIn(LoggedIn),
    Link {
        code: Secret,
    },
    ApiKeys(TlsKeys),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_needs_little_and_takes_nothing_strange() {
        let query = r#"{"verb":"events","after":7,"follow":true}"#;
        let wanted = EventQuery { after: 7, follow: true, ..EventQuery::default() };
        assert_eq!(serde_json::from_str::<Request>(query).unwrap(), Request::Events(wanted));
        for bad in [
            r#"{"verb":"events","after":7,"follow":true,"colour":1}"#,
            r#"{"verb":"events","after":7,"follow":true,"filter":{"colour":1}}"#,
            r#"{"verb":"events","after":7,"follow":true,"chain":"2"}"#,
            r#"{"verb":"events","after":-1,"follow":true}"#,
        ] {
            serde_json::from_str::<Request>(bad).unwrap_err();
        }
    }
}
