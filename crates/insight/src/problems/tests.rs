//! Tests of each kind of problem, its rank and its advice.

use wolfpack_admin::api::StuckNode;
use wolfpack_admin::instances::{InstanceStatus, ReplicaStatus};
use wolfpack_admin::replica::Role;
use wolfpack_types::membership::Stage;

use super::*;
use crate::fixtures::{group, node, quorum, resource, status};

const PENDING: &str = "Warning group 'web' on a is pending, and does not serve meanwhile";

/// Each problem on one line, with the first word of its severity.
fn told(s: &ClusterStatus) -> Vec<String> {
    present(s).iter().map(|p| format!("{:?} {}", p.severity, p.what)).collect()
}

#[test]
fn a_healthy_cluster_has_none() {
    assert!(told(&status()).is_empty());
}

#[test]
fn an_avoided_node_is_a_warning_with_its_end_and_its_remedy() {
    let mut s = status();
    s.nodes[1].avoided_ms = Some(5_400_000);
    let [problem] = &present(&s)[..] else { panic!("{:?}", told(&s)) };
    assert!(problem.what.contains("'b'") && problem.what.contains("another 90 min"), "{problem:?}");
    assert!(problem.advice.contains("'wolfpack node resume b'"), "{problem:?}");
}

#[test]
fn errors_come_before_warnings_and_each_says_what_to_do() {
    let mut s = status();
    s.state = ServiceState::Regrouping;
    s.stage = Some(Stage::Cleanup1);
    s.nodes[0].paths[1].up = false;
    s.nodes[1] = node(2, "b", NodeState::Down);
    s.groups[0].state = GroupState::Failed;
    s.groups[0].failed = Some("resource 'ip' failed\nbeyond".into());
    s.groups[0].retries_in_ms = Some(20_000);
    s.resources[0] = resource(ResourceState::Failed, "address in use");
    let expected = [
        "Error group 'web' has failed: resource 'ip' failed beyond; the next attempt is in 20 s",
        "Warning node 'a' is agreeing with the others on the members, stage cleanup 1 (promise)",
        "Warning network 'public' from 'a' to 'a' is broken",
        "Warning node 'b' is down",
    ];
    assert_eq!(told(&s), expected);
    assert!(present(&s).iter().all(|p| !p.advice.is_empty()));
    assert!(present(&s)[0].advice.contains("wolfpack group start web"));
}

#[test]
fn a_full_disk_of_the_witness_machine_is_a_warning() {
    let mut s = status();
    s.quorum.witness_full = true;
    let said = "Warning the disk of the witness machine is full: the next failover may fail";
    assert_eq!(told(&s), [said]);
}

#[test]
fn a_group_that_waits_for_proof_offers_the_answer_unless_the_work_is_known() {
    for (kind, is_offered) in [("generic-script", true), ("ocf:heartbeat:VirtualDomain", false)] {
        let mut s = status();
        s.resources[0].kind = kind.into();
        s.groups[0].unproven = Some(s.resources[0].name.clone());
        let [problem] = &present(&s)[..] else { panic!("{:?}", told(&s)) };
        assert_eq!(problem.advice.contains("runs_outside=false"), is_offered, "{problem:?}");
    }
}

#[test]
fn a_join_that_lasts_says_what_it_waits_for() {
    let mut s = status();
    let waiting_for = "a copy of the database".into();
    s.joining = vec![JoiningNode { node: "b".into(), since_ms: 900, waiting_for }];
    s.nodes[1].state = NodeState::Joining;
    assert_eq!(told(&s), ["Warning node 'b' is joining, and cannot take over yet"]);
    s.joining[0].since_ms = 12_000;
    let said = told(&s).concat();
    assert!(said.starts_with("Warning node 'b' has been joining for 12"), "{said}");
    assert!(said.ends_with("it waits for a copy of the database"), "{said}");
}

#[test]
fn without_quorum_that_is_what_matters() {
    let mut s = status();
    s.state = ServiceState::Waiting;
    s.quorum = quorum(false);
    s.waiting_for = Some("the witness or node 'b'".into());
    s.groups[0].state = GroupState::Offline;
    let said = "Error no quorum: node 'a' runs nothing; it is waiting for the witness or node 'b'";
    assert_eq!(told(&s), [said]);
    s.state = ServiceState::Empty;
    s.waiting_for = None;
    assert_eq!(told(&s), ["Error node 'a' does not belong to a cluster yet"]);
    assert!(present(&s)[0].advice.contains("wolfpack cluster create"));
}

#[test]
fn a_group_that_should_run_names_the_resource_that_does_not() {
    let mut s = status();
    s.groups[0].state = GroupState::PartialOnline;
    s.resources[0] = resource(ResourceState::Failed, "exit code 1");
    let said = "Error group 'web' on a should be online, but is partial-online: resource 'ip' failed on \
         a: exit code 1";
    assert_eq!(told(&s), [said]);
    s.groups[0].owner = None;
    s.groups[0].because = "no node has been available to own it yet".into();
    assert_eq!(
        told(&s),
        ["Error group 'web' has no node to run on: no node has been available to own it yet"]
    );
    s.groups[0].wanted = Wanted::Offline;
    assert!(told(&s).is_empty(), "{:?}", told(&s));
    s.groups = vec![group(GroupState::Pending)];
    assert_eq!(told(&s), ["Error resource 'ip' failed on a: exit code 1", PENDING]);
}

#[test]
fn a_failure_is_told_with_its_own_reason_and_what_follows() {
    let mut s = status();
    s.groups[0].state = GroupState::Failed;
    s.resources[0] = resource(ResourceState::Failed, "killed by SIGSEGV");
    s.resources[0].restarts_in_ms = Some(27_400);
    let said = "Error group 'web' has failed: resource 'ip' failed on a: killed by SIGSEGV; it restarts \
         in 27 s";
    assert_eq!(told(&s), [said], "not why the group is on its node");
    assert!(!present(&s)[0].advice.contains("mend"), "nothing is to be done");
    s.resources[0] = resource(ResourceState::Failed, "it cannot be ended: no space");
    s.resources[0].not_ended = true;
    assert!(present(&s)[0].advice.contains("systemctl stop wolfpackd"));
}

#[test]
fn what_is_pending_for_long_is_said() {
    let mut s = status();
    s.groups[0].state = GroupState::Pending;
    s.resources[0] = resource(ResourceState::OnlinePending, "");
    s.resources[0].since_ms = Some(59_000);
    assert_eq!(told(&s), [PENDING]);
    s.resources[0].since_ms = Some(150_000);
    let said =
        "Warning group 'web' on a is pending: resource 'ip' has taken 2 min to come online so far";
    assert_eq!(told(&s), [said]);
}

#[test]
fn an_update_that_waits_and_a_watchdog_that_does_not_work() {
    let mut s = status();
    let stuck = |waiting_for| StuckNode { node: "b".into(), waiting_for, since_ms: 3400, seq: 41 };
    s.stuck = vec![stuck(WaitingFor::Log), stuck(WaitingFor::Apply), stuck(WaitingFor::Witness)];
    let (device, why) = ("/dev/watchdog0".into(), "busy".into());
    s.watchdog = Some(WatchdogState::Failed { device, why });
    let expected = [
        "Warning update 41 has been waiting for node 'b' to write it for 3 s",
        "Warning update 41 has been waiting for node 'b' to apply it for 3 s",
        "Warning update 41 has been waiting for the witness b for 3 s",
        "Warning the watchdog timer /dev/watchdog0 of node 'a' does not work: busy",
    ];
    assert_eq!(told(&s), expected);
}

#[test]
fn a_start_that_follows_a_failed_one_is_a_warning_at_once() {
    let mut s = status();
    s.groups[0].state = GroupState::Pending;
    s.resources[0] = resource(ResourceState::OnlinePending, "");
    s.resources[0].since_ms = Some(2_000);
    assert_eq!(told(&s), [PENDING]);
    s.resources[0].why = "the start before this one failed: too slow".into();
    let said = told(&s).concat();
    assert!(said.starts_with("Warning") && said.ends_with("failed: too slow)"), "{said}");
}

#[test]
fn a_silent_member_is_one_problem_and_not_one_for_each_network() {
    let mut s = status();
    s.nodes[1] = NodeStatus { state: NodeState::Up, ..node(2, "b", NodeState::Down) };
    assert_eq!(told(&s), ["Warning node 'b' does not answer: its groups may not be served"]);
}

#[test]
fn an_id_stays_while_times_and_details_change() {
    let ids = |ms, state| {
        let mut s = status();
        s.groups[0].state = state;
        s.nodes[1].avoided_ms = Some(ms);
        s.joining =
            vec![JoiningNode { node: "c".into(), since_ms: ms, waiting_for: ms.to_string() }];
        s.stuck = vec![StuckNode {
            node: "b".into(),
            waiting_for: WaitingFor::Log,
            since_ms: ms,
            seq: ms,
        }];
        present(&s).into_iter().map(|p| p.id).collect::<Vec<_>>()
    };
    assert_eq!(ids(20_000, GroupState::Pending).len(), 4);
    assert_eq!(ids(20_000, GroupState::Pending), ids(900_000, GroupState::Failed));
}

#[test]
fn the_remedy_of_a_witness_machine_is_the_advice() {
    let (mut s, remedy) = (status(), "it was restarted: run 'wolfpack-witness trust x --yes'");
    s.quorum.has_quorum = false;
    s.waiting_for = Some(format!("the witness; the last attempt failed: {remedy}"));
    let problem = present(&s).remove(0);
    assert!(problem.what.ends_with("the witness") && problem.advice == remedy, "{problem:?}");
}

#[test]
fn no_instance_hides_the_concerns_of_another() {
    let concern = |what: &&str| Concern { kind: ConcernKind::Other, what: (*what).into() };
    let instance = |node: &str, concerns: &[&str]| InstanceStatus {
        node: node.into(),
        addresses: Vec::new(),
        state: GroupState::Online,
        expected: true,
        why: String::new(),
        concerns: [("ip".into(), concerns.iter().map(concern).collect())].into(),
        replica: None,
        promotion_cost: None,
        set_aside: Vec::new(),
    };
    let mut s = status();
    s.groups[0].instances = vec![instance("a", &["slow"]), instance("b", &["slow", "full"])];
    for state in [ResourceState::Online, ResourceState::OnlinePending] {
        s.resources[0] = ResourceStatus { concerns: vec![concern(&"slow")], ..resource(state, "") };
        assert_eq!(
            told(&s),
            ["Warning resource 'ip' on a, b: slow", "Warning resource 'ip' on b: full"]
        );
    }
}

#[test]
fn a_standby_that_waits_for_the_good_copy_sends_the_reader_there() {
    let instance = |node: &str, state, role, good: bool| InstanceStatus {
        node: node.into(),
        addresses: Vec::new(),
        state,
        expected: state == GroupState::Online,
        why: String::new(),
        concerns: [("ip".into(), ConcernKind::Other.of((!good).then(|| AWAITS_PRIMARY.into())))]
            .into(),
        replica: Some(ReplicaStatus { role, good, lag_bytes: 0, may_lose: false }),
        promotion_cost: None,
        set_aside: Vec::new(),
    };
    let mut s = status();
    s.groups[0].instances = vec![
        instance("a", GroupState::Online, Role::Standby, false),
        instance("b", GroupState::Offline, Role::Standby, true),
    ];
    let all = present(&s);
    assert_eq!(all.len(), 2, "{all:?}");
    assert!(all.iter().all(|p| p.advice.contains("start or repair node b")), "{all:?}");
    assert!(all.iter().any(|p| p.advice.contains("group choose web")), "{all:?}");

    let mut other = s.clone();
    other.groups[0].instances[0].concerns =
        [("ip".into(), ConcernKind::Other.of(Some("it cannot save".into())))].into();
    assert!(present(&other).iter().any(|p| p.advice == "correct it on a"));

    s.groups[0].instances[1].state = GroupState::Online;
    assert!(present(&s).iter().all(|p| !p.advice.contains("repair")));
}
