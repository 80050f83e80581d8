//! Stories of quorum: votes, witnesses, eviction, pause, and a quorum that is forced.

use std::time::Duration;

use wolfpack_admin::api::{Reply, Request};
use wolfpack_core::ExitReason;
use wolfpack_types::membership::QuorumType;
use wolfpack_types::pair::OwnerLoss;
use wolfpack_types::tree::{Bytes, Transaction, TreeOp, TreeValue};
use wolfpack_types::{Guid, VoteTable};

use crate::rig::{Rig, n};

const LONG: Duration = Duration::from_secs(60);

fn members(rig: &Rig, i: u8) -> usize {
    rig.see(i).installed.map_or(0, |v| v.members.len())
}

fn table(rig: &Rig, i: u8) -> VoteTable {
    rig.see(i).installed.map(|v| v.votes).unwrap_or_default()
}

fn votes(rig: &Rig, i: u8) -> (Vec<u8>, u8) {
    let table = table(rig, i);
    (table.nodes.values().copied().collect(), table.witness)
}

fn cluster(count: u8, kind: QuorumType) -> Rig {
    let mut rig = Rig::with(count, kind);
    rig.run(Duration::from_millis(500));
    let reply = rig.create(1);
    assert!(matches!(reply, Reply::Done { .. }), "{reply:?} {}", rig.tell());
    let all = usize::from(count);
    rig.until(LONG, "all are members", |r| (1..=count).all(|i| members(r, i) == all));
    rig
}

fn done(rig: &mut Rig, i: u8, request: Request) {
    let reply = rig.ask(i, request.clone());
    assert!(matches!(reply, Reply::Done { .. }), "{request:?}: {reply:?}\n{}", rig.tell());
}

fn refused(rig: &mut Rig, i: u8, request: Request) -> String {
    match rig.ask(i, request) {
        Reply::Error(e) => e.to_string(),
        other => panic!("not refused: {other:?}"),
    }
}

fn set(kind: Option<QuorumType>, witness: Option<&str>, dynamic: Option<bool>) -> Request {
    Request::QuorumSet {
        kind,
        witness: witness.map(Into::into),
        exclusion: None,
        weights: [].into(),
        overwrite: false,
        dynamic,
        on_loss: None,
        room: None,
    }
}

fn create_group(rig: &mut Rig, i: u8, name: &str) {
    done(rig, i, Request::GroupCreate { group: name.into(), preferred: vec![], every: None });
}

#[test]
fn weights_become_votes_of_the_view() {
    let mut rig = cluster(3, QuorumType::Majority);
    let mut request = set(None, None, None);
    if let Request::QuorumSet { weights, .. } = &mut request {
        weights.insert("node2".into(), 3);
    }
    done(&mut rig, 1, request);
    rig.until(LONG, "the votes are there", |r| votes(r, 3) == (vec![1, 3, 1], 0));
    // Three of five votes are node 2's: it is the quorum.
    rig.power_cut(1);
    rig.power_cut(3);
    rig.until(LONG, "node 2 alone goes on", |r| members(r, 2) == 1);
}

#[test]
fn dynamic_votes_leave_a_last_man_standing() {
    let mut rig = cluster(3, QuorumType::Majority);
    done(&mut rig, 1, set(None, None, Some(true)));
    rig.power_cut(3);
    rig.until(LONG, "the lost one's vote is gone", |r| votes(r, 1) == (vec![1, 0, 0], 0));
    rig.power_cut(2);
    rig.until(LONG, "one of three goes on", |r| members(r, 1) == 1);
    create_group(&mut rig, 1, "made-alone");
    // Who has no vote waits for the one that has.
    rig.power_cut(1);
    rig.start(2);
    rig.start(3);
    rig.run(Duration::from_secs(20));
    assert_eq!((members(&rig, 2), members(&rig, 3)), (0, 0), "{}", rig.tell());
    rig.start(1);
    rig.until(LONG, "together again", |r| (1..=3).all(|i| members(r, i) == 3));
    rig.until(LONG, "with their votes", |r| votes(r, 2) == (vec![1, 1, 1], 0));
}

fn on_loss(kind: Option<QuorumType>, choice: OwnerLoss) -> Request {
    let mut request = set(kind, None, None);
    if let Request::QuorumSet { on_loss, .. } = &mut request {
        *on_loss = Some(choice);
    }
    request
}

#[test]
fn a_choice_of_two_nodes_is_refused_where_it_cannot_apply() {
    let mut rig = cluster(3, QuorumType::Majority);
    assert!(refused(&mut rig, 1, on_loss(None, OwnerLoss::TakeOver)).contains("for two nodes"));
    let mut rig = cluster(2, QuorumType::NodeAndDisk);
    assert!(refused(&mut rig, 1, on_loss(None, OwnerLoss::TakeOver)).contains("give it up"));
    let majority = Some(QuorumType::Majority);
    assert!(refused(&mut rig, 1, on_loss(majority, OwnerLoss::Fence)).contains("no fencing agent"));
    done(&mut rig, 1, on_loss(majority, OwnerLoss::TakeOver));
    rig.until(LONG, "one node decides", |r| votes(r, 1) == (vec![1, 0], 0));

    // A disk suspends the choice, and keeps it from being made again.
    create_group(&mut rig, 1, "db");
    let properties = [("disk".to_owned(), "naa.6001".to_owned())].into();
    let (resource, group, kind) = ("data".into(), "db".into(), "physical-disk".into());
    done(
        &mut rig,
        1,
        Request::ResourceCreate { resource, group, kind, properties, depends_on: vec![] },
    );
    let Reply::Quorum(quorum) = rig.ask(2, Request::QuorumShow) else { panic!("no quorum") };
    let pair = quorum.pair.unwrap();
    assert_eq!((pair.chosen, pair.applies), (OwnerLoss::TakeOver, OwnerLoss::Wait));
    assert!(refused(&mut rig, 1, on_loss(None, OwnerLoss::TakeOver)).contains("'data' is a disk"));

    rig.power_cut(2);
    rig.until(LONG, "the owner goes on", |r| members(r, 1) == 1);
    assert!(refused(&mut rig, 1, on_loss(None, OwnerLoss::Wait)).contains("without knowing"));
}

#[test]
fn the_groups_of_two_nodes_gather_and_their_owner_can_be_evicted() {
    let mut rig = cluster(2, QuorumType::Majority);
    for name in ["a", "b", "c"] {
        create_group(&mut rig, 2, name);
        rig.run(Duration::from_secs(1));
    }
    let Reply::Groups { groups } = rig.ask(2, Request::GroupStatus { group: None }) else {
        panic!("no groups")
    };
    assert_eq!(Vec::from_iter(groups.iter().filter_map(|g| g.owner.as_deref())), ["node1"; 3]);
    rig.until(LONG, "one node decides", |r| votes(r, 2) == (vec![1, 0], 0));
    done(&mut rig, 2, Request::NodeEvict { node: "node1".into() });
    rig.until(LONG, "the other goes on", |r| members(r, 2) == 1 && table(r, 2).of(n(2)) == 1);
}

#[test]
fn fixed_votes_stay() {
    let mut rig = cluster(3, QuorumType::Majority);
    rig.power_cut(3);
    rig.until(LONG, "out", |r| members(r, 1) == 2);
    rig.run(Duration::from_secs(20));
    assert_eq!(votes(&rig, 1), (vec![1, 1, 1], 0));
}

#[test]
fn a_witness_is_replaced_while_all_runs() {
    let mut rig = cluster(2, QuorumType::NodeAndDisk);
    done(&mut rig, 2, set(None, Some("w2"), None));
    rig.until(LONG, "the new witness votes", |r| {
        let place = |i| r.see(i).installed.and_then(|v| v.witness).map(|w| w.place);
        (1..=2).all(|i| votes(r, i).1 == 1 && place(i).as_deref() == Some("w2"))
    });
    assert_eq!(votes(&rig, 1), (vec![1, 1], 1));
    // The former witness is of no use to anybody; the new one carries a node alone.
    rig.papers.get_mut(&Guid(1)).unwrap().broken = true;
    rig.power_cut(1);
    rig.until(LONG, "node 2 alone with the new witness", |r| members(r, 2) == 1);
    create_group(&mut rig, 2, "made-alone");
    rig.power_cut(2);
    rig.start(1);
    rig.until(LONG, "node 1 takes the log from the witness", |r| members(r, 1) == 1);
    let Reply::Groups { groups } = rig.ask(1, Request::GroupStatus { group: None }) else {
        panic!()
    };
    assert_eq!(groups[0].name, "made-alone");
}

#[test]
fn a_stranger_that_keeps_the_witness_does_not_keep_the_members_regrouping() {
    let mut rig = cluster(2, QuorumType::NodeAndDisk);
    rig.run(Duration::from_secs(20));
    let ballot = |rig: &Rig| rig.see(1).installed.map(|v| v.ballot);
    rig.papers.get_mut(&Guid(1)).unwrap().stolen = true;
    rig.run(Duration::from_secs(10));
    let after = ballot(&rig);
    rig.run(Duration::from_secs(120));
    assert_eq!(ballot(&rig), after, "{}", rig.tell());
    rig.papers.get_mut(&Guid(1)).unwrap().stolen = false;
    rig.run(Duration::from_secs(20));
    rig.power_cut(1);
    rig.until(LONG, "node 2 alone with the witness", |r| members(r, 2) == 1);
}

#[test]
fn a_node_that_was_away_learns_from_the_former_witness_where_the_new_one_is() {
    for new in ["w2", "share:/w2"] {
        let mut rig = cluster(2, QuorumType::NodeAndDisk);
        rig.power_cut(2);
        rig.until(LONG, "node 1 alone", |r| members(r, 1) == 1);
        run_something(&mut rig, 1);
        let kind = new.starts_with("share").then_some(QuorumType::NodeAndShare);
        done(&mut rig, 1, set(kind, Some(new), None));
        rig.until(LONG, "the new witness votes", |r| {
            let place = r.see(1).installed.and_then(|v| v.witness).map(|w| w.place);
            votes(r, 1).1 == 1 && place.as_deref() == Some(new)
        });
        assert_eq!(rig.nodes[&n(1)].exit, None, "the lease outlasted the move");
        create_group(&mut rig, 1, "made-alone");
        rig.power_cut(1);
        // It knows the former witness alone, and could wait for node 1 for ever.
        rig.start(2);
        if new == "w2" {
            rig.until(LONG, "node 2 alone with the new witness", |r| members(r, 2) == 1);
            let Reply::Groups { groups } = rig.ask(2, Request::GroupStatus { group: None }) else {
                panic!()
            };
            assert!(groups.iter().any(|g| g.name == "made-alone"), "{groups:?}");
        } else {
            // A share has no log: but it says whom to wait for, and the former one would not.
            rig.run(Duration::from_secs(20));
            assert_eq!(members(&rig, 2), 0, "{}", rig.tell());
        }
        let told = rig.tell();
        assert!(told.contains("was changed while this node was away"), "{told}");
    }
}

fn runner(rig: &Rig) -> Option<u8> {
    let runs = rig.nodes.iter().find(|(_, node)| !node.running.is_empty());
    runs.map(|(id, _)| id.get())
}

/// A group that runs on a node: when its lease ends, its instance does.
fn run_something(rig: &mut Rig, i: u8) {
    create_group(rig, i, "web");
    let resource = Request::ResourceCreate {
        resource: "app".into(),
        group: "web".into(),
        kind: "generic-application".into(),
        properties: [("command".to_owned(), "/bin/true".to_owned())].into(),
        depends_on: vec![],
    };
    done(rig, i, resource);
    done(rig, i, Request::GroupOnline { group: "web".into() });
    rig.until(LONG, "it runs", |r| runner(r).is_some());
}

#[test]
fn a_witness_comes_while_a_node_is_away_and_nobody_loses_its_lease() {
    let mut rig = cluster(3, QuorumType::Majority);
    run_something(&mut rig, 1);
    rig.power_cut(3);
    rig.until(LONG, "two are left", |r| members(r, 1) == 2 && members(r, 2) == 2);
    rig.until(LONG, "it runs on one of them", |r| runner(r).is_some());
    let before = runner(&rig);
    // Of four votes then, two are here: their leases hang on the witness at once.
    done(&mut rig, 1, set(Some(QuorumType::NodeAndDisk), Some("w2"), None));
    rig.until(LONG, "the witness votes", |r| votes(r, 1) == (vec![1, 1, 1], 1));
    for i in 1..=2 {
        assert_eq!(rig.nodes[&n(i)].exit, None, "node {i}\n{}", rig.tell());
    }
    assert_eq!(runner(&rig), before);
}

#[test]
fn a_witness_that_fails_once_while_a_node_joins_costs_nobody_its_lease() {
    let mut rig = cluster(3, QuorumType::NodeAndDisk);
    rig.power_cut(3);
    rig.until(LONG, "two of four votes and the witness", |r| members(r, 1) == 2);
    run_something(&mut rig, 1);
    rig.run(Duration::from_secs(15));
    let before = runner(&rig);
    rig.papers.get_mut(&Guid(1)).unwrap().failing_promises = 1;
    rig.start(3);
    rig.until(LONG, "it is let in", |r| members(r, 3) == 3);
    assert_eq!(rig.papers[&Guid(1)].failing_promises, 0, "the witness was asked");
    for i in 1..=2 {
        assert_eq!(rig.nodes[&n(i)].exit, None, "node {i}\n{}", rig.tell());
    }
    assert_eq!(runner(&rig), before);
}

#[test]
fn a_survivor_writes_its_ballot_before_its_turn_and_asks_nobody_yet() {
    let mut rig = cluster(2, QuorumType::NodeAndDisk);
    rig.run(Duration::from_secs(15));
    let before = rig.see(2);
    rig.power_cut(1);
    rig.until(LONG, "a ballot", |r| r.see(2).max_ballot > before.max_ballot);
    assert_eq!(rig.see(2).promised, before.promised, "{}", rig.tell());
    let early = rig.see(2).max_ballot;
    rig.until(LONG, "node 2 alone", |r| members(r, 2) == 1);
    assert_eq!(rig.see(2).installed.map(|v| v.ballot), Some(early));
}

#[test]
fn the_witness_that_accepts_the_survivor_s_view_stands_behind_its_lease_at_once() {
    let mut rig = cluster(2, QuorumType::NodeAndDisk);
    rig.run(Duration::from_secs(15));
    rig.papers.get_mut(&Guid(1)).unwrap().no_renewals = true;
    rig.power_cut(1);
    rig.until(LONG, "node 2 alone", |r| members(r, 2) == 1);
    rig.run(Duration::from_millis(5));
    let (now, end) = (rig.now, rig.see(2).lease_end);
    assert!(end > now + Duration::from_secs(1), "{now:?} {end:?}\n{}", rig.tell());
}

#[test]
fn slow_disks_delay_a_view_and_do_not_prevent_it() {
    let mut rig = cluster(3, QuorumType::Majority);
    run_something(&mut rig, 1);
    // Ballot, promise and accept take longer than the time of an attempt.
    (1..=3).for_each(|i| rig.slow_disk(i, Duration::from_millis(700)));
    rig.power_cut(1);
    rig.until(LONG, "two of three", |r| (2..=3).all(|i| members(r, i) == 2));
    rig.until(LONG, "the group runs again", |r| runner(r).is_some());
}

#[test]
fn a_leader_whose_disk_stands_still_does_not_hold_up_the_others() {
    let mut rig = cluster(3, QuorumType::Majority);
    rig.run(Duration::from_secs(15));
    assert!(rig.see(1).leader);
    rig.slow_disk(1, Duration::from_secs(8));
    let id = rig
        .request(2, Request::GroupCreate { group: "web".into(), preferred: vec![], every: None });
    rig.until(LONG, "another leads", |r| r.see(2).leader || r.see(3).leader);
    rig.until(LONG, "an answer", |r| r.has_reply(id));
    assert!(matches!(rig.reply_to(id), Some(Reply::Done { .. })), "{}", rig.tell());
    let told = rig.tell();
    assert!(told.contains("this node is too slow to log updates"), "{told}");
}

#[test]
fn a_cluster_is_created_on_slow_disks() {
    let mut rig = Rig::with(3, QuorumType::Majority);
    (1..=3).for_each(|i| rig.slow_disk(i, Duration::from_millis(700)));
    rig.run(Duration::from_millis(500));
    let reply = rig.create(1);
    assert!(matches!(reply, Reply::Done { .. }), "{reply:?} {}", rig.tell());
}

#[test]
fn all_members_know_when_the_witness_does_not_answer() {
    let mut rig = cluster(2, QuorumType::NodeAndDisk);
    let said = |rig: &mut Rig| -> Vec<(bool, String)> {
        let quorum = |i| match rig.ask(i, Request::QuorumShow) {
            Reply::Quorum(quorum) => (quorum.witness_fails, quorum.explanation),
            other => panic!("{other:?}"),
        };
        [1, 2].map(quorum).into()
    };
    for broken in [false, true, false] {
        rig.papers.get_mut(&Guid(1)).unwrap().broken = broken;
        // The leader alone asks it; the other learns it by the event log.
        rig.run(Duration::from_secs(45));
        for (fails, words) in said(&mut rig) {
            assert_eq!(fails, broken, "{words}\n{}", rig.tell());
            assert_eq!(words.contains("does not answer"), broken, "{words}");
            assert_eq!(words.contains("Any one node may fail"), !broken, "{words}");
        }
    }
}

/// Three nodes have a majority by themselves, and the disk beside them no vote.
fn with_a_witness_that_has_no_vote() -> Rig {
    let mut rig = cluster(3, QuorumType::NodeAndDisk);
    done(&mut rig, 1, set(None, None, Some(true)));
    rig.until(LONG, "it has none", |r| (1..=3).all(|i| votes(r, i) == (vec![1, 1, 1], 0)));
    rig
}

#[test]
fn a_broken_witness_without_a_vote_keeps_nobody_waiting_for_ever() {
    let mut rig = with_a_witness_that_has_no_vote();
    (1..=3).for_each(|i| rig.power_cut(i));
    rig.papers.get_mut(&Guid(1)).unwrap().broken = true;
    rig.wipe(2);
    rig.start(1);
    rig.start(2);
    rig.run(Duration::from_secs(30));
    assert_eq!(members(&rig, 1), 0, "one store of three\n{}", rig.tell());
    rig.start(3);
    rig.until(LONG, "two stores of three", |r| (1..=3).all(|i| members(r, i) == 3));
}

#[test]
fn who_knows_the_former_witness_alone_does_not_keep_the_others_waiting() {
    let mut rig = cluster(4, QuorumType::NodeAndDisk);
    done(&mut rig, 1, set(None, None, Some(true)));
    rig.until(LONG, "four nodes and the witness", |r| votes(r, 1) == (vec![1, 1, 1, 1], 1));
    rig.power_cut(1);
    rig.until(LONG, "three nodes", |r| votes(r, 2) == (vec![0, 1, 1, 1], 0));
    done(&mut rig, 2, set(None, Some("w2"), None));
    rig.run(Duration::from_secs(30));
    (2..=4).for_each(|i| rig.power_cut(i));
    rig.start(1);
    rig.start(2);
    rig.run(Duration::from_secs(30));
    assert_eq!((members(&rig, 1), members(&rig, 2)), (0, 0), "one of three\n{}", rig.tell());
    rig.start(3);
    rig.until(LONG, "two of three", |r| (1..=3).all(|i| members(r, i) == 3));
}

#[test]
fn a_former_witness_that_was_told_nothing_lets_nobody_go_on_by_it() {
    let mut rig = cluster(2, QuorumType::NodeAndDisk);
    rig.power_cut(2);
    rig.until(LONG, "node 1 alone", |r| members(r, 1) == 1);
    done(&mut rig, 1, set(None, Some("w2"), None));
    // Before it could be told: it breaks, is taken away, and comes back later.
    rig.until(LONG, "no witness votes", |r| votes(r, 1).1 == 0);
    rig.papers.get_mut(&Guid(1)).unwrap().broken = true;
    rig.until(LONG, "the new witness votes", |r| votes(r, 1).1 == 1);
    rig.power_cut(1);
    rig.papers.get_mut(&Guid(1)).unwrap().broken = false;
    rig.start(2);
    rig.run(Duration::from_secs(30));
    assert_eq!(members(&rig, 2), 0, "node 1 alone may know more\n{}", rig.tell());
    rig.start(1);
    rig.until(LONG, "both", |r| members(r, 2) == 2);
}

#[test]
fn the_quorum_type_changes_while_all_runs() {
    let mut rig = cluster(3, QuorumType::Majority);
    done(&mut rig, 1, set(Some(QuorumType::Disk), Some("w2"), None));
    rig.until(LONG, "the disk alone votes", |r| votes(r, 1) == (vec![0, 0, 0], 1));
    rig.until(LONG, "it is in the view", |r| r.see(1).installed.unwrap().witness_in);
    done(&mut rig, 1, set(Some(QuorumType::NodeAndShare), Some("share:/w3"), None));
    rig.until(LONG, "nodes and share", |r| votes(r, 1) == (vec![1, 1, 1], 1));
    done(&mut rig, 1, set(Some(QuorumType::Majority), None, None));
    rig.until(LONG, "nodes alone", |r| votes(r, 1) == (vec![1, 1, 1], 0));
}

#[test]
fn a_share_that_names_a_view_does_not_stand_in_for_its_members() {
    let mut rig = cluster(2, QuorumType::NodeAndShare);
    rig.power_cut(2);
    rig.until(LONG, "node 1 alone with the share", |r| members(r, 1) == 1);
    create_group(&mut rig, 1, "made-alone");
    rig.power_cut(1);
    rig.start(2);
    rig.run(Duration::from_secs(20));
    assert_eq!(members(&rig, 2), 0, "{}", rig.tell());
    let Reply::Cluster(status) = rig.ask(2, Request::ClusterStatus) else { panic!() };
    let waiting = status.waiting_for.unwrap_or_default();
    assert!(waiting.contains("node1"), "{waiting}");
    rig.start(1);
    rig.until(LONG, "both", |r| members(r, 2) == 2);
    rig.run(Duration::from_millis(200));
    assert_eq!(rig.see(1).digest, rig.see(2).digest);
}

#[test]
fn a_lone_wolf_needs_nobody() {
    let mut rig = cluster(1, QuorumType::Local);
    create_group(&mut rig, 1, "den");
    rig.power_cut(1);
    rig.start(1);
    rig.until(LONG, "back", |r| members(r, 1) == 1);
}

#[test]
fn an_evicted_node_is_out_until_it_is_added() {
    let mut rig = cluster(4, QuorumType::Majority);
    done(&mut rig, 1, Request::NodeEvict { node: "node4".into() });
    rig.until(LONG, "it goes", |r| r.nodes[&n(4)].exit == Some(ExitReason::Evicted));
    rig.until(LONG, "it has no vote", |r| table(r, 1).nodes.len() == 3);
    // Back before the others have a view without it, it is a member once more.
    rig.start(4);
    let soon = Duration::from_secs(10);
    rig.until(soon, "it goes by itself", |r| r.nodes[&n(4)].exit == Some(ExitReason::Evicted));
    rig.until(LONG, "it is out", |r| members(r, 1) == 3);
    rig.start(4);
    rig.until(LONG, "it is told", |r| r.nodes[&n(4)].exit == Some(ExitReason::Evicted));
    assert_eq!(members(&rig, 1), 3);
    done(&mut rig, 1, Request::NodeAdd { node: "node4".into() });
    rig.start(4);
    rig.until(LONG, "it is back", |r| members(r, 1) == 4);
    rig.until(LONG, "with its vote", |r| table(r, 1).nodes.len() == 4);
}

#[test]
fn an_eviction_that_would_cost_the_quorum_is_refused() {
    let mut rig = cluster(4, QuorumType::Majority);
    rig.power_cut(4);
    rig.until(LONG, "out", |r| members(r, 1) == 3);
    let why = refused(&mut rig, 1, Request::NodeEvict { node: "node3".into() });
    assert!(why.contains("no majority"), "{why}");
}

#[test]
fn a_paused_node_gets_no_group_and_a_drained_one_keeps_none() {
    let mut rig = cluster(3, QuorumType::Majority);
    create_group(&mut rig, 1, "a");
    let owner = |rig: &mut Rig| {
        let Reply::Groups { groups } = rig.ask(1, Request::GroupStatus { group: None }) else {
            panic!()
        };
        groups[0].owner.clone().unwrap_or_default()
    };
    rig.run(Duration::from_secs(1));
    let first = owner(&mut rig);
    done(&mut rig, 1, Request::NodePause { node: first.clone(), drain: false });
    rig.run(Duration::from_secs(2));
    assert_eq!(owner(&mut rig), first, "paused, it keeps what it has");
    done(&mut rig, 1, Request::NodePause { node: first.clone(), drain: true });
    rig.run(Duration::from_secs(2));
    assert_ne!(owner(&mut rig), first, "drained");
    let back = Request::GroupMove { group: "a".into(), to: Some(first.clone()), force: false };
    let why = refused(&mut rig, 1, back.clone());
    assert!(why.contains("is paused") || why.contains("is down"), "{why}");
    done(&mut rig, 1, Request::NodeResume { node: first });
    done(&mut rig, 1, back);
}

#[test]
fn the_quorum_resource_moves_to_whom_it_is_given() {
    let mut rig = cluster(3, QuorumType::Majority);
    done(&mut rig, 1, Request::QuorumMove { to: Some("node3".into()) });
    rig.until(LONG, "node 3 leads", |r| r.see(3).leader);
    assert_eq!(members(&rig, 1), 3);
}

#[test]
fn a_quorum_is_forced_after_the_lease_and_the_returning_ones_follow() {
    let mut rig = cluster(3, QuorumType::Majority);
    create_group(&mut rig, 1, "before");
    rig.power_cut(2);
    rig.power_cut(3);
    rig.run(Duration::from_secs(6));
    let why = refused(&mut rig, 1, Request::QuorumForce { dead: vec!["node2".into()] });
    assert!(why.contains("not reachable and not named as dead: node3"), "{why}");
    let start = rig.now;
    let dead = vec!["node2".into(), "node3".into()];
    done(&mut rig, 1, Request::QuorumForce { dead });
    assert!(rig.now - start >= Duration::from_millis(2500), "{:?}", rig.now - start);
    assert_eq!(members(&rig, 1), 1);
    assert_eq!(votes(&rig, 1), (vec![1, 0, 0], 0));
    create_group(&mut rig, 1, "after");
    rig.start(2);
    rig.start(3);
    rig.until(LONG, "they follow", |r| (1..=3).all(|i| members(r, i) == 3));
    rig.until(LONG, "with their votes", |r| votes(r, 3) == (vec![1, 1, 1], 0));
    rig.run(Duration::from_millis(200));
    assert_eq!(rig.see(1).digest, rig.see(3).digest);
}

#[test]
fn a_quorum_is_forced_from_the_copy_of_an_evicted_node_that_then_goes() {
    let mut rig = cluster(4, QuorumType::Majority);
    create_group(&mut rig, 1, "before");
    done(&mut rig, 1, Request::NodeEvict { node: "node4".into() });
    for i in 1..=4 {
        rig.power_cut(i);
    }
    for i in 1..=3 {
        rig.wipe(i);
    }
    for i in 1..=4 {
        rig.start(i);
    }
    rig.run(Duration::from_secs(6));
    assert_eq!(members(&rig, 4), 0, "the others have lost their stores\n{}", rig.tell());
    done(&mut rig, 4, Request::QuorumForce { dead: vec![] });
    let told = rig.tell();
    assert!(told.contains("forces a quorum") && !told.contains("these are dead"), "{told}");
    rig.until(LONG, "it goes", |r| r.nodes[&n(4)].exit == Some(ExitReason::Evicted));
    rig.until(LONG, "the others go on", |r| (1..=3).all(|i| members(r, i) == 3));
    create_group(&mut rig, 2, "after");
    let Reply::Groups { groups } = rig.ask(1, Request::GroupStatus { group: None }) else {
        panic!()
    };
    assert_eq!(groups.iter().map(|g| g.name.as_str()).collect::<Vec<_>>(), ["after", "before"]);
}

#[test]
fn two_forces_never_merge_by_themselves() {
    let mut rig = cluster(4, QuorumType::Majority);
    for a in [1, 2] {
        for b in [3, 4] {
            rig.cut(a, b);
        }
    }
    rig.run(Duration::from_secs(8));
    let left = rig.request(1, Request::QuorumForce { dead: vec!["node3".into(), "node4".into()] });
    let right = rig.request(3, Request::QuorumForce { dead: vec!["node1".into(), "node2".into()] });
    rig.until(LONG, "two quorums", |r| members(r, 1) == 2 && members(r, 3) == 2);
    assert_ne!(left, right);
    create_group(&mut rig, 1, "left");
    create_group(&mut rig, 3, "right");
    rig.heal();
    rig.run(Duration::from_secs(60));
    for i in 1..=4 {
        assert_eq!(members(&rig, i), 2, "node {i}\n{}", rig.tell());
    }
    let told = rig.tell();
    assert!(told.contains("never merge by themselves"), "{told}");
    // The administrator gives one side up.
    for i in [3, 4] {
        done(&mut rig, i, Request::NodeDiscard);
        assert_eq!(rig.nodes[&n(i)].exit, Some(ExitReason::Discarded));
        rig.wipe(i);
        rig.start(i);
    }
    rig.until(LONG, "one cluster", |r| (1..=4).all(|i| members(r, i) == 4));
    let Reply::Groups { groups } = rig.ask(4, Request::GroupStatus { group: None }) else {
        panic!()
    };
    assert_eq!(groups.iter().map(|g| g.name.as_str()).collect::<Vec<_>>(), ["left"]);
}

#[test]
fn with_quorum_there_is_nothing_to_force() {
    let mut rig = cluster(3, QuorumType::Majority);
    rig.run(Duration::from_secs(2));
    let why = refused(&mut rig, 1, Request::QuorumForce { dead: vec![] });
    assert!(why.contains("has quorum"), "{why}");
}

/// Values of 60 kB under different keys, until one is refused; how many there are, and why.
fn fill(rig: &mut Rig) -> (u32, String) {
    for i in 0..60 {
        match rig.ask(1, value(i, 60_000)) {
            Reply::Done { .. } => {}
            Reply::Error(e) => return (i, e.to_string()),
            other => panic!("{other:?}"),
        }
    }
    panic!("3.6 MB were taken beside a witness disk of 1 MiB");
}

fn value(key: u32, bytes: usize) -> Request {
    let value = TreeValue::Binary(Bytes(vec![7; bytes]));
    let op = TreeOp::SetValue { key: format!("data/{key}"), name: "v".into(), value };
    Request::TreeApply { transaction: Transaction { preconditions: Vec::new(), ops: vec![op] } }
}

#[test]
fn the_database_never_outgrows_the_witness_disk_and_fails_over_when_it_is_full() {
    let mut rig = cluster(2, QuorumType::NodeAndDisk);
    let (taken, why) = fill(&mut rig);
    // 1 MiB less the reserve of 256 KiB.
    assert_eq!(taken, 13, "{why}");
    for part in ["786432", "1048576", "witness disk", "quorum set --witness"] {
        assert!(why.contains(part), "{why}");
    }
    let shown = match rig.ask(2, Request::QuorumShow) {
        Reply::Quorum(quorum) => quorum.explanation,
        other => panic!("{other:?}"),
    };
    assert!(shown.contains("the witness disk can keep 786432"), "{shown}");
    // One that is too large beside the database, and yet would make it no larger.
    let ops = (0..8).map(|i| TreeOp::SetValue {
        key: format!("data/{i}"),
        name: "v".into(),
        value: TreeValue::Binary(Bytes(vec![8; 60_000])),
    });
    let transaction = Transaction { preconditions: Vec::new(), ops: ops.collect() };
    let why = refused(&mut rig, 2, Request::TreeApply { transaction });
    assert!(why.contains("split the update"), "{why}");
    // What the cluster itself has to say is not refused: ownership, moves, states.
    create_small_groups_until_refused(&mut rig);
    done(&mut rig, 1, Request::GroupOnline { group: "g0".into() });
    rig.power_cut(1);
    rig.until(LONG, "node 2 and the witness go on", |r| members(r, 2) == 1);
    rig.start(1);
    rig.until(LONG, "together again", |r| members(r, 1) == 2 && members(r, 2) == 2);
    done(&mut rig, 1, Request::GroupMove { group: "g0".into(), to: None, force: false });
    // Room is made by deleting.
    let op = TreeOp::DeleteKey { key: "data".into(), subkeys: true };
    let transaction = Transaction { preconditions: Vec::new(), ops: vec![op] };
    done(&mut rig, 2, Request::TreeApply { transaction });
    done(&mut rig, 2, value(1, 60_000));
}

/// Fills what a value of 60 kB has left.
fn create_small_groups_until_refused(rig: &mut Rig) {
    for i in 0..20 {
        create_group(rig, 1, &format!("g{i}"));
    }
    for i in (0..60_000).rev().step_by(500) {
        if matches!(rig.ask(1, value(1000, i)), Reply::Done { .. }) {
            let why = refused(rig, 1, value(1001, 600));
            assert!(why.contains("witness disk"), "{why}");
            return;
        }
    }
    panic!("nothing was taken");
}

#[test]
fn a_larger_witness_takes_a_larger_database_and_a_smaller_one_is_refused_then() {
    let mut rig = cluster(2, QuorumType::NodeAndDisk);
    let to = |place, bytes| {
        let mut request = set(None, Some(place), None);
        if let Request::QuorumSet { room, .. } = &mut request {
            *room = Some(bytes);
        }
        request
    };
    done(&mut rig, 1, to("w2", 8 << 20));
    let open = |r: &Rig, place: &str| {
        (1..=2).all(|i| r.see(i).witness.is_some_and(|w| w.place == place) && votes(r, i).1 == 1)
    };
    rig.until(LONG, "the larger one counts", |r| open(r, "w2"));
    for i in 0..50 {
        done(&mut rig, 2, value(i, 60_000));
    }
    let before = rig.see(1);
    let why = refused(&mut rig, 1, to("w3", 2 << 20));
    assert!(why.contains("2097152") && why.contains("w3") && why.contains("not changed"), "{why}");
    rig.run(Duration::from_secs(5));
    let after = rig.see(1);
    assert_eq!((after.digest, votes(&rig, 1).1), (before.digest, 1));
    assert!(open(&rig, "w2"));
    rig.power_cut(1);
    rig.until(LONG, "node 2 and the witness go on", |r| members(r, 2) == 1);
    done(&mut rig, 2, value(99, 60_000));
}
