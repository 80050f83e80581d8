//! Tests of a sealed register on the in-memory unit: the cluster's nodes can use it, also across
//! changes of the cluster key, and forged, moved, truncated or restored blocks are rejected.

use wolfpack_types::disk::DiskOp;
use wolfpack_types::register::{Exclusion, RegisterEvent, RegisterFailure, Slot};
use wolfpack_types::{ClusterId, Guid, NodeInc, Rule, Seq};

use super::Input;
use super::rig::{Rig, SEALED, ballot, entry, instance, members, snapshot, view};
use crate::layout::{Layout, Station, WitnessKey};

fn key(n: u8) -> WitnessKey {
    WitnessKey::from([n; 32])
}

fn layout() -> Layout {
    Layout::new(SEALED, 512, 16)
}

fn slot_of(me: NodeInc) -> u64 {
    layout().slot_lba(Station::of(me.node, me.inc))
}

/// Two instances that have the cluster key.
fn two() -> (Rig, NodeInc, NodeInc) {
    let mut rig = Rig::sealed(Exclusion::None);
    let (a, b) = (instance(1, 1), instance(2, 1));
    rig.start(a, &[]);
    rig.start(b, &[]);
    (rig, a, b)
}

fn refused(event: &RegisterEvent, word: &str) {
    let RegisterEvent::Failed { why: RegisterFailure::Corrupt(why), .. } = event else {
        panic!("{event:?}")
    };
    assert!(why.contains(word), "{why}");
}

fn renewed(event: &RegisterEvent) {
    assert!(matches!(event, RegisterEvent::Renewed { .. }), "{event:?}");
}

fn promised(event: &RegisterEvent) {
    assert!(matches!(event, RegisterEvent::Promised { .. }), "{event:?}");
}

#[test]
fn the_nodes_of_the_cluster_read_it_and_nobody_else() {
    let (mut rig, a, b) = two();
    let v = view(ballot(2, 1), &[a, b]);
    rig.form(a, &v, 3, 5);
    assert!(matches!(rig.append(a, v.ballot, 6), RegisterEvent::Appended { .. }));
    let RegisterEvent::Log { entries, .. } = rig.read_log(b, a) else { panic!("no log") };
    assert_eq!(entries.len(), 3);
    // Every checkpoint of the rig has a row of 40 equal bytes.
    assert!(!rig.unit.blocks.values().any(|block| block.windows(40).any(|w| w == [1; 40])));
    // The next instance, of the other parity, carries all of it over.
    let next = instance(1, 2);
    rig.start(next, &[]);
    promised(&rig.promise(next, ballot(4, 1), &[next]));
    let RegisterEvent::Log { entries, .. } = rig.read_log(b, next) else { panic!("no log") };
    assert_eq!(entries.len(), 3);
    rig.keys = vec![key(2)];
    let stranger = instance(3, 1);
    rig.start(stranger, &[]);
    refused(&rig.promise(stranger, ballot(5, 3), &[stranger]), "cluster key");
    assert!(rig.unit.writes.iter().all(|(who, _)| *who != stranger));
}

/// The block of a slot with a ballot above all others, in the format that needs no key.
fn forged(of: NodeInc) -> Vec<u8> {
    let highest = ballot(99, of.node.get());
    let slot = Slot {
        cluster: SEALED,
        node: of.node,
        inc: of.inc,
        wseq: 1 << 40,
        mbal: highest,
        members: members(&[of]),
        bal: highest,
        view: Some(view(highest, &[of])),
        last_seq: Seq(0),
        renew: 1,
    };
    match layout().unsealed().slot_image(&slot, 0).unwrap().block {
        DiskOp::Write { data, .. } => data,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_slot_that_was_forged_moved_or_cut_is_refused_until_its_node_writes_it() {
    let (mut rig, a, b) = two();
    let v = view(ballot(2, 1), &[a, b]);
    rig.form(a, &v, 0, 1);
    renewed(&rig.renew(b, v.clone()));
    let moved = rig.unit.blocks[&slot_of(a)].clone();
    let mut cut = rig.unit.blocks[&slot_of(b)].clone();
    cut[60..].fill(0);
    for (bad, word) in
        [(forged(b), "authentication tag"), (moved, "authentication tag"), (cut, "torn")]
    {
        rig.unit.blocks.insert(slot_of(b), bad);
        refused(&rig.renew(a, v.clone()), word);
        renewed(&rig.renew(b, v.clone()));
        renewed(&rig.renew(a, v.clone()));
    }
    // Without the rule the forged ballot is the highest.
    rig.unit.blocks.insert(slot_of(b), forged(b));
    let credulous = instance(1, 2);
    rig.start(credulous, &[Rule::Seal]);
    let event = rig.promise(credulous, ballot(5, 1), &[credulous]);
    assert!(
        matches!(event, RegisterEvent::Failed { why: RegisterFailure::Outbid { counter: 99 }, .. }),
        "{event:?}"
    );
}

/// Sealed or not: what an instance has read before does not come back older.
#[test]
fn an_older_slot_that_was_put_back_is_refused_until_its_node_writes_it() {
    let plain = (Rig::new(Exclusion::None), instance(1, 1), instance(2, 1));
    for (mut rig, a, b) in [two(), plain] {
        for me in [a, b] {
            rig.start(me, &[]);
        }
        let v = view(ballot(2, 1), &[a, b]);
        rig.form(a, &v, 0, 1);
        renewed(&rig.renew(b, v.clone()));
        let older = rig.unit.blocks[&slot_of(b)].clone();
        renewed(&rig.renew(b, v.clone()));
        renewed(&rig.renew(a, v.clone()));
        for block in [older, vec![0; 512]] {
            rig.unit.blocks.insert(slot_of(b), block);
            refused(&rig.renew(a, v.clone()), "older than before");
            renewed(&rig.renew(b, v.clone()));
            renewed(&rig.renew(a, v.clone()));
        }
    }
}

#[test]
fn a_forged_log_is_refused() {
    let (mut rig, a, b) = two();
    let v = view(ballot(2, 1), &[a, b]);
    rig.form(a, &v, 3, 5);
    assert!(matches!(rig.append(a, v.ballot, 6), RegisterEvent::Appended { .. }));
    let at = Station::of(a.node, a.inc);
    let good = rig.unit.blocks.clone();
    // Records and checkpoints that are whole, but written without the secret.
    let (plain, tag) = (layout().unsealed(), (1, v.ballot));
    let entries = [entry(v.ballot, 6)];
    let record = plain.record_image(at, 0, tag, &entries).unwrap().0;
    let checkpoint = plain.checkpoint_image(at, 0, tag, &snapshot(6), &[]).unwrap();
    for ops in [record, checkpoint] {
        for op in ops {
            let DiskOp::Write { lba, data } = op else { panic!("{op:?}") };
            rig.unit.blocks.extend((lba..).zip(data.chunks(512).map(<[u8]>::to_vec)));
        }
        refused(&rig.read_log(b, a), "no whole log");
        rig.unit.blocks.clone_from(&good);
    }
    assert!(matches!(rig.read_log(b, a), RegisterEvent::Log { .. }));
}

/// The superblock of an unsealed register, and one that denies its identity.
#[test]
fn the_disk_does_not_decide_whether_it_is_sealed() {
    let (mut rig, a, _) = two();
    let mut block = layout().superblock();
    block[8] = 2;
    let crc = crate::layout::checksum(&[&block[..48]]);
    block[48..52].copy_from_slice(&crc.to_le_bytes());
    rig.unit.blocks.insert(0, block);
    refused(&rig.promise(a, ballot(2, 1), &[a]), "contradicts the identity");
    let unsealed = ClusterId(Guid(SEALED.0.0 ^ 1));
    rig.unit.blocks.insert(0, Layout::new(unsealed, 512, 16).superblock());
    refused(&rig.promise(a, ballot(3, 1), &[a]), "witness of cluster");
}

#[test]
fn a_node_that_was_away_for_two_changes_of_the_cluster_key_comes_back() {
    let (mut rig, a, b) = two();
    let v = view(ballot(2, 1), &[a, b]);
    rig.form(a, &v, 0, 1);
    renewed(&rig.renew(b, v.clone()));
    // The steps of two changes, at one node.
    for keys in [&[1, 2][..], &[2, 1], &[2], &[2, 3], &[3, 2], &[3]] {
        rig.give(b, Input::Keys(keys.iter().map(|&n| key(n)).collect()));
        renewed(&rig.renew(b, v.clone()));
    }
    // The other one has the newest key only, and reads what it wrote before.
    rig.keys = vec![key(3)];
    let next = instance(1, 2);
    rig.start(next, &[]);
    promised(&rig.promise(next, ballot(4, 1), &[next]));
    assert!(matches!(rig.read_log(next, next), RegisterEvent::Log { .. }));
    // One key block that has gone bad hides no other.
    let (first, _) = layout().key_area().unwrap();
    rig.unit.damaged.insert(first);
    let again = instance(2, 2);
    rig.start(again, &[]);
    promised(&rig.promise(again, ballot(5, 2), &[again]));
}

#[test]
fn a_node_takes_over_before_any_key_block_has_the_new_cluster_key() {
    let (mut rig, a, b) = two();
    rig.form(a, &view(ballot(2, 1), &[a, b]), 0, 1);
    rig.give(b, Input::Keys(vec![key(2)]));
    promised(&rig.promise(b, ballot(3, 2), &[b]));
}

/// All key blocks are gone: who knows the secret goes on, and the others learn it again.
#[test]
fn an_instance_that_knows_the_secret_needs_no_key_block() {
    let (mut rig, a, b) = two();
    let v = view(ballot(2, 1), &[a, b]);
    rig.form(a, &v, 0, 1);
    let (first, count) = layout().key_area().unwrap();
    rig.unit.blocks.retain(|lba, _| !(first..first + u64::from(count)).contains(lba));
    refused(&rig.renew(b, v.clone()), "cluster key");
    rig.give(a, Input::Reopened);
    renewed(&rig.renew(a, v.clone()));
    renewed(&rig.renew(b, v));
}
