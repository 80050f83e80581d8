//! The core's inputs and outputs. They are plain data, so that the simulator and the daemon drive
//! the same code.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wolfpack_admin::api::Reply;
use wolfpack_admin::call::Call;
use wolfpack_types::backup::Backup;
use wolfpack_types::event::{Event, Proof, StampedEvent};
use wolfpack_types::fence::FenceReport;
use wolfpack_types::heartbeat::{HeartbeatCommand, HeartbeatNotice};
use wolfpack_types::hold::{HoldCommand, HoldEvent};
use wolfpack_types::interfaces::InterfaceReport;
use wolfpack_types::log::ObjectChange;
use wolfpack_types::membership::WitnessSpec;
use wolfpack_types::monitor::{MonitorCommand, MonitorEvent, WatchdogState};
use wolfpack_types::objects::{Cluster, Node};
use wolfpack_types::pair::{Challenge, Challenged};
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::register::{RegisterCommand, RegisterEvent};
use wolfpack_types::store::Persist;
use wolfpack_types::{Force, Incarnation, Instant, NetworkId, NodeId, NodeInc, View};

/// One thing that happened. Contract: one input, drain [`crate::Core::poll_output`] fully, next
/// input; call with [`Input::Deadline`] when [`crate::Core::next_deadline`] has come.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Input {
    /// A deadline has come, or may have.
    Deadline,
    /// A message of a peer's core, in order.
    Peer {
        from: NodeInc,
        message: PeerMessage,
    },
    /// The failure detector says.
    Heartbeat(HeartbeatNotice),
    /// This step, and all before it, are durable.
    Persisted {
        id: u64,
    },
    /// The store failed: no durability any more.
    StoreFailed {
        error: String,
    },
    Register(RegisterEvent),
    Monitor(MonitorEvent),
    /// Nothing of this instance of a node runs any more, and this proves it.
    Dead {
        who: NodeInc,
        proof: Proof,
    },
    /// `cluster create`: the witness disk is prepared. Answered like a request.
    Create {
        id: u64,
        cluster: Cluster,
        entropy: u128,
    },
    /// An administrator's request. `entropy` makes new identities and random placement.
    Request {
        id: u64,
        entropy: u128,
        /// With who asks. (Its tagged form needs a format that describes itself: recorded as JSON.)
        #[serde(with = "crate::json")]
        call: Call,
    },
    /// The service is to leave cleanly (SIGTERM).
    Leave,
    /// Wall clock, milliseconds since 1970, for stamps; told once a second or so.
    /// `ahead_s`: what local time is ahead of UTC now, for the hours of failback.
    WallClock {
        ms: u64,
        ahead_s: i32,
    },
    /// The client of this request has hung up: its watch ends. One that does not exist is no error.
    Unwatch {
        id: u64,
    },
    /// Asks for a consistent copy of the database: answered by [`Output::Backup`], or by a reply.
    Backup {
        id: u64,
    },
    /// Authoritative restore of this backup (read and checked). Answered like a request.
    Restore {
        id: u64,
        backup: Box<Backup>,
        /// Nodes asserted not to run.
        dead: BTreeSet<NodeId>,
        /// It may be of another cluster.
        foreign: bool,
    },
    /// Something happened in another part of the service: to be logged as an event of this node.
    Report(#[serde(with = "crate::json")] Event),
    /// The agents that [`Output::Fence`] asked for have ended.
    Fenced {
        node: NodeId,
        report: FenceReport,
    },
    /// The guard says how this node's watchdog timer is.
    Watchdog(#[serde(with = "crate::json")] WatchdogState),
    /// The running cluster is to make way for this backup ([`Self::Restore`] follows in the next instance).
    StopForRestore {
        id: u64,
        backup: Box<Backup>,
        dead: BTreeSet<NodeId>,
        foreign: bool,
    },
    /// What an earlier instance ended with ([`ExitReason::StartsOver`]): a restored cluster descends from these forces.
    Lineage(Vec<Force>),
    /// Whether the guard could hold everything that runs (H9). Until the first, it cannot.
    GuardCanHold(bool),
    /// From the guard.
    Hold(HoldEvent),
    /// The interfaces of all of this node's networks, at the start and after each change.
    Interfaces(Vec<InterfaceReport>),
    /// This machine has not booted since it ran this instance, so its guard has silenced that one and
    /// all later ones (P7). Told at the start.
    FirstOfBoot(Incarnation),
    /// The answer to [`Output::Challenge`].
    Challenged(Challenge),
}

/// One thing to do.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub enum Output {
    /// Send to the instance of the node that is there now.
    Send {
        to: NodeId,
        message: PeerMessage,
    },
    Heartbeat(HeartbeatCommand),
    /// Carry out in order, then answer [`Input::Persisted`].
    Persist {
        id: u64,
        step: Persist,
    },
    Register(RegisterCommand),
    Monitor {
        /// Which one; [`wolfpack_types::monitor::DEFAULT_MONITOR`] runs always, others from their
        /// first command on.
        monitor: u32,
        command: MonitorCommand,
    },
    Reply {
        id: u64,
        #[serde(serialize_with = "crate::json::serialize")]
        reply: Reply,
    },
    /// To be logged: an event of this node.
    Event(#[serde(serialize_with = "crate::json::serialize")] Box<StampedEvent>),
    /// To be logged: events of other nodes, each for the first time as far as is known here.
    Replicated(#[serde(serialize_with = "crate::json::serialize")] Vec<StampedEvent>),
    /// From now on the register commands go to this witness, or to none; until it is open they
    /// fail. At the start the witness of the configuration is open, and this comes only if the
    /// views speak of another one (told apart by `id`).
    OpenWitness(Option<WitnessSpec>),
    /// This instance is over.
    Exit(ExitReason),
    /// The copy that [`Input::Backup`] asked for, to be written where its asker wants it. The asker
    /// is answered when that is done.
    Backup {
        id: u64,
        backup: Box<Backup>,
    },
    /// This instance of an evicted node does not go though it was told to: its session is to be dropped
    /// and the instance refused for good. A later instance of the node may come.
    Expel(NodeInc),
    /// The machine of this lost instance is to be ended by its agents, in order, until one succeeds;
    /// answered by [`Input::Fenced`]. After `until` (own time) the proof is not needed any more, and
    /// no further agent is started.
    Fence {
        who: NodeInc,
        until: Instant,
    },
    /// A node that joined later, or is another machine now: the driver is to hear it, and the files of
    /// this node are to name it. Without a contact: it is where the configuration has it, whatever was
    /// said by [`Output::Greet`].
    Meet(Node),
    /// A former witness is to be told that this established view counts another one, so that a node
    /// that knows the former alone learns where to ask (P5). Nothing depends on it: no answer.
    LeaveWitness {
        former: WitnessSpec,
        view: View,
    },
    /// Others say that this node joined later, or is another machine now: the driver is to hear it. No
    /// file names it: the own database, which may be old, will say by [`Output::Meet`] what holds.
    Greet(Node),
    /// For the object log. After a restart, what the last updates did may be said again.
    Objects(Vec<ObjectChange>),
    /// To the guard.
    Hold(HoldCommand),
    /// Ask whether another machine has one of these addresses; answered by [`Input::Challenged`].
    Challenge(Vec<Challenged>),
    /// To the guard: whether this instance continues when the end of its lease ends its resources (T7).
    OutlivesLease(bool),
}

/// Why an instance ends. The service ends its resources through the guard, then itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ExitReason {
    /// An established view excluded it: start a new instance.
    Excluded,
    /// It left cleanly; all peers that could be told were told.
    Left,
    /// The whole cluster is shut down: it stays down until it is started again.
    ShutDown,
    /// No durability.
    StoreFailed(String),
    /// The own clock stood still for longer than the lease allows, or the guard has ended
    /// everything: this instance may own nothing any more.
    Fenced(String),
    /// The node was evicted: it stays down until an administrator adds it again.
    Evicted,
    /// An administrator gave this node's copy of the cluster up: the store is removed (its
    /// incarnation goes on), then the node starts as a learner.
    Discarded,
    /// The cluster speaks a later version of the protocol than this release.
    Outdated(String),
    /// A backup is to be restored: as [`Self::Discarded`], on all members, after their groups have ended. With the
    /// forces that the cluster descends from, for [`Input::Lineage`].
    StartsOver(Vec<Force>),
}

/// How the core is set up. The same on every node but for `me`, `loaded`, `seed`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CoreConfig {
    pub me: NodeInc,
    pub cluster: wolfpack_types::ClusterId,
    /// Configured nodes and their names.
    pub nodes: std::collections::BTreeMap<NodeId, String>,
    pub networks: Vec<String>,
    /// Those of them that carry no cluster traffic.
    pub client_networks: BTreeSet<NetworkId>,
    pub votes: wolfpack_types::VoteTable,
    pub quorum: wolfpack_types::membership::QuorumType,
    /// The witness in words, if there is one.
    pub witness: Option<String>,
    pub exclusion: wolfpack_types::register::Exclusion,
    pub times: wolfpack_types::Times,
    pub loaded: wolfpack_types::store::Loaded,
    /// For jitter; the only randomness there is.
    pub seed: u64,
    pub rules: wolfpack_types::Rules,
    pub events: EventStart,
    /// The nodes that can be ended from outside, and by which agents, in order.
    pub fencing: std::collections::BTreeMap<NodeId, Vec<String>>,
    /// What this release speaks; another range only where a test plays another release.
    #[serde(skip)]
    pub versions: wolfpack_types::VersionRange,
}

/// Where the event log goes on.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct EventStart {
    /// The number after the last one in the log of this node; a new instance begins at the first number
    /// of its own if that is higher.
    pub next: u64,
    /// Wall clock at the start, milliseconds since 1970; 0: not known yet.
    pub wall_ms: u64,
    /// The newest events that the log has kept, of all nodes, in any order: what the others need
    /// not send again, and what can be sent to them.
    #[serde(with = "crate::json")]
    pub recent: Vec<StampedEvent>,
}

impl CoreConfig {
    /// The name of a node; a question mark for one that is not known.
    pub(crate) fn node_name(&self, node: NodeId) -> &str {
        self.nodes.get(&node).map_or("?", String::as_str)
    }

    pub(crate) fn network_name(&self, network: NetworkId) -> String {
        let name = self.networks.get(usize::from(network.0));
        name.cloned().unwrap_or_else(|| network.0.to_string())
    }

    /// The network of this name, if it carries heartbeats.
    pub(crate) fn heartbeat_network(&self, name: &str) -> Option<NetworkId> {
        let position = self.networks.iter().position(|network| network == name)?;
        let network = NetworkId(u8::try_from(position).ok()?);
        (!self.client_networks.contains(&network)).then_some(network)
    }

    /// The witness of the configuration: open at the start, and that of the first view.
    #[must_use]
    pub fn configured_witness(&self) -> Option<WitnessSpec> {
        let kind = self.quorum.witness_kind()?;
        let place = self.witness.clone()?;
        Some(WitnessSpec {
            place,
            kind,
            exclusion: self.exclusion,
            id: self.cluster.0,
            checkpoint_bytes: 0,
        })
    }
}

/// How long a request may wait for the locker before it is answered with "regrouping".
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
