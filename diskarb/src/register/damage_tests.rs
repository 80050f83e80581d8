//! Tests with damaged blocks on the in-memory unit: damage is repaired or reported, and never
//! accepted as data.

use wolfpack_types::register::{Exclusion, RegisterEvent, RegisterFailure};
use wolfpack_types::{NodeInc, Seq};

use super::Input;
use super::rig::{CLUSTER, Rig, ballot, instance, view};
use crate::layout::{Layout, Station};

fn layout() -> Layout {
    Layout::new(CLUSTER, 512, 16)
}

fn slot_of(who: NodeInc) -> u64 {
    layout().slot_lba(Station::of(who.node, who.inc))
}

fn two() -> (Rig, NodeInc, NodeInc) {
    let mut rig = Rig::new(Exclusion::None);
    let (a, b) = (instance(1, 1), instance(2, 1));
    rig.start(a, &[]);
    rig.start(b, &[]);
    (rig, a, b)
}

#[test]
fn the_own_slot_is_repaired_by_writing_it() {
    let (mut rig, a, b) = two();
    let v = view(ballot(2, 1), &[a, b]);
    rig.form(a, &v, 10, 12);
    rig.unit.damaged.insert(slot_of(a));
    // The write of a renewal repairs it before it is read.
    assert!(matches!(rig.renew(a, v.clone()), RegisterEvent::Renewed { .. }));
    assert!(rig.unit.damaged.is_empty());
    // It goes bad between the write and the read: it is written once more.
    rig.unit.damaged_after_write = Some(slot_of(a));
    assert!(matches!(rig.renew(a, v), RegisterEvent::Renewed { .. }));
    assert!(rig.unit.damaged.is_empty());
}

#[test]
fn the_slot_of_another_is_named_and_never_taken_for_empty() {
    let (mut rig, a, b) = two();
    let v = view(ballot(2, 1), &[a, b]);
    rig.form(a, &v, 10, 12);
    assert!(matches!(rig.renew(b, v.clone()), RegisterEvent::Renewed { .. }));
    rig.unit.damaged.insert(slot_of(a));
    let RegisterEvent::Failed { why: RegisterFailure::Corrupt(why), .. } =
        rig.promise(b, ballot(3, 2), &[b])
    else {
        panic!("a slot that nobody could read was believed to be empty")
    };
    assert!(why.contains("data of node 1") && why.contains("choose another witness"), "{why}");
    // Its node lives: it repairs it without knowing, and the other goes on.
    assert!(matches!(rig.renew(a, v), RegisterEvent::Renewed { .. }));
    assert!(matches!(rig.promise(b, ballot(4, 2), &[b]), RegisterEvent::Promised { .. }));
}

#[test]
fn a_new_instance_does_not_forget_what_it_cannot_read() {
    let (mut rig, a, _) = two();
    rig.form(a, &view(ballot(2, 1), &[a]), 10, 12);
    rig.unit.damaged.insert(slot_of(a));
    let later = instance(1, 2);
    rig.start(later, &[]);
    let failed = rig.promise(later, ballot(3, 1), &[later]);
    assert!(
        matches!(&failed, RegisterEvent::Failed { why: RegisterFailure::Corrupt(_), .. }),
        "{failed:?}"
    );
}

#[test]
fn of_two_checkpoints_the_one_that_can_be_read_is_taken_if_it_reaches_as_far() {
    for area in [0, 1] {
        let (mut rig, a, b) = two();
        let v = view(ballot(2, 1), &[a, b]);
        rig.form(a, &v, 10, 12);
        rig.promise(b, ballot(3, 2), &[b]);
        let station = Station::of(a.node, a.inc);
        let lba = layout().checkpoint_lba(station, area);
        rig.unit.damaged.extend([lba, lba + 1]);
        match rig.read_log(b, a) {
            RegisterEvent::Log { snapshot, entries, .. } => {
                assert_eq!((snapshot.seq, entries.last().map(|e| e.seq)), (Seq(10), Some(Seq(12))));
                assert!(!rig.unit.blocks.contains_key(&lba), "it was in the other one");
            }
            RegisterEvent::Failed { why: RegisterFailure::Corrupt(why), .. } => {
                assert!(rig.unit.blocks.contains_key(&lba), "{why}");
            }
            other => panic!("{other:?}"),
        }
    }
}

/// The target shows another disk at the same place: somebody's data, or the witness of another cluster.
#[test]
fn what_came_to_the_witness_place_meanwhile_is_not_written() {
    let (mut rig, a, _) = two();
    let v = view(ballot(2, 1), &[a]);
    rig.form(a, &v, 0, 1);
    let witness = rig.unit.clone();
    let strangers = Layout::new(wolfpack_types::ClusterId(wolfpack_types::Guid(1)), 512, 16);
    for block in [vec![7; 512], strangers.superblock()] {
        rig.unit.blocks = (0..64).map(|lba| (lba, block.clone())).collect();
        rig.unit.writes.clear();
        rig.give(a, Input::Reopened);
        for _ in 0..2 {
            let end = rig.renew(a, v.clone());
            assert!(matches!(end, RegisterEvent::Failed { .. }), "{end:?}");
        }
        assert!(rig.unit.writes.is_empty());
    }
    rig.unit = witness;
    assert!(matches!(rig.renew(a, v), RegisterEvent::Renewed { .. }));
}
