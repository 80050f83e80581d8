//! Handlers for changes. Each becomes a request to the service, which validates it and reports
//! whether it was applied.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use wolfpack_admin::api::{GroupStatus, Reply, Request, users_of_disk};
use wolfpack_insight::goal::{Goal, Target};
use wolfpack_kinds::schema::TypeSchema;
use wolfpack_types::Seq;
use wolfpack_types::disks::{Disk, DiskSpec};
use wolfpack_types::membership::QuorumType;
use wolfpack_types::register::Exclusion;
use wolfpack_types::tree::{Precondition, Transaction, TreeOp};

use crate::answer::{Answer, Context, done, tag};
use crate::call::{Call, invalid, malformed};
use crate::problem::{Kind, Problem};
use crate::read::{group_tag, node_tag, one_group, one_node, one_resource, resource_tag};

type Answered = Result<Answer, Problem>;
type Pairs = BTreeMap<String, String>;

/// The value of a property, as the service reads it.
fn text(value: &Value) -> Option<String> {
    match value {
        // Its default again.
        Value::Null => Some(String::new()),
        Value::Bool(yes) => Some(if *yes { "yes" } else { "no" }.to_owned()),
        Value::Number(number) => Some(number.to_string()),
        Value::String(text) => Some(text.clone()),
        Value::Array(items) => {
            let items: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
            items.map(|items| items.join(","))
        }
        Value::Object(_) => None,
    }
}

fn texts(values: &BTreeMap<String, Value>) -> Result<Pairs, Problem> {
    let pair = |(name, value): (&String, &Value)| match text(value) {
        Some(text) => Ok((name.clone(), text)),
        None => Err(malformed(format!(
            "property '{}' is a text, a number, true, false, null or a list of names",
            name.escape_debug()
        ))),
    };
    values.iter().map(pair).collect()
}

/// The properties that a body sets.
fn set(call: &Call) -> Result<Pairs, Problem> {
    let set = texts(&call.body()?)?;
    if set.is_empty() {
        return Err(malformed("the body names no property that is to be set"));
    }
    Ok(set)
}

/// An object as a client may have read it: its tag, and its properties.
type Read = (String, Pairs);

/// Makes a change of an object that the client has read (`If-Match`): only if nobody has changed it since. The service
/// is given the former values of what is set, so that nobody gets in between either.
fn guarded(
    context: &Context,
    call: &Call,
    read: impl Fn() -> Result<Read, Problem>,
    request: impl FnOnce(&Pairs) -> Request,
) -> Answered {
    let Some(wanted) = &call.if_match else {
        return context.change(call, &request(&Pairs::new()));
    };
    let check = || {
        let (tag, values) = read()?;
        matches(wanted, &tag).map(|()| values)
    };
    let made = context.change(call, &request(&check()?));
    match made {
        // The reason may be that just now somebody was faster.
        Err(problem) if problem.kind == Kind::Busy => check().and(Err(problem)),
        made => made,
    }
}

/// Whether the header `If-Match` names this tag.
fn matches(wanted: &str, tag: &str) -> Result<(), Problem> {
    let same = wanted.split(',').map(str::trim).any(|one| one == "*" || one == tag);
    if same { Ok(()) } else { Err(changed()) }
}

fn changed() -> Problem {
    let what = "another user has changed it since it was read";
    Problem::new(Kind::Changed, what, "read it again, then retry with the current values")
}

/// What of these values a change is about.
fn before(set: &Pairs, values: &Pairs) -> Pairs {
    values
        .iter()
        .filter(|(name, _)| set.contains_key(*name))
        .map(|(n, v)| (n.clone(), v.clone()))
        .collect()
}

pub(crate) fn set_cluster(context: &Context, call: &Call) -> Answered {
    let set = set(call)?;
    let read = || {
        let policy = context.service.summary()?.policy;
        Ok((tag(&policy), policy))
    };
    guarded(context, call, read, |is| Request::ClusterSet { expect: before(&set, is), set })
}

pub(crate) fn upgrade_cluster(context: &Context, call: &Call) -> Answered {
    context.change(call, &Request::ClusterUpgrade)
}

pub(crate) fn shut_down_cluster(context: &Context, call: &Call) -> Answered {
    context.change(call, &Request::ClusterShutdown)
}

fn read_node(context: &Context, call: &Call) -> Result<Read, Problem> {
    let node = one_node(context, &call.name(0))?;
    Ok((node_tag(&node), node.policy))
}

fn read_group(context: &Context, call: &Call) -> Result<Read, Problem> {
    let group = one_group(context, &call.name(0))?;
    Ok((group_tag(&group), group.policy))
}

fn read_resource(context: &Context, call: &Call) -> Result<Read, Problem> {
    let resource = one_resource(context, &call.name(0))?;
    let tag = resource_tag(&resource);
    let mut values = resource.policy;
    values.extend(resource.properties);
    values.insert("depends_on".into(), resource.depends_on.join(","));
    Ok((tag, values))
}

/// Changes a node, and no property of it.
fn node(context: &Context, call: &Call, request: Request) -> Answered {
    guarded(context, call, || read_node(context, call), |_| request)
}

fn group(context: &Context, call: &Call, request: Request) -> Answered {
    guarded(context, call, || read_group(context, call), |_| request)
}

fn resource(context: &Context, call: &Call, request: Request) -> Answered {
    guarded(context, call, || read_resource(context, call), |_| request)
}

/// A change that is made when the goal is reached.
fn towards(
    context: &Context,
    call: &Call,
    goal: Goal,
    change: impl FnOnce() -> Answered,
) -> Answered {
    if call.flag("dry_run") {
        return change();
    }
    let goal = goal.settled(|question| context.service.ask(question))?;
    Ok(Answer { goal: Some(goal), ..change()? })
}

pub(crate) fn set_node(context: &Context, call: &Call) -> Answered {
    let set = set(call)?;
    guarded(
        context,
        call,
        || read_node(context, call),
        |is| Request::NodeSet { node: call.name(0), expect: before(&set, is), set },
    )
}

/// Whether the groups of a node leave it.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct Pause {
    #[serde(default)]
    drain: bool,
}

pub(crate) fn pause_node(context: &Context, call: &Call) -> Answered {
    let name = call.name(0);
    let Pause { drain } = call.body()?;
    let change = || node(context, call, Request::NodePause { node: call.name(0), drain });
    if drain { towards(context, call, Goal::Drained(name), change) } else { change() }
}

pub(crate) fn resume_node(context: &Context, call: &Call) -> Answered {
    node(context, call, Request::NodeResume { node: call.name(0) })
}

pub(crate) fn evict_node(context: &Context, call: &Call) -> Answered {
    node(context, call, Request::NodeEvict { node: call.name(0) })
}

pub(crate) fn add_node(context: &Context, call: &Call) -> Answered {
    node(context, call, Request::NodeAdd { node: call.name(0) })
}

/// A group that is to be.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewGroup {
    name: String,
    #[serde(default)]
    preferred: Vec<String>,
    /// It runs on each of these nodes, separated by commas, or on `all`.
    every: Option<String>,
}

pub(crate) fn create_group(context: &Context, call: &Call) -> Answered {
    let NewGroup { name, preferred, every } = call.body()?;
    let request = Request::GroupCreate { group: name.clone(), preferred, every };
    Ok(made(call, context.change(call, &request)?, "/v1/groups", &name))
}

fn made(call: &Call, answer: Answer, path: &str, name: &str) -> Answer {
    if call.flag("dry_run") { answer } else { answer.made(path, name) }
}

pub(crate) fn set_group(context: &Context, call: &Call) -> Answered {
    let set = set(call)?;
    guarded(
        context,
        call,
        || read_group(context, call),
        |is| Request::GroupSet { group: call.name(0), expect: before(&set, is), set },
    )
}

/// Another name.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rename {
    name: String,
}

pub(crate) fn rename_group(context: &Context, call: &Call) -> Answered {
    let Rename { name } = call.body()?;
    group(context, call, Request::GroupRename { group: call.name(0), to: name })
}

pub(crate) fn delete_group(context: &Context, call: &Call) -> Answered {
    group(context, call, Request::GroupDelete { group: call.name(0) })
}

pub(crate) fn group_online(context: &Context, call: &Call) -> Answered {
    let goal = Goal::Group(call.name(0), Target::Online);
    towards(context, call, goal, || {
        group(context, call, Request::GroupOnline { group: call.name(0) })
    })
}

pub(crate) fn group_offline(context: &Context, call: &Call) -> Answered {
    let goal = Goal::Group(call.name(0), Target::Offline);
    towards(context, call, goal, || {
        group(context, call, Request::GroupOffline { group: call.name(0) })
    })
}

/// Where to; without a node: to the best other one.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct Move {
    #[serde(default)]
    to: Option<String>,
}

pub(crate) fn move_group(context: &Context, call: &Call) -> Answered {
    let Move { to } = call.body()?;
    let goal = Goal::Group(call.name(0), Target::Moved { to: to.clone(), from: None });
    towards(context, call, goal, || {
        // A client that has lost the answer may ask again.
        let there = |g: GroupStatus| g.unknown.is_none() && g.moving_to.or(g.owner) == to;
        if to.is_some() && one_group(context, &call.name(0)).is_ok_and(there) {
            return done(call, &Reply::Done { seq: 0 });
        }
        if !call.flag("force") && !call.flag("dry_run") {
            // The move is refused for what this finds, and the problems have the warnings.
            let _ = wolfpack_insight::rehearsals::before_move(
                &context.service_for(call),
                &call.name(0),
                None,
            );
        }
        group(
            context,
            call,
            Request::GroupMove { group: call.name(0), to, force: call.flag("force") },
        )
    })
}

/// A resource that is to be.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewResource {
    name: String,
    group: String,
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    properties: BTreeMap<String, Value>,
    #[serde(default)]
    depends_on: Vec<String>,
}

pub(crate) fn create_resource(context: &Context, call: &Call) -> Answered {
    let NewResource { name, group, kind, properties, depends_on } = call.body()?;
    let properties = texts(&properties)?;
    let request =
        Request::ResourceCreate { resource: name.clone(), group, kind, properties, depends_on };
    Ok(made(call, context.change(call, &request)?, "/v1/resources", &name))
}

pub(crate) fn set_resource(context: &Context, call: &Call) -> Answered {
    let set = set(call)?;
    guarded(
        context,
        call,
        || read_resource(context, call),
        |is| Request::ResourceSet { resource: call.name(0), expect: before(&set, is), set },
    )
}

pub(crate) fn rename_resource(context: &Context, call: &Call) -> Answered {
    let Rename { name } = call.body()?;
    resource(context, call, Request::ResourceRename { resource: call.name(0), to: name })
}

/// Another group.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct ToGroup {
    group: String,
}

pub(crate) fn move_resource(context: &Context, call: &Call) -> Answered {
    let ToGroup { group } = call.body()?;
    resource(context, call, Request::ResourceMove { resource: call.name(0), group })
}

pub(crate) fn delete_resource(context: &Context, call: &Call) -> Answered {
    let force = call.flag("force");
    resource(context, call, Request::ResourceDelete { resource: call.name(0), force })
}

pub(crate) fn resource_online(context: &Context, call: &Call) -> Answered {
    let goal = Goal::Resource(call.name(0), Target::Online);
    let name = call.name(0);
    towards(context, call, goal, || {
        resource(context, call, Request::ResourceOnline { resource: name })
    })
}

pub(crate) fn resource_offline(context: &Context, call: &Call) -> Answered {
    let goal = Goal::Resource(call.name(0), Target::Offline);
    let name = call.name(0);
    towards(context, call, goal, || {
        resource(context, call, Request::ResourceOffline { resource: name })
    })
}

pub(crate) fn fail_resource(context: &Context, call: &Call) -> Answered {
    resource(context, call, Request::ResourceFail { resource: call.name(0) })
}

pub(crate) fn add_type(context: &Context, call: &Call) -> Answered {
    let schema: TypeSchema = call.body()?;
    context.change(call, &Request::ResourceTypeAdd { schema: Box::new(schema) })
}

pub(crate) fn remove_type(context: &Context, call: &Call) -> Answered {
    context.change(call, &Request::ResourceTypeRemove { kind: call.name(0) })
}

/// A disk that is to be one of the cluster's.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewDisk {
    name: String,
    /// How the nodes find it: an identity, a path or `iscsi://...`.
    #[schemars(pattern("^(/dev/|file:/|iscsi://|(naa|eui|uuid|name|t10|serial)[.])[^ ]+$"))]
    disk: String,
    #[serde(default = "found_out")]
    exclusion: Exclusion,
    /// The other node of the proof.
    #[serde(default)]
    with: Option<String>,
}

const fn found_out() -> Exclusion {
    Exclusion::Auto
}

pub(crate) fn add_disk(context: &Context, call: &Call) -> Answered {
    let NewDisk { name: disk, disk: place, exclusion, with } = call.body()?;
    let spec = DiskSpec::parse(&place).map_err(|e| invalid(e.to_string()))?;
    let request = Request::DiskAdd {
        disk,
        spec,
        exclusion,
        with,
        again: false,
        known: None,
        replaced: false,
    };
    context.change(call, &request)
}

/// The disk is forgotten, and its content stays.
pub(crate) fn remove_disk(context: &Context, call: &Call) -> Answered {
    let name = call.name(0);
    if let Reply::Resources { resources } =
        context.ask(&Request::ResourceStatus { resource: None })?
        && let [first, ..] = users_of_disk(&name, &resources)[..]
    {
        let what = format!("disk '{}' is used by resource {first}", name.escape_debug());
        return Err(Problem::new(Kind::Invalid, what, "delete the resource first"));
    }
    let key = Disk::key(&name);
    let transaction = Transaction {
        preconditions: vec![Precondition::KeyExists { key: key.clone() }],
        ops: vec![TreeOp::DeleteKey { key, subkeys: true }],
    };
    context.change(call, &Request::TreeApply { transaction })
}

/// What is to change of the quorum; what is not named stays.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields, default)]
#[derive(Default)]
pub(crate) struct SetQuorum {
    #[serde(rename = "type")]
    kind: Option<QuorumType>,
    witness: Option<wolfpack_types::secrets::Secret>,
    exclusion: Option<Exclusion>,
    /// By node.
    votes: BTreeMap<String, u8>,
    dynamic: Option<bool>,
    /// Of two nodes without a witness: what one does when the other, which runs the groups, is lost.
    on_loss: Option<wolfpack_types::pair::OwnerLoss>,
    /// Accept a witness that has other data.
    overwrite: bool,
}

pub(crate) fn set_quorum(context: &Context, call: &Call) -> Answered {
    let SetQuorum { kind, witness, exclusion, votes: weights, dynamic, on_loss, overwrite } =
        call.body()?;
    let room = None;
    let request =
        Request::QuorumSet { kind, witness, exclusion, weights, dynamic, on_loss, overwrite, room };
    if let Some(wanted) = &call.if_match {
        matches(wanted, &crate::read::quorum(context, call)?.tag.unwrap_or_default())?;
    }
    context.change(call, &request)
}

pub(crate) fn move_quorum(context: &Context, call: &Call) -> Answered {
    let Move { to } = call.body()?;
    context.change(call, &Request::QuorumMove { to })
}

pub(crate) fn change_tree(context: &Context, call: &Call) -> Answered {
    let mut transaction: Transaction = call.body()?;
    if let Some(wanted) = &call.if_match {
        // The tag is of one key, which must stay so until the change is made.
        let mut keys = transaction.ops.iter().map(TreeOp::key);
        let key = keys.next().filter(|first| keys.all(|key| key == *first)).map(str::to_owned);
        let key = key.ok_or_else(|| invalid("with If-Match, all operations must be on one key"))?;
        let found = match context.ask(&Request::TreeGet { key: key.clone(), name: None }) {
            Ok(Reply::TreeKey(found)) => found,
            Err(problem) if problem.kind != Kind::Unknown => return Err(problem),
            _ => return Err(changed()),
        };
        matches(wanted, &tag(&found.values))?;
        transaction.preconditions.push(Precondition::Unchanged { key, since: Seq(found.changed) });
    }
    context.change(call, &Request::TreeApply { transaction })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn properties_are_written_as_people_write_json() {
        let values = json!({ "a": "x", "b": 7, "c": true, "d": null, "e": ["n1", "n2"] });
        let values: BTreeMap<String, Value> = serde_json::from_value(values).unwrap();
        let texts = texts(&values).unwrap();
        assert_eq!(texts.into_values().collect::<Vec<_>>(), ["x", "7", "yes", "", "n1,n2"]);
        for bad in [json!({ "a": { "b": 1 } }), json!({ "a": [1] })] {
            let bad: BTreeMap<String, Value> = serde_json::from_value(bad).unwrap();
            assert_eq!(super::texts(&bad).unwrap_err().kind, Kind::Malformed);
        }
    }
}
