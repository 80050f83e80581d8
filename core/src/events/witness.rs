//! Witness health, derived from the latest events in which each node reported its own access to the
//! witness.

use std::collections::BTreeMap;

use wolfpack_types::NodeId;
use wolfpack_types::event::{EventId, EventKind, StampedEvent};

/// By node: the number of the event that said it last, and whether it is bad news.
type Said = BTreeMap<NodeId, (u64, bool)>;

#[derive(Debug, Default)]
pub(crate) struct WitnessReports {
    /// It does not answer there.
    fails: Said,
    /// The way to it is broken. Each node looks after its own all the time, used or not.
    cut_off: Said,
}

/// Notes what an event says. A batch may come late.
fn note(said: &mut Said, id: &EventId, bad: bool) {
    let known = said.entry(id.node).or_default();
    if id.number > known.0 {
        *known = (id.number, bad);
    }
}

impl WitnessReports {
    pub(super) fn hear(&mut self, events: &[StampedEvent]) {
        for event in events {
            let (said, bad) = match event.event.kind {
                EventKind::WitnessFailing => (&mut self.fails, true),
                EventKind::WitnessBack => (&mut self.fails, false),
                EventKind::DiskLost { .. } => (&mut self.cut_off, true),
                EventKind::WitnessOpened { .. } => (&mut self.cut_off, false),
                EventKind::ServiceStarted { .. } => {
                    note(&mut self.fails, &event.id, false);
                    note(&mut self.cut_off, &event.id, false);
                    continue;
                }
                _ => continue,
            };
            note(said, &event.id, bad);
        }
    }

    pub(crate) fn fails_at(&self, node: NodeId) -> bool {
        self.fails.get(&node).is_some_and(|said| said.1)
    }

    pub(crate) fn is_cut_off(&self, node: NodeId) -> bool {
        self.cut_off.get(&node).is_some_and(|said| said.1)
    }
}
