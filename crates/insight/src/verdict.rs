//! Judges whether each group would survive a failure or a move. Every command, page, metric and job
//! takes its answer from here. Pure.
//!
//! The evidence against a group is the cluster's problems, so a verdict never contradicts `status`.
//! The evidence for it is a current rehearsal or a drill on each node that could take it.

mod threat;

use std::collections::BTreeMap;

use wolfpack_admin::api::{ClusterStatus, GroupStatus, NodeState};
use wolfpack_admin::drill::DrillResult;
use wolfpack_admin::forecast::Forecast;
use wolfpack_admin::rehearsal::Rehearsal;
use wolfpack_admin::verdict::{Evidence, Grade, Scenario, Verdict};
use wolfpack_kinds::held_disk;
use wolfpack_types::event::Severity;
use wolfpack_types::objects::{GroupState, Wanted};

use crate::clock::{self, DAY_SECONDS, SECOND};
use crate::problems::{Code, Problem};
use crate::{readiness, rehearsals};

const WITNESS: &str = "(witness)";
/// Much changes that no fingerprint has, such as switches and backends.
const PROOF_LASTS_US: u64 = 90 * DAY_SECONDS * SECOND;

/// The evidence of one status, indexed by group.
#[derive(Debug)]
pub struct Judge<'a> {
    s: &'a ClusterStatus,
    now_us: u64,
    /// The problems that name no group are under the empty name.
    problems: BTreeMap<String, Vec<Problem>>,
    rehearsals: BTreeMap<&'a str, Vec<&'a Rehearsal>>,
}

/// The worst verdict of each group that has one.
#[must_use]
pub fn all(s: &ClusterStatus, now_us: u64) -> Vec<Verdict> {
    let judge = Judge::new(s, now_us);
    s.groups.iter().filter_map(|group| judge.worst(group)).collect()
}

/// A piece of evidence with its age.
#[must_use]
pub fn dated(evidence: &Evidence, now_us: u64) -> String {
    match evidence.at_us {
        Some(at_us) => {
            format!("{} ({} ago)", evidence.what, clock::span(now_us.saturating_sub(at_us)))
        }
        None => evidence.what.clone(),
    }
}

fn evidence(grade: Grade, what: String, advice: &str) -> Evidence {
    Evidence { grade, what, advice: advice.into(), problem: None, at_us: None }
}

fn objection(grade: Grade, problem: &Problem) -> Evidence {
    Evidence {
        problem: Some(problem.id.clone()),
        ..evidence(grade, problem.what.clone(), &problem.advice)
    }
}

fn worst_grade(evidence: &[Evidence]) -> Grade {
    evidence.iter().map(|evidence| evidence.grade).max().unwrap_or(Grade::Doubtful)
}

impl<'a> Judge<'a> {
    #[must_use]
    pub fn new(s: &'a ClusterStatus, now_us: u64) -> Self {
        let mut holders = BTreeMap::new();
        for r in &s.resources {
            holders.insert(("resource", r.name.as_str()), &r.group);
            if let Some((disk, _)) = held_disk(&r.kind, &r.properties) {
                holders.insert(("disk", disk), &r.group);
            }
        }
        let mut problems: BTreeMap<String, Vec<Problem>> = BTreeMap::new();
        for problem in readiness::found(s) {
            let part = ["resource", "disk"]
                .into_iter()
                .find_map(|kind| Some((kind, problem.about.get(kind)?.as_str())));
            let group = match (problem.group(), part) {
                (Some(group), _) => group.clone(),
                (None, Some(part)) if let Some(&group) = holders.get(&part) => group.clone(),
                (None, Some(_)) => continue,
                (None, None) => String::new(),
            };
            problems.entry(group).or_default().push(problem);
        }
        let mut rehearsals: BTreeMap<&str, Vec<&Rehearsal>> = BTreeMap::new();
        for rehearsal in &s.rehearsals {
            rehearsals.entry(&rehearsal.group).or_default().push(rehearsal);
        }
        Self { s, now_us, problems, rehearsals }
    }

    /// The worst verdict of all single failures.
    #[must_use]
    pub fn worst(&self, g: &GroupStatus) -> Option<Verdict> {
        let critical = self.s.quorum.critical.iter();
        let lost = g.owner.iter().chain(g.instances.iter().map(|i| &i.node)).chain(critical);
        let scenarios = lost.map(|voter| match voter.as_str() {
            WITNESS => Scenario::WitnessFails,
            node => Scenario::NodeFails { node: node.into() },
        });
        let verdicts = scenarios.filter_map(|scenario| self.judge(g, scenario, None));
        verdicts.min_by_key(|verdict| std::cmp::Reverse(verdict.grade))
    }

    /// `taker`: the group's next owner, if that is known.
    ///
    /// There is no verdict without quorum, nor for a group that is to be offline, that has priority
    /// 0, or that only provides the servers of another group.
    #[must_use]
    pub fn judge(
        &self,
        g: &GroupStatus,
        scenario: Scenario,
        taker: Option<&String>,
    ) -> Option<Verdict> {
        let is_needed = || self.s.groups.iter().any(|other| other.needs.contains(&g.name));
        let is_idle = g.wanted == Wanted::Offline || g.state == GroupState::Offline && g.as_wanted;
        if is_idle || !self.s.quorum.has_quorum || !g.instances.is_empty() && is_needed() {
            return None;
        }
        let lost = match &scenario {
            Scenario::NodeFails { node } => Some(node.as_str()),
            Scenario::WitnessFails => Some(WITNESS),
            Scenario::Move => None,
        };
        let mut takers = Vec::new();
        let mut all = match lost {
            Some(lost) if self.s.quorum.critical.iter().any(|voter| voter == lost) => {
                vec![self.quorum_ends(g, lost)]
            }
            None if !g.instances.is_empty() => return None,
            Some(lost) if g.owner.as_deref() != Some(lost) => vec![stays(g, lost)],
            _ => {
                takers = taker.map_or_else(|| self.takers(g, lost.is_some()), |node| vec![node]);
                let is_manual = g.policy.get("priority").is_some_and(|priority| priority == "0");
                if is_manual && (lost.is_some() || takers.is_empty()) {
                    return None;
                }
                self.hand_over(g, &mut takers, lost)
            }
        };
        // Among equals, a problem says more than what is only missing.
        all.sort_by_key(|evidence| (std::cmp::Reverse(evidence.grade), evidence.problem.is_none()));
        let drills = self.rehearsals_of(g).filter(|r| takers.contains(&&r.node));
        let passed = drills.flat_map(|r| &r.drills).filter(|drill| drill.failure.is_none());
        let fits = |drill: &DrillResult| drill.failed_node.is_some() == lost.is_some();
        Some(Verdict {
            group: g.name.clone(),
            grade: worst_grade(&all),
            measured: passed.max_by_key(|drill| (fits(drill), drill.at_us)).cloned(),
            evidence: all,
            scenario,
        })
    }

    /// Whether the evidence only casts doubt, and somebody has acknowledged it.
    #[must_use]
    pub fn is_accepted(&self, evidence: &Evidence) -> bool {
        let is_silenced = |id: &String| {
            self.s.silences.iter().any(|s| s.until_s.is_none() && s.covers(id, Severity::Info))
        };
        evidence.grade == Grade::Doubtful && evidence.problem.as_ref().is_some_and(is_silenced)
    }

    /// Whether a rehearsal or a drill has found no way from clients to the group's present owner.
    pub(crate) fn doubts_owner(&self, g: &GroupStatus) -> bool {
        let codes = [Code::Unreachable, Code::PortClosed, Code::DrillFailed];
        self.problems_of(g).any(|p| codes.contains(&p.code) && p.node() == g.owner.as_ref())
    }

    /// Adds the verdicts to the core's forecast of a scenario, and their objections to its clauses.
    pub fn complete(&self, forecast: &mut Forecast, scenario: &Scenario) {
        if let Scenario::NodeFails { node } = scenario {
            forecast.quorum_holds &= !self.s.quorum.critical.contains(node);
        }
        let takers = BTreeMap::from_iter(forecast.moves.iter().map(|m| (&m.group, &m.to)));
        let is_hit = |g: &&GroupStatus| {
            !forecast.quorum_holds
                || takers.contains_key(&g.name)
                || forecast.stranded.contains_key(&g.name)
        };
        let judge = |g: &GroupStatus| {
            let scenario = match (scenario, &g.owner) {
                // In a site's failure, each group loses its own node.
                (Scenario::NodeFails { .. }, Some(owner)) if forecast.quorum_holds => {
                    Scenario::NodeFails { node: owner.clone() }
                }
                _ => scenario.clone(),
            };
            let mut verdict = self.judge(g, scenario, takers.get(&g.name).copied())?;
            // The planner also knows capacities and sites.
            if verdict.grade != Grade::WouldFail
                && !(forecast.quorum_holds && takers.contains_key(&g.name))
            {
                let what = format!("no node could run group '{}'", g.name);
                verdict.evidence.insert(0, evidence(Grade::WouldFail, what, ""));
                verdict.grade = Grade::WouldFail;
            }
            Some(verdict)
        };
        let verdicts = Vec::from_iter(self.s.groups.iter().filter(is_hit).filter_map(judge));
        let objections = verdicts.iter().flat_map(Verdict::objections);
        for objection in objections.filter(|evidence| evidence.problem.is_some()) {
            if !forecast.unready.contains(&objection.what) {
                forecast.unready.push(objection.what.clone());
            }
        }
        forecast.verdicts = verdicts;
    }

    fn problems_of(&self, g: &'a GroupStatus) -> impl Iterator<Item = &Problem> {
        let names = [g.name.as_str(), ""].into_iter().chain(g.needs.iter().map(String::as_str));
        names.filter_map(|name| self.problems.get(name)).flatten()
    }

    fn rehearsals_of(&self, g: &GroupStatus) -> impl Iterator<Item = &'a Rehearsal> {
        self.rehearsals.get(g.name.as_str()).into_iter().flatten().copied()
    }

    /// The first problem with one of these codes, or else the bare fact.
    fn explained(&self, g: &GroupStatus, codes: &[Code], fact: String, advice: &str) -> Evidence {
        let cause = codes.iter().find_map(|code| self.problems_of(g).find(|p| p.code == *code));
        match cause {
            Some(cause) => objection(Grade::WouldFail, cause),
            None => evidence(Grade::WouldFail, fact, advice),
        }
    }

    fn quorum_ends(&self, g: &GroupStatus, lost: &str) -> Evidence {
        let voter = if lost == WITNESS { "the witness".into() } else { format!("node '{lost}'") };
        let fact = format!("the loss of {voter} would end the quorum");
        self.explained(g, threat::TO_QUORUM, fact, "'wolfpack quorum explain' shows the votes")
    }

    /// The nodes to which the core could send the group.
    fn takers(&self, g: &GroupStatus, is_failure: bool) -> Vec<&'a String> {
        // Neither a missing proof of death nor maintenance stops an administrator's move.
        let is_only_held_back = g.unproven.is_some()
            || self.problems_of(g).any(|p| threat::MAINTENANCE.contains(&p.code));
        if g.failover.is_none() && (is_failure || !is_only_held_back) {
            return Vec::new();
        }
        let owners = Vec::from_iter(self.rehearsals_of(g).map(|r| &r.node));
        let others = self.s.nodes.iter().filter(|n| {
            n.state == NodeState::Up
                && Some(&n.name) != g.owner.as_ref()
                && (owners.is_empty() || owners.contains(&&n.name))
        });
        others.map(|n| &n.name).collect()
    }

    /// The evidence for a change of owner. It leaves the takers that the core would choose from.
    fn hand_over(
        &self,
        g: &GroupStatus,
        takers: &mut Vec<&String>,
        lost: Option<&str>,
    ) -> Vec<Evidence> {
        if takers.is_empty() {
            let fact = format!("no other node can take group '{}'", g.name);
            return vec![self.explained(g, threat::TO_PLACEMENT, fact, "")];
        }
        let is_avoided = |node: &String| {
            self.problems_of(g).any(|p| p.node() == Some(node) && threat::is_avoided(p))
        };
        if !takers.iter().all(|node| is_avoided(node)) {
            takers.retain(|node| !is_avoided(node));
        }
        let mut all = Vec::from_iter(self.problems_of(g).filter_map(|problem| {
            Some(objection(threat::of(problem, g, takers, lost.is_some())?, problem))
        }));
        all.extend(takers.iter().map(|node| self.support(g, node)));
        all
    }

    /// The best evidence that the group would run on the node.
    fn support(&self, g: &GroupStatus, node: &String) -> Evidence {
        let name = &g.name;
        let rehearsal = self.rehearsals_of(g).find(|r| r.node == *node);
        let check = format!("run 'wolfpack role check {name}'");
        let Some((rehearsal, report)) = rehearsal.and_then(|r| Some((r, r.report.as_ref()?)))
        else {
            let what = format!("node '{node}' has not rehearsed group '{name}' yet");
            return evidence(Grade::Doubtful, what, &check);
        };
        let at = |at_us, evidence| Evidence { at_us: Some(at_us), ..evidence };
        if rehearsals::is_old(report, self.now_us) {
            let what = format!("the last rehearsal on node '{node}' is too old");
            return at(report.at_us, evidence(Grade::Doubtful, what, &check));
        }
        let last = rehearsal.drills.iter().max_by_key(|drill| drill.at_us);
        let passed = last.filter(|drill| drill.failure.is_none());
        let mut what = format!("node '{node}' has rehearsed it");
        match passed {
            Some(drill) if drill.is_unasked => {
                what += ", and has started it in a drill, but no node can ask it as a client";
                return at(report.at_us, evidence(Grade::Expected, what, ""));
            }
            Some(drill) if drill.basis != report.basis => {
                what += ", but has changed since its drill";
            }
            Some(drill) if self.now_us.abs_diff(drill.at_us) > PROOF_LASTS_US => {
                what += ", but its drill is older than 90 days";
            }
            Some(drill) => return at(drill.at_us, evidence(Grade::Proved, outcome(drill), "")),
            None => {}
        }
        let advice = format!("'wolfpack drill {name}' proves it");
        at(report.at_us, evidence(Grade::Expected, what, &advice))
    }
}

/// The evidence for a group whose owner is not the lost voter.
fn stays(g: &GroupStatus, lost: &str) -> Evidence {
    let instances = g.instances.iter().filter(|i| i.state == GroupState::Online && !i.is_stopped());
    let nodes = g.owner.iter().chain(instances.map(|i| &i.node));
    match nodes.into_iter().find(|node| *node != lost) {
        Some(node) => evidence(Grade::Expected, format!("it keeps running on node '{node}'"), ""),
        None => {
            let what = format!("group '{}' runs on no other node", g.name);
            evidence(Grade::WouldFail, what, &format!("see 'wolfpack why group {}'", g.name))
        }
    }
}

/// A drill that has passed, as a clause.
#[must_use]
pub fn outcome(drill: &DrillResult) -> String {
    let how = if drill.failed_node.is_some() { "failover" } else { "move" };
    let after = drill.outage_ms.map(|ms| format!(" after {}", clock::span(ms * 1000)));
    let did = if drill.is_unasked { "started" } else { "served" };
    format!("it {did} on node '{}'{} in a drill's {how}", drill.node, after.unwrap_or_default())
}

#[cfg(test)]
mod tests;
