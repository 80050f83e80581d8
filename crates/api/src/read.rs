//! Handlers for queries. Each becomes one or more requests to the service.

use serde_json::json;
use wolfpack_admin::api::{GroupStatus, NodeStatus, Reply, Request, ResourceStatus};
use wolfpack_admin::forecast::Supposition;
use wolfpack_insight::incident::incidents;
use wolfpack_insight::why::{self, Subject};
use wolfpack_insight::{Service, clock, readiness, source};
use wolfpack_types::disks::{DISKS_KEY, Disk};
use wolfpack_types::event::{EventFilter, EventKind, Severity};

use crate::answer::{Answer, Context, tag, unexpected};
use crate::call::{Call, invalid, malformed};
use crate::feed::Cursor;
use crate::metrics;
use crate::problem::{Kind, Problem};

type Answered = Result<Answer, Problem>;

/// Fields of the cluster that have an endpoint of their own.
pub(crate) const APART: [&str; 4] = ["nodes", "groups", "resources", "quorum"];
/// Events in one answer.
pub(crate) const EVENTS_MAX: u32 = 1000;
const EVENTS: u32 = 100;

/// What a reader of one thing expects of a list with it.
fn only<T>(mut list: Vec<T>, name: &str) -> Result<T, Problem> {
    match list.pop() {
        Some(one) if list.is_empty() => Ok(one),
        _ => Err(Problem::new(
            Kind::Unknown,
            format!("'{}' does not exist", name.escape_debug()),
            "",
        )),
    }
}

pub(crate) fn one_group(context: &Context, name: &str) -> Result<GroupStatus, Problem> {
    match context.ask(&Request::GroupStatus { group: Some(name.into()) })? {
        Reply::Groups { groups } => only(groups, name),
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn one_resource(context: &Context, name: &str) -> Result<ResourceStatus, Problem> {
    match context.ask(&Request::ResourceStatus { resource: Some(name.into()) })? {
        Reply::Resources { resources } => only(resources, name),
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn one_node(context: &Context, name: &str) -> Result<NodeStatus, Problem> {
    match context.ask(&Request::NodeStatus)? {
        Reply::Nodes { mut nodes } => {
            nodes.retain(|node| node.name == name);
            only(nodes, name)
        }
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn group_tag(group: &GroupStatus) -> String {
    tag(&(&group.id, &group.name, &group.policy))
}

pub(crate) fn resource_tag(r: &ResourceStatus) -> String {
    tag(&(&r.id, &r.name, &r.group, &r.depends_on, &r.properties, &r.policy))
}

pub(crate) fn node_tag(node: &NodeStatus) -> String {
    tag(&(&node.name, &node.policy))
}

pub(crate) fn overview(context: &Context, _: &Call) -> Answered {
    Answer::json(&source::overview(&context.service)?)
}

/// The cluster without what has an address of its own.
pub(crate) fn cluster(context: &Context, _: &Call) -> Answered {
    let status = context.service.summary()?;
    let mut value = json!(status);
    if let Some(fields) = value.as_object_mut() {
        APART.iter().for_each(|field| drop(fields.remove(*field)));
    }
    Ok(Answer::json(&value)?.tagged(tag(&status.policy)))
}

pub(crate) fn problems(context: &Context, _: &Call) -> Answered {
    Answer::json(&json!({ "problems": readiness::problems(&context.service.summary()?) }))
}

pub(crate) fn nodes(context: &Context, _: &Call) -> Answered {
    match context.ask(&Request::NodeStatus)? {
        Reply::Nodes { nodes } => Answer::json(&json!({ "nodes": nodes })),
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn node(context: &Context, call: &Call) -> Answered {
    let node = one_node(context, &call.name(0))?;
    Ok(Answer::json(&node)?.tagged(node_tag(&node)))
}

pub(crate) fn groups(context: &Context, _: &Call) -> Answered {
    match context.ask(&Request::GroupStatus { group: None })? {
        Reply::Groups { groups } => Answer::json(&json!({ "groups": groups })),
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn group(context: &Context, call: &Call) -> Answered {
    let group = one_group(context, &call.name(0))?;
    Ok(Answer::json(&group)?.tagged(group_tag(&group)))
}

pub(crate) fn resources(context: &Context, call: &Call) -> Answered {
    let wanted = call.text("group");
    match context.ask(&Request::ResourceStatus { resource: None })? {
        Reply::Resources { mut resources } => {
            resources.retain(|r| wanted.as_ref().is_none_or(|group| r.group == *group));
            if let Some(group) = wanted
                && resources.is_empty()
            {
                one_group(context, &group)?;
            }
            Answer::json(&json!({ "resources": resources }))
        }
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn resource(context: &Context, call: &Call) -> Answered {
    let resource = one_resource(context, &call.name(0))?;
    Ok(Answer::json(&resource)?.tagged(resource_tag(&resource)))
}

pub(crate) fn output(context: &Context, call: &Call) -> Answered {
    match context
        .ask(&Request::ResourceOutput { resource: call.name(0), node: call.text("node") })?
    {
        Reply::Controlled { output } => {
            Answer::json(&json!({ "lines": output.lines().collect::<Vec<_>>() }))
        }
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn resource_types(context: &Context, _: &Call) -> Answered {
    match context.ask(&Request::ResourceTypeStatus { kind: None })? {
        Reply::ResourceTypes { types } => Answer::json(&json!({ "resource_types": types })),
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn resource_type(context: &Context, call: &Call) -> Answered {
    match context.ask(&Request::ResourceTypeStatus { kind: Some(call.name(0)) })? {
        Reply::ResourceTypes { types } => Answer::json(&only(types, &call.name(0))?),
        other => Err(unexpected(&other)),
    }
}

/// All disks of the cluster, page by page.
fn all_disks(context: &Context) -> Result<Vec<Disk>, Problem> {
    let mut disks = Vec::new();
    let mut after = None;
    loop {
        let request = Request::TreeList { key: DISKS_KEY.into(), recursive: false, after };
        let (keys, more) = match context.ask(&request) {
            Ok(Reply::TreeKeys { keys, more }) => (keys, more),
            Ok(other) => return Err(unexpected(&other)),
            // None was ever added.
            Err(problem) if problem.kind == Kind::Unknown => return Ok(disks),
            Err(problem) => return Err(problem),
        };
        for key in &keys {
            let name = key.key.rsplit('/').next().unwrap_or_default();
            let get = |name: &str| key.values.iter().find(|v| v.name == name).map(|v| &v.value);
            let disk = Disk::from_tree(name, get);
            disks.push(disk.map_err(|why| Problem::new(Kind::Internal, why, ""))?);
        }
        after = keys.last().map(|key| key.key.clone());
        if !more || after.is_none() {
            return Ok(disks);
        }
    }
}

pub(crate) fn disks(context: &Context, _: &Call) -> Answered {
    Answer::json(&json!({ "disks": all_disks(context)? }))
}

pub(crate) fn disk(context: &Context, call: &Call) -> Answered {
    let mut disks = all_disks(context)?;
    disks.retain(|disk| disk.name == call.name(0));
    Answer::json(&only(disks, &call.name(0))?)
}

pub(crate) fn mirrors(context: &Context, _: &Call) -> Answered {
    Answer::json(&json!({ "mirrors": context.service.summary()?.mirrors }))
}

pub(crate) fn mirror(context: &Context, call: &Call) -> Answered {
    let mut mirrors = context.service.summary()?.mirrors;
    mirrors.retain(|mirror| mirror.name == call.name(0));
    Answer::json(&only(mirrors, &call.name(0))?)
}

pub(crate) fn local_disks(context: &Context, _: &Call) -> Answered {
    match context.ask(&Request::DiskScan)? {
        Reply::LocalDisks { disks } => Answer::json(&json!({ "disks": disks })),
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn networks(context: &Context, call: &Call) -> Answered {
    match context.ask(&Request::NetworkStatus { network: None, paths: call.flag("paths") })? {
        Reply::Networks { networks, delays } => {
            Answer::json(&json!({ "networks": networks, "delays": delays }))
        }
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn quorum(context: &Context, _: &Call) -> Answered {
    match context.ask(&Request::QuorumExplain)? {
        Reply::Explanation(told) => {
            let q = &told.quorum;
            Ok(Answer::json(&told)?.tagged(tag(&(q.kind, &q.witness, &q.exclusion, &q.votes))))
        }
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn filter(call: &Call) -> Result<EventFilter, Problem> {
    let severity = match call.text("severity").as_deref() {
        None => None,
        Some("info") => Some(Severity::Info),
        Some("warning") => Some(Severity::Warning),
        Some("error") => Some(Severity::Error),
        Some(_) => return Err(malformed("parameter 'severity' is info, warning or error")),
    };
    let kinds = call.text("kind").unwrap_or_default();
    if let Some(kind) =
        kinds.split(',').find(|kind| !kind.is_empty() && !EventKind::NAMES.contains(kind))
    {
        let what = format!("there is no kind of event '{:.64}'", kind.escape_debug().to_string());
        return Err(Problem::new(Kind::Malformed, what, "/v1/openapi.json lists them"));
    }
    Ok(EventFilter {
        kinds: kinds.split(',').filter(|kind| !kind.is_empty()).map(Into::into).collect(),
        severity,
        group: call.text("group"),
        resource: call.text("resource"),
        network: call.text("network"),
        node: call.text("node"),
    })
}

pub(crate) fn events(context: &Context, call: &Call) -> Answered {
    let filter = filter(call)?;
    let limit = call.number("limit", EVENTS_MAX)?.unwrap_or(EVENTS) as usize;
    let before_us: u64 = call
        .text("before_us")
        .map_or(Ok(u64::MAX), |text| text.parse())
        .map_err(|_| malformed("parameter 'before_us' is a number of microseconds since 1970"))?;
    let Some(after) = call.text("after") else {
        let next = context.feed.newest();
        let mut events =
            context.feed.last(&filter, if before_us == u64::MAX { limit } else { usize::MAX });
        events.retain(|event| event.wall_us < before_us);
        let events: Vec<_> =
            events.iter().skip(events.len().saturating_sub(limit)).map(AsRef::as_ref).collect();
        return Answer::json(&json!({ "events": events, "next": next.to_string(), "more": false }));
    };
    let mut cursor: Cursor = after.parse().map_err(malformed)?;
    let gap = context.feed.misses(&cursor);
    let all = context.feed.read(0, usize::MAX).events;
    let mut new = all.iter().filter(|event| !cursor.has(event.id)).collect::<Vec<_>>().into_iter();
    let mut events = Vec::new();
    while events.len() < limit
        && let Some(event) = new.next()
    {
        cursor.pass(event.id);
        if filter.matches(event) && event.wall_us < before_us {
            events.push(event.as_ref());
        }
    }
    let more = new.next().is_some();
    Answer::json(&json!({ "events": events, "next": cursor.to_string(), "more": more, "gap": gap }))
}

pub(crate) fn failovers(context: &Context, call: &Call) -> Answered {
    let story = source::story(&context.service)?;
    let budget = context.service.summary()?.budget;
    let all = incidents(&story);
    let count = call.number("limit", EVENTS_MAX)?.unwrap_or(10) as usize;
    let newest = all.iter().enumerate().take(count);
    let newest: Vec<_> = newest.map(|(i, one)| one.report(i + 1, budget)).collect();
    Answer::json(&json!({ "incidents": newest }))
}

/// The key that is asked for, once a read of it will see every update that was answered.
fn confirmed_key(context: &Context, call: &Call) -> Result<String, Problem> {
    let key = call.text("key").unwrap_or_default();
    if wolfpack_types::tree::is_clusters_own(&key) {
        context.service.barrier()?;
    }
    Ok(key)
}

pub(crate) fn tree(context: &Context, call: &Call) -> Answered {
    let key = confirmed_key(context, call)?;
    match context.ask(&Request::TreeGet { key, name: None })? {
        Reply::TreeKey(key) => {
            let tag = tag(&key.values);
            Ok(Answer::json(&key)?.tagged(tag))
        }
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn tree_keys(context: &Context, call: &Call) -> Answered {
    let key = confirmed_key(context, call)?;
    let recursive = call.flag("recursive");
    let after = call.text("after");
    match context.ask(&Request::TreeList { key, recursive, after })? {
        Reply::TreeKeys { keys, more } => {
            let next = if more { keys.last().map(|key| key.key.clone()) } else { None };
            Answer::json(&json!({ "keys": keys, "next": next, "more": more }))
        }
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn explain(context: &Context, call: &Call) -> Answered {
    let named: Vec<_> = ["group", "resource", "node"]
        .iter()
        .filter_map(|kind| Some((*kind, call.text(kind)?)))
        .collect();
    let subject = match named.as_slice() {
        [] => Subject::Quorum,
        [("group", name)] => Subject::Group(name.clone()),
        [("resource", name)] => Subject::Resource(name.clone()),
        [(_, name)] => Subject::Node(name.clone()),
        _ => return Err(invalid("name one group, resource or node, or none for the quorum")),
    };
    Answer::json(&why::why(&context.service, &subject, None, clock::now_us())?)
}

pub(crate) fn what_if(context: &Context, call: &Call) -> Answered {
    let supposition = match ["node", "site", "group", "to"].map(|name| call.text(name)) {
        [Some(node), None, None, None] => Supposition::NodeFails { node },
        [None, Some(site), None, None] => Supposition::SiteFails { site },
        [None, None, Some(group), to] => Supposition::GroupMoves { group, to },
        _ => return Err(invalid("name the node or site that fails, or the group that moves")),
    };
    match context.ask(&Request::WhatIf(supposition))? {
        Reply::Forecast(forecast) => Answer::json(&forecast),
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn figures(context: &Context, _: &Call) -> Answered {
    let status = context.service.summary()?;
    let networks = match context.ask(&Request::NetworkStatus { network: None, paths: true })? {
        Reply::Networks { networks, .. } => networks,
        other => return Err(unexpected(&other)),
    };
    let page = metrics::page(
        &status,
        &networks,
        context.feed.last_failover().as_ref(),
        &context.feed.counters(),
    );
    Ok(Answer::text(crate::answer::METRICS, page))
}

/// It needs no token, so it says nothing but whether this node can answer for the cluster.
pub(crate) fn health(service: &Service) -> Answered {
    match service.ask(&Request::QuorumShow) {
        Ok(Reply::Quorum(quorum)) if quorum.has_quorum => Answer::json(&json!({ "healthy": true })),
        Ok(_) => Err(Problem::new(Kind::NoQuorum, "this node has no quorum", "ask another node")),
        Err(_) => Err(Problem::new(
            Kind::NotRunning,
            "its cluster service does not answer",
            "ask another node",
        )),
    }
}
