//! P10.29: once a later start of a group has acted, no earlier one acts again. P10.30: a group that
//! is held is not started a second time on its node, unless its hold had to end.
//!
//! P10.1 cannot see the first: the other node may have stopped the group again before the thaw, and
//! still have written to its disk.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_types::{NodeId, NodeInc};

use super::{Verdict, holds};
use crate::clock::Time;
use crate::oracle::Oracle;

/// Who has started what.
#[derive(Debug, Default)]
pub struct Tenures {
    /// By group: when each node last started a resource of it, with a clock that was right.
    starts: BTreeMap<String, BTreeMap<NodeId, (Time, NodeInc)>>,
    /// By group: the node of the last start.
    last: BTreeMap<String, NodeId>,
    /// P10.30 is checked: nothing fails by itself or crashes, and no administrator interferes.
    pub only_blips: bool,
    /// Nodes whose hold had to end.
    excused: BTreeSet<NodeId>,
}

impl Tenures {
    /// The hold of a node ends by H4 or H5.
    pub fn excuse(&mut self, node: NodeId) {
        self.excused.insert(node);
    }

    /// A monitor starts a resource of a group. Not `in_time`: its machine trusts an old lease (A2).
    pub fn start(&mut self, now: Time, who: NodeInc, group: &str, in_time: bool) -> Verdict {
        if in_time {
            self.starts.entry(group.to_owned()).or_default().insert(who.node, (now, who));
        }
        let last = self.last.insert(group.to_owned(), who.node);
        let again = self.only_blips && last == Some(who.node) && !self.excused.contains(&who.node);
        holds(!again, "P10.30 no needless restart", || {
            format!("{who} restarts group '{group}', which no other node has run")
        })
    }
}

/// A resource that was started at `began` acts again.
pub fn thaw(oracle: &Oracle, who: NodeInc, group: &str, began: Time) -> Verdict {
    let starts = oracle.tenures.starts.get(group).into_iter().flat_map(BTreeMap::values);
    let mut later = starts.filter(|&&(at, other)| other.node != who.node && at > began);
    // A machine whose clock stood still trusts its old lease (A2), and two forced quorums are two clusters.
    let later = later.find(|(_, other)| oracle.in_time(who) && !oracle.apart(who, *other));
    holds(later.is_none(), "P10.29 no earlier start acts again", || {
        format!("{who} thaws group '{group}', which {later:?} has started since")
    })
}
