//! Tests of resource failures, monitor failures, and mistaken assumptions about ownership.

use std::time::Duration;

use wolfpack_database::Change;
use wolfpack_database::fixtures::{assign, gid, instance, node, resource, rid, web};
use wolfpack_types::condition::ConcernKind;
use wolfpack_types::event::Cause;
use wolfpack_types::facts::ANSWERING_DISKS;
use wolfpack_types::monitor::MonitorEvent;
use wolfpack_types::objects::{GroupState, Resource, ResourceState, Wanted};
use wolfpack_types::update::Update;

use super::{Rig, go, me, want};
use crate::resource::ResourceInput;

#[test]
fn a_failure_takes_the_dependents_down_and_brings_them_back() {
    let mut rig = Rig::online();
    assert_eq!(
        rig.failed(2),
        ["offline app", "tell ip failed", "tell app offline-pending"],
        "the disk stays"
    );
    assert_eq!(rig.done(3, Ok(())), ["terminate ip", "tell app offline"]);
    assert_eq!(rig.done(2, Ok(())), [""; 0]);
    assert_eq!(rig.manager.next_deadline(), Some(rig.now + Duration::from_millis(500)));
    assert_eq!(rig.pass(499), [""; 0]);
    assert_eq!(rig.pass(1), ["probe+online ip", "tell ip online-pending"]);
    assert_eq!(
        rig.done(2, Ok(())),
        ["probe+online app", "tell ip online", "tell app online-pending"]
    );
}

#[test]
fn beyond_its_restarts_the_group_moves() {
    let mut rig = Rig::online();
    for _ in 0..3 {
        assert_eq!(rig.failed(3), ["terminate app", "tell app failed"]);
        rig.done(3, Ok(()));
        assert_eq!(rig.pass(500), ["probe+online app", "tell app online-pending"]);
        rig.done(3, Ok(()));
    }
    assert_eq!(rig.failed(3), ["terminate app", "move web to 2", "tell app failed"]);
    assert!(rig.errors[0].contains("'app' failed beyond its restart threshold on node 'n1'"));
    // Terminated, not restarted; the rest goes, and the group is released.
    assert_eq!(rig.done(3, Ok(())), [""; 0]);
    assert_eq!(
        rig.apply_proposals(),
        [
            "offline ip",
            "offline disk",
            "tell disk offline-pending",
            "tell ip offline-pending",
            "tell app offline",
        ]
    );
    rig.done(1, Ok(()));
    assert_eq!(rig.done(2, Ok(())), ["release web", "tell ip offline"]);
}

#[test]
fn a_group_that_may_not_move_again_has_all_its_restarts() {
    let mut rig = Rig::online();
    rig.db.groups_mut().get_mut(&gid(1)).unwrap().failovers_wall_ms = vec![1_000; 9];
    rig.failed(3);
    for _ in 0..3 {
        rig.done(3, Ok(()));
        assert_eq!(rig.pass(500)[0], "probe+online app");
        rig.done(3, Err("the array is away"));
    }
}

#[test]
fn a_failure_moves_nothing_while_somebody_works_on_a_resource_beside_it() {
    let mut rig = Rig::online();
    rig.db.resources_mut().get_mut(&rid(1)).unwrap().placing.maintenance = true;
    rig.failed(3);
    for _ in 0..3 {
        rig.done(3, Ok(()));
        assert_eq!(rig.pass(500)[0], "probe+online app", "it is tried again");
        let out = rig.done(3, Err("no such program"));
        assert!(out.iter().all(|o| !o.starts_with("move")), "the group stays: {out:?}");
    }
    rig.done(3, Ok(()));
    assert!(rig.pass(4_000).iter().all(|o| !o.starts_with("move")));
    rig.db.resources_mut().get_mut(&rid(1)).unwrap().placing.maintenance = false;
    assert_eq!(rig.pass(2000)[0], "move web to 2");
}

#[test]
fn a_restart_that_cannot_come_online_moves_the_group_at_once() {
    let mut rig = Rig::online();
    rig.failed(3);
    rig.done(3, Ok(()));
    rig.pass(500);
    assert_eq!(
        rig.done(3, Err("no such program")),
        ["terminate app", "move web to 2", "tell app failed"]
    );
}

fn failed_with_nowhere_to_go() -> Rig {
    let mut rig = Rig::online();
    rig.up = [node(1)].into();
    rig.failed(3);
    // Two starts that fail count too, and a third is one too many.
    for _ in 0..3 {
        assert_eq!(rig.done(3, Ok(())), [""; 0], "terminated");
        assert_eq!(rig.pass(500)[0], "probe+online app");
        let out = rig.done(3, Err("no such program"));
        assert_eq!(out[0], "terminate app");
    }
    rig.done(3, Ok(()));
    let why = rig.proposals.iter().find_map(|p| match p {
        Update::GroupFailed { why, .. } => Some(why.clone()),
        _ => None,
    });
    assert!(why.unwrap().contains("no other node can take the group"));
    rig.apply_proposals();
    rig.apply_proposals();
    assert!(rig.db.groups()[&gid(1)].failed.is_some());
    rig
}

#[test]
fn a_resource_that_has_failed_its_group_can_be_taken_offline() {
    let mut rig = failed_with_nowhere_to_go();
    rig.update(Update::SetResourceWanted { resource: rid(3), wanted: Wanted::Offline });
    rig.apply_proposals();
    rig.apply_proposals();
    assert_eq!(rig.db.resources()[&rid(3)].state, ResourceState::Offline);
    let group = &rig.db.groups()[&gid(1)];
    assert!(rig.db.is_as_wanted(group) && group.moving.is_none());
}

#[test]
fn with_nowhere_to_go_the_group_fails_until_an_administrator_acts() {
    let mut rig = failed_with_nowhere_to_go();
    assert_eq!(
        rig.db.resources()[&rid(1)].state,
        ResourceState::Online,
        "it runs without the other"
    );
    assert_eq!(rig.db.resources()[&rid(3)].state, ResourceState::Failed, "it shows what failed");
    assert_eq!(rig.db.group_state(gid(1)), GroupState::PartialOnline);
    assert_eq!(rig.update(want(Wanted::Online))[0], "probe+online app");
}

#[test]
fn old_failures_are_forgotten() {
    let mut rig = Rig::online();
    for _ in 0..8 {
        assert_eq!(rig.failed(3), ["terminate app", "tell app failed"]);
        rig.done(3, Ok(()));
        rig.pass(400_000);
        rig.done(3, Ok(()));
    }
    assert_eq!(rig.errors, [""; 0]);
}

#[test]
fn calls_that_end_badly_or_late_are_terminated() {
    let mut rig = Rig::online();
    rig.update(want(Wanted::Offline));
    assert_eq!(
        rig.done(3, Err("busy")),
        ["terminate app", "tell app offline-pending"],
        "the reason is new"
    );
    assert_eq!(rig.done(3, Ok(()))[..2], ["offline ip", "offline disk"]);
    rig.apply_proposals();
    // The monitor should have given up after its pending timeout; it did not even answer.
    assert_eq!(rig.pass(184_999), [""; 0]);
    let out = rig.pass(1);
    assert_eq!(out[..2], ["terminate disk", "terminate ip"]);
    rig.apply_proposals();
    // What cannot be terminated is not down: tried again, said, and not released.
    rig.done(1, Ok(()));
    rig.apply_proposals();
    assert_eq!(rig.done(2, Err("still there")), ["tell ip failed"]);
    let (why, condition) = rig.manager.locals[&rid(2)].says();
    assert_eq!(condition.in_words(&why), "it cannot be ended: still there");
    assert!(rig.errors[0].contains("'ip' could not be stopped: still there"));
    // Between two attempts no answer is awaited, whatever its number.
    let odd = MonitorEvent::Done { call: 0, resource: rid(2), outcome: Ok(()) };
    assert_eq!(rig.feed(ResourceInput::Monitor(&odd)), [""; 0]);
    assert!(rig.manager.holds(gid(1)));
    assert_eq!(rig.pass(1_000), ["terminate ip"]);
    assert_eq!(rig.pass(30_000), ["terminate ip", "tell ip failed"], "no answer at all");
    assert_eq!(rig.done(2, Ok(())), ["tell ip offline"]);
    assert!(rig.manager.idle());

    let (mut rig, _) = Rig::with_web(Cause::Administrator);
    assert_eq!(rig.pass(185_000)[..2], ["terminate ip", "terminate disk"], "a start without end");
}

#[test]
fn what_cannot_be_ended_is_tried_and_said_more_and_more_seldom() {
    let mut rig = Rig::online();
    rig.update(go(2));
    rig.done(3, Err("no"));
    let mut tried = 0;
    for _ in 0..1_800 {
        if rig.calls.contains_key(&rid(3)) {
            tried += 1;
            rig.done(3, Err("the disk is full"));
        }
        rig.pass(1_000);
    }
    assert!((100..130).contains(&tried), "{tried} times in half an hour");
    assert_eq!(rig.errors.len(), 3, "{:?}", rig.errors);
    assert!(rig.errors[2].contains("attempts"), "{:?}", rig.errors);
    let next = |rig: &mut Rig| {
        while !rig.calls.contains_key(&rid(3)) {
            rig.pass(1_000);
        }
        rig.done(3, Err("the disk is away"));
    };
    next(&mut rig);
    assert_eq!(rig.errors.len(), 4, "another reason is news");
    // Who deletes it does not want it waited for.
    rig.db.resources_mut().remove(&rid(3));
    rig.feed(ResourceInput::Database(&[Change::ResourceChanged(rid(3))]));
    next(&mut rig);
    assert!(rig.errors[4].contains("it is deleted"), "{:?}", rig.errors);
    assert!(!rig.manager.locals.contains_key(&rid(3)));
}

/// Its monitor says that it cannot run here.
fn unfit(rig: &mut Rig, id: u128) -> Vec<String> {
    let (call, resource) = (rig.calls.remove(&rid(id)).unwrap(), rid(id));
    let event = MonitorEvent::Unfit { call, resource, why: "no such program".into() };
    rig.feed(ResourceInput::Monitor(&event))
}

#[test]
fn a_new_resource_that_cannot_run_disturbs_nothing() {
    let mut rig = Rig::online();
    let made = Resource { wanted: Wanted::Online, ..resource(4, "extra", &[]) };
    assert_eq!(rig.update(Update::CreateResource(made))[0], "probe+online extra");
    assert_eq!(unfit(&mut rig, 4), ["terminate extra", "tell extra failed"], "no move");
    rig.done(4, Ok(()));
    rig.apply_proposals();
    assert_eq!(rig.db.group_state(gid(1)), GroupState::PartialOnline);
    // Tried again by command it is as new.
    assert_eq!(rig.update(want(Wanted::Online))[0], "probe+online extra");
    assert_eq!(unfit(&mut rig, 4), ["terminate extra", "tell extra failed"]);
    rig.done(4, Ok(()));
    assert_eq!(rig.pass(10_000)[0], "probe+online extra", "and again after a pause");
}

#[test]
fn a_changed_resource_that_cannot_run_disturbs_nothing() {
    let restart = |rig: &mut Rig| {
        rig.update(Update::SetResourceWanted { resource: rid(3), wanted: Wanted::Offline });
        rig.done(3, Ok(()));
        rig.apply_proposals();
        rig.update(Update::SetResourceWanted { resource: rid(3), wanted: Wanted::Online });
        unfit(rig, 3)
    };
    let mut rig = Rig::online();
    let app = rig.db.resources_mut().get_mut(&rid(3)).unwrap();
    app.properties.insert("command".into(), "/no/such/program".into());
    assert_eq!(restart(&mut rig), ["terminate app", "tell app failed"]);
    assert!(
        rig.errors[0].contains("not been online since it was created or changed"),
        "{:?}",
        rig.errors
    );
    // What has run so before is better tried elsewhere.
    let mut rig = Rig::online();
    assert_eq!(restart(&mut rig), ["terminate app", "move web to 2", "tell app failed"]);
}

#[test]
fn a_node_that_cannot_run_it_costs_no_failover() {
    let arrive = || {
        let mut rig = Rig::new(web(2));
        let changes = assign(&mut rig.db, 1, me(), Cause::Administrator);
        rig.feed(ResourceInput::Database(&changes));
        rig
    };
    let failovers = |rig: &Rig| rig.db.groups()[&gid(1)].failovers_wall_ms.len();
    let mut rig = arrive();
    assert!(unfit(&mut rig, 2).contains(&"move web to 2".into()));
    rig.apply_proposals();
    assert_eq!(failovers(&rig), 0);
    // It ran, and then something vanished.
    let mut rig = arrive();
    rig.done(2, Ok(()));
    rig.failed(2);
    rig.done(2, Ok(()));
    rig.pass(500);
    assert!(unfit(&mut rig, 2).contains(&"move web to 2".into()));
    rig.apply_proposals();
    assert_eq!(failovers(&rig), 1);
}

#[test]
fn a_start_is_cut_short_when_the_group_moves() {
    let (mut rig, _) = Rig::with_web(Cause::Administrator);
    let first = rig.calls[&rid(1)];
    assert_eq!(rig.update(go(2))[..2], ["terminate ip", "terminate disk"]);
    let late = MonitorEvent::Done { call: first, resource: rid(1), outcome: Ok(()) };
    assert_eq!(rig.feed(ResourceInput::Monitor(&late)), [""; 0], "overtaken");
    rig.done(1, Ok(()));
    let out = rig.done(2, Ok(()));
    assert_eq!(out[0], "release web");
}

#[test]
fn a_dead_monitor_is_named_and_its_resources_restored_in_order() {
    let mut rig = Rig::online();
    let out = rig.crash(Some(3));
    assert_eq!(
        out,
        ["tell disk online-pending", "tell ip online-pending", "tell app online-pending"]
    );
    assert!(rig.errors[0].contains("died in is-alive of resource 'app'"));
    rig.apply_proposals();
    assert_eq!(
        rig.restarted(),
        ["restore disk", "restore ip", "tell disk online-pending", "tell ip online-pending"]
    );
    rig.done(1, Ok(()));
    assert_eq!(rig.done(2, Ok(()))[0], "restore app");
    assert_eq!(rig.done(3, Ok(())), ["tell app online"]);
    // One failure counts for the one to blame: three more, and it is one too many.
    for expected in [false, false, true] {
        let out = rig.crash(Some(3));
        assert_eq!(out.contains(&"move web to 2".into()), expected, "{out:?}");
        if !expected {
            rig.restarted();
            for id in [1, 2, 3] {
                if rig.calls.contains_key(&rid(id)) {
                    rig.done(id, Ok(()));
                }
            }
            // After the second time it has a monitor of its own, and harms only itself.
            assert_eq!(rig.manager.locals[&rid(3)].monitor, 2);
            assert_eq!(rig.manager.locals[&rid(1)].monitor, 1);
        }
    }
    assert_eq!(rig.restarted()[0], "terminate app");
}

#[test]
fn what_was_being_ended_when_the_monitor_died_is_ended() {
    let mut rig = Rig::online();
    rig.update(go(2));
    rig.crash(None);
    assert!(rig.errors[0].contains("outside of any call"));
    assert_eq!(rig.restarted()[..1], ["terminate app"]);
    assert_eq!(rig.done(3, Ok(()))[..2], ["terminate ip", "terminate disk"], "unwatched by now");
    rig.done(1, Ok(()));
    assert_eq!(rig.done(2, Ok(()))[0], "release web");
}

#[test]
fn what_is_not_mine_is_ended_at_once() {
    let mut rig = Rig::online();
    let changes = assign(&mut rig.db, 1, instance(2, 1), Cause::Administrator);
    assert_eq!(
        rig.feed(ResourceInput::Database(&changes)),
        ["terminate app", "terminate ip", "terminate disk"]
    );
    assert_eq!(rig.errors.len(), 3);
    assert!(rig.errors[0].contains("another node owns its group"));
    for id in [1, 2, 3] {
        assert_eq!(rig.done(id, Ok(())), [""; 0], "and nothing is told of it");
    }
    assert!(rig.manager.idle());

    let mut rig = Rig::online();
    rig.db.resources_mut().remove(&rid(3));
    let out = rig.feed(ResourceInput::Database(&[Change::ResourceChanged(rid(3))]));
    assert_eq!(out, [format!("terminate {}", rid(3))], "deleted under a running one");
}

#[test]
fn an_administrator_can_make_it_fail() {
    let mut rig = Rig::online();
    let changes = rig.db.apply_volatile(&Update::FailResource(rid(3)));
    let out = rig.feed(ResourceInput::Database(&changes));
    assert_eq!(out, ["terminate app", "tell app failed"]);
}

/// Node 2 reports that the disk answers there.
fn disk_answers_elsewhere() -> Update {
    ANSWERING_DISKS.update(node(2), vec!["disk".into()])
}

/// Whether the disk is given up after its monitor's report.
fn is_given_up(rig: &mut Rig, is_silent: bool) -> bool {
    let disk = rig.db.resources_mut().get_mut(&rid(1)).unwrap();
    disk.properties.insert("disk".into(), "naa.6001".into());
    let all = ConcernKind::CutOff.of(is_silent.then(|| "in whatever words".into()));
    rig.feed(ResourceInput::Monitor(&MonitorEvent::Concerns { resource: rid(1), all }));
    rig.manager.locals[&rid(1)].exhausted
}

#[test]
fn a_silent_disk_is_given_up_when_it_answers_another_member() {
    let mut rig = Rig::online();
    assert!(!is_given_up(&mut rig, true), "it may be silent everywhere");
    rig.up.remove(&node(2));
    rig.update(disk_answers_elsewhere());
    assert!(!is_given_up(&mut rig, true), "the node that reported is gone");
    rig.up.insert(node(2));
    assert!(is_given_up(&mut rig, true));
}

#[test]
fn a_late_report_fails_no_disk_that_answers_again() {
    let mut rig = Rig::online();
    is_given_up(&mut rig, true);
    is_given_up(&mut rig, false);
    assert_eq!(rig.update(disk_answers_elsewhere()), [""; 0]);
}

#[test]
fn a_report_about_a_former_owner_fails_no_disk() {
    let mut rig = Rig::new(web(2));
    rig.update(disk_answers_elsewhere());
    let changes = assign(&mut rig.db, 1, me(), Cause::Administrator);
    rig.feed(ResourceInput::Database(&changes));
    rig.done(1, Ok(()));
    assert!(!is_given_up(&mut rig, true));
}

#[test]
fn when_the_guard_has_ended_everything_nothing_starts_again() {
    let mut rig = Rig::online();
    let ended = MonitorEvent::Terminated { why: "the lease has expired".into(), left: vec![] };
    rig.feed(ResourceInput::Monitor(&ended));
    assert!(rig.manager.idle());
    let out = rig.update(want(Wanted::Online));
    assert!(!out.iter().any(|o| o.contains("online ")), "{out:?}");
}

#[test]
fn answers_nobody_waits_for_change_nothing() {
    let mut rig = Rig::online();
    for call in [0, 1, 77] {
        for id in [1, 99] {
            let done = MonitorEvent::Done { call, resource: rid(id), outcome: Err("odd".into()) };
            assert_eq!(rig.feed(ResourceInput::Monitor(&done)), [""; 0]);
        }
    }
    let failed = MonitorEvent::Failed { resource: rid(99), why: "odd".into() };
    assert_eq!(rig.feed(ResourceInput::Monitor(&failed)), [""; 0]);
}
