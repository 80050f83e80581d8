//! Enters new incidents into the ledger, once it is known how they ended. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_admin::api::{ClusterStatus, GroupStatus};
use wolfpack_admin::instances::definition;
use wolfpack_insight::incident::{Incident, hits, incidents, is_failure};
use wolfpack_insight::problems::Code;
use wolfpack_insight::story::Story;
use wolfpack_insight::{clock, instances};
use wolfpack_types::Instant;
use wolfpack_types::event::{EventKind, Severity, StampedEvent};
use wolfpack_types::objects::{ResourceState, Wanted};

use super::{Now, STARTS, is_muted};
use crate::ledger::{Ledger, Told, Trouble};
use crate::message::{Kind, Message};

/// The events of other nodes arrive within this time.
const SETTLE: Duration = Duration::from_secs(2);
/// A failure whose groups are not back is reported after this time.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A restore puts an old ledger in force: what happened since is no news.
const NEWS_US: u64 = clock::DAY_SECONDS * clock::SECOND;
/// A node that has yielded joins again within this time.
const REJOIN_US: u64 = 10 * clock::SECOND;
const GROUPS_NAMED: usize = 5;
/// The ledger is one value of the tree.
const TROUBLES_MAX: usize = 200;

type Groups<'a> = BTreeMap<&'a str, &'a GroupStatus>;

/// Marks all incidents of the story as reported.
pub(crate) fn skip(ledger: &mut Ledger, story: &Story) {
    for e in story.events().iter().filter(|e| hits(e) || yields(e)) {
        let last = ledger.events.entry(e.id.node.get()).or_default();
        *last = e.id.number.max(*last);
    }
}

/// Reports all new incidents or none, because the ledger has one place in each node's events. `waiting`: since when
/// there have been new ones. Returns the same for the next look.
pub(crate) fn report(
    (now, wall_us): Now,
    waiting: Option<Instant>,
    ledger: &mut Ledger,
    story: &Story,
    status: &ClusterStatus,
) -> Option<Instant> {
    let groups: Groups<'_> = status.groups.iter().map(|g| (g.name.as_str(), g)).collect();
    for e in story.events().iter().filter(|e| is_failure(e)) {
        if let Some(trouble) =
            e.about.group.as_ref().and_then(|g| ledger.troubles.get_mut(definition(g)))
        {
            trouble.failed_us = trouble.failed_us.max(e.wall_us);
        }
    }
    report_yields(wall_us, ledger, story, status);
    let mut new = incidents(story);
    new.retain(|i| is_new(i, ledger, &groups) && wall_us.saturating_sub(i.began_us()) < NEWS_US);
    if new.is_empty() {
        return None;
    }
    let since = waiting.unwrap_or(now);
    let is_settled = |i: &Incident<'_>| {
        let crashes =
            i.failures().any(|e| Duration::from_micros(wall_us.abs_diff(e.wall_us)) < SETTLE);
        !i.torn && !crashes && is_over(i, &groups)
    };
    let timeout = match new.iter().all(is_settled) {
        true => SETTLE,
        false if new.iter().any(|i| i.torn || i.failures().next().is_some()) => TIMEOUT,
        false => STARTS,
    };
    if now.since(since) < timeout {
        return Some(since);
    }
    for incident in
        new.iter().rev().filter(|i| !is_muted(status, "", wall_us) && !is_ordered(i, status))
    {
        if tells_more(incident, ledger, wall_us) {
            ledger.add(message(incident, &groups));
        }
    }
    skip(ledger, story);
    None
}

/// Reports that one of two nodes without a witness has yielded. Its next instance logs that again.
fn report_yields(wall_us: u64, ledger: &mut Ledger, story: &Story, status: &ClusterStatus) {
    let mut former_us = 0;
    for e in story.events().iter().filter(|e| yields(e)) {
        let is_repeated = e.wall_us.abs_diff(former_us) < REJOIN_US;
        former_us = e.wall_us;
        let last = ledger.events.entry(e.id.node.get()).or_default();
        let is_new = *last < e.id.number && wall_us.saturating_sub(e.wall_us) < NEWS_US;
        *last = e.id.number.max(*last);
        if is_new && !is_repeated && !is_muted(status, "", wall_us) {
            let what = format!("split, as node '{}' reports it: {}", e.node, e.event.text);
            let advice = "check the network between the nodes, and repeat the changes";
            let message = Message::new(Kind::Incident, Severity::Warning, e.wall_us, &what, advice);
            ledger.add(Message { code: Some("split".into()), ..message });
        }
    }
}

const fn yields(e: &StampedEvent) -> bool {
    matches!(e.event.kind, EventKind::Yielded { .. })
}

fn fails_over(e: &StampedEvent) -> bool {
    matches!(e.event.kind, EventKind::GroupOwner { owner, failover: true, .. } if owner.node == e.id.node)
}

/// A move during a job, or what befalls the group that a job makes. The job's own messages tell of both.
fn is_ordered(incident: &Incident<'_>, status: &ClusterStatus) -> bool {
    let (Some(job), Some(first)) = (&status.jobs.last, incident.events.iter().find(|e| hits(e)))
    else {
        return false;
    };
    let is_move = matches!(first.event.kind, EventKind::GroupMoving { .. })
        && !incident.events.iter().any(|e| is_failure(e) || fails_over(e));
    let is_its_own =
        incident.groups.iter().all(|group| job.groups.iter().any(|own| own == definition(group)));
    (job.began_us..=job.ended_us.unwrap_or(u64::MAX)).contains(&first.wall_us)
        && (is_move && job.node.is_some() || is_its_own)
}

/// Notes a failure of a resource in the ledger. False: receivers know enough of that trouble.
fn tells_more(incident: &Incident<'_>, ledger: &mut Ledger, failed_us: u64) -> bool {
    let moved = incident.events.iter().any(|e| fails_over(e));
    let failed = BTreeSet::from_iter(
        incident.failures().filter_map(|e| e.about.group.as_deref()).map(definition),
    );
    let mut is_news = !incident.is_of_resource() || failed.is_empty();
    for group in failed {
        let former = ledger.troubles.get(group).map(|trouble| trouble.told);
        let is_down = ledger.known(&format!("{}/{group}", Code::GroupDown.name())).is_some();
        let told = match former {
            _ if is_down => Told::Lasting,
            None => Told::Failure,
            Some(_) if moved => Told::Lasting,
            Some(told) => told.max(Told::SecondFailure),
        };
        is_news |= former < Some(told);
        if former.is_some() || ledger.troubles.len() < TROUBLES_MAX {
            ledger.troubles.insert(group.into(), Trouble { failed_us, told });
        }
    }
    is_news
}

/// Further attempts, and what other nodes log of the same move, are no news. A failover that ends it is.
fn is_new(incident: &Incident<'_>, ledger: &Ledger, groups: &Groups<'_>) -> bool {
    let unseen = |e: &StampedEvent| {
        ledger.events.get(&e.id.node.get()).is_none_or(|last| e.id.number > *last)
    };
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
    let hit =
        incident.groups.iter().filter_map(|name| groups.get(definition(name))).take(GROUPS_NAMED);
    let mut parts: Vec<String> = hit
        .map(|g| {
            format!(
                "group '{}' is {} on {}",
                g.name,
                g.state,
                instances::place(g).as_deref().unwrap_or("no node")
            )
        })
        .collect();
    if incident.groups.len() > parts.len() {
        parts.push(format!("{} more groups", incident.groups.len() - parts.len()));
    }
    let online_us = if is_over(incident, groups) { incident.online_us() } else { None };
    parts.extend(
        online_us
            .map(|at| format!("after {}", clock::span(at.saturating_sub(incident.began_us())))),
    );
    let count = incident.failures().count();
    if count > 1 {
        parts.push(format!("with {count} failures"));
    }
    let because = owner.and_then(|e| match &e.event.kind {
        EventKind::GroupOwner { because, .. } => Some(because.as_str()),
        _ => None,
    });
    let first = moved.or_else(|| incident.events.first()).map(|e| e.event.text.as_str());
    let cause = failure.map(|e| e.event.text.as_str()).or(because).or(first).unwrap_or_default();
    let what = format!("{name}: {}. Cause: {cause}", parts.join(", "));
    let group = definition(incident.groups.first().unwrap_or(&""));
    let advice = format!("'wolfpack why group {group}' has the details");
    let message = Message::new(Kind::Incident, severity, incident.began_us(), &what, &advice);
    Message { code: Some(name.into()), about: [("group".into(), group.into())].into(), ..message }
}
