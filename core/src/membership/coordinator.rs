//! The first half of an attempt on its coordinator (P3, Cleanup 1): makes the ballot durable,
//! collects promises, and chooses the state that the new view continues from. `accepting` has the
//! second half.

use std::time::Duration;

use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::membership::Stage;
use wolfpack_types::peer::{PeerMessage, Promise};
use wolfpack_types::register::{Exclusion, RegisterCommand, Slot};
use wolfpack_types::store::Persist;
use wolfpack_types::{Ballot, Force, Instant, Rule, View, descends};

use super::RegroupRequest;
use super::attempt::{Attempt, Proposal, Register, Step};
use super::choose::{NoChoice, Question, choose};
use crate::Core;
use crate::durable::After;

impl Core {
    /// Gives up an attempt that has exceeded its budget.
    pub(super) fn attempt_timed_out(&mut self, now: Instant) {
        let attempt = self.membership.attempt();
        let step = attempt.step();
        let silent = attempt.silent();
        let why = match step {
            Step::Ballot => "the disk of this node is too slow".to_owned(),
            Step::Log => "the newest log did not arrive in time".to_owned(),
            Step::Promise | Step::Accept if silent.is_empty() => {
                "the witness did not answer in time".to_owned()
            }
            Step::Promise | Step::Accept => {
                let names: Vec<&str> = silent.iter().map(|who| self.name(who.node)).collect();
                format!("{} did not answer in time (a slow disk?)", names.join(", "))
            }
        };
        let m = &mut self.membership;
        m.back_offs.not_answered(now, &silent, m.installed.as_ref());
        if self.witness_is_silent() {
            self.witness_fails();
            self.note_cut_off(now);
        }
        self.give_up(now, Duration::ZERO, &why);
        if step == Step::Ballot && self.membership.pending.is_none() {
            // The other members still see a live leader and would keep waiting for it.
            self.resign(now, "cannot write a ballot in time (a slow disk?)", None);
        }
    }

    /// Starts an attempt. The ballot must be durable before `Prepare` is sent.
    pub(super) fn prepare(&mut self, now: Instant, proposal: Proposal) {
        let witness = proposal.witness;
        let spec = self.witness_spec().cloned();
        let lineage = proposal.force.map_or_else(|| self.membership.own_lineage(), |f| f.force);
        let ballot = self.next_ballot(lineage, 0);
        let doublings = self.doublings(&proposal.members, proposal.creating.is_some(), witness);
        let slow = if witness { self.slow_challenge_time(now) } else { Duration::ZERO };
        let budget = self.budget(witness, doublings) + slow;
        let m = &mut self.membership;
        m.early_ballot = None;
        m.counter_seen = ballot.counter;
        m.want = None;
        m.back_offs.begins();
        m.attempt = Some(Attempt::new(ballot, proposal, spec, now, budget, doublings));
        if m.record.max_ballot >= ballot {
            self.ballot_durable(now, ballot);
        }
    }

    /// Makes a ballot durable ahead of this node's turn, while the lost members may still return.
    /// Otherwise a slow disk would cost the survivor its lease. Nothing is promised or sent, so no
    /// harm is done if the turn never comes.
    pub(super) fn write_ballot_early(&mut self, now: Instant, needs_witness: bool) {
        let leads =
            self.membership.installed.as_ref().map(View::leader) == Some(self.config.me.node);
        // A leader has no reservation that would decide a split for it, so its ballot does (P4).
        let outbids = leads
            && needs_witness
            && !self.networks.interfaces.clients.are_lost(now)
            && self.witness_exclusion() == Some(Exclusion::None)
            && self.config.rules.holds(Rule::LeaderOutbids);
        self.next_ballot(self.membership.own_lineage(), u64::from(outbids));
    }

    /// The ballot for the next attempt, above all that this node has seen or used. Reuses the early
    /// ballot unless another has overtaken it; otherwise creates one and queues it at the store.
    fn next_ballot(&mut self, lineage: Force, advantage: u64) -> Ballot {
        let me = self.config.me.node;
        let m = &mut self.membership;
        let seen = m.counter_seen.max(m.queued.promised.counter);
        if let Some(early) =
            m.early_ballot.filter(|b| b.force == lineage && b.counter > seen + advantage)
        {
            return early;
        }
        let counter = seen.max(m.queued.max_ballot.counter) + m.back_offs.lead() + advantage;
        let ballot = Ballot::new(lineage, counter, me);
        m.early_ballot = Some(ballot);
        m.queued.max_ballot = ballot;
        let step = Persist::Record(m.queued.clone());
        self.persist(step, After::Ballot { ballot });
        ballot
    }

    /// The forces from which this node's accepted view descends, plus the force of its own ballots.
    pub(crate) fn lineage(&self) -> Vec<Force> {
        let m = &self.membership;
        let mut forces = m.record.accepted.as_ref().map(|v| v.forces.clone()).unwrap_or_default();
        let own = m.queued.max_ballot.force;
        if !descends(&forces, Force::default(), own) {
            forces.push(own);
        }
        forces
    }

    /// Sends `Prepare` once this node's ballot is durable. A ballot that was written early may have
    /// no attempt yet, and may never get one.
    pub(crate) fn ballot_durable(&mut self, now: Instant, ballot: Ballot) {
        let m = &mut self.membership;
        m.record.max_ballot = m.record.max_ballot.max(ballot);
        let waits = |a: &&mut Attempt| a.ballot == ballot && a.step() == Step::Ballot;
        let Some(attempt) = m.attempt.as_mut().filter(waits) else { return };
        attempt.ask();
        let members = attempt.members().clone();
        let witness = attempt.proposal.witness;
        let doublings = u8::try_from(attempt.doublings).unwrap_or(u8::MAX);
        let yields_above = self.may_be_left_out(now).then(|| self.membership.accepted_ballot());
        self.stage(Stage::Cleanup1, ballot);
        let cause = self.events.causes.regroup_cause();
        let forces = self.lineage();
        for &node in members.keys() {
            self.send(
                node,
                PeerMessage::Prepare {
                    ballot,
                    members: members.clone(),
                    forces: forces.clone(),
                    doublings,
                    cause,
                },
            );
        }
        if witness {
            let id = self.witness_id();
            let pace = self.challenge_pace(now);
            self.register_now(
                now,
                RegisterCommand::Promise { id, pace, yields_above, ballot, members },
            );
        }
    }

    /// Whether other nodes have had time to form a view without this one. The first attempt after a
    /// loss does not look for such a view, which saves the failover a round trip to the witness.
    fn may_be_left_out(&self, now: Instant) -> bool {
        let m = &self.membership;
        let stalled = m.reprieve.doubted.is_some_and(|at| at > m.installed_at);
        let deferred = self.networks.interfaces.clients.are_lost(now);
        // A reservation is enough against a single rival.
        let needs_slots =
            self.witness_exclusion() != Some(Exclusion::Reserve) || self.config.nodes.len() > 2;
        (!m.settled() || stalled || deferred || m.requested == Some(RegroupRequest::WitnessLost))
            && needs_slots
            && m.attempt().proposal.force.is_none()
            && self.config.rules.holds(Rule::SlotDefence)
    }

    /// Ends the current attempt, if any, and starts no new one for `wait`.
    pub(crate) fn give_up(&mut self, now: Instant, wait: Duration, why: &str) {
        let Some(attempt) = self.membership.attempt.take() else { return };
        if attempt.proposal.witness {
            self.cancel_register();
        }
        if let Some(creation) = &attempt.proposal.creating {
            self.creation_given_up(now, creation.request, attempt.step(), why);
        }
        self.membership.last_failure = Some(why.to_string());
        self.membership.back_offs.back_off_until(now + wait);
    }

    pub(crate) fn on_promise(&mut self, now: Instant, promise: Promise) {
        self.membership.attempt_mut().promised(now, promise);
        self.promises_complete(now);
    }

    pub(super) fn register_promised(&mut self, now: Instant, written: Instant, best: Option<Slot>) {
        if self.note_witness_contact(now) {
            return;
        }
        let attempt = self.membership.attempt_mut();
        attempt.register_promised(written, best);
        let ballot = attempt.ballot;
        self.event(
            Severity::Info,
            EventKind::WitnessWon { ballot: ballot.to_string() },
            format!("the witness promised ballot {ballot} to this node"),
        );
        self.promises_complete(now);
    }

    /// Chooses the next view once all voters have promised.
    fn promises_complete(&mut self, now: Instant) {
        let attempt = self.membership.attempt();
        let promises = attempt.promises();
        if promises.by.len() != attempt.members().len() {
            return;
        }
        let register = match &promises.register {
            Register::NotNeeded => None,
            Register::Waiting => return,
            Register::Promised { best, .. } => Some(best.as_ref()),
        };
        let answer = choose(&Question {
            me: self.config.me.node,
            ballot: attempt.ballot,
            members: attempt.members(),
            promises: &promises.by,
            register,
            farewell: self.membership.farewell,
            witness: attempt.spec.as_ref(),
            purpose: &attempt.proposal.purpose,
            rules: &self.config.rules,
        });
        match answer {
            Ok(choice) => self.chosen(now, choice),
            Err(no) => self.not_chosen(now, no),
        }
    }

    fn not_chosen(&mut self, now: Instant, no: NoChoice) {
        let wait = self.rank_back_off();
        match no {
            NoChoice::NeedWitness => self.too_few_votes(now, wait),
            NoChoice::MustRestart(who) => {
                let because = self.membership.attempt().ballot;
                self.give_up(now, wait, "a member must restart its cluster service first");
                if who == self.config.me {
                    self.excluded(because);
                } else {
                    let cause = self.events.causes.regroup_cause();
                    self.send(who.node, PeerMessage::Restart { you: who, because, cause });
                }
            }
            NoChoice::OtherWitness(view) => {
                self.note_farewell(&view);
                self.membership.learn(*view);
                self.give_up(now, wait, "the witness that answered is no longer the current one");
            }
            NoChoice::OnlyShare(view) => {
                let names: Vec<&str> = view.members.keys().map(|&n| self.name(n)).collect();
                let why = format!(
                    "the witness share names a view whose updates only its members have: waiting \
                     for {}",
                    names.join(" or ")
                );
                // One of its members may be evicted according to the local database, although its
                // vote still counted in that view.
                self.membership.learn(*view);
                self.give_up(now, self.yield_budget(), &why);
            }
            NoChoice::Forked => {
                self.give_up(
                    now,
                    self.yield_budget(),
                    "the views descend from different forced quorums",
                );
            }
            NoChoice::NeverCreated => {
                self.give_up(now, self.yield_budget(), "there is no cluster yet");
            }
            NoChoice::AlreadyCreated => {
                self.give_up(now, wait, "these nodes or this witness already belong to a cluster");
            }
        }
    }

    /// Recognizes a farewell note (P5): the register holds a view that counts a different witness.
    /// No coordinator has a register accept a view that does not name it, so a member wrote the
    /// view there after it was established.
    fn note_farewell(&mut self, view: &View) {
        let attempt = self.membership.attempt();
        let Some(slot) = attempt.promises().register.best() else { return };
        let other = view.votes.witness > 0 && !view.same_witness(attempt.spec.as_ref());
        if other && slot.bal == view.ballot {
            self.membership.farewell = view.ballot;
            self.witness_was_moved(view);
        }
    }

    /// Handles promises that are no majority. The next attempt includes the witness; if that has
    /// promised too, or there is none, more nodes must appear. The newest view that a promiser has
    /// accepted decides whether the witness has a vote, because this node's view may predate that.
    fn too_few_votes(&mut self, now: Instant, wait: Duration) {
        let promises = self.membership.attempt().promises();
        let accepted = promises.by.values().filter_map(|p| p.accepted.as_ref());
        let at_witness = promises.register.best().and_then(|slot| slot.view.as_ref());
        if let Some(view) = accepted.chain(at_witness).max_by_key(|v| v.ballot).cloned() {
            self.membership.learn(view);
        }
        let attempt = self.membership.attempt();
        let all = attempt.proposal.witness
            || self.witness_spec().is_none() && self.tables().iter().all(|t| t.witness == 0);
        let promises = attempt.promises().by.iter();
        let new: Vec<&str> = promises
            .filter(|(n, p)| p.learner || self.looks_like_learner(**n))
            .map(|(&n, _)| self.name(n))
            .collect();
        let mut why = "the nodes that answered have too few votes".to_owned();
        if !new.is_empty() {
            why += &format!(
                "; {} returned with a new database and counts in no majority until a view includes \
                 it",
                new.join(", ")
            );
        }
        let pause = self.yield_budget();
        let back_offs = &mut self.membership.back_offs;
        back_offs.votes_were_missing();
        if all {
            back_offs.too_few(now, pause);
        }
        self.give_up(now, wait, &why);
    }
}
