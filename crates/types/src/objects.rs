//! The objects of the cluster database.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cause::Cause;
use crate::membership::QuorumConfig;
pub use crate::policy::Policy;
use crate::policy::{Decision, GroupPolicy, Losses, NodePolicy, Placing};
pub use crate::resource_type::ResourceType;
use crate::security::PublicKey;
use crate::{ClusterId, GroupId, Guid, NodeId, NodeInc, ResourceId, Seq};

/// Groups and resources of a cluster together. Far above any real one; it bounds every walk over them.
pub const OBJECTS_MAX: usize = 16_000;

/// In the reason of an online resource's state, if it runs with former properties.
pub const UNTIL_RESTART: &str = "not in force until it restarts";

/// The cluster itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Cluster {
    pub id: ClusterId,
    pub name: String,
    pub quorum: QuorumConfig,
    /// An administrator works on all of it: failures are reported, and nothing follows from them.
    pub maintenance: bool,
}

/// A configured node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    pub name: String,
    /// No group is placed on it; it keeps what it has, unless it is drained.
    pub paused: bool,
    /// Paused, and its groups are to leave it.
    pub drain: bool,
    /// Out of the cluster until it is added again; it counts for nothing.
    pub evicted: bool,
    pub policy: NodePolicy,
    pub losses: Losses,
    /// Of a node that joined later or was readdressed; the others are in every node's configuration.
    pub contact: Option<Contact>,
}

/// Where a node that joined a running cluster is found, and by what it is known.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Contact {
    /// By the name of the network.
    pub addresses: BTreeMap<String, IpAddr>,
    pub public_key: PublicKey,
    /// Made from the machine's own identity (`/etc/machine-id`), so that its copy is noticed.
    pub machine: Guid,
    /// The update that has admitted or readdressed it; of two contacts of one node the later holds.
    #[serde(default)]
    pub since: Seq,
}

impl Contact {
    /// The `machine` of a founding node, which has never applied with its identity.
    pub const FOUNDER: Guid = Guid(0);
}

impl Node {
    /// Its contact, if it has joined with a token.
    #[must_use]
    pub fn admission(&self) -> Option<&Contact> {
        self.contact.as_ref().filter(|contact| contact.machine != Contact::FOUNDER)
    }

    /// A node as it begins: active.
    #[must_use]
    pub fn new(id: NodeId, name: String) -> Self {
        let policy = NodePolicy::default();
        Self {
            id,
            name,
            paused: false,
            drain: false,
            evicted: false,
            policy,
            losses: Losses::default(),
            contact: None,
        }
    }
}

/// The state that the administrator has asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Wanted {
    Online,
    #[default]
    Offline,
}

/// A group: the unit of failover.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Group {
    pub id: GroupId,
    pub name: String,
    pub wanted: Wanted,
    /// Who alone may run it. Changes only as P7 allows.
    pub owner: Option<NodeInc>,
    /// Position of the update that named the owner; zero before the first. An ownership is this
    /// position: the same instance may own a group twice.
    pub owned_since: Seq,
    pub policy: GroupPolicy,
    /// A move under way.
    pub moving: Option<Move>,
    /// The owner's instance has said that nothing of the group runs, and no new owner is named yet.
    pub released: bool,
    /// Failures that moved it, with the wall clock in milliseconds: the failover threshold counts
    /// them over its period.
    pub failovers_wall_ms: Vec<u64>,
    /// Returns to a preferred owner, likewise: they are limited too.
    pub failbacks_wall_ms: Vec<u64>,
    /// Beyond its thresholds: left as it is until an administrator acts.
    pub failed: Option<String>,
    /// Offline, whatever is wanted, because this group of higher priority needs the room; until there
    /// is room again.
    pub preempted: Option<GroupId>,
    /// Why it came to need another owner, and how this one was found.
    pub because: Cause,
    pub decision: Decision,
}

/// Where a group is going, and why.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Move {
    pub to: NodeId,
    pub cause: Cause,
    pub decision: Decision,
}

/// A resource.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Resource {
    pub id: ResourceId,
    pub name: String,
    pub group: GroupId,
    pub kind: ResourceType,
    pub wanted: Wanted,
    /// Resources of the same group that must be online before this one.
    pub depends_on: Vec<ResourceId>,
    /// Sets of them of which one that is online is enough.
    pub any_of: Vec<Vec<ResourceId>>,
    /// Private properties, checked by the type.
    pub properties: BTreeMap<String, String>,
    pub policy: Policy,
    pub placing: Placing,
    /// Volatile: as the owner last said.
    pub state: ResourceState,
    pub state_by: Option<NodeInc>,
    pub state_why: String,
    /// Volatile too. Rows have no place for it.
    #[serde(skip)]
    pub condition: crate::condition::Condition,
    /// Volatile: the load that it reports.
    pub reported: Option<u32>,
}

impl Resource {
    /// The load that it counts for: what it reports, but no less than half and no more than twice of the
    /// weight that was set. So no application takes or gives away a node by a wrong figure.
    #[must_use]
    pub fn load(&self) -> u32 {
        let weight = self.placing.weight;
        let bounds = (weight.div_ceil(2), weight.saturating_mul(2));
        self.reported.map_or(weight, |load| load.clamp(bounds.0, bounds.1))
    }

    /// Whether what it depends on is there, where `online` says so of each.
    pub fn is_supported(&self, online: impl Fn(ResourceId) -> bool) -> bool {
        let alternative = |id: &ResourceId| self.any_of.iter().any(|set| set.contains(id));
        self.depends_on.iter().all(|id| alternative(id) || online(*id))
            && self.any_of.iter().all(|set| set.iter().any(|id| online(*id)))
    }
}

/// States of a resource.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ResourceState {
    #[default]
    Offline,
    OnlinePending,
    Online,
    OfflinePending,
    Failed,
}

impl fmt::Display for ResourceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Offline => "offline",
            Self::OnlinePending => "online-pending",
            Self::Online => "online",
            Self::OfflinePending => "offline-pending",
            Self::Failed => "failed",
        })
    }
}

/// The state of a group, which follows from those of its resources. The glossary explains each.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum GroupState {
    Offline,
    Pending,
    PartialOnline,
    Online,
    Failed,
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Offline => "offline",
            Self::Pending => "pending",
            Self::PartialOnline => "partial-online",
            Self::Online => "online",
            Self::Failed => "failed",
        })
    }
}
