//! Change notes: each update records in the tree which properties it set ([`NOTES_KEY`]), so that
//! applying an older configuration export does not silently revert them.
//!
//! Every release can apply the notes; a release that predates them writes none.

use std::collections::BTreeSet;

use wolfpack_database::Database;
use wolfpack_types::Guid;
use wolfpack_types::tree::{NOTES_KEY, Transaction, TreeOp, TreeValue, check_name};
use wolfpack_types::update::{Object, Update};

const fn identity(object: &Object) -> Option<Guid> {
    match object {
        Object::Group(id) => Some(id.0),
        Object::Resource(id) => Some(id.0),
        // No text has them.
        Object::Node(_) | Object::Cluster => None,
    }
}

/// The note that belongs to one change of an object that was there before. `text`: the exported text that asked
/// for it; empty: a command. `new`: objects that the same update makes.
pub(super) fn note(
    database: &Database,
    update: &Update,
    text: &str,
    new: &BTreeSet<Guid>,
) -> Option<Update> {
    let ops = match update {
        Update::SetProperties { object, changes } => {
            let key = format!("{NOTES_KEY}/{}", identity(object).filter(|id| !new.contains(id))?);
            // What programs keep is worth more than notes.
            if !database.tree_has_plenty_of_room() {
                return None;
            }
            let set = changes.iter().filter(|c| c.was != c.value && check_name(&c.name).is_ok());
            let value = TreeValue::Sz(text.to_owned());
            let note = |name: &String| TreeOp::SetValue {
                key: key.clone(),
                name: name.clone(),
                value: value.clone(),
            };
            set.map(|c| note(&c.name)).collect()
        }
        Update::DeleteGroup(id) => forget(database, id.0),
        Update::DeleteResource(id) => forget(database, id.0),
        _ => Vec::new(),
    };
    (!ops.is_empty()).then(|| Update::Tree(Transaction { preconditions: Vec::new(), ops }))
}

fn forget(database: &Database, object: Guid) -> Vec<TreeOp> {
    let key = format!("{NOTES_KEY}/{object}");
    if !database.is_key(&key) {
        return Vec::new();
    }
    // One that is gone meanwhile is as good.
    vec![TreeOp::CreateKey { key: key.clone() }, TreeOp::DeleteKey { key, subkeys: true }]
}

/// The update with the notes of what it changes.
pub(crate) fn with_notes(database: &Database, update: Update) -> Update {
    let mut parts = match update {
        Update::Batch(parts) => parts,
        one => vec![one],
    };
    let notes: Vec<Update> =
        parts.iter().filter_map(|part| note(database, part, "", &BTreeSet::new())).collect();
    parts.extend(notes);
    super::one_or_batch(parts)
}

#[cfg(test)]
mod tests {
    use wolfpack_database::fixtures::{apply, gid, web};
    use wolfpack_types::update::PropertyChange;

    use super::*;

    #[test]
    fn what_is_set_is_noted_and_forgotten_with_its_object() {
        let mut db = web(2);
        let change = |name: &str, was: &str, value: &str| PropertyChange {
            name: name.into(),
            was: was.into(),
            value: value.into(),
        };
        let changes = vec![change("priority", "2000", "7"), change("maintenance", "no", "no")];
        let update = Update::SetProperties { object: Object::Group(gid(1)), changes };
        let update = with_notes(&db, update);
        assert_eq!(db.check(&update), Ok(()));
        apply(&mut db, update);
        let key = format!("{NOTES_KEY}/{}", gid(1));
        let notes = db.tree_key(&key).unwrap();
        let names: Vec<&str> = notes.values.iter().map(|v| v.name.as_str()).collect();
        assert_eq!(names, ["priority"], "not what stayed as it was");
        assert_eq!(notes.values[0].changed, db.seq().0);
        assert_eq!(db.groups()[&gid(1)].policy.priority, 7);
        let gone = with_notes(&db, Update::DeleteGroup(gid(1)));
        let Update::Batch(parts) = gone else { panic!("{gone:?}") };
        apply(&mut db, parts[1].clone());
        assert!(!db.is_key(&key));
        // Other updates are as they were.
        let wanted = Update::DeleteGroup(gid(9));
        assert_eq!(with_notes(&db, wanted.clone()), wanted);
    }
}
