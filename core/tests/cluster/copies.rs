//! A database on its way to a node that comes back.

use std::time::Duration;

use wolfpack_admin::api::{Reply, Request};

use crate::rig::{Rig, n};

const LONG: Duration = Duration::from_secs(60);
/// Updates that one node alone has heard of.
const SURPLUS: u64 = 100;

fn members(rig: &Rig, i: u8) -> usize {
    rig.see(i).installed.map_or(0, |v| v.members.len())
}

/// Every database counts as a large one.
fn start(rig: &mut Rig, i: u8) {
    rig.start(i);
    rig.nodes.get_mut(&n(i)).unwrap().core.copy_databases_above(0);
}

fn group(name: String) -> Request {
    Request::GroupCreate { group: name, preferred: vec![], every: None }
}

#[test]
fn a_node_with_updates_that_never_were_committed_comes_back_to_a_quiet_cluster() {
    let mut rig = Rig::new(5);
    rig.run(Duration::from_millis(500));
    let reply = rig.create(1);
    assert!(matches!(reply, Reply::Done { .. }), "{reply:?} {}", rig.tell());
    rig.until(LONG, "all are members", |r| (1..=5).all(|i| members(r, i) == 5));
    rig.run(Duration::from_secs(5));
    // The first is on its way alone; the others wait for it and then go together.
    let before = rig.see(1).commit_seq;
    rig.request(1, group("first".into()));
    for i in 0..SURPLUS {
        rig.request(1, group(format!("g{i}")));
    }
    rig.until(LONG, "the first is committed", |r| r.see(1).commit_seq > before);
    for i in [2, 4, 5] {
        rig.cut(1, i);
    }
    rig.until(LONG, "node3 has them", |r| r.see(3).log_last.1.0 > before.0 + SURPLUS);
    let surplus = rig.see(3).log_last.1;
    rig.power_cut(1);
    rig.power_cut(3);
    rig.heal();
    rig.until(LONG, "the others go on", |r| [2, 4, 5].iter().all(|&i| members(r, i) == 3));
    // Restarted one after the other, and again, they have the database and no log of how it came
    // about.
    for i in [2, 4, 5, 2, 4, 5] {
        rig.power_cut(i);
        rig.run(Duration::from_secs(5));
        start(&mut rig, i);
        rig.until(LONG, "it is back", |r| [2, 4, 5].iter().all(|&i| members(r, i) == 3));
    }
    assert!(rig.see(2).log_last.1 < surplus, "the case to be tried: the cluster has fewer updates");
    start(&mut rig, 3);
    rig.until(LONG, "node3 is back", |r| [2, 3, 4, 5].iter().all(|&i| members(r, i) == 4));
    assert_eq!(rig.see(3).digest, rig.see(2).digest);
}

/// The two others commit `lost` updates without the survivor, which forces a quorum and commits `since`.
fn return_after_a_force(survivor: u8, (lost, since): (u8, u8), is_large: bool, restarts: bool) {
    let case = format!("{:?}", (survivor, lost, since, is_large, restarts));
    let boot = |rig: &mut Rig, i| if is_large { start(rig, i) } else { rig.start(i) };
    let done = |rig: &mut Rig, i, request| {
        assert!(matches!(rig.ask(i, request), Reply::Done { .. }), "{case}")
    };
    let (mut rig, others) = (Rig::new(3), [2, 4 - survivor]);
    rig.run(Duration::from_millis(500));
    rig.create(1);
    rig.until(LONG, "all are members", |r| (1..=3).all(|i| members(r, i) == 3));
    rig.run(Duration::from_secs(3));
    rig.power_cut(survivor);
    rig.until(LONG, "two go on", |r| members(r, 2) == 2);
    (0..lost).for_each(|i| done(&mut rig, 2, group(format!("lost{i}"))));
    for i in others {
        rig.power_cut(i);
    }
    boot(&mut rig, survivor);
    rig.run(Duration::from_secs(6));
    done(
        &mut rig,
        survivor,
        Request::QuorumForce { dead: others.map(|i| format!("node{i}")).into() },
    );
    (0..since).for_each(|i| done(&mut rig, survivor, group(format!("kept{i}"))));
    // Then a returning node can be the coordinator.
    if restarts {
        rig.power_cut(survivor);
        boot(&mut rig, survivor);
    }
    for i in others {
        boot(&mut rig, i);
    }
    rig.until(LONG, &case, |r| (1..=3).all(|i| members(r, i) == 3));
    rig.run(Duration::from_millis(300));
    assert_eq!(others.map(|i| rig.see(i).digest), [rig.see(survivor).digest; 2], "{case}");
    done(&mut rig, 2, group("lost0".into()));
    assert_eq!(matches!(rig.ask(2, group("kept0".into())), Reply::Error(_)), since > 0, "{case}");
}

#[test]
fn returning_nodes_give_up_the_updates_that_a_force_has_lost() {
    for survivor in [1, 3] {
        for updates in [(0, 0), (3, 0), (3, 3), (3, 20), (20, 3)] {
            for (is_large, restarts) in [(false, false), (false, true), (true, false), (true, true)]
            {
                return_after_a_force(survivor, updates, is_large, restarts);
            }
        }
    }
}
