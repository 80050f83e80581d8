//! The initiator's side of a global update: numbers requests, sends them to the locker, resends
//! them to a new locker, and replies to the administrator.
//!
//! The database remembers the last [`REQUESTS_KEPT`] requests of each instance, so a request is
//! never sent further than that ahead of the oldest unanswered one. Every request that the database
//! has forgotten was therefore answered, and a duplicate is always recognised (P8).
//!
//! A read takes the same way, as an update that changes nothing: a *barrier*. A lease would not do,
//! because a new view commits updates before the lease of a node that it has left out ends.

use std::collections::BTreeMap;

use wolfpack_admin::api::{ErrorReply, Reply, Request, refused};
use wolfpack_database::{REQUESTS_KEPT, read};
use wolfpack_types::event::EventId;
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::update::{Refusal, Update};
use wolfpack_types::{Instant, NodeInc, RequestId, Rule, Seq, View};

use super::QUEUE_MAX;
use crate::context::{Context, context};
use crate::io::REQUEST_TIMEOUT;
use crate::{Core, Output};

/// An administrator's request that waits for an update.
#[derive(Debug)]
struct Waiter {
    id: u64,
    /// What is read after the update, if that is a barrier.
    read: Option<Box<Request>>,
}

/// A request of this node that waits for the locker's answer.
#[derive(Debug)]
struct Outstanding {
    update: Update,
    cause: Option<EventId>,
    api: Option<Waiter>,
    since: Instant,
    /// It was sent between the accept and the installation of a view. The locker of that view may get it
    /// twice, and carry out the second after it has refused the first.
    may_be_doubled: bool,
}

/// The requests of this node.
#[derive(Debug, Default)]
pub(super) struct Asker {
    /// Number of the newest one.
    last: u64,
    /// The last one that the present locker was asked for.
    asked: u64,
    outstanding: BTreeMap<u64, Outstanding>,
}

impl Asker {
    fn submit(&mut self, cx: &mut Context<'_>, update: Update, api: Option<Waiter>) {
        if update.is_volatile() && cx.view().is_none() {
            // The owner says its states again when a view is there.
            return;
        }
        if self.outstanding.len() >= QUEUE_MAX {
            if let Some(Waiter { id, .. }) = api {
                let why = "too many requests are waiting";
                cx.out.refuse(id, &Refusal::Busy(why.into()));
            }
            return;
        }
        let cause = cx.events.cause_of_update(&update);
        self.last += 1;
        if update.is_volatile() && api.is_none() {
            // Not repeated at the next locker.
            return ask(cx, self.last, update, cause);
        }
        let outstanding = Outstanding { update, cause, api, since: cx.now, may_be_doubled: false };
        self.outstanding.insert(self.last, outstanding);
        self.ask_those_allowed(cx);
    }

    /// Asks for what may be asked and was not yet, in this view.
    fn ask_those_allowed(&mut self, cx: &mut Context<'_>) {
        let Some((&oldest, _)) = self.outstanding.first_key_value() else { return };
        let end = oldest + REQUESTS_KEPT as u64;
        let accepted = cx.membership.accepted_ballot();
        let is_between_views = cx.view().is_some_and(|view| view.ballot != accepted);
        for (&number, o) in self.outstanding.range_mut(self.asked + 1..end) {
            self.asked = number;
            o.may_be_doubled |= is_between_views;
            ask(cx, number, o.update.clone(), o.cause);
        }
    }

    /// The word of a former locker does not count: what it saw applied everywhere, a member that has come
    /// since may only have in its log. The new one is asked again, and answers when all have it.
    fn done(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeInc,
        id: RequestId,
        result: Result<Seq, Refusal>,
    ) {
        let leads = |view: &View| view.leader() == from.node;
        if id.from != cx.config.me || !cx.view().is_none_or(leads) {
            return;
        }
        let Some(outstanding) = self.outstanding.remove(&id.number) else { return };
        if let Some(Waiter { id, read }) = outstanding.api {
            let reply = match (result, read) {
                (Ok(seq), None) => Reply::Done { seq: seq.0 },
                (Ok(seq), Some(asked)) if cx.database.seq() >= seq => {
                    read::read(cx.database, &asked)
                }
                (Ok(_), Some(_)) => Reply::Error(refused(&Refusal::Regrouping)),
                (Err(_), None) if outstanding.may_be_doubled => {
                    Reply::Error(ErrorReply::in_doubt("it was sent again after a regroup"))
                }
                (Err(refusal), _) => Reply::Error(refused(&refusal)),
            };
            cx.out.output(Output::Reply { id, reply });
        }
        self.ask_those_allowed(cx);
    }

    /// Gives up what nobody answers; returns the administrators' requests among it.
    fn give_up_late(&mut self, now: Instant) -> Vec<Waiter> {
        let late = |_: &u64, o: &mut Outstanding| now - o.since > REQUEST_TIMEOUT;
        self.outstanding.extract_if(.., late).filter_map(|(_, o)| o.api).collect()
    }
}

/// Asks the locker, if there is one.
fn ask(cx: &mut Context<'_>, number: u64, update: Update, cause: Option<EventId>) {
    if let Some(view) = cx.view() {
        let id = RequestId { from: cx.config.me, number };
        cx.out.send(view.leader(), PeerMessage::Request { id, update, cause });
    }
}

impl Core {
    /// Asks the locker for an update. `api`: an administrator waits for the answer.
    pub(crate) fn submit(&mut self, now: Instant, update: Update, api: Option<u64>) {
        let waiter = api.map(|id| Waiter { id, read: None });
        self.updates.asker.submit(&mut context!(self, now), update, waiter);
    }

    /// Answers a read of the tree when this node has every update that was answered before now.
    pub(crate) fn read_after_barrier(&mut self, now: Instant, id: u64, read: &Request) {
        let waiter = Waiter { id, read: Some(Box::new(read.clone())) };
        let barrier = Update::Batch(Vec::new());
        self.updates.asker.submit(&mut context!(self, now), barrier, Some(waiter));
    }

    /// Whether this node has asked for just that, and has no answer yet.
    pub(crate) fn has_asked_for(&self, update: &Update) -> bool {
        self.updates.asker.outstanding.values().any(|o| o.update == *update)
    }

    /// A new view: whoever leads it is asked again (duplicates are recognised by their id).
    pub(crate) fn ask_again(&mut self, now: Instant) {
        self.updates.asker.asked = 0;
        self.updates.asker.ask_those_allowed(&mut context!(self, now));
    }

    pub(crate) fn on_request_done(
        &mut self,
        now: Instant,
        from: NodeInc,
        id: RequestId,
        result: Result<Seq, Refusal>,
    ) {
        self.updates.asker.done(&mut context!(self, now), from, id, result);
    }

    pub(crate) fn reply_refusal(&mut self, id: u64, refusal: &Refusal) {
        self.out.refuse(id, refusal);
    }

    /// Each tick: members that do not acknowledge, requests that nobody answers.
    pub(crate) fn update_tick(&mut self, now: Instant) {
        self.persist_applied();
        self.store_oldest_level(now);
        self.copy_tick(now);
        self.watch_progress(now);
        for Waiter { id, read } in self.updates.asker.give_up_late(now) {
            let waiting = self.waiting_for(now).map(|why| format!("waiting for {why}"));
            let error = if read.is_some() || !self.config.rules.holds(Rule::InDoubt) {
                refused(&waiting.map_or(Refusal::Regrouping, Refusal::NoQuorum))
            } else if let Some(waiting) = waiting {
                ErrorReply::in_doubt(format_args!(
                    "this node has lost its quorum, and is {waiting}"
                ))
            } else {
                ErrorReply::in_doubt("the leader has not confirmed it in time")
            };
            self.output(Output::Reply { id, reply: Reply::Error(error) });
        }
    }
}
