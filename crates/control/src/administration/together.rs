//! Combines several changes to groups, resources and resource types into one update. Each change is
//! evaluated against the result of the preceding ones, and all errors are reported, not only the
//! first.

use std::collections::BTreeSet;

use wolfpack_admin::api::{ErrorKind, ErrorReply, MISTAKES_MAX, Mistake, Request};
use wolfpack_database::{Database, NewClaims, Undo};
use wolfpack_types::update::{LogEntry, Update};
use wolfpack_types::{Guid, NodeId};

use super::noted::note;
use super::{refused, translate};

/// What is tried.
struct Trial<'a> {
    /// The exported text that asks for it.
    text: &'a str,
    undo: Undo,
    /// What resources are to have for themselves, with the places of the changes.
    claims: Vec<(usize, NewClaims)>,
    made: BTreeSet<Guid>,
}

/// The update that makes all the changes, or what is wrong with each that cannot be made (with the first
/// [`MISTAKES_MAX`]: each costs a search for what may have been meant). The database is as before.
pub(crate) fn together(
    database: &mut Database,
    up: &BTreeSet<NodeId>,
    requests: &[Request],
    text: &str,
    entropy: u128,
) -> Result<Update, Vec<Mistake>> {
    let made = BTreeSet::new();
    let mut trial = Trial { text, undo: Undo::begin(database), claims: Vec::new(), made };
    let mut parts = Vec::new();
    let mut mistakes = Vec::new();
    for (index, request) in requests.iter().enumerate() {
        // Each new object has an identity of its own.
        let entropy = entropy.wrapping_add(index as u128);
        match one(database, up, request, (index, entropy), &mut trial) {
            Ok(made) => parts.extend(made),
            Err(error) => mistakes.push(Mistake { index, error }),
        }
        if mistakes.len() >= MISTAKES_MAX {
            break;
        }
    }
    let denied = database.not_granted(&trial.claims).into_iter();
    mistakes.extend(denied.map(|(index, why)| Mistake { index, error: refused(&why) }));
    mistakes.truncate(MISTAKES_MAX);
    database.take_back(trial.undo);
    if mistakes.is_empty() { Ok(Update::Batch(parts)) } else { Err(mistakes) }
}

/// The parts of one change, which are carried out on trial.
fn one(
    trial: &mut Database,
    up: &BTreeSet<NodeId>,
    request: &Request,
    (index, entropy): (usize, u128),
    tried: &mut Trial<'_>,
) -> Result<Vec<Update>, ErrorReply> {
    let fits = matches!(
        request,
        Request::GroupCreate { .. }
            | Request::GroupSet { .. }
            | Request::GroupDelete { .. }
            | Request::ResourceCreate { .. }
            | Request::ResourceSet { .. }
            | Request::ResourceDelete { .. }
            | Request::ResourceTypeAdd { .. }
    );
    let update = if fits { translate(trial, up, request, entropy)? } else { None };
    let Some(update) = update else {
        let what = format!("'{}' cannot be combined with other changes", request.in_words());
        return Err(ErrorReply::new(ErrorKind::Invalid, what, ""));
    };
    let mut parts = match update {
        Update::Batch(parts) => parts,
        one => vec![one],
    };
    let mut notes = Vec::new();
    for part in &parts {
        let possible = match part {
            Update::Tree(_) => trial.check(part),
            _ => trial.check_one(part),
        };
        possible.map_err(|refusal| refused(&refusal))?;
        tried.claims.extend(trial.new_claims(part).map(|claim| (index, claim)));
        // Of what comes into being with this text nobody else can have changed anything.
        match part {
            Update::CreateGroup(group) => {
                tried.made.insert(group.id.0);
            }
            Update::CreateResource(resource) => {
                tried.made.insert(resource.id.0);
            }
            _ => notes.extend(note(trial, part, tried.text, &tried.made)),
        }
        let ballot = trial.ballot();
        let seq = trial.seq().next();
        let update = part.clone();
        let entry = LogEntry { ballot, seq, wall_ms: 0, request: None, update, cause: None };
        trial.apply_on_trial(&entry, &mut tried.undo).map_err(|refusal| refused(&refusal))?;
    }
    parts.extend(notes);
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use wolfpack_database::fixtures::{apply, web};
    use wolfpack_kinds::schema::{Traits, TypeSchema};
    use wolfpack_types::objects::Policy;
    use wolfpack_types::resource_type::Origin;

    use super::*;

    fn create(resource: &str, group: &str, depends_on: &[&str]) -> Request {
        Request::ResourceCreate {
            resource: resource.into(),
            group: group.into(),
            kind: "generic-application".into(),
            properties: BTreeMap::from([("command".into(), "/bin/true".into())]),
            depends_on: depends_on.iter().map(|&d| d.into()).collect(),
        }
    }

    fn set(group: &str, priority: &str) -> Request {
        let set = BTreeMap::from([("priority".into(), priority.into())]);
        Request::GroupSet { group: group.into(), set, expect: BTreeMap::new() }
    }

    #[test]
    fn later_changes_build_on_earlier_ones_and_all_are_made_at_once() {
        let mut db = web(2);
        let group =
            Request::GroupCreate { group: "db".into(), preferred: vec!["n2".into()], every: None };
        let changes =
            [group, create("one", "db", &[]), create("two", "db", &["one"]), set("db", "7")];
        let before = db.clone();
        let update = together(&mut db, &BTreeSet::new(), &changes, "", 1 << 90).unwrap();
        assert_eq!(db, before, "what was tried is taken back");
        db.check(&update).unwrap();
        apply(&mut db, update);
        assert_eq!(db.group_by_name("db").unwrap().policy.priority, 7);
        assert_eq!(db.resource_by_name("two").unwrap().depends_on.len(), 1);
    }

    #[test]
    fn a_type_comes_with_its_first_resource() {
        let mut db = web(2);
        let schema = TypeSchema {
            name: "ocf:test:Thing".into(),
            doc: "A thing.".into(),
            properties: Vec::new(),
            requires: Vec::new(),
            policy: Policy::default(),
            runs_processes: true,
            separate_monitor: false,
            unique: Vec::new(),
            traits: Traits::default(),
            origin: Origin::Agent { agent: "test/Thing".into(), version: "1".into() },
        };
        let thing = Request::ResourceCreate {
            resource: "thing".into(),
            group: "web".into(),
            kind: schema.name.to_string(),
            properties: BTreeMap::new(),
            depends_on: Vec::new(),
        };
        assert!(together(&mut db, &BTreeSet::new(), std::slice::from_ref(&thing), "", 1).is_err());
        let changes = [Request::ResourceTypeAdd { schema: Box::new(schema) }, thing];
        let update = together(&mut db, &BTreeSet::new(), &changes, "", 1 << 90).unwrap();
        db.check(&update).unwrap();
        apply(&mut db, update);
        assert_eq!(db.resource_by_name("thing").unwrap().kind.name(), "ocf:test:Thing");
    }

    #[test]
    fn all_mistakes_are_named() {
        let mut db = web(2);
        let changes = [
            set("web", "high"),
            set("web", "8"),
            create("x", "wbe", &[]),
            Request::GroupOnline { group: "web".into() },
        ];
        let mistakes = together(&mut db, &BTreeSet::new(), &changes, "", 1).unwrap_err();
        let told: Vec<_> = mistakes.iter().map(|m| (m.index, m.error.what.as_str())).collect();
        assert_eq!(told.iter().map(|t| t.0).collect::<Vec<_>>(), [0, 2, 3], "{told:?}");
        assert!(told[0].1.contains("'high'") && told[1].1.contains("'wbe'"), "{told:?}");
    }
}
