//! Tests of the status with and without quorum, and of the explanation of the quorum arithmetic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_admin::api::{NodeState, Protection, ServiceState};
use wolfpack_core::Lengths;
use wolfpack_database::Database;
use wolfpack_database::fixtures::{apply, assign, ballot, failure, instance, node, rid, web};
use wolfpack_types::event::Cause;
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::membership::QuorumType;
use wolfpack_types::objects::{GroupState, ResourceState};
use wolfpack_types::register::Exclusion;
use wolfpack_types::update::Update;
use wolfpack_types::{
    ClusterId, Guid, Incarnation, Instant, Member, NetworkId, NodeId, Rules, Seq, StoreId, Times,
    View, VoteTable,
};

use super::{Facts, cluster, groups, nodes, quorum, resources};

const NOW: Instant = Instant(10_000_000_000);

/// Facts that own their parts.
struct Scene {
    view: Option<View>,
    names: BTreeMap<NodeId, String>,
    heard: BTreeMap<NodeId, Incarnation>,
    reach: BTreeMap<NodeId, Reach>,
    paths: BTreeMap<(NodeId, NetworkId), bool>,
    waits: BTreeMap<NodeId, Instant>,
    votes: VoteTable,
    networks: Vec<String>,
    marks: BTreeMap<NodeId, wolfpack_types::objects::Node>,
    since: wolfpack_core::Since,
    without_witness: BTreeSet<NodeId>,
    new_at_witness: BTreeSet<NodeId>,
    lengths: Lengths,
    rules: Rules,
}

impl Scene {
    /// `members` of `nodes` nodes with one vote each, and the witness' votes.
    fn new(nodes: u8, members: &[u8], witness: u8, witness_in: bool) -> Self {
        let votes = VoteTable { nodes: (1..=nodes).map(|n| (node(n), 1)).collect(), witness };
        let member = |&n: &u8| (node(n), Member { inc: Incarnation(1), store: StoreId::default() });
        let view = View {
            ballot: ballot(4),
            members: members.iter().map(member).collect(),
            former: BTreeSet::new(),
            witness_in,
            votes: votes.clone(),
            prev_votes: None,
            base_seq: Seq(0),
            witness: None,
            forces: Vec::new(),
        };
        Self {
            view: (!members.is_empty()).then_some(view),
            names: (1..=nodes).map(|n| (node(n), format!("n{n}"))).collect(),
            heard: BTreeMap::new(),
            reach: BTreeMap::new(),
            paths: BTreeMap::new(),
            waits: BTreeMap::new(),
            votes,
            networks: vec!["private".into(), "public".into()],
            marks: BTreeMap::new(),
            since: wolfpack_core::Since::default(),
            without_witness: BTreeSet::new(),
            new_at_witness: BTreeSet::new(),
            lengths: Lengths::default(),
            rules: Rules::ALL,
        }
    }

    fn facts(&self) -> Facts<'_> {
        Facts {
            pair: None,
            brief: false,
            mismatches: const { &BTreeMap::new() },
            lengths: &self.lengths,
            times: &Times::STANDARD,
            rules: &self.rules,
            me: instance(1, 1),
            now: NOW,
            wall_ms: 0,
            cluster: ClusterId(Guid(7)),
            state: ServiceState::Member,
            waiting_for: None,
            names: &self.names,
            networks: &self.networks,
            view: self.view.as_ref(),
            stage: None,
            lease_end: NOW + Duration::from_millis(1_500),
            commit_seq: Seq(9),
            protocol: 6,
            heard: &self.heard,
            reach: &self.reach,
            paths: &self.paths,
            waits: &self.waits,
            votes: &self.votes,
            quorum: QuorumType::NodeAndDisk,
            witness: (self.votes.witness > 0).then_some("iscsi://target/1"),
            witness_sealed: false,
            exclusion: Exclusion::Reserve,
            witness_ok: self.votes.witness > 0,
            witness_slow: false,
            without_witness: &self.without_witness,
            new_at_witness: &self.new_at_witness,
            dynamic: false,
            since: &self.since,
            marks: &self.marks,
        }
    }

    fn words(&self) -> String {
        quorum(&self.facts()).explanation
    }
}

/// `web` online on instance 1 of `owner`.
fn running(owner: u8) -> Database {
    let mut db = web(2);
    assign(&mut db, 1, instance(owner, 1), Cause::Administrator);
    for id in [1, 2, 3] {
        db.apply_volatile(&Update::ResourceState {
            resource: rid(id),
            by: instance(owner, 1),
            state: ResourceState::Online,
            why: String::new(),
            condition: Default::default(),
        });
    }
    db
}

#[test]
fn a_node_that_was_lost_too_often_is_shown_as_avoided_until_that_ends() {
    let mut s = Scene::new(2, &[1, 2], 1, false);
    let mut flaky = wolfpack_types::objects::Node::new(node(2), "n2".into());
    (1..=3).for_each(|i| flaky.losses.note(Incarnation(i), i * 1000));
    s.marks.insert(node(2), flaky);
    let at = |wall_ms| nodes(&Facts { wall_ms, ..s.facts() })[1].avoided_ms;
    assert_eq!((at(3000), at(7_202_000), at(7_203_000)), (Some(7_200_000), Some(1000), None));
}

#[test]
fn the_witness_counts_only_for_nodes_that_it_serves_already() {
    let mut s = Scene::new(2, &[1, 2], 1, false);
    let with = |s: &Scene| quorum(&Facts { witness: Some("box"), witness_ok: true, ..s.facts() });
    assert_eq!((with(&s).have, with(&s).critical), (3, vec![]));
    s.new_at_witness.insert(node(2));
    assert_eq!((with(&s).have, with(&s).critical), (3, vec!["n1".to_owned()]));
    assert!(with(&s).explanation.contains("does not count for 'n2' yet"));
    s.new_at_witness.insert(node(1));
    assert_eq!((with(&s).have, with(&s).critical.len()), (2, 2));
}

#[test]
fn two_nodes_and_a_disk() {
    let both = Scene::new(2, &[1, 2], 1, false);
    assert_eq!(
        both.words(),
        "There are 3 votes: 2 nodes and the witness disk. More than half is 2. Present are 'n1', \
         'n2' and the witness disk, with 3. Any one node may fail; the witness disk may fail \
         instead, but not in addition."
    );
    let one = Scene::new(2, &[1], 1, true);
    assert_eq!(
        one.words(),
        "There are 3 votes: 2 nodes and the witness disk. More than half is 2. Present are \
         'n1' and the witness disk, with 2. With the loss of 'n1' the quorum is lost; with the \
         loss of the witness disk the quorum is lost."
    );
    let status = quorum(&one.facts());
    assert_eq!((status.have, status.total, status.has_quorum), (2, 3, true));
    assert_eq!(status.critical, ["n1", "(witness)"]);
    assert!(quorum(&both.facts()).critical.is_empty());
    assert_eq!(status.votes, BTreeMap::from([("n1".into(), 1), ("n2".into(), 1)]));
    assert_eq!(status.exclusion.as_deref(), Some("reserve"));
}

#[test]
fn three_nodes_by_majority() {
    let all = Scene::new(3, &[1, 2, 3], 0, false);
    assert_eq!(
        all.words(),
        "There are 3 votes: 3 nodes. More than half is 2. Present are 'n1', 'n2', 'n3', with 3. \
         Any one node may fail."
    );
    let two = Scene::new(3, &[1, 2], 0, false);
    assert!(two.words().ends_with("With the loss of 'n1' or 'n2' the quorum is lost."));
    assert_eq!(quorum(&two.facts()).exclusion, None);
}

#[test]
fn the_disk_alone() {
    let mut s = Scene::new(2, &[1, 2], 1, true);
    for table in [&mut s.votes, &mut s.view.as_mut().unwrap().votes] {
        table.nodes.values_mut().for_each(|v| *v = 0);
    }
    assert_eq!(
        s.words(),
        "There is 1 vote: none of the nodes and the witness disk. More than half is 1. Present are \
         'n1', 'n2' and the witness disk, with 1. Any one node may fail; with the loss of the \
         witness disk the quorum is lost."
    );
}

#[test]
fn out_of_quorum_it_says_what_it_waits_for_and_what_it_cannot_know() {
    let s = Scene::new(2, &[], 1, false);
    let facts = Facts { waiting_for: Some("node 'n2'"), lease_end: Instant::ZERO, ..s.facts() };
    let status = quorum(&facts);
    assert!(!status.has_quorum);
    assert!(
        status
            .explanation
            .ends_with("This node has no quorum and runs nothing; it is waiting for node 'n2'.")
    );
    let db = running(1);
    let group = &groups(&facts, &db, None).unwrap()[0];
    assert_eq!(group.state, GroupState::Offline);
    assert!(group.because.contains("this node has no quorum and knows nothing newer"));
    let resource = &resources(&facts, &db, Some("ip")).unwrap()[0];
    assert_eq!(resource.state, ResourceState::Offline);
    assert_eq!(resource.why, "unknown: this node is not a member of the cluster at present");
    let all = cluster(&facts, &db);
    assert_eq!((all.lease_ms, all.view, all.name.as_deref()), (None, None, Some("pack")));
}

#[test]
fn a_running_group() {
    let s = Scene::new(2, &[1, 2], 1, false);
    let db = running(2);
    let all = cluster(&s.facts(), &db);
    let group = &all.groups[0];
    assert_eq!((group.state, group.owner.as_deref()), (GroupState::Online, Some("n2")));
    assert_eq!(group.because, "an administrator moved it");
    assert_eq!(group.protection, Protection::Reserved);
    assert_eq!(all.lease_ms, Some(1_500));
    assert_eq!(all.view.as_ref().unwrap().leader, "n1");
    let names: Vec<_> = all.resources.iter().map(|r| r.name.as_str()).collect();
    assert_eq!(names, ["app", "disk", "ip"]);
    assert_eq!(all.resources[0].depends_on, ["disk", "ip"]);
    assert_eq!(all.resources[0].node.as_deref(), Some("n2"));
    assert!(groups(&s.facts(), &db, Some("mail")).is_err());
    assert!(resources(&s.facts(), &db, Some("mail")).is_err());
}

#[test]
fn a_group_whose_owner_is_lost_is_not_shown_as_running() {
    let mut s = Scene::new(2, &[1], 1, true);
    s.waits.insert(node(2), NOW + Duration::from_millis(700));
    let mut db = running(2);
    let group = &groups(&s.facts(), &db, Some("web")).unwrap()[0];
    assert_eq!(group.state, GroupState::Offline);
    assert_eq!(
        group.because,
        "node 'n2' is lost; the group waits 700 ms more, for its lease or its return"
    );
    let resource = &resources(&s.facts(), &db, Some("ip")).unwrap()[0];
    assert_eq!(
        (resource.state, resource.why.as_str()),
        (ResourceState::Offline, "its owner 'n2' is lost")
    );
    let may_still_run =
        |db: &Database| resources(&s.facts(), db, Some("ip")).unwrap()[0].may_still_run;
    let mut stopped = web(2);
    assign(&mut stopped, 1, instance(2, 1), Cause::Administrator);
    assert_eq!([&db, &stopped, &running(1)].map(may_still_run), [true, false, false]);
    let failed = failure(&db, 1, "broke");
    apply(&mut db, failed);
    let group = &groups(&s.facts(), &db, Some("web")).unwrap()[0];
    assert_eq!((group.state, group.failed.as_deref()), (GroupState::Failed, Some("broke")));
    assert!(group.because.starts_with("node 'n2' is lost"), "{}", group.because);
}

#[test]
fn nodes_up_down_and_joining() {
    let mut s = Scene::new(4, &[1, 2], 1, false);
    s.heard = [(2, 1), (3, 6), (4, 2)].map(|(n, i)| (node(n), Incarnation(i))).into();
    s.reach =
        [(2, Reach::Up), (3, Reach::Up), (4, Reach::Unreachable)].map(|(n, r)| (node(n), r)).into();
    s.paths = [((2, 0), true), ((2, 1), false), ((3, 5), true)]
        .map(|((n, net), up)| ((node(n), NetworkId(net)), up))
        .into();
    let list = nodes(&s.facts());
    let states: Vec<_> = list.iter().map(|n| n.state).collect();
    assert_eq!(states, [NodeState::Up, NodeState::Up, NodeState::Joining, NodeState::Down]);
    let paths: Vec<_> = list[1].paths.iter().map(|p| (p.network.as_str(), p.up)).collect();
    assert_eq!(paths, [("private", true), ("public", false)]);
    assert_eq!(list[2].paths[0].network, "network 5");
    assert_eq!(list[0].reach, None);
    // A member that comes back in a newer instance has yet to join.
    s.heard.insert(node(2), Incarnation(2));
    assert_eq!(nodes(&s.facts())[1].state, NodeState::Joining);
}

#[test]
fn the_explanation_names_each_loss_and_each_pair() {
    let s = Scene::new(2, &[1, 2], 1, false);
    let text = super::explain(&s.facts()).join("\n");
    assert!(text.contains("'n1' 1, 'n2' 1, the witness 1, 3 in all. More than half is needed: 2."));
    assert!(text.contains("Without 'n1': the quorum holds."), "{text}");
    assert!(text.contains("Without the witness: the quorum holds."), "{text}");
    assert!(text.contains("No two of them may fail together."), "{text}");
    let s = Scene::new(5, &[1, 2, 3, 4, 5], 0, false);
    let text = super::explain(&s.facts()).join("\n");
    assert!(text.contains("may also fail together."), "{text}");
    let s = Scene::new(5, &[1, 2, 3], 0, false);
    let text = super::explain(&s.facts()).join("\n");
    assert!(text.contains("Without 'n3': the quorum is lost."), "{text}");
}

#[test]
fn a_witness_that_is_not_sealed_is_said_with_the_way_to_seal_it() {
    let s = Scene::new(2, &[1, 2], 1, false);
    let last = |sealed| {
        let facts = Facts { witness_sealed: sealed, ..s.facts() };
        assert_eq!(quorum(&facts).witness_sealed, Some(sealed));
        super::explain(&facts).pop().unwrap()
    };
    assert!(last(true).starts_with("The witness is sealed"));
    assert!(last(false).contains("quorum set --witness"));
    let s = Scene::new(3, &[1, 2, 3], 0, false);
    assert_eq!(quorum(&s.facts()).witness_sealed, None);
    assert!(!super::explain(&s.facts()).join("\n").contains("sealed"));
}

#[test]
fn a_member_without_the_witness_cannot_go_on_alone() {
    let mut s = Scene::new(2, &[1, 2], 1, false);
    s.without_witness.insert(node(2));
    let said = "Node 'n2' does not reach the witness: if 'n1' fails, everything stops.";
    let text = super::explain(&s.facts()).join("\n");
    assert!(text.contains(said), "{text}");
    assert!(text.contains("Without 'n1': the quorum is lost."), "{text}");
    assert!(text.contains("Without 'n2': the quorum holds."), "{text}");
    assert!(s.words().ends_with(said), "{}", s.words());
    let status = quorum(&s.facts());
    assert_eq!((status.critical, status.without_witness), (vec!["n1".into()], vec!["n2".into()]));
    let lost = wolfpack_admin::forecast::Supposition::NodeFails { node: "n1".into() };
    let forecast = super::forecast(&s.facts(), &running(1), &lost).unwrap();
    assert!(!forecast.quorum_holds && forecast.unready == [said]);
    // Three nodes need it for the second loss alone.
    let mut s = Scene::new(3, &[1, 2, 3], 0, false);
    s.votes.witness = 1;
    s.view.as_mut().unwrap().votes = s.votes.clone();
    s.without_witness.insert(node(3));
    assert!(s.words().ends_with("Node 'n3' does not reach the witness."), "{}", s.words());
}

#[test]
fn a_member_without_the_disk_of_a_group_is_named() {
    use wolfpack_types::facts::MISSING_DISKS;

    let mut db = running(1);
    let scene = Scene::new(2, &[1, 2], 1, false);
    assert!(cluster(&scene.facts(), &db).unready.is_empty());
    db.resources_mut().get_mut(&rid(1)).unwrap().properties.insert("disk".into(), "data".into());
    apply(&mut db, MISSING_DISKS.update(node(2), vec!["data".into(), "other".into()]));
    let said = ["node 'n2' does not have disk 'data': group 'web' cannot run there"];
    assert_eq!(cluster(&scene.facts(), &db).unready, said);
    let lost = wolfpack_admin::forecast::Supposition::NodeFails { node: "n1".into() };
    let forecast = super::forecast(&scene.facts(), &db, &lost).unwrap();
    assert!(forecast.quorum_holds && forecast.unready == said, "{forecast:?}");
    // It is not meant to go there.
    db.resources_mut().get_mut(&rid(2)).unwrap().placing.possible_owners = [node(1)].into();
    assert!(cluster(&scene.facts(), &db).unready.is_empty());
}

#[test]
fn a_view_without_a_lease_is_no_quorum() {
    let mut s = Scene::new(2, &[1, 2], 1, false);
    s.without_witness.insert(node(1));
    let facts = Facts { lease_end: NOW, waiting_for: Some("the witness"), ..s.facts() };
    let text = super::explain(&facts).join("\n");
    assert!(
        text.contains("it is waiting for the witness") && !text.contains("Without 'n2'"),
        "{text}"
    );
    assert!(text.contains("cannot use the witness, whose return is enough"), "{text}");
    assert!(quorum(&facts).explanation.ends_with("it is waiting for the witness."));
}

#[test]
fn out_of_quorum_the_explanation_says_whose_return_is_enough() {
    let mut s = Scene::new(3, &[], 0, false);
    let text = super::explain(&s.facts()).join("\n");
    assert!(text.contains("The return of one of these is enough: 'n2', 'n3'."), "{text}");
    assert!(text.contains("quorum force --dead n2 n3"), "{text}");
    s = Scene::new(5, &[], 0, false);
    let text = super::explain(&s.facts()).join("\n");
    assert!(text.contains("Several of these must come back"), "{text}");
}

#[test]
fn paused_and_evicted_nodes_are_called_so() {
    use wolfpack_types::objects::Node;
    let mut s = Scene::new(3, &[1, 2], 0, false);
    s.marks.insert(node(2), Node { paused: true, ..Node::new(node(2), "n2".into()) });
    s.marks.insert(node(3), Node { evicted: true, ..Node::new(node(3), "n3".into()) });
    let states: Vec<NodeState> = nodes(&s.facts()).iter().map(|n| n.state).collect();
    assert_eq!(states, [NodeState::Up, NodeState::Paused, NodeState::Evicted]);
}

#[test]
fn a_supposed_loss_moves_the_groups_as_a_real_one_would_and_changes_nothing() {
    use wolfpack_admin::forecast::Supposition;
    let scene = Scene::new(2, &[1, 2], 1, false);
    let db = running(1);
    let before = db.clone();
    let lost = |node: &str| {
        super::forecast(&scene.facts(), &db, &Supposition::NodeFails { node: node.into() })
    };
    let one = lost("n1").unwrap();
    assert!(one.quorum_holds && one.stranded.is_empty());
    let [moved] = one.moves.as_slice() else { panic!("{one:?}") };
    assert_eq!(
        (moved.from.as_deref(), moved.to.as_str(), moved.group.as_str()),
        (Some("n1"), "n2", "web")
    );
    assert!(moved.decision.rejected.contains_key("n1"), "{moved:?}");
    assert!(lost("n2").unwrap().moves.is_empty());
    assert!(lost("n7").is_err());
    let alone = Scene::new(2, &[1], 1, true);
    let what = Supposition::NodeFails { node: "n1".into() };
    let last = super::forecast(&alone.facts(), &db, &what).unwrap();
    assert!(!last.quorum_holds && last.stranded.contains_key("web"), "{last:?}");
    assert_eq!(db, before);
}

#[test]
fn a_group_that_only_its_lost_owner_can_run_waits_for_that_node() {
    let mut db = web(3);
    assign(&mut db, 1, instance(3, 1), Cause::Created);
    let scene = Scene::new(3, &[1, 2], 0, false);
    let because = |db: &Database| groups(&scene.facts(), db, None).unwrap().remove(0).because;
    assert!(because(&db).contains("the next owner is chosen"), "{}", because(&db));
    db.resources_mut().get_mut(&rid(3)).unwrap().placing.possible_owners = [node(3)].into();
    assert!(because(&db).starts_with("it waits for node 'n3': no other"), "{}", because(&db));
}

#[test]
fn the_next_attempt_counts_down_from_when_the_owner_told_it() {
    let mut db = web(2);
    assign(&mut db, 1, instance(2, 1), Cause::Created);
    let failed = failure(&db, 3, "broke");
    apply(&mut db, failed);
    let mut scene = Scene::new(2, &[1, 2], 0, false);
    // The resource failed long before its group was known to stay.
    for (ago, restart_ms) in [(9, None), (3, Some(20_000))] {
        let condition = wolfpack_types::condition::Condition { restart_ms, ..Default::default() };
        let (state, by) = (ResourceState::Failed, instance(2, 1));
        db.apply_volatile(&Update::ResourceState {
            resource: rid(3),
            by,
            state,
            why: "broke".into(),
            condition,
        });
        scene.since.note(NOW.before(Duration::from_secs(ago)), rid(3), db.resources().get(&rid(3)));
    }
    let status = cluster(&scene.facts(), &db);
    assert_eq!(status.groups[0].retries_in_ms, Some(17_000));
    let app = status.resources.iter().find(|r| r.name == "app").unwrap();
    assert_eq!((app.restarts_in_ms, app.since_ms), (Some(17_000), Some(9_000)));
}
