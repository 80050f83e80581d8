//! Tests of the content of explanations. Their rendering is tested where it is implemented.

use super::*;
use crate::fixtures::{START, group, power_cut, resource, status};

const NOW: u64 = START + 60_000_000;

fn scene<'a>(story: &'a Story, status: Option<&'a ClusterStatus>) -> Scene<'a> {
    Scene { story, status, at_us: NOW }
}

#[test]
fn failures_that_count_say_when_they_stop_to() {
    let mut s = status();
    s.groups[0].owner = Some("b".into());
    s.groups[0].failovers_wall_ms = vec![START / 1000, START / 1000 - 7 * 3_600_000];
    s.groups[0].state = GroupState::Failed;
    let story = Story::new(power_cut());
    let notes = scene(&story, Some(&s)).group("web").notes;
    let said = "Failures moved it once within 6 h; the limit before it pauses is 1. The oldest one \
         stops counting at 2026-11-21 00:23:20Z.";
    assert!(notes.iter().any(|n| n == said), "{notes:?}");
    assert!(notes.iter().any(|n| n.contains("wolfpack group start web")), "{notes:?}");
}

#[test]
fn a_resource_names_what_it_waits_for() {
    let mut s = status();
    s.resources[0] = resource(ResourceState::Offline, "");
    let mut disk = resource(ResourceState::Failed, "gone");
    disk.name = "disk".into();
    s.resources.push(disk);
    s.groups = vec![group(GroupState::PartialOnline)];
    let story = Story::default();
    let answer = scene(&story, Some(&s)).resource("ip");
    assert_eq!(answer.what, "Resource 'ip' is offline on node a.");
    assert_eq!(answer.notes, ["It needs resources that are not online: disk."]);
}

#[test]
fn a_stop_before_the_last_start_is_not_why_a_node_is_down() {
    use crate::fixtures::{event, node_id};
    let me = wolfpack_types::NodeInc::new(node_id(2), wolfpack_types::Incarnation(1));
    let mut events = vec![event((1, 0), 0, EventKind::ServiceStopping { me }, "")];
    let note = |events| scene(&Story::new(events), None).last_words("b", NOW).1;
    assert!(note(events.clone()).contains("on purpose"));
    events.push(event((2, 0), 500, EventKind::ServiceStarted { me }, ""));
    assert!(note(events).contains("a power cut"));
}

#[test]
fn an_answer_shows_no_event_twice() {
    let events = power_cut();
    let part =
        |count: usize| Part { what: String::new(), steps: events[..count].into(), torn: false };
    let mut answer = Answer::default();
    for count in [2, 3, 1] {
        answer.add(part(count));
    }
    let shown = Vec::from_iter(answer.parts.iter().map(|part| &part.steps[..]));
    assert_eq!(shown, [&events[..2], &events[2..3]]);
}
