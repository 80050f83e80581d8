//! The plans of `wolfpack drill`, and when a drill is refused. Pure.
//!
//! Half of a drill's limit is for the group to serve, and half for its way back.

mod client;
pub mod schedule;
#[cfg(test)]
mod tests;
pub(crate) mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wolfpack_admin::api::{ClusterStatus, GroupStatus, NodeState};
use wolfpack_admin::drill::{LIMIT_S_MAX, NewDrill};
use wolfpack_admin::replica::Role;
use wolfpack_admin::verdict::{Evidence, Scenario};
use wolfpack_insight::forecast::{last_start, outages};
use wolfpack_insight::instances::failing_check;
use wolfpack_insight::problems::Code;
use wolfpack_insight::story::Story;
use wolfpack_insight::verdict::Judge;
use wolfpack_insight::{clock, rehearsals};
use wolfpack_kinds::held_disk;
use wolfpack_types::disks::DiskSpec;

use crate::goal::{Delay, Goal, resources, wanted};
use crate::job::{Action, Job, Step};
use crate::rehearsal::Occasion;
use crate::replicas::Replicated;

const LIMIT_S_DEFAULT: u64 = 30;
/// A shorter silence would count as a false alarm, and teach the cluster patience (H16).
const SILENCE_S_MIN: u64 = 12;
/// The silence outlasts the longest wait for the node by this much.
const SILENCE_MARGIN_S: u64 = 5;
/// The quickest of the last moves predicts the next, because a failed drill is among them too.
const MOVES_COMPARED: usize = 3;
/// So many fit into the job's record.
const GROUPS_MAX: usize = 100;

/// What a job remembers of its drill.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Drill {
    /// For how long a group may not serve before the drill turns back.
    pub(crate) patience_s: u64,
    /// The node that falls silent, and its incarnation before that.
    pub(crate) silenced: Option<(String, u64)>,
    /// By group: what a client got before the drill.
    pub(crate) baselines: BTreeMap<String, client::Answers>,
    /// By group: the addresses that a router has answered before the drill.
    pub(crate) routed: BTreeMap<String, BTreeSet<IpAddr>>,
    /// The verdict has the failure, so a failed job would repeat it.
    pub(crate) has_recorded_failure: bool,
    pub(crate) groups: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Stage {
    /// Adds the other steps, or refuses.
    Plan(NewDrill),
    /// Notes what the group answers.
    Baseline(String),
    /// On its owner: notes whether a router answers its addresses.
    Routers(String),
    Move {
        group: String,
        to: String,
    },
    /// Cuts the step's node off for so many seconds.
    Silence(u64),
    /// Judges where the group has failed over to.
    Confirm(String),
    /// On the node where the group has served: asks the routers again, and records the result.
    Conclude(String),
    /// Gives the verdicts, after a new rehearsal.
    Verdict,
    /// Moves these groups to these nodes, whatever speaks against that.
    Return(BTreeMap<String, String>),
}

fn step(says: impl Into<String>, stage: Stage) -> Step {
    Step::new(says, Action::Drill(stage))
}

/// What a drill concerns.
pub(crate) struct Subject<'a> {
    /// The node that fails.
    node: Option<&'a String>,
    groups: Vec<&'a GroupStatus>,
}

impl<'a> Subject<'a> {
    pub(crate) fn of(s: &'a ClusterStatus, order: &NewDrill) -> Result<Self, String> {
        match (&order.group, &order.node_fails) {
            (Some(name), None) => {
                let group = s.groups.iter().find(|g| g.name.eq_ignore_ascii_case(name));
                let group = group.ok_or_else(|| format!("there is no group '{name:.64}'"))?;
                Ok(Self { node: None, groups: vec![group] })
            }
            (None, Some(name)) => {
                let node = s.nodes.iter().find(|n| n.name.eq_ignore_ascii_case(name));
                let node = &node.ok_or_else(|| format!("there is no node '{name:.64}'"))?.name;
                let groups = wanted(s).filter(|g| g.owner.as_ref() == Some(node)).collect();
                Ok(Self { node: Some(node), groups })
            }
            _ => Err("name either a group or a node that fails".into()),
        }
    }

    /// Why the drill must not begin now.
    pub(crate) fn check(
        &self,
        s: &ClusterStatus,
        order: &NewDrill,
        now_us: u64,
    ) -> Result<(), String> {
        let judge = Judge::new(s, now_us);
        for group in &self.groups {
            check_group(s, group)?;
            if others(s, group).next().is_none() {
                check_verdict(&judge, group, Scenario::Move, None)?;
                return Err(format!("no other node has rehearsed group '{}'", group.name));
            }
        }
        let Some(node) = self.node else {
            return self.groups.iter().try_for_each(|group| {
                let mut others = others(s, group);
                others.try_for_each(|to| check_verdict(&judge, group, Scenario::Move, Some(to)))
            });
        };
        for group in wanted(s) {
            let scenario = Scenario::NodeFails { node: node.clone() };
            if group.owner.as_ref() == Some(node)
                || judge.judge(group, scenario.clone(), None).is_some()
            {
                check_verdict(&judge, group, scenario, None)?;
            }
        }
        check_cluster(s, node)?;
        if self.groups.len() > GROUPS_MAX {
            return Err(format!("node '{node}' runs more than {GROUPS_MAX} groups"));
        }
        self.groups.iter().try_for_each(|group| check_crash(s, group, order.crash_safe))
    }
}

/// The other nodes that could take the group now.
fn others<'a>(s: &'a ClusterStatus, group: &'a GroupStatus) -> impl Iterator<Item = &'a String> {
    let is_up =
        |node: &&String| s.nodes.iter().any(|n| n.name == **node && n.state == NodeState::Up);
    let all = rehearsals::of(s, &group.name).map(|r| &r.node);
    all.filter(is_up).filter(|node| Some(*node) != group.owner.as_ref())
}

fn check_group(s: &ClusterStatus, group: &GroupStatus) -> Result<(), String> {
    let name = &group.name;
    if !group.instances.is_empty() {
        let front = s.groups.iter().find(|other| other.needs.contains(name));
        let instead = front.map_or("--node-fails NODE", |front| &front.name);
        return Err(format!(
            "group '{name}' runs on several nodes and never moves; run 'wolfpack drill {instead}'"
        ));
    }
    if !rehearsals::serves(s, name) {
        return Err(format!("group '{name}' is not online, or is moving"));
    }
    if let Some(why) = failing_check(s, group, resources(s, name), |_| true) {
        return Err(format!(
            "group '{name}' is unwell already, so a drill would prove nothing: {why}"
        ));
    }
    let is_worked_on = |policy: &BTreeMap<String, String>| {
        policy.get("maintenance").is_some_and(|value| value == "yes")
    };
    let owner = s.nodes.iter().filter(|n| Some(&n.name) == group.owner.as_ref());
    if let Some(n) = owner.clone().find(|n| n.state != NodeState::Up) {
        return Err(format!("node '{}' is paused, so group '{name}' could not return", n.name));
    }
    let mut policies = [&s.policy, &group.policy].into_iter().chain(owner.map(|n| &n.policy));
    if policies.any(is_worked_on) || resources(s, name).any(|r| is_worked_on(&r.policy)) {
        return Err(format!("group '{name}' is in maintenance"));
    }
    let mut findings = rehearsals::of(s, name).flat_map(|r| r.findings());
    match findings.find(|drift| drift.is_one_way) {
        Some(drift) => Err(format!("group '{name}' might not be able to return: {}", drift.what)),
        None => Ok(()),
    }
}

/// A known problem needs no outage to show it, and the move may do harm: a server with less memory
/// evicts keys. A failed attempt does not count, because only a new one ends it.
fn check_verdict(
    judge: &Judge<'_>,
    group: &GroupStatus,
    scenario: Scenario,
    to: Option<&String>,
) -> Result<(), String> {
    let name = &group.name;
    let verdict = judge.judge(group, scenario, to);
    let verdict = verdict.ok_or_else(|| format!("group '{name}' is not meant to fail over"))?;
    let mut objections = verdict.objections().filter(|evidence| match &evidence.problem {
        Some(id) if matches!(Code::of_id(id), Some(Code::DrillFailed | Code::StartFailed)) => false,
        Some(_) => !judge.is_accepted(evidence),
        None => true,
    });
    let Some(Evidence { grade, what, advice, problem, .. }) = objections.next() else {
        return Ok(());
    };
    let mut why = format!("the verdict is '{grade}': {what}");
    if let Some(id) = problem {
        why += &format!(" [{id}]\n{advice}");
    }
    Err(why)
}

fn check_cluster(s: &ClusterStatus, node: &String) -> Result<(), String> {
    if s.quorum.critical.contains(node) {
        return Err(format!(
            "without node '{node}' there would be no quorum; see 'wolfpack status'"
        ));
    }
    let copies = wanted(s).map(|g| Goal::Copied(g.name.clone()));
    if let Err(Delay::Waiting(why) | Delay::Working(why) | Delay::Failed(why)) =
        [Goal::Whole].into_iter().chain(copies).try_for_each(|goal| goal.check(s))
    {
        return Err(format!("the cluster is not whole: {why}"));
    }
    for servers in wanted(s).filter(|g| g.instances.iter().any(|i| i.node == *node)) {
        let name = &servers.name;
        let replicas = || servers.instances.iter().filter_map(|i| Some((&i.node, i.replica?)));
        if replicas().any(|(on, replica)| on == node && replica.role == Role::Primary)
            && replicas().any(|(_, replica)| replica.may_lose)
        {
            return Err(format!(
                "group '{name}' acknowledges writes before its standby has them, so they could be lost; 'wolfpack drill GROUP' waits for the standby"
            ));
        }
        if Replicated::find(s, name).is_ok_and(|database| database.needs_all_nodes()) {
            return Err(format!("the commits of group '{name}' would wait for node '{node}'"));
        }
    }
    let witness = s.quorum.witness.as_deref().and_then(|place| DiskSpec::parse(place).ok());
    let leads = s.view.as_ref().is_some_and(|view| view.leader == *node);
    if leads && matches!(witness, Some(DiskSpec::Device(_) | DiskSpec::Id(_))) {
        return Err(format!(
            "node '{node}' holds the witness disk, and may still reach it without a network; first run 'wolfpack quorum move'"
        ));
    }
    Ok(())
}

/// The cluster cannot know whether an application flushes before it acknowledges.
fn check_crash(s: &ClusterStatus, group: &GroupStatus, is_safe: bool) -> Result<(), String> {
    let has_data = group.guest.is_some()
        || resources(s, &group.name).any(|r| held_disk(&r.kind, &r.properties).is_some());
    if has_data && !is_safe {
        return Err(format!(
            "group '{}' would be killed, and lose what it has not flushed to its disk. If it acknowledges only flushed writes, as PostgreSQL and MariaDB do by default, add --crash-safe",
            group.name
        ));
    }
    Ok(())
}

/// Returns the steps. `is_fenced`: whether a fencing agent would switch a node off.
pub(crate) fn plan(
    s: &ClusterStatus,
    story: &Story,
    order: &NewDrill,
    now_us: u64,
    is_fenced: impl Fn(&str) -> bool,
    job: &mut Job,
) -> Result<Vec<Step>, String> {
    let subject = Subject::of(s, order)?;
    subject.check(s, order, now_us).map_err(refusal)?;
    if let Some(node) = subject.node.filter(|node| is_fenced(node)) {
        let why =
            format!("a fencing agent would switch node '{node}' off, and it might not return");
        return Err(refusal(why));
    }
    let groups = &subject.groups;
    let wait_ms = groups.iter().filter_map(|g| Some(g.failover.as_ref()?.ms)).max().unwrap_or(0);
    let silence_s = subject.node.map(|_| SILENCE_S_MIN.max(wait_ms / 1000 + SILENCE_MARGIN_S));
    let start_us = groups.iter().filter_map(|g| last_start(story, &g.name)).max().unwrap_or(0);
    // A start elsewhere has cold caches, and may have to recover.
    let usual_s = 2 * (silence_s.unwrap_or(0) + 3 * start_us / clock::SECOND);
    let limit_s = order.limit_s.unwrap_or_else(|| usual_s.clamp(LIMIT_S_DEFAULT, LIMIT_S_MAX));
    let least_s = 2 * silence_s.unwrap_or(1);
    if !(least_s..=LIMIT_S_MAX).contains(&limit_s) {
        return Err(format!("the limit of this drill must be from {least_s} to {LIMIT_S_MAX} s"));
    }
    let moves = outages(story, 0, true);
    for group in groups {
        let last_us = moves
            .get(group.name.as_str())
            .and_then(|all| all.iter().take(MOVES_COMPARED).min().copied());
        job.say(&expectation(
            group,
            subject.node.is_some(),
            last_us,
            last_start(story, &group.name),
        ));
    }
    job.say(&format!(
        "A group that does not serve within {} returns at once, so that no outage should exceed {limit_s} s.",
        clock::span(limit_s * clock::SECOND / 2)
    ));
    let spread = s.groups.iter().filter(|g| match subject.node {
        Some(_) => !g.instances.is_empty(),
        None => groups.iter().any(|drilled| drilled.needs.contains(&g.name)),
    });
    let node = s.nodes.iter().find(|n| Some(&n.name) == subject.node);
    job.drill = Some(Drill {
        patience_s: limit_s / 2 - silence_s.unwrap_or(0),
        silenced: node.map(|n| (n.name.clone(), n.incarnation.unwrap_or(0))),
        groups: groups.iter().copied().chain(spread).map(|g| g.name.clone()).collect(),
        ..Drill::default()
    });
    let mut steps = Vec::new();
    for group in groups {
        steps.extend(
            group.owner.iter().map(|node| step("", Stage::Routers(group.name.clone())).on(node)),
        );
        steps.extend(
            others(s, group)
                .next()
                .map(|node| step("", Stage::Baseline(group.name.clone())).on(node)),
        );
    }
    match subject.node.zip(silence_s) {
        Some((node, silence_s)) => {
            job.say(&format!("Node {node} will be unreachable for {silence_s} s, also over ssh. Meanwhile the cluster has no spare, as after a real failure."));
            steps.extend(failure(s, node, groups, silence_s));
        }
        None => steps.extend(groups.iter().flat_map(|group| tour(s, group))),
    }
    steps.push(Step::silent(Action::Commit));
    steps.extend(groups.iter().map(|g| rehearse(g)));
    steps.push(step("", Stage::Verdict));
    Ok(steps)
}

pub(crate) fn refusal(why: String) -> String {
    format!("the drill is refused: {why}")
}

fn expectation(
    group: &GroupStatus,
    fails: bool,
    move_us: Option<u64>,
    start_us: Option<u64>,
) -> String {
    let each_move = match (&group.guest, move_us, start_us) {
        (Some(_), ..) => "a pause, or a reboot if the guest cannot migrate,".into(),
        (None, Some(us), _) => format!("about {}", clock::span(us)),
        (None, None, Some(us)) => format!("its stop and a start of about {}", clock::span(us)),
        (None, None, None) => "its stop and its start".into(),
    };
    let name = &group.name;
    match group.failover.as_ref().filter(|_| fails) {
        Some(time) => format!(
            "Expected outage of group '{name}': {} and its start, then {each_move} for the move back.",
            clock::span(time.ms * 1000)
        ),
        None => format!("Expected outage of group '{name}': {each_move} for each move."),
    }
}

fn rehearse(group: &GroupStatus) -> Step {
    Occasion::Drill(group.name.clone()).step()
}

fn return_to<'a>(node: &String, groups: impl IntoIterator<Item = &'a GroupStatus>) -> Step {
    let homes = groups.into_iter().map(|g| (g.name.clone(), node.clone()));
    step(format!("return to {node}"), Stage::Return(homes.collect()))
}

/// Each move is watched by the node that the group leaves.
fn tour(s: &ClusterStatus, group: &GroupStatus) -> Vec<Step> {
    let name = &group.name;
    let Some(home) = &group.owner else { return Vec::new() };
    let mut steps = vec![Step::on_failure(return_to(home, [group]))];
    let mut from = home;
    for to in others(s, group).chain([home]) {
        if from != home {
            let copies = group.needs.iter().map(|servers| Goal::Copied(servers.clone()));
            steps.extend(copies.map(|goal| Step::change("", Vec::new(), goal)));
            steps.push(rehearse(group));
        }
        let stage = Stage::Move { group: name.clone(), to: to.clone() };
        let mut leg =
            step(format!("move group '{name}' to {to}, and ask it as a client"), stage).on(from);
        if to == home {
            // If its home fails, the group goes where it has just served.
            steps.push(Step::silent(Action::Commit));
            leg = leg.undone_by(return_to(from, [group]));
        }
        steps.push(leg);
        from = to;
    }
    steps
}

/// The silenced node judges the groups when it is back: before that, none could return to it.
fn failure(s: &ClusterStatus, node: &String, groups: &[&GroupStatus], silence_s: u64) -> Vec<Step> {
    let back = (!groups.is_empty()).then(|| return_to(node, groups.iter().copied()));
    let silence =
        step(format!("fall silent for {silence_s} s"), Stage::Silence(silence_s)).on(node);
    let mut steps = vec![silence.undone_by_all(Vec::from_iter(back.clone()))];
    steps.extend(groups.iter().map(|g| {
        step(format!("ask group '{}' as a client", g.name), Stage::Confirm(g.name.clone())).on(node)
    }));
    steps.push(Step::change(
        format!("wait until node {node} has up-to-date copies"),
        Vec::new(),
        Goal::Whole,
    ));
    let spread = wanted(s).filter(|g| !g.instances.is_empty());
    steps.extend(spread.map(|g| Step::change("", Vec::new(), Goal::Copied(g.name.clone()))));
    steps.extend(groups.iter().map(|g| rehearse(g)));
    steps.extend(back);
    steps
}

impl Drill {
    pub(crate) const fn timeout(&self) -> Duration {
        Duration::from_secs(self.patience_s)
    }
}
