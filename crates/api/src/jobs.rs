//! Handlers for roles, updates of nodes, drills, and restarts and restores of databases, and for the jobs that carry them out.

use hyper::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use wolfpack_admin::api::{Reply, Request};
use wolfpack_admin::jobs::{NewJob, Order, Removal};
use wolfpack_jobs::role::file;
use wolfpack_jobs::stored::{self, JobStatus, Jobs, Record};

use crate::answer::{Answer, Context, unexpected};
use crate::call::Call;
use crate::problem::{Kind, Problem};

type Answered = Result<Answer, Problem>;

/// A role file of the node that answers.
#[derive(Serialize, JsonSchema, Debug, Default)]
pub(crate) struct RoleStatus {
    name: String,
    /// Of a file that cannot be used: why not.
    about: String,
    usable: bool,
    packages: Vec<String>,
    /// The directories that move to its disk.
    data: Vec<String>,
    /// It is a virtual machine, and has no address.
    guest: bool,
    parameters: Vec<RoleParameter>,
    /// Those that were made from it.
    groups: Vec<String>,
    /// With the defaults of its parameters.
    needs_disk: bool,
    /// It can be added to a group, but not make one.
    only_a_part: bool,
    /// Where it was added to a group.
    parts: Vec<RolePart>,
}

#[derive(Serialize, JsonSchema, Debug)]
struct RolePart {
    group: String,
    name: String,
}

#[derive(Serialize, JsonSchema, Debug)]
struct RoleParameter {
    name: String,
    about: String,
    /// None: it is required.
    default: Option<String>,
    /// What the node with the data has takes the place of the default.
    detected: bool,
}

fn describe(file: file::RoleFile) -> RoleStatus {
    let data = file.moving();
    let needs_disk = file.needs_disk();
    let only_a_part = file.is_only_a_part();
    let packages = file.packages.into_iter().map(toml::Spanned::into_inner).collect();
    let parameters = file.parameter.into_iter().map(|(name, p)| RoleParameter {
        name: name.into_inner(),
        about: p.about,
        detected: p.detected,
        default: p.default.map(toml::Spanned::into_inner),
    });
    RoleStatus {
        about: file.about,
        usable: true,
        packages,
        data,
        needs_disk,
        only_a_part,
        guest: file.guest,
        parameters: parameters.collect(),
        ..RoleStatus::default()
    }
}

pub(crate) fn roles(context: &Context, _: &Call) -> Answered {
    let made = stored::roles(&context.service)?;
    let status = context.service.summary()?;
    let all = file::all().into_iter().map(|(name, path)| {
        let own = made.iter().filter(|role| role.role == name);
        let groups = own.map(|role| role.group_name(&status).clone()).collect();
        let parts = made
            .iter()
            .flat_map(|role| {
                role.parts.iter().filter(|part| part.role == name).map(|part| RolePart {
                    group: role.group_name(&status).clone(),
                    name: part.part.clone(),
                })
            })
            .collect();
        let role = file::read(&path)
            .map_or_else(|about| RoleStatus { about, ..RoleStatus::default() }, describe);
        RoleStatus { name, groups, parts, ..role }
    });
    Answer::json(&json!({ "roles": all.collect::<Vec<_>>() }))
}

/// A dry run is a job too: it checks all nodes, and ends with the plan.
fn start(context: &Context, call: &Call, order: Order) -> Answered {
    let asked =
        NewJob { node: context.service.summary()?.node, plan_only: call.flag("dry_run"), order };
    match context.ask(&Request::JobStart(asked.clone()))? {
        Reply::Done { seq } => {
            let answer =
                Answer::json(&JobStatus::waiting(seq, &asked))?.made("/v1/jobs", &seq.to_string());
            Ok(Answer { status: StatusCode::ACCEPTED, ..answer })
        }
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn create_role(context: &Context, call: &Call) -> Answered {
    start(context, call, Order::RoleCreate(call.body()?))
}

#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct CheckRole {
    /// Nodes that lack the role's preparation get it.
    #[serde(default)]
    repair: bool,
}

pub(crate) fn check_role(context: &Context, call: &Call) -> Answered {
    let CheckRole { repair } = call.body()?;
    start(
        context,
        call,
        Order::RoleCheck { group: call.name(0), repair: repair && !call.flag("dry_run") },
    )
}

pub(crate) fn remove_role(context: &Context, call: &Call) -> Answered {
    let group = call.name(0);
    let to = call.text("to");
    let part = call.names.get(1).cloned();
    start(
        context,
        call,
        Order::RoleRemove(Removal { group, to, part, keep_address: call.flag("keep_address") }),
    )
}

pub(crate) fn add_role(context: &Context, call: &Call) -> Answered {
    start(context, call, Order::RoleAdd { group: call.name(0), part: call.body()? })
}

pub(crate) fn set_role(context: &Context, call: &Call) -> Answered {
    start(context, call, Order::RoleSet { group: call.name(0), change: call.body()? })
}

pub(crate) fn update_nodes(context: &Context, call: &Call) -> Answered {
    start(context, call, Order::NodeUpdate(call.body()?))
}

pub(crate) fn leave_node(context: &Context, call: &Call) -> Answered {
    start(context, call, Order::NodeLeave { node: call.name(0) })
}

pub(crate) fn drill(context: &Context, call: &Call) -> Answered {
    start(context, call, Order::Drill(call.body()?))
}

pub(crate) fn restart_group(context: &Context, call: &Call) -> Answered {
    start(context, call, Order::GroupRestart { group: call.name(0) })
}

pub(crate) fn restore_group(context: &Context, call: &Call) -> Answered {
    start(context, call, Order::GroupRestore { group: call.name(0), restore: call.body()? })
}

pub(crate) fn upgrade_group(context: &Context, call: &Call) -> Answered {
    start(context, call, Order::GroupUpgrade { group: call.name(0), upgrade: call.body()? })
}

pub(crate) fn cancel(context: &Context, call: &Call) -> Answered {
    context.change(call, &Request::JobCancel)
}

/// The recent jobs with these numbers, the newest first.
fn recent(context: &Context, wanted: impl Fn(u64) -> bool) -> Result<Vec<JobStatus>, Problem> {
    let Jobs { current, numbers, .. } = Jobs::read(&context.service)?;
    let waiting = current.filter(|(number, _)| wanted(*number) && !numbers.contains(number));
    let mut all = Vec::from_iter(waiting.map(|(number, asked)| JobStatus::waiting(number, &asked)));
    for number in numbers.into_iter().rev().filter(|&number| wanted(number)) {
        all.extend(Record::read(&context.service, number)?.map(|record| record.status()));
    }
    Ok(all)
}

pub(crate) fn list(context: &Context, _: &Call) -> Answered {
    Answer::json(&json!({ "jobs": recent(context, |_| true)? }))
}

pub(crate) fn one(context: &Context, call: &Call) -> Answered {
    let found = recent(context, |number| number.to_string() == call.name(0))?.pop();
    Answer::json(
        &found
            .ok_or_else(|| Problem::new(Kind::Unknown, "there is no such job", "see /v1/jobs"))?,
    )
}
