//! Keeps the summary of a job, by which status, notifier and service know of planned work.

use wolfpack_admin::api::Request;
use wolfpack_admin::jobs::{NodeUpdate, Order, Phase, Restore, Summary};
use wolfpack_kinds::redaction::Secrets;

use crate::drill::Stage;
use crate::job::{Action, Job, Step};
use crate::role::Instance;

const FAILURE_CHARS_MAX: usize = 800;

pub(crate) fn of_plan(job: &Job, steps: &[Step]) -> Summary {
    // A repair leaves the group running, so its troubles stay news.
    let role = job.role.iter().filter(|_| !matches!(job.asked.order, Order::RoleCheck { .. }));
    Summary {
        title: job.asked.order.to_string(),
        began_us: job.began_us,
        steps: steps.iter().filter_map(Step::title).count(),
        groups: role
            .flat_map(|role| role.more_groups.iter().chain([&role.name]))
            .chain(job.drill.iter().flat_map(|drill| &drill.groups))
            .cloned()
            .collect(),
        ..Summary::default()
    }
}

pub(crate) fn begin(summary: &mut Summary, step: &Step, undoes: bool) {
    let Some(title) = step.title() else { return };
    (summary.step, summary.doing) =
        if undoes { (0, format!("undo: {title}")) } else { (summary.step + 1, title) };
    let request =
        if let Action::Change(requests, _) = &step.action { requests.first() } else { None };
    summary.phase = match (request, summary.phase) {
        (Some(Request::NodePause { node, .. }), _) => {
            summary.node = Some(node.clone());
            Phase::Drained
        }
        _ if matches!(step.action, Action::Drill(Stage::Silence(_))) => {
            summary.node.clone_from(&step.node);
            Phase::Silent
        }
        (_, Phase::Silent) => Phase::Silent,
        (Some(Request::NodeResume { .. }), _) | (_, Phase::Resumed) => Phase::Resumed,
        _ if step.action == Action::Restart => Phase::Restarting,
        _ => Phase::Drained,
    };
}

/// As it is stored. A failure quotes a script, which may have printed what it was given.
pub(crate) fn public(job: &Job, number: u64, now_us: u64) -> Option<Summary> {
    let mut secrets = Secrets::default();
    if let Order::NodeUpdate(NodeUpdate { command: Some(command), .. })
    | Order::GroupRestore { restore: Restore { command: Some(command), .. }, .. } =
        &job.asked.order
    {
        secrets.add_command(command.expose());
    }
    job.role
        .iter()
        .flat_map(Instance::members)
        .flat_map(|role| &role.values)
        .for_each(|(name, value)| secrets.add_parameter(name, value));
    let failure =
        job.failure.as_ref().map(|why| format!("{:.FAILURE_CHARS_MAX$}", secrets.hide(why)));
    Some(Summary {
        number,
        failure,
        ended_us: job.is_over().then_some(now_us),
        ..job.summary.clone()?
    })
}
