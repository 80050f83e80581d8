//! The plan of `wolfpack role check`, which may also repair nodes and bring an older role up to date.

use wolfpack_admin::api::ClusterStatus;
use wolfpack_types::objects::GroupState;

use super::fitness::{differences, unprepared};
use super::migrate::{renewed, with_todays_drop_ins};
use super::{Instance, check_members};
use crate::goal::resources;
use crate::job::{Action, Job, Step};
use crate::machine::{Chore, Script};
use crate::rehearsal::Occasion;

/// `s` must have the policies.
pub(crate) fn open(
    s: &ClusterStatus,
    roles: &[Instance],
    name: &str,
    job: &mut Job,
) -> Result<(), String> {
    let role = super::find(s, roles, name);
    if role.is_err() && s.rehearsals.iter().any(|r| r.group == name) {
        job.steps.push_back(Occasion::Check(name.into()).step());
        return Ok(());
    }
    let mut role = role?.clone();
    if role.group(s).is_none() {
        return Err(format!("group '{name}' was deleted; 'wolfpack role remove {name}' cleans up"));
    }
    role.renew_scripts();
    role.nodes = role.owners(s);
    check_members(s, &role.nodes)?;
    job.steps.extend(role.inspection());
    job.role = Some(role);
    Ok(())
}

pub(super) fn decide(
    s: &ClusterStatus,
    role: &Instance,
    repair: bool,
    job: &mut Job,
) -> Result<(), String> {
    let whole = role.whole();
    let name = role.group_name(s).clone();
    let renewed = renewed(s, role);
    let guarded = with_todays_drop_ins(s, role);
    let mut problems = differences(&whole, &job.facts);
    let mut steps = Vec::new();
    let mut is_outdated = renewed.is_some() || guarded.is_some();
    // The nodes that need only the difference.
    let mut prepared = Vec::new();
    // After a job that was abandoned, a node's own data may still be the real one.
    let has_moved_in = resources(s, &name).count() > 2
        && role.group(s).is_some_and(|g| g.state == GroupState::Online);
    for (node, facts) in &job.facts {
        let is_owner = role.group(s).is_some_and(|g| g.owner.as_ref() == Some(node));
        // A keeper runs the server of a replicated database, so that unit is a stray on the owner too.
        let has_stray = !role.replicated.is_empty() && !role.units_in(facts, "active").is_empty();
        let may_run = (is_owner || role.is_everywhere()) && !has_stray;
        let lacks = unprepared(&whole, facts, may_run);
        let is_exposed = facts.contains_key("exposed") && has_moved_in;
        is_outdated |= is_exposed;
        if !repair {
            problems
                .extend(lacks.iter().map(|lack| format!("on node {node}, {lack}: use --repair")));
            continue;
        }
        if lacks.is_empty() && !is_exposed {
            prepared.push(node.clone());
        }
        if guarded.is_some() {
            steps.push(Step::run(
                node,
                "leave the units' restarts and enablement to systemd",
                Script::Install,
            ));
        }
        if !lacks.is_empty() || renewed.is_some() {
            steps.push(whole.preparation(node));
        }
        if !lacks.is_empty() && !may_run {
            steps.push(Step::run(node, "stop the application", Script::Stop));
        }
        if is_exposed {
            steps.push(Step::run(
                node,
                format!("set its own {} aside", whole.data.join(", ")),
                Script::Role(Chore::SetAside),
            ));
        }
    }
    if !problems.is_empty() {
        return Err(format!("not every possible owner is ready:\n{}", problems.join("\n")));
    }
    if steps.is_empty() {
        if is_outdated {
            job.say("note: --repair brings this role up to date, and sets any outdated data of the nodes aside");
        }
        let prepared =
            format!("Nodes {} are prepared for the role {}.", role.nodes.join(", "), role.role);
        job.steps.extend([Step::silent(Action::Say(prepared)), Occasion::Check(name).step()]);
        return Ok(());
    }
    steps.push(Step::silent(Action::Remember));
    if guarded.is_some() {
        job.role = guarded;
        job.former = Some(Instance { nodes: prepared, ..role.clone() });
    }
    if let Some((new, needs_restart)) = renewed {
        job.role = Some(new);
        let more = format!(
            "Today's role file has other settings, which need a restart: see 'wolfpack role set {name} --dry-run'."
        );
        if needs_restart {
            steps.push(Step::silent(Action::Say(more)));
        }
    }
    job.plan(steps.into_iter().chain([Occasion::Creation(name).step()]).collect());
    Ok(())
}
