//! Test fixtures: a small cluster and a power cut in it, for this crate and for those that display
//! its results.

use std::collections::BTreeMap;

use wolfpack_admin::api::{
    ClusterStatus, GroupStatus, NodeState, NodeStatus, PathStatus, Protection, QuorumStatus,
    ResourceStatus, ServiceState, ViewStatus,
};
use wolfpack_admin::copies::MirrorStatus;
use wolfpack_admin::mirror::{
    CopyState, Good, Mirror, MirrorRecord, Origin, Plan, Replica, Report, Volume,
};
use wolfpack_types::event::{About, Event, EventId, EventKind, Severity, StampedEvent};
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::membership::{QuorumType, Stage};
use wolfpack_types::objects::{GroupState, ResourceState, Wanted};
use wolfpack_types::{GroupId, Incarnation, NodeId, NodeInc};

pub(crate) fn node(id: u8, name: &str, state: NodeState) -> NodeStatus {
    NodeStatus {
        id,
        name: name.into(),
        state,
        unknown: None,
        reach: Some(if state == NodeState::Up { Reach::Up } else { Reach::Unreachable }),
        incarnation: Some(3),
        machine: None,
        avoided_ms: None,
        mismatch: None,
        policy: BTreeMap::new(),
        paths: vec![
            PathStatus { network: "private".into(), up: state == NodeState::Up },
            PathStatus { network: "public".into(), up: state == NodeState::Up },
        ],
    }
}

pub(crate) fn group(state: GroupState) -> GroupStatus {
    GroupStatus {
        name: "web".into(),
        id: "0".repeat(32),
        state,
        unknown: None,
        wanted: Wanted::Online,
        owner: Some("a".into()),
        moving_to: None,
        preferred: vec!["a".into(), "b".into()],
        because: "it was created there".into(),
        policy: BTreeMap::new(),
        unproven: None,
        failed: None,
        retries_in_ms: None,
        instances: Vec::new(),
        needs: Vec::new(),
        guest: None,
        awaits: None,
        failover: None,
        protection: Protection::Reserved,
        decision: Default::default(),
        failovers_wall_ms: Vec::new(),
        as_wanted: false,
    }
}

pub(crate) fn resource(state: ResourceState, why: &str) -> ResourceStatus {
    ResourceStatus {
        name: "ip".into(),
        id: "1".repeat(32),
        group: "web".into(),
        kind: "ip-address".into(),
        state,
        unknown: None,
        node: Some("a".into()),
        why: why.into(),
        depends_on: vec!["disk".into()],
        policy: BTreeMap::new(),
        since_ms: None,
        restarts_in_ms: None,
        not_ended: false,
        may_still_run: false,
        concerns: Vec::new(),
        failures: None,
        reported_load: None,
        servers: Vec::new(),
        properties: BTreeMap::from([("address".into(), "10.0.0.5/24".into())]),
    }
}

pub(crate) fn quorum(has_quorum: bool) -> QuorumStatus {
    QuorumStatus {
        kind: Some(QuorumType::NodeAndDisk),
        witness: Some("iscsi://san/1".into()),
        exclusion: Some("reserve".into()),
        votes: BTreeMap::from([("a".into(), 1), ("b".into(), 1)]),
        witness_votes: 1,
        have: if has_quorum { 3 } else { 1 },
        total: 3,
        has_quorum,
        witness_fails: false,
        witness_slow: false,
        witness_full: false,
        witness_on: None,
        pair: None,
        without_witness: Vec::new(),
        witness_sealed: None,
        critical: Vec::new(),
        explanation: "any one of three may fail".into(),
    }
}

/// Disk 'data' on nodes 1 and 2, whose record is of 2026-11-20 18:23:20Z.
pub(crate) fn mirror(good: Good, states: [CopyState; 2]) -> Mirror {
    let bytes = 100 << 30;
    let copies = [1, 2].map(|n: u8| Replica {
        node: NodeId::new(n).unwrap(),
        volume: Volume::Lvm { group: "vg0".into(), pool: None },
        address: ([10, 0, 0, n], 7400).into(),
        id: n.into(),
        origin: Origin::New,
    });
    let report = |id, state| Some(Report { id, state, bytes, whole: true, ..Report::default() });
    let secret = "5e".repeat(16);
    Mirror {
        name: "data".into(),
        plan: Plan {
            minor: 400,
            bytes,
            rate_bytes: 100 << 20,
            secret: secret.into(),
            copies,
            comparisons: 0,
            wait_s: None,
            fill_bytes: None,
        },
        standing: MirrorRecord::new(3, good, 1_795_199_000),
        blank: None,
        reports: [report(1, states[0]), report(2, states[1])],
    }
}

/// As group 'web' has it, while the nodes of these numbers are up.
pub(crate) fn shown(mirror: &Mirror, up: &[u8]) -> MirrorStatus {
    let name = |n: NodeId| char::from(b'a' + n.get() - 1).to_string();
    let status = MirrorStatus::of(mirror, name, |n| up.contains(&n.get()));
    MirrorStatus { resource: Some("disk".into()), group: Some("web".into()), ..status }
}

/// [`status`], in which node b could take the group, and both nodes have just rehearsed it.
pub(crate) fn rehearsed() -> ClusterStatus {
    use wolfpack_admin::rehearsal::{Rehearsal, Report};
    let now = std::time::UNIX_EPOCH.elapsed().unwrap();
    let report = Report { at_us: wolfpack_types::micros(now), ..Report::default() };
    let rehearsal = |node: &str| Rehearsal {
        group: "web".into(),
        node: node.into(),
        is_pending: false,
        report: Some(report.clone()),
        drills: Vec::new(),
    };
    let mut s = ClusterStatus { rehearsals: vec![rehearsal("a"), rehearsal("b")], ..status() };
    let because = "node 'a' has a short lease".into();
    s.groups[0].failover = Some(wolfpack_admin::forecast::FailoverTime { ms: 900, because });
    s
}

pub(crate) fn status() -> ClusterStatus {
    ClusterStatus {
        name: Some("demo".into()),
        cluster: "c".into(),
        node: "a".into(),
        incarnation: 3,
        state: ServiceState::Member,
        waiting_for: None,
        view: Some(ViewStatus {
            ballot: "12.1".into(),
            leader: "a".into(),
            members: vec!["a".into(), "b".into()],
            witness_in: false,
        }),
        stage: None,
        lease_ms: Some(1900),
        commit_seq: 7,
        protocol: 5,
        nodes: vec![node(1, "a", NodeState::Up), node(2, "b", NodeState::Up)],
        groups: vec![group(GroupState::Online)],
        resources: vec![resource(ResourceState::Online, "")],
        quorum: quorum(true),
        ..ClusterStatus::default()
    }
}

/// 2026-11-20 18:23:20Z
pub(crate) const START: u64 = 1_795_199_000_000_000;

pub(crate) fn node_id(n: u8) -> NodeId {
    NodeId::new(n).unwrap()
}

/// An event of node `b` (2) so many milliseconds after the start, caused by the one numbered
/// `cause` (0: none), about a group or node.
pub(crate) fn event(
    (number, cause): (u64, u64),
    ms: u64,
    kind: EventKind,
    text: &str,
) -> StampedEvent {
    let id = |number| EventId::new(node_id(2), number);
    let mut about = About::default();
    match &kind {
        EventKind::GroupOwner { name, .. } | EventKind::GroupState { name, .. } => {
            about.group = Some(name.clone());
            about.nodes = vec!["b".into()];
        }
        EventKind::NodeReach { .. } | EventKind::NodeState { .. } => {
            about.nodes = vec!["a".into()];
        }
        _ => {}
    }
    let event = Event { kind, severity: Severity::Info, text: text.into() };
    StampedEvent {
        cause: (cause > 0).then(|| id(cause)),
        wall_us: START + ms * 1000,
        about,
        ..StampedEvent::plain(id(number), "b", event)
    }
}

pub(crate) fn group_state(state: &str) -> EventKind {
    EventKind::GroupState { group: GroupId::default(), name: "web".into(), state: state.into() }
}

/// A power cut of node `a`, which owned group `web`.
pub(crate) fn power_cut() -> Vec<StampedEvent> {
    let ballot = || "3.2".to_owned();
    let lost = |reach, ms| EventKind::NodeReach { node: node_id(1), reach, silent_ms: Some(ms) };
    let view = EventKind::ViewInstalled { ballot: ballot(), members: vec![], witness_in: true };
    let owner = NodeInc::new(node_id(2), Incarnation(1));
    let owner = EventKind::GroupOwner {
        group: GroupId::default(),
        name: "web".into(),
        owner,
        failover: true,
        first: false,
        because: "a was lost".into(),
    };
    let down = EventKind::NodeState { node: node_id(1), state: NodeState::Down, was: None };
    let stage = EventKind::RegroupStage { stage: Stage::Activate, ballot: ballot() };
    vec![
        event((1, 0), 500, lost(Reach::Suspected, 500), "node a is suspected"),
        event((2, 1), 1000, lost(Reach::Unreachable, 1000), "node a is unreachable"),
        event((3, 2), 1000, stage, "regroup: activate, ballot 2.1"),
        event((4, 3), 1300, view, "view 3.2: members b, with the witness"),
        event((5, 4), 1300, down, "node a is down"),
        event((6, 4), 2400, EventKind::WaitOver { node: node_id(1) }, "the lease of a is over"),
        event((7, 6), 2410, owner, "group 'web' is owned by node b because a was lost"),
        event((8, 7), 2410, group_state("pending"), "group 'web' is pending"),
        event((9, 8), 2500, group_state("online"), "group 'web' is online"),
    ]
}
