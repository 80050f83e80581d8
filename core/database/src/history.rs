//! Describes the effects of updates on objects, for the object log file that each node writes. No
//! decision depends on it.

use wolfpack_kinds::schema::REGISTRY_KEY;
use wolfpack_types::disks::DISKS_KEY;
use wolfpack_types::log::ObjectChange;
use wolfpack_types::tree::TreeChangeKind;
use wolfpack_types::update::{LogEntry, Object, Update};
use wolfpack_types::{GroupId, NodeId, ResourceId};

use super::{Applied, Change, Database};

fn line(entry: &LogEntry, change: &'static str, kind: &'static str, name: &str) -> ObjectChange {
    ObjectChange {
        seq: entry.seq.0,
        wall_ms: entry.wall_ms,
        change,
        kind,
        id: None,
        name: name.into(),
        to: None,
    }
}

impl Database {
    /// Applies a committed entry, and adds to `log` what became of objects.
    pub fn apply_logged(&mut self, entry: &LogEntry, log: &mut Vec<ObjectChange>) -> Applied {
        let parts = match &entry.update {
            Update::Batch(parts) => parts.as_slice(),
            one => std::slice::from_ref(one),
        };
        // While the former names are known.
        let lines: Vec<_> = parts.iter().flat_map(|part| self.history(entry, part)).collect();
        let applied = self.apply(entry);
        if !applied.rows.is_empty() {
            log.extend(lines);
            log.extend(applied.changes.iter().filter_map(|change| in_tree(entry, change)));
        }
        applied
    }

    fn history(&self, entry: &LogEntry, part: &Update) -> Vec<ObjectChange> {
        let named = |change, kind, id: String, name: &str| ObjectChange {
            id: Some(id),
            ..line(entry, change, kind, name)
        };
        let node = |change, id: NodeId| named(change, "node", id.to_string(), &self.node_name(id));
        let name = |id| self.object_name(id).unwrap_or_default();
        let group = |change, id: GroupId| named(change, "group", id.to_string(), name(id.0));
        let resource =
            |change, id: ResourceId| named(change, "resource", id.to_string(), name(id.0));
        let to = |line, to: &str| ObjectChange { to: Some(to.into()), ..line };
        vec![match part {
            Update::CreateCluster { cluster, nodes } => {
                let nodes = nodes.iter().map(|n| named("added", "node", n.id.to_string(), &n.name));
                return std::iter::once(line(entry, "created", "cluster", &cluster.name))
                    .chain(nodes)
                    .collect();
            }
            Update::MoveResources { resources, to: group } => {
                return resources
                    .iter()
                    .map(|&id| to(resource("moved", id), name(group.0)))
                    .collect();
            }
            Update::AdmitNode(new) => named("added", "node", new.id.to_string(), &new.name),
            Update::AddNode { node: id } => node("added", *id),
            Update::EvictNode { node: id } => node("evicted", *id),
            Update::CreateGroup(new) => named("created", "group", new.id.to_string(), &new.name),
            Update::CreateResource(new) => {
                named("created", "resource", new.id.to_string(), &new.name)
            }
            Update::DeleteGroup(id) => group("deleted", *id),
            Update::DeleteResource(id) => resource("deleted", *id),
            Update::Rename { object: Object::Group(id), name } => to(group("renamed", *id), name),
            Update::Rename { object: Object::Resource(id), name } => {
                to(resource("renamed", *id), name)
            }
            _ => return Vec::new(),
        }]
    }
}

/// Disks and types are keys.
fn in_tree(entry: &LogEntry, change: &Change) -> Option<ObjectChange> {
    let Change::Tree(change) = change else { return None };
    let what = match change.what {
        TreeChangeKind::KeyCreated => "created",
        TreeChangeKind::KeyDeleted => "deleted",
        _ => return None,
    };
    match change.key.rsplit_once('/')? {
        (DISKS_KEY, name) => Some(line(entry, what, "disk", name)),
        (REGISTRY_KEY, name) => Some(line(entry, what, "resource-type", name)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_types::tree::{Transaction, TreeOp};

    use super::*;
    use crate::fixtures::{ballot, cluster, gid, group};

    #[test]
    fn what_was_carried_out_is_logged_under_the_name_that_it_had() {
        let (mut db, mut log) = (cluster(2), Vec::new());
        let ops = vec![TreeOp::CreateKey { key: "Disks/data/more".into() }];
        for update in [
            Update::CreateGroup(group(1, "web")),
            Update::CreateGroup(group(2, "web")),
            Update::Rename { object: Object::Group(gid(1)), name: "www".into() },
            Update::Batch(vec![Update::DeleteGroup(gid(1)), Update::DeleteGroup(gid(9))]),
            Update::Batch(vec![
                Update::DeleteGroup(gid(1)),
                Update::Tree(Transaction { preconditions: Vec::new(), ops }),
            ]),
        ] {
            let (ballot, seq) = (ballot(1), db.seq().next());
            let entry = LogEntry { ballot, seq, wall_ms: 7, request: None, update, cause: None };
            db.apply_logged(&entry, &mut log);
        }
        let said: Vec<_> =
            log.iter().map(|l| (l.change, l.kind, &*l.name, l.to.as_deref())).collect();
        let wanted = [
            ("created", "group", "web", None),
            ("renamed", "group", "web", Some("www")),
            ("deleted", "group", "www", None),
            ("created", "disk", "data", None),
        ];
        assert_eq!(said, wanted);
    }
}
