//! Incidents: extracts from the event timeline whatever moved or stopped a group, and compares each
//! stage with the configured time budget. Pure.

mod attempts;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Serialize, Serializer};
use wolfpack_admin::api::BudgetStatus;
use wolfpack_types::event::{EventId, EventKind, Severity, StampedEvent};
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::objects::ResourceState;

use crate::clock;
use crate::story::Story;

/// What comes so long after all that it follows from is another matter.
const PAUSE_US: u64 = 300_000_000;
/// The same for a move that follows from nothing but the view, such as one away from a failed network.
const PAUSE_OF_MOVE_US: u64 = 2_000_000;
/// A shorter preparation is no stage of its own.
const NOTICEABLE_US: u64 = 10_000;

/// One failover, move or failure, from its first sign on.
#[derive(Debug)]
pub struct Incident<'a> {
    /// With which it began, and all that followed from it.
    pub events: Vec<&'a StampedEvent>,
    /// The groups that were moved, or that failed.
    pub groups: BTreeSet<&'a str>,
    /// What led to its first event is not known here (not yet, or no longer).
    pub torn: bool,
    /// One of its groups is still down.
    pub lasts: bool,
}

/// A part of the time that it took.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Stage {
    #[serde(rename = "stage")]
    pub name: &'static str,
    #[serde(rename = "took_ms", serialize_with = "in_ms")]
    pub took_us: u64,
    /// What the configured times allow.
    pub budget_ms: Option<u64>,
}

fn in_ms<S: Serializer>(us: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u64(us / 1000)
}

/// All that is known of an incident, for programs.
#[derive(Clone, Debug, Serialize)]
pub struct Report<'a> {
    /// Its place among all, the newest being 1.
    pub number: usize,
    pub planned: Option<bool>,
    pub groups: &'a BTreeSet<&'a str>,
    /// Its beginning, in UTC.
    pub from: String,
    pub from_us: u64,
    /// Of one that lasts: until its last failure.
    pub took_ms: u64,
    pub lasts: bool,
    pub failures: usize,
    pub stages: Vec<Stage>,
    pub until_owner: Option<Stage>,
    pub events: &'a [&'a StampedEvent],
}

/// All incidents, the newest first.
#[must_use]
pub fn incidents(story: &Story) -> Vec<Incident<'_>> {
    let roots = story.roots();
    let views =
        story.events().iter().filter(|e| matches!(e.event.kind, EventKind::ViewInstalled { .. }));
    let views: BTreeSet<EventId> = views.map(|e| e.id).collect();
    let mut trees: BTreeMap<EventId, Vec<&StampedEvent>> = BTreeMap::new();
    let mut ended = Vec::new();
    for e in story.events() {
        let tree = trees.entry(roots.get(&e.id).copied().unwrap_or(e.id)).or_default();
        let pause = tree.last().map_or(0, |last| e.wall_us.saturating_sub(last.wall_us));
        let by_itself = matches!(e.event.kind, EventKind::GroupMoving { .. })
            && e.cause.is_some_and(|c| views.contains(&c));
        if pause > if by_itself { PAUSE_OF_MOVE_US } else { PAUSE_US }
            && hits(e)
            && !is_echo(tree, e)
        {
            ended.push(std::mem::replace(tree, vec![e]));
        } else if pause <= PAUSE_US {
            tree.push(e);
        }
    }
    let trees = ended.into_iter().chain(trees.into_values());
    let mut all =
        attempts::joined(story, trees.filter_map(|events| incident(events, &roots)).collect());
    let epochs = epochs(story);
    let epoch = |i: &Incident<'_>| i.events.iter().filter_map(|e| epochs.get(&e.id)).max().copied();
    all.sort_by_key(|i| std::cmp::Reverse((epoch(i), i.began_us())));
    all
}

/// Whether only other nodes have logged the same: this one's clock is ahead.
fn is_echo(tree: &[&StampedEvent], e: &StampedEvent) -> bool {
    let mut same = tree.iter().filter(|other| other.event.kind == e.event.kind).peekable();
    same.peek().is_some() && same.all(|other| other.id.node != e.id.node)
}

/// The view in which each event was logged, by force and counter of its ballot: those grow, whatever the
/// clocks of the nodes show.
fn epochs(story: &Story) -> BTreeMap<EventId, (u64, u64)> {
    let mut events: Vec<&StampedEvent> = story.events().iter().collect();
    events.sort_by_key(|e| e.id);
    let mut epochs = BTreeMap::new();
    let mut now = (None, (0, 0));
    for e in events {
        if now.0 != Some(e.id.node) {
            now = (Some(e.id.node), (0, 0));
        }
        if let EventKind::ViewInstalled { ballot, .. } = &e.event.kind {
            now.1 = ballot_order(ballot).unwrap_or(now.1);
        }
        epochs.insert(e.id, now.1);
    }
    epochs
}

/// `13.2`, or `f1:13.2` after a forced quorum.
fn ballot_order(ballot: &str) -> Option<(u64, u64)> {
    let (force, rest) = match ballot.strip_prefix('f').and_then(|rest| rest.split_once(':')) {
        Some((force, rest)) => (force.parse().ok()?, rest),
        None => (0, ballot),
    };
    Some((force, rest.split_once('.')?.0.parse().ok()?))
}

/// What followed from one event, if a group was hit by it.
fn incident<'a>(
    events: Vec<&'a StampedEvent>,
    roots: &BTreeMap<EventId, EventId>,
) -> Option<Incident<'a>> {
    let hits = events.iter().copied().filter(|e| hits(e));
    let groups: BTreeSet<&str> = hits.filter_map(|e| e.about.group.as_deref()).collect();
    let torn =
        events.first().and_then(|e| e.cause).is_some_and(|cause| !roots.contains_key(&cause));
    (!groups.is_empty()).then_some(Incident { events, groups, torn, lasts: false })
}

/// Whether a group changed hands, or something of it failed. Its first owner is no change, nor is
/// the return of an instance.
#[must_use]
pub fn hits(e: &StampedEvent) -> bool {
    match &e.event.kind {
        EventKind::GroupOwner { name, first, .. } => {
            !first && !wolfpack_admin::instances::is_instance(name)
        }
        EventKind::GroupMoving { .. } => true,
        _ => fails(e),
    }
}

/// A warning about a resource that goes on is no failure.
fn fails(e: &StampedEvent) -> bool {
    match &e.event.kind {
        EventKind::ResourceState { state, .. } => *state == ResourceState::Failed,
        EventKind::GroupState { .. } => e.event.severity > Severity::Info,
        _ => false,
    }
}

/// Whether a resource has just failed. Further events of that state are remarks, or say what follows.
#[must_use]
pub fn is_failure(e: &StampedEvent) -> bool {
    matches!(
        e.event.kind,
        EventKind::ResourceState { state: ResourceState::Failed, entered: Some(true), .. }
    ) && e.event.severity == Severity::Warning
}

impl<'a> Incident<'a> {
    pub fn failures(&self) -> impl Iterator<Item = &StampedEvent> {
        self.events.iter().copied().filter(|e| is_failure(e))
    }

    /// Whether a resource has begun it by failing, and not a lost node or a move.
    #[must_use]
    pub fn is_of_resource(&self) -> bool {
        self.events.iter().find(|e| hits(e)).is_some_and(|e| fails(e))
    }

    /// The last sign of life where a silence began it, else its first event.
    #[must_use]
    pub fn began_us(&self) -> u64 {
        self.silence().or_else(|| self.events.first().map(|e| e.wall_us)).unwrap_or(0)
    }

    /// When the last of its groups was online again, or was last hit. The return of a lost node is no part of it.
    #[must_use]
    pub fn ended_us(&self) -> u64 {
        self.ends().into_values().map(|(at_us, _)| at_us).max().unwrap_or(0)
    }

    /// When the last of those groups that came online again did.
    #[must_use]
    pub fn online_us(&self) -> Option<u64> {
        self.ends().into_values().filter_map(|(at_us, online)| online.then_some(at_us)).max()
    }

    /// For each group its last event that counts, and whether it is online with that.
    fn ends(&self) -> BTreeMap<&'a str, (u64, bool)> {
        let mut ends = BTreeMap::new();
        for &e in &self.events {
            let Some(group) = e.about.group.as_deref() else { continue };
            let online =
                matches!(&e.event.kind, EventKind::GroupState { state, .. } if state == "online");
            if ends.get(group).map_or_else(
                || hits(e),
                |&(_, over): &(u64, bool)| fails(e) || !over && (online || hits(e)),
            ) {
                ends.insert(group, (e.wall_us, online));
            }
        }
        ends
    }

    /// Each group's microseconds without service, and whether it was online after them.
    #[must_use]
    pub fn outages(&self) -> BTreeMap<&'a str, (u64, bool)> {
        let began_us = self.began_us();
        let prepared = self.preparations();
        let mut ends = self.ends();
        for (group, (us, _)) in &mut ends {
            *us = us.saturating_sub(began_us + prepared.get(group).unwrap_or(&0));
        }
        ends
    }

    /// For how many microseconds each group went on serving after its move had begun. Both times are
    /// by the owner's clock.
    fn preparations(&self) -> BTreeMap<&str, u64> {
        let mut moves = BTreeMap::new();
        let mut all = BTreeMap::new();
        for e in &self.events {
            let Some(group) = e.about.group.as_deref() else { continue };
            match &e.event.kind {
                EventKind::GroupMoving { .. } => {
                    moves.entry((group, e.id.node)).or_insert(e.wall_us);
                }
                EventKind::GroupState { state, .. } if state == "pending" => {
                    let moved_us = moves.get(&(group, e.id.node)).unwrap_or(&e.wall_us);
                    all.entry(group).or_insert_with(|| e.wall_us.saturating_sub(*moved_us));
                }
                // The group was not serving, or the former owner's log is missing.
                EventKind::GroupState { .. } | EventKind::GroupOwner { .. } => {
                    all.entry(group).or_insert(0);
                }
                _ => {}
            }
        }
        all
    }

    #[must_use]
    pub fn root(&self) -> Option<&StampedEvent> {
        self.events.first().copied()
    }

    /// Whether somebody wanted it, if its beginning is known. Nobody wants a failure.
    #[must_use]
    pub fn planned(&self) -> Option<bool> {
        let asked = |e: &StampedEvent| {
            matches!(
                e.event.kind,
                EventKind::AdministratorAsked { error: None, .. }
                    | EventKind::ServiceStopping { .. }
            )
        };
        self.root()
            .filter(|_| !self.torn)
            .map(|root| asked(root) && !self.events.iter().any(|e| fails(e)))
    }

    fn silence(&self) -> Option<u64> {
        self.events.iter().find_map(|e| match e.event.kind {
            EventKind::NodeReach { silent_ms: Some(ms), .. } => {
                Some(e.wall_us.saturating_sub(ms.saturating_mul(1000)))
            }
            _ => None,
        })
    }

    /// When the first event of which this is true happened.
    fn when(&self, wanted: impl Fn(&EventKind) -> bool) -> Option<u64> {
        self.events.iter().find(|e| wanted(&e.event.kind)).map(|e| e.wall_us)
    }

    /// Where the time went, each stage from the end of the one before.
    #[must_use]
    pub fn stages(&self, budget: Option<BudgetStatus>) -> Vec<Stage> {
        let owner = self.when(|k| matches!(k, EventKind::GroupOwner { .. }));
        let online = self.online_us();
        let mut ends = Vec::new();
        if self.silence().is_some() {
            let lost = |k: &EventKind| {
                matches!(
                    k,
                    EventKind::NodeReach { reach: Reach::Unreachable, .. }
                        | EventKind::ProofReceived { .. }
                )
            };
            let view = self.when(|k| matches!(k, EventKind::ViewInstalled { .. }));
            ends.push(("loss detected", self.when(lost), budget.map(|b| b.detect_ms)));
            ends.push((
                "other nodes agree on it",
                view,
                budget.filter(|_| !self.challenged()).map(|b| b.regroup_ms),
            ));
            ends.push(("wait for the lease of the lost node", owner, None));
        } else {
            let prepared = self.preparations().into_values().min();
            let served_us =
                prepared.filter(|&us| us >= NOTICEABLE_US).map(|us| self.began_us() + us);
            ends.push(("groups prepare, and still serve", served_us, None));
            ends.push(("groups go offline on the old owner", owner, None));
        }
        ends.push(("groups come online on the new owner", online, None));
        let mut from = self.began_us();
        let mut stages = Vec::new();
        for (name, end, budget_ms) in ends {
            let Some(end) = end else { continue };
            stages.push(Stage { name, took_us: end.saturating_sub(from), budget_ms });
            from = from.max(end);
        }
        stages
    }

    /// From the last sign of life until a group had its new owner, and what is allowed for that.
    #[must_use]
    pub fn until_owner(&self, budget: Option<BudgetStatus>) -> Option<Stage> {
        self.silence()?;
        let owner = self.when(|k| matches!(k, EventKind::GroupOwner { .. }))?;
        Some(Stage {
            name: "until groups could start elsewhere",
            took_us: owner.saturating_sub(self.began_us()),
            budget_ms: budget.map(|b| b.failover_ms),
        })
    }

    /// Whether the witness was taken from another node, which the budget leaves out.
    #[must_use]
    pub fn challenged(&self) -> bool {
        // The challenge follows from the regroup, whose stages are here.
        self.events.iter().any(|e| matches!(e.event.kind, EventKind::WitnessChallenge { .. }))
    }

    /// In one line.
    #[must_use]
    pub fn title(&self) -> String {
        let groups: Vec<String> = self.groups.iter().map(|g| format!("'{g}'")).collect();
        // A request is not why something failed.
        let asked = self
            .root()
            .is_some_and(|e| matches!(e.event.kind, EventKind::AdministratorAsked { .. }));
        let failure = self.events.iter().copied().find(|e| asked && fails(e));
        let began = failure.or_else(|| self.root()).map_or("", |e| e.event.text.as_str());
        let many = if groups.len() == 1 { "group" } else { "groups" };
        let count = self.failures().count();
        let often = if count > 1 { format!(", {count} failures") } else { String::new() };
        let still = if self.lasts { ", still down" } else { "" };
        format!("{many} {}{often}{still}: {began}", groups.join(", "))
    }

    /// As data. `number`: its place among all.
    #[must_use]
    pub fn report(&self, number: usize, budget: Option<BudgetStatus>) -> Report<'_> {
        Report {
            number,
            planned: self.planned(),
            groups: &self.groups,
            from: clock::utc(self.began_us()),
            from_us: self.began_us(),
            took_ms: self.ended_us().saturating_sub(self.began_us()) / 1000,
            lasts: self.lasts,
            failures: self.failures().count(),
            stages: self.stages(budget),
            until_owner: self.until_owner(budget),
            events: &self.events,
        }
    }
}

#[cfg(test)]
mod tests;
