//! Rollback detection: slots never go back (P10.6).
//!
//! If all slots of a node are older than what this instance has already read, an old block or the
//! whole disk was restored, and that node's later promises would be forgotten. Of a node's two
//! slots, that of its former instance is irrelevant, because it was carried over.

use std::collections::BTreeMap;

use wolfpack_types::register::{RegisterFailure, Slots};
use wolfpack_types::{Incarnation, NodeId};

use super::Register;
use super::stages::Outcome;

/// The newest write of each node that this instance has read: incarnation, and its number there.
#[derive(Debug, Default)]
pub(super) struct Newest(BTreeMap<NodeId, (Incarnation, u64)>);

impl Newest {
    /// Somebody has written a slot.
    pub(super) fn any(&self) -> bool {
        !self.0.is_empty()
    }

    /// The slots were read. Answers a node whose slots are older than before.
    fn older(&mut self, slots: &Slots) -> Option<NodeId> {
        let mut now = BTreeMap::new();
        for slot in slots.values() {
            let newest = now.entry(slot.node).or_default();
            *newest = (slot.inc, slot.wseq).max(*newest);
        }
        let older = self.0.iter().find(|(node, before)| now.get(node) < Some(before));
        let older = older.map(|(node, _)| *node);
        if older.is_none() {
            self.0 = now;
        }
        older
    }
}

impl Register {
    /// All slots were read, with their bodies.
    pub(super) fn slots_read(&mut self) -> Outcome<()> {
        let Some(job) = &self.job else { return Ok(()) };
        match self.newest.older(&job.slots) {
            None => Ok(()),
            Some(node) => Err(RegisterFailure::Corrupt(format!(
                "the data of node {node} on the witness is older than before: the disk was restored from an \
                 older state, or an old block was written back. It is repaired when that node writes it. If \
                 the node does not return, choose another witness ('wolfpack quorum set --witness')"
            ))),
        }
    }
}
