//! Tests of the wait before a planned move.

use wolfpack_types::monitor::{PREPARATION_MAX, PREPARING};
use wolfpack_types::objects::{Resource, ResourceType};

use super::*;

fn serving() -> Rig {
    let (kind, mut db) = (ResourceType::parse("generic-service").unwrap(), cluster(2));
    apply(&mut db, Update::CreateGroup(group(1, "web")));
    let properties = BTreeMap::from([("unit".into(), "postgresql@15-main".into())]);
    apply(
        &mut db,
        Update::CreateResource(Resource {
            kind,
            properties,
            wanted: Wanted::Online,
            ..resource(1, "db", &[])
        }),
    );
    apply(&mut db, want(Wanted::Online));
    let mut rig = Rig::new(db);
    let changes = assign(&mut rig.db, 1, me(), Cause::Administrator);
    rig.feed(ResourceInput::Database(&changes));
    rig.done(1, Ok(()));
    rig.apply_proposals();
    rig
}

fn answer(rig: &mut Rig, outcome: Result<String, String>) -> Vec<String> {
    let request = rig.calls[&rid(1)];
    rig.feed(ResourceInput::Monitor(&MonitorEvent::Controlled { request, outcome }))
}

#[test]
fn a_group_serves_until_it_is_prepared_or_anything_goes_wrong() {
    let ends: [fn(&mut Rig) -> Vec<String>; 6] = [
        |rig| answer(rig, Ok(String::new())),
        |rig| answer(rig, Err("its type has no control codes".into())),
        |rig| rig.pass(30_000),
        |rig| rig.failed(1),
        |rig| rig.update(want(Wanted::Offline)),
        |rig| rig.feed(ResourceInput::Leave),
    ];
    for end in ends {
        let mut rig = serving();
        assert_eq!(rig.update(go(2)), ["prepare db"]);
        assert_eq!(answer(&mut rig, Ok(PREPARING.into())), ["prepare db"]);
        assert_eq!(rig.manager.next_deadline(), Some(rig.now + PREPARATION_MAX));
        let out = end(&mut rig);
        assert!(["offline db", "terminate db"].contains(&&*out[0]), "{out:?}");
        assert!(rig.done(1, Ok(())).contains(&"release web".into()));
    }
}

/// The target of a move is lost during the preparation.
fn without_target() -> (Rig, Vec<String>) {
    let mut rig = serving();
    rig.update(go(2));
    rig.up.remove(&node(2));
    let out = rig.pass(1);
    (rig, out)
}

#[test]
fn a_move_that_loses_its_target_is_cancelled_and_stops_nothing() {
    let (mut rig, out) = without_target();
    assert_eq!(out, ["keep web"]);
    assert_eq!(answer(&mut rig, Ok(String::new())), [""; 0]);
    rig.proposals.clear();
    assert_eq!(rig.pass(2_000), ["keep web"], "the first proposal may be lost");
    assert_eq!(rig.apply_proposals(), [""; 0]);
    assert_eq!(rig.db.groups()[&gid(1)].moving, None);
    assert_eq!(rig.pass(60_000), [""; 0]);

    rig.up.insert(node(2));
    assert_eq!(rig.update(go(2)), ["prepare db"]);
    assert_eq!(answer(&mut rig, Ok(String::new()))[0], "offline db");
}

#[test]
fn a_move_goes_on_if_it_cannot_be_cancelled() {
    let (mut rig, _) = without_target();
    assert_eq!(rig.pass(30_000)[0], "offline db");
    let late = rig.proposals.remove(0);
    rig.done(1, Ok(()));
    rig.apply_proposals();
    assert!(rig.db.check_one(&late).is_err(), "the group is released");
}

#[test]
fn a_failover_is_not_prepared() {
    let cause = Cause::ResourceFailed { resource: "db".into() };
    let update =
        Update::MoveGroup { group: gid(1), to: node(2), cause, decision: Default::default() };
    assert_eq!(serving().update(update)[0], "offline db");
}
