//! Counts failovers, failures and restarts of each group in the events, for the metrics. Pure.

use std::collections::BTreeMap;

use wolfpack_insight::incident::is_failure;
use wolfpack_types::event::{EventKind, StampedEvent};
use wolfpack_types::objects::OBJECTS_MAX;

/// Of one group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) failovers: u64,
    pub(crate) failures: u64,
    pub(crate) restarts: u64,
    pub(crate) last_failover_ms: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Counters {
    /// Earlier events are not counted: Prometheus would count them again after each restart of the API.
    since_us: u64,
    groups: BTreeMap<String, Counts>,
}

impl Counters {
    pub(crate) fn new(since_us: u64) -> Self {
        Self { since_us, ..Self::default() }
    }

    pub(crate) fn of(&self, group: &str) -> Counts {
        self.groups.get(group).copied().unwrap_or_default()
    }

    pub(crate) fn count(&mut self, e: &StampedEvent) {
        let Some(group) = &e.about.group else { return };
        // Only deleted groups can make so many, and counters may begin again.
        if self.groups.len() > 2 * OBJECTS_MAX {
            self.groups.clear();
        }
        let counts = self.groups.entry(group.clone()).or_default();
        let one = u64::from(e.wall_us >= self.since_us);
        match e.event.kind {
            // Every member logs it.
            EventKind::GroupOwner { owner, failover: true, .. } if owner.node == e.id.node => {
                counts.failovers += one;
                counts.last_failover_ms = counts.last_failover_ms.max(Some(e.wall_us / 1000));
            }
            _ if is_failure(e) => counts.failures += one,
            EventKind::ResourceRestart { .. } => counts.restarts += one,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{START, node_id, power_cut};

    #[test]
    fn a_failover_counts_once_and_an_earlier_one_keeps_only_its_time() {
        for (since_us, failovers) in [(START, 1), (START + 9_000_000, 0)] {
            let mut counters = Counters::new(since_us);
            for mut e in power_cut() {
                counters.count(&e);
                e.id.node = node_id(3);
                counters.count(&e);
            }
            let last_failover_ms = Some(START / 1000 + 2410);
            assert_eq!(
                counters.of("web"),
                Counts { failovers, last_failover_ms, ..Counts::default() }
            );
        }
    }
}
