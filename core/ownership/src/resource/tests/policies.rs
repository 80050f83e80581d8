//! Tests of failure policies: restart actions, the retry period, maintenance, alternative
//! dependencies, and ordering between groups.

use wolfpack_database::Change;
use wolfpack_database::fixtures::{apply, assign, gid, group, node, resource, rid, web};
use wolfpack_types::event::Cause;
use wolfpack_types::monitor::MonitorEvent;
use wolfpack_types::objects::{Group, Resource, ResourceState, ResourceType, Wanted};
use wolfpack_types::policy::RestartAction;
use wolfpack_types::update::Update;

use super::{Rig, me, want};
use crate::resource::ResourceInput;

impl Rig {
    /// Another policy for a resource while it runs.
    pub(super) fn policy(&mut self, id: u128, change: impl FnOnce(&mut Resource)) -> Vec<String> {
        change(self.db.resources_mut().get_mut(&rid(id)).unwrap());
        self.feed(ResourceInput::Database(&[Change::ResourceChanged(rid(id))]))
    }
}

#[test]
fn without_a_restart_action_it_stays_failed_until_the_retry_period_is_over() {
    let mut rig = Rig::online();
    assert_eq!(rig.policy(3, |r| r.policy.restart_action = RestartAction::None), [""; 0]);
    assert_eq!(rig.failed(3), ["terminate app", "tell app failed"]);
    assert_eq!(rig.done(3, Ok(())), [""; 0]);
    assert!(rig.errors[0].contains("'app' stays failed"), "{:?}", rig.errors);
    rig.apply_proposals();
    assert_eq!(rig.pass(3_599_999), [""; 0]);
    assert_eq!(rig.pass(1), ["probe+online app", "tell app online-pending"]);
    rig.done(3, Ok(()));
    assert_eq!(rig.policy(3, |r| r.policy.retry_period_ms = 0), [""; 0]);
    rig.failed(3);
    rig.done(3, Ok(()));
    rig.apply_proposals();
    assert_eq!(rig.pass(86_400_000), [""; 0], "never");
}

#[test]
fn with_restarts_only_the_group_never_moves() {
    let mut rig = Rig::online();
    rig.policy(3, |r| {
        r.policy.restart_action = RestartAction::Restart;
        r.policy.restart_threshold = 1;
    });
    rig.failed(3);
    rig.done(3, Ok(()));
    assert_eq!(rig.pass(500)[0], "probe+online app");
    rig.done(3, Ok(()));
    assert_eq!(rig.failed(3), ["terminate app", "tell app failed"], "no move");
    rig.done(3, Ok(()));
    rig.apply_proposals();
    assert_eq!(rig.db.resources()[&rid(1)].state, ResourceState::Online, "the rest goes on");
    for pause in [5_000, 10_000, 20_000] {
        assert_eq!(rig.pass(pause - 1), [""; 0]);
        assert_eq!(rig.pass(1)[0], "probe+online app");
        assert_eq!(rig.done(3, Err("it broke")), ["terminate app", "tell app failed"]);
        rig.done(3, Ok(()));
        rig.apply_proposals();
    }
}

#[test]
fn during_maintenance_nothing_follows_from_a_failure() {
    let mut rig = Rig::online();
    rig.policy(3, |r| r.placing.maintenance = true);
    assert_eq!(rig.failed(3), ["tell app online"], "the reason is new");
    assert_eq!(rig.failed(3), [""; 0]);
    rig.apply_proposals();
    assert_eq!(rig.db.resources()[&rid(3)].shown_state(), ResourceState::Failed);
    assert_eq!(rig.pass(5_000), ["check app"]);
    assert_eq!(rig.pass(3_600_000), [""; 0]);
    let early = rig.calls[&rid(3)];
    assert_eq!(rig.policy(3, |r| r.placing.maintenance = false), ["check app"]);
    let old = MonitorEvent::Done { call: early, resource: rid(3), outcome: Err("old".into()) };
    assert_eq!(rig.feed(ResourceInput::Monitor(&old)), [""; 0]);
    let out = rig.done(3, Err("it is still broken"));
    assert_eq!(out, ["terminate app", "tell app failed"], "now it is restarted");
    rig.done(3, Ok(()));
    assert_eq!(rig.pass(500)[0], "probe+online app");
}

#[test]
fn what_was_repaired_during_maintenance_goes_on() {
    for noticed in [true, false] {
        let mut rig = Rig::online();
        rig.policy(1, |r| r.placing.maintenance = true);
        rig.failed(1);
        rig.apply_proposals();
        let out = if noticed {
            rig.pass(5_000)
        } else {
            rig.policy(1, |r| r.placing.maintenance = false)
        };
        assert_eq!(out, ["check disk"]);
        assert_eq!(rig.done(1, Ok(())), ["tell disk online"]);
        rig.apply_proposals();
        assert_eq!(rig.policy(1, |r| r.placing.maintenance = false), [""; 0]);
        assert_eq!(rig.db.resources()[&rid(1)].shown_state(), ResourceState::Online);
        assert_eq!(rig.manager.next_deadline(), None);
    }
}

#[test]
fn one_of_several_is_enough() {
    let mut db = web(2);
    let app = db.resources_mut().get_mut(&rid(3)).unwrap();
    app.any_of = vec![vec![rid(1), rid(2)]];
    let changes = assign(&mut db, 1, me(), Cause::Administrator);
    let mut rig = Rig::new(db);
    rig.feed(ResourceInput::Database(&changes));
    assert_eq!(rig.done(1, Ok(()))[0], "online app", "it does not wait for the other");
    rig.done(3, Ok(()));
    rig.done(2, Ok(()));
    // One fails for good: the application and its group stay.
    rig.policy(2, |r| r.policy.restart_threshold = 0);
    assert_eq!(rig.failed(2), ["terminate ip", "tell ip failed"]);
    rig.done(2, Ok(()));
    // Then the other: nothing holds the application any more.
    rig.policy(1, |r| r.policy.restart_threshold = 0);
    assert_eq!(rig.failed(1)[0], "offline app");
    let out = rig.done(3, Ok(()));
    assert_eq!(out[0], "terminate disk");
}

#[test]
fn a_failure_stops_the_dependents_of_its_dependents() {
    let mut rig = Rig::online();
    rig.db.resources_mut().get_mut(&rid(2)).unwrap().depends_on = [rid(1)].into();
    rig.db.resources_mut().get_mut(&rid(3)).unwrap().depends_on = [rid(2)].into();
    assert_eq!(rig.failed(1)[0], "offline app");
    assert_eq!(rig.done(3, Ok(()))[0], "offline ip");
    assert_eq!(rig.done(2, Ok(()))[0], "terminate disk");
}

#[test]
fn every_graph_of_four_resources_recovers_from_any_two_failures() {
    const EDGES: [(u128, u128); 6] = [(2, 1), (3, 1), (3, 2), (4, 1), (4, 2), (4, 3)];
    for case in 0..1_u128 << 11 {
        let (has_alternatives, failing) = (case >> 6 & 1 == 1, [case >> 7 & 3, case >> 9]);
        let mut db = web(2);
        apply(
            &mut db,
            Update::CreateResource(Resource { wanted: Wanted::Online, ..resource(4, "top", &[]) }),
        );
        for id in 1..=4 {
            let edges =
                EDGES.iter().enumerate().filter(|(bit, (of, _))| *of == id && case >> bit & 1 == 1);
            let (r, all) = (
                db.resources_mut().get_mut(&rid(id)).unwrap(),
                Vec::from_iter(edges.map(|(_, (_, on))| rid(*on))),
            );
            r.depends_on.clone_from(&all);
            r.any_of = Vec::from_iter((has_alternatives && all.len() > 1).then_some(all));
        }
        let changes = assign(&mut db, 1, me(), Cause::Administrator);
        let mut rig = Rig::new(db);
        rig.feed(ResourceInput::Database(&changes));
        for round in 0..4 {
            while let Some(id) = (1..=4).find(|&id| rig.calls.contains_key(&rid(id))) {
                rig.done(id, Ok(()));
                assert!(rig.manager.last_call <= 20, "case {case:b} keeps starting and stopping");
            }
            for index in failing.iter().filter(|_| round == 0) {
                rig.failed(index + 1);
            }
            rig.now += std::time::Duration::from_secs(1);
            rig.feed(ResourceInput::Deadline);
        }
        let online = rig.manager.locals.values().filter(|l| l.state() == ResourceState::Online);
        assert_eq!(online.count(), 4, "case {case:b}");
    }
}

#[test]
fn a_group_starts_after_the_one_that_it_needs() {
    let mut db = web(2);
    apply(&mut db, Update::CreateGroup(Group { wanted: Wanted::Online, ..group(2, "db") }));
    let made = Resource { group: gid(2), wanted: Wanted::Online, ..resource(9, "sql", &[]) };
    apply(&mut db, Update::CreateResource(made));
    db.groups_mut().get_mut(&gid(1)).unwrap().policy.after = [gid(2)].into();
    let mut rig = Rig::new(db);
    let mut changes = assign(&mut rig.db, 1, me(), Cause::Administrator);
    changes.extend(assign(&mut rig.db, 2, me(), Cause::Administrator));
    let out = rig.feed(ResourceInput::Database(&changes));
    assert_eq!(out, ["online sql", "tell sql online-pending"]);
    rig.done(9, Ok(()));
    let out = rig.apply_proposals();
    assert_eq!(out[..2], ["online disk", "online ip"]);
    for id in [1, 2, 3] {
        rig.done(id, Ok(()));
    }
    rig.apply_proposals();
    // What runs goes on when the other fails.
    assert_eq!(rig.failed(9), ["terminate sql", "tell sql failed"]);
    assert_eq!(rig.update(want(Wanted::Online)), [""; 0]);
}

/// A name stands for the addresses that are there, whichever of its alternatives that is.
#[test]
fn a_name_is_told_the_addresses_that_it_depends_on() {
    let mut db = web(2);
    for (id, address) in [(4, "10.0.0.5/24"), (5, "2001:db8::5/64"), (6, "10.0.0.6/24")] {
        let properties = [("address".to_owned(), address.to_owned())].into();
        let kind = ResourceType::parse("ip-address").unwrap();
        let made = Resource { kind, properties, ..resource(id, &format!("ip{id}"), &[]) };
        apply(&mut db, Update::CreateResource(made));
    }
    let name = resource(7, "name", &[1, 4, 5, 6]);
    let made = Resource { kind: ResourceType::parse("network-name").unwrap(), ..name };
    apply(&mut db, Update::CreateResource(made));
    let spec = super::super::spec(&db, rid(7), |id| id != rid(6)).unwrap();
    assert_eq!(spec.properties["ip_addresses"], "10.0.0.5 2001:db8::5");
    assert_eq!(db.resources()[&rid(7)].properties.get("ip_addresses"), None);
}

#[test]
fn in_maintenance_only_commands_start_anything() {
    let mut db = web(2);
    db.groups_mut().get_mut(&gid(1)).unwrap().policy.maintenance = true;
    let mut rig = Rig::new(db);
    // The node was started anew and has its group again.
    let changes = assign(&mut rig.db, 1, me(), Cause::OwnerRestarted { node: node(1) });
    assert_eq!(rig.feed(ResourceInput::Database(&changes)), [""; 0]);
    assert_eq!(rig.pass(86_400_000), [""; 0]);
    let out = rig.update(want(Wanted::Online));
    assert_eq!(out[..2], ["online disk", "online ip"], "an administrator wants it");
    rig.done(1, Ok(()));
    rig.done(2, Err("no such network"));
    rig.done(2, Ok(()));
    rig.apply_proposals();
    assert_eq!(rig.pass(86_400_000), [""; 0], "no restart");
    rig.db.groups_mut().get_mut(&gid(1)).unwrap().policy.maintenance = false;
    let out = rig.feed(ResourceInput::Database(&[Change::GroupChanged(gid(1))]));
    assert_eq!(out[0], "probe+online ip", "it is over");
}

#[test]
fn a_group_starts_once_another_has_made_room() {
    let mut rig = Rig::online();
    let mut important = group(2, "db");
    (important.wanted, important.policy.priority) = (Wanted::Online, 3000);
    apply(&mut rig.db, Update::CreateGroup(important));
    let made = Resource { group: gid(2), wanted: Wanted::Online, ..resource(9, "sql", &[]) };
    apply(&mut rig.db, Update::CreateResource(made));
    let since = rig.db.groups()[&gid(1)].owned_since;
    let by = Some(gid(2));
    let out = rig.update(Update::PreemptGroup { group: gid(1), since, by });
    assert_eq!(out, ["offline app", "tell app offline-pending"]);
    let changes = assign(&mut rig.db, 2, me(), Cause::Administrator);
    assert_eq!(rig.feed(ResourceInput::Database(&changes)), [""; 0], "it waits");
    rig.done(3, Ok(()));
    rig.done(1, Ok(()));
    let out = rig.done(2, Ok(()));
    assert!(out.contains(&"online sql".into()), "{out:?}");
    rig.done(9, Ok(()));
    rig.apply_proposals();
    let out = rig.update(Update::PreemptGroup { group: gid(1), since, by: None });
    assert_eq!(out[..2], ["probe+online disk", "probe+online ip"], "there is capacity again");
}

#[test]
fn a_reported_load_is_smoothed_and_bounded() {
    let mut rig = Rig::online();
    rig.policy(3, |r| r.placing.weight = 40);
    let report = |rig: &mut Rig, load| {
        rig.now += std::time::Duration::from_secs(5);
        rig.feed(ResourceInput::Monitor(&MonitorEvent::Load { resource: rid(3), load }))
    };
    assert_eq!(report(&mut rig, 60), ["app weighs 60"]);
    rig.apply_proposals();
    assert_eq!(rig.db.resources()[&rid(3)].load(), 60);
    // A peak is no news, nor is what changes little; what lasts is, once.
    assert_eq!(report(&mut rig, 1_000), [""; 0]);
    let said: Vec<String> = (0..40).flat_map(|_| report(&mut rig, 62)).collect();
    assert_eq!(said, [""; 0]);
    let said: Vec<String> = (0..40).flat_map(|_| report(&mut rig, u32::MAX)).collect();
    assert!(!said.is_empty() && said.len() <= 7, "once in 30 s: {said:?}");
    rig.apply_proposals();
    let load = rig.db.resources()[&rid(3)].load();
    assert!((72..=80).contains(&load), "{load}: twice its weight at most");
    rig.failed(3);
    rig.apply_proposals();
    assert_eq!(rig.db.resources()[&rid(3)].load(), 40, "what does not run reports nothing");
}

#[test]
fn a_longer_pending_timeout_applies_to_the_start_under_way() {
    let (mut rig, _) = Rig::with_web(Cause::Administrator);
    rig.done(2, Ok(()));
    rig.apply_proposals();
    rig.pass(100_000);
    assert_eq!(rig.policy(1, |r| r.policy.pending_timeout_ms = 600_000), ["extend disk"]);
    assert_eq!(rig.pass(504_999), [""; 0]);
    assert_eq!(rig.pass(1)[0], "terminate disk");
    rig.done(1, Ok(()));
    rig.pass(500);
    rig.apply_proposals();
    let disk = &rig.db.resources()[&rid(1)];
    let why = "the start before this one failed: it did not come online in time";
    assert_eq!((disk.state, &*disk.state_why), (ResourceState::OnlinePending, why));
}
