//! Stories of policies on whole nodes: a group that finds home, and a cluster that is shut down.

use std::time::Duration;

use wolfpack_admin::api::{Reply, Request};
use wolfpack_core::{ExitReason, Input};

use crate::rig::{Rig, n};

const LONG: Duration = Duration::from_secs(90);

fn done(rig: &mut Rig, request: Request) {
    let reply = rig.ask(1, request.clone());
    assert!(matches!(reply, Reply::Done { .. }), "{request:?}: {reply:?}\n{}", rig.tell());
}

fn runs_on(rig: &Rig, i: u8) -> bool {
    rig.nodes.iter().all(|(id, node)| node.running.len() == usize::from(*id == n(i)))
}

/// Three nodes; group 'web' runs on the second, which it prefers.
fn with_group() -> Rig {
    let mut rig = Rig::new(3);
    rig.run(Duration::from_millis(500));
    assert!(matches!(rig.create(1), Reply::Done { .. }), "{}", rig.tell());
    let all = |r: &Rig| r.see(1).installed.is_some_and(|v| v.members.len() == 3);
    rig.until(LONG, "all are members", all);
    done(
        &mut rig,
        Request::GroupCreate { group: "web".into(), preferred: vec!["node2".into()], every: None },
    );
    done(
        &mut rig,
        Request::ResourceCreate {
            resource: "app".into(),
            group: "web".into(),
            kind: "generic-application".into(),
            properties: [("command".to_owned(), "/bin/true".to_owned())].into(),
            depends_on: vec![],
        },
    );
    done(&mut rig, Request::GroupOnline { group: "web".into() });
    rig.until(LONG, "online where it prefers", |r| runs_on(r, 2));
    rig
}

#[test]
fn a_group_goes_back_to_its_preferred_owner() {
    let mut rig = with_group();
    let set = [("failback".to_owned(), "immediate".to_owned())].into();
    done(&mut rig, Request::GroupSet { group: "web".into(), set, expect: [].into() });
    rig.power_cut(2);
    rig.until(LONG, "online elsewhere", |r| runs_on(r, 1) || runs_on(r, 3));
    rig.start(2);
    rig.until(LONG, "back", |r| runs_on(r, 2));
}

#[test]
fn a_cluster_that_is_shut_down_starts_as_it_was() {
    let mut rig = with_group();
    done(&mut rig, Request::ClusterShutdown);
    rig.until(LONG, "all have ended", |r| {
        r.nodes.values().all(|x| x.exit == Some(ExitReason::ShutDown) && x.running.is_empty())
    });
    (1..=3).for_each(|i| rig.start(i));
    rig.until(LONG, "online where it was", |r| runs_on(r, 2));
}

#[test]
fn who_has_ended_its_own_waits_for_what_ends_slowly_elsewhere() {
    let mut rig = with_group();
    rig.linger(2, true);
    done(&mut rig, Request::ClusterShutdown);
    rig.run(Duration::from_secs(60));
    let exits: Vec<_> = rig.nodes.values().map(|x| x.exit.clone()).collect();
    assert_eq!(exits, [None, None, None], "{}", rig.tell());
    rig.linger(2, false);
    rig.until(LONG, "all have ended", |r| {
        r.nodes.values().all(|x| x.exit == Some(ExitReason::ShutDown) && x.running.is_empty())
    });
}

#[test]
fn a_leave_waits_for_what_ends_slowly() {
    let mut rig = with_group();
    rig.linger(2, true);
    rig.input(n(2), Input::Leave);
    rig.run(Duration::from_secs(60));
    assert_eq!(rig.nodes[&n(2)].exit, None, "{}", rig.tell());
    rig.linger(2, false);
    rig.until(LONG, "it has left", |r| r.nodes[&n(2)].exit == Some(ExitReason::Left));
    rig.until(LONG, "online elsewhere", |r| runs_on(r, 1) || runs_on(r, 3));
}

#[test]
fn instances_follow_the_nodes_and_then_cause_no_updates() {
    const GROUPS: usize = 40;
    let mut rig = with_group();
    done(&mut rig, Request::GroupOffline { group: "web".into() });
    for i in 0..GROUPS {
        let (group, every) = (format!("g{i}"), Some("all".into()));
        done(&mut rig, Request::GroupCreate { group: group.clone(), preferred: vec![], every });
        let (resource, kind) = (format!("r{i}"), "generic-application".into());
        let properties = [("command".to_owned(), "/bin/true".to_owned())].into();
        done(
            &mut rig,
            Request::ResourceCreate {
                resource,
                group: group.clone(),
                kind,
                properties,
                depends_on: vec![],
            },
        );
        if i > 0 {
            // Needs may branch and join: a walk along every path would never end.
            let set = [("needs".into(), format!("g{},g{}", i - 1, i.saturating_sub(2)))].into();
            done(&mut rig, Request::GroupSet { group: group.clone(), set, expect: [].into() });
        }
        done(&mut rig, Request::GroupOnline { group });
    }
    let running = |rig: &Rig| rig.nodes.values().map(|node| node.running.len()).collect::<Vec<_>>();
    rig.until(LONG, "all instances run", |r| running(r) == [GROUPS; 3]);
    done(&mut rig, Request::NodeEvict { node: "node3".into() });
    rig.run(LONG);
    assert_eq!(running(&rig), [GROUPS, GROUPS, 0]);
    assert!(matches!(
        rig.ask(1, Request::GroupStatus { group: Some("g0@node3".into()) }),
        Reply::Error(_)
    ));
    let position = |rig: &mut Rig| match rig.ask(1, Request::ClusterSummary) {
        Reply::Cluster(status) => status.commit_seq,
        other => panic!("{other:?}"),
    };
    let before = position(&mut rig);
    rig.run(LONG);
    assert_eq!(position(&mut rig), before);
}
