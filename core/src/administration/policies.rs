//! Group policies that are stored in the tree ([`POLICIES_KEY`]), because group rows cannot gain
//! new fields. They are validated like any other property and written by the same update.

use wolfpack_types::GroupId;
use wolfpack_types::policy::{FAILBACK_LIMIT, POLICIES_KEY};
use wolfpack_types::tree::{Transaction, TreeOp, TreeValue};
use wolfpack_types::update::{Object, Update};

use crate::database::Database;

fn with(update: Update, ops: Vec<TreeOp>) -> Update {
    Update::Batch(vec![update, Update::Tree(Transaction { preconditions: Vec::new(), ops })])
}

/// A change of a group's properties, with what it writes to the tree.
pub(super) fn stored(update: Update) -> Update {
    let Update::SetProperties { object: Object::Group(id), changes } = &update else {
        return update;
    };
    let limit = changes.iter().find(|c| c.name == FAILBACK_LIMIT && c.was != c.value);
    // What is no number is refused by the first part.
    let Some(limit) = limit.and_then(|c| c.value.parse().ok()) else { return update };
    let (key, name) = (format!("{POLICIES_KEY}/{id}"), FAILBACK_LIMIT.to_owned());
    with(update, vec![TreeOp::SetValue { key, name, value: TreeValue::Dword(limit) }])
}

pub(super) fn delete_group(database: &Database, id: GroupId) -> Update {
    let (update, key) = (Update::DeleteGroup(id), format!("{POLICIES_KEY}/{id}"));
    if !database.is_key(&key) {
        return update;
    }
    // One that is gone meanwhile is as good.
    let create = TreeOp::CreateKey { key: key.clone() };
    with(update, vec![create, TreeOp::DeleteKey { key, subkeys: true }])
}
