//! Small databases and their objects, for tests.

use std::collections::BTreeMap;

use wolfpack_kinds as kinds;
use wolfpack_kinds::schema::{Traits, TypeSchema, optional};
use wolfpack_types::event::Cause;
use wolfpack_types::membership::{QuorumConfig, QuorumType};
use wolfpack_types::objects::{Cluster, Group, Node, Resource, ResourceType, Wanted};
use wolfpack_types::policy::{Decision, GroupPolicy};
use wolfpack_types::resource_type::Origin;
use wolfpack_types::update::{LogEntry, Update};
use wolfpack_types::{
    Ballot, ClusterId, Force, GroupId, Guid, Incarnation, NodeId, NodeInc, ResourceId, Seq,
};

use super::{Change, Database};
use crate::new_resource;

pub fn node(id: u8) -> NodeId {
    NodeId::new(id).unwrap()
}

pub fn instance(id: u8, inc: u64) -> NodeInc {
    NodeInc::new(node(id), Incarnation(inc))
}

pub const fn gid(id: u128) -> GroupId {
    GroupId(Guid(id))
}

pub const fn rid(id: u128) -> ResourceId {
    ResourceId(Guid(id))
}

pub fn ballot(counter: u64) -> Ballot {
    Ballot::new(Force::default(), counter, node(1))
}

/// A policy with these preferred owners.
pub fn preferred(nodes: &[u8]) -> GroupPolicy {
    let preferred = nodes.iter().map(|&n| node(n)).collect();
    GroupPolicy { preferred, ..GroupPolicy::default() }
}

pub fn group(id: u128, name: &str) -> Group {
    Group {
        id: gid(id),
        name: name.into(),
        wanted: Wanted::Offline,
        owner: None,
        owned_since: Seq(0),
        policy: GroupPolicy::default(),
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

pub fn resource(id: u128, name: &str, depends_on: &[u128]) -> Resource {
    let depends_on = depends_on.iter().map(|&d| rid(d)).collect();
    let properties = BTreeMap::from([("command".into(), "/bin/true".into())]);
    new_resource(
        rid(id),
        name,
        gid(1),
        ResourceType::parse("generic-application").unwrap(),
        depends_on,
        properties,
    )
}

/// Registers a plug-in with these traits, whose one property is `ip`.
pub fn plug_in(db: &mut Database, traits: Traits) -> ResourceType {
    let schema = TypeSchema {
        name: "acme".into(),
        origin: Origin::Library { file: "acme.so".into(), version: "1".into() },
        properties: vec![optional("ip", "", None)],
        traits,
        ..kinds::all()[0].clone()
    };
    let mut registration = schema.registration();
    registration.ops.push(schema.traits_value());
    apply(db, Update::Tree(registration));
    ResourceType::parse(&schema.name).unwrap()
}

/// Applies as the log would; returns what the entry did.
pub fn apply_at(db: &mut Database, wall_ms: u64, update: Update) -> super::Applied {
    let entry = LogEntry {
        ballot: ballot(1),
        seq: db.seq.next(),
        wall_ms,
        request: None,
        update,
        cause: None,
    };
    db.apply(&entry)
}

/// Applies what must make sense.
pub fn apply(db: &mut Database, update: Update) -> Vec<Change> {
    let applied = apply_at(db, 1_000, update);
    assert_eq!(applied.outcome, Ok(()));
    applied.changes
}

pub fn assign(db: &mut Database, id: u128, owner: NodeInc, cause: Cause) -> Vec<Change> {
    let after = db.groups[&gid(id)].owned_since;
    apply(
        db,
        Update::AssignOwner { group: gid(id), owner, cause, decision: Decision::default(), after },
    )
}

/// Group 1 is given up on its present owner.
pub fn failure(db: &Database, id: u128, why: &str) -> Update {
    let since = db.groups[&gid(1)].owned_since;
    Update::GroupFailed { group: gid(1), since, resource: rid(id), why: why.into() }
}

/// A cluster of nodes n1, n2, .. and nothing else.
pub fn cluster(nodes: u8) -> Database {
    let mut db = Database::default();
    let cluster = Cluster {
        id: ClusterId(Guid(7)),
        name: "pack".into(),
        quorum: QuorumConfig::of(QuorumType::NodeAndDisk, None),
        maintenance: false,
    };
    let nodes = (1..=nodes).map(|i| Node::new(node(i), format!("n{i}"))).collect();
    apply(&mut db, Update::CreateCluster { cluster, nodes });
    db
}

/// Group `web` (1): `disk` (1); `ip` (2); `app` (3) on both. Wanted online, owned by nobody.
pub fn web(nodes: u8) -> Database {
    let mut db = cluster(nodes);
    apply(&mut db, Update::CreateGroup(group(1, "web")));
    let kinds = [
        (1, "disk", ResourceType::parse("physical-disk").unwrap(), &[][..]),
        (2, "ip", ResourceType::parse("ip-address").unwrap(), &[]),
        (3, "app", ResourceType::parse("generic-application").unwrap(), &[1, 2]),
    ];
    for (id, name, kind, deps) in kinds {
        let made = Resource { kind, ..resource(id, name, deps) };
        apply(&mut db, Update::CreateResource(made));
        let wanted = Update::SetResourceWanted { resource: rid(id), wanted: Wanted::Online };
        apply(&mut db, wanted);
    }
    apply(&mut db, Update::SetGroupWanted { group: gid(1), wanted: Wanted::Online });
    db
}

/// Changes rows without an update, so the digest and the index do not follow.
impl Database {
    pub const fn cluster_mut(&mut self) -> &mut Option<Cluster> {
        &mut self.cluster
    }

    pub const fn nodes_mut(&mut self) -> &mut BTreeMap<NodeId, Node> {
        &mut self.nodes
    }

    pub const fn groups_mut(&mut self) -> &mut BTreeMap<GroupId, Group> {
        &mut self.groups
    }

    pub const fn resources_mut(&mut self) -> &mut BTreeMap<ResourceId, Resource> {
        &mut self.resources
    }
}
