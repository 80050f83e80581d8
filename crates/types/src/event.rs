//! Events: what happened, to which objects, and why.
//!
//! An [`Event`] describes what happened. A [`StampedEvent`] is the log entry, which adds an
//! identity, the event that caused it, the objects concerned, and the time. The core numbers and
//! stamps every event of its node, including those that other parts of the service report to it.

mod chain;
mod query;
mod record;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use crate::cause::{Cause, Proof};
use crate::disk::ChallengeStage;
use crate::fence::FenceTry;
use crate::heartbeat::{InterfaceChange, Reach};
use crate::membership::{NodeState, Stage};
use crate::objects::ResourceState;
use crate::update::WaitingFor;
use crate::{Ballot, GroupId, NetworkId, NodeId, NodeInc, ResourceId, VersionRange};

pub use crate::{EventId, EventIdError};
pub use chain::{Chain, chain, timeline};
pub use query::{EventFilter, EventQuery};
pub use record::{About, BATCH_BYTES_MAX, BATCH_EVENTS_MAX, EventBatch, StampedEvent};

/// What happened. Identity, cause and stamps are given by the core that logs it ([`StampedEvent`]).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Event {
    pub kind: EventKind,
    pub severity: Severity,
    /// One plain sentence.
    pub text: String,
}

/// How much an event matters.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    Info,
    Warning,
    Error,
}

/// What happened. Serialised names are stable: tools and tests match on them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum EventKind {
    ServiceStarted {
        me: NodeInc,
    },
    ServiceStopping {
        me: NodeInc,
    },
    PathChanged {
        network: NetworkId,
        node: NodeId,
        up: bool,
    },
    /// Every path of a network from here is down, or one is up again.
    NetworkChanged {
        network: NetworkId,
        name: String,
        up: bool,
    },
    NodeReach {
        node: NodeId,
        reach: Reach,
        /// Since it was last heard on any network.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        silent_ms: Option<u64>,
    },
    RegroupStage {
        stage: Stage,
        ballot: String,
    },
    /// The witness promised this node's ballot.
    WitnessWon {
        ballot: String,
    },
    WitnessLost {
        ballot: String,
    },
    /// A stage of challenge and defence.
    WitnessChallenge {
        stage: ChallengeStage,
    },
    /// Renewals at the witness fail; `WitnessBack` ends it.
    WitnessFailing,
    WitnessBack,
    /// A member's database is not what the updates make it.
    DatabaseDiffers {
        node: NodeId,
    },
    /// A member did not acknowledge an update in time.
    MemberTooSlow {
        node: NodeId,
    },
    /// The leader asks another member to lead (and so to own the quorum resource).
    QuorumMoving {
        to: NodeId,
    },
    ViewInstalled {
        ballot: String,
        members: Vec<NodeId>,
        witness_in: bool,
    },
    QuorumLost,
    /// A lost node's lease, with margin, is over: its groups may start.
    WaitOver {
        node: NodeId,
    },
    ProofReceived {
        who: NodeInc,
        proof: Proof,
    },
    LeaseEnded,
    Excluded {
        ballot: String,
    },
    Paused {
        behind_ms: u64,
    },
    /// The network driver was late.
    Stalled {
        late_ms: u64,
    },
    GroupOwner {
        group: GroupId,
        name: String,
        owner: NodeInc,
        /// A failure has moved it from another node.
        #[serde(default)]
        failover: bool,
        /// The group has had no owner before.
        #[serde(default)]
        first: bool,
        /// A clause.
        #[serde(default)]
        because: String,
    },
    GroupMoving {
        group: GroupId,
        name: String,
        to: NodeId,
    },
    GroupState {
        group: GroupId,
        name: String,
        state: String,
    },
    ResourceState {
        resource: ResourceId,
        name: String,
        state: ResourceState,
        /// False: only a remark about a resource in this state. None in the log of an earlier release.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        entered: Option<bool>,
    },
    ResourceRestart {
        resource: ResourceId,
        name: String,
        count: u32,
    },
    MonitorCrashed {
        monitor: u32,
        resource: Option<String>,
        entry_point: Option<String>,
        /// Its signal or exit status, as a clause. None in the log of an earlier release.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        how: Option<String>,
    },
    MonitorRestarted {
        monitor: u32,
    },
    ResourcesTerminated {
        why: String,
    },
    StoreFailed {
        error: String,
    },
    DatagramsDropped {
        network: NetworkId,
        count: u64,
    },
    UpdateApplied {
        seq: u64,
        what: String,
    },
    DiskLost {
        disk: String,
    },
    /// The ballot of the highest refusal met, when this node may not regroup.
    Refused {
        by: NodeId,
        ballot: Ballot,
    },
    /// An update has waited for this node for a second.
    UpdateWaits {
        node: NodeId,
        seq: u64,
        waiting_for: WaitingFor,
    },
    /// Something happened to an own interface.
    InterfaceChanged {
        network: NetworkId,
        name: String,
        change: InterfaceChange,
    },
    /// No real-time scheduling, or no locked memory: a busy machine may make this node look dead.
    NotRealtime {
        scheduling: Option<String>,
        memory: Option<String>,
    },
    /// More refused datagrams than a network may bring: refused in the kernel from now on.
    Flood {
        network: NetworkId,
        name: String,
        per_second: u64,
    },
    /// An administrator asked this node for a change, in words.
    AdministratorAsked {
        request: String,
        /// Who; none in the log of an earlier release.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by: Option<crate::caller::Caller>,
        /// Why it was refused, or has failed. Such an event follows the one without a reason; where the right was
        /// missing it stands alone.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        error: Option<String>,
    },
    /// A node is another than it was. None: this instance of the service did not know it before.
    NodeState {
        node: NodeId,
        state: NodeState,
        was: Option<NodeState>,
    },
    /// A node speaks no version of the protocol that this one speaks: it is no peer.
    VersionRefused {
        who: NodeInc,
        theirs: VersionRange,
        ours: VersionRange,
    },
    /// Events of this node were not passed on to the others: too many, or nobody was there.
    EventsNotSent {
        count: u64,
    },
    /// The leader's verdict on a network changed.
    NetworkState {
        network: NetworkId,
        name: String,
        state: crate::networks::NetworkState,
    },
    /// The leader's verdict on a node's interface changed.
    InterfaceState {
        network: NetworkId,
        node: NodeId,
        state: crate::networks::InterfaceState,
    },
    /// Whether this machine is quick enough for the times in force.
    DelaysSafe {
        safe: bool,
        worst_us: u64,
        allowed_us: u64,
    },
    /// An administrator took the node out of the cluster.
    Evicted {
        node: NodeId,
    },
    /// A machine joined the running cluster as a node.
    NodeAdmitted {
        node: NodeId,
        name: String,
    },
    /// A view with other votes, or another witness, is installed.
    VotesChanged {
        votes: String,
    },
    /// The core has another witness opened.
    WitnessOpened {
        place: String,
    },
    /// An administrator forced a quorum without these nodes.
    QuorumForced {
        dead: Vec<NodeId>,
    },
    /// A peer's views descend from another force: they never merge by themselves.
    Forked {
        node: NodeId,
    },
    /// Of two nodes without a witness, this one gives up its groups or its changes (P16).
    Yielded {
        to: NodeId,
    },
    /// The leader has a lost node ended from outside, by these agents in this order.
    FenceStarted {
        node: NodeId,
        agents: Vec<String>,
    },
    /// No agent could end the node: its lease is waited for as without agents.
    FenceFailed {
        node: NodeId,
        tried: Vec<FenceTry>,
    },
    /// An agent that is to end a node, if need be, does not do its work, or does again (no reason).
    FenceUnready {
        node: NodeId,
        agent: String,
        why: Option<String>,
    },
    /// The watchdog timer of this node cannot be used.
    WatchdogFailed {
        device: String,
    },
    /// An entry point of a resource type does not return.
    EntryPointHangs {
        monitor: u32,
        resource: String,
        entry_point: String,
        ms: u64,
    },
    /// A resource that was to blame for the death of its monitor again and again is moved to one of
    /// its own.
    ResourceIsolated {
        resource: String,
    },
    /// A group is offline to make room for one of higher priority; none: there is room again.
    GroupPreempted {
        group: GroupId,
        name: String,
        by: Option<String>,
    },
    /// Other copies of a mirrored disk are good than before, or one is new, has failed or has diverged.
    MirrorChanged {
        disk: String,
        /// The nodes whose copies are good now.
        good: Vec<NodeId>,
    },
    /// This node cannot serve, and leaves the witness to a node that can.
    WitnessYielded,
}

impl EventKind {
    /// The names of all kinds, as [`Self::name`] gives them.
    pub const NAMES: [&str; 62] = [
        "service-started",
        "service-stopping",
        "path-changed",
        "network-changed",
        "node-reach",
        "regroup-stage",
        "witness-won",
        "witness-lost",
        "witness-challenge",
        "witness-failing",
        "witness-back",
        "database-differs",
        "member-too-slow",
        "quorum-moving",
        "view-installed",
        "quorum-lost",
        "wait-over",
        "proof-received",
        "lease-ended",
        "excluded",
        "paused",
        "stalled",
        "group-owner",
        "group-moving",
        "group-state",
        "resource-state",
        "resource-restart",
        "monitor-crashed",
        "monitor-restarted",
        "resources-terminated",
        "store-failed",
        "datagrams-dropped",
        "update-applied",
        "disk-lost",
        "refused",
        "update-waits",
        "interface-changed",
        "not-realtime",
        "flood",
        "administrator-asked",
        "node-state",
        "version-refused",
        "events-not-sent",
        "network-state",
        "interface-state",
        "delays-safe",
        "evicted",
        "node-admitted",
        "votes-changed",
        "witness-opened",
        "quorum-forced",
        "forked",
        "yielded",
        "fence-started",
        "fence-failed",
        "fence-unready",
        "watchdog-failed",
        "entry-point-hangs",
        "resource-isolated",
        "group-preempted",
        "mirror-changed",
        "witness-yielded",
    ];

    /// The serialised name, as filters take it.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::ServiceStarted { .. } => "service-started",
            Self::ServiceStopping { .. } => "service-stopping",
            Self::PathChanged { .. } => "path-changed",
            Self::NetworkChanged { .. } => "network-changed",
            Self::NodeReach { .. } => "node-reach",
            Self::RegroupStage { .. } => "regroup-stage",
            Self::WitnessWon { .. } => "witness-won",
            Self::WitnessLost { .. } => "witness-lost",
            Self::WitnessChallenge { .. } => "witness-challenge",
            Self::WitnessFailing => "witness-failing",
            Self::WitnessBack => "witness-back",
            Self::DatabaseDiffers { .. } => "database-differs",
            Self::MemberTooSlow { .. } => "member-too-slow",
            Self::QuorumMoving { .. } => "quorum-moving",
            Self::ViewInstalled { .. } => "view-installed",
            Self::QuorumLost => "quorum-lost",
            Self::WaitOver { .. } => "wait-over",
            Self::ProofReceived { .. } => "proof-received",
            Self::LeaseEnded => "lease-ended",
            Self::Excluded { .. } => "excluded",
            Self::Paused { .. } => "paused",
            Self::Stalled { .. } => "stalled",
            Self::GroupOwner { .. } => "group-owner",
            Self::GroupMoving { .. } => "group-moving",
            Self::GroupState { .. } => "group-state",
            Self::ResourceState { .. } => "resource-state",
            Self::ResourceRestart { .. } => "resource-restart",
            Self::MonitorCrashed { .. } => "monitor-crashed",
            Self::MonitorRestarted { .. } => "monitor-restarted",
            Self::EntryPointHangs { .. } => "entry-point-hangs",
            Self::ResourceIsolated { .. } => "resource-isolated",
            Self::ResourcesTerminated { .. } => "resources-terminated",
            Self::StoreFailed { .. } => "store-failed",
            Self::DatagramsDropped { .. } => "datagrams-dropped",
            Self::UpdateApplied { .. } => "update-applied",
            Self::DiskLost { .. } => "disk-lost",
            Self::Refused { .. } => "refused",
            Self::UpdateWaits { .. } => "update-waits",
            Self::InterfaceChanged { .. } => "interface-changed",
            Self::NotRealtime { .. } => "not-realtime",
            Self::Flood { .. } => "flood",
            Self::AdministratorAsked { .. } => "administrator-asked",
            Self::NodeState { .. } => "node-state",
            Self::VersionRefused { .. } => "version-refused",
            Self::EventsNotSent { .. } => "events-not-sent",
            Self::NetworkState { .. } => "network-state",
            Self::InterfaceState { .. } => "interface-state",
            Self::DelaysSafe { .. } => "delays-safe",
            Self::Evicted { .. } => "evicted",
            Self::NodeAdmitted { .. } => "node-admitted",
            Self::VotesChanged { .. } => "votes-changed",
            Self::WitnessOpened { .. } => "witness-opened",
            Self::QuorumForced { .. } => "quorum-forced",
            Self::Forked { .. } => "forked",
            Self::Yielded { .. } => "yielded",
            Self::FenceStarted { .. } => "fence-started",
            Self::FenceFailed { .. } => "fence-failed",
            Self::FenceUnready { .. } => "fence-unready",
            Self::WatchdogFailed { .. } => "watchdog-failed",
            Self::GroupPreempted { .. } => "group-preempted",
            Self::MirrorChanged { .. } => "mirror-changed",
            Self::WitnessYielded => "witness-yielded",
        }
    }

    /// May begin a story: a start, a request, silence or a sign of life, a failure. Every other kind
    /// follows from something and names it.
    #[must_use]
    pub const fn may_be_root(&self) -> bool {
        !matches!(
            self,
            Self::RegroupStage { .. }
                | Self::WitnessWon { .. }
                | Self::ViewInstalled { .. }
                | Self::WaitOver { .. }
                | Self::GroupOwner { .. }
                | Self::GroupMoving { .. }
                | Self::GroupState { .. }
                | Self::GroupPreempted { .. }
                | Self::ResourceRestart { .. }
                | Self::FenceStarted { .. }
                | Self::FenceFailed { .. }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_its_name() {
        // The error names all that there are.
        let error = serde_json::from_str::<EventKind>(r#"{"event":"eclipse"}"#).unwrap_err();
        let told = error.to_string();
        let known: Vec<&str> = told.split('`').skip(3).step_by(2).collect();
        assert_eq!(known, EventKind::NAMES);
        let kind = EventKind::WaitOver { node: NodeId::new(1).unwrap() };
        let json = serde_json::to_value(&kind).unwrap();
        assert_eq!(json["event"], kind.name());
    }
}
