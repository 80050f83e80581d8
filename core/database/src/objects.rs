//! New groups and resources, with the default of everything that is not given.

use std::collections::BTreeMap;

use wolfpack_types::condition::Condition;
use wolfpack_types::event::Cause;
use wolfpack_types::objects::{Group, Policy, Resource, ResourceState, ResourceType, Wanted};
use wolfpack_types::policy::{Decision, GroupPolicy, Placing};
use wolfpack_types::{GroupId, NodeId, ResourceId, Seq};

/// A group as it begins: offline, and without an owner.
pub fn new_group(id: GroupId, name: &str, preferred: Vec<NodeId>) -> Group {
    Group {
        id,
        name: name.into(),
        wanted: Wanted::Offline,
        owner: None,
        owned_since: Seq::default(),
        policy: GroupPolicy { preferred, ..GroupPolicy::default() },
        moving: None,
        released: false,
        failovers_wall_ms: Vec::new(),
        failbacks_wall_ms: Vec::new(),
        failed: None,
        preempted: None,
        because: Cause::Created,
        decision: Decision::default(),
    }
}

/// A resource as it begins: offline until it is brought online, with the default policy.
pub fn new_resource(
    id: ResourceId,
    name: &str,
    group: GroupId,
    kind: ResourceType,
    depends_on: Vec<ResourceId>,
    properties: BTreeMap<String, String>,
) -> Resource {
    Resource {
        id,
        name: name.into(),
        group,
        kind,
        wanted: Wanted::Offline,
        depends_on,
        any_of: Vec::new(),
        properties,
        policy: Policy::default(),
        placing: Placing::default(),
        state: ResourceState::Offline,
        state_by: None,
        state_why: String::new(),
        condition: Condition::default(),
        reported: None,
    }
}
