//! The order of a job in the tree. The core carries none out.

use std::collections::BTreeSet;

use wolfpack_types::api::{ErrorKind, ErrorReply};
use wolfpack_types::jobs::{self, CANCEL_VALUE, KEY, NewJob, ORDER_BYTES_MAX, ORDER_VALUE};
use wolfpack_types::notify::{encode, set};
use wolfpack_types::tree::{Precondition, Transaction, TreeOp};
use wolfpack_types::update::Update;
use wolfpack_types::{NodeId, Seq, VersionRange};

use super::Database;
use super::check::UPGRADE_FIRST;

impl Database {
    pub(crate) fn start_job(
        &self,
        job: &NewJob,
        up: &BTreeSet<NodeId>,
    ) -> Result<Update, ErrorReply> {
        let invalid = |what| ErrorReply { kind: ErrorKind::Invalid, what, advice: String::new() };
        if self.functional_level() < VersionRange::THIRD {
            return Err(invalid(format!("this command {UPGRADE_FIRST}")));
        }
        if encode(job).len() > ORDER_BYTES_MAX {
            return Err(invalid(format!("the order is longer than {ORDER_BYTES_MAX} bytes")));
        }
        if up.iter().all(|&node| self.node_name(node) != job.node) {
            return Err(invalid(format!("node '{}' is not a member", job.node.escape_debug())));
        }
        if self.content(KEY, ORDER_VALUE).is_some() {
            return Err(ErrorReply {
                kind: ErrorKind::Exists,
                what: "another job is under way".into(),
                advice: "'wolfpack job show' follows it, and 'wolfpack job cancel' stops it".into(),
            });
        }
        let free = Precondition::ValueAbsent { key: KEY.into(), name: ORDER_VALUE.into() };
        let ops = vec![set(KEY.into(), ORDER_VALUE, job)];
        Ok(Update::Tree(Transaction { preconditions: vec![free], ops }))
    }

    /// A job that no node has begun is withdrawn. Any other one stops by itself, because it may have
    /// something to undo.
    pub(crate) fn cancel_job(&self) -> Result<Update, ErrorReply> {
        let current = self.tree_key(KEY).ok().and_then(|top| {
            let order = top.values.iter().find(|value| value.name == ORDER_VALUE)?;
            Some((order.changed, top.changed))
        });
        let (number, changed) = current.ok_or_else(|| ErrorReply {
            kind: ErrorKind::Unknown,
            what: "no job is under way".into(),
            advice: "'wolfpack job list' shows the recent ones".into(),
        })?;
        let op = match self.tree_key(&jobs::key(number)) {
            Ok(_) => set(KEY.into(), CANCEL_VALUE, &number),
            Err(_) => TreeOp::DeleteValue { key: KEY.into(), name: ORDER_VALUE.into() },
        };
        let same = Precondition::Unchanged { key: KEY.into(), since: Seq(changed) };
        Ok(Update::Tree(Transaction { preconditions: vec![same], ops: vec![op] }))
    }
}
