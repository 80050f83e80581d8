//! The failure detector: tracks peers and the paths to them, acknowledges heartbeats under a mask,
//! computes this node's lease, and detects pauses of this machine.
//!
//! The crate is pure: it has no socket, clock or thread. The driver thread of `netdrv` and the
//! simulator drive it alike: pass one [`Input`] to [`Detector::handle`], drain
//! [`Detector::poll_output`], then pass the next input no later than [`Detector::next_deadline`].
//! The detector reports which nodes are reachable and when this node's lease ends (protocol P6,
//! P11). It decides neither membership nor ownership.

#![forbid(unsafe_code)]

mod detector;
mod figures;
mod lease;
mod pause;
mod peer;
#[cfg(test)]
mod proptests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_types::heartbeat::{Heartbeat, HeartbeatCommand, HeartbeatNotice};
use wolfpack_types::{NetworkId, NodeId, NodeInc, Rules, Times};

pub use detector::Detector;

/// Configuration of a [`Detector`].
#[derive(Clone, Debug)]
pub struct DetectorConfig {
    /// This node and its current incarnation.
    pub me: NodeInc,
    /// The cluster's timing parameters.
    pub times: Times,
    /// The networks over which each peer can be reached.
    pub paths: BTreeMap<NodeId, BTreeSet<NetworkId>>,
    /// The protocol rules in force. Only the simulator disables any.
    pub rules: Rules,
}

/// An event for the detector to handle.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// The time returned by [`Detector::next_deadline`] has been reached.
    Deadline,
    /// An authenticated heartbeat.
    Received {
        network: NetworkId,
        from: NodeId,
        heartbeat: Heartbeat,
    },
    Command(HeartbeatCommand),
    /// A session with the peer has begun. The peer can now receive from this node and is waiting
    /// for a heartbeat.
    Introduced {
        node: NodeId,
    },
    /// Adds a peer, or resets one whose node number now belongs to a different machine.
    Meet {
        node: NodeId,
        networks: BTreeSet<NetworkId>,
    },
    /// An ICMP unreachable or a failed send on a path. Triggers probes but decides nothing.
    PathHint {
        network: NetworkId,
        node: NodeId,
    },
    /// The kernel's state of the local interface on a network. `works` is false if the interface is
    /// missing, is down, has no carrier or has lost its address. Only reported; it decides nothing.
    Interface {
        network: NetworkId,
        works: bool,
    },
    /// Incoming heartbeats have woken the driver: if this node's heartbeats are due soon, send them
    /// now. This is only an optimization that saves wakeups.
    Awake,
}

/// An action for the driver to carry out.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// A heartbeat to send immediately: it carries the current time and acknowledgements.
    Transmit {
        network: NetworkId,
        to: NodeId,
        heartbeat: Heartbeat,
    },
    Notice(HeartbeatNotice),
}
