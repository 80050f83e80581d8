//! Tests of where incidents begin and end, and of their stages.

use super::*;
use crate::fixtures::{START, event, group_state, power_cut};

const BUDGET: BudgetStatus = BudgetStatus { detect_ms: 1100, regroup_ms: 200, failover_ms: 2505 };

#[test]
fn a_power_cut_is_one_incident_with_its_stages() {
    let mut events = power_cut();
    let request = "group-create group=db".into();
    let asked = EventKind::AdministratorAsked { request, by: None, error: None };
    events.push(event((20, 0), 5000, asked, "administrator's request: group-create"));
    let story = Story::new(events);
    let all = incidents(&story);
    assert_eq!(all.len(), 1);
    assert_eq!(all[0].title(), "group 'web': node a is suspected");
    assert_eq!((all[0].began_us(), all[0].ended_us()), (START, START + 2_500_000));
    assert_eq!((all[0].planned(), all[0].challenged()), (Some(false), false));
    let stages = all[0].stages(Some(BUDGET));
    let told: Vec<_> = stages.iter().map(|s| (s.took_us / 1000, s.budget_ms)).collect();
    assert_eq!(told, [(1000, Some(1100)), (300, Some(200)), (1110, None), (90, None)]);
    let whole = all[0].until_owner(Some(BUDGET)).unwrap();
    assert_eq!((whole.took_us / 1000, whole.budget_ms), (2410, Some(2505)));
    let report = serde_json::to_value(all[0].report(1, None)).unwrap();
    assert_eq!(report["stages"][1]["took_ms"], 300);
}

#[test]
fn the_preparation_of_a_move_is_no_outage() {
    let (group, name, to) = (Default::default(), "web".into(), crate::fixtures::node_id(1));
    let mut moving = event((1, 0), 0, EventKind::GroupMoving { group, name, to }, "moves");
    moving.about.group = Some("web".into());
    let mut events = vec![
        moving,
        event((2, 1), 7000, group_state("pending"), "stops"),
        event((3, 2), 7100, power_cut()[6].event.kind.clone(), "has a new owner"),
        event((4, 3), 7100, group_state("pending"), "starts"),
        event((5, 4), 7300, group_state("online"), "is online"),
    ];
    let story = Story::new(events.clone());
    assert_eq!(incidents(&story)[0].outages()["web"], (300_000, true));
    let stages = incidents(&story)[0].stages(None);
    assert_eq!(Vec::from_iter(stages.iter().map(|s| s.took_us / 1000)), [7000, 100, 200]);

    let stop = events.remove(1);
    events[1].cause = stop.cause;
    assert_eq!(incidents(&Story::new(events))[0].outages()["web"], (7_300_000, true));
    assert_eq!(incidents(&Story::new(power_cut()))[0].outages()["web"], (2_500_000, true));
}

#[test]
fn the_last_incident_is_the_last_whatever_the_clocks_show() {
    let mut events = power_cut();
    // The same again in a later view, an hour earlier by the clock.
    for mut e in power_cut() {
        e.id.number += 100;
        e.cause = e.cause.map(|id| EventId::new(id.node, id.number + 100));
        e.wall_us -= 3_600_000_000;
        if let EventKind::ViewInstalled { ballot, .. } = &mut e.event.kind {
            *ballot = "f1:2.1".into();
        }
        events.push(e);
    }
    let story = Story::new(events);
    assert!(incidents(&story)[0].events.iter().all(|e| e.id.number > 100));
    assert_eq!(ballot_order("13.2"), Some((0, 13)));
    assert_eq!(ballot_order("x"), None);
}

#[test]
fn what_comes_much_later_is_no_part_of_it() {
    let mut events = power_cut();
    events.push(event((10, 9), 2500 + 301_000, group_state("offline"), "group 'web' is offline"));
    let story = Story::new(events);
    assert_eq!(incidents(&story)[0].ended_us(), START + 2_500_000);
}

#[test]
fn it_ends_when_its_groups_are_online_and_not_when_the_node_returns() {
    let mut events = power_cut();
    events.push(event((10, 2), 59_000, events[4].event.kind.clone(), "node a is joining"));
    events.push(event((11, 10), 60_000, group_state("online"), "group 'web' is online"));
    assert_eq!(incidents(&Story::new(events))[0].ended_us(), START + 2_500_000);
}

#[test]
fn a_failure_after_a_request_is_not_planned() {
    let asked = EventKind::AdministratorAsked { request: String::new(), by: None, error: None };
    let mut failed = event((2, 1), 5, group_state("failed"), "it has failed");
    failed.event.severity = Severity::Error;
    let story = Story::new(vec![event((1, 0), 0, asked, "group-online"), failed]);
    let incident = &incidents(&story)[0];
    assert_eq!(
        (incident.planned(), &*incident.title()),
        (Some(false), "group 'web', still down: it has failed")
    );
}

#[test]
fn a_much_later_failure_is_an_incident_of_its_own_and_a_wrong_clock_is_none() {
    let mut events = power_cut();
    let mut echo = events.iter().find(|e| hits(e)).unwrap().clone();
    (echo.id.node, echo.wall_us) = (crate::fixtures::node_id(3), START + 400_000_000);
    let mut failed = event((10, 9), 900_000, group_state("failed"), "it has failed");
    failed.event.severity = Severity::Error;
    events.extend([echo, failed]);
    let story = Story::new(events);
    let began: Vec<_> = incidents(&story).iter().map(|i| (i.began_us() - START, i.torn)).collect();
    assert_eq!(began, [(900_000_000, false), (0, false)]);
}

#[test]
fn a_failover_lasts_until_its_group_serves() {
    let mut events = power_cut();
    events.pop();
    assert!(incidents(&Story::new(events.clone()))[0].lasts);
    let mut failed = event((10, 0), 3000, group_state("failed"), "it has failed");
    failed.event.severity = Severity::Error;
    events.extend([failed, event((11, 0), 22_000, group_state("online"), "it is online")]);
    let story = Story::new(events);
    let all = incidents(&story);
    assert_eq!((all.len(), all[0].lasts, all[0].ended_us()), (1, false, START + 22_000_000));
}
