//! What people want of the cluster itself: weights of votes, dynamic votes, the quorum type, another
//! leader, paused nodes, nodes evicted and added again, another witness, the end of the whole cluster, values
//! of the tree of keys. Everything is legal to ask for; much of it is refused, and rightly.

use std::collections::BTreeMap;

use wolfpack_admin::api::Request;
use wolfpack_types::NodeId;
use wolfpack_types::membership::{QuorumType, REMOTE_WITNESS, WitnessKind};
use wolfpack_types::register::Exclusion;
use wolfpack_types::tree::{Bytes, Precondition, Transaction, TreeOp, TreeValue};

use crate::cluster::Cluster;
use crate::node::name_of;

/// Units that a run has as witnesses at most, one after the other.
const WITNESSES_MAX: usize = 4;

/// `QuorumSet` with nothing set.
fn quorum_set() -> (Option<QuorumType>, BTreeMap<String, u8>, Option<bool>) {
    (None, BTreeMap::new(), None)
}

impl Cluster {
    /// One request about nodes or quorum.
    pub(crate) fn cluster_request(&mut self) -> Request {
        let ids = self.ids();
        let node = self.dice.pick(&ids);
        match self.dice.range(0, 99) {
            0..25 => {
                let (kind, mut weights, dynamic) = quorum_set();
                let votes = u8::try_from(self.dice.range(0, 2)).unwrap_or(1);
                weights.insert(name_of(node), votes);
                set(kind, weights, dynamic)
            }
            25..40 => {
                let (kind, weights, _) = quorum_set();
                set(kind, weights, Some(self.dice.permille(500)))
            }
            40..50 if self.params.wide => self.quorum_request(),
            40..50 if self.params.quorum.witness_kind().is_some() => {
                let kinds = [QuorumType::Disk, QuorumType::NodeAndDisk];
                let kind = self.dice.pick(&kinds);
                let same = kind.witness_kind() == self.params.quorum.witness_kind();
                set(same.then_some(kind), BTreeMap::new(), None)
            }
            // They are started again soon, some before the last has ended.
            50 if self.params.wide => Request::ClusterShutdown,
            50..65 => Request::QuorumMove { to: Some(name_of(node)) },
            65..75 => Request::NodePause { node: name_of(node), drain: self.dice.permille(500) },
            75..85 => Request::NodeResume { node: name_of(node) },
            85..92 => Request::NodeEvict { node: name_of(node) },
            _ => Request::NodeAdd { node: name_of(node) },
        }
    }

    /// Another quorum type, mostly with a witness that was never one before.
    fn quorum_request(&mut self) -> Request {
        let kind = self.dice.pick(&[
            QuorumType::Majority,
            QuorumType::NodeAndDisk,
            QuorumType::NodeAndDisk,
            QuorumType::NodeAndShare,
            QuorumType::Disk,
        ]);
        let another = self.witnesses.len() < WITNESSES_MAX && self.dice.permille(600);
        let number = self.witnesses.len() + 1;
        let away = self.params.away && kind.witness_kind() == Some(WitnessKind::Disk);
        let place =
            if away { format!("{REMOTE_WITNESS}{number}") } else { format!("witness {number}") };
        let exclusion = match kind.witness_kind() {
            _ if away => Exclusion::None,
            Some(WitnessKind::Disk) => self.dice.pick(&[Exclusion::Reserve, Exclusion::None]),
            _ => Exclusion::None,
        };
        Request::QuorumSet {
            kind: Some(kind),
            witness: (another && kind.has_witness()).then(|| place.into()),
            exclusion: (another && kind.has_witness()).then_some(exclusion),
            weights: BTreeMap::new(),
            dynamic: None,
            overwrite: false,
            on_loss: None,
            room: None,
        }
    }

    /// A transaction of the tree of keys: one or a few changes, some under a condition.
    pub(crate) fn tree_request(&mut self) -> Request {
        let mut key = || format!("sim/k{}/sub", self.dice.range(0, 7));
        let (first, second) = (key(), key());
        let bytes = usize::try_from(self.dice.range(0, 400)).unwrap_or(0);
        let byte = u8::try_from(self.dice.range(0, 255)).unwrap_or(0);
        let set = |key, value| TreeOp::SetValue { key, name: "value".into(), value };
        let ops = match self.dice.range(0, 9) {
            0 => vec![TreeOp::DeleteKey { key: first.clone(), subkeys: true }],
            1 => vec![TreeOp::CreateKey { key: first.clone() }],
            2 => vec![TreeOp::DeleteValue { key: first.clone(), name: "value".into() }],
            3 => vec![
                set(first.clone(), TreeValue::Dword(u32::from(byte))),
                TreeOp::DeleteKey { key: second, subkeys: false },
            ],
            _ => vec![
                set(first.clone(), TreeValue::Binary(Bytes(vec![byte; bytes]))),
                set(second, TreeValue::Sz("x".repeat(bytes / 2))),
            ],
        };
        let preconditions = match self.dice.range(0, 5) {
            0 => vec![Precondition::KeyExists { key: first }],
            1 => vec![Precondition::KeyAbsent { key: first }],
            _ => Vec::new(),
        };
        Request::TreeApply { transaction: Transaction { preconditions, ops } }
    }

    /// A node was told that it is evicted: it stays down until it is added again.
    pub(crate) fn stays_down(&mut self, id: NodeId) {
        self.node_mut(id).evicted = true;
        if !self.chaotic && !self.params.quiet {
            self.admin.ask_again(Request::NodeAdd { node: name_of(id) });
        }
    }

    /// An administrator's request was carried out, or was of no use.
    pub(crate) fn cluster_request_done(&mut self, request: &Request) {
        let Request::NodeAdd { node } = request else { return };
        let Some(id) = self.ids().into_iter().find(|&id| name_of(id) == *node) else { return };
        if self.oracle.given_up.remove(&id) {
            self.end_strays(id, None);
        }
        if std::mem::take(&mut self.node_mut(id).evicted) && self.instance(id).is_none() {
            let wait = self.dice.span(self.params.times.lease);
            self.restart_after(id, wait);
        }
    }

    /// At the end all nodes take part again.
    pub(crate) fn want_all_nodes(&mut self) {
        if self.params.cluster_requests == 0 {
            return;
        }
        for id in self.ids() {
            self.admin.ask_again(Request::NodeAdd { node: name_of(id) });
            self.admin.ask_again(Request::NodeResume { node: name_of(id) });
        }
    }
}

fn set(kind: Option<QuorumType>, weights: BTreeMap<String, u8>, dynamic: Option<bool>) -> Request {
    Request::QuorumSet {
        kind,
        witness: None,
        exclusion: None,
        weights,
        dynamic,
        overwrite: false,
        on_loss: None,
        room: None,
    }
}
