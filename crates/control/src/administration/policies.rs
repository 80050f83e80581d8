//! Policies that are stored in the tree ([`POLICIES_KEY`]), because the rows of objects cannot gain
//! new fields. They are validated like any other property and written by the same update.

use wolfpack_admin::files::{EXCEPTIONS, PATHS};
use wolfpack_admin::instances::{EVERY, ON_STANDBY};
use wolfpack_database::Database;
use wolfpack_types::GroupId;
use wolfpack_types::objects::Group;
use wolfpack_types::policy::{FAILBACK_LIMIT, PATIENCE, POLICIES_KEY};
use wolfpack_types::tree::{Transaction, TreeOp, TreeValue};
use wolfpack_types::update::{Object, PropertyChange, Update};

fn with(update: Update, ops: Vec<TreeOp>) -> Update {
    Update::Batch(vec![update, Update::Tree(Transaction { preconditions: Vec::new(), ops })])
}

/// A change of the properties of a group or the cluster, with what it writes to the tree.
pub(super) fn stored(update: Update) -> Update {
    let (key, changes) = match &update {
        Update::SetProperties { object: Object::Group(id), changes } => {
            (format!("{POLICIES_KEY}/{id}"), changes)
        }
        Update::SetProperties { object: Object::Cluster, changes } => {
            (POLICIES_KEY.into(), changes)
        }
        _ => return update,
    };
    let in_tree = |c: &&PropertyChange| {
        [FAILBACK_LIMIT, PATIENCE, EVERY, ON_STANDBY, PATHS, EXCEPTIONS].contains(&&*c.name)
    };
    let write = |change: &PropertyChange| {
        // The first part refuses wrong values. The name of a node or file may look like a number.
        let number = if [EVERY, EXCEPTIONS].contains(&&*change.name) {
            None
        } else {
            change.value.parse().ok()
        };
        let value = number.map_or_else(|| TreeValue::Sz(change.value.clone()), TreeValue::Dword);
        TreeOp::SetValue { key: key.clone(), name: change.name.clone(), value }
    };
    let ops: Vec<_> =
        changes.iter().filter(in_tree).filter(|c| c.was != c.value).map(write).collect();
    if ops.is_empty() { update } else { with(update, ops) }
}

/// The creation of a group, which is a definition if it has nodes.
pub(super) fn created(group: Group, every: Option<&str>) -> Update {
    let key = format!("{POLICIES_KEY}/{}", group.id);
    let update = Update::CreateGroup(group);
    let Some(nodes) = every else { return update };
    with(
        update,
        vec![TreeOp::SetValue { key, name: EVERY.into(), value: TreeValue::Sz(nodes.into()) }],
    )
}

pub(super) fn delete_group(database: &Database, id: GroupId) -> Update {
    let update = Update::DeleteGroup(id);
    let key = format!("{POLICIES_KEY}/{id}");
    if !database.is_key(&key) {
        return update;
    }
    // One that is gone meanwhile is as good.
    let create = TreeOp::CreateKey { key: key.clone() };
    with(update, vec![create, TreeOp::DeleteKey { key, subkeys: true }])
}
