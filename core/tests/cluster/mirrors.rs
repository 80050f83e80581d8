//! Groups on mirrored disks, on whole nodes: the test writes the records and reports that `wolfpack-mirror` would.

use std::net::SocketAddr;
use std::time::Duration;

use wolfpack_admin::api::{ClusterStatus, Reply, Request};
use wolfpack_admin::forecast::Supposition;
use wolfpack_admin::mirror::{
    CopyState, Good, MINOR_FIRST, Mirror, MirrorRecord, Origin, PLAN_VALUE, Plan, Replica, Report,
    Volume, report_value, set,
};
use wolfpack_types::event::EventKind;
use wolfpack_types::tree::{Transaction, TreeOp};

use crate::rig::{Rig, n};

const LONG: Duration = Duration::from_secs(90);
const SECRET: &str = "5ec2e75ec2e75ec2e75ec2e75ec2e75e";

fn done(rig: &mut Rig, request: Request) {
    let reply = rig.ask(1, request.clone());
    assert!(matches!(reply, Reply::Done { .. }), "{request:?}: {reply:?}\n{}", rig.tell());
}

fn refused(rig: &mut Rig, request: Request, words: &str) {
    let reply = rig.ask(1, request);
    assert!(matches!(&reply, Reply::Error(e) if e.what.contains(words)), "{words}: {reply:?}");
}

fn write(ops: impl Into<Vec<TreeOp>>) -> Request {
    Request::TreeApply { transaction: Transaction { preconditions: Vec::new(), ops: ops.into() } }
}

fn record(rig: &mut Rig, good: Good) {
    done(rig, write(MirrorRecord::new(1, good, 5).to_tree("data")));
}

fn report(rig: &mut Rig, i: u8, state: CopyState, differing_bytes: u64) {
    let said =
        Report { id: i.into(), state, differing_bytes, bytes_per_s: 1 << 20, ..Report::default() };
    done(rig, write([set("data", &report_value(n(i)), &said)]));
}

fn status(rig: &mut Rig) -> ClusterStatus {
    let Reply::Cluster(status) = rig.ask(1, Request::ClusterStatus) else { panic!("no status") };
    *status
}

fn runs(rig: &Rig) -> Vec<u8> {
    rig.nodes.iter().filter(|(_, node)| !node.running.is_empty()).map(|(id, _)| id.get()).collect()
}

fn disk(name: &str) -> Request {
    Request::ResourceCreate {
        resource: name.into(),
        group: "shop".into(),
        kind: "physical-disk".into(),
        properties: [("disk".to_owned(), "data".to_owned())].into(),
        depends_on: vec![],
    }
}

fn moved(to: &str) -> Request {
    Request::GroupMove { group: "shop".into(), to: Some(to.into()), force: false }
}

/// The copies are on nodes 2 and 3. The group was made on node 1, and has found node 2 by itself.
fn shop() -> Rig {
    let mut rig = Rig::new(3);
    rig.run(Duration::from_millis(500));
    assert!(matches!(rig.create(1), Reply::Done { .. }), "{}", rig.tell());
    rig.until(LONG, "all are members", |r| {
        r.see(1).installed.is_some_and(|v| v.members.len() == 3)
    });
    // A cluster that is new may have the newest version already.
    rig.ask(1, Request::ClusterUpgrade);
    let copies = [2, 3].map(|i: u8| Replica {
        node: n(i),
        volume: Volume::Lvm { group: "vg0".into(), pool: None },
        address: SocketAddr::from(([10, 0, 0, i], 7400)),
        id: i.into(),
        origin: Origin::New,
    });
    let (bytes, rate_bytes, secret) = (1 << 30, 1 << 20, SECRET.into());
    let plan = Plan {
        minor: MINOR_FIRST,
        bytes,
        rate_bytes,
        secret,
        copies,
        comparisons: 0,
        wait_s: None,
        fill_bytes: None,
    };
    done(&mut rig, write([set("data", PLAN_VALUE, &plan)]));
    assert_eq!(status(&mut rig).damaged_mirrors.len(), 1, "it has no record");
    record(&mut rig, Good::Both);
    let preferred = ["node1", "node2", "node3"].map(Into::into).into();
    done(&mut rig, Request::GroupCreate { group: "shop".into(), preferred, every: None });
    rig.run(Duration::from_secs(1));
    done(&mut rig, disk("files"));
    done(&mut rig, Request::GroupOnline { group: "shop".into() });
    rig.until(LONG, "it runs", |r| !runs(r).is_empty());
    assert_eq!(runs(&rig), [2], "{}", rig.tell());
    rig
}

#[test]
fn a_group_waits_for_a_good_copy_and_starts_by_itself() {
    let mut rig = shop();
    record(&mut rig, Good::Only(n(2)));
    let fails = Request::WhatIf(Supposition::NodeFails { node: "node2".into() });
    let Reply::Forecast(forecast) = rig.ask(1, fails) else { panic!("no forecast") };
    assert_eq!(forecast.stranded["shop"]["node1"], "it has no copy of disk 'data'");
    assert_eq!(forecast.stranded["shop"]["node3"], "its copy of disk 'data' is outdated");
    rig.power_cut(2);
    rig.run(Duration::from_secs(30));
    assert!(rig.nodes.iter().all(|(id, node)| *id == n(2) || node.running.is_empty()));
    let because = status(&mut rig).groups.remove(0).because;
    assert!(because.contains("node 'node2' has one and is down"), "{because}");
    report(&mut rig, 3, CopyState::Failed, 0);
    record(&mut rig, Good::Only(n(3)));
    rig.run(Duration::from_secs(10));
    assert!(rig.nodes[&n(3)].running.is_empty());
    report(&mut rig, 3, CopyState::Alone, 0);
    rig.until(LONG, "it runs on the chosen copy", |r| runs(r).contains(&3));
}

#[test]
fn what_runs_goes_on_and_what_does_not_is_not_started_without_a_good_copy() {
    let mut rig = shop();
    report(&mut rig, 3, CopyState::Missing, 0);
    report(&mut rig, 2, CopyState::Failed, 0);
    rig.run(Duration::from_secs(10));
    assert_eq!(runs(&rig), [2]);
    done(&mut rig, Request::GroupOffline { group: "shop".into() });
    rig.until(LONG, "it has ended", |r| runs(r).is_empty());
    done(&mut rig, Request::GroupOnline { group: "shop".into() });
    rig.run(Duration::from_secs(10));
    assert!(runs(&rig).is_empty());
    report(&mut rig, 2, CopyState::Alone, 0);
    rig.until(LONG, "it runs again", |r| runs(r) == [2]);
}

#[test]
fn a_move_is_refused_and_a_drain_waits_while_the_copy_is_resynchronised() {
    let mut rig = shop();
    record(&mut rig, Good::Only(n(2)));
    (6..=9)
        .rev()
        .for_each(|minutes| report(&mut rig, 3, CopyState::Receiving, (minutes * 60) << 20));
    let left = "360.0 MiB to go (6 minutes)";
    refused(&mut rig, moved("node3"), left);
    refused(&mut rig, moved("node1"), "it has no copy of disk 'data'");
    done(&mut rig, Request::NodePause { node: "node2".into(), drain: true });
    rig.run(Duration::from_secs(10));
    let seen = status(&mut rig);
    assert_eq!(runs(&rig), [2]);
    assert!(seen.groups[0].because.ends_with(left), "{}", seen.groups[0].because);
    assert_eq!((&*seen.mirrors[0].summary, seen.mirrors[0].group.as_deref()), (left, Some("shop")));
    record(&mut rig, Good::Both);
    rig.until(LONG, "it has moved", |r| runs(r) == [3]);
    report(&mut rig, 2, CopyState::Diverged, 0);

    let logged = rig.nodes[&n(1)].events.iter();
    let logged = logged.filter(|e| matches!(e.event.kind, EventKind::MirrorChanged { .. }));
    let logged: Vec<&str> = logged.map(|e| &e.event.text["mirrored disk 'data'".len()..]).collect();
    let expected = [
        " is created on nodes node2 and node3",
        ": only the copy on node node2 is good",
        ": both copies are good",
        ": the copy on node node2 has diverged from the other; a person must choose one",
    ];
    assert_eq!(logged, expected);
    assert!(!format!("{seen:?} {:?}", rig.history).contains(SECRET));
}

#[test]
fn a_mirror_is_given_once_and_stays_while_it_is_used() {
    let mut rig = shop();
    refused(&mut rig, disk("second"), "already used by resource 'files'");
    let remove = TreeOp::DeleteKey { key: Mirror::key("data"), subkeys: true };
    refused(&mut rig, write([remove]), "used by resource 'files'");
    let value = wolfpack_types::tree::TreeValue::Dword(1);
    let shared = TreeOp::SetValue { key: "Disks/data".into(), name: "Bytes".into(), value };
    refused(&mut rig, write([shared]), "'data'");
}

#[test]
fn a_copy_in_doubt_or_without_its_agent_gets_no_group() {
    let mut rig = shop();
    let good = Report { id: 3, ..Report::default() };
    for (report, words) in [
        (Report { in_doubt: true, ..good.clone() }, "is in doubt since a crash"),
        (Report { silent: true, ..good }, "has no wolfpack-mirror that answers"),
    ] {
        done(&mut rig, write([set("data", &report_value(n(3)), &report)]));
        refused(&mut rig, moved("node3"), words);
    }
    let owner = Report { id: 2, silent: true, primary: true, ..Report::default() };
    done(&mut rig, write([set("data", &report_value(n(2)), &owner)]));
    let fails = Request::WhatIf(Supposition::NodeFails { node: "node3".into() });
    let Reply::Forecast(forecast) = rig.ask(1, fails) else { panic!("no forecast") };
    assert!(forecast.stranded["shop"]["node2"].contains("stay frozen"), "{forecast:?}");
}

#[test]
fn after_a_forced_quorum_no_copy_is_good() {
    let mut rig = shop();
    [1, 2].into_iter().for_each(|i| rig.power_cut(i));
    rig.run(Duration::from_secs(30));
    let dead = vec!["node1".into(), "node2".into()];
    let forced = rig.ask(3, Request::QuorumForce { dead });
    assert!(matches!(forced, Reply::Done { .. }), "{forced:?}");
    rig.run(Duration::from_secs(30));
    let Reply::Cluster(status) = rig.ask(3, Request::ClusterStatus) else { panic!("no status") };
    assert!(status.mirrors[0].reset && status.mirrors[0].copies.iter().all(|copy| !copy.good));
    let because = &status.groups[0].because;
    assert!(because.contains("in doubt since a forced quorum"), "{because}");
    assert!(!runs(&rig).contains(&3));

    rig.ask(3, write(MirrorRecord::new(9, Good::Only(n(3)), 5).to_tree("data")));
    rig.until(LONG, "it runs on the chosen copy", |r| runs(r).contains(&3));
}

#[test]
fn an_owner_gives_up_its_lease_for_a_hanging_volume_only_if_the_group_can_go_on_elsewhere() {
    for (good, gives_up) in [(Good::Both, true), (Good::Only(n(2)), false)] {
        let mut rig = shop();
        record(&mut rig, good);
        let hung = Report { id: 2, state: CopyState::Failed, hangs: true, ..Report::default() };
        done(&mut rig, write([set("data", &report_value(n(2)), &hung)]));
        let has_given_up = |rig: &Rig| rig.tell().contains("gives up its lease");
        rig.run(Duration::from_secs(10));
        assert!(!has_given_up(&rig), "its resource has not failed yet");
        rig.ask(1, Request::ResourceFail { resource: "files".into() });
        rig.run(Duration::from_secs(30));
        assert_eq!(has_given_up(&rig), gives_up, "{}", rig.tell());
        assert_eq!(runs(&rig).contains(&3), gives_up);
    }
}
