//! Leaves the witness to a node that can serve (P4). Safety depends on none of this.
//!
//! The sides of a split cannot compare themselves, so time ranks them. A node that is cut off from
//! its clients defends slowly and challenges patiently:
//!
//! | holder | challenger can serve | challenger is cut off |
//! |---|---|---|
//! | can serve | holder stays | holder stays |
//! | is cut off | challenger wins | holder stays |

use std::time::Duration;

use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::membership::WitnessKind;
use wolfpack_types::register::{Exclusion, Pace};
use wolfpack_types::{Instant, Rule, View};

use super::regroup::Reason;
use crate::Core;

/// This node's defence of the witness under the installed view.
#[derive(Debug, Default)]
pub(super) struct Defence {
    /// When the reservation was last defended, and when the slot's counter was last advanced.
    reserved: Option<Instant>,
    counted: Option<Instant>,
    /// Since when renewals have succeeded while this node had no lease.
    futile_since: Option<Instant>,
    is_yielding: bool,
}

impl Defence {
    /// A renewal that failed is repeated without waiting for a slow pace.
    pub(super) const fn has_failed(&mut self) {
        (self.reserved, self.counted) = (None, None);
    }

    pub(super) fn has_succeeded(&mut self, sent: Instant, has_lease: bool) {
        self.futile_since = (!has_lease).then(|| self.futile_since.unwrap_or(sent));
    }
}

impl Core {
    /// Whether this leader may keep the witness's reservation.
    pub(super) fn may_defend(&self, now: Instant) -> bool {
        let has_votes = !self.config.rules.holds(Rule::DefendWithVotes)
            || self.eligible(&self.pruned_of(self.alive()));
        has_votes && !self.defends_in_vain(now) && !self.defers(now)
    }

    /// Whether the reservation has only kept other nodes from serving, for a whole lease.
    fn defends_in_vain(&self, now: Instant) -> bool {
        let since = self.witness.defence.futile_since;
        since.is_some_and(|since| now - since > self.config.times.lease)
            && !self.has_lease(now)
            && !self.leads_by_witness()
            && self.config.rules.holds(Rule::DefendsForLease)
    }

    fn leads_by_witness(&self) -> bool {
        let me = self.config.me.node;
        self.membership.installed.as_ref().is_some_and(|v| v.leader() == me && v.witness_in)
    }

    /// Whether this node is waiting for its rivals to go first.
    fn defers(&self, now: Instant) -> bool {
        self.membership.want.as_ref().is_some_and(|want| {
            !self.deference(now, &want.reason).is_zero() && self.needs_witness(&self.pruned(now))
        })
    }

    /// How much later this node asks the witness after a loss. A leader that is cut off goes after the
    /// nodes that can serve, and before the others that cannot.
    pub(super) fn deference(&self, now: Instant, reason: &Reason) -> Duration {
        let me = self.config.me.node;
        let applies = matches!(reason, Reason::Loss(_))
            && self.networks.interfaces.clients.are_lost(now)
            && self.config.rules.holds(Rule::CutOffGoesLast);
        if !applies {
            return Duration::ZERO;
        }
        if self.membership.installed.as_ref().map(View::leader) != Some(me) {
            return self.yield_budget() * 2;
        }
        // The wait outlasts the lease, and the rivals may be no better off. So a leader whose resources
        // would be killed meanwhile goes on, and yields by its slow defence.
        let is_held = self.lengths.are_short([me])
            || self.lengths.guard_can_hold && !self.manager.needs_long_lease();
        let can_wait = is_held && !self.leads_by_witness();
        if can_wait { self.yield_budget() } else { Duration::ZERO }
    }

    /// A share has no log, so no rival could continue from a view that has gone on without it (P3).
    fn defends_slowly(&self, now: Instant) -> bool {
        self.networks.interfaces.clients.stay_lost(now)
            && self.witness_spec().is_some_and(|witness| witness.kind != WitnessKind::Share)
            && self.config.rules.holds(Rule::SlowDefence)
    }

    /// Whether a defence is due at this node's pace. If so, it counts as made.
    pub(super) fn take_turn_to_defend(&mut self, now: Instant, exclusion: Exclusion) -> bool {
        let period = Pace::Slow.period(exclusion, &self.config.times);
        let is_slow = self.defends_slowly(now);
        let last = match exclusion {
            Exclusion::Reserve => &mut self.witness.defence.reserved,
            _ => &mut self.witness.defence.counted,
        };
        let is_due = !is_slow || last.is_none_or(|at| now >= at + period);
        if is_due {
            *last = Some(now);
        }
        is_due
    }

    /// The slowest defence for which this node's challenge waits.
    pub(super) fn challenge_pace(&self, now: Instant) -> Pace {
        let view = self.membership.installed.as_ref();
        if self.networks.interfaces.clients.are_lost(now)
            && self.config.rules.holds(Rule::SlowChallenge)
        {
            Pace::Slow
        } else if view.is_some_and(|view| self.lengths.are_short([view.leader()])) {
            Pace::Short
        } else {
            Pace::Usual
        }
    }

    /// The time that an attempt needs beyond its budget, for a slow challenge of a reservation.
    pub(super) fn slow_challenge_time(&self, now: Instant) -> Duration {
        match (self.witness_exclusion(), self.challenge_pace(now)) {
            (Some(Exclusion::Reserve), Pace::Slow) => {
                Pace::Slow.wait(Exclusion::Reserve, &self.config.times)
            }
            _ => Duration::ZERO,
        }
    }

    /// Logs once that this leader yields in a split, and why.
    pub(super) fn report_yielding(&mut self, now: Instant) {
        let leads =
            self.membership.installed.as_ref().map(View::leader) == Some(self.config.me.node);
        let why = if !leads {
            None
        } else if self.defers(now) || self.leads_by_witness() && self.defends_slowly(now) {
            Some("is cut off from its clients")
        } else {
            self.defends_in_vain(now).then_some("gets no lease")
        };
        let was_yielding = std::mem::replace(&mut self.witness.defence.is_yielding, why.is_some());
        if let Some(why) = why
            && !was_yielding
        {
            let text = format!("this node {why}: it leaves the witness to any node that can serve");
            self.event(Severity::Warning, EventKind::WitnessYielded, text);
        }
    }
}
