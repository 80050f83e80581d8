//! The rehearsals within jobs: which groups they concern, and what their findings mean for the job.

use serde::{Deserialize, Serialize};
use wolfpack_admin::api::ClusterStatus;
use wolfpack_admin::rehearsal::Rehearsal;
use wolfpack_admin::verdict::{Evidence, Grade, Scenario};
use wolfpack_insight::verdict::Judge;
use wolfpack_insight::{clock, rehearsals};
use wolfpack_types::text::shell_word;

use crate::job::{Action, Job, Step};

/// So many findings get a line.
const SHOWN_MAX: usize = 20;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Occasion {
    /// Of this group. Any finding fails the job.
    Check(String),
    /// Of this group. Findings only warn.
    Creation(String),
    /// Of the groups on this node. The job fails if one of them has no fit node.
    Drain(String),
    /// Of all groups. Findings only warn.
    Update,
    /// Of this group, which is about to move. Its files are copied, and the next step judges the findings.
    Drill(String),
}

impl Occasion {
    pub(crate) fn step(self) -> Step {
        Step::silent(Action::Rehearse(self))
    }

    pub(crate) fn rehearsals<'a>(&self, s: &'a ClusterStatus) -> Vec<&'a Rehearsal> {
        let groups = s.groups.iter().filter(|g| match self {
            Self::Check(group) | Self::Creation(group) | Self::Drill(group) => g.name == *group,
            Self::Drain(node) => g.owner.as_ref() == Some(node),
            Self::Update => true,
        });
        groups.flat_map(|g| rehearsals::of(s, &g.name)).collect()
    }

    pub(crate) fn warn_of_one_way(&self, s: &ClusterStatus, job: &mut Job) {
        let all = self.rehearsals(s).into_iter().flat_map(|r| {
            r.open(&s.silences)
                .filter(|drift| drift.is_one_way)
                .map(|drift| (&r.group, &drift.what))
        });
        for (group, what) in all.take(SHOWN_MAX) {
            job.say(&format!("warning: for group '{group}', {what}"));
        }
    }

    pub(crate) fn conclude(&self, s: &ClusterStatus, job: &mut Job) -> Result<(), String> {
        let all = self.rehearsals(s);
        let judge = Judge::new(s, clock::now_us());
        let group_of = |r: &Rehearsal| s.groups.iter().find(|g| g.name == r.group);
        let late = all.iter().filter(|r| r.is_pending).map(|Rehearsal { node, group, .. }| {
            format!("node {node} has not rehearsed group '{group}': see 'journalctl -u wolfpack-rehearsal' there and on the owner")
        });
        let open = all.iter().flat_map(|r| {
            let problems = r.open(&s.silences).map(|drift| rehearsals::problem(&r.group, drift));
            problems.map(|problem| format!("{}: {} [{}]", problem.what, problem.advice, problem.id))
        });
        if matches!(self, Self::Check(_) | Self::Creation(_)) {
            all.iter().for_each(|rehearsal| propose(rehearsal, job));
        }
        let mut found: Vec<String> = late.chain(open).collect();
        match self {
            Self::Check(name) => {
                if all.is_empty() {
                    job.say(&format!(
                        "Nothing was rehearsed: that needs group '{name}' online, and two possible owners with wolfpack-rehearsal."
                    ));
                }
                for rehearsal in &all {
                    describe(s, rehearsal, job);
                    let moved =
                        group_of(rehearsal).filter(|g| g.owner.as_ref() != Some(&rehearsal.node));
                    let verdict =
                        moved.and_then(|g| judge.judge(g, Scenario::Move, Some(&rehearsal.node)));
                    for bar in verdict.iter().flat_map(|verdict| bars(&verdict.evidence)) {
                        if !found.contains(&bar) {
                            found.push(bar);
                        }
                    }
                }
                let group = s.groups.iter().find(|g| g.name == *name);
                if let Some(verdict) = group.and_then(|g| judge.worst(g)) {
                    job.say(&format!(
                        "Verdict {}: {}: {}",
                        verdict.scenario,
                        verdict.grade,
                        verdict.reason()
                    ));
                }
                found.truncate(SHOWN_MAX);
                if !found.is_empty() {
                    return Err(format!(
                        "not every possible owner is ready:\n{}",
                        found.join("\n")
                    ));
                }
            }
            Self::Drain(node) => {
                self.warn_of_one_way(s, job);
                let groups = s.groups.iter().filter(|g| g.owner.as_ref() == Some(node));
                let verdicts = groups.filter_map(|g| judge.judge(g, Scenario::Move, None));
                let all = verdicts.flat_map(|verdict| Vec::from_iter(bars(&verdict.evidence)));
                let all = Vec::from_iter(all.take(SHOWN_MAX));
                if !all.is_empty() {
                    return Err(format!("node {node} was not drained:\n{}", all.join("\n")));
                }
            }
            Self::Creation(_) | Self::Update => {
                found.iter().take(SHOWN_MAX).for_each(|what| job.say(&format!("warning: {what}")));
            }
            Self::Drill(_) => {}
        }
        Ok(())
    }
}

/// A line for each reason why a group would fail.
fn bars(evidence: &[Evidence]) -> impl Iterator<Item = String> {
    evidence.iter().filter(|evidence| evidence.grade == Grade::WouldFail).map(|bar| {
        match &bar.problem {
            Some(id) => format!("{}: {} [{id}]", bar.what, bar.advice),
            None => bar.what.clone(),
        }
    })
}

fn propose(Rehearsal { group, report, .. }: &Rehearsal, job: &mut Job) {
    // A renewal writes new files, and only the owner may make one.
    let (of_certbot, others): (Vec<&String>, Vec<&String>) = report
        .iter()
        .flat_map(|r| &r.proposed)
        .partition(|path| path.starts_with("/etc/letsencrypt"));
    if of_certbot.is_empty() && others.is_empty() {
        return;
    }
    job.say("The application has files that do not follow the group yet. To keep them equal on all nodes:");
    if !of_certbot.is_empty() {
        job.say(&format!("  wolfpack role add {group} certbot"));
    }
    if !others.is_empty() {
        let paths: Vec<_> = others.iter().map(|path| shell_word(path)).collect();
        job.say(&format!("  wolfpack files add {group} {}", paths.join(" ")));
    }
}

fn describe(s: &ClusterStatus, Rehearsal { group, node, report, .. }: &Rehearsal, job: &mut Job) {
    let Some(report) = report else { return };
    job.say(&format!("Node {node}, rehearsed at {}:", clock::at(report.at_us, job.began_us)));
    report.proved.iter().for_each(|what| job.say(&format!("  passed: {what}")));
    report.unknown.iter().for_each(|what| job.say(&format!("  not known: {what}")));
    for drift in report.findings.iter().filter(|drift| drift.is_wanted(group, &s.silences)) {
        job.say(&format!("  acknowledged: {}", drift.what));
    }
}
