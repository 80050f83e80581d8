//! The nodes of a backup, beside those that have joined since. A restore must not forget such a
//! node: it would still be admitted to views, while no command could name it.

use wolfpack_types::codec::{decode, encode};
use wolfpack_types::objects::Node;
use wolfpack_types::store::Snapshot;

use super::Key;

/// The nodes in a copy of the database. A damaged row is reported when the copy is loaded.
pub(crate) fn nodes_in(snapshot: &Snapshot) -> Vec<Node> {
    let rows =
        snapshot.rows.iter().filter(|(key, _)| matches!(Key::parse(key), Some(Key::Node(_))));
    rows.filter_map(|(_, row)| decode("a node", row).ok()).collect()
}

/// Adds those of the `known` nodes that a backup lacks to it, as evicted ones.
pub fn evict_newer(snapshot: &mut Snapshot, known: Vec<Node>) {
    let then = nodes_in(snapshot);
    let is_new = |node: &Node| then.iter().all(|old| old.id != node.id && old.name != node.name);
    for node in known.into_iter().filter(is_new) {
        snapshot.rows.push((Key::Node(node.id).text(), encode(&Node { evicted: true, ..node })));
    }
}
