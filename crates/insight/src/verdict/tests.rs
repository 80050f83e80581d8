//! Each kind of evidence, and the verdict that it gives.

use wolfpack_admin::api::FullDirectory;
use wolfpack_admin::forecast::ForecastMove;
use wolfpack_admin::rehearsal::{Drift, DriftCode, Report};

use super::*;
use crate::fixtures::{node, rehearsed};

fn report(s: &mut ClusterStatus, index: usize) -> &mut Report {
    s.rehearsals[index].report.as_mut().unwrap()
}

fn find(s: &mut ClusterStatus, index: usize, bars: bool) {
    let node = s.rehearsals[index].node.clone();
    let drift = Drift::new(DriftCode::NodeLacks, &node, "file x".into(), "x".into(), String::new());
    report(s, index).findings.push(Drift { bars, ..drift });
}

fn drill(s: &mut ClusterStatus, index: usize, days_ago: u64) {
    let at_us = clock::now_us() - days_ago * DAY_SECONDS * SECOND;
    s.rehearsals[index].drills.push(DrillResult { at_us, ..DrillResult::default() });
}

fn fill(s: &mut ClusterStatus, node: &str, is_vital: bool) {
    s.full_directories.push(FullDirectory { node: node.into(), path: "/run".into(), is_vital });
}

fn with_third_node(s: &mut ClusterStatus) {
    s.nodes.push(node(3, "c", NodeState::Up));
    s.rehearsals.push(Rehearsal {
        node: "c".into(),
        drills: Vec::new(),
        ..s.rehearsals[1].clone()
    });
}

fn grade(change: impl FnOnce(&mut ClusterStatus)) -> Grade {
    let mut s = rehearsed();
    s.resources[0].since_ms = Some(3_600_000);
    change(&mut s);
    let verdict = all(&s, clock::now_us()).remove(0);
    assert_eq!(verdict.grade, verdict.evidence[0].grade);
    assert!(
        verdict.grade.is_good() || !readiness::problems(&s).is_empty(),
        "all is well: {verdict:?}"
    );
    verdict.grade
}

#[test]
fn data_on_the_owner_fails_the_way_to_any_node() {
    let mut s = rehearsed();
    find(&mut s, 0, true);
    report(&mut s, 0).findings[0].code = DriftCode::DataStays;
    let verdict =
        Judge::new(&s, clock::now_us()).judge(&s.groups[0], Scenario::Move, Some(&"b".into()));
    assert_eq!(verdict.unwrap().grade, Grade::WouldFail);
}

#[test]
fn only_current_evidence_is_good() {
    assert_eq!(grade(|_| ()), Grade::Expected);
    assert_eq!(grade(|s| s.rehearsals[1].report = None), Grade::Doubtful);
    assert_eq!(grade(|s| report(s, 1).at_us -= 4 * 3600 * SECOND), Grade::Doubtful);
    for silent in ["a", "b"] {
        assert_eq!(grade(|s| s.unrehearsed = vec![silent.into()]), Grade::Doubtful);
    }
    let unreadable = wolfpack_types::record::Unreadable { key: "k".into(), name: "n".into() };
    assert_eq!(grade(|s| s.unreadable = vec![unreadable]), Grade::Doubtful);
}

#[test]
fn a_proof_ends_with_a_change_with_age_and_with_a_finding() {
    assert_eq!(grade(|s| drill(s, 1, 89)), Grade::Proved);
    assert_eq!(grade(|s| drill(s, 1, 91)), Grade::Expected);
    assert_eq!(grade(|s| drill(s, 0, 1)), Grade::Expected);
    let after_drill = |change: fn(&mut ClusterStatus)| {
        grade(|s| {
            drill(s, 1, 1);
            change(s);
        })
    };
    assert_eq!(after_drill(|s| report(s, 1).basis = "new".into()), Grade::Expected);
    assert_eq!(after_drill(|s| find(s, 1, false)), Grade::Doubtful);
    assert_eq!(after_drill(|s| s.rehearsals[1].drills[0].is_unasked = true), Grade::Expected);
    assert_eq!(after_drill(with_third_node), Grade::Expected);
}

#[test]
fn a_problem_counts_on_the_node_that_would_take_over() {
    assert_eq!(grade(|s| fill(s, "b", true)), Grade::WouldFail);
    assert_eq!(grade(|s| fill(s, "b", false)), Grade::Doubtful);
    assert_eq!(grade(|s| fill(s, "a", true)), Grade::Expected);
    assert_eq!(grade(|s| s.stalled = vec!["b".into()]), Grade::WouldFail);
    assert_eq!(grade(|s| find(s, 1, true)), Grade::WouldFail);
    assert_eq!(grade(|s| find(s, 0, true)), Grade::Doubtful);
    assert_eq!(grade(|s| s.jobs.silent = vec!["b".into()]), Grade::Expected);
}

#[test]
fn a_third_node_helps_only_where_the_core_would_choose_it() {
    let of_three = |change: fn(&mut ClusterStatus)| {
        grade(|s| {
            with_third_node(s);
            change(s);
        })
    };
    assert_eq!(of_three(|s| find(s, 1, true)), Grade::Expected);
    assert_eq!(of_three(|s| find(s, 1, false)), Grade::Doubtful);
    assert_eq!(of_three(|s| fill(s, "b", true)), Grade::WouldFail);
}

#[test]
fn a_group_of_priority_zero_is_judged_only_for_a_move() {
    let mut s = rehearsed();
    s.groups[0].policy.insert("priority".into(), "0".into());
    assert_eq!(all(&s, clock::now_us()), []);
    let moved = Judge::new(&s, clock::now_us()).judge(&s.groups[0], Scenario::Move, None);
    assert_eq!(moved.unwrap().grade, Grade::Expected);
}

#[test]
fn the_loss_of_an_idle_node_stops_a_group_if_it_takes_the_witness_along() {
    let mut s = rehearsed();
    s.quorum.witness_on = Some("b".into());
    s.quorum.critical = vec!["b".into()];
    let scenario = Scenario::NodeFails { node: "b".into() };
    let verdict = all(&s, clock::now_us()).remove(0);
    assert_eq!((verdict.grade, &verdict.scenario), (Grade::WouldFail, &scenario));
    let mut forecast = Forecast { quorum_holds: true, ..Forecast::default() };
    Judge::new(&s, clock::now_us()).complete(&mut forecast, &scenario);
    assert!(!forecast.quorum_holds && forecast.unready[0].starts_with("the witness is on"));
    assert_eq!(forecast.verdicts, [verdict]);
}

#[test]
fn a_forecast_is_judged_for_the_node_that_the_planner_has_chosen() {
    let mut s = rehearsed();
    with_third_node(&mut s);
    find(&mut s, 1, false);
    for (to, expected) in [("b", Grade::Doubtful), ("c", Grade::Expected)] {
        let moved = ForecastMove {
            group: "web".into(),
            from: Some("a".into()),
            to: to.into(),
            online: true,
            decision: Default::default(),
        };
        let mut forecast =
            Forecast { quorum_holds: true, moves: vec![moved], ..Forecast::default() };
        Judge::new(&s, clock::now_us()).complete(&mut forecast, &Scenario::Move);
        assert_eq!(forecast.verdicts[0].grade, expected);
        assert_eq!(forecast.unready.is_empty(), expected.is_good());
    }
}
