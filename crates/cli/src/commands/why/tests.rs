//! Tests of explanations against expected text.

use wolfpack_admin::api::{ClusterStatus, NodeState};
use wolfpack_insight::story::Story;
use wolfpack_insight::why::Scene;
use wolfpack_types::event::{EventId, EventKind};
use wolfpack_types::{Incarnation, NodeInc};

use super::*;
use crate::fixtures::{START, event, node_id, power_cut, status};

const NOW: u64 = START + 60_000_000;

fn told(story: &Story, status: Option<&ClusterStatus>, subject: Subject) -> String {
    text(&Scene { story, status, at_us: NOW }.explain(&subject), NOW)
}

fn web() -> Subject {
    Subject::Group("web".into())
}

fn on_b() -> ClusterStatus {
    let mut s = status();
    s.groups[0].owner = Some("b".into());
    s
}

#[test]
fn a_failover_is_told_from_the_first_silence_on() {
    let story = Story::new(power_cut());
    let expected = "Group 'web' is online on node b, since 18:23:22Z (57 s).

Events that led to this state (online):
  18:23:20.500  node a is suspected  (reported by b)
  18:23:21.000  node a is unreachable  (reported by b)
  18:23:21.300  view 3.2: members b, with the witness  (reported by b)
  18:23:22.400  the lease of a is over  (reported by b)
  18:23:22.410  group 'web' is owned by node b because a was lost  (reported by b)
  18:23:22.500  group 'web' is online  (reported by b)

Verdict if node b fails: would fail.
  no other node can take group 'web'.
Its preferred owners are, best first: a, b.
";
    let s = on_b();
    assert_eq!(told(&story, Some(&s), web()), expected);
    let past = told(&story, None, web());
    assert!(past.starts_with("Group 'web' is online on node b"), "{past}");
}

#[test]
fn a_node_that_is_down_and_what_it_said_before() {
    let mut s = status();
    s.nodes[0].state = NodeState::Down;
    let story = Story::new(power_cut());
    let text = told(&story, Some(&s), Subject::Node("a".into()));
    assert!(text.starts_with("Node 'a' is down, since 18:23:21Z (58 s).\n"), "{text}");
    assert!(text.contains("node a is unreachable") && text.contains("a power cut"), "{text}");

    let mut events = power_cut();
    let me = NodeInc::new(node_id(1), Incarnation(1));
    let mut stop = event((1, 0), 100, EventKind::ServiceStopping { me }, "service is stopping");
    stop.id = EventId::new(node_id(1), 1);
    stop.node = "a".into();
    events.push(stop);
    let story = Story::new(events);
    let text = told(&story, Some(&s), Subject::Node("a".into()));
    assert!(text.contains("Its own last events:") && text.contains("on purpose"), "{text}");
}

#[test]
fn a_story_whose_beginning_is_elsewhere_says_so() {
    let story = Story::new(power_cut().split_off(3));
    let text = told(&story, Some(&on_b()), web());
    let told = "(online):\n  (the log of this node does not have earlier causes, or not yet)\n";
    assert!(text.contains(told), "{text}");
}
