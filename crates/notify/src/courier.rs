//! Decides what one receiver gets next from one ledger, and when: it pauses after a failure, and folds
//! messages in a storm. Pure.

use std::time::Duration;

use wolfpack_admin::notify::Delivery;
use wolfpack_types::Instant;
use wolfpack_types::event::Severity;

use crate::ledger::Ledger;
use crate::message::Message;

/// More messages than these are folded into one.
const SINGLY_MAX: u64 = 5;
/// A receiver gets so many messages at once, and then one in each interval.
const BURST: u32 = 10;
const INTERVAL: Duration = Duration::from_mins(1);
/// A receiver that asks for a longer pause is tried all the same.
const DEFERRAL_MAX: Duration = Duration::from_mins(5);

/// What a receiver asks for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Wishes {
    pub(crate) min_severity: Option<Severity>,
    /// A pager matches each end with its beginning, and groups alerts by itself.
    pub(crate) singly: bool,
}

impl Wishes {
    pub(crate) fn waiting(self, ledger: &Ledger, delivery: &Delivery) -> Vec<Message> {
        let is_wanted =
            |m: &&Message| m.number > delivery.delivered && Some(m.rank()) >= self.min_severity;
        ledger.messages.iter().filter(is_wanted).cloned().collect()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Courier {
    /// When the whole burst is available again.
    rested: Instant,
    /// The end of the pause after so many failures.
    pause: Option<(u32, Instant)>,
}

impl Courier {
    pub(crate) fn next(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        delivery: &Delivery,
        wishes: Wishes,
    ) -> Option<Message> {
        let kept = wishes.waiting(ledger, delivery);
        let stored = ledger.messages.iter().filter(|m| m.number > delivery.delivered).count();
        let pruned = ledger.last.saturating_sub(delivery.delivered + stored as u64);
        let first = kept.first()?;
        let count = kept.len() as u64 + pruned;
        if delivery.failures > 0 {
            let pause = Duration::from_secs(1 << delivery.failures.min(6)).min(INTERVAL);
            self.pause = self.pause.filter(|(after, _)| *after == delivery.failures);
            if now < self.pause.get_or_insert((delivery.failures, now + pause)).1 {
                return None;
            }
        }
        self.pause = None;
        let allowed = (INTERVAL * BURST).saturating_sub(self.rested.since(now)).as_secs()
            / INTERVAL.as_secs();
        match count {
            _ if wishes.singly => Some(first.clone()),
            _ if allowed == 0 => None,
            _ if count > allowed.min(SINGLY_MAX) => Message::fold(&kept, count),
            _ => Some(first.clone()),
        }
    }

    /// The receiver has asked for this pause, in place of the usual one.
    pub(crate) fn defer(&mut self, now: Instant, failures: u32, pause: Duration) {
        self.pause = Some((failures, now + pause.min(DEFERRAL_MAX)));
    }

    pub(crate) fn delivered(&mut self, now: Instant) {
        self.rested = (self.rested.max(now) + INTERVAL).min(now + INTERVAL * BURST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Kind;

    fn at(second: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(second)
    }

    fn news() -> Message {
        Message::new(Kind::Incident, Severity::Warning, 0, "it failed", "")
    }

    #[test]
    fn a_storm_is_folded_into_one_message_a_minute_and_loses_none() {
        let (mut courier, mut ledger, mut delivery) = <(Courier, Ledger, Delivery)>::default();
        let mut kinds = Vec::new();
        for second in 0..700 {
            if second < 600 {
                ledger.add(news());
            }
            if let Some(message) = courier.next(at(second), &ledger, &delivery, Wishes::default()) {
                courier.delivered(at(second));
                delivery.delivered = message.number;
                kinds.push(message.kind);
            }
        }
        assert_eq!(kinds, [[Kind::Incident; 10], [Kind::Summary; 10]].concat());
        assert_eq!(delivery.delivered, 600);
    }

    #[test]
    fn pauses_double_up_to_a_minute() {
        let mut ledger = Ledger::default();
        ledger.add(news());
        let pauses = [0, 1, 3, 99].map(|failures| {
            let (mut courier, delivery) =
                (Courier::default(), Delivery { failures, ..Delivery::default() });
            (0..).find(|&second| {
                courier.next(at(second), &ledger, &delivery, Wishes::default()).is_some()
            })
        });
        assert_eq!(pauses, [0, 2, 8, 60].map(Some));
    }
}
