//! Translates administrators' requests into updates: resolves names to identities and builds the
//! requested changes.
//!
//! Pure: it changes nothing, and the locker checks every decision made here again
//! ([`wolfpack_database::Database::check`]). An invalid request is refused with a message that
//! explains what to do.

mod instances;
mod membership;
mod moves;
mod noted;
mod policies;
#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod tests;
mod together;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use noted::with_notes;
pub(crate) use together::together;
use wolfpack_admin::api::{ErrorKind, ErrorReply, Request, refused};
use wolfpack_admin::{balance, guest, replica};
use wolfpack_database::level::changes_level;
use wolfpack_database::{Database, new_group, new_resource};
use wolfpack_kinds::properties::outside;
use wolfpack_kinds::schema::{TypeSchema, ValueKind};
use wolfpack_kinds::values;
use wolfpack_types::objects::{Group, Resource, ResourceState, ResourceType, Wanted};
use wolfpack_types::tree::{Transaction, TreeOp};
use wolfpack_types::update::{Object, PropertyChange, Refusal, Update};
use wolfpack_types::{GroupId, Guid, NodeId, ResourceId, checkpoints, stored};

/// Translates a request that changes something. None: it is no update (a question, or
/// `cluster create`, which first has to prepare the witness).
///
/// `up`: the members of the view that do not want to leave. `entropy` makes new identities and
/// random placement.
///
/// # Errors
/// Unknown names with a hint, and requests that contradict what is.
pub fn translate(
    database: &Database,
    up: &BTreeSet<NodeId>,
    request: &Request,
    entropy: u128,
) -> Result<Option<Update>, ErrorReply> {
    let needs_cluster = request.changes() && !matches!(request, Request::ClusterCreate { .. });
    if needs_cluster && database.cluster().is_none() {
        return Err(ErrorReply::new(
            ErrorKind::Unknown,
            "there is no cluster yet",
            "create it with 'wolfpack cluster create NAME'",
        ));
    }
    instances::check(database, request).map_err(|refusal| refused(&refusal))?;
    let update = match request {
        Request::ClusterShutdown => Ok(Update::ShutDown),
        Request::ClusterSet { set, expect } => {
            set_properties(database, Object::Cluster, set, expect).map(policies::stored)
        }
        Request::GroupCreate { group, preferred, every } => {
            let made = create_group(database, group, preferred, entropy);
            made.map(|made| policies::created(made, every.as_deref()))
        }
        Request::GroupChoose { group, keep } => database.choose_copy(group, keep, up, entropy),
        Request::GroupSet { group, set, expect } => database
            .group_by_name(group)
            .and_then(|g| set_properties(database, Object::Group(g.id), set, expect))
            .map(policies::stored),
        Request::ResourceSet { resource, set, expect } => database
            .resource_by_name(resource)
            .and_then(|r| set_properties(database, Object::Resource(r.id), set, expect)),
        Request::NodeSet { node, set, expect } => database
            .node_by_name(node)
            .and_then(|n| set_properties(database, Object::Node(n.id), set, expect)),
        Request::GroupRename { group, to } => database
            .group_by_name(group)
            .map(|g| Update::Rename { object: Object::Group(g.id), name: to.clone() }),
        Request::ResourceRename { resource, to } => {
            database.resource_by_name(resource).map(|r| database.resource_rename(r, to))
        }
        Request::ResourceMove { resource, group } => database.resource_move(resource, group),
        Request::GroupDelete { group } => {
            database.group_by_name(group).map(|g| policies::delete_group(database, g.id))
        }
        Request::GroupOnline { group } => {
            database.group_by_name(group).map(|g| group_online(database, g.id))
        }
        Request::GroupOffline { group } => database
            .group_by_name(group)
            .map(|g| Update::SetGroupWanted { group: g.id, wanted: Wanted::Offline }),
        Request::GroupMove { group, to, force } => {
            moves::move_group(database, up, group, (to.as_deref(), *force), entropy)
        }
        Request::ResourceCreate { .. } => create_resource(database, request, entropy),
        Request::ResourceDelete { resource, force } => {
            database.resource_by_name(resource).and_then(|r| delete_resource(database, r, *force))
        }
        Request::ResourceOnline { resource } => {
            database.resource_by_name(resource).map(|r| resource_online(database, r))
        }
        Request::ResourceOffline { resource } => database
            .resource_by_name(resource)
            .map(|r| Update::SetResourceWanted { resource: r.id, wanted: Wanted::Offline }),
        Request::ResourceFail { resource } => {
            database.resource_by_name(resource).map(|r| Update::FailResource(r.id))
        }
        Request::ResourceTypeAdd { schema } => add_type(database, schema),
        Request::ResourceTypeRemove { kind } => remove_type(database, kind),
        Request::TreeApply { transaction } => {
            match transaction.ops.iter().find(|op| changes_level(op)) {
                Some(op) => Err(Refusal::Invalid(format!(
                    "'{}' holds the protocol version of the cluster; only 'wolfpack cluster \
                     upgrade' changes it",
                    op.key()
                ))),
                None => Ok(Update::Tree(transaction.clone())),
            }
        }
        Request::QuorumSet { .. }
        | Request::QuorumMove { .. }
        | Request::NodePause { .. }
        | Request::NodeResume { .. }
        | Request::NodeEvict { .. }
        | Request::NodeAdmit { .. }
        | Request::NodeReaddress { .. }
        | Request::NodeAdd { .. } => match membership::translate(database, up, request, entropy) {
            Some(update) => update,
            None => return Ok(None),
        },
        _ => return Ok(None),
    };
    update
        .map(|update| Some(instances::spread(database, update)))
        .map_err(|refusal| refused(&refusal))
}

fn create_group(
    database: &Database,
    name: &str,
    preferred: &[String],
    entropy: u128,
) -> Result<Group, Refusal> {
    let preferred =
        preferred.iter().map(|n| Ok(database.node_by_name(n)?.id)).collect::<Result<_, _>>()?;
    Ok(new_group(GroupId(Guid(entropy)), name, preferred))
}

/// New values beside those that the asker saw: the ones it names, else the present ones.
fn set_properties(
    database: &Database,
    object: Object,
    set: &BTreeMap<String, String>,
    expect: &BTreeMap<String, String>,
) -> Result<Update, Refusal> {
    if set.is_empty() {
        return Err(Refusal::Invalid("no property is given: there is nothing to set".into()));
    }
    let (_, now) = database.properties_of(object)?;
    let names: BTreeSet<&String> = set.keys().chain(expect.keys()).collect();
    let schema = match object {
        Object::Resource(id) => database.resources().get(&id).and_then(|r| database.schema(r.kind)),
        Object::Group(_) | Object::Node(_) | Object::Cluster => None,
    };
    let changes = names.into_iter().map(|name| {
        let was = expect.get(name).or_else(|| now.get(name)).cloned().unwrap_or_default();
        let value = set.get(name).map(|value| stored(schema, name, value));
        let value = value.unwrap_or_else(|| was.clone());
        PropertyChange { name: name.clone(), was, value }
    });
    Ok(Update::SetProperties { object, changes: changes.collect() })
}

/// A value in the one form in which it is kept, however it was typed.
fn stored(schema: Option<&TypeSchema>, name: &str, value: &str) -> String {
    let of_type = schema.and_then(|schema| schema.properties.iter().find(|p| p.name == name));
    let built_in = schema.is_some_and(TypeSchema::is_built_in);
    match of_type {
        Some(p) if built_in && p.value == ValueKind::Text => {
            values::with_prefix(value.trim()).into_owned()
        }
        Some(p) => values::property(name, &p.value, value),
        None if outside::SCHEMA.iter().any(|p| p.name == name) => {
            values::property(name, &ValueKind::Boolean, value)
        }
        None => values::policy(name, value),
    }
}

/// The group and all that is in it.
fn group_online(database: &Database, group: GroupId) -> Update {
    let mut parts = vec![Update::SetGroupWanted { group, wanted: Wanted::Online }];
    let offline = database
        .resources_in(group)
        .filter(|r| r.wanted == Wanted::Offline)
        .map(|r| Update::SetResourceWanted { resource: r.id, wanted: Wanted::Online });
    parts.extend(offline);
    one_or_batch(parts)
}

/// The resource and all that it depends on. In a group that is offline, the others stay offline.
fn resource_online(database: &Database, resource: &Resource) -> Update {
    let mut wanted = BTreeSet::new();
    let mut open = vec![resource.id];
    while let Some(id) = open.pop() {
        if wanted.insert(id) {
            open.extend(database.resources().get(&id).into_iter().flat_map(|r| &r.depends_on));
        }
    }
    let mut parts = Vec::new();
    let group_is_offline =
        database.groups().get(&resource.group).is_some_and(|g| g.wanted == Wanted::Offline);
    if group_is_offline {
        let others = database.resources().values().filter(|r| {
            r.group == resource.group && r.wanted == Wanted::Online && !wanted.contains(&r.id)
        });
        parts.extend(
            others.map(|r| Update::SetResourceWanted { resource: r.id, wanted: Wanted::Offline }),
        );
        parts.push(Update::SetGroupWanted { group: resource.group, wanted: Wanted::Online });
    }
    parts.extend(
        wanted
            .into_iter()
            .map(|id| Update::SetResourceWanted { resource: id, wanted: Wanted::Online }),
    );
    one_or_batch(parts)
}

/// With the copies of its files. One that has failed runs nowhere and need not be taken offline first; a
/// group that had failed because of it is tried again without it.
fn delete_resource(
    database: &Database,
    resource: &Resource,
    force: bool,
) -> Result<Update, Refusal> {
    let id = resource.id;
    let name = &resource.name;
    let failed = resource.state == ResourceState::Failed;
    if failed && !force && resource.condition.not_ended {
        return Err(Refusal::State(format!(
            "parts of resource '{name}' may still be running: {}; fix that, or stop the cluster \
             service on its node. '--force' deletes the resource anyway and leaves those parts \
             running without the cluster",
            resource.shown_reason()
        )));
    }
    let mut parts = Vec::new();
    if failed && resource.wanted == Wanted::Online {
        parts.push(Update::SetResourceWanted { resource: id, wanted: Wanted::Offline });
    }
    parts.push(Update::DeleteResource(id));
    let group = database.groups().get(&resource.group);
    if let Some(group) =
        group.filter(|g| g.failed.as_ref().is_some_and(|w| stored::blames(w, name)))
    {
        parts.push(Update::RetryGroup { group: group.id, since: group.owned_since });
    }
    for key in [checkpoints::key(id), replica::key(id), balance::key(id), guest::key(id)]
        .into_iter()
        .filter(|key| database.is_key(key))
    {
        // One that is gone meanwhile is as good.
        let ops =
            vec![TreeOp::CreateKey { key: key.clone() }, TreeOp::DeleteKey { key, subkeys: true }];
        parts.push(Update::Tree(Transaction { preconditions: Vec::new(), ops }));
    }
    Ok(one_or_batch(parts))
}

fn one_or_batch(mut parts: Vec<Update>) -> Update {
    match parts.pop() {
        Some(only) if parts.is_empty() => only,
        last => {
            parts.extend(last);
            Update::Batch(parts)
        }
    }
}

fn create_resource(
    database: &Database,
    request: &Request,
    entropy: u128,
) -> Result<Update, Refusal> {
    let Request::ResourceCreate { resource, group, kind, properties, depends_on } = request else {
        return Err(Refusal::Invalid("not a request to create a resource".into()));
    };
    let group = database.group_by_name(group)?.id;
    let (kind, schema) = database.type_by_name(kind)?;
    // 'a|b': one of them is enough.
    let sets = depends_on.iter().map(|set| {
        let one = |name: &str| {
            if name == resource {
                return Err(Refusal::Invalid(format!(
                    "resource '{name}' cannot depend on itself: that is a cycle"
                )));
            }
            Ok(database.resource_by_name(name)?.id)
        };
        set.split('|').map(|name| one(name.trim())).collect::<Result<Vec<_>, _>>()
    });
    let sets = sets.collect::<Result<Vec<_>, _>>()?;
    let depends_on = sets.concat();
    let id = ResourceId(Guid(entropy));
    let properties = properties
        .iter()
        .map(|(name, value)| (name.clone(), stored(Some(schema), name, value)))
        .collect();
    let mut made = new_resource(id, resource, group, kind, depends_on, properties);
    made.policy = schema.policy;
    made.any_of = sets.into_iter().filter(|set| set.len() > 1).collect();
    Ok(Update::CreateResource(made))
}

fn add_type(database: &Database, schema: &TypeSchema) -> Result<Update, Refusal> {
    schema.is_sound().map_err(|why| Refusal::Invalid(format!("the resource type: {why}")))?;
    let known = ResourceType::parse(&schema.name).and_then(|kind| database.schema(kind));
    if known.is_some_and(TypeSchema::is_built_in) || schema.is_built_in() {
        return Err(Refusal::Invalid(format!("resource type '{}' is built in", schema.name)));
    }
    // What exists must still make sense under the new schema: a resource that nobody can start any
    // more is found out too late.
    for resource in database.resources().values().filter(|r| r.kind.name() == schema.name) {
        schema.check(&outside::without(&resource.properties)).map_err(|e| {
            let name = &resource.name;
            Refusal::Invalid(format!("resource '{name}' exists and does not match it: {e}"))
        })?;
    }
    let mut registration = schema.registration();
    registration.ops.extend([schema.unique_value(), schema.traits_value()]);
    Ok(Update::Tree(registration))
}

fn remove_type(database: &Database, name: &str) -> Result<Update, Refusal> {
    let (kind, schema) = database.type_by_name(name)?;
    if schema.is_built_in() {
        return Err(Refusal::Invalid(format!("resource type '{name}' is built in")));
    }
    if let Some(user) = database.resources().values().find(|r| r.kind == kind) {
        return Err(Refusal::State(format!(
            "resource '{}' is of type '{name}'; delete it first",
            user.name
        )));
    }
    Ok(Update::Tree(schema.removal()))
}
