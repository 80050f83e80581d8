//! Tests of rendering against expected text.

use std::collections::BTreeMap;

use wolfpack_types::event::{Event, EventId, EventKind};
use wolfpack_types::membership::Illegal;
use wolfpack_types::objects::{GroupState, ResourceState};

use super::*;
pub(crate) use crate::fixtures::{group, node, quorum, resource, status};

#[test]
fn refused_messages_are_counted_and_explained() {
    let mut s = status();
    assert!(nodes_in_full(&s).contains("Node a has refused no messages of other nodes."));
    s.refused = BTreeMap::from([(Illegal::PastBallot, 4), (Illegal::DeadLife, 1)]);
    let expected = "
Messages that node a has refused since its start:
  COUNT  BECAUSE
  1      the sender has been replaced by a newer instance
  4      its ballot is outdated
";
    assert!(nodes_in_full(&s).ends_with(expected), "{}", nodes_in_full(&s));
    let reply = serde_json::to_string(&Reply::Cluster(Box::new(s.clone()))).unwrap();
    assert!(reply.contains(r#""refused":{"dead-life":1,"past-ballot":4}"#), "{reply}");
    let Reply::Cluster(back) = serde_json::from_str(&reply).unwrap() else { panic!("{reply}") };
    assert_eq!(back.refused, s.refused);
}

#[test]
fn quorum_in_words() {
    let expected = "\
Type    node-and-disk
Votes   3 of 3
Witness iscsi://san/1 (exclusion: reserve)

VOTER      VOTES
a          1
b          1
(witness)  1

any one of three may fail
";
    assert_eq!(quorum_details(&quorum(true)), expected);
    assert!(quorum_details(&quorum(false)).starts_with("PROBLEMS\n  ! there is no quorum\n"));
}

#[test]
fn details_of_groups_and_resources() {
    let text = group_details(&[group(GroupState::Online)]);
    assert!(
        text.ends_with(
            "web: it was created there; its disks are reserved (which keeps other nodes out, but \
             is not a fence)\n"
        ),
        "{text}"
    );
    let text = resource_details(&[resource(ResourceState::Failed, "exit code 1")]);
    assert!(text.ends_with("\nip\n  why: exit code 1\n  address = 10.0.0.5/24\n"), "{text}");
    assert!(group_details(&[]).contains("wolfpack group create"));
    assert!(resource_details(&[]).contains("wolfpack resource create"));
}

#[test]
fn an_event_is_one_line() {
    let kind = EventKind::QuorumLost;
    let e = Event { kind, severity: Severity::Error, text: "quorum is\nlost".into() };
    let node = |n| wolfpack_types::NodeId::new(n).unwrap();
    let mut e = StampedEvent::plain(EventId::new(node(1), 12), "a", e);
    e.wall_us = 1_795_199_000_123_456;
    let line = "      1:12  2026-11-20 18:23:20.123456Z  a  ERROR    quorum is lost";
    assert_eq!(event(&e), line);
    e.cause = Some(EventId::new(node(2), 7));
    assert_eq!(event(&e), format!("{line}  (because of 2:7)"));
    let told = "quorum is lost  [1:12 on a, 2026-11-20 18:23:20.123456Z]";
    assert_eq!(link(&e, 0), told);
    assert_eq!(link(&e, 2), format!("    so: {told}"));
}
