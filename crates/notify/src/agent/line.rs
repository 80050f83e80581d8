//! This node's deliveries to one receiver: of the cluster's ledger, of its own, and of tests.
//!
//! A message is recorded as delivered after the receiver has accepted it. So none is lost, and one is
//! repeated only if its sender is lost in between.

use wolfpack_admin::notify::{self, DELIVERY_VALUE, Delivery, Format, Tested};
use wolfpack_client::ClientError;
use wolfpack_host::boottime;
use wolfpack_insight::{Service, clock};
use wolfpack_types::event::Severity;

use super::Place;
use crate::attempt::{Attempt, Failure};
use crate::courier::{Courier, Wishes};
use crate::ledger::Ledger;
use crate::message::{Kind, Message, Notification};
use crate::stored::Receiver;

#[derive(Debug, Default)]
pub(super) struct Line {
    shared: Lane,
    own: Lane,
    own_delivery: Delivery,
    /// With the test's identity.
    test: Option<(String, Attempt)>,
}

/// The deliveries from one ledger.
#[derive(Debug, Default)]
struct Lane {
    courier: Courier,
    /// With the delivery that it began from, and its message's number. It stays until its outcome is recorded.
    attempt: Option<(Delivery, u64, Attempt)>,
}

impl Line {
    /// `own_last`: the node's own messages from before the receiver was added.
    pub(super) fn new(own_last: u64) -> Self {
        Self {
            own_delivery: Delivery { delivered: own_last, ..Delivery::default() },
            ..Self::default()
        }
    }

    pub(super) const fn is_sending(&self) -> bool {
        self.shared.attempt.is_some()
    }

    pub(super) fn deliver_own(&mut self, place: &Place, receiver: &Receiver, ledger: &Ledger) {
        if let Some(next) = self.own.step(place, receiver, ledger, &self.own_delivery) {
            self.own_delivery = next;
        }
    }

    pub(super) fn deliver(
        &mut self,
        service: &Service,
        place: &Place,
        receiver: &Receiver,
        ledger: Option<&Ledger>,
    ) -> Result<(), ClientError> {
        let delivery =
            receiver.delivery.as_ref().filter(|delivery| place.has_job(&delivery.sender));
        let Some((ledger, delivery)) = ledger.zip(delivery) else {
            self.shared.attempt = None;
            return Ok(());
        };
        let next = if delivery.sender == place.node {
            self.shared.step(place, receiver, ledger, delivery)
        } else {
            // Recorded first, because the former sender may return at any moment.
            Some(Delivery { sender: place.node.clone(), ..delivery.clone() })
        };
        next.map_or(Ok(()), |next| receiver.write(service, DELIVERY_VALUE, &next))
    }

    pub(super) fn test(
        &mut self,
        service: &Service,
        place: &Place,
        receiver: &Receiver,
    ) -> Result<(), ClientError> {
        let Some(id) = receiver.test_for(&place.node) else { return Ok(()) };
        self.test.take_if(|(of, _)| *of != id);
        let (_, attempt) = self.test.get_or_insert_with(|| {
            let what = format!("node '{}' reaches receiver '{}'", place.node, receiver.name);
            (
                id.clone(),
                begin(
                    place,
                    receiver,
                    Message::new(Kind::Test, Severity::Info, clock::now_us(), &what, ""),
                ),
            )
        });
        let Some(outcome) = attempt.outcome() else { return Ok(()) };
        let trouble = outcome.unwrap_or_else(|failure| Some(failure.why));
        // No message waits for what was left out, so no delivery would end that warning.
        let is_mended = |d: &&Delivery| {
            trouble.is_none() && d.trouble.is_some() && d.failures == 0 && d.sender == place.node
        };
        if let Some(delivery) = receiver.delivery.as_ref().filter(is_mended) {
            return receiver.write(
                service,
                DELIVERY_VALUE,
                &Delivery { trouble: None, ..delivery.clone() },
            );
        }
        receiver.write(service, &notify::tested_value(&place.node), &Tested { id, trouble })
    }
}

impl Lane {
    /// The delivery to record, once an attempt has ended.
    fn step(
        &mut self,
        place: &Place,
        receiver: &Receiver,
        ledger: &Ledger,
        delivery: &Delivery,
    ) -> Option<Delivery> {
        if self.attempt.take_if(|(from, ..)| from != delivery).is_some() && delivery.failures == 0 {
            self.courier.delivered(boottime());
        }
        if self.attempt.is_none() {
            let singly = receiver.options.format_for(&receiver.channel) == Some(Format::Pagerduty);
            let wishes = Wishes { min_severity: receiver.options.min_severity, singly };
            if ledger.last > delivery.delivered && wishes.waiting(ledger, delivery).is_empty() {
                return Some(Delivery { delivered: ledger.last, failures: 0, ..delivery.clone() });
            }
            let message = self.courier.next(boottime(), ledger, delivery, wishes)?;
            self.attempt =
                Some((delivery.clone(), message.number, begin(place, receiver, message)));
        }
        let (_, number, attempt) = self.attempt.as_mut()?;
        Some(match attempt.outcome()? {
            Ok(trouble) => {
                Delivery { delivered: *number, sender: place.node.clone(), failures: 0, trouble }
            }
            Err(Failure { why, retry_after }) => {
                eprintln!("receiver '{}' has not accepted message {number}: {why}", receiver.name);
                let failures = delivery.failures.saturating_add(1);
                let sender = match retry_after {
                    Some(pause) => {
                        self.courier.defer(boottime(), failures, pause);
                        &place.node
                    }
                    // Another node may have a way to the receiver.
                    None => place.successor(),
                };
                Delivery {
                    delivered: delivery.delivered,
                    sender: sender.clone(),
                    failures,
                    trouble: Some(format!("{why} (from node {})", place.node)),
                }
            }
        })
    }
}

fn begin(place: &Place, receiver: &Receiver, message: Message) -> Attempt {
    let notification =
        Notification { cluster: place.cluster.clone(), node: place.node.clone(), message };
    Attempt::begin(&receiver.channel, &receiver.options, &notification)
}
