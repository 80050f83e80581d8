//! The reasons why a group needs a new owner, and the proofs of the former owner's death.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// Why a decision was taken.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    #[default]
    Created,
    Administrator,
    /// The owner left the view and its lease, with margin, was over.
    OwnerLost {
        node: NodeId,
        view: String,
    },
    /// The owner's death is proven.
    OwnerProvenDead {
        node: NodeId,
        proof: Proof,
    },
    OwnerLeft {
        node: NodeId,
    },
    ResourceFailed {
        resource: String,
    },
    /// The owner started a new instance.
    OwnerRestarted {
        node: NodeId,
    },
    /// A preferred owner has returned.
    Failback {
        node: NodeId,
    },
    /// A group of higher priority needs the room on its node, and there is room elsewhere.
    MadeRoom {
        group: String,
    },
    /// It had no room to run, and there is some on this node.
    Room {
        node: NodeId,
    },
    /// Nothing of it ran, and its owner had no good copy of this mirrored disk.
    NoGoodCopy {
        disk: String,
    },
    /// The network of one of its addresses did not work on this node.
    NetworkLost {
        node: NodeId,
        network: String,
    },
    /// The instance of this group, which it needs, could not serve it.
    NoInstance {
        group: String,
    },
    /// It follows the standby of this group.
    Standby {
        group: String,
    },
}

impl Cause {
    /// Whether a node has failed: nobody asked for the move.
    #[must_use]
    pub const fn is_failure(&self) -> bool {
        matches!(
            self,
            Self::OwnerLost { .. } | Self::OwnerProvenDead { .. } | Self::OwnerRestarted { .. }
        )
    }

    /// Whether anything has failed: a node, a resource, a network or a copy.
    #[must_use]
    pub const fn is_failover(&self) -> bool {
        self.is_failure()
            || matches!(
                self,
                Self::ResourceFailed { .. }
                    | Self::NetworkLost { .. }
                    | Self::NoGoodCopy { .. }
                    | Self::NoInstance { .. }
            )
    }

    /// The cause as a clause, with the nodes by name.
    #[must_use]
    pub fn in_words(&self, name: impl Fn(NodeId) -> String) -> String {
        match self {
            Self::Created => "it was created there".into(),
            Self::Administrator => "an administrator moved it".into(),
            Self::OwnerLost { node, .. } => {
                format!("node {} was lost and its lease had expired", name(*node))
            }
            Self::OwnerProvenDead { node, proof: Proof::Fenced } => {
                format!("node {} was fenced", name(*node))
            }
            Self::OwnerProvenDead { node, proof } => {
                format!("node {} stopped running its resources ({proof})", name(*node))
            }
            Self::OwnerLeft { node } => {
                format!("node {} was drained or left the cluster", name(*node))
            }
            Self::ResourceFailed { resource } => {
                format!("resource '{resource}' failed on its former node")
            }
            Self::OwnerRestarted { node } => {
                format!("the cluster service of node {} restarted", name(*node))
            }
            Self::Failback { node } => {
                format!("its preferred owner {} has returned", name(*node))
            }
            Self::MadeRoom { group } => {
                format!("group '{group}' of higher priority needed the capacity")
            }
            Self::Room { node } => format!("node {} has capacity for it", name(*node)),
            Self::NetworkLost { node, network } => {
                format!("network '{network}' did not work on node {}", name(*node))
            }
            Self::NoInstance { group } => {
                format!("group '{group}' could not serve it on its former node")
            }
            Self::Standby { group } => format!("it follows the standby of group '{group}'"),
            Self::NoGoodCopy { disk } => {
                format!("its former node had no up-to-date copy of disk '{disk}'")
            }
        }
    }
}

/// Who proved a death (P7).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Proof {
    /// `Exit`, sent after everything was stopped.
    Exit,
    /// The guard saw that nothing runs.
    AllTerminated,
    /// A fencing agent ended the machine.
    Fenced,
}

impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Exit => "it reported this when it left",
            Self::AllTerminated => "its guard reported this",
            Self::Fenced => "a fencing agent switched it off",
        })
    }
}
