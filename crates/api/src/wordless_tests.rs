//! With every sentence replaced by `x`, all that a program or a button depends on stays the same.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use wolfpack_admin::api::{ClusterStatus, NodeState, ResourceStatus, refused};
use wolfpack_admin::lack::{Lack, Lacking};
use wolfpack_admin::mirror::{CopyState, Good};
use wolfpack_insight::incident::incidents;
use wolfpack_insight::readiness;
use wolfpack_insight::story::Story;
use wolfpack_types::ResourceId;
use wolfpack_types::condition::{ConcernKind, Failures};
use wolfpack_types::event::{EventKind, Severity, StampedEvent};
use wolfpack_types::objects::{GroupState, ResourceState};
use wolfpack_types::update::Refusal;

use crate::counters::Counters;
use crate::problem::Problem;
use crate::{fixtures, metrics};

/// A sentence is any text with a blank.
fn wordless<T: Serialize + DeserializeOwned>(whole: &T) -> T {
    fn blank(value: &mut Value) {
        match value {
            Value::String(text) if text.contains(' ') => *text = "x".into(),
            Value::Array(all) => all.iter_mut().for_each(blank),
            Value::Object(all) => all.values_mut().for_each(blank),
            _ => {}
        }
    }
    let mut value = serde_json::to_value(whole).unwrap();
    blank(&mut value);
    serde_json::from_value(value).unwrap()
}

fn concerned(r: &mut ResourceStatus, kind: ConcernKind) {
    r.why = "it needs a look".into();
    r.concerns = kind.of(Some(r.why.clone()));
}

const TROUBLES: [fn(&mut ClusterStatus); 9] = [
    |s| s.nodes[1] = fixtures::node(2, "b", NodeState::Down),
    |s| s.nodes[1].state = NodeState::Paused,
    |s| concerned(&mut s.resources[0], ConcernKind::Check),
    |s| concerned(&mut s.resources[0], ConcernKind::Properties),
    |s| concerned(&mut s.resources[0], ConcernKind::Space),
    |s| {
        (s.resources[0].failures, s.resources[0].since_ms) =
            (Some(Failures { count: 3, within_ms: 900 }), Some(1))
    },
    |s| {
        (s.groups[0].state, s.groups[0].failed) =
            (GroupState::Failed, Some("resource 'ip' has failed".into()));
        s.resources[0] = fixtures::resource(ResourceState::Failed, "the address is in use");
    },
    |s| {
        s.unready = vec!["node b does not see disk 'data'".into()];
        s.lacks = vec![Lack {
            node: "b".into(),
            group: "web".into(),
            of: Lacking::Disk { disk: "data".into() },
        }];
    },
    |s| {
        s.mirrors =
            vec![fixtures::shown(&fixtures::mirror(Good::Both, [CopyState::Diverged; 2]), &[1, 2])]
    },
];

#[test]
fn problems_buttons_and_metrics() {
    let values = |s: &ClusterStatus| {
        let problems =
            readiness::problems(s).into_iter().map(|p| (p.id, p.severity, p.about, p.actions));
        (Vec::from_iter(problems), metrics::page(s, &[], None, &Counters::default()))
    };
    for (index, trouble) in TROUBLES.iter().enumerate() {
        let mut status = fixtures::status();
        trouble(&mut status);
        assert!(!values(&status).0.is_empty(), "trouble {index}");
        assert_eq!(values(&status), values(&wordless(&status)));
    }
}

#[test]
fn counters_and_incidents() {
    let mut events = fixtures::power_cut();
    for (ids, entered) in [((10, 0), true), ((11, 10), false)] {
        let kind = EventKind::ResourceState {
            resource: ResourceId::default(),
            name: "ip".into(),
            state: ResourceState::Failed,
            entered: Some(entered),
        };
        let mut event = fixtures::event(ids, 3_600_000, kind, "resource 'ip' has failed");
        (event.about.group, event.event.severity) = (Some("web".into()), Severity::Warning);
        events.push(event);
    }
    let values = |events: Vec<StampedEvent>| {
        let mut counters = Counters::default();
        events.iter().for_each(|e| counters.count(e));
        let counts = counters.of("web");
        (counts.failovers, counts.failures, incidents(&Story::new(events)).len())
    };
    assert_eq!([wordless(&events), events].map(values), [(1, 1, 2); 2]);
}

#[test]
fn http_statuses() {
    let words = || "take it offline first".to_owned();
    for (refusal, status) in [(Refusal::State(words()), 409), (Refusal::Busy(words()), 503)] {
        let reply = refused(&refusal);
        assert_eq!([wordless(&reply), reply].map(|reply| Problem::from(reply).status), [status; 2]);
    }
}
