//! Tests of the messages for mirror problems.

use wolfpack_admin::mirror::CopyState::{Alone, Diverged, Failed, InSync, Receiving, Sending};
use wolfpack_admin::mirror::Good;
use wolfpack_types::NodeId;
use wolfpack_types::event::Severity;

use super::*;
use crate::fixtures::{mirror, shown, status};

/// An hour after the record of the fixture: 2026-11-20 19:23:20Z.
const NOW: u64 = 1_795_202_600 * SECOND;

fn only_a() -> Good {
    Good::Only(NodeId::new(1).unwrap())
}

#[track_caller]
fn says(m: &MirrorStatus, severity: Severity, parts: &[&str]) {
    let [problem] = &problems_of(m, NOW)[..] else { panic!("{:?}", problems_of(m, NOW)) };
    let text = format!("{} -> {}", problem.what, problem.advice);
    assert_eq!(problem.severity, severity, "{text}");
    parts.iter().for_each(|part| assert!(text.contains(part), "'{part}' is missing in: {text}"));
}

#[test]
fn one_good_copy_is_a_problem_with_its_next_step() {
    assert_eq!(problems_of(&shown(&mirror(Good::Both, [InSync; 2]), &[1, 2]), NOW), []);
    let sole = "only one copy of mirrored disk 'data' is good since 18:23:20Z, on 'a'";
    let down = shown(&mirror(only_a(), [Alone, InSync]), &[1]);
    says(
        &down,
        Severity::Warning,
        &[sole, "group 'web' stops", "start node 'b'", "disk replace data --node b"],
    );
    let failed = shown(&mirror(only_a(), [Alone, Failed]), &[1, 2]);
    says(&failed, Severity::Warning, &[sole, "repair /dev/vg0/wolfpack-data on 'b'"]);
    let apart = shown(&mirror(only_a(), [Alone, Alone]), &[1, 2]);
    says(&apart, Severity::Warning, &["10.0.0.1:7400 and 10.0.0.2:7400"]);
    let mut syncing = mirror(only_a(), [Sending, Receiving]);
    for report in syncing.reports.iter_mut().flatten() {
        (report.differing_bytes, report.bytes_per_s) = (31 << 30, 90 << 20);
    }
    says(&shown(&syncing, &[1, 2]), Severity::Warning, &[sole, "31.0 GiB to go (6 minutes)"]);
}

#[test]
fn the_outdated_copy_alone_says_for_whom_it_waits_and_what_would_be_lost() {
    let mut alone = mirror(only_a(), [Alone, Alone]);
    let parts = [
        "group 'web' waits for node 'a'",
        "on 'b' outdated since 18:23:20Z",
        "'wolfpack disk choose data --keep b' goes on, and loses all that was written only on 'a' since 18:23:20Z",
    ];
    says(&shown(&alone, &[2]), Severity::Error, &parts);
    let mut s = status();
    s.mirrors.push(shown(&alone, &[2]));
    assert!(crate::problems::present(&s)[0].what.contains(parts[0]));
    // Half of a resynchronisation is nothing to go on with.
    alone.reports[1].as_mut().unwrap().whole = false;
    assert_eq!(problems_of(&shown(&alone, &[2]), NOW)[0].advice, "start node 'a'");
}

#[test]
fn diverged_copies_are_shown_with_time_and_amount() {
    let mut diverged = mirror(only_a(), [Diverged; 2]);
    let report = diverged.reports[1].as_mut().unwrap();
    (report.differing_bytes, report.written_s) = (3 << 20, Some(1_795_199_060));
    let m = shown(&diverged, &[1, 2]);
    says(&m, Severity::Error, &["3.0 MiB differ, last written at 18:24:20Z", "disk choose data"]);
    assert_eq!(loss_in_words(&m, "a", NOW), "all that was written only on 'b' (up to 3.0 MiB)");
}

#[test]
fn a_copy_in_doubt_names_the_node_that_it_waits_for() {
    let mut crashed = mirror(Good::Both, [InSync, Alone]);
    crashed.reports[1].as_mut().unwrap().in_doubt = true;
    let parts = ["waits for node 'a':", "on 'b' in doubt", "start node 'a'", "--keep b"];
    says(&shown(&crashed, &[2]), Severity::Error, &parts);

    let mut restored = mirror(Good::New, [Alone; 2]);
    restored.standing.reset = true;
    says(&shown(&restored, &[2]), Severity::Error, &parts);
    says(&shown(&restored, &[1, 2]), Severity::Error, &["waits for the copies to meet"]);
}

#[test]
fn the_last_report_of_a_silent_node_is_not_its_state() {
    let mut data = mirror(Good::Both, [InSync; 2]);
    let report = data.reports[0].as_mut().unwrap();
    (report.silent, report.primary) = (true, true);
    let m = shown(&data, &[1, 2]);
    assert_eq!((m.health, m.copies[0].state), (Health::Degraded, None));
    let [what, risk] = &problems_of(&m, NOW)[..] else { panic!("{:?}", problems_of(&m, NOW)) };
    assert!(what.what.ends_with("wolfpack-mirror does not answer on 'a'"), "{what:?}");
    assert_eq!(risk.severity, Severity::Error);
}
