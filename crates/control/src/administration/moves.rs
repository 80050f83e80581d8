//! Translates an administrator's move of a group. A move that is known to fail is refused, because
//! it would stop the group for nothing.

use std::collections::BTreeSet;

use wolfpack_database::Database;
use wolfpack_ownership::failover::{Need, Nodes, random_for, reasons};
use wolfpack_types::event::Cause;
use wolfpack_types::facts::MISSING_DISKS;
use wolfpack_types::objects::Wanted;
use wolfpack_types::policy::Decision;
use wolfpack_types::update::{Refusal, Update};
use wolfpack_types::{GroupId, NodeId};

pub(super) fn move_group(
    database: &Database,
    up: &BTreeSet<NodeId>,
    name: &str,
    (to, force): (Option<&str>, bool),
    entropy: u128,
) -> Result<Update, Refusal> {
    let group = database.group_by_name(name)?;
    let owner = group
        .owner
        .ok_or_else(|| Refusal::Busy(format!("group '{name}' has no owner yet; try again")))?;
    let nobody = BTreeSet::new();
    // No clock here: that a node was lost often is no reason against an administrator's request.
    let nodes = Nodes::new(database, up, &nobody, u64::MAX);
    let (to, decision) = match to {
        Some(to) => {
            let node = database.node_by_name(to)?.id;
            if node == owner.node && database.awaited_guest(group).is_some() {
                return Ok(Update::CancelMove { group: group.id, since: group.owned_since });
            }
            let bar = if force {
                nodes.bars_by_force(group, node)
            } else {
                nodes.bars(group, node).or_else(|| nodes.cuts_off(group, node))
            };
            if let Some(why) = bar {
                let why = why.in_words();
                return Err(Refusal::Invalid(format!(
                    "node '{to}' cannot take group '{name}': {why}"
                )));
            }
            (node, Decision::default())
        }
        None => {
            #[expect(clippy::cast_possible_truncation, reason = "any 64 bits of entropy will do")]
            let random = random_for(entropy as u64, group.id);
            let need = Need::Best { home: None, not: Some(owner.node) };
            match nodes.choose(group, need, random) {
                Ok(chosen) if chosen.0 != owner.node => chosen,
                Ok((_, Decision { rejected, .. })) | Err(rejected) => {
                    let why = reasons(database, &rejected, owner.node);
                    let text = format!("no other node can take group '{name}' ({why})");
                    return Err(Refusal::Invalid(text));
                }
            }
        }
    };
    // An offline group is not stopped by its move, and may be sent ahead of what it needs.
    let stops = group.wanted == Wanted::Online && to != owner.node && !force;
    if let Some(what) = lacking(database, group.id, to)
        && stops
    {
        let node = database.nodes().get(&to).map_or("", |n| &n.name);
        return Err(Refusal::Invalid(format!(
            "node '{node}' does not have {what}, so group '{name}' would stop and not start there; \
             add it there (that is noticed within a minute), or use '--force'"
        )));
    }
    if let Some(what) = database.doubt(group, to)
        && stops
        && group.failed.is_none()
    {
        return Err(Refusal::Invalid(format!(
            "node '{}' does not have {what}, so group '{name}' would probably not work there; see \
             'wolfpack role check {name}', or use '--force'",
            database.node_name(to)
        )));
    }
    if let Some(why) = database.unready_standby(group, to)
        && stops
    {
        return Err(Refusal::Invalid(format!(
            "node '{}' cannot take group '{name}' now: {}. Wait, or use '--force'",
            database.node_name(to),
            why.in_words()
        )));
    }
    Ok(Update::MoveGroup { group: group.id, to, cause: Cause::Administrator, decision })
}

/// What the node has reported as missing for the group.
fn lacking(database: &Database, group: GroupId, node: NodeId) -> Option<String> {
    let disk = || {
        let missing = database.entries(MISSING_DISKS, node);
        let mut disks = database.resources_in(group).filter_map(|r| database.disk_of(r));
        disks.find(|disk| missing.contains(disk)).map(|disk| format!("disk '{disk}'"))
    };
    let equipment = database.lacking(node).find(|(of, _)| *of == group);
    equipment.map(|(_, what)| what.to_owned()).or_else(disk)
}
