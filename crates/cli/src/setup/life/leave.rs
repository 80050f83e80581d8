//! `wolfpack node leave` and `wolfpack cluster dissolve`: nodes become plain machines again.

use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;
use wolfpack_admin::api::{ClusterStatus, NodeState, Request};
use wolfpack_admin::jobs::{Order, Removal};
use wolfpack_client::ClientError;
use wolfpack_host::{Program, load_config};
use wolfpack_jobs::departure::{self, Awaited, OwnRoles};
use wolfpack_jobs::farewell;
use wolfpack_jobs::role::Instance;
use wolfpack_jobs::stored::{self, Jobs};
use wolfpack_types::VersionRange;
use wolfpack_types::membership::is_remote_witness;
use wolfpack_types::objects::Wanted;

use super::{Consent, as_this_node};
use crate::commands::job;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;
use crate::setup::{Places, units};
use crate::wait::{Goal, Target, change_and_wait};

/// A guest may have to migrate.
const MOVE: Duration = Duration::from_hours(1);
/// For a node without groups.
const EXIT: Duration = Duration::from_mins(2);
const PAUSE: Duration = Duration::from_millis(200);
/// Of `wolfpackd`.
const EVICTED_STATUS: &str = "77";

#[derive(Args, Debug)]
pub(crate) struct Leave {
    /// Default: this node
    name: Option<String>,
    /// Also if the cluster cannot take over: this node's applications stop, and get their outdated directories back
    #[arg(long, conflicts_with = "name")]
    force: bool,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Args, Debug)]
pub(crate) struct Dissolve {
    /// The node that gets all applications; default: each stays where it runs
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    #[command(flatten)]
    consent: Consent,
}

fn refusal(what: String, advice: &str) -> Failure {
    Failure::new(Exit::Invalid, what, advice)
}

fn present(s: &ClusterStatus) -> impl Iterator<Item = &String> {
    s.nodes.iter().filter(|n| n.state != NodeState::Evicted).map(|n| &n.name)
}

fn is_member(s: &ClusterStatus, node: &String) -> bool {
    s.view.as_ref().is_some_and(|view| view.members.contains(node))
}

fn await_that(what: &str, advice: &str, mut is_done: impl FnMut() -> bool) -> Result<(), Failure> {
    let began = Instant::now();
    while !is_done() {
        if began.elapsed() > EXIT {
            return Err(Failure::new(
                Exit::Failed,
                format!("after {} s, {what}", EXIT.as_secs()),
                advice,
            ));
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

fn check_level(s: &ClusterStatus) -> Result<(), Failure> {
    if s.protocol >= VersionRange::SIXTH {
        return Ok(());
    }
    let advice =
        "run 'wolfpack cluster upgrade' first, or 'wolfpack node leave' on each node itself";
    Err(refusal("the nodes cannot take each other out at this functional level".into(), advice))
}

impl Leave {
    pub(crate) fn run(&self, session: &Session, output: &mut Output) -> Result<(), Failure> {
        let status = session.service().status();
        let is_own =
            |name: &String| !session.is_afar() && status.as_ref().is_ok_and(|s| s.node == *name);
        match self.name.as_ref().filter(|name| !is_own(name)) {
            Some(node) => self.other(session, output, &status?, node),
            None => {
                let config = load_config(&Places::default().config);
                let mut receipt = None;
                let left = self.own(session, output, status.ok().as_ref(), &mut receipt);
                if let Ok(config) = config
                    && let Some(receipt) = receipt
                {
                    let own = farewell::addresses(&config, &config.name);
                    farewell::answer(&own, left.is_ok().then_some(&receipt));
                }
                left
            }
        }
    }

    /// The first steps of the plan.
    fn check(session: &Session, s: &ClusterStatus, node: &String) -> Result<Vec<String>, Failure> {
        let roles = stored::roles(&session.service())?;
        departure::check(s, &roles, node).map_err(|why| refusal(why, ""))?;
        Ok(vec![
            format!("move the groups of node {node} to other nodes"),
            format!("evict node {node}"),
        ])
    }

    fn other(
        &self,
        session: &Session,
        output: &mut Output,
        s: &ClusterStatus,
        node: &String,
    ) -> Result<(), Failure> {
        if s.nodes.iter().any(|n| n.name == *node && n.state == NodeState::Evicted) {
            let text = format!(
                "node '{node}' is evicted already; 'wolfpack node leave' on its machine clears what is left"
            );
            return output.local(&json!({ "reply": "left", "node": node }), &text);
        }
        if !is_member(s, node) {
            let advice = "start it. If it is gone, run 'wolfpack node remove NAME' instead, and \
                 'wolfpack node leave' on the machine if it returns";
            return Err(refusal(
                format!("node '{}' is down or unknown", node.escape_debug()),
                advice,
            ));
        }
        if *node == s.node {
            let what = format!("node '{node}' cannot report its own end");
            return Err(refusal(what, "connect to another node"));
        }
        check_level(s)?;
        let mut plan = Self::check(session, s, node)?;
        plan.push(clearing(node));
        if !self.consent.to(output, &plan)? {
            return Ok(());
        }
        drain(session, output, node)?;
        send_away(session, output, node)??;
        let text = format!(
            "node '{node}' has left; 'journalctl -u wolfpack-leave' there says where its data is"
        );
        output.local(&json!({ "reply": "left", "node": node }), &text)
    }

    /// `receipt`: becomes that of the job which waits for this command, if there is one.
    fn own(
        &self,
        session: &Session,
        output: &mut Output,
        status: Option<&ClusterStatus>,
        receipt: &mut Option<String>,
    ) -> Result<(), Failure> {
        if session.is_afar() {
            return Err(Failure::new(
                Exit::Usage,
                "no node is named",
                "run 'wolfpack node leave NODE'",
            ));
        }
        as_this_node(session, "take this machine out of its cluster")?;
        let is_evicted = status.map_or_else(
            || units::exit_status() == EVICTED_STATUS,
            |s| s.name.is_some() && present(s).all(|node| *node != s.node),
        );
        let member = status.filter(|s| s.quorum.has_quorum && !is_evicted);
        let member = member.filter(|s| !self.force || present(s).count() > 1);
        let mut plan = match member {
            Some(s) if self.force => vec![format!("evict node {}", s.node)],
            Some(s) => Self::check(session, s, &s.node)?,
            None if self.force || is_evicted || !Places::default().config.exists() => Vec::new(),
            None => {
                let what =
                    "this node has no quorum, so it may have the only copy of the newest data";
                let advice = "start its service and the other nodes, or add --force. The others then keep this node \
                              until you evict it; do not, if a new machine has taken its name";
                return Err(Failure::new(Exit::NoQuorum, what, advice));
            }
        };
        plan.push(clearing("this machine"));
        if !self.consent.to(output, &plan)? {
            return Ok(());
        }
        keep_roles(session)?;
        if let Some(s) = member {
            if !self.force {
                let may_go = || match Awaited::find(&session.service()) {
                    Ok(Some(job)) if job.node == s.node && job.is_asking => {
                        *receipt = Some(job.receipt);
                        true
                    }
                    _ => Jobs::read(&session.service()).is_ok_and(|jobs| jobs.current.is_none()),
                };
                await_that("a job is still under way", "see 'wolfpack job show'", may_go)?;
                drain(session, output, &s.node)?;
            }
            match session.ask(&Request::NodeEvict { node: s.node.clone() }) {
                // The eviction can end the service before it answers.
                Err(e) if !matches!(e.exit, Exit::InDoubt | Exit::NotRunning) => return Err(e),
                _ => {}
            }
        }
        if !self.force && (member.is_some() || is_evicted) {
            // It stays while the others need its vote or its database.
            let has_ended = || {
                matches!(session.service().summary(), Err(ClientError::NotRunning { .. }))
                    && units::exit_status() == EVICTED_STATUS
            };
            await_that(
                "this node's service has not ended by its eviction; the other nodes may still need it",
                "see 'wolfpack status', and repeat the command",
                has_ended,
            )?;
        }
        clear(output, self.force)?;
        output.local(
            &json!({ "reply": "left" }),
            "this machine is no node any more; the package can be removed",
        )
    }
}

fn clearing(machine: &str) -> String {
    format!(
        "on {machine}: stop Wolfpack, release the units of its roles, and delete the \
                 cluster's configuration, key and database"
    )
}

fn drain(session: &Session, output: &mut Output, node: &str) -> Result<(), Failure> {
    let request = Request::NodePause { node: node.into(), drain: true };
    let goal = Goal::Drained(node.into());
    output.as_part(|output| change_and_wait(session, output, &request, Some(MOVE), &goal)).map_err(
        |failure| {
            let advice = format!(
                "the node stays paused: repeat the command, or run 'wolfpack node resume {node}'"
            );
            Failure { advice, ..failure }
        },
    )
}

/// Has another node run `node leave`, and waits until the cluster does without it. The inner error: its
/// machine is not known to be cleared.
fn send_away(
    session: &Session,
    output: &mut Output,
    node: &String,
) -> Result<Result<(), Failure>, Failure> {
    output.progress(&format!("node {node} leaves"));
    let cleared = job::silently(session, Order::NodeLeave { node: node.clone() }, false);
    let is_out = || {
        session.service().summary().is_ok_and(|s| {
            s.quorum.has_quorum && !is_member(&s, node) && present(&s).all(|other| other != node)
        })
    };
    match cleared {
        Err(failure) if is_out() => Ok(Err(Failure { exit: Exit::InDoubt, ..failure })),
        Err(failure) => Err(failure),
        Ok(()) => {
            let what = format!("node '{node}' is cleared, but this node has no quorum without it");
            await_that(&what, "see 'wolfpack status'", is_out).map(Ok)
        }
    }
}

/// The machine's copy of its roles is all that is left once its service has stopped.
fn keep_roles(session: &Session) -> Result<(), Failure> {
    let kept = OwnRoles::find(&session.service()).and_then(|own| own.keep());
    kept.map_err(|e| refusal(e.to_string(), ""))
}

/// The configuration goes last, so an interrupted command still finds a node.
fn clear(output: &mut Output, is_forced: bool) -> Result<(), Failure> {
    units::retire()?;
    let release = Program::new("wolfpack-jobs")
        .args(["departure", "release"])
        .args(is_forced.then_some("--force"));
    let said = release.timeout(MOVE).run();
    let said = said.map_err(|e| {
        Failure::new(Exit::Failed, e.to_string(), "correct that, and repeat the command")
    })?;
    said.lines().for_each(|line| output.progress(line));
    Places::default().remove()
}

impl Dissolve {
    fn removals(&self, s: &ClusterStatus, roles: &[Instance]) -> Vec<Removal> {
        let removal = |role: &Instance| Removal {
            group: role.group_name(s).clone(),
            to: role.owners(s).into_iter().next().map(|owner| self.to.clone().unwrap_or(owner)),
            ..Removal::default()
        };
        roles.iter().map(removal).collect()
    }

    pub(crate) fn run(&self, session: &Session, output: &mut Output) -> Result<(), Failure> {
        as_this_node(session, "dissolve the cluster")?;
        let s = session.service().status()?;
        if !s.quorum.has_quorum {
            let advice =
                "start the other nodes; 'wolfpack node leave --force' clears only this machine";
            return Err(Failure::new(Exit::NoQuorum, "this node has no quorum", advice));
        }
        let others = Vec::from_iter(present(&s).filter(|node| **node != s.node));
        if let Some(node) = others.iter().find(|node| !is_member(&s, node)) {
            return Err(refusal(
                format!("node '{node}' is down"),
                "start it, or run 'wolfpack node remove NAME'",
            ));
        }
        if !others.is_empty() {
            check_level(&s)?;
        }
        let roles = stored::roles(&session.service())?;
        let removals = self.removals(&s, &roles);
        // No application stops before all of them are known to have a way out.
        for removal in &removals {
            job::silently(session, Order::RoleRemove(removal.clone()), true)?;
        }
        let is_plain = |name: &String| roles.iter().all(|role| !role.groups(&s).contains(&name));
        let plain = Vec::from_iter(
            s.groups.iter().filter(|g| g.wanted == Wanted::Online && is_plain(&g.name)),
        );
        let mut plan = Vec::from_iter(removals.iter().map(|Removal { group, to, .. }| match to {
            Some(node) => format!(
                "make node {node} a plain server for '{group}', with the newest data; the \
                 group's address ends"
            ),
            None => format!("clean up after the deleted group '{group}'"),
        }));
        plan.extend(plain.iter().map(|g| {
            format!("stop group '{}', which is no role; its data stays where it is", g.name)
        }));
        plan.extend(others.iter().chain([&&s.node]).map(|node| clearing(node)));
        if !self.consent.to(output, &plan)? {
            return Ok(());
        }
        for removal in removals {
            output
                .as_part(|output| job::start(session, output, Order::RoleRemove(removal), false))?;
        }
        for group in plain {
            let request = Request::GroupOffline { group: group.name.clone() };
            let goal = Goal::Group(group.name.clone(), Target::Offline);
            output
                .as_part(|output| change_and_wait(session, output, &request, Some(MOVE), &goal))?;
        }
        let mut uncleared = Vec::new();
        for node in others {
            uncleared.extend(send_away(session, output, node)?.err());
        }
        keep_roles(session)?;
        clear(output, false)?;
        if let Some(first) = uncleared.first() {
            let all: Vec<&str> = uncleared.iter().map(|failure| &*failure.what).collect();
            let what =
                format!("the cluster has ended, and this machine is cleared; {}", all.join("; "));
            return Err(Failure { what, ..first.clone() });
        }
        output.local(&json!({ "reply": "dissolved" }), &remains(&s))
    }
}

fn remains(s: &ClusterStatus) -> String {
    let mut text =
        "The cluster is dissolved; the package can be removed from all machines.".to_owned();
    for mirror in &s.mirrors {
        let volumes =
            Vec::from_iter(mirror.copies.iter().map(|c| format!("{} on {}", c.volume, c.node)));
        text += &format!("\nThe volumes of disk '{}' stay: {}.", mirror.name, volumes.join(", "));
    }
    text + match &s.quorum.witness {
        Some(place) if is_remote_witness(place) => {
            "\nOn the witness machine, run 'wolfpack-witness remove NAME'."
        }
        Some(_) => "\nA new cluster can use the same witness with 'cluster create --overwrite'.",
        None => "",
    }
}
