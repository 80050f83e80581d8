//! Decides what is news: it enters a problem into a ledger, or its end, once that has lasted and no
//! reported problem explains it. Pure.

pub(crate) mod incidents;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_admin::api::{ClusterStatus, NodeState, NodeStatus};
use wolfpack_insight::clock;
use wolfpack_insight::problems::{About, Code, Problem};
use wolfpack_types::condition::{PROBATION_MAX, STAYS_UP};
use wolfpack_types::event::Severity;
use wolfpack_types::{Instant, micros};

use crate::ledger::{Ledger, Open, Told};
use crate::migrate;

/// A failover has many problems that pass sooner.
const LASTS: Duration = Duration::from_secs(5);
/// Every start of a service is without quorum for a while.
const LASTS_ALONE: Duration = Duration::from_secs(10);
/// Most applications start sooner.
const STARTS: Duration = Duration::from_secs(30);
/// A maintenance that lasts so long may have been forgotten.
const FORGOTTEN: Duration = Duration::from_hours(1);
/// A node that returns has so long to be whole again.
const RECOVERS: Duration = Duration::from_mins(2);

/// What comes and goes with each crash of a resource.
const SYMPTOMS: [Code; 6] = [
    Code::GroupDown,
    Code::ResourceFailed,
    Code::ResourceUnstable,
    Code::CheckFailing,
    Code::StartFailed,
    Code::InstanceDown,
];
/// What a drain causes. The loss of a node causes more.
const OF_DRAIN: [Code; 3] = [Code::SingleCopy, Code::InstanceDown, Code::StandbyLags];

/// The boot clock, and microseconds since 1970.
pub(crate) type Now = (Instant, u64);

#[derive(Debug, Default)]
pub(crate) struct Composer {
    /// By id and presence: since when it differs from the ledger.
    differing: BTreeMap<(String, bool), Instant>,
    /// When each node was last seen down, and paused.
    down: BTreeMap<String, Instant>,
    paused: BTreeMap<String, Instant>,
}

impl Composer {
    /// Returns the acknowledged problems that have ended.
    pub(crate) fn look(
        &mut self,
        (now, wall_us): Now,
        ledger: &mut Ledger,
        s: &ClusterStatus,
        problems: &[Problem],
    ) -> Vec<String> {
        migrate::adopt(ledger, s, problems);
        self.note_absences(now, s);
        ledger
            .troubles
            .retain(|_, trouble| wall_us.abs_diff(trouble.failed_us) < micros(PROBATION_MAX));
        // Of several with one id, the first is the gravest.
        let present: BTreeMap<&String, &Problem> =
            problems.iter().rev().map(|p| (&p.id, p)).collect();
        let before = std::mem::take(&mut self.differing);
        for problem in present.values() {
            if self.is_news(now, ledger, problem)
                && self.lasted(now, &before, &problem.id, true) >= time_to_open(problem)
            {
                ledger.open(problem, wall_us);
                let group = if SYMPTOMS.contains(&problem.code) { problem.group() } else { None };
                group
                    .and_then(|g| ledger.troubles.get_mut(g))
                    .into_iter()
                    .for_each(|t| t.told = Told::Lasting);
            }
            if s.silences.iter().any(|silence| silence.covers(&problem.id, Severity::Info)) {
                ledger.acknowledge(problem, wall_us);
            } else {
                ledger.unacknowledge(problem, wall_us);
            }
        }
        for (id, open) in ledger.problems.clone().into_iter().flatten() {
            if !present.contains_key(&id)
                && !is_hidden(s, problems, &id, &open)
                && self.lasted(now, &before, &id, false) >= time_to_close(ledger, &id, &open.about)
            {
                ledger.close(&id, end_of_job(s, &id, &open.about).as_deref(), wall_us);
            }
        }
        let acknowledged = s.silences.iter().filter(|s| s.until_s.is_none()).map(|s| &s.problem);
        let gone = acknowledged.filter(|id| {
            !present.contains_key(id)
                && ledger.known(id).is_none()
                && !wolfpack_insight::rehearsals::is_lasting(s, id)
        });
        gone.filter(|id| self.lasted(now, &before, id, false) >= LASTS).cloned().collect()
    }

    /// For the one problem of a node that cannot use the cluster's ledger. `s` may be old.
    pub(crate) fn look_alone(
        &mut self,
        (now, wall_us): Now,
        ledger: &mut Ledger,
        s: &ClusterStatus,
        problem: Option<&Problem>,
    ) {
        let before = std::mem::take(&mut self.differing);
        let restarts = s.jobs.running().is_some_and(|job| job.absent() == Some(&s.node));
        let Some(p) = problem else {
            for (id, _) in ledger.problems.clone().into_iter().flatten() {
                if self.lasted(now, &before, &id, false) >= LASTS_ALONE {
                    ledger.close(&id, None, wall_us);
                }
            }
            return;
        };
        // A service that crashes at each start changes between two problems.
        if self.lasted(now, &before, "", true) >= if restarts { RECOVERS } else { LASTS_ALONE }
            && ledger.problems.iter().flatten().all(|(_, open)| open.severity < p.severity)
            && !is_muted(s, &p.id, wall_us)
        {
            ledger.open(p, wall_us);
        }
    }

    fn lasted(
        &mut self,
        now: Instant,
        before: &BTreeMap<(String, bool), Instant>,
        id: &str,
        is_present: bool,
    ) -> Duration {
        let change = (id.to_owned(), is_present);
        let since = before.get(&change).copied().unwrap_or(now);
        self.differing.insert(change, since);
        now.since(since)
    }

    fn note_absences(&mut self, now: Instant, s: &ClusterStatus) {
        let with =
            |state| s.nodes.iter().filter(move |n| n.state == state).map(|n| (n.name.clone(), now));
        self.down.extend(with(NodeState::Down));
        self.paused.extend(with(NodeState::Paused));
    }

    fn is_news(&self, now: Instant, ledger: &Ledger, p: &Problem) -> bool {
        if p.silence.is_some()
            || p.code == Code::Muted
            || ledger.known(&p.id).is_some_and(|open| open.severity >= p.severity)
        {
            return false;
        }
        let lately = |seen: &BTreeMap<String, Instant>| {
            p.explained_by
                .as_ref()
                .and_then(|node| seen.get(node))
                .is_some_and(|&at| now.since(at) < RECOVERS)
        };
        let trouble = p.group().and_then(|group| ledger.troubles.get(group));
        let is_explained = lately(&self.down)
            || OF_DRAIN.contains(&p.code) && lately(&self.paused)
            || SYMPTOMS.contains(&p.code) && trouble.is_some_and(|t| t.told == Told::Lasting);
        p.severity == Severity::Error || !is_explained
    }
}

/// An empty `id` asks for a mute of all messages.
fn is_muted(s: &ClusterStatus, id: &str, wall_us: u64) -> bool {
    let mut mutes =
        s.silences.iter().filter(|s| s.until_s.is_some() && !s.is_over(wall_us / clock::SECOND));
    mutes.any(|mute| mute.covers(id, Severity::Error))
}

fn time_to_open(p: &Problem) -> Duration {
    match (p.code, p.severity) {
        (Code::JobRunning | Code::JobFailed, _) => Duration::ZERO,
        (
            Code::ClusterMaintenance
            | Code::NodeMaintenance
            | Code::GroupMaintenance
            | Code::ResourceMaintenance,
            _,
        ) => FORGOTTEN,
        (
            Code::GroupDown | Code::InstanceDown | Code::SingleCopy | Code::QuorumFragile,
            Severity::Warning,
        ) => STARTS,
        _ => LASTS,
    }
}

fn time_to_close(ledger: &Ledger, id: &str, about: &About) -> Duration {
    let is_troubled = about.get("group").is_some_and(|group| ledger.troubles.contains_key(group));
    match Code::of_id(id) {
        Some(Code::JobRunning) => Duration::ZERO,
        // A failover begins the count again, and the next crash may be minutes away.
        Some(Code::ResourceUnstable) if is_troubled => Duration::MAX,
        _ if is_troubled => STAYS_UP,
        _ => LASTS,
    }
}

/// Whether a problem is only out of sight, because its node, group or disk is worse off.
fn is_hidden(s: &ClusterStatus, problems: &[Problem], id: &str, open: &Open) -> bool {
    let nodes = ["node", "peer"].map(|kind| open.about.get(kind));
    let drained = s.jobs.running().and_then(|job| job.node.as_ref());
    let is_away = |n: &NodeStatus| {
        matches!(n.state, NodeState::Down | NodeState::Joining) || Some(&n.name) == drained
    };
    let shares = |p: &Problem, kind: &str| {
        p.about.get(kind).is_some_and(|name| open.about.get(kind) == Some(name))
    };
    let is_worse = |p: &Problem| match p.code {
        Code::GroupDown => shares(p, "group") && Code::of_id(id) != Some(Code::GroupMaintenance),
        Code::MirrorUnavailable | Code::MirrorDiverged => shares(p, "disk"),
        Code::WitnessDown => Code::of_id(id) == Some(Code::WitnessUnreachable),
        _ => false,
    };
    s.nodes.iter().any(|n| nodes.contains(&Some(&n.name)) && is_away(n))
        || problems.iter().any(is_worse)
}

fn end_of_job(s: &ClusterStatus, id: &str, about: &About) -> Option<String> {
    let number = about.get("job")?;
    if Code::of_id(id) != Some(Code::JobRunning) {
        return None;
    }
    let Some(job) = s.jobs.last.as_ref().filter(|job| job.number.to_string() == *number) else {
        return Some(format!("job {number} has ended"));
    };
    let how = if job.failure.is_some() { "has stopped unfinished" } else { "is complete" };
    let took = clock::span(job.ended_us?.saturating_sub(job.began_us));
    Some(format!("job {number} ({}) {how} after {took}", job.title))
}
