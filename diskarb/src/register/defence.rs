//! Defence by the slots (P4): a node that was left out does not disturb a view that serves.
//!
//! Any higher promise ends the renewals of a view. Without this rule, the two sides of a split would
//! take the witness from each other for as long as the split lasts. A reservation stops only one
//! challenger: a second can slip in after the reset by the first. Safety does not depend on it.

use std::time::Duration;

use wolfpack_types::register::{Exclusion, Pace, RegisterCommand};
use wolfpack_types::{Ballot, Instant};

use super::Register;
use super::stages::Stage;

/// The state in which the newest view of other nodes was last read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Defence {
    view: Ballot,
    renewals: u64,
    unchanged_since: Instant,
}

impl Register {
    /// How long the job in hand waits for a defence of the reservation, or else by the slots.
    pub(super) fn challenge_wait(&self, exclusion: Exclusion) -> Duration {
        let pace = match self.job.as_ref().map(|job| &job.command) {
            Some(RegisterCommand::Promise { pace, .. }) => *pace,
            _ => Pace::Usual,
        };
        pace.wait(exclusion, &self.config.times)
    }

    /// Gives a promise up before its write, if the slots just read have a defended view.
    pub(super) fn yield_to_defence(&mut self, now: Instant) {
        let wait = self.challenge_wait(Exclusion::None);
        let Some(job) = &self.job else { return };
        let RegisterCommand::Promise { yields_above: Some(own), members, .. } = &job.command else {
            return;
        };
        let newest = job.slots.values().max_by_key(|slot| (slot.bal, slot.inc));
        let rival = newest.filter(|slot| slot.bal > *own && !members.contains_key(&slot.node));
        let Some(slot) = rival else { return };
        let view = slot.bal;
        let renewals = slot.renew;
        self.defence.take_if(|seen| (seen.view, seen.renewals) != (view, renewals));
        let seen = self.defence.get_or_insert(Defence { view, renewals, unchanged_since: now });
        let abandoned = seen.unchanged_since + wait;
        if job.begun < abandoned {
            self.first([Stage::GiveWay]);
            if self.config.exclusion == Exclusion::Reserve {
                self.first([Stage::release()]);
            }
        }
    }
}
