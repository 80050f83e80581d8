//! Loads mirrored disks for the mirror commands: from the tree to follow a change, and from `status` to
//! display them.
//!
//! Only administrators may read the tree, which holds each mirror's secret.

use wolfpack_admin::api::{NodeState, Reply, Request};
use wolfpack_admin::copies::{MirrorStatus, size};
use wolfpack_admin::mirror::Mirror;
use wolfpack_insight::mirrors::{copy_in_words, problems_of};
use wolfpack_types::tree::TreeKey;
use wolfpack_types::{NodeId, valid_name};

use super::unexpected;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::{Table, clean};
use crate::session::Session;

/// A mirror, and how people see it by the very record and reports that were read.
pub(super) fn read(session: &Session, name: &str) -> Result<(Mirror, MirrorStatus), Failure> {
    let status = session.service().status()?;
    if !status.quorum.has_quorum {
        let what = "this node has no quorum, so what it knows of the disks may be old";
        return Err(Failure::new(Exit::NoQuorum, what, "see 'wolfpack status'"));
    }
    let key = tree_key(session, &Mirror::key(name))?.ok_or_else(|| {
        let what = clean(&format!("there is no mirrored disk '{name}'"));
        Failure::new(Exit::Unknown, what, "see 'wolfpack disk list'")
    })?;
    let get = |value: &str| key.values.iter().find(|v| v.name == value).map(|v| &v.value);
    let mirror =
        Mirror::from_tree(name, get).map_err(|why| Failure::new(Exit::Invalid, why, ""))?;
    let node = |id: NodeId| status.nodes.iter().find(|n| n.id == id.get());
    let shown = MirrorStatus::of(
        &mirror,
        |id| node(id).map_or_else(|| format!("node {id}"), |n| n.name.clone()),
        |id| node(id).is_some_and(|n| matches!(n.state, NodeState::Up | NodeState::Paused)),
    );
    let known = status.mirrors.iter().find(|m| m.name == name);
    let (resource, group) = known.map(|m| (m.resource.clone(), m.group.clone())).unzip();
    Ok((mirror, MirrorStatus { resource: resource.flatten(), group: group.flatten(), ..shown }))
}

/// None: there is no such key.
pub(super) fn tree_key(session: &Session, key: &str) -> Result<Option<TreeKey>, Failure> {
    match session.ask(&Request::TreeGet { key: key.into(), name: None }) {
        Ok(Reply::TreeKey(key)) => Ok(Some(key)),
        Ok(other) => Err(unexpected(&other)),
        Err(failure) if failure.exit == Exit::Unknown => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// The mirror of this name, as anybody may see it.
pub(super) fn status(session: &Session, name: &str) -> Result<Option<MirrorStatus>, Failure> {
    if !valid_name(name) {
        return Ok(None);
    }
    Ok(session.service().status()?.mirrors.into_iter().find(|m| m.name == name))
}

pub(super) fn reply(output: &mut Output, mirror: MirrorStatus, text: &str) -> Result<(), Failure> {
    output.reply(&Reply::Disks { disks: Vec::new(), mirrors: vec![mirror] }, || text.to_owned())
}

pub(super) fn table(mirrors: &[MirrorStatus]) -> String {
    let mut table = Table::new(&["MIRROR", "NODES", "SIZE", "GROUP", "STATE"]);
    for m in mirrors {
        let nodes: Vec<&str> = m.copies.iter().map(|c| c.node.as_str()).collect();
        let group = m.group.as_deref().unwrap_or("-");
        table.row(&[&m.name, &nodes.join(","), &size(m.bytes), group, &m.summary]);
    }
    table.render(0)
}

pub(super) fn details(m: &MirrorStatus, now_us: u64) -> String {
    let user = match (&m.resource, &m.group) {
        (Some(resource), Some(group)) => format!("resource '{resource}' in group '{group}'"),
        _ => "no resource".into(),
    };
    let mut lines = vec![
        format!("Mirrored disk {}", m.name),
        format!("  state        {}", m.summary),
        format!("  size         {}", size(m.bytes)),
        format!("  device       {}", m.device),
        format!("  used by      {user}"),
        format!("  rate         {}/s at most while it is resynchronised", size(m.rate_bytes)),
    ];
    let wait = |s| format!("  wait         {s} s for the other copy after a crash");
    lines.extend(m.wait_s.map(wait));
    lines.extend(m.blank.as_ref().map(|kind| format!("  file system  {kind}, still to be made")));
    for copy in &m.copies {
        lines.push(format!("  copy         {}: {}, at {}", copy.node, copy.volume, copy.address));
        lines.push(format!("               {}", copy_in_words(m, copy, now_us)));
    }
    for problem in problems_of(m, now_us) {
        lines.extend([String::new(), problem.what, format!("  -> {}", problem.advice)]);
    }
    lines.iter().map(|line| clean(line) + "\n").collect()
}
