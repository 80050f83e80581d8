//! A rolling upgrade: releases of two versions in one cluster, and no way back once it speaks the later.

use std::time::Duration;

use wolfpack_admin::api::{Reply, Request};
use wolfpack_core::ExitReason;
use wolfpack_types::VersionRange;

use crate::rig::{Rig, n};

const LONG: Duration = Duration::from_secs(90);
/// The released version, and this one.
const FORMER: VersionRange = VersionRange { min: 1, max: VersionRange::FIFTH };
const NEXT: VersionRange = VersionRange::OWN;

fn all_members(rig: &mut Rig) {
    rig.until(LONG, "all are members", |r| {
        (1..=3).all(|i| r.see(i).installed.is_some_and(|v| v.members.len() == 3))
    });
}

/// The node comes back with another release.
fn install(rig: &mut Rig, i: u8, release: VersionRange) {
    rig.power_cut(i);
    rig.releases.insert(n(i), release);
    rig.start(i);
}

fn levels(rig: &mut Rig, i: u8) -> (u16, Option<u16>) {
    match rig.ask(i, Request::ClusterStatus) {
        Reply::Cluster(status) => (status.protocol, status.next_protocol),
        other => panic!("{other:?}"),
    }
}

fn refusal(rig: &mut Rig, i: u8) -> String {
    match rig.ask(i, Request::ClusterUpgrade) {
        Reply::Error(e) => e.what,
        other => panic!("upgraded: {other:?}"),
    }
}

#[test]
fn releases_are_replaced_one_by_one_and_the_level_is_raised_on_command_alone() {
    let mut rig = Rig::new(3);
    for i in 1..=3 {
        install(&mut rig, i, FORMER);
    }
    rig.run(Duration::from_millis(500));
    assert!(matches!(rig.create(1), Reply::Done { .. }), "{}", rig.tell());
    all_members(&mut rig);
    assert!(refusal(&mut rig, 1).contains("node1, node2, node3"));

    for i in 1..=2 {
        install(&mut rig, i, NEXT);
        all_members(&mut rig);
        assert_eq!(levels(&mut rig, i), (FORMER.max, None), "one of the former release is here");
    }
    let why = refusal(&mut rig, 1);
    assert!(why.contains("node3") && !why.contains("node2"), "{why}");

    // Until then each can go back.
    install(&mut rig, 2, FORMER);
    all_members(&mut rig);
    install(&mut rig, 2, NEXT);
    install(&mut rig, 3, NEXT);
    all_members(&mut rig);
    assert_eq!(levels(&mut rig, 2), (FORMER.max, Some(NEXT.max)));

    // Who is away could not come back.
    rig.power_cut(3);
    rig.until(LONG, "it is missed", |r| r.see(1).installed.is_some_and(|v| v.members.len() == 2));
    assert!(refusal(&mut rig, 1).contains("not all nodes are up (node3)"));
    rig.start(3);
    all_members(&mut rig);

    let reply = rig.ask(3, Request::ClusterUpgrade);
    assert!(matches!(reply, Reply::Done { .. }), "{reply:?}");
    for i in 1..=3 {
        assert_eq!(levels(&mut rig, i), (NEXT.max, None));
    }
}

#[test]
fn a_downgrade_below_the_level_is_refused_in_words() {
    let mut rig = Rig::new(3);
    for i in 1..=3 {
        install(&mut rig, i, NEXT);
    }
    rig.run(Duration::from_millis(500));
    assert!(matches!(rig.create(1), Reply::Done { .. }), "{}", rig.tell());
    all_members(&mut rig);
    assert_eq!(levels(&mut rig, 2), (NEXT.max, None), "a new cluster speaks what its nodes speak");
    // Its own disk has it too.
    rig.run(Duration::from_secs(5));

    install(&mut rig, 3, FORMER);
    rig.until(LONG, "the former release ends", |r| r.nodes[&n(3)].exit.is_some());
    let Some(ExitReason::Outdated(why)) = &rig.nodes[&n(3)].exit else { panic!("{}", rig.tell()) };
    let uses = format!("uses protocol version {}", NEXT.max);
    assert!(why.contains(&uses) && why.contains("only knows 1"), "{why}");

    // Without a store it does not know the level; the others do.
    rig.wipe(3);
    install(&mut rig, 3, FORMER);
    rig.until(LONG, "both sides refuse it", |r| {
        let refused = |i: u8| {
            let said =
                |e: &wolfpack_types::event::StampedEvent| e.event.text.contains("it is ignored");
            r.nodes[&n(i)].events.iter().any(said)
        };
        refused(1) && refused(3)
    });
    rig.run(Duration::from_secs(10));
    assert!(rig.see(3).installed.is_none());
    assert_eq!(rig.see(1).installed.unwrap().members.len(), 2);
}
