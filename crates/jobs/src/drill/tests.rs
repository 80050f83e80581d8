//! The plans of drills, and their refusals.

use wolfpack_admin::api::FullDirectory;
use wolfpack_admin::instances::{InstanceStatus, ReplicaStatus};
use wolfpack_admin::jobs::Order;
use wolfpack_admin::rehearsal::Rehearsal;
use wolfpack_types::objects::GroupState;

use super::*;
use crate::fixtures::{group, node, rehearsed};
use crate::job::tests::{job_of, play};

fn of_group() -> NewDrill {
    NewDrill { group: Some("web".into()), ..NewDrill::default() }
}

fn of_node() -> NewDrill {
    NewDrill { node_fails: Some("a".into()), ..NewDrill::default() }
}

fn planned(s: &ClusterStatus, order: &NewDrill, is_fenced: bool) -> Result<Job, String> {
    let mut job = job_of(Order::Drill(order.clone()));
    let steps = plan(s, &Story::default(), order, clock::now_us(), |_| is_fenced, &mut job)?;
    job.plan(steps);
    Ok(job)
}

/// Where the group is sent, if its move to `failing` fails.
fn route(s: &ClusterStatus, failing: &str) -> String {
    let mut job = planned(s, &of_group(), false).unwrap();
    let fails = |step: &Step| matches!(&step.action, Action::Drill(Stage::Move { to, .. }) if to == failing);
    let place = |step: Step| match step.action {
        Action::Drill(Stage::Move { to, .. }) => Some(to),
        Action::Drill(Stage::Return(homes)) => Some(homes["web"].to_uppercase()),
        _ => None,
    };
    play(&mut job, fails).into_iter().filter_map(place).collect()
}

#[test]
fn a_group_visits_each_node_and_returns_to_one_that_has_served() {
    let mut s = rehearsed();
    s.nodes.push(node(3, "c", NodeState::Up));
    s.rehearsals.push(Rehearsal { node: "c".into(), ..s.rehearsals[1].clone() });
    assert_eq!(["", "b", "c", "a"].map(|failing| route(&s, failing)), ["bca", "bA", "bcA", "bcaC"]);
}

fn with_database(s: &mut ClusterStatus, may_lose: bool) {
    let instance = |node: &str, role| InstanceStatus {
        node: node.into(),
        addresses: Vec::new(),
        state: GroupState::Online,
        expected: true,
        why: String::new(),
        concerns: BTreeMap::new(),
        replica: Some(ReplicaStatus { role, good: true, lag_bytes: 0, may_lose }),
        promotion_cost: None,
        set_aside: Vec::new(),
    };
    let instances = vec![instance("a", Role::Primary), instance("b", Role::Standby)];
    s.groups.push(GroupStatus {
        name: "db".into(),
        owner: None,
        instances,
        ..group(GroupState::Online)
    });
}

fn with_disk(s: &mut ClusterStatus) {
    s.resources[0].kind = "physical-disk".into();
    s.resources[0].properties = [("disk".into(), "data".into())].into();
}

#[test]
fn a_node_is_not_silenced_where_a_write_or_the_quorum_could_be_lost() {
    let outcome = |order: NewDrill, change: fn(&mut ClusterStatus)| {
        let mut s = rehearsed();
        change(&mut s);
        planned(&s, &order, false).err().unwrap_or_default()
    };
    assert_eq!(outcome(of_node(), |s| with_database(s, false)), "");
    assert_eq!(outcome(of_group(), |s| with_database(s, true)), "");
    assert_eq!(outcome(NewDrill { crash_safe: true, ..of_node() }, with_disk), "");
    let full = |s: &mut ClusterStatus| {
        s.full_directories =
            vec![FullDirectory { node: "b".into(), path: "/run".into(), is_vital: true }];
    };
    for (refusal, words) in [
        (outcome(of_node(), |s| with_database(s, true)), "could be lost"),
        (outcome(of_node(), with_disk), "--crash-safe"),
        (outcome(of_node(), |s| s.quorum.critical = vec!["a".into()]), "end the quorum"),
        (outcome(of_node(), |s| s.quorum.witness = Some("/dev/sdb".into())), "quorum move"),
        (outcome(of_node(), |s| s.nodes.push(node(3, "c", NodeState::Down))), "not whole"),
        (outcome(of_node(), full), "is 'would fail'"),
        (outcome(of_group(), full), "is 'would fail'"),
        (outcome(of_group(), |s| s.nearly_full = vec!["b".into()]), "is 'doubtful'"),
        (outcome(NewDrill { limit_s: Some(10), ..of_node() }, |_| ()), "from 24 to"),
        (planned(&rehearsed(), &of_node(), true).unwrap_err(), "fencing agent"),
    ] {
        assert!(refusal.contains(words), "{words}: {refusal}");
    }
}

#[test]
fn a_check_is_asked_at_the_groups_address() {
    let at = |url, place: &str| client::at_place(url, place.parse().unwrap());
    assert_eq!(
        at("http://u:p@localhost/up?x=1", "10.0.0.5:80").unwrap(),
        "http://u:p@10.0.0.5:80/up?x=1"
    );
    assert_eq!(at("https://[::1]:8443", "[fd00::5]:8443").unwrap(), "https://[fd00::5]:8443");
    assert_eq!(at("https://[::1]/", "10.0.0.5:80"), None);
    assert_eq!(at("tcp:80", "10.0.0.5:80"), None);
}
