//! Planned work among the problems: a job stands in place of what it causes. Pure.

use wolfpack_admin::api::{ClusterStatus, GroupStatus, NodeState};
use wolfpack_admin::jobs::{Phase, Summary};
use wolfpack_types::event::Severity;
use wolfpack_types::objects::GroupState;

use crate::problems::{Code, Problem};

pub(crate) fn apply(s: &ClusterStatus, all: &mut Vec<Problem>) {
    for job in s.jobs.failed.iter().filter(|job| !is_settled(s, job)) {
        all.retain(|p| p.code != Code::NodePaused || p.node() != job.drained());
        all.insert(0, failed(job));
    }
    if let Some(job) = s.jobs.running() {
        all.retain(|problem| !is_ordered(job, problem));
        all.insert(0, stalled(s, job).unwrap_or_else(|| running(job)));
    }
}

/// Whether somebody has dealt with the node that a failed job has left paused.
#[must_use]
pub fn is_settled(s: &ClusterStatus, job: &Summary) -> bool {
    let node = s.nodes.iter().find(|n| Some(&n.name) == job.drained());
    node.is_some_and(|n| matches!(n.state, NodeState::Up | NodeState::Evicted))
}

fn is_ordered(job: &Summary, p: &Problem) -> bool {
    // A role's new mirror has the name of its group.
    if p.group().or_else(|| p.about.get("disk")).is_some_and(|name| job.groups.contains(name)) {
        let drill_has_failed = job.phase == Phase::Silent && job.failure.is_some();
        return p.severity < Severity::Error || p.code == Code::GroupDown && !drill_has_failed;
    }
    let Some(node) = job.node.as_ref() else {
        return false;
    };
    if p.severity >= Severity::Error {
        return false;
    }
    match p.code {
        Code::NodePaused => p.node() == Some(node),
        Code::NodeDown | Code::NodeSilent => p.node() == job.absent(),
        Code::QuorumFragile | Code::Regrouping => true,
        _ => p.explained_by.as_ref() == Some(node),
    }
}

/// The job has stopped a group, and does not get on.
fn stalled(s: &ClusterStatus, job: &Summary) -> Option<Problem> {
    let Summary { number, title, .. } = job;
    let why = job.stall.as_ref()?;
    let is_down = |g: &&GroupStatus| g.state == GroupState::Offline && job.groups.contains(&g.name);
    let group = &s.groups.iter().find(is_down)?.name;
    let what = format!("group '{group}' is down, and job {number} ({title}) is stalled: {why}");
    let advice = "'wolfpack job show' has its steps, and 'wolfpack job cancel' undoes them";
    Some(Code::JobStalled.error(&[&number.to_string()], what, advice))
}

fn running(job: &Summary) -> Problem {
    let Summary { number, title, step, steps, doing, .. } = job;
    let mut what = match job.drained() {
        Some(node) => format!("node '{node}' is being updated by job {number}"),
        None => format!("job {number} ({title}) is under way"),
    };
    if *step > 0 {
        what.push_str(&format!(", step {step} of {steps}"));
    }
    if !doing.is_empty() {
        what.push_str(&format!(": {doing}"));
    }
    let advice = "'wolfpack job show' follows it, and 'wolfpack job cancel' stops it";
    Problem {
        since_us: Some(job.began_us),
        ..Code::JobRunning.note(&[&number.to_string()], what, advice)
    }
}

fn failed(job: &Summary) -> Problem {
    let Summary { number, title, .. } = job;
    let why = job.failure.as_deref().unwrap_or_default();
    let then = match job.drained() {
        Some(node) => format!("node '{node}' stays paused: repair it first, then resume it"),
        None => format!(
            "if they were undone, repeat the command, or run 'wolfpack problem ack job-failed/{number}'"
        ),
    };
    let what = format!("job {number} ({title}) has failed: {why}");
    let advice = format!("'wolfpack job show {number}' has its steps; {then}");
    Problem {
        since_us: job.ended_us,
        ..Code::JobFailed.error(&[&number.to_string()], what, advice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::status;

    #[test]
    fn a_stalled_job_is_an_error_while_its_group_is_down() {
        let lost = Some("node 'a' is down".to_owned());
        for (state, stall, expected) in [
            (GroupState::Offline, lost.clone(), (Code::JobStalled, Severity::Error)),
            (GroupState::Offline, None, (Code::JobRunning, Severity::Info)),
            (GroupState::Online, lost, (Code::JobRunning, Severity::Info)),
        ] {
            let mut s = status();
            let mut all = Vec::new();
            s.groups[0].state = state;
            let groups = vec![s.groups[0].name.clone()];
            s.jobs.last = Some(Summary { groups, stall, ..Summary::default() });
            apply(&s, &mut all);
            assert_eq!(Vec::from_iter(all.iter().map(|p| (p.code, p.severity))), [expected]);
        }
    }
}
