//! The findings of rehearsals as problems, and the rehearsal before a planned move.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use wolfpack_admin::api::{ClusterStatus, Request};
use wolfpack_admin::files::Copy;
use wolfpack_admin::programs::{FILES, REHEARSAL};
use wolfpack_admin::rehearsal::{Drift, DriftCode, Rehearsal, Report};
use wolfpack_admin::verdict::Scenario;
use wolfpack_client::ClientError;
use wolfpack_types::objects::{GroupState, ResourceState};

use crate::problems::{Code, Problem};
use crate::verdict::Judge;
use crate::{Service, clock};

/// A new group has so long for its first rehearsal.
const FIRST_MS: u64 = 60_000;
/// A thorough rehearsal is due every hour.
const REPORT_LASTS_US: u64 = 3 * 3600 * clock::SECOND;
/// A move may be urgent, so after this time it goes by the former rehearsal.
const BEFORE_MOVE: Duration = Duration::from_secs(5);
/// A copy of files shows after 10 s that it is a long one, and is then waited for to its end.
const COPY_BEGINS: Duration = Duration::from_secs(15);
const COPY_MAX: Duration = Duration::from_mins(30);

#[must_use]
pub fn problem(group: &str, drift: &Drift) -> Problem {
    let code = Code::of_id(drift.code.name()).unwrap_or(Code::NodeDiffers);
    let what = format!("for group '{group}', {}", drift.what);
    code.warning(&[group, &drift.node, &drift.label()], what, &drift.remedy).barring(drift.bars)
}

pub(crate) fn problems(s: &ClusterStatus) -> Vec<Problem> {
    let old = s
        .resources
        .iter()
        .filter(|r| r.state == ResourceState::Online && r.since_ms.is_none_or(|ms| ms > FIRST_MS));
    let old: BTreeSet<&String> = old.map(|r| &r.group).collect();
    // Until its last node is done, an update makes the nodes differ.
    let updated = s.jobs.running().and_then(|job| job.node.as_ref());
    let mut all = Vec::new();
    for rehearsal @ Rehearsal { group, node, report, .. } in &s.rehearsals {
        let open = rehearsal.open(&s.silences);
        all.extend(open.map(|drift| {
            problem(group, drift)
                .explained_by(updated.filter(|_| drift.code == DriftCode::NodeDiffers))
        }));
        let is_missing = report.as_ref().is_none_or(|report| is_old(report, clock::now_us()));
        if is_missing && old.contains(group) && s.unrehearsed.is_empty() && serves(s, group) {
            let when =
                if report.is_some() { "for hours, or the nodes' clocks differ" } else { "yet" };
            let what = format!("node '{node}' has not rehearsed group '{group}' {when}");
            all.push(
                Code::Unrehearsed
                    .warning(&[group, node], what, format!("run 'wolfpack role check {group}'"))
                    .explained_by(node),
            );
        }
    }
    // A group that is offline has no rehearsals.
    for list in &s.files {
        let open = list.findings().filter(|drift| !drift.is_wanted(&list.group, &s.silences));
        all.extend(open.map(|drift| problem(&list.group, drift)));
        for Copy { node, report, .. } in &list.copies {
            let Some(undone) = report.as_ref().and_then(|r| r.undone.as_ref()) else { continue };
            let group = &list.group;
            let advice = format!(
                "edit on the owner. To have these changes after all, run 'wolfpack files sync {group} --from {node}'; \
                 exclude what a program writes there"
            );
            let what = format!("for group '{group}', {undone}");
            all.push(Code::FilesUndone.warning(&[group, node], what, advice));
        }
    }
    // Several standbys may miss the same address of the owner.
    let mut named = BTreeSet::new();
    all.retain(|problem| named.insert(problem.id.clone()));
    all.extend(s.unrehearsed.iter().map(|node| {
        let what = format!("node '{node}' rehearses no failover, so a difference would go unnoticed");
        let advice = "read 'journalctl -u wolfpack-rehearsal' there, then run 'systemctl restart wolfpack-rehearsal'";
        Code::ProgramSilent.warning(&[node, REHEARSAL.name], what, advice).explained_by(node)
    }));
    all.extend(s.uncopied.iter().map(|node| {
        let what = format!("node '{node}' copies no files, so a failover could bring back older ones");
        let advice = "read 'journalctl -u wolfpack-files' there, then run 'systemctl restart wolfpack-files'";
        Code::ProgramSilent.warning(&[node, FILES.name], what, advice).explained_by(node)
    }));
    all.extend(s.stalled.iter().map(|node| {
        let what = format!("writes to the database of node '{node}' fail, hang or take seconds, and so would a failover");
        Code::NodeStalled.warning(&[node], what, "check the disk of its state directory: see 'dmesg' there, and end a freeze with 'fsfreeze -u'").barring(true)
    }));
    all
}

pub(crate) const fn is_old(report: &Report, now_us: u64) -> bool {
    now_us.saturating_sub(report.at_us) > REPORT_LASTS_US
}

/// Only then can its owner observe it.
#[must_use]
pub fn serves(s: &ClusterStatus, group: &str) -> bool {
    s.groups
        .iter()
        .any(|g| g.name == group && g.state == GroupState::Online && g.moving_to.is_none())
}

/// The nodes that can rehearse a group now.
pub fn of<'a>(s: &'a ClusterStatus, group: &'a str) -> impl Iterator<Item = &'a Rehearsal> {
    s.rehearsals.iter().filter(move |r| r.group == group && serves(s, group))
}

/// Whether an acknowledgement outlasts its problem: a wanted difference stays wanted as long as its group exists.
#[must_use]
pub fn is_lasting(s: &ClusterStatus, id: &str) -> bool {
    let mut parts = id.split('/');
    parts.next().is_some_and(|code| DriftCode::LASTING.iter().any(|c| c.name() == code))
        && parts.next().is_some_and(|group| s.groups.iter().any(|g| g.name == group))
}

/// The nodes that are still to copy the group's files, for a request that was made at this time.
#[must_use]
pub fn copying<'a>(s: &'a ClusterStatus, group: &str, asked: Instant) -> Vec<&'a str> {
    let all = Vec::from_iter(s.files.iter().filter(|l| l.group == group).flat_map(|l| &l.copies));
    let is_long = all.iter().flat_map(|copy| &copy.report).any(|report| report.is_copying);
    let is_in_time = asked.elapsed() < if is_long { COPY_MAX } else { COPY_BEGINS };
    all.iter().filter(|copy| copy.is_pending && is_in_time).map(|copy| &*copy.node).collect()
}

/// Copies the group's files, rehearses, and returns the warnings for a move to `to`, or to any node.
///
/// # Errors
/// The service does not answer, or the caller is no operator.
pub fn before_move(
    service: &Service,
    group: &str,
    to: Option<&str>,
) -> Result<Vec<String>, ClientError> {
    let mut s = service.summary()?;
    let began = Instant::now();
    let mut is_pending = of(&s, group).next().is_some();
    let has_files = s.files.iter().any(|list| list.group == group);
    if (has_files || is_pending && s.unrehearsed.is_empty()) && s.stalled.is_empty() {
        service.ask(&Request::GroupRehearse { group: group.into() })?;
        let mut is_copying = has_files;
        while is_copying || is_pending && began.elapsed() < BEFORE_MOVE {
            std::thread::sleep(Duration::from_millis(100));
            s = service.summary()?;
            is_pending = of(&s, group).any(|r| r.is_pending);
            is_copying = !copying(&s, group, began).is_empty();
        }
    }
    let judge = Judge::new(&s, clock::now_us());
    let moved = s.groups.iter().find(|g| g.name == group);
    let verdict = moved.and_then(|g| judge.judge(g, Scenario::Move, to.map(Into::into).as_ref()));
    let problems = verdict.iter().flat_map(|v| v.objections()).filter(|e| e.problem.is_some());
    let late = is_pending.then(|| "not all nodes have rehearsed this move in time".into());
    Ok(problems.map(|evidence| evidence.what.clone()).chain(late).collect())
}

#[cfg(test)]
mod tests {
    use wolfpack_admin::silence::Silence;
    use wolfpack_types::event::Severity;

    use super::*;
    use crate::fixtures::status;

    fn found(node: &str, code: DriftCode) -> Vec<Rehearsal> {
        let thing = "file /etc/it's $(x)".into();
        let drift = Drift::new(code, node, thing, String::new(), String::new());
        let report =
            Some(Report { findings: vec![drift], at_us: clock::now_us(), ..Report::default() });
        vec![Rehearsal {
            group: "web".into(),
            node: node.into(),
            is_pending: false,
            report,
            drills: Vec::new(),
        }]
    }

    #[test]
    fn a_wanted_difference_stays_wanted_after_a_move_and_hides_nothing_else() {
        let mut s = ClusterStatus { rehearsals: found("b", DriftCode::NodeDiffers), ..status() };
        let problem = problems(&s).remove(0).id;
        assert_eq!(problem, "node-differs/web/b/file:/etc/it-s---x-");
        assert!(
            is_lasting(&s, &problem)
                && !is_lasting(&s, "node-differs/gone/b/x")
                && !is_lasting(&s, "group-down/web")
        );
        s.silences = vec![Silence {
            from_s: None,
            problem,
            by: "root".into(),
            comment: String::new(),
            until_s: None,
            severity: Severity::Warning,
            sides: Vec::new(),
        }];
        for code in DriftCode::LASTING {
            s.rehearsals = found("a", code);
            let codes = Vec::from_iter(problems(&s).iter().map(|p| p.code.name()));
            assert_eq!(
                codes,
                Vec::from_iter((code != DriftCode::NodeDiffers).then_some(code.name()))
            );
        }
    }

    #[test]
    fn a_rehearsal_that_has_not_run_is_not_well() {
        let mut s = ClusterStatus { rehearsals: found("b", DriftCode::NodeLacks), ..status() };
        s.rehearsals[0].report = None;
        s.resources.iter_mut().for_each(|r| r.since_ms = Some(FIRST_MS));
        assert_eq!(problems(&s), []);
        s.resources[0].since_ms = Some(FIRST_MS + 1);
        assert_eq!(problems(&s)[0].id, "unrehearsed/web/b");
    }
}
