//! Machines that join a running cluster: no configuration but their own names them.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_admin::api::{Reply, Request};
use wolfpack_core::{ExitReason, Input};
use wolfpack_types::membership::QuorumType;
use wolfpack_types::objects::{Contact, Node};
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::security::PublicKey;
use wolfpack_types::{Guid, Incarnation, NodeInc, Seq};

use crate::rig::{Rig, n};

const LONG: Duration = Duration::from_secs(60);

fn members(rig: &Rig, i: u8) -> usize {
    rig.see(i).installed.map_or(0, |v| v.members.len())
}

fn votes(rig: &Rig, i: u8) -> (usize, u8) {
    rig.see(i).installed.map_or((0, 0), |v| (v.votes.nodes.len(), v.votes.witness))
}

fn cluster(count: u8, kind: QuorumType) -> Rig {
    let mut rig = Rig::with(count, kind);
    rig.run(Duration::from_millis(500));
    let reply = rig.create(1);
    assert!(matches!(reply, Reply::Done { .. }), "{reply:?} {}", rig.tell());
    rig.until(LONG, "all are members", |r| members(r, 1) == usize::from(count));
    rig
}

fn admission(id: u8, name: &str, key: u8) -> Request {
    let contact = Contact {
        addresses: BTreeMap::from([("private".into(), [10, 0, 0, id].into())]),
        public_key: PublicKey([key; 32]),
        machine: Guid(key.into()),
        since: Seq(0),
    };
    Request::NodeAdmit { node: name.into(), id: n(id), contact }
}

fn admit(rig: &mut Rig, id: u8) {
    let reply = rig.ask(1, admission(id, &format!("node{id}"), id));
    assert!(matches!(reply, Reply::Done { .. }), "{reply:?}\n{}", rig.tell());
}

#[test]
fn a_second_node_joins_and_the_first_runs_on() {
    let mut rig = cluster(1, QuorumType::NodeAndDisk);
    let first = rig.nodes[&n(1)].me;
    admit(&mut rig, 2);
    rig.run(Duration::from_secs(5));
    assert_eq!(votes(&rig, 1), (1, 1), "a machine that never was there has no vote");
    rig.join(2);
    rig.until(LONG, "both are members", |r| members(r, 1) == 2 && members(r, 2) == 2);
    rig.until(LONG, "with their votes", |r| votes(r, 1) == (2, 1));
    assert!(rig.nodes[&n(1)].me == first && rig.nodes[&n(1)].exit.is_none());
    rig.until(LONG, "the witness is let go", |r| r.see(2).installed.is_some_and(|v| !v.witness_in));
    // Started anew, the first knows the second from its database alone.
    rig.power_cut(1);
    rig.until(LONG, "the second goes on", |r| members(r, 2) == 1);
    rig.start(1);
    rig.until(LONG, "both again", |r| members(r, 1) == 2 && members(r, 2) == 2);
}

#[test]
fn a_node_gets_other_addresses_but_no_other_key() {
    let mut rig = cluster(1, QuorumType::NodeAndDisk);
    admit(&mut rig, 2);
    rig.ask(1, Request::ClusterUpgrade);
    let mut readdress = |name: &str, key: u8| {
        let Request::NodeAdmit { contact, .. } = admission(9, name, key) else { unreachable!() };
        rig.ask(1, Request::NodeReaddress { contacts: [(name.into(), contact)].into() })
    };
    for (name, key) in [("node2", 7), ("node3", 3)] {
        assert!(matches!(readdress(name, key), Reply::Error(_)), "{name}");
    }
    for (name, key) in [("node1", 1), ("node2", 2)] {
        assert!(matches!(readdress(name, key), Reply::Done { .. }), "{name}");
    }
    // A founder still counts as no machine that has joined.
    let Reply::Cluster(status) = rig.ask(1, Request::ClusterStatus) else { panic!("no status") };
    assert_eq!(Vec::from_iter(status.nodes.iter().map(|n| n.machine)), [None, Some(Guid(2))]);
}

#[test]
fn three_nodes_without_a_witness_are_built_one_by_one() {
    let mut rig = cluster(1, QuorumType::Majority);
    for id in [2, 3] {
        admit(&mut rig, id);
        rig.join(id);
        rig.until(LONG, "it is a member", |r| members(r, id) == usize::from(id));
    }
    rig.until(LONG, "all vote", |r| votes(r, 3) == (3, 0));
    rig.power_cut(1);
    rig.until(LONG, "the two that joined go on", |r| members(r, 3) == 2);
}

#[test]
fn a_dead_node_of_three_is_replaced() {
    let mut rig = cluster(3, QuorumType::Majority);
    rig.power_cut(3);
    rig.until(LONG, "it is out", |r| members(r, 1) == 2);
    let evicted = rig.ask(1, Request::NodeEvict { node: "node3".into() });
    assert!(matches!(evicted, Reply::Done { .. }), "{evicted:?}");
    rig.until(LONG, "its vote is gone", |r| votes(r, 1) == (2, 0));
    admit(&mut rig, 3);
    rig.wipe(3);
    rig.start(3);
    rig.until(LONG, "the new machine votes", |r| votes(r, 3) == (3, 0));
    rig.power_cut(1);
    rig.until(LONG, "and its vote counts", |r| members(r, 3) == 2);
}

#[test]
fn a_node_that_joined_after_a_backup_is_no_member_of_the_restored_cluster() {
    let mut rig = cluster(3, QuorumType::Majority);
    rig.input(n(1), Input::Backup { id: 900 });
    let mut backup = Box::new(rig.backup.take().expect("a backup"));
    admit(&mut rig, 4);
    rig.join(4);
    rig.until(LONG, "the new one is in", |r| members(r, 1) == 4);
    let (dead, foreign) = ([].into(), false);
    rig.input(n(1), Input::StopForRestore { id: 901, backup: backup.clone(), dead, foreign });
    let Some(Reply::Error(e)) = rig.reply_to(901) else { panic!("the cluster stops") };
    assert!(e.what.contains("node remove node4"), "{}", e.what);

    // After the loss of all nodes, nobody can be asked to evict it first.
    (1..=4).for_each(|i| rig.power_cut(i));
    rig.start(1);
    rig.run(Duration::from_secs(2));
    let known = (1..=4).map(|i| Node::new(n(i), format!("node{i}"))).collect();
    wolfpack_database::backup::evict_newer(&mut backup.snapshot, known);
    let dead = [n(2), n(3), n(4)].into();
    rig.input(n(1), Input::Restore { id: 902, backup, dead, foreign });
    rig.until(LONG, "it is restored", |r| members(r, 1) == 1);
    (2..=4).for_each(|i| rig.start(i));
    rig.until(LONG * 2, "the newer node stops", |r| {
        r.nodes[&n(4)].exit == Some(ExitReason::Evicted)
    });
    rig.until(LONG * 2, "the others are back", |r| members(r, 1) == 3 && votes(r, 1) == (3, 0));
}

#[test]
fn who_was_away_when_a_machine_joined_hears_of_it_outside_of_any_view() {
    let mut rig = cluster(3, QuorumType::Majority);
    rig.power_cut(3);
    rig.until(LONG, "it is out", |r| members(r, 1) == 2);
    admit(&mut rig, 4);
    rig.join(4);
    rig.until(LONG, "the new one is in", |r| members(r, 1) == 3);
    rig.start(3);
    rig.until(LONG, "all four", |r| (1..=4).all(|i| members(r, i) == 4));
}

#[test]
fn what_cannot_be_a_node_is_refused_in_words() {
    let mut rig = cluster(3, QuorumType::Majority);
    admit(&mut rig, 4);
    for (request, words) in [
        (admission(4, "other", 9), "exists"),
        (admission(5, "node2", 9), "exists"),
        (admission(5, "node5", 4), "copy of node 'node4'"),
        (admission(5, "no name", 9), "no name"),
    ] {
        let Reply::Error(e) = rig.ask(1, request.clone()) else { panic!("let in: {request:?}") };
        assert!(e.what.contains(words), "{}", e.what);
    }
    // Evicted, it may come back as another machine.
    assert!(matches!(rig.ask(1, Request::NodeEvict { node: "node4".into() }), Reply::Done { .. }));
    let again = rig.ask(1, admission(4, "node4", 9));
    assert!(matches!(again, Reply::Done { .. }), "{again:?}");
    let mut lone = cluster(1, QuorumType::Local);
    let Reply::Error(e) = lone.ask(1, admission(2, "node2", 2)) else { panic!("let in") };
    assert!(e.what.contains("--type majority"), "{}", e.what);
}

/// Four nodes, of which the last went off when the first was evicted; that one is a member again.
fn with_an_old_database() -> Rig {
    let mut rig = cluster(4, QuorumType::Majority);
    assert!(matches!(rig.ask(2, Request::NodeEvict { node: "node1".into() }), Reply::Done { .. }));
    rig.until(LONG, "it is out", |r| members(r, 4) == 3 && r.nodes[&n(1)].exit.is_some());
    rig.run(Duration::from_secs(5));
    rig.power_cut(4);
    rig.until(LONG, "the last is off", |r| members(r, 2) == 2);
    assert!(matches!(rig.ask(2, Request::NodeAdd { node: "node1".into() }), Reply::Done { .. }));
    rig.start(1);
    rig.until(LONG, "the first is back", |r| members(r, 1) == 3);
    rig
}

#[test]
fn who_was_away_when_an_evicted_node_was_added_again_believes_those_who_follow_it() {
    let mut rig = with_an_old_database();
    let lead = Request::QuorumMove { to: Some("node1".into()) };
    assert!(matches!(rig.ask(2, lead), Reply::Done { .. }));
    rig.until(LONG, "it leads", |r| r.see(1).leader);
    rig.start(4);
    rig.until(LONG, "all four", |r| (1..=4).all(|i| members(r, i) == 4));
}

#[test]
fn after_a_power_cut_somebody_coordinates_whom_all_believe() {
    let mut rig = with_an_old_database();
    rig.until(LONG, "all have their votes", |r| votes(r, 2).0 == 4);
    for i in 1..=3 {
        rig.power_cut(i);
    }
    // The lowest would go first, and one of the three calls it evicted.
    for i in [1, 2, 4] {
        rig.start(i);
    }
    rig.until(LONG, "the three", |r| [1, 2, 4].iter().all(|&i| members(r, i) == 3));
}

/// A machine that was evicted may have kept its keys, and who was away meanwhile calls it a member.
#[test]
fn who_was_away_during_an_eviction_believes_the_members_and_not_the_evicted() {
    for (count, kind) in [(4, QuorumType::NodeAndDisk), (5, QuorumType::Majority)] {
        let mut rig = cluster(count, kind);
        rig.power_cut(count);
        rig.until(LONG, "the last is off", |r| members(r, 1) == usize::from(count) - 1);
        let evict = Request::NodeEvict { node: "node2".into() };
        assert!(matches!(rig.ask(1, evict), Reply::Done { .. }));
        rig.until(LONG, "the second is out", |r| r.nodes[&n(2)].exit.is_some());
        rig.run(Duration::from_secs(5));
        rig.power_cut(2);
        rig.start(count);
        rig.until(LONG, "it hears of it", |r| r.nodes[&n(count)].core.calls_evicted(n(2)));
        let you = rig.nodes[&n(count)].me;
        let from = NodeInc::new(n(2), Incarnation(99));
        rig.input(n(count), Input::Peer { from, message: PeerMessage::Evicted { you } });
        assert_eq!(rig.nodes[&n(count)].exit, None);
        rig.until(LONG, "it is back", |r| members(r, count) == usize::from(count) - 1);
    }
}
