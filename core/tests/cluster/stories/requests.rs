//! The door for requests: a trial is judged like the real thing and changes nothing, who asked is in the story, and what
//! the core does not serve is refused.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_admin::api::{Reply, Request};
use wolfpack_admin::call::Call;
use wolfpack_types::caller::{Caller, Right};
use wolfpack_types::event::EventKind;

use super::with_group;

const QUIET: Duration = Duration::from_secs(2);

fn set(name: &str, value: &str) -> Request {
    let set = BTreeMap::from([(name.to_owned(), value.to_owned())]);
    Request::GroupSet { group: "web".into(), set, expect: BTreeMap::new() }
}

#[test]
fn a_trial_is_judged_like_the_real_request_and_changes_nothing() {
    let mut rig = with_group();
    rig.run(QUIET);
    let (digest, events) = (rig.see(1).digest, rig.history.len());
    for request in [
        set("priority", "7"),
        Request::GroupOffline { group: "web".into() },
        Request::GroupMove { group: "web".into(), to: None, force: false },
        Request::NodePause { node: "node3".into(), drain: true },
        Request::ClusterShutdown,
    ] {
        let answer = rig.ask(3, Call::from(request.clone()).on_trial());
        assert_eq!(answer, Reply::Done { seq: 0 }, "{request:?}");
    }
    for request in [
        set("priority", "high"),
        Request::GroupCreate { group: "web".into(), preferred: Vec::new(), every: None },
        Request::GroupDelete { group: "web".into() },
        Request::GroupMove { group: "web".into(), to: Some("node9".into()), force: false },
        Request::ClusterUpgrade,
        Request::NodeEvict { node: "node9".into() },
        Request::QuorumForce { dead: vec!["node3".into()] },
        Request::NodeDiscard,
    ] {
        let tried = rig.ask(3, Call::from(request.clone()).on_trial());
        assert!(matches!(tried, Reply::Error(_)), "{request:?}: {tried:?}");
        assert_eq!(tried, rig.ask(3, request.clone()), "{request:?}");
    }
    rig.run(QUIET);
    assert_eq!(rig.see(1).digest, digest, "{}", rig.tell());
    let moved = |kind: &EventKind| matches!(kind, EventKind::GroupMoving { .. });
    assert!(!rig.history[events..].iter().any(|e| moved(&e.event.kind)), "{}", rig.tell());
}

#[test]
fn the_log_says_who_asked() {
    let mut rig = with_group();
    let anna = Caller { way: "api 10.0.0.7".into(), ..Caller::local("anna", Right::Operator) };
    let call = Call { caller: Some(anna.clone()), ..set("priority", "7").into() };
    assert!(matches!(rig.ask(2, call), Reply::Done { .. }));
    let asked = rig.history.iter().rev().find_map(|e| match &e.event.kind {
        EventKind::AdministratorAsked { by, .. } => Some((by.clone(), e.event.text.clone())),
        _ => None,
    });
    let (by, text) = asked.unwrap();
    assert_eq!(by, Some(anna));
    assert!(text.ends_with("(user anna, api 10.0.0.7)"), "{text}");
}

#[test]
fn what_others_serve_is_refused_and_never_answered_with_the_status() {
    let mut rig = with_group();
    let file = || "/x".to_owned();
    for request in [
        Request::NetworkDriver,
        Request::DiskScan,
        Request::KeyReload,
        Request::KeyRotate { without: Vec::new() },
        Request::Backup { file: file() },
        Request::Restore { file: file(), dead: Vec::new(), foreign: false, access_from: None },
        Request::ClusterCreate { name: "x".into(), overwrite: false },
    ] {
        let Reply::Error(e) = rig.ask(1, request.clone()) else { panic!("{request:?}") };
        assert!(e.what.contains("does not serve"), "{e}");
    }
}

#[test]
fn a_summary_has_all_but_the_policies() {
    let mut rig = with_group();
    assert!(matches!(rig.ask(1, set("maintenance", "yes")), Reply::Done { .. }));
    let answers =
        [Request::ClusterStatus, Request::ClusterSummary].map(|request| rig.ask(1, request));
    let [Reply::Cluster(mut all), Reply::Cluster(brief)] = answers else { panic!("no status") };
    let groups = all.groups.iter_mut().map(|g| &mut g.policy);
    for policy in groups.chain(all.resources.iter_mut().map(|r| &mut r.policy)) {
        policy.retain(|name, value| name == "maintenance" && value == "yes");
    }
    assert_eq!(brief.groups[0].policy.len(), 1);
    assert_eq!((all.groups, all.resources.len()), (brief.groups, brief.resources.len()));
    assert!(brief.resources.iter().all(|r| r.policy.is_empty()));
}
