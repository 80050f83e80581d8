//! Groups that run on several nodes at once. Such a group is a *definition*, which has no owner. The
//! leader makes one ordinary group of it for each node: an *instance*, which never moves.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::condition::Concern;
use wolfpack_types::objects::GroupState;

use crate::replica::{PromotionCost, Role};

/// The property of a definition that names its nodes, or is [`ALL`].
pub const EVERY: &str = "every";
pub const ALL: &str = "all";
/// The property of a group that names the definitions whose instances must be online on its node.
pub const NEEDS: &str = "needs";
/// The property of a group that keeps it with the standby of what it needs.
pub const ON_STANDBY: &str = "on_standby";

/// No name that a user can give has it.
const SEPARATOR: char = '@';

/// The name of the instance of a group or resource.
#[must_use]
pub fn name(definition: &str, node: &str) -> String {
    format!("{definition}{SEPARATOR}{node}")
}

#[must_use]
pub fn is_instance(name: &str) -> bool {
    name.contains(SEPARATOR)
}

/// The name of an instance's definition. Any other name stays as it is.
#[must_use]
pub fn definition(name: &str) -> &str {
    name.split_once(SEPARATOR).map_or(name, |(definition, _)| definition)
}

/// A clone on one of its nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct InstanceStatus {
    pub node: String,
    /// Of that node, if it has joined a running cluster. The others are in every configuration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<std::net::IpAddr>,
    pub state: GroupState,
    /// It is to run: the group is wanted online, and the node is a member that is not drained.
    pub expected: bool,
    /// Why it is not online; may be empty.
    pub why: String,
    /// What is wrong with its resources that are online, by their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub concerns: BTreeMap<String, Vec<Concern>>,
    /// Present if the group has a primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<ReplicaStatus>,
    /// Present for an up-to-date standby whose promotion would be slow or lose something.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion_cost: Option<PromotionCost>,
    /// Directories on that node with writes that the primary may lack. Only a person deletes them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub set_aside: Vec<String>,
}

impl InstanceStatus {
    /// Somebody has stopped a resource of it, which stays online in name only.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.concerns.values().flatten().any(Concern::is_requested_stop)
    }
}

/// The part of an instance in replication.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaStatus {
    pub role: Role,
    /// It may become the primary, because its copy is up to date, or by its agent's score.
    pub good: bool,
    /// What a standby has still to apply, rounded down to a power of two; 0 below 1 MiB.
    pub lag_bytes: u64,
    /// A failover can lose the last acknowledged writes.
    pub may_lose: bool,
}
