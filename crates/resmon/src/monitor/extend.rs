//! A longer pending timeout for a resource that the monitor already has. The supervisor applies it
//! to the calls under way, so that a slow start can be saved while it runs.

use std::time::Duration;

use wolfpack_types::{Instant, ResourceId};

use super::Supervisor;

impl Supervisor {
    pub(super) fn extend(&mut self, resource: ResourceId, pending_timeout_ms: u32) {
        let Some(hand) = self.workers.get_mut(&resource) else { return };
        let policy = &mut hand.spec.policy;
        let more = pending_timeout_ms.saturating_sub(policy.pending_timeout_ms);
        policy.pending_timeout_ms += more;
        for open in hand.open.values_mut().filter(|open| open.until != Instant::FAR) {
            open.until += Duration::from_millis(more.into());
            self.deadlines.insert((open.until, resource));
        }
    }
}
