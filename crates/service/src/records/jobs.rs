//! Orders and summaries of jobs, and the requests that would harm one. The service carries none out.

use wolfpack_admin::api::{ErrorKind, ErrorReply, JobsStatus, Reason, Request};
use wolfpack_admin::jobs::{
    self, CANCEL_VALUE, FAILED_PREFIX, JOB_VALUE, KEY, NewJob, ORDER_BYTES_MAX, ORDER_VALUE, Order,
    SUMMARY_VALUE, Summary,
};
use wolfpack_admin::programs::JOBS;
use wolfpack_types::record::{encode, set};
use wolfpack_types::tree::{Precondition, TreeOp};
use wolfpack_types::version::UPGRADE_FIRST;
use wolfpack_types::{Seq, VersionRange};

use super::{Change, Records, invalid, one};

const SHOW_OR_CANCEL: &str = "'wolfpack job show' follows it, and 'wolfpack job cancel' stops it";

impl Records<'_> {
    pub(super) fn start_job(&self, job: &NewJob) -> Change {
        if matches!(job.order, Order::NodeLeave { .. })
            && self.database.functional_level() < VersionRange::SIXTH
        {
            return Err(invalid(format!("this command {UPGRADE_FIRST}")));
        }
        if encode(job).len() > ORDER_BYTES_MAX {
            return Err(invalid(format!("the order is longer than {ORDER_BYTES_MAX} bytes")));
        }
        if self.members.iter().all(|&node| self.database.node_name(node) != job.node) {
            return Err(invalid(format!("node '{}' is not a member", job.node.escape_debug())));
        }
        if self.database.content(KEY, ORDER_VALUE).is_some() {
            return Err(ErrorReply::new(
                ErrorKind::Exists,
                "another job is under way",
                SHOW_OR_CANCEL,
            ));
        }
        let free = Precondition::ValueAbsent { key: KEY.into(), name: ORDER_VALUE.into() };
        Ok(one(free, set(KEY.into(), ORDER_VALUE, job)))
    }

    /// A job that no node has begun is withdrawn. Any other one stops by itself, because it may have
    /// something to undo.
    pub(super) fn cancel_job(&self) -> Change {
        let current = self.database.tree_key(KEY).ok().and_then(|top| {
            let order = top.values.iter().find(|value| value.name == ORDER_VALUE)?;
            Some((order.changed, top.changed))
        });
        let (number, changed) = current.ok_or_else(|| {
            ErrorReply::new(
                ErrorKind::Unknown,
                "no job is under way",
                "'wolfpack job list' shows the recent ones",
            )
        })?;
        let op = match self.database.tree_key(&jobs::key(number)) {
            Ok(_) => set(KEY.into(), CANCEL_VALUE, &number),
            Err(_) => TreeOp::DeleteValue { key: KEY.into(), name: ORDER_VALUE.into() },
        };
        let same = Precondition::Unchanged { key: KEY.into(), since: Seq(changed) };
        Ok(one(same, op))
    }

    pub(super) fn dismiss_job(&self, number: u64) -> Change {
        let name = format!("{FAILED_PREFIX}{number}");
        self.database.content(KEY, &name).ok_or_else(|| {
            let what = format!("no failure of job {number} is open");
            ErrorReply::new(
                ErrorKind::Unknown,
                what,
                "'wolfpack problem list' shows those that are",
            )
        })?;
        Ok(one(
            Precondition::KeyExists { key: KEY.into() },
            TreeOp::DeleteValue { key: KEY.into(), name },
        ))
    }

    /// A cancelled job holds nothing back: the drained node may be the last one that works.
    pub(super) fn harm_to_job(&self, request: &Request) -> Option<ErrorReply> {
        let number = self.database.set_by(KEY, ORDER_VALUE)?;
        if !request.changes() {
            return None;
        }
        let job = self.summary(&jobs::key(number))?;
        if self.read(KEY, CANCEL_VALUE) == Some(number) {
            return None;
        }
        let what = match (request, job.drained()) {
            (Request::NodeResume { node } | Request::NodeEvict { node }, Some(drained))
                if node == drained =>
            {
                format!("node '{node}' is being updated")
            }
            (Request::NodePause { node, drain }, Some(drained)) if node != drained || !drain => {
                format!("node '{drained}' is being updated")
            }
            (Request::GroupRename { group, .. }, _) if job.groups.contains(group) => {
                format!("group '{group}' is being changed")
            }
            _ => return None,
        };
        Some(
            ErrorReply::new(ErrorKind::Busy, format!("{what} by job {number}"), SHOW_OR_CANCEL)
                .because(Reason::State),
        )
    }

    /// None also if the job has changed without it.
    fn summary(&self, key: &str) -> Option<Summary> {
        let changed = |name| self.database.set_by(key, name);
        // An outdated summary is read too, so that an unreadable one is reported.
        let summary = self.read(key, SUMMARY_VALUE)?;
        (changed(SUMMARY_VALUE) == changed(JOB_VALUE)).then_some(summary)
    }

    pub(super) fn jobs_status(&self) -> JobsStatus {
        self.read::<NewJob>(KEY, ORDER_VALUE);
        let failed = self.database.value_names(KEY).filter(|name| name.starts_with(FAILED_PREFIX));
        JobsStatus {
            last: self
                .database
                .paths_below(KEY)
                .filter_map(|key| self.summary(key))
                .max_by_key(|job| job.number),
            failed: failed.filter_map(|name| self.read(KEY, name)).collect(),
            silent: self.silent(JOBS),
        }
    }
}
