//! Nodes that do nothing now, and what is known of their being able to go on alone.

use std::time::Duration;

use wolfpack_admin::api::{QuorumStatus, Reply, Request};
use wolfpack_core::Input;
use wolfpack_types::event::{Event, EventKind, Severity};
use wolfpack_types::membership::QuorumType;

use crate::rig::{Rig, n};

const LONG: Duration = Duration::from_secs(60);

/// Node 2 does not lead.
fn cluster() -> Rig {
    let mut rig = Rig::with(2, QuorumType::NodeAndDisk);
    rig.run(Duration::from_millis(500));
    let reply = rig.create(1);
    assert!(matches!(reply, Reply::Done { .. }), "{reply:?} {}", rig.tell());
    rig.until(LONG, "both are members", |r| {
        (1..=2).all(|i| r.see(i).installed.is_some_and(|v| v.members.len() == 2))
    });
    rig
}

/// The disk thread of a node says how its way to the witness is.
fn say(rig: &mut Rig, i: u8, works: bool) {
    let disk = "w1".to_owned();
    let kind =
        if works { EventKind::WitnessOpened { place: disk } } else { EventKind::DiskLost { disk } };
    let event = Event { kind, severity: Severity::Warning, text: "the way to the witness".into() };
    rig.input(n(i), Input::Report(event));
    // Events go to the others in batches.
    rig.run(Duration::from_secs(3));
}

fn quorum(rig: &mut Rig, i: u8) -> QuorumStatus {
    let Reply::Quorum(quorum) = rig.ask(i, Request::QuorumShow) else { panic!("no quorum shown") };
    quorum
}

#[test]
fn all_members_know_who_does_not_reach_the_witness() {
    let mut rig = cluster();
    assert!(quorum(&mut rig, 1).critical.is_empty());
    say(&mut rig, 2, false);
    for i in [1, 2] {
        let seen = quorum(&mut rig, i);
        let (cut, critical) = (seen.without_witness, seen.critical);
        assert_eq!((cut, critical), (vec!["node2".into()], vec!["node1".into()]), "node {i}");
    }
    // Then it needs it.
    rig.papers.values_mut().for_each(|paper| paper.broken = true);
    rig.power_cut(1);
    rig.run(Duration::from_secs(10));
    let Reply::Cluster(status) = rig.ask(2, Request::ClusterStatus) else { panic!("no status") };
    let waits = status.waiting_for.unwrap_or_default();
    assert!(!status.quorum.has_quorum, "{waits}");
    assert!(waits.starts_with("the witness w1, which it cannot use, or for node node1"), "{waits}");
    rig.papers.values_mut().for_each(|paper| paper.broken = false);
    say(&mut rig, 2, true);
    rig.until(LONG, "it goes on alone", |r| {
        r.see(2).installed.is_some_and(|v| v.members.len() == 1 && v.witness_in)
    });
    assert!(quorum(&mut rig, 2).without_witness.is_empty());
}
