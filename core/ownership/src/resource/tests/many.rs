//! Tests with too many resources to reconcile after every monitor report.

use super::*;

const COUNT: u128 = 150;

#[test]
fn good_news_of_many_are_looked_at_together_and_bad_news_at_once() {
    let mut db = cluster(2);
    apply(&mut db, Update::CreateGroup(group(1, "web")));
    for id in 1..=COUNT {
        apply(&mut db, Update::CreateResource(resource(id, &format!("r{id}"), &[])));
        apply(&mut db, Update::SetResourceWanted { resource: rid(id), wanted: Wanted::Online });
    }
    apply(&mut db, Update::SetGroupWanted { group: gid(1), wanted: Wanted::Online });
    let mut rig = Rig::new(db);
    let changes = assign(&mut rig.db, 1, me(), Cause::Administrator);
    rig.feed(ResourceInput::Database(&changes));
    assert_eq!(rig.calls.len(), 150, "all start at once");
    rig.proposals.clear();
    for id in 1..COUNT {
        assert_eq!(rig.done(id, Ok(())), [""; 0]);
    }
    let look = rig.manager.next_deadline().expect("a look is due");
    assert!(look > rig.now && look - rig.now < Duration::from_millis(5));
    rig.now = look;
    let told = rig.feed(ResourceInput::Deadline);
    assert_eq!(told.iter().filter(|t| t.ends_with(" online")).count(), 149);
    assert_eq!(rig.apply_proposals(), [""; 0]);
    assert_eq!(rig.failed(7), ["terminate r7", "tell r7 failed"]);
}
