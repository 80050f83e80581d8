//! Tests of a database of the maximum size: 16,000 objects and 100 MB. Costs are counted, not
//! timed: how much an update touches, and how much a message holds.

use wolfpack_types::objects::{OBJECTS_MAX, Resource};
use wolfpack_types::tree::{Bytes, Transaction, TreeOp, TreeValue};
use wolfpack_types::update::{Object, PropertyChange, Refusal, Update};

use super::{Database, work};
use crate::fixtures::{apply_at, cluster, gid, group, resource, rid};

fn set(key: String, bytes: usize) -> Update {
    let value = TreeValue::Binary(Bytes(vec![7; bytes]));
    let ops = vec![TreeOp::SetValue { key, name: "v".into(), value }];
    Update::Tree(Transaction { preconditions: Vec::new(), ops })
}

#[test]
fn ten_thousand_objects_and_a_hundred_megabytes_cost_an_update_only_its_own_rows() {
    let mut db = cluster(3);
    let half = OBJECTS_MAX as u128 / 2;
    for i in 0..half {
        let made = Update::CreateGroup(group(i, &format!("g{i}")));
        assert_eq!(apply_at(&mut db, 0, made).outcome, Ok(()));
        let made = Resource { group: gid(i), ..resource(half + i, &format!("r{i}"), &[]) };
        assert_eq!(apply_at(&mut db, 0, Update::CreateResource(made)).outcome, Ok(()));
    }
    let one_more = Update::CreateGroup(group(OBJECTS_MAX as u128, "more"));
    let Err(Refusal::Invalid(why)) = db.check(&one_more) else { panic!("it fits") };
    assert!(why.contains("which is the limit"), "{why}");
    for i in 0..400 {
        assert_eq!(apply_at(&mut db, 0, set(format!("data/{i}"), 250_000)).outcome, Ok(()));
    }
    assert!(db.row_bytes() > 100_000_000, "{} bytes", db.row_bytes());
    // One update: its value, its key, and the key above.
    let applied = apply_at(&mut db, 0, set("small/x".into(), 64));
    let bytes: usize =
        applied.rows.iter().map(|(k, v)| k.len() + v.as_ref().map_or(0, Vec::len)).sum();
    assert!(applied.rows.len() <= 4 && bytes < 1000, "{} rows, {bytes} bytes", applied.rows.len());
    // The whole goes over in pieces and is the same.
    let snapshot = db.snapshot();
    let mut copy = Database::default();
    for (key, row) in &snapshot.rows {
        copy.take_row(key, row).expect("its own row");
    }
    let copy = copy.taken((db.ballot, db.seq)).expect("its own rows");
    assert_eq!((copy.digest(), copy.row_bytes()), (db.digest(), db.row_bytes()));
}

/// So many groups in a row, each after the one before, with five resources that need each other in a row.
fn text_of(groups: u128) -> Update {
    let mut parts = Vec::new();
    for g in 0..groups {
        parts.push(Update::CreateGroup(group(g, &format!("g{g}"))));
        let set = |name: &str, value: String| PropertyChange {
            name: name.into(),
            was: if name == "after" { String::new() } else { "2000".into() },
            value,
        };
        let after = if g == 0 { String::new() } else { format!("g{}", g - 1) };
        let changes = vec![set("after", after), set("priority", "7".into())];
        parts.push(Update::SetProperties { object: Object::Group(gid(g)), changes });
        for r in 0..5 {
            let id = 5 * g + r;
            let needs = [id.wrapping_sub(1)];
            let made = resource(id, &format!("r{id}"), &needs[..usize::from(r > 0)]);
            parts.push(Update::CreateResource(Resource { group: gid(g), ..made }));
        }
    }
    Update::Batch(parts)
}

/// Work for making so many groups, looking first, and for deleting them again.
fn work_for(groups: u128) -> [usize; 3] {
    let mut db = cluster(2);
    let made = text_of(groups);
    let (looked, result) = work::of(|| db.check(&made));
    assert_eq!(result, Ok(()));
    let (carried_out, applied) = work::of(|| apply_at(&mut db, 0, made));
    assert_eq!(applied.outcome, Ok(()));
    let resources = (0..5 * groups).rev().map(|id| Update::DeleteResource(rid(id)));
    let groups = (0..groups).map(|id| Update::DeleteGroup(gid(id)));
    let gone = Update::Batch(resources.chain(groups).collect());
    let (deleted, result) = work::of(|| {
        db.check(&gone)?;
        apply_at(&mut db, 0, gone).outcome
    });
    assert_eq!(result, Ok(()));
    [looked, carried_out, deleted]
}

#[test]
fn ten_times_the_changes_in_one_update_are_ten_times_the_work() {
    for (one, ten) in work_for(30).into_iter().zip(work_for(300)) {
        // A little more for names that are forgotten; a hundred times as much would be quadratic.
        assert!(ten <= 15 * one, "{one} and {ten}");
    }
}
