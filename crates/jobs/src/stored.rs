//! Reads and writes jobs and roles in the cluster database. A job is written only if it is as it was
//! read, so two nodes never both end a step.

use schemars::JsonSchema;
use serde::Serialize;
use wolfpack_admin::jobs::{
    self, CANCEL_VALUE, FAILED_PREFIX, JOB_VALUE, KEY, NewJob, ORDER_VALUE, SUMMARY_VALUE, Summary,
};
use wolfpack_client::ClientError;
use wolfpack_insight::{Service, clock, planned};
use wolfpack_types::Seq;
use wolfpack_types::record::{if_readable, set};
use wolfpack_types::tree::{Precondition, TreeOp};

use crate::job::Job;
use crate::role::Instance;
use crate::summary;

const PROGRESS_VALUE: &str = "Progress";
const JOBS_KEPT: usize = 10;
/// Has a subkey for each group that was made from a role, by its first name.
const ROLES_KEY: &str = "ClusterRoles";
const ROLE_VALUE: &str = "Role";

/// The jobs of a cluster.
#[derive(Debug, Default)]
pub struct Jobs {
    /// The one that is asked for or under way.
    pub current: Option<(u64, NewJob)>,
    /// Those that have begun, the newest last.
    pub numbers: Vec<u64>,
    pub(crate) cancelled: Option<u64>,
    failed: Vec<Summary>,
    pub(crate) changed: u64,
}

/// A job as it was read.
#[derive(Debug)]
pub struct Record {
    pub number: u64,
    pub job: Job,
    /// How far its present step is.
    pub progress: String,
    pub(crate) changed: u64,
}

/// A job as clients see it.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct JobStatus {
    pub number: u64,
    pub title: String,
    /// Microseconds since 1970.
    pub began_us: u64,
    /// `waiting`, `running`, `undoing`, `done` or `failed`.
    pub state: &'static str,
    /// Its output so far.
    pub lines: Vec<String>,
    pub progress: String,
    pub failure: Option<String>,
}

impl JobStatus {
    /// Of a job that no node has begun yet.
    #[must_use]
    pub fn waiting(number: u64, asked: &NewJob) -> Self {
        let title = format!("{}{}", asked.order, if asked.plan_only { " --dry-run" } else { "" });
        Self { number, title, state: "waiting", ..Self::default() }
    }
}

fn apply(
    service: &Service,
    unchanged: Option<(String, u64)>,
    ops: Vec<TreeOp>,
) -> Result<(), ClientError> {
    let same = |(key, since)| Precondition::Unchanged { key, since: Seq(since) };
    service.apply(unchanged.into_iter().map(same).collect(), ops)
}

fn dismiss(job: &Summary) -> TreeOp {
    TreeOp::DeleteValue { key: KEY.into(), name: format!("{FAILED_PREFIX}{}", job.number) }
}

impl Jobs {
    /// # Errors
    /// The service does not answer, or the user is no administrator.
    pub fn read(service: &Service) -> Result<Self, ClientError> {
        let Some(top) = service.key(KEY)? else { return Ok(Self::default()) };
        let order = top.values.iter().find(|value| value.name == ORDER_VALUE);
        let mut numbers: Vec<u64> = top.subkeys.iter().filter_map(|n| n.parse().ok()).collect();
        numbers.sort_unstable();
        let failed = top.values.iter().filter(|value| value.name.starts_with(FAILED_PREFIX));
        Ok(Self {
            current: order.map(|order| order.changed).zip(top.record(ORDER_VALUE)?),
            numbers,
            cancelled: top.record(CANCEL_VALUE)?,
            failed: failed.filter_map(|entry| if_readable(Some(&entry.value))).collect(),
            changed: top.changed,
        })
    }

    /// Otherwise a failure would be an error again at the next pause of its node. Returns whether one was forgotten.
    pub(crate) fn forget_settled(&self, service: &Service) -> Result<bool, ClientError> {
        if self.failed.iter().all(|job| job.drained().is_none()) {
            return Ok(false);
        }
        let status = service.summary()?;
        let settled = self
            .failed
            .iter()
            .find(|job| status.quorum.has_quorum && planned::is_settled(&status, job));
        settled.map_or(Ok(false), |job| apply(service, None, vec![dismiss(job)]).map(|()| true))
    }

    /// Stores a new job, and drops the oldest ones.
    pub(crate) fn add(&self, service: &Service, number: u64, job: &Job) -> Result<(), ClientError> {
        let old = self.numbers.iter().rev().skip(JOBS_KEPT - 1);
        let old = old.map(|&old| TreeOp::DeleteKey { key: jobs::key(old), subkeys: true });
        let ops = old.chain([set(jobs::key(number), JOB_VALUE, job)]).collect();
        apply(service, Some((KEY.into(), self.changed)), ops)
    }
}

impl Record {
    #[must_use]
    pub fn status(&self) -> JobStatus {
        let job = &self.job;
        JobStatus {
            began_us: job.began_us,
            state: job.state(),
            lines: job.lines.clone(),
            progress: self.progress.clone(),
            failure: job.failure.clone(),
            ..JobStatus::waiting(self.number, &job.asked)
        }
    }

    /// None: it has not begun, or is no longer kept.
    ///
    /// # Errors
    /// As [`Jobs::read`]; it cannot be decoded.
    pub fn read(service: &Service, number: u64) -> Result<Option<Self>, ClientError> {
        let Some(key) = service.key(&jobs::key(number))? else { return Ok(None) };
        let Some(job) = key.record(JOB_VALUE)? else { return Ok(None) };
        let progress = if_readable(key.value(PROGRESS_VALUE)).unwrap_or_default();
        Ok(Some(Self { number, job, progress, changed: key.changed }))
    }

    /// Stores the job. One that is over makes room for the next.
    pub(crate) fn write(mut self, service: &Service, jobs: &Jobs) -> Result<(), ClientError> {
        let key = jobs::key(self.number);
        let mut ops = vec![set(key.clone(), PROGRESS_VALUE, &"")];
        let summary = summary::public(&self.job, self.number, clock::now_us());
        ops.extend(summary.iter().map(|summary| set(key.clone(), SUMMARY_VALUE, summary)));
        if let Some(summary) = summary
            && self.job.is_over()
        {
            let is_withdrawn = jobs.cancelled == Some(self.number)
                && summary.drained().is_none()
                && !self.job.left_behind;
            // The outcome of a repeated command takes the place of the former one.
            ops.extend(
                jobs.failed
                    .iter()
                    .filter(|job| job.title == summary.title && !is_withdrawn)
                    .map(dismiss),
            );
            let is_in_verdict =
                self.job.drill.as_ref().is_some_and(|drill| drill.has_recorded_failure)
                    && !self.job.left_behind;
            if summary.failure.is_some() && !is_withdrawn && !is_in_verdict {
                ops.push(set(KEY.into(), &format!("{FAILED_PREFIX}{}", self.number), &summary));
            }
        }
        if self.job.is_over() {
            (self.job.role, self.job.detection, self.job.facts) = Default::default();
            (self.job.former, self.job.detected, self.job.drill) = Default::default();
            ops.push(TreeOp::DeleteValue { key: KEY.into(), name: ORDER_VALUE.into() });
        }
        ops.push(set(key.clone(), JOB_VALUE, &self.job));
        apply(service, Some((key, self.changed)), ops)
    }

    /// This also shows the other nodes that the step is alive.
    pub(crate) fn report(&self, service: &Service, progress: &str) -> Result<(), ClientError> {
        let key = jobs::key(self.number);
        let ops = vec![set(key.clone(), PROGRESS_VALUE, &format!("{progress:.500}"))];
        apply(service, Some((key, self.changed)), ops)
    }
}

/// The groups that were made from roles.
///
/// # Errors
/// As [`Jobs::read`].
pub fn roles(service: &Service) -> Result<Vec<Instance>, ClientError> {
    let mut all = Vec::new();
    for name in service.key(ROLES_KEY)?.into_iter().flat_map(|top| top.subkeys) {
        all.extend(service.read::<Instance>(&format!("{ROLES_KEY}/{name}"), ROLE_VALUE)?);
    }
    Ok(all)
}

pub(crate) fn remember(service: &Service, role: &Instance) -> Result<(), ClientError> {
    apply(service, None, vec![set(format!("{ROLES_KEY}/{}", role.name), ROLE_VALUE, role)])
}

pub(crate) fn remember_conversion(
    service: &Service,
    key: &str,
    job: &Job,
) -> Result<(), ClientError> {
    apply(service, None, vec![set(key.into(), crate::replicas::upgrade::VALUE, &job.conversion)])
}

pub(crate) fn forget(service: &Service, role: &Instance) -> Result<(), ClientError> {
    let key = format!("{ROLES_KEY}/{}", role.name);
    // Made first, so that this can be repeated.
    let ops =
        vec![TreeOp::CreateKey { key: key.clone() }, TreeOp::DeleteKey { key, subkeys: true }];
    apply(service, None, ops)
}

/// Deletes an instruction, if it is there.
pub(crate) fn withdraw(
    service: &Service,
    (key, name): (String, String),
) -> Result<(), ClientError> {
    // Set first, so that this can be repeated.
    apply(service, None, vec![set(key.clone(), &name, &""), TreeOp::DeleteValue { key, name }])
}
