//! Defence without reservations (P4): a node that was left out does not disturb a view that serves.
//!
//! Any higher promise ends the renewals of a view. Without this rule, the two sides of a split would
//! take the witness from each other for as long as the split lasts. Safety does not depend on it.

use wolfpack_types::register::{RegisterCommand, RegisterFailure};
use wolfpack_types::{Ballot, Instant};

use super::Register;
use super::stages::Outcome;

/// A view is abandoned when it has missed so many renewals.
const MISSED_RENEWALS: u32 = 4;

/// The state in which the newest view of other nodes was last read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Defence {
    view: Ballot,
    renewals: u64,
    unchanged_since: Instant,
}

impl Register {
    /// Fails a promise before its write, unless the slots just read have no defended view.
    pub(super) fn yield_to_defence(&mut self, now: Instant) -> Outcome<()> {
        let Some(job) = &self.job else { return Ok(()) };
        let RegisterCommand::Promise { yields_above: Some(own), members, .. } = &job.command else {
            return Ok(());
        };
        let newest = job.slots.values().max_by_key(|slot| (slot.bal, slot.inc));
        let rival = newest.filter(|slot| slot.bal > *own && !members.contains_key(&slot.node));
        let Some(slot) = rival else { return Ok(()) };
        let (view, renewals) = (slot.bal, slot.renew);
        self.defence.take_if(|seen| (seen.view, seen.renewals) != (view, renewals));
        let seen = self.defence.get_or_insert(Defence { view, renewals, unchanged_since: now });
        let abandoned = seen.unchanged_since + self.config.times.register_renew * MISSED_RENEWALS;
        if job.begun < abandoned { Err(RegisterFailure::Defended) } else { Ok(()) }
    }
}
