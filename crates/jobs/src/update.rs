//! The plan of `wolfpack node update`, and its outages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_admin::api::{ClusterStatus, NodeState, Request};
use wolfpack_admin::instances::ON_STANDBY;
use wolfpack_admin::jobs::{NodeUpdate, Order, Reboot};
use wolfpack_insight::clock;
use wolfpack_insight::forecast::outages;
use wolfpack_insight::story::Story;

use crate::goal::{Delay, Goal, wanted};
use crate::job::{Action, Job, Step};
use crate::machine::Script;
use crate::rehearsal::Occasion;
use crate::replicas::Replicated;
use crate::versions;

const REBOOT_TIMEOUT: Duration = Duration::from_mins(30);
/// So many groups get a line.
const GROUPS_SHOWN: usize = 50;
/// The homes of so many groups fit into the job's record.
const HOMES_MAX: usize = 1000;

/// How long a job waits for a node that is down.
pub(crate) fn reboot_timeout(job: &Job) -> Duration {
    match job.asked.order {
        Order::NodeUpdate(NodeUpdate { reboot_timeout_s: Some(s), .. }) => Duration::from_secs(s),
        _ => REBOOT_TIMEOUT,
    }
}

/// `s` must have the policies.
pub(crate) fn open(
    s: &ClusterStatus,
    story: &Story,
    order: &NodeUpdate,
    job: &mut Job,
) -> Result<(), String> {
    if let Some(n) = s.nodes.iter().find(|n| n.state == NodeState::Paused) {
        return Err(format!("node '{0}' is paused; first run 'wolfpack node resume {0}'", n.name));
    }
    if let Err(Delay::Waiting(why) | Delay::Failed(why)) = Goal::Redundant.check(s) {
        return Err(format!("an update would risk an outage: {why}"));
    }
    if order.command.as_ref().is_some_and(|command| command.expose().trim().is_empty()) {
        return Err("the command is empty".into());
    }
    let nodes = nodes(s, &order.nodes)?;
    let updated = wanted(s).filter(|g| g.instances.iter().any(|i| nodes.contains(&i.node)));
    let mut databases = updated.filter_map(|g| Replicated::find(s, &g.name).ok());
    if let Some(database) = databases.find(Replicated::needs_all_nodes) {
        return Err(format!(
            "commits would wait while a node is updated; first run 'wolfpack resource set {} --set commits=synchronous'",
            database.resource.name
        ));
    }
    // A group that follows a standby finds its place by itself.
    let homes = wanted(s)
        .filter(|g| g.policy.get(ON_STANDBY).is_none_or(|set| set != "yes"))
        .filter_map(|g| Some((g.name.clone(), g.owner.clone()?)));
    let homes: BTreeMap<_, _> = homes.filter(|(_, owner)| nodes.contains(owner)).collect();
    if homes.len() > HOMES_MAX && !order.stay {
        return Err(format!("at most {HOMES_MAX} groups can be moved back; use --stay"));
    }
    let outages = outages(story, 0, true);
    for (group, home) in homes.iter().take(GROUPS_SHOWN) {
        let then = if order.stay { "" } else { " and returns" };
        let last = outages.get(group.as_str()).and_then(|all| all.first());
        let took = last.map_or_else(
            || "the log has no switchover of it".into(),
            |&us| format!("its last switchover took {}", clock::span(us)),
        );
        job.say(&format!("group '{group}' leaves node {home}{then}; {took}"));
    }
    nodes.iter().for_each(|node| Occasion::Drain(node.clone()).warn_of_one_way(s, job));
    let mut steps: Vec<Step> = nodes.iter().flat_map(|node| steps_of(node, order)).collect();
    steps.push(redundant());
    steps.extend(versions::steps(s));
    steps.push(Occasion::Update.step());
    if !order.stay && !homes.is_empty() {
        steps.push(Step::new("move the groups back", Action::Return(homes)));
    }
    steps.push(Step::silent(Action::Outages));
    job.plan(steps);
    Ok(())
}

/// Idle nodes go first, so that groups move to nodes that are updated already.
fn nodes(s: &ClusterStatus, named: &[String]) -> Result<Vec<String>, String> {
    let up = s.nodes.iter().filter(|n| n.state == NodeState::Up);
    let mut all: Vec<String> = up.map(|n| n.name.clone()).collect();
    let mut seen = BTreeSet::new();
    if let Some(wrong) = named.iter().find(|node| !all.contains(node) || !seen.insert(*node)) {
        return Err(format!(
            "'{wrong}' is no node, or is named twice; the nodes are {}",
            all.join(", ")
        ));
    }
    all.sort_by_cached_key(|node| wanted(s).filter(|g| g.owner.as_ref() == Some(node)).count());
    Ok(if named.is_empty() { all } else { named.to_vec() })
}

fn redundant() -> Step {
    Step::change("wait until the cluster could lose any node", Vec::new(), Goal::Redundant)
}

fn steps_of(node: &str, order: &NodeUpdate) -> Vec<Step> {
    let pause = Request::NodePause { node: node.into(), drain: true };
    let resume = Action::Change(vec![Request::NodeResume { node: node.into() }], None);
    let resume = Step::new(format!("resume node {node}"), resume);
    let stays = format!(
        "Node {node} stays paused. When it is repaired, run 'wolfpack node resume {node}'."
    );
    let download = Step::run(node, "download the packages", Script::Download);
    let update = if order.command.is_some() { "run the command" } else { "upgrade the packages" };
    let restart = match order.reboot {
        Reboot::IfNeeded => "reboot, or restart Wolfpack, if the update needs it",
        Reboot::Always => "reboot",
        Reboot::Never => "restart Wolfpack if it was updated",
    };
    let before = [
        order.command.is_none().then_some(download),
        Some(redundant()),
        Some(Occasion::Drain(node.into()).step()),
    ];
    let steps = [
        // A group that fails on its new node must be able to return to this one.
        Step::change(format!("drain node {node}"), vec![pause], Goal::Drained(node.into()))
            .undone_by(resume.clone()),
        Step::silent(Action::Commit),
        Step::silent(Action::Change(Vec::new(), Some(Goal::Whole)))
            .undone_by(Step::silent(Action::Say(stays))),
        Step::run(node, update, Script::Update),
        Step::new(restart, Action::Restart).on(node),
        Step::change(
            format!("wait until node {node} is a member with up-to-date copies"),
            Vec::new(),
            Goal::Whole,
        ),
        resume,
        Step::silent(Action::Commit),
    ];
    before.into_iter().flatten().chain(steps).collect()
}

pub(crate) fn report_outages(story: &Story, job: &mut Job) {
    job.say("The update is complete.");
    for (group, all) in outages(story, job.began_us, false).into_iter().take(GROUPS_SHOWN) {
        let each: Vec<String> = all.into_iter().rev().map(clock::span).collect();
        job.say(&format!("group '{group}' was away for {}", each.join(" + ")));
    }
}
