//! Reads and writes jobs and roles in the cluster database. A job is written only if it is as it was
//! read, so two nodes never both end a step.

use schemars::JsonSchema;
use serde::Serialize;
use wolfpack_client::ClientError;
use wolfpack_insight::Service;
use wolfpack_types::Seq;
use wolfpack_types::api::{ErrorKind, Reply, Request};
use wolfpack_types::jobs::{self, CANCEL_VALUE, KEY, NewJob, ORDER_VALUE};
use wolfpack_types::notify::{decode, set};
use wolfpack_types::tree::{Precondition, Transaction, TreeKey, TreeOp};

use crate::job::Job;
use crate::role::Instance;

const JOB_VALUE: &str = "Job";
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
    changed: u64,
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
    pub began_us: u64,
    /// `waiting`, or as [`Job::state`].
    pub state: &'static str,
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

fn get(service: &Service, key: &str) -> Result<Option<TreeKey>, ClientError> {
    match service.ask(&Request::TreeGet { key: key.into(), name: None }) {
        Ok(Reply::TreeKey(key)) => Ok(Some(key)),
        Ok(_) => Err(ClientError::Unexpected { got: "no key".into() }),
        Err(ClientError::Refused(e)) if e.kind == ErrorKind::Unknown => Ok(None),
        Err(e) => Err(e),
    }
}

fn apply(
    service: &Service,
    unchanged: Option<(String, u64)>,
    ops: Vec<TreeOp>,
) -> Result<(), ClientError> {
    let same = |(key, since)| Precondition::Unchanged { key, since: Seq(since) };
    let preconditions = unchanged.into_iter().map(same).collect();
    service.ask(&Request::TreeApply { transaction: Transaction { preconditions, ops } }).map(drop)
}

impl Jobs {
    /// # Errors
    /// The service does not answer, or the user is no administrator.
    pub fn read(service: &Service) -> Result<Self, ClientError> {
        let Some(top) = get(service, KEY)? else { return Ok(Self::default()) };
        let order = top.values.iter().find(|value| value.name == ORDER_VALUE);
        let mut numbers: Vec<u64> = top.subkeys.iter().filter_map(|n| n.parse().ok()).collect();
        numbers.sort_unstable();
        Ok(Self {
            current: order.and_then(|order| Some((order.changed, decode(Some(&order.value))?))),
            numbers,
            cancelled: decode(top.value(CANCEL_VALUE)),
            changed: top.changed,
        })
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
        let Some(key) = get(service, &jobs::key(number))? else { return Ok(None) };
        let unknown = || ClientError::Unexpected { got: "a job of another release".into() };
        let job = decode(key.value(JOB_VALUE)).ok_or_else(unknown)?;
        let progress = decode(key.value(PROGRESS_VALUE)).unwrap_or_default();
        Ok(Some(Self { number, job, progress, changed: key.changed }))
    }

    /// Stores the job. One that is over makes room for the next.
    pub(crate) fn write(mut self, service: &Service) -> Result<(), ClientError> {
        let key = jobs::key(self.number);
        let mut ops = vec![set(key.clone(), PROGRESS_VALUE, &"")];
        if self.job.is_over() {
            (self.job.role, self.job.detection, self.job.facts) = Default::default();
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
    for name in get(service, ROLES_KEY)?.into_iter().flat_map(|top| top.subkeys) {
        let key = get(service, &format!("{ROLES_KEY}/{name}"))?;
        all.extend(key.and_then(|key| decode::<Instance>(key.value(ROLE_VALUE))));
    }
    Ok(all)
}

pub(crate) fn remember(service: &Service, role: &Instance) -> Result<(), ClientError> {
    apply(service, None, vec![set(format!("{ROLES_KEY}/{}", role.name), ROLE_VALUE, role)])
}

pub(crate) fn forget(service: &Service, role: &Instance) -> Result<(), ClientError> {
    let key = format!("{ROLES_KEY}/{}", role.name);
    // Made first, so that this can be repeated.
    let ops =
        vec![TreeOp::CreateKey { key: key.clone() }, TreeOp::DeleteKey { key, subkeys: true }];
    apply(service, None, ops)
}
