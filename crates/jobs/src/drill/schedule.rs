//! Scheduled drills. The leader orders each once in every window, as an administrator would.

use serde::{Deserialize, Serialize};
use wolfpack_admin::api::{ClusterStatus, NodeState, Request};
use wolfpack_admin::drill::{NewDrill, SCHEDULES_KEY, Window};
use wolfpack_admin::jobs::{NewJob, Order};
use wolfpack_admin::rehearsal::DriftCode;
use wolfpack_client::ClientError;
use wolfpack_insight::{Service, clock};
use wolfpack_types::Seq;
use wolfpack_types::record::set;
use wolfpack_types::tree::{Precondition, TreeOp};

use super::Subject;
use crate::job::Job;
use crate::step::Trouble;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Scheduled {
    pub drill: NewDrill,
    pub window: String,
    /// When it was last ordered, in seconds since 1970.
    pub ordered_s: Option<u64>,
    /// The beginning of that window, in local seconds since 1970.
    #[serde(default)]
    opened_s: u64,
}

#[must_use]
pub fn is_off(window: &str) -> bool {
    window.trim().eq_ignore_ascii_case("off")
}

/// Seconds since 1970, as the clock on the wall shows them.
fn local_s(now_s: u64) -> u64 {
    now_s.saturating_add_signed(wolfpack_resource::utc_offset_s(now_s).into())
}

/// The name of its value, which outlasts a change of the group's name.
fn identity(s: &ClusterStatus, order: &NewDrill) -> Result<String, String> {
    let subject = Subject::of(s, order)?;
    Ok(match subject.node {
        Some(node) => format!("node-{node}"),
        None => subject.groups.iter().map(|group| format!("group-{}", group.id)).collect(),
    })
}

pub(super) fn store(
    service: &Service,
    s: &ClusterStatus,
    order: &NewDrill,
    window: &str,
    job: &mut Job,
) -> Result<(), Trouble> {
    let window = window.parse::<Window>()?;
    if window.opened(local_s(clock::now_us() / clock::SECOND)).is_some() {
        job.say("That window is open now, so the first drill follows at once.");
    }
    let window = window.to_string();
    let drill = NewDrill { schedule: None, ..order.clone() };
    let scheduled = Scheduled { drill, window, ordered_s: None, opened_s: 0 };
    if !job.asked.plan_only {
        service
            .apply(Vec::new(), vec![set(SCHEDULES_KEY.into(), &identity(s, order)?, &scheduled)])?;
    }
    let verb = if job.asked.plan_only { "would begin" } else { "begins" };
    job.say(&format!(
        "The drill {verb} once in each window {}, by the leader's clock.",
        scheduled.window
    ));
    Ok(())
}

pub(super) fn delete(
    service: &Service,
    s: &ClusterStatus,
    order: &NewDrill,
    job: &mut Job,
) -> Result<(), Trouble> {
    let name = identity(s, order)?;
    if service.value(SCHEDULES_KEY, &name)?.is_none() {
        job.say("This drill has no schedule.");
    } else if job.asked.plan_only {
        job.say("The schedule would be deleted.");
    } else {
        service.apply(Vec::new(), vec![TreeOp::DeleteValue { key: SCHEDULES_KEY.into(), name }])?;
        job.say("The schedule is deleted.");
    }
    Ok(())
}

/// Those whose group or node still exists, each with the name of its value, and the key's last change.
fn read(service: &Service) -> Result<(Vec<(String, Scheduled)>, u64), ClientError> {
    let Some(key) = service.key(SCHEDULES_KEY)?.filter(|key| !key.values.is_empty()) else {
        return Ok((Vec::new(), 0));
    };
    let s = service.summary()?;
    let mut all = Vec::new();
    for value in &key.values {
        let Some(mut scheduled) = key.record::<Scheduled>(&value.name)? else { continue };
        let group = s.groups.iter().find(|g| value.name.strip_prefix("group-") == Some(&g.id));
        scheduled.drill.group = group.map(|group| group.name.clone());
        let node = value.name.strip_prefix("node-");
        let has_node =
            s.nodes.iter().any(|n| Some(&*n.name) == node && n.state != NodeState::Evicted);
        if group.is_some() || has_node {
            all.push((value.name.clone(), scheduled));
        }
    }
    Ok((all, key.changed))
}

/// # Errors
/// The service does not answer, or a schedule cannot be read.
pub fn list(service: &Service) -> Result<Vec<Scheduled>, ClientError> {
    Ok(read(service)?.0.into_iter().map(|(_, scheduled)| scheduled).collect())
}

/// While no job is under way: orders a drill that is due, if this node leads. A drill that would be
/// refused now waits for the rest of its window.
pub(crate) fn order_due(service: &Service) -> Result<(), ClientError> {
    let now_s = clock::now_us() / clock::SECOND;
    let (all, changed) = read(service)?;
    for (name, scheduled) in all {
        let opened = scheduled
            .window
            .parse::<Window>()
            .ok()
            .and_then(|window| window.opened(local_s(now_s)));
        let Some(opened_s) = opened.filter(|opened_s| *opened_s != scheduled.opened_s) else {
            continue;
        };
        let s = service.status()?;
        let leads =
            s.quorum.has_quorum && s.view.as_ref().is_some_and(|view| view.leader == s.node);
        let drill = scheduled.drill.clone();
        // After a drill that has failed, no further outage is risked until somebody has looked.
        let has_failed = !s.jobs.failed.is_empty()
            || s.rehearsals
                .iter()
                .flat_map(|r| r.open(&s.silences))
                .any(|drift| drift.code == DriftCode::DrillFailed);
        if !leads
            || has_failed
            || Subject::of(&s, &drill)
                .and_then(|subject| subject.check(&s, &drill, clock::now_us()))
                .is_err()
        {
            continue;
        }
        // Noted first: a drill that is missed does less harm than one that is repeated.
        let noted = Scheduled { ordered_s: Some(now_s), opened_s, ..scheduled };
        let same = Precondition::Unchanged { key: SCHEDULES_KEY.into(), since: Seq(changed) };
        service.apply(vec![same], vec![set(SCHEDULES_KEY.into(), &name, &noted)])?;
        let job = NewJob { node: s.node, plan_only: false, order: Order::Drill(drill) };
        return service.ask(&Request::JobStart(job)).map(drop);
    }
    Ok(())
}
