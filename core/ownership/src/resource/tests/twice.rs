//! Tests with a database that gives an exclusive item to two resources: only one of them runs.

use wolfpack_types::objects::{Resource, ResourceType};
use wolfpack_types::update::{Object, PropertyChange};

use super::*;

fn wanted(group: u128, wanted: Wanted) -> Update {
    Update::SetGroupWanted { group: gid(group), wanted }
}

/// What was started, whatever else was said.
fn started(out: &[String]) -> Vec<&str> {
    out.iter().filter_map(|act| Some(act.split_once("online ")?.1)).collect()
}

/// Two groups with a resource each that wants the same; both are this node's and wanted online.
fn twice(kind: &str, property: (&str, &str)) -> (Rig, Vec<String>) {
    let (kind, mut db) = (ResourceType::parse(kind).unwrap(), cluster(2));
    for id in [1, 2] {
        apply(&mut db, Update::CreateGroup(group(id, &format!("g{id}"))));
        let properties = BTreeMap::from([(property.0.into(), property.1.into())]);
        let made = resource(id, &format!("r{id}"), &[]);
        let made = Resource { kind, properties, group: gid(id), wanted: Wanted::Online, ..made };
        apply(&mut db, Update::CreateResource(made));
        apply(&mut db, wanted(id, Wanted::Online));
    }
    let (mut rig, mut out) = (Rig::new(db), Vec::new());
    // The later one comes first here: who is first does not depend on that.
    for id in [2, 1] {
        let changes = assign(&mut rig.db, id, me(), Cause::Administrator);
        out.extend(rig.feed(ResourceInput::Database(&changes)));
    }
    (rig, out)
}

#[test]
fn of_two_resources_with_one_disk_one_runs_and_the_other_says_why() {
    let (mut rig, out) = twice("physical-disk", ("disk", "naa.61"));
    assert_eq!(started(&out), ["r1"], "{out:?}");
    let why = rig.manager.locals[&rid(2)].why.clone();
    assert!(why.contains("disk 'naa.61' is already used by resource 'r1' in group 'g1'"), "{why}");
    rig.done(1, Ok(()));
    rig.apply_proposals();
    assert_eq!(rig.db.resources()[&rid(2)].state, ResourceState::Failed);
    let said = &rig.db.resources()[&rid(2)].state_why;
    assert!(said.starts_with(&why), "{said}");
    assert!(started(&rig.pass(60_000)).is_empty(), "as long as the other one runs");
    // When that is gone it comes online by itself, and is not driven out again.
    rig.update(wanted(1, Wanted::Offline));
    rig.done(1, Ok(()));
    assert_eq!(started(&rig.pass(6_000)), ["r2"]);
    rig.done(2, Ok(()));
    assert!(started(&rig.update(wanted(1, Wanted::Online))).is_empty());
}

#[test]
fn what_a_resource_was_started_with_stays_in_use_until_it_is_restarted() {
    let (mut rig, _) = twice("physical-disk", ("disk", "naa.61"));
    rig.done(1, Ok(()));
    rig.apply_proposals();
    let other =
        PropertyChange { name: "disk".into(), was: "naa.61".into(), value: "naa.62".into() };
    let object = Object::Resource(rid(1));
    rig.update(Update::SetProperties { object, changes: vec![other] });
    assert!(started(&rig.pass(60_000)).is_empty(), "it is still written to");
    let why = rig.manager.locals[&rid(2)].why.clone();
    assert!(why.contains("disk 'naa.61'") && why.contains("'r1'"), "{why}");
    assert!(why.contains("until that resource restarts"), "{why}");
    rig.update(wanted(1, Wanted::Offline));
    rig.done(1, Ok(()));
    rig.apply_proposals();
    assert_eq!(started(&rig.pass(6_000)), ["r2"]);
    assert_eq!(started(&rig.update(wanted(1, Wanted::Online))), ["r1"]);
}

#[test]
fn a_unit_that_runs_on_another_node_is_in_nobodys_way() {
    // Group 2 came first, while group 1 was nobody's: what nodes have is looked at on each of them.
    let (mut rig, out) = twice("generic-service", ("unit", "nginx"));
    assert_eq!(started(&out), ["r2"], "{out:?}");
    assert!(rig.manager.locals[&rid(1)].why.contains("unit 'nginx.service' is already used by"));
    let changes = assign(&mut rig.db, 2, instance(2, 1), Cause::Administrator);
    rig.feed(ResourceInput::Database(&changes));
    rig.done(2, Ok(()));
    assert_eq!(started(&rig.pass(6_000)), ["r1"]);
}
