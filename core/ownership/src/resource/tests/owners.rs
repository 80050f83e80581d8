//! Possible owners that change while a group is on this node.

use wolfpack_types::update::{Object, PropertyChange};

use super::*;

fn only_on(resource: u128, node: &str) -> Update {
    let change =
        PropertyChange { name: "possible_owners".into(), was: String::new(), value: node.into() };
    Update::SetProperties { object: Object::Resource(rid(resource)), changes: vec![change] }
}

fn moves(rig: &Rig) -> usize {
    rig.proposals.iter().filter(|update| matches!(update, Update::MoveGroup { .. })).count()
}

/// The application fails, and its restart becomes due.
fn crash_app(rig: &mut Rig) {
    rig.failed(3);
    rig.done(3, Ok(()));
    rig.pass(900);
}

#[test]
fn a_running_group_stays_and_moves_in_place_of_a_restart() {
    let mut rig = Rig::online();
    rig.update(only_on(3, "n2"));
    assert!(rig.calls.is_empty() && moves(&rig) == 0);
    crash_app(&mut rig);
    let proposed = moves(&rig);
    assert!(rig.calls.is_empty() && proposed > 0);
    rig.pass(10_000);
    assert_eq!(moves(&rig), proposed + 1, "a proposal may be lost");
}

#[test]
fn a_group_without_an_owner_restarts_only_what_may_run_here() {
    for (here, there, restarts) in [(3, 1, true), (1, 3, false)] {
        let mut rig = Rig::online();
        rig.update(only_on(here, "n1"));
        rig.update(only_on(there, "n2"));
        crash_app(&mut rig);
        assert_eq!((rig.calls.contains_key(&rid(3)), moves(&rig)), (restarts, 0));
    }
}
