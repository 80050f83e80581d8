//! When the guard begins a hold, thaws it, ends it or leaves it to an heir (P13), and what it says
//! to the service. `hold` does the work.

use wolfpack_host::boottime;
use wolfpack_types::Instant;
use wolfpack_types::hold::{HoldCommand, HoldEvent, INHERITED_MAX};
use wolfpack_types::monitor::GuardEvent;

use super::ending::Ending;
use super::hold::{Hold, Next};
use super::{Guard, State};

impl Guard {
    /// Holds all resources, or ends them if that is not possible. `why` is the occasion.
    pub(super) fn hold_or_end(&mut self, why: &str, now: Instant) {
        if self.node.config.hold.is_zero() {
            return self.end_unheld(why, now);
        }
        // Not afterwards: the search for what has left the frozen control groups may take long.
        self.set_holding(true);
        match Hold::begin(self, now) {
            Ok(hold) => {
                self.network.shut(hold.addresses(true).iter().map(wolfpack_ipowner::Address::ip));
                tracing::warn!("all resources are held: {why}");
                self.hold = Some(hold);
                self.tell(&GuardEvent::Hold(HoldEvent::Held));
            }
            Err(obstacle) => self.end_unheld(&format!("{why}, and {obstacle}"), now),
        }
    }

    fn set_holding(&self, is_holding: bool) {
        if let State::Attached(section) = &self.state {
            section.set_holding(is_holding);
        }
    }

    /// Ends what has no lease and is not held. The instance ends too, unless it may have to fence (T7).
    fn end_unheld(&mut self, why: &str, now: Instant) {
        if self.outlives_lease() {
            self.end_for_the_same_instance(why, now);
        } else {
            self.end(why, now);
        }
    }

    fn outlives_lease(&self) -> bool {
        // An instance that is excluded has no lease any more to outlive.
        let is_over = self.lease.as_ref().is_none_or(|lease| lease.ended());
        !is_over && matches!(&self.state, State::Attached(section) if section.outlives_lease())
    }

    fn drop_groups(&mut self, now: Instant) {
        let Some(hold) = &mut self.hold else { return };
        let respite = self.node.config.times.respite();
        let has_respite =
            matches!(&self.state, State::Attached(section) if now < section.lease_end() + respite);
        match hold.drop_groups(has_respite, &self.ledger) {
            Ok(dropped) => {
                for part in dropped.chunks(INHERITED_MAX) {
                    self.tell(&GuardEvent::Hold(HoldEvent::Dropped(part.into())));
                }
            }
            Err(obstacle) => {
                self.end_unheld(&format!("the lease has expired, and {obstacle}"), now)
            }
        }
    }

    pub(super) fn step_hold(&mut self, now: Instant) {
        self.drop_groups(now);
        let limit = self.node.config.hold;
        let times = (now, self.margin());
        let Some(hold) = &mut self.hold else { return };
        let lease = self.lease.as_ref().filter(|lease| lease.remaining(now).is_some());
        match hold.step(times, lease, &self.silencer) {
            Next::Thaw => self.thaw(now),
            Next::End(why) => self.end_unheld(&format!("they cannot be held: {why}"), now),
            Next::Wait if now.since(hold.since) >= limit => {
                self.end_unheld(
                    &format!("the hold has reached its limit of {} ms", limit.as_millis()),
                    now,
                );
            }
            Next::Wait => {}
        }
    }

    fn thaw(&mut self, now: Instant) {
        let State::Attached(section) = &self.state else { return };
        // Read once more, as the last thing before the act.
        let Some(hold) = self.hold.take_if(|_| boottime() < section.lease_end()) else { return };
        let since = hold.since;
        section.set_holding(false);
        section.mark_thawed(since, now);
        if let Err(why) = hold.thaw(&self.ledger) {
            return self.end(&why, now);
        }
        tracing::info!(held_ms = now.since(since).as_millis(), "all resources run again");
        self.next_renewal = now;
        self.tell(&GuardEvent::Hold(HoldEvent::Thawed));
        self.start_deferred_monitors();
    }

    pub(super) fn obey_hold(&mut self, command: HoldCommand) {
        let now = boottime();
        match command {
            // The loop goes round after every message.
            HoldCommand::Look => {}
            HoldCommand::End => self.end_for_the_same_instance("this node has no quorum", now),
            HoldCommand::Inherit { keep } => {
                if let Some(Err(why)) = self.hold.as_mut().map(|hold| hold.inherit(&keep)) {
                    self.end(&why, now);
                }
            }
        }
    }

    fn end_for_the_same_instance(&mut self, why: &str, now: Instant) {
        let margin = self.margin();
        self.set_holding(false);
        if self.outlives_lease() {
            self.tell(&GuardEvent::Hold(HoldEvent::Ending));
        }
        self.state = match std::mem::replace(&mut self.state, State::Idle) {
            State::Attached(section) => {
                tracing::warn!("all resources are being stopped: {why}");
                State::Ending(Ending::within(section, why, now, margin).after(self.hold.take()))
            }
            other => other,
        };
    }

    /// The attached instance is excluded.
    pub(super) fn bequeath(&mut self, why: &str) {
        let now = boottime();
        let State::Attached(section) = &self.state else { return self.end(why, now) };
        // From here on no lease counts, so nothing is thawed.
        section.mark_ended(now);
        if self.ledger.is_empty() {
            return self.end(why, now);
        }
        if self.hold.is_none() {
            self.hold_or_end(why, now);
        }
        match self.hold.as_mut().map(Hold::bequeath) {
            Some(Ok(())) => {
                tracing::warn!("the resources are held for the next instance: {why}");
                self.state = State::Vacant;
                self.deferred.clear();
                self.tell(&GuardEvent::Bequeathed);
            }
            Some(Err(obstacle)) => self.end(&format!("{why}, and {obstacle}"), now),
            None => {}
        }
    }

    /// Whether an heir may attach. Its promise says that nothing of the former instance can act
    /// any more (P3).
    pub(super) fn is_ready_for_heir(&self) -> bool {
        let complete = self.hold.as_ref().is_some_and(|hold| hold.is_complete(&self.silencer));
        complete && self.monitors.is_empty()
    }
}
