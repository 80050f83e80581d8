//! The core's use of the witness (P4): issues register commands one at a time, renews the lease,
//! defends the reservation, and grants leases by proxy.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use wolfpack_admin::waiting::WITNESS_IN_USE;
use wolfpack_types::event::{EventId, EventKind, Severity};
use wolfpack_types::heartbeat::{HeartbeatCommand, ProxyGrant};
use wolfpack_types::membership::{WitnessSpec, is_remote_witness};
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::register::{
    ChallengeStage, Exclusion, Pace, RegisterCommand, RegisterEvent, RegisterFailure, sealed,
};
use wolfpack_types::{Ballot, Instant, NodeId, NodeInc, Rule, View};

use crate::membership::yielding::Defence;
use crate::membership::{RegroupRequest, witness_time};
use crate::{Core, Output};

/// A leader that cannot reach the witness for this long asks another member to lead.
const WITNESS_TIMEOUT: Duration = Duration::from_millis(1000);
/// Minimum time between two such requests, because the next leader may do no better.
const RESIGN_PERIOD: Duration = Duration::from_secs(30);
/// Time that a member has to take over after it was asked to lead.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between challenges of a witness disk that a foreign initiator defends, if the view does not
/// depend on the witness. Each challenge breaks that initiator's reservation.
const STOLEN_REST: Duration = Duration::from_secs(10);

/// Number of recent renewals from which the witness's latency is estimated.
const RENEWALS: usize = 4;

/// The core's state of its register machine.
#[derive(Debug, Default)]
pub(crate) struct Witness {
    /// The register that receives the commands.
    open: Option<WitnessSpec>,
    last_id: u64,
    busy: Option<(u64, Job)>,
    busy_since: Instant,
    queue: VecDeque<RegisterCommand>,
    next_renew: Instant,
    /// Durations of the last renewals. Several are kept because the first of a session takes more
    /// than one round trip.
    took: VecDeque<Duration>,
    /// This node holds the reservation, as far as it knows (exclusion `reserve`).
    holds: bool,
    /// Another initiator defends the reservation, and a regroup was already requested for that.
    stolen: bool,
    /// Start of the current run of failed renewals.
    failing_since: Option<Instant>,
    pub(crate) failure: Option<String>,
    /// Why the witness failed in the last regroup. Kept so that it is reported only once.
    attempt_failure: Option<String>,
    resigned: Option<Instant>,
    /// The member that was last asked to lead.
    asked_to_lead: Option<NodeId>,
    answered: bool,
    /// The ballot of the view under which the current renewal was sent.
    renewed_under: Ballot,
    /// The ballot that the register accepted for this node, and the send time of that accept.
    accepted: Option<(Ballot, Instant)>,
    /// The ID of the outstanding request to the driver to note the members' newest heartbeats.
    note: Option<u64>,
    noted: BTreeMap<NodeInc, Instant>,
    /// The instances that a renewal found excluded, kept until the note arrives. Used only without
    /// [`Rule::ProxyFromSending`].
    excluded: BTreeSet<NodeInc>,
    grants: BTreeMap<NodeId, ProxyGrant>,
    /// The previous witness, kept until it is sent the view that counts its successor.
    former: Option<WitnessSpec>,
    pub(super) defence: Defence,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Job {
    Attempt,
    Append,
    Renew,
    Release,
}

impl Job {
    const fn of(command: &RegisterCommand) -> Self {
        match command {
            RegisterCommand::Append { .. } => Self::Append,
            RegisterCommand::Renew { .. } => Self::Renew,
            RegisterCommand::Release { .. } => Self::Release,
            RegisterCommand::Promise { .. }
            | RegisterCommand::Accept { .. }
            | RegisterCommand::ReadLog { .. }
            | RegisterCommand::Cancel => Self::Attempt,
        }
    }
}

impl Witness {
    /// Creates the state for the witness that is open at the start.
    pub(crate) fn new(open: Option<WitnessSpec>) -> Self {
        Self { open, ..Self::default() }
    }

    /// How long renewals have been failing. `None` if the last one succeeded or there was none.
    pub(crate) fn failing_for(&self, now: Instant) -> Option<Duration> {
        self.failing_since.map(|since| now - since)
    }

    /// Whether a renewal has succeeded since this witness was opened.
    pub(crate) const fn answered(&self) -> bool {
        self.answered
    }
}

impl Core {
    /// Whether there is a witness and it responds, as far as this node knows. Usually only the
    /// leader sends it commands.
    pub(crate) fn witness_answers(&self, now: Instant) -> bool {
        let view = self.membership.installed.as_ref();
        let asks = view.is_none_or(|v| v.witness_in || v.leader() == self.config.me.node);
        let fails = |v: &View| self.events.witness.fails_at(v.leader());
        self.witness_spec().is_some()
            && !(asks && self.witness.failing_for(now).is_some())
            && !view.is_some_and(|v| v.leader() != self.config.me.node && fails(v))
    }

    /// The members that cannot reach the witness. Each member checks its own access continuously,
    /// whether or not the witness is in use.
    pub(crate) fn members_without_witness(&self) -> BTreeSet<NodeId> {
        let cut = |n: &NodeId| self.events.witness.is_cut_off(*n);
        let me = self.config.me.node;
        let members = self.membership.installed.iter().flat_map(|v| v.members.keys().copied());
        let all: BTreeSet<NodeId> = members.chain([me]).collect();
        let has_witness = self.witness_spec().is_some();
        all.into_iter().filter(|n| has_witness && cut(n)).collect()
    }

    /// Whether the witness is a program on another machine.
    pub(super) fn witness_is_remote(&self) -> bool {
        self.witness_spec().is_some_and(|witness| is_remote_witness(&witness.place))
    }

    /// The shortest recent response time of a witness on another machine.
    pub(crate) fn witness_took(&self) -> Option<Duration> {
        if self.witness_is_remote() { self.witness.took.iter().min().copied() } else { None }
    }

    /// Whether a node that takes over would lose its own lease while it waits for the witness.
    pub(crate) fn witness_is_slow(&self) -> bool {
        self.witness_took().is_some_and(|took| took > self.config.times.witness_answer())
    }

    /// A sentence for users that compares the witness's response time with its limit.
    pub(crate) fn witness_time(&self) -> Option<String> {
        witness_time::in_words(self.witness_took()?, &self.config.times)
    }

    /// The register that is open.
    pub(crate) fn witness_spec(&self) -> Option<&WitnessSpec> {
        self.witness.open.as_ref()
    }

    pub(crate) fn witness_exclusion(&self) -> Option<Exclusion> {
        self.witness_spec().map(|w| w.exclusion)
    }

    /// Whether the open witness has a vote in a table in which the next view needs a majority.
    pub(crate) fn witness_votes(&self) -> bool {
        self.witness.open.is_some() && self.tables().iter().any(|t| t.witness > 0)
    }

    /// The register that should be open: the one that the newest view counts or, if it counts none,
    /// the one that is to be counted next.
    fn wanted_witness(&self) -> Option<&WitnessSpec> {
        let target = self.database.cluster().map(|c| c.quorum.witness.as_ref());
        match self.membership.newest() {
            Some(view) if self.tables().iter().any(|t| t.witness > 0) => view.witness.as_ref(),
            Some(_) => target.unwrap_or(self.witness.open.as_ref()),
            None => self.witness.open.as_ref(),
        }
    }

    /// Switches to the register that should be open, but never during an attempt.
    pub(crate) fn open_wanted_witness(&mut self) {
        let wanted = self.wanted_witness();
        let same = wanted.map(|w| w.id) == self.witness.open.as_ref().map(|w| w.id);
        if same || self.membership.attempt.is_some() || self.exiting {
            return;
        }
        let wanted = wanted.cloned();
        self.cancel_register();
        if [self.witness.failure.take(), self.witness.attempt_failure.take()]
            .iter()
            .any(Option::is_some)
        {
            let text = "the witness that did not answer is no longer in use".to_owned();
            self.event(Severity::Info, EventKind::WitnessBack, text);
        }
        // A witness that was given up and is now used again is not a former witness.
        let former = self.witness.open.take().or_else(|| self.witness.former.take());
        // Nor is the first witness if it is sealed: the configuration has only its unsealed
        // identity.
        let former = former
            .filter(|f| wanted.as_ref().is_none_or(|w| ![f.id, sealed(f.id)].contains(&w.id)));
        self.witness = Witness {
            former,
            last_id: self.witness.last_id,
            next_renew: self.witness.next_renew,
            ..Witness::new(wanted.clone())
        };
        self.output(Output::OpenWitness(wanted));
    }

    /// Opens the witness with which a cluster is being created. The service may have prepared it as
    /// a sealed witness, whereas the configuration has its unsealed identity.
    pub(crate) fn open_first_witness(&mut self, witness: &WitnessSpec) {
        if self.witness_spec().is_none_or(|open| open.id != witness.id) {
            let last_id = self.witness.last_id;
            self.witness = Witness { last_id, ..Witness::new(Some(witness.clone())) };
            self.output(Output::OpenWitness(Some(witness.clone())));
        }
    }

    /// Writes the farewell note (P5) to the former witness, if the installed view counts a new one.
    /// Every member writes its own slot, so the note is written even if the leader dies now.
    pub(crate) fn leave_former_witness(&mut self) {
        let Some(view) = &self.membership.installed else { return };
        if view.votes.witness == 0 || !view.same_witness(self.witness.open.as_ref()) {
            return;
        }
        let view = view.clone();
        if let Some(former) = self.witness.former.take() {
            self.output(Output::LeaveWitness { former, view });
        }
    }

    /// Reports that the witness was replaced while this node was away: the open register holds a
    /// view that counts a different one.
    pub(crate) fn witness_was_moved(&mut self, view: &View) {
        let (Some(open), Some(new)) = (self.witness.open.as_ref(), view.witness.as_ref()) else {
            return;
        };
        let text = format!(
            "the witness was changed while this node was away: view {} uses {} instead of {}",
            view.ballot,
            new.shown(),
            open.shown()
        );
        let kind = EventKind::WitnessOpened { place: new.shown().to_owned() };
        self.event(Severity::Info, kind, text);
    }

    pub(crate) fn witness_id(&mut self) -> u64 {
        self.witness.last_id += 1;
        self.witness.last_id
    }

    /// Passes a command to the register machine as soon as that is idle. A `Promise` supersedes all
    /// earlier commands.
    pub(crate) fn register_now(&mut self, now: Instant, command: RegisterCommand) {
        if matches!(command, RegisterCommand::Promise { .. }) {
            self.witness.queue.clear();
            self.witness.busy = None;
        }
        self.witness.queue.push_back(command);
        self.pump_witness(now);
    }

    fn pump_witness(&mut self, now: Instant) {
        if self.witness.busy.is_some() {
            return;
        }
        if let Some(command) = self.witness.queue.pop_front() {
            self.witness.busy = command.id().map(|id| (id, Job::of(&command)));
            self.witness.busy_since = now;
            self.output(Output::Register(command));
        }
    }

    pub(crate) fn cancel_register(&mut self) {
        self.witness.queue.clear();
        if self.witness.busy.take().is_some() {
            self.output(Output::Register(RegisterCommand::Cancel));
        }
    }

    /// Records that the witness failed in an attempt. The next attempt leaves it out unless it is
    /// needed. If the members' leases depend on its vote, that takes a second failure, because
    /// leaving it out ends those leases.
    pub(crate) fn witness_fails(&mut self) {
        let m = &mut self.membership;
        let spared = m
            .installed
            .as_ref()
            .is_none_or(|view| view.votes.exceeds_half(view.members.keys().copied(), false));
        m.back_offs.witness_failed(spared);
    }

    /// Whether a register command of the current attempt is still unanswered.
    pub(crate) fn witness_is_silent(&self) -> bool {
        let waits = self.witness.queue.iter().any(|command| Job::of(command) == Job::Attempt);
        waits || matches!(self.witness.busy, Some((_, Job::Attempt)))
    }

    fn finish(&mut self, id: u64) -> Option<Job> {
        let (_, job) = self.witness.busy.take_if(|(busy, _)| *busy == id)?;
        Some(job)
    }

    pub(crate) fn on_register(&mut self, now: Instant, event: RegisterEvent) {
        match event {
            RegisterEvent::Promised { id, written, best } => {
                if self.finish(id).is_some() {
                    self.witness.holds = true;
                    self.register_promised(now, written, best);
                }
            }
            RegisterEvent::Accepted { id, sent } => {
                if self.finish(id).is_some() {
                    let ballot = self.membership.attempt.as_ref().map(|a| a.ballot());
                    self.witness.accepted = ballot.map(|ballot| (ballot, sent));
                    self.register_accepted(now);
                }
            }
            RegisterEvent::Appended { id } => {
                if self.finish(id).is_some() {
                    self.register_appended(now);
                }
            }
            RegisterEvent::Log { id, snapshot, entries } => {
                if self.finish(id).is_some() {
                    self.register_log(now, snapshot, entries);
                }
            }
            RegisterEvent::Released { id } => {
                self.finish(id);
                self.witness.holds = false;
            }
            RegisterEvent::Renewed { id, sent, excluded } => {
                if self.finish(id).is_some() {
                    self.witness.took.truncate(RENEWALS - 1);
                    self.witness.took.push_front(now - sent);
                    self.renewed(sent, &excluded);
                }
            }
            RegisterEvent::Failed { id, why } => {
                if let Some(job) = self.finish(id) {
                    self.register_failed(now, job, why);
                }
            }
            RegisterEvent::Challenge { stage } => self.challenge_event(stage),
        }
        self.pump_witness(now);
    }

    fn challenge_event(&mut self, stage: ChallengeStage) {
        let text = match stage {
            ChallengeStage::Conflict => {
                "the witness disk is reserved by another initiator: challenging the reservation"
            }
            ChallengeStage::Reset => "challenge: reservation broken by LUN reset, waiting",
            ChallengeStage::Won => {
                "challenge won: the reservation of the witness disk was not defended"
            }
            ChallengeStage::Lost => "challenge lost: the owner of the witness disk defends it",
        };
        if stage == ChallengeStage::Won {
            self.witness.holds = true;
        }
        let ballot = self.membership.queued.promised.to_string();
        let kind = match stage {
            ChallengeStage::Lost => EventKind::WitnessLost { ballot },
            _ => EventKind::WitnessChallenge { stage },
        };
        self.event(Severity::Info, kind, text.to_owned());
    }

    fn register_failed(&mut self, now: Instant, job: Job, why: RegisterFailure) {
        if let RegisterFailure::Outbid { counter } = &why {
            self.membership.saw_counter(*counter);
        }
        let text = match &why {
            RegisterFailure::Defended if self.witness_exclusion() == Some(Exclusion::None) => {
                WITNESS_IN_USE[0].to_owned()
            }
            RegisterFailure::Defended => WITNESS_IN_USE[1].to_owned(),
            RegisterFailure::Outbid { .. } => "a higher ballot was promised there".to_owned(),
            RegisterFailure::Io(e) | RegisterFailure::Corrupt(e) => e.clone(),
        };
        match job {
            Job::Attempt => {
                if matches!(why, RegisterFailure::Outbid { .. }) {
                    self.membership.back_offs.was_outbid();
                }
                let again = self.membership.back_offs.has_witness_failed();
                self.witness_fails();
                let trouble = matches!(why, RegisterFailure::Io(_) | RegisterFailure::Corrupt(_));
                if trouble && self.witness.attempt_failure.as_ref() != Some(&text) {
                    self.witness.attempt_failure = Some(text.clone());
                    let said = format!("the witness did not take part in a regroup: {text}");
                    self.event(Severity::Warning, EventKind::WitnessFailing, said);
                }
                if trouble {
                    self.note_cut_off(now);
                }
                if again && trouble {
                    self.membership.back_offs.witness_is_out_of_reach();
                }
                let wait = self.config.times.vote_budget
                    + self.random.jitter(self.config.times.vote_budget * 2);
                self.give_up(now, wait, &format!("the witness did not take part: {text}"));
            }
            Job::Append => {
                self.membership.requested = Some(RegroupRequest::WitnessLost);
            }
            Job::Renew => {
                if why == RegisterFailure::Defended {
                    self.witness_stolen(now);
                }
                self.witness.failing_since.get_or_insert(now);
                self.witness.defence.has_failed();
                if self.witness.failure.replace(text.clone()).is_none() {
                    self.event(
                        Severity::Warning,
                        EventKind::WitnessFailing,
                        format!("the lease could not be renewed at the witness: {text}"),
                    );
                }
            }
            Job::Release => self.witness.holds = false,
        }
    }

    /// Handles a challenge that was lost during a renewal. The winner may be a partition of this
    /// cluster that continues without this node; one regroup finds that out. If the members are a
    /// majority without the witness and it is still defended afterwards, a foreign initiator holds
    /// it, and further regroups would change nothing.
    fn witness_stolen(&mut self, now: Instant) {
        self.witness.holds = false;
        let needed = self.membership.installed.as_ref().is_none_or(|view| view.witness_in);
        if needed || !self.witness.stolen {
            self.membership.requested = Some(RegroupRequest::WitnessLost);
        } else {
            self.witness.next_renew = now + STOLEN_REST;
        }
        self.witness.stolen = true;
    }

    /// Handles a successful renewal: grants a lease to this node and, with `reserve`, to the other
    /// members by proxy.
    fn renewed(&mut self, sent: Instant, excluded: &BTreeSet<NodeInc>) {
        let me = self.config.me;
        self.witness.answered = true;
        self.witness.stolen = false;
        // Without a new view, nothing else would give this node its turn back.
        if self.witness.failing_since.take().is_some() {
            self.membership.back_offs.witness_is_back();
        }
        // Both kinds of failure were reported, so report the recovery from either.
        let said = [self.witness.failure.take(), self.witness.attempt_failure.take()];
        if said.iter().any(Option::is_some) {
            self.event(
                Severity::Info,
                EventKind::WitnessBack,
                "the witness is reachable again".to_owned(),
            );
        }
        let reserve = self.witness_exclusion() == Some(Exclusion::Reserve);
        self.witness.holds = reserve;
        let Some(view) = self.membership.installed.clone() else { return };
        let counts = view.witness_in && view.same_witness(self.witness_spec());
        let has_lease = self.has_lease(sent) || counts && !excluded.contains(&me);
        self.witness.defence.has_succeeded(sent, has_lease);
        if self.witness.renewed_under != view.ballot || !counts {
            return;
        }
        if excluded.contains(&me) {
            // The higher ballot may never become a view, and only another ballot gets past it.
            // Other members are also refused while they are in doubt, after each restart.
            if view.leader() == me.node && self.config.rules.holds(Rule::Reclaims) {
                self.membership.requested.get_or_insert(RegroupRequest::WitnessLost);
            }
            return;
        }
        self.output(Output::Heartbeat(HeartbeatCommand::RegisterGrant { sent }));
        if !reserve {
            return;
        }
        if !self.config.rules.holds(Rule::ProxyFromSending) {
            self.witness.excluded.clone_from(excluded);
            return self.ask_note();
        }
        let noted = std::mem::take(&mut self.witness.noted);
        self.grant_by_proxy(&view, noted, excluded);
    }

    fn grant_by_proxy(
        &mut self,
        view: &View,
        noted: BTreeMap<NodeInc, Instant>,
        excluded: &BTreeSet<NodeInc>,
    ) {
        for (who, clock) in noted {
            let granted =
                !self.config.rules.holds(Rule::ProxyExclusion) || !excluded.contains(&who);
            if view.has(who) && granted {
                let grant = ProxyGrant { ballot: view.ballot, inc: who.inc, clock };
                self.witness.grants.insert(who.node, grant);
            }
        }
        let grants = self.witness.grants.clone();
        self.output(Output::Heartbeat(HeartbeatCommand::SetProxyGrants(grants)));
    }

    /// Counts the register's accept of this node's view as a renewal, since it found no higher
    /// ballot in any slot. A survivor whose lease is about to end need not wait for another write.
    pub(crate) fn accept_renews(&mut self, view: &View) {
        let accepted = self.witness.accepted.take_if(|(ballot, _)| *ballot == view.ballot);
        let Some((_, sent)) = accepted else { return };
        if view.witness_in && view.same_witness(self.witness_spec()) {
            self.output(Output::Heartbeat(HeartbeatCommand::RegisterGrant { sent }));
        }
    }

    /// Drops the proxy grants of the previous view, and makes the first renewal under the new view
    /// due.
    pub(crate) fn reset_proxies(&mut self, now: Instant) {
        self.witness.grants.clear();
        self.witness.next_renew = now;
        self.witness.failing_since = None;
        self.witness.defence = Defence::default();
        self.output(Output::Heartbeat(HeartbeatCommand::SetProxyGrants(BTreeMap::new())));
    }

    /// Renews at the witness once per period, which also defends the reservation.
    pub(crate) fn witness_tick(&mut self, now: Instant) {
        let Some(exclusion) = self.witness_exclusion() else { return };
        if now < self.witness.next_renew || self.exiting {
            return;
        }
        self.witness.next_renew = now + Pace::Usual.period(exclusion, &self.config.times);
        self.report_yielding(now);
        if matches!(self.witness.busy, Some((_, Job::Renew))) {
            // A renewal that hangs counts as failed.
            let since = self.witness.busy_since;
            if now - since > self.config.times.command_timeout {
                self.witness.failing_since.get_or_insert(since);
            }
        }
        self.maybe_resign(now);
        let m = &self.membership;
        let me = self.config.me;
        let attempting = m.attempt.as_ref().is_some_and(|a| a.proposal.witness);
        if self.witness.busy.is_some() || !self.witness.queue.is_empty() || attempting {
            return;
        }
        let reserve = exclusion == Exclusion::Reserve;
        let view = m.installed.as_ref().filter(|v| v.has(me)).cloned();
        match view {
            None => {
                if reserve && self.witness.holds {
                    self.release(now);
                }
            }
            Some(view) if !reserve => {
                // If the witness takes part in the view, every member renews. Otherwise the leader
                // does, as a storage heartbeat that reveals early when the witness is unreachable.
                if view.witness_in || view.leader() == me.node {
                    let idle = !view.witness_in
                        && self.witness.answered
                        && self.witness.failing_since.is_none();
                    if idle && self.witness_is_remote() && self.config.times.short.is_some() {
                        // It may serve hundreds of clusters, and keep-alives watch it meanwhile.
                        self.witness.next_renew = now + self.config.times.register_lease / 4;
                    }
                    self.renew(now, view);
                } else if self.witness_is_remote() {
                    // Keep the session warm. The first command of an instance or session takes
                    // several round trips, too many during a takeover. A node that has not used the
                    // witness for L_r would also have to wait that long.
                    self.witness.next_renew = now + self.config.times.register_lease / 2;
                    self.renew(now, view);
                }
            }
            Some(view) => {
                let mine = m.queued.promised.node() == Some(me.node)
                    || !self.config.rules.holds(Rule::DefendOwn);
                let lost = m.requested == Some(RegroupRequest::WitnessLost);
                if view.leader() == me.node && mine && !lost {
                    if !self.may_defend(now) {
                        if self.witness.holds {
                            self.release(now);
                        }
                    } else if self.take_turn_to_defend(now, exclusion) {
                        self.note_then_renew(now, view);
                    }
                } else if self.witness.holds && !mine {
                    self.release(now);
                }
            }
        }
    }

    fn release(&mut self, now: Instant) {
        let id = self.witness_id();
        self.register_now(now, RegisterCommand::Release { id });
    }

    fn renew(&mut self, now: Instant, view: View) {
        let id = self.witness_id();
        self.witness.renewed_under = view.ballot;
        let defends = view.witness_in
            && self.has_lease(now)
            && self.take_turn_to_defend(now, Exclusion::None);
        self.register_now(now, RegisterCommand::Renew { id, view, defends });
    }

    /// Notes the newest heartbeat of each member before the RESERVE is sent (P4).
    fn note_then_renew(&mut self, now: Instant, view: View) {
        if self.config.rules.holds(Rule::ProxyFromSending) {
            self.ask_note();
        } else {
            self.renew(now, view);
        }
    }

    fn ask_note(&mut self) {
        let id = self.witness_id();
        self.witness.note = Some(id);
        self.output(Output::Heartbeat(HeartbeatCommand::Note { id }));
    }

    pub(crate) fn on_noted(&mut self, now: Instant, id: u64, newest: BTreeMap<NodeInc, Instant>) {
        if self.witness.note.take_if(|n| *n == id).is_none() || self.witness.busy.is_some() {
            return;
        }
        let me = self.config.me;
        let view = self.membership.installed.clone();
        if !self.config.rules.holds(Rule::ProxyFromSending) {
            let excluded = std::mem::take(&mut self.witness.excluded);
            if let Some(view) = view {
                self.grant_by_proxy(&view, newest, &excluded);
            }
            return;
        }
        self.witness.noted = newest;
        if let Some(view) = view.filter(|v| v.has(me) && v.leader() == me.node) {
            self.renew(now, view);
        }
    }

    /// Asks another member to lead if this leader has been unable to reach the witness.
    fn maybe_resign(&mut self, now: Instant) {
        let Some(since) = self.witness.failing_since else { return };
        // A foreign initiator locks out the other members too.
        if now - since >= WITNESS_TIMEOUT && !self.witness.stolen {
            let cause = self.events.causes.witness_cause();
            self.resign(now, "cannot reach the witness", cause);
        }
    }

    /// Asks another member to lead, at most once per `RESIGN_PERIOD`, because that member may do no
    /// better. Returns whether a takeover can be expected.
    pub(crate) fn resign(&mut self, now: Instant, why: &str, cause: Option<EventId>) -> bool {
        match self.witness.resigned.filter(|&at| now - at < RESIGN_PERIOD) {
            Some(at) => now - at < TAKE_OVER_TIMEOUT,
            None => self.ask_another_to_lead(now, why, cause),
        }
    }

    /// Asks a live member to lead, choosing the members in rotation.
    fn ask_another_to_lead(&mut self, now: Instant, why: &str, cause: Option<EventId>) -> bool {
        let me = self.config.me.node;
        let Some(view) = &self.membership.installed else { return false };
        let alive = self.alive();
        let others = || view.members.keys().copied().filter(|&n| n != me && alive.contains(&n));
        let next = others().find(|&n| Some(n) > self.witness.asked_to_lead);
        let (true, Some(other)) = (view.leader() == me, next.or_else(|| others().next())) else {
            return false;
        };
        let ballot = view.ballot;
        self.witness.resigned = Some(now);
        self.witness.asked_to_lead = Some(other);
        let text = format!("this node {why}: node {} is asked to lead", self.name(other));
        self.event(Severity::Warning, EventKind::QuorumMoving { to: other }, text);
        self.send(other, PeerMessage::Resign { ballot, cause });
        true
    }

    /// Whether the lead has lately moved because of a trouble.
    pub(super) fn has_just_resigned(&self, now: Instant) -> bool {
        self.witness.resigned.is_some_and(|at| now - at < RESIGN_PERIOD)
    }

    /// Keeps this node from resigning for a while, after an administrator has moved the leadership.
    pub(crate) fn witness_rests(&mut self, now: Instant) {
        self.witness.resigned = Some(now);
    }

    pub(crate) fn on_resign(&mut self, now: Instant, from: NodeInc, ballot: Ballot) {
        let installed = self.membership.installed.as_ref();
        if installed.is_some_and(|v| v.ballot == ballot && v.leader() == from.node) {
            // A lead that only follows the groups may do so again at once.
            if self.busier_member() != Some(self.config.me.node) {
                self.witness.resigned = Some(now);
            }
            self.membership.requested = Some(RegroupRequest::TakeOver);
        }
    }

    pub(crate) fn witness_deadline(&self) -> Option<Instant> {
        self.witness.open.as_ref().map(|_| self.witness.next_renew)
    }
}
