//! A job and its steps, as the database keeps them, and how it advances or is undone.
//!
//! During an update of Wolfpack two releases work on one job, so new fields need defaults.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use wolfpack_admin::api::Request;
use wolfpack_admin::jobs::{NewJob, Order, Summary};
use wolfpack_admin::replica::Instruction;
use wolfpack_insight::clean;

use crate::drill::{Drill, Stage};
use crate::goal::Goal;
use crate::machine::Script;
use crate::replicas::task::Task;
use crate::replicas::upgrade::Conversion;
use crate::role::Instance;
use crate::role::detect::Detection;
use crate::summary;

/// Bounds what a script or a large cluster adds to the record.
const LINE_CHARS_MAX: usize = 1000;

/// What [`Script::Inspect`] has printed on one node, such as `user postgres` = `105`.
pub(crate) type Facts = BTreeMap<String, String>;

/// One job.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Job {
    pub asked: NewJob,
    /// Microseconds since 1970.
    pub began_us: u64,
    /// What it has said so far.
    pub lines: Vec<String>,
    /// Why it has failed. Its remaining steps then undo the former ones.
    pub failure: Option<String>,
    /// A step of that has failed too.
    #[serde(default)]
    pub(crate) left_behind: bool,
    /// The first one is under way.
    pub(crate) steps: VecDeque<Step>,
    /// How many have ended.
    pub(crate) ended: u32,
    /// The boot of the machine in which the present step has begun, if it has.
    pub(crate) begun: Option<String>,
    /// What a failure leads to, the last one first.
    undo: Vec<Step>,
    /// How often a quorum had been forced at its start.
    pub(crate) forced: String,
    pub(crate) role: Option<Instance>,
    /// The role before the change that the job makes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) former: Option<Instance>,
    /// The parameters that were detected, by part.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) detected: BTreeMap<String, Facts>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) detection: Option<Detection>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) conversion: Option<Conversion>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) drill: Option<Drill>,
    /// What a leaving node answers once its machine is cleared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) receipt: Option<String>,
    /// From when its plan is under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) summary: Option<Summary>,
    /// By node.
    pub(crate) facts: BTreeMap<String, Facts>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Step {
    /// None: any member.
    pub(crate) node: Option<String>,
    /// An imperative clause. A step without one is not announced.
    pub(crate) says: String,
    pub(crate) action: Action,
    /// Counts from the step's beginning, because it may fail halfway. Its own `undo` is taken before it.
    pub(crate) undo: Option<Box<Self>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) duty: Option<Duty>,
}

/// A step with a duty cannot be cancelled, and is repeated after a power cut.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Duty {
    /// No step may follow its failure, not even in an undo: old data would be served.
    Vital,
    /// It cleans up, so the other steps follow its failure.
    Final,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Action {
    /// Checks the order, and adds the first steps.
    Open,
    /// Judges the facts of all nodes, and adds the remaining steps.
    Decide,
    /// Makes requests, and waits for a goal.
    Change(Vec<Request>, Option<Goal>),
    Run(Script),
    /// Reboots the machine or restarts Wolfpack, if an update needs that.
    Restart,
    /// Stores the role for later jobs.
    Remember,
    RememberFormer,
    Forget,
    /// Deletes the role's group with its resources.
    DeleteGroup,
    /// Moves groups to these nodes, one after the other.
    Return(BTreeMap<String, String>),
    /// Reports the outages since the job began.
    Outages,
    /// Gives a keeper an instruction, and waits until it is carried out.
    Instruct {
        group: String,
        node: String,
        instruction: Instruction,
    },
    /// Takes that back, so that it is not carried out by surprise.
    Withdraw {
        group: String,
        node: String,
    },
    /// Chooses a node's copy, as soon as its keeper has reported it.
    Choose {
        group: String,
        node: String,
    },
    /// Stores the job's conversion in this key, for the way back.
    RememberConversion(String),
    /// Gives the job's role this version.
    SetVersion(u32),
    /// From now on the job is no excuse for this group's problems.
    Expect(String),
    /// Has the nodes rehearse, and reports what they find.
    Rehearse(crate::rehearsal::Occasion),
    /// Takes those of these resources offline that exist.
    Halt(Vec<String>),
    /// Creates, changes and deletes resources in one update, as far as that is not done yet.
    Configure(Vec<Request>),
    /// Compares the versions that an update has left, and adapts the remaining steps.
    CompareVersions,
    Drill(Stage),
    Fail(String),
    /// Adds a line.
    Say(String),
    /// What was done so far is no longer undone.
    Commit,
}

impl Step {
    pub(crate) fn new(says: impl Into<String>, action: Action) -> Self {
        Self { node: None, says: says.into(), action, undo: None, duty: None }
    }

    pub(crate) fn silent(action: Action) -> Self {
        Self::new("", action)
    }

    /// Does nothing, unless a later step fails.
    pub(crate) fn on_failure(undo: Self) -> Self {
        Self::silent(Action::Change(Vec::new(), None)).undone_by(undo)
    }

    pub(crate) fn change(says: impl Into<String>, requests: Vec<Request>, goal: Goal) -> Self {
        Self::new(says, Action::Change(requests, Some(goal)))
    }

    pub(crate) fn run(node: &str, says: impl Into<String>, script: Script) -> Self {
        Self::new(says, Action::Run(script)).on(node)
    }

    pub(crate) fn on(self, node: &str) -> Self {
        Self { node: Some(node.into()), ..self }
    }

    pub(crate) fn undone_by(self, undo: Self) -> Self {
        Self { undo: Some(Box::new(undo)), ..self }
    }

    /// They are taken in this order.
    pub(crate) fn undone_by_all(self, all: Vec<Self>) -> Self {
        let chain = all.into_iter().reduce(|earlier, later| later.undone_by(earlier));
        Self { undo: chain.map(Box::new), ..self }
    }

    pub(crate) fn with(self, duty: Duty) -> Self {
        Self { duty: Some(duty), ..self }
    }

    pub(crate) fn title(&self) -> Option<String> {
        let place = self.node.as_ref().map(|node| format!("on {node}: ")).unwrap_or_default();
        (!self.says.is_empty()).then(|| place + &self.says)
    }
}

impl Job {
    pub(crate) fn new(asked: NewJob, began_us: u64, forced: String) -> Self {
        Self {
            steps: [Step::silent(Action::Open).on(&asked.node)].into(),
            asked,
            began_us,
            lines: Vec::new(),
            failure: None,
            left_behind: false,
            ended: 0,
            begun: None,
            undo: Vec::new(),
            forced,
            role: None,
            former: None,
            detected: BTreeMap::new(),
            detection: None,
            conversion: None,
            drill: None,
            receipt: None,
            summary: None,
            facts: BTreeMap::new(),
        }
    }

    #[must_use]
    pub fn is_over(&self) -> bool {
        self.steps.is_empty()
    }

    /// It has passed its checks, and takes the steps of its plan.
    #[must_use]
    pub const fn is_under_way(&self) -> bool {
        self.summary.is_some()
    }

    #[must_use]
    pub fn state(&self) -> &'static str {
        match (self.is_over(), self.failure.is_some()) {
            (false, false) => "running",
            (false, true) => "undoing",
            (true, false) => "done",
            (true, true) => "failed",
        }
    }

    /// Whether this node is to run the application as a plain server.
    pub(crate) fn hands_over_to(&self, node: &String) -> bool {
        matches!(&self.asked.order, Order::RoleRemove(removal) if removal.to.as_ref() == Some(node))
    }

    /// Marks the files that the job makes.
    pub(crate) const fn began_s(&self) -> u64 {
        self.began_us / 1_000_000
    }

    pub(crate) fn say(&mut self, line: &str) {
        self.lines.push(clean(&format!("{line:.LINE_CHARS_MAX$}")));
    }

    /// Announces the steps that change something, and takes them unless only the plan is wanted.
    pub(crate) fn plan(&mut self, steps: Vec<Step>) {
        if self.asked.plan_only || steps.iter().any(|step| step.title().is_some()) {
            self.say("Plan:");
        }
        for (title, number) in steps.iter().filter_map(Step::title).zip(1..) {
            self.say(&format!("{number:>4}. {title}"));
        }
        if self.asked.plan_only {
            self.say("Nothing was changed.");
        } else {
            self.summary = Some(summary::of_plan(self, &steps));
            self.steps.extend(steps);
        }
    }

    pub(crate) fn begin_step(&mut self, boot: String) {
        let Some(step) = self.steps.front_mut() else { return };
        let mut next = step.undo.take();
        while let Some(mut undo) = next {
            next = undo.undo.take();
            self.undo.push(*undo);
        }
        let undoes = self.failure.is_some() && step.duty != Some(Duty::Final);
        self.begun = Some(boot);
        self.summary.iter_mut().for_each(|s| summary::begin(s, step, undoes));
        if let Some(title) = step.title() {
            let mark = if undoes { "undo:" } else { "->" };
            self.say(&format!("{mark} {title}"));
        }
    }

    /// Returns whether that is news.
    pub(crate) fn set_stall(&mut self, why: Option<String>) -> bool {
        self.summary.as_mut().is_some_and(|s| std::mem::replace(&mut s.stall, why) != s.stall)
    }

    pub(crate) fn end_step(&mut self, outcome: Result<(), String>) {
        self.set_stall(None);
        let Some(step) = self.steps.pop_front() else { return };
        (self.ended, self.begun) = (self.ended + 1, None);
        match outcome {
            Ok(()) if step.action == Action::Commit => self.undo.clear(),
            Ok(()) => {}
            Err(why) => self.fail(&step, &format!("{why:.*}", 4 * LINE_CHARS_MAX)),
        }
    }

    fn fail(&mut self, step: &Step, why: &str) {
        let what = step.title().map_or_else(|| why.into(), |title| format!("{title}: {why}"));
        if step.duty == Some(Duty::Final) {
            let before = self.failure.take().map_or_else(String::new, |before| before + "\n");
            (self.failure, self.left_behind) = (Some(before + &what), true);
            return;
        }
        let Some(failure) = &mut self.failure else {
            self.failure = Some(what);
            self.steps = self.undo.drain(..).rev().collect();
            return;
        };
        self.left_behind = true;
        *failure += &format!("\nThis could not be undone: {what}");
        match step.node {
            _ if step.duty == Some(Duty::Vital) => {
                failure.extend(self.role.iter().map(|role| format!(
                    "\nSo the application stays stopped. Its newest data is on the group's disk: 'wolfpack role remove {} --to NODE --yes' fetches it",
                    role.name
                )));
                self.steps.clear();
            }
            // Half a copy must not be chosen.
            _ if step.action == Action::Run(Script::Database(Task::PutCopyBack)) => {
                self.steps.clear()
            }
            // The other nodes are still restored, and the role stays known for 'role remove'.
            Some(_) => self.steps.retain(|step| step.action != Action::Forget),
            // The original must not start while the group may run.
            None => self.steps.clear(),
        }
    }

    /// Ends it without undoing anything.
    pub(crate) fn abandon(&mut self, why: &str) {
        self.failure = Some(why.into());
        self.steps.clear();
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use wolfpack_admin::jobs::NodeUpdate;

    use super::*;

    pub(crate) fn job_of(order: Order) -> Job {
        Job::new(NewJob { node: "a".into(), plan_only: false, order }, 0, String::new())
    }

    /// The steps that are taken, when those fail for which `fails` says so.
    pub(crate) fn play(job: &mut Job, mut fails: impl FnMut(&Step) -> bool) -> Vec<Step> {
        let mut taken = Vec::new();
        while let Some(step) = job.steps.front().cloned() {
            job.begin_step("boot".into());
            job.end_step(if fails(&step) { Err("no".into()) } else { Ok(()) });
            taken.push(step);
        }
        taken
    }

    #[test]
    fn a_failure_undoes_what_has_begun_since_the_last_commit_in_reverse() {
        let step = |name: &str| {
            Step::new(name, Action::Outages)
                .undone_by(Step::new(name.to_uppercase(), Action::Outages))
        };
        for (failing, taken) in [("", "abcd"), ("a", "aA"), ("c", "abcCB"), ("cC", "abcC")] {
            let mut job = job_of(Order::NodeUpdate(NodeUpdate::default()));
            job.plan(vec![
                step("a"),
                Step::silent(Action::Commit),
                step("b"),
                step("c"),
                step("d"),
            ]);
            let steps = play(&mut job, |s| !s.says.is_empty() && failing.contains(&s.says));
            assert_eq!(steps.into_iter().map(|s| s.says).collect::<String>(), taken);
            assert_eq!(job.state(), if failing.is_empty() { "done" } else { "failed" });
        }
    }
}
