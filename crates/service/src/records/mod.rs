//! The records of the programs beside the service: receivers, silences, jobs, replicas and reports. Requests
//! about them become transactions here, and the core's status is completed with them. Pure.

mod access;
mod files;
mod jobs;
mod receivers;
mod rehearsals;
mod replicas;
mod reports;
mod silences;

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use wolfpack_admin::api::{ClusterStatus, ErrorKind, ErrorReply, Request};
use wolfpack_admin::call::Call;
use wolfpack_admin::programs::Program;
use wolfpack_database::Database;
use wolfpack_types::NodeId;
use wolfpack_types::record::{Unreadable, decode};
use wolfpack_types::tree::{Precondition, Transaction, TreeOp};

type Change = Result<Transaction, ErrorReply>;

pub(crate) struct Records<'a> {
    database: &'a Database,
    /// Empty without a view.
    members: BTreeSet<NodeId>,
    wall_s: u64,
    /// Those met so far.
    unreadable: RefCell<Vec<Unreadable>>,
}

impl<'a> Records<'a> {
    pub(crate) fn new(database: &'a Database, members: BTreeSet<NodeId>, wall_s: u64) -> Self {
        Self { database, members, wall_s, unreadable: RefCell::default() }
    }

    /// None: the core answers. Without a view it refuses all changes.
    pub(crate) fn change(&self, call: &Call, entropy: u128) -> Option<Change> {
        let by = call.caller.as_ref().map_or("root", |caller| &caller.user);
        Some(match &call.request {
            _ if self.members.is_empty() => return None,
            Request::JobStart(job) => self.start_job(job),
            Request::JobCancel => self.cancel_job(),
            Request::JobDismiss { number } => self.dismiss_job(*number),
            Request::GroupInstruct { group, node, instruction } => {
                self.instruct(group, node, *instruction)
            }
            Request::GroupRehearse { group } => self.rehearse(group, entropy),
            Request::GroupChooseFiles { group, keep, restore } => {
                self.choose_files(group, keep, *restore, entropy)
            }
            Request::NotifyAdd { name, channel, options, replace } => {
                self.add_receiver(name, channel, options, *replace)
            }
            Request::NotifyRemove { name } => self.remove_receiver(name),
            Request::NotifyTest { name } => self.test_receiver(name, entropy),
            Request::NotifyMute { seconds, problem, comment } => {
                self.mute([problem, by, comment], *seconds)
            }
            Request::ProblemAcknowledge { problem, severity, comment } => {
                self.acknowledge([problem, by, comment], *severity)
            }
            Request::ClusterUpgrade => Err(self.closed_tunnel()?),
            other => Err(self.harm_to_job(other)?),
        })
    }

    pub(crate) fn complete(self, status: &mut ClusterStatus) {
        status.api = self.api_status();
        status.jobs = self.jobs_status();
        status.notifications = self.notify_status();
        status.silences =
            self.silences().map(|(_, s)| s).filter(|s| !s.is_over(self.wall_s)).collect();
        self.add_reports(status);
        self.add_files(status);
        self.add_rehearsals(status);
        status.unreadable = self.unreadable.into_inner();
    }

    /// The status names a record that cannot be read.
    fn read<T: DeserializeOwned>(&self, key: &str, name: &str) -> Option<T> {
        self.noted(decode(key, name, self.database.content(key, name)))
    }

    fn noted<T>(&self, read: Result<Option<T>, Unreadable>) -> Option<T> {
        read.map_err(|e| self.unreadable.borrow_mut().push(e)).ok()?
    }

    fn silent(&self, program: Program) -> Vec<String> {
        self.database.reporting(&self.members, program.silent)
    }
}

fn invalid(what: impl Into<String>) -> ErrorReply {
    ErrorReply::new(ErrorKind::Invalid, what, "")
}

fn one(precondition: Precondition, op: TreeOp) -> Transaction {
    Transaction { preconditions: vec![precondition], ops: vec![op] }
}
