//! Programs that keep values in the tree: each write adds one to a key, and reads follow on all nodes.
//!
//! This records what they were told; `invariants::histories` judges it.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::api::{ErrorKind, Reason, Reply, Request};
use wolfpack_core::Input as CoreInput;
use wolfpack_types::NodeInc;
use wolfpack_types::tree::{Precondition, Transaction, TreeOp, TreeValue};

use crate::cluster::Cluster;
use crate::invariants::histories;
use crate::node::Queue;

const KEY: &str = "history";
/// Above the numbers of the administrators' requests.
const FIRST_ID: u64 = 1 << 40;
/// Each read returns all values.
const WRITES_MAX: usize = 100;

#[derive(Debug)]
enum Operation {
    Write,
    /// With the writes that were acknowledged when it began.
    Read(BTreeSet<u64>),
}

/// What the clients know. A write is named by the number of its request.
#[derive(Debug, Default)]
pub struct History {
    asked: u64,
    writes: usize,
    under_way: BTreeMap<u64, Operation>,
    pub acknowledged: BTreeSet<u64>,
    pub refused: BTreeSet<u64>,
    /// All that any read has returned.
    pub seen: BTreeSet<u64>,
}

impl Cluster {
    /// One of three writes needs the one before it, and so may be refused by the locker.
    pub(crate) fn client_writes(&mut self, at: NodeInc) {
        if self.history.writes >= WRITES_MAX {
            return;
        }
        self.history.writes += 1;
        let name = (FIRST_ID + self.history.asked).to_string();
        let mut preconditions = Vec::new();
        if self.history.writes.is_multiple_of(3) {
            let name = (FIRST_ID + self.history.asked - 1).to_string();
            let value = TreeValue::Dword(1);
            preconditions.push(Precondition::ValueEquals { key: KEY.into(), name, value });
        }
        let ops = vec![TreeOp::SetValue { key: KEY.into(), name, value: TreeValue::Dword(1) }];
        let transaction = Transaction { preconditions, ops };
        self.client_asks(at, Operation::Write, Request::TreeApply { transaction });
    }

    pub(crate) fn clients_read(&mut self) {
        for id in self.ids() {
            if let Some(at) = self.instance(id) {
                let read = Operation::Read(self.history.acknowledged.clone());
                self.client_asks(at, read, Request::TreeGet { key: KEY.into(), name: None });
            }
        }
    }

    fn client_asks(&mut self, at: NodeInc, operation: Operation, request: Request) {
        let id = FIRST_ID + self.history.asked;
        self.history.asked += 1;
        self.history.under_way.insert(id, operation);
        self.say(at, || format!("client {id}: {request:?}"));
        let input = CoreInput::Request { id, entropy: 0, call: request.into() };
        self.to_core(at, Queue::MonitorToCore, input);
    }

    pub(crate) fn client_answered(&mut self, who: NodeInc, id: u64, reply: &Reply) {
        let Some(operation) = self.history.under_way.remove(&id) else { return };
        // A forced quorum may lose updates, and its two sides have their own (P9).
        if self.oracle.lineages.len() > 1 {
            return;
        }
        match (operation, reply) {
            (Operation::Write, Reply::Error(e)) if e.reason == Some(Reason::InDoubt) => {}
            (Operation::Write, Reply::Error(_)) => drop(self.history.refused.insert(id)),
            (Operation::Write, _) => {
                self.history.acknowledged.insert(id);
                self.clients_read();
            }
            (Operation::Read(before), Reply::TreeKey(key)) => {
                let found = key.values.iter().filter_map(|value| value.name.parse().ok()).collect();
                self.judge(histories::read(who, &before, &found));
                self.history.seen.extend(found);
            }
            (Operation::Read(before), Reply::Error(e)) if e.kind == ErrorKind::Unknown => {
                self.judge(histories::read(who, &before, &BTreeSet::new()));
            }
            (Operation::Read(_), _) => {}
        }
        self.judge(histories::refusals(&self.history));
    }
}
