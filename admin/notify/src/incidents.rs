//! Enters new incidents into the ledger, once it is known how they ended. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_insight::clock;
use wolfpack_insight::incident::{Incident, hits, incidents};
use wolfpack_insight::story::Story;
use wolfpack_types::Instant;
use wolfpack_types::api::{ClusterStatus, GroupStatus};
use wolfpack_types::event::{EventKind, Severity, StampedEvent};
use wolfpack_types::objects::{ResourceState, Wanted};

use crate::ledger::Ledger;
use crate::message::{Kind, Message};

/// The events of other nodes arrive within this time.
const SETTLE: Duration = Duration::from_secs(2);
/// An incident whose groups are not back is reported after this time.
const PATIENCE: Duration = Duration::from_secs(10);
/// A restore puts an old ledger in force: what happened since is no news.
const NEWS_US: u64 = clock::DAY_SECONDS * clock::SECOND;
const GROUPS_NAMED: usize = 5;

type Groups<'a> = BTreeMap<&'a str, &'a GroupStatus>;

/// Marks all incidents of the story as reported.
pub(crate) fn skip(ledger: &mut Ledger, story: &Story) {
    for e in story.events().iter().filter(|e| hits(e)) {
        let last = ledger.events.entry(e.id.node.get()).or_default();
        *last = e.id.number.max(*last);
    }
}

/// Reports all new incidents or none, because the ledger has one place in each node's events. `waiting`: since when
/// there have been new ones. Returns the same for the next look.
pub(crate) fn report(
    (now, wall_us): (Instant, u64),
    waiting: Option<Instant>,
    ledger: &mut Ledger,
    story: &Story,
    status: &ClusterStatus,
) -> Option<Instant> {
    let groups: Groups<'_> = status.groups.iter().map(|g| (g.name.as_str(), g)).collect();
    let mut new = incidents(story);
    new.retain(|i| is_new(i, ledger, &groups) && wall_us.saturating_sub(i.began_us()) < NEWS_US);
    if new.is_empty() {
        return None;
    }
    let since = waiting.unwrap_or(now);
    let over = new.iter().all(|incident| !incident.torn && is_over(incident, &groups));
    if now.since(since) < if over { SETTLE } else { PATIENCE } {
        return Some(since);
    }
    new.iter().rev().for_each(|incident| ledger.add(message(incident, &groups)));
    skip(ledger, story);
    None
}

/// Further attempts, and what other nodes log of the same move, are no news. A failover that ends it is.
fn is_new(incident: &Incident<'_>, ledger: &Ledger, groups: &Groups<'_>) -> bool {
    let unseen = |e: &StampedEvent| {
        ledger.events.get(&e.id.node.get()).is_none_or(|last| e.id.number > *last)
    };
    let fails_over = |e: &StampedEvent| matches!(e.event.kind, EventKind::GroupOwner { owner, failover: true, .. } if owner.node == e.id.node);
    let mut hit = incident.events.iter().filter(|e| hits(e));
    hit.clone().all(|e| unseen(e))
        || is_over(incident, groups) && hit.any(|e| unseen(e) && fails_over(e))
}

fn is_over(incident: &Incident<'_>, groups: &Groups<'_>) -> bool {
    let mut hit = incident.groups.iter().filter_map(|name| groups.get(name));
    hit.all(|g| g.moving_to.is_none() && (g.as_wanted || g.wanted == Wanted::Offline))
}

fn message(incident: &Incident<'_>, groups: &Groups<'_>) -> Message {
    let find =
        |wanted: fn(&EventKind) -> bool| incident.events.iter().find(|e| wanted(&e.event.kind));
    let failure =
        find(|k| matches!(k, EventKind::ResourceState { state: ResourceState::Failed, .. }));
    let failover = find(|k| matches!(k, EventKind::GroupOwner { failover: true, .. }));
    let owner = find(|k| matches!(k, EventKind::GroupOwner { .. }));
    let moved = find(|k| matches!(k, EventKind::GroupMoving { .. }));
    let (name, severity) = match (failover, failure, moved) {
        (Some(_), ..) => ("failover", Severity::Warning),
        (None, None, Some(_)) => ("move", Severity::Info),
        _ => ("failure", Severity::Warning),
    };
    let hit = incident.groups.iter().filter_map(|name| groups.get(name)).take(GROUPS_NAMED);
    let mut parts: Vec<String> = hit
        .map(|g| {
            format!(
                "group '{}' is {} on {}",
                g.name,
                g.state,
                g.owner.as_deref().unwrap_or("no node")
            )
        })
        .collect();
    if incident.groups.len() > parts.len() {
        parts.push(format!("{} more groups", incident.groups.len() - parts.len()));
    }
    let online_us = incident.online_us().filter(|_| is_over(incident, groups));
    parts.extend(
        online_us
            .map(|at| format!("after {}", clock::span(at.saturating_sub(incident.began_us())))),
    );
    let because = owner.and_then(|e| Some(e.event.text.split_once(" because ")?.1));
    let first = moved.or_else(|| incident.events.first()).map(|e| e.event.text.as_str());
    let cause = failure.map(|e| e.event.text.as_str()).or(because).or(first).unwrap_or_default();
    let what = format!("{name}: {}. Cause: {cause}", parts.join(", "));
    let advice =
        format!("'wolfpack why group {}' has the details", incident.groups.first().unwrap_or(&""));
    Message::new(Kind::Incident, severity, incident.began_us(), &what, &advice)
}
