//! The nodes of a backup, beside those that have joined since. A restore must not forget such a
//! node: it would still be admitted to views, while no command could name it.

use wolfpack_types::codec::{decode, encode};
use wolfpack_types::objects::{Contact, Node};
use wolfpack_types::store::Snapshot;

use super::Key;

/// The nodes in a copy of the database. A damaged row is reported when the copy is loaded.
pub fn nodes_in(snapshot: &Snapshot) -> Vec<Node> {
    let rows =
        snapshot.rows.iter().filter(|(key, _)| matches!(Key::parse(key), Some(Key::Node(_))));
    rows.filter_map(|(_, row)| decode("a node", row).ok()).collect()
}

/// Adds those of the `known` nodes that a backup lacks to it, as evicted ones. A node that was replaced or
/// readdressed since keeps its present contact, which the files of the other nodes have too.
pub fn evict_newer(snapshot: &mut Snapshot, known: Vec<Node>) {
    let then = nodes_in(snapshot);
    let is_new = |node: &Node| then.iter().all(|old| old.id != node.id && old.name != node.name);
    for old in &then {
        let present =
            known.iter().find(|node| node.id == old.id).and_then(|node| node.contact.clone());
        let since = old.contact.as_ref().map(|contact| contact.since).unwrap_or_default();
        let Some(present) = present.filter(|present| present.since > since) else { continue };
        let machine = old.contact.as_ref().map_or(Contact::FOUNDER, |contact| contact.machine);
        let node = Node { contact: Some(Contact { machine, ..present }), ..old.clone() };
        let key = Key::Node(old.id).text();
        snapshot.rows.iter_mut().filter(|row| row.0 == key).for_each(|row| row.1 = encode(&node));
    }
    for node in known.into_iter().filter(is_new) {
        snapshot.rows.push((Key::Node(node.id).text(), encode(&Node { evicted: true, ..node })));
    }
}
