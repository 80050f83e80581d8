//! Mirrored disks in `status`, and the reasons why a group is waiting for one.

use wolfpack_admin::copies::MirrorStatus;
use wolfpack_admin::mirror::{Good, Mirror};
use wolfpack_database::{Database, copy_bar, is_down};
use wolfpack_types::NodeId;
use wolfpack_types::objects::{Group, Wanted};
use wolfpack_types::policy::Rejection;

use super::Facts;

/// All that can be read.
pub(super) fn all(facts: &Facts<'_>, database: &Database) -> Vec<MirrorStatus> {
    let up = |node| facts.view.map_or(node == facts.me.node, |view| view.has_node(node));
    let one = |mirror| {
        let status = MirrorStatus::of(mirror, |node| facts.name(node), up);
        let user = database.user_of_mirror(&status.name);
        let group = user.map(|r| database.group_name(r.group));
        MirrorStatus { resource: user.map(|r| r.name.clone()), group, ..status }
    };
    database.mirrors().flatten().map(one).collect()
}

/// Why a group that does not run can start on no member, if its mirrors are the reason.
pub(super) fn waits(facts: &Facts<'_>, database: &Database, group: &Group) -> Option<String> {
    let view = facts.view?;
    if !database.has_mirrors() || group.wanted != Wanted::Online {
        return None;
    }
    let here = group.owner.is_some_and(|owner| view.has(owner));
    if here && !database.resources_in(group.id).all(|r| is_down(r.state)) {
        return None;
    }
    if view.members.keys().any(|&node| database.copy_bars(group.id, node).is_none()) {
        return None;
    }
    let mut disks = Vec::new();
    for mirror in database.mirrors_in(group.id) {
        disks.push(format!("'{}'", mirror.name));
        if view.members.keys().any(|&node| copy_bar(mirror, node).is_none()) {
            continue;
        }
        let said = mirror.plan.copies.each_ref().map(|copy| {
            let node = facts.name(copy.node);
            match copy_bar(mirror, copy.node) {
                Some(Rejection::BadCopy { why, .. }) => format!("the copy on '{node}' {why}"),
                _ => format!("node '{node}' has one and is down"),
            }
        });
        let disk = &mirror.name;
        let said = said.join(", and ");
        return Some(format!("it waits for an up-to-date copy of disk '{disk}': {said}"));
    }
    Some(format!(
        "it waits: no node has up-to-date copies of all its disks, {}",
        disks.join(" and ")
    ))
}

/// Why a group stays on a node that is drained, if its mirrors or instances are the reason, with the node
/// that cannot take it.
pub(super) fn stays(
    facts: &Facts<'_>,
    database: &Database,
    group: &Group,
) -> Option<(String, String)> {
    let owner = group.owner.filter(|o| group.moving.is_none() && database.drains(o.node))?;
    let others = facts.members().into_iter().filter(|&node| node != owner.node);
    let bars: Option<Vec<_>> = others
        .map(|n| {
            Some((n, database.copy_bars(group.id, n).or_else(|| database.need_bars(group, n))?))
        })
        .collect();
    let (node, why) = bars?
        .into_iter()
        .find(|(_, why)| matches!(why, Rejection::BadCopy { .. } | Rejection::Lacks { .. }))?;
    Some((facts.name(node), why.in_words()))
}

/// The groups whose owner could not go on without the copy on this node, each with that owner.
pub(super) fn frozen_without(database: &Database, node: NodeId) -> Vec<(String, NodeId)> {
    let frozen = |mirror: &Mirror| {
        let other = 1 - mirror.place_of(node).filter(|_| mirror.standing.good == Good::Both)?;
        mirror.reports[other].as_ref().filter(|report| report.silent && report.primary)?;
        let group = database.group_name(database.user_of_mirror(&mirror.name)?.group);
        Some((group, mirror.plan.copies[other].node))
    };
    database.mirrors().flatten().filter_map(frozen).collect()
}
