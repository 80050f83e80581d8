//! Networks, interfaces and paths as administrators see them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::networks::{InterfaceState, NetworkState};

/// One network, as the leader judges it by all nodes' reports.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NetworkStatus {
    pub name: String,
    /// None: no leader has judged it yet.
    pub state: Option<NetworkState>,
    /// Why it is not up, for people.
    pub why: String,
    pub interfaces: Vec<InterfaceStatus>,
    /// The paths from the answering node over this network; empty unless asked for.
    pub paths: Vec<PathDetail>,
}

/// One node's interface on a network.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct InterfaceStatus {
    pub network: String,
    pub node: String,
    pub state: Option<InterfaceState>,
    pub why: String,
}

/// What was measured on one path from the answering node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PathDetail {
    pub node: String,
    pub up: bool,
    /// Since the last heartbeat.
    pub silence_ms: u64,
    pub sent: u64,
    pub received: u64,
    pub lost: u64,
    pub reordered: u64,
    /// Thousandths lost of the newest heartbeats (up to 64).
    pub loss_permille: u32,
    /// Those heartbeats, oldest first: `.` came, `x` did not.
    pub history: String,
    pub jitter_us: u64,
    pub round_trip: Option<RoundTripStatus>,
    /// The last times that heartbeats did not come, oldest first.
    pub gaps: Vec<GapStatus>,
}

/// Round trips in microseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RoundTripStatus {
    pub last_us: u64,
    pub smoothed_us: u64,
    pub min_us: u64,
    pub max_us: u64,
}

/// Heartbeats in a row that did not come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GapStatus {
    /// How long ago the next one came.
    pub ago_ms: u64,
    pub missed: u32,
    pub silence_ms: u64,
}

/// How late the network driver runs on this machine, in microseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DelayStatus {
    pub worst_us: u64,
    pub worst_ever_us: u64,
    /// What the configured times allow: a third of the time in which a lost node is detected.
    pub allowed_us: u64,
}

/// How this node's network driver fares. All counters run from the start of the service.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DriverStatus {
    /// `io_uring` or `epoll`.
    pub event_loop: String,
    /// Whether its thread runs at SCHED_RR, before all ordinary work of the machine.
    pub realtime: bool,
    /// Whether the memory of the service is locked, so that it never waits for a page.
    pub memory_locked: bool,
    pub delays: DelayStatus,
    /// How late it ran, and how often; only what occurred, the shortest first.
    pub lateness: Vec<LatenessStatus>,
    /// Datagrams that came in, those refused included.
    pub received: u64,
    /// Datagrams that the kernel took.
    pub sent: u64,
    /// Times that the thread was woken.
    pub turns: u64,
    /// What was refused, by kind; only what occurred.
    pub refused: Vec<RefusedStatus>,
    /// The configured networks.
    #[serde(default)]
    pub networks: Vec<AddressStatus>,
}

/// The addresses of the nodes on one network.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AddressStatus {
    pub name: String,
    /// It carries heartbeats and messages of the cluster.
    pub cluster: bool,
    /// It carries the traffic of clients.
    pub clients: bool,
    /// By the name of the node.
    pub addresses: BTreeMap<String, IpAddr>,
}

/// So often the driver ran late by less than this, and not by less than half of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LatenessStatus {
    /// None: longer than all that is told apart.
    pub below_us: Option<u64>,
    pub count: u64,
}

/// Datagrams that were refused for one reason.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RefusedStatus {
    /// `unknown-sender`, `replayed` ...
    pub kind: String,
    /// The same in words.
    pub meaning: String,
    pub count: u64,
}
