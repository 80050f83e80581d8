//! Input dispatch: passes one input at a time to the responsible manager, then runs all resulting
//! work.

use std::collections::BTreeSet;

use wolfpack_admin::api::Request;
use wolfpack_database::Change;
use wolfpack_kinds::schema::REGISTRY_KEY;
use wolfpack_ownership::resource::{Here, ResourceInput, ResourceOutput, look_after};
use wolfpack_types::event::{EventKind, Proof, Severity};
use wolfpack_types::heartbeat::{HeartbeatCommand, HeartbeatNotice, Reach};
use wolfpack_types::monitor::{MonitorEvent, WatchdogState};
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::update::{Refusal, Update};
use wolfpack_types::{Instant, NodeId, NodeInc, Rules, millis};

use crate::context::context;
use crate::failover::false_alarm;
use crate::lengths::Needs;
use crate::networks::tell_delays;
use crate::{Core, ExitReason, Input, Output};

impl Core {
    /// One input. See the contract of the crate.
    pub fn handle(&mut self, now: Instant, input: Input) {
        self.events.begin(now);
        // A core that comes late (a stopped service, a busy machine) acts on no lease that has ended
        // meanwhile; only a lease itself may be the news.
        if let Input::Heartbeat(HeartbeatNotice::Lease { end }) = input {
            // With every acknowledgement: where authority stays what it is, nothing follows from it
            // that the next deadline does not look at.
            self.membership.lease_end = end;
            if !self.exiting && self.has_lease(now) == self.told_authority {
                return;
            }
        } else {
            self.authority(now);
        }
        match input {
            Input::Deadline => {}
            Input::Report(event) => {
                self.lengths.no_realtime |=
                    matches!(event.kind, EventKind::NotRealtime { scheduling: Some(_), .. });
                self.event(event.severity, event.kind, event.text);
            }
            Input::GuardCanHold(can) => self.lengths.guard_can_hold = can,
            Input::Peer { from, message } => self.on_peer(now, from, message),
            Input::Heartbeat(notice) => self.on_notice(now, notice),
            Input::Persisted { id } => self.on_persisted(now, id),
            Input::StoreFailed { error } => self.store_failed(&error),
            Input::Register(event) => self.on_register(now, event),
            Input::Monitor(MonitorEvent::Controlled { request, outcome })
                if request < wolfpack_ownership::resource::prepare::FIRST_REQUEST =>
            {
                self.controlled(request, outcome)
            }
            Input::Monitor(event) => self.on_monitor(now, &event),
            Input::Dead { who, proof } => self.on_dead(now, who, proof),
            Input::Fenced { node, report } => self.on_fenced(now, node, &report),
            Input::Watchdog(state) => self.on_watchdog(now, state),
            Input::Create { id, cluster, .. } => {
                let name = cluster.name.clone();
                self.asked(&Request::ClusterCreate { name, overwrite: false }.into());
                self.on_create(now, id, cluster);
            }
            Input::Request { id, entropy, call } => self.on_call(now, id, entropy, &call),
            Input::Leave => self.begin_leave(now, true),
            Input::WallClock { ms, ahead_s } => self.clock.set(now, ms, ahead_s),
            Input::Unwatch { id } => self.watches.end(id),
            Input::Backup { id } => self.back_up(now, id),
            Input::Restore { id, backup, dead, foreign } => {
                self.restore(now, id, *backup, &dead, foreign);
            }
            Input::Hold(event) => self.manage(now, ResourceInput::Hold(&event)),
            Input::Lineage(forces) => self.membership.inherit(forces),
            Input::FirstOfBoot(first) => {
                let accepted = self.config.loaded.record.accepted.as_ref();
                self.failover.succession.begin(self.config.me, accepted, first);
            }
            Input::Challenged(result) => self.membership.pair.challenged(now, result),
            Input::Interfaces(reports) => self.networks.interfaces.report(reports),
            Input::StopForRestore { id, backup, dead, foreign } => {
                match self.may_stop_for(&backup, &dead, foreign) {
                    Ok(()) => self.submit(now, Update::StartOver, Some(id)),
                    Err(why) => self.reply_refusal(id, &Refusal::Invalid(why)),
                }
            }
        }
        self.settle(now);
    }

    /// Everything that follows from an input, until nothing is left to follow.
    fn settle(&mut self, now: Instant) {
        self.drain_loopback(now);
        if now >= self.next_tick {
            self.next_tick = now + self.tick_period();
            self.restart_excluded(now);
            self.yield_if_replaced(now);
            self.prepare_to_survive();
            self.update_tick(now);
            self.leave_tick(now);
            self.tell_evicted(now);
            self.tell_evictions(now);
            let judges = self.can_lead() && !self.exiting;
            self.networks.tick(&mut context!(self, now), judges);
            self.mind_interfaces(now);
            self.let_the_busier_lead(now);
            self.contacts_settle(now);
            self.failover.note_returned(&context!(self, now));
        }
        if let Some(view) = &self.membership.installed
            && let Some(update) = self.failover.succession.vouch(&self.database, view)
        {
            self.submit(now, update, None);
        }
        self.open_wanted_witness();
        self.witness_tick(now);
        self.consider_regroup(now);
        self.authority(now);
        if self.manager.next_deadline().is_some_and(|d| now >= d) {
            self.manage(now, ResourceInput::Deadline);
        }
        self.lead(now);
        self.drain_loopback(now);
        let needs = Needs {
            resource: self.manager.needs_long_lease(),
            watchdog: self.watchdog.is_some(),
            to_witness: self.witness_took(),
        };
        let could_be_short = self.lengths.could_be_short();
        self.lengths.choose(&mut context!(self, now), needs);
        if needs.resource && !could_be_short && self.lengths.could_be_short() {
            self.manage(now, ResourceInput::Deadline);
            self.drain_loopback(now);
        }
        self.settle_events(now);
        self.check_invariants();
    }

    fn drain_loopback(&mut self, now: Instant) {
        let me = self.config.me;
        while let Some(message) = self.out.next_to_myself() {
            self.on_peer(now, me, message);
        }
    }

    fn on_peer(&mut self, now: Instant, from: NodeInc, message: PeerMessage) {
        if self.exiting || self.versions.refuses(from) {
            return;
        }
        if let Err(why) = self.legal(now, from, &message) {
            return self.refuse(from, &message, why);
        }
        match message {
            PeerMessage::Prepare { ballot, members, forces: _, doublings, cause } => {
                self.events.because(cause);
                self.on_prepare(now, from, ballot, members, doublings);
            }
            PeerMessage::Promise(promise) => self.on_promise(now, *promise),
            PeerMessage::Nack { counter, refused, .. } => {
                self.on_nack(now, from, counter, refused);
            }
            PeerMessage::FetchLog { ballot, after } => {
                self.on_fetch_log(now, from, ballot, after);
            }
            PeerMessage::LogData { snapshot, entries, .. } => {
                self.on_log_data(now, from, snapshot, entries);
            }
            PeerMessage::Accept(accept) => {
                if accept.view.ballot.node() == Some(from.node) {
                    self.on_accept(now, from, *accept);
                }
            }
            PeerMessage::Accepted { .. } => self.on_accepted(now, from),
            PeerMessage::Established { ballot, commit_seq } => {
                if ballot.node() == Some(from.node) {
                    self.on_established(now, ballot, commit_seq);
                }
            }
            PeerMessage::Restart { you, because, cause } => {
                self.events.because(cause);
                self.on_restart(you, because);
            }
            PeerMessage::Append { ballot, prev, entries } => {
                self.on_append(now, from, ballot, prev, entries);
            }
            PeerMessage::Appended { ballot, last } => self.on_appended(now, from, ballot, last),
            PeerMessage::Commit { ballot, seq } => self.on_commit(now, from, ballot, seq),
            PeerMessage::Applied { ballot, seq, digest } => {
                self.on_applied(now, from, ballot, seq, digest);
            }
            PeerMessage::Volatile { ballot, update, cause, .. } => {
                if ballot.node() == Some(from.node) && update.is_volatile() {
                    self.events.because(cause);
                    self.on_volatile(now, ballot, &update);
                }
            }
            PeerMessage::Request { id, update, cause } => {
                if id.from == from {
                    self.on_request(now, id, update, cause);
                }
            }
            PeerMessage::Differs { ballot, seq } => self.on_differs(from, ballot, seq),
            PeerMessage::Copy(copy) => self.on_copy(now, from, *copy),
            PeerMessage::RequestDone { id, result } => self.on_request_done(now, from, id, result),
            PeerMessage::Leaving { who, cause } => {
                if who == from {
                    self.events.causes.leaves(who.node, cause);
                    self.membership.leaving.insert(who.node);
                    self.plan_soon(now);
                }
            }
            PeerMessage::Resign { ballot, cause } => {
                self.events.regroup_wanted(cause);
                self.on_resign(now, from, ballot);
            }
            PeerMessage::Networks { ballot, verdicts } => {
                self.networks.judged(&mut context!(self, now), from, ballot, verdicts);
            }
            // The service keeps them for itself.
            PeerMessage::Proof(_)
            | PeerMessage::Key(_)
            | PeerMessage::Connections(_)
            | PeerMessage::Clients(_)
            | PeerMessage::Stalled
            | PeerMessage::Output(_) => {}
            PeerMessage::Contacts(nodes) => self.on_contacts(now, from.node, nodes),
            PeerMessage::Evicted { you } => self.on_evicted(now, from, you),
            PeerMessage::EventBatch(_) | PeerMessage::EventFetch { .. } => {
                self.on_events(now, from, message);
            }
            PeerMessage::Exit { who, cause } => {
                if who == from {
                    self.events.because(cause);
                    self.output(Output::Heartbeat(HeartbeatCommand::DeclareDead(who)));
                    self.on_dead(now, who, Proof::Exit);
                }
            }
        }
    }

    fn on_notice(&mut self, now: Instant, notice: HeartbeatNotice) {
        match notice {
            HeartbeatNotice::Heard { from, standing, row, networks } => {
                self.on_heard(now, from, standing, (row, networks));
            }
            HeartbeatNotice::Reach { node, reach, silence } => {
                self.failover.silences.note(
                    now,
                    self.membership.installed.as_ref(),
                    node,
                    reach,
                    silence,
                );
                if reach == Reach::Unreachable {
                    self.versions.mismatches.remove(&node);
                }
                self.on_reach(now, node, reach, silence);
            }
            HeartbeatNotice::Returned { who, silence, stood_still } => {
                let alarm = false_alarm(&context!(self, now), who, silence, stood_still);
                alarm.into_iter().for_each(|update| self.submit(now, update, None));
            }
            HeartbeatNotice::Path { network, node, up, .. } => {
                self.networks.path_changed(&mut context!(self, now), network, node, up);
            }
            HeartbeatNotice::MaskInForce { id, last_ack } => {
                self.mask_in_force(now, id, last_ack);
            }
            HeartbeatNotice::Noted { id, newest } => self.on_noted(now, id, newest),
            HeartbeatNotice::Lease { end } => self.membership.lease_end = end,
            HeartbeatNotice::Length { node, length } => self.lengths.note(now, node, length),
            HeartbeatNotice::LongInForce { id } => {
                self.lengths.long_in_force(id);
                self.manage(now, ResourceInput::Deadline);
            }
            HeartbeatNotice::Paused { behind } => {
                let behind_ms = millis(behind);
                let text = format!("this node was paused for about {behind_ms} ms");
                self.event(Severity::Error, EventKind::Paused { behind_ms }, text.clone());
                self.membership.reprieve.was_stalled(now, &self.config.times);
                // The driver has dropped all grants, so the rest is held until new ones arrive.
                if self.manager.hold_obstacle(&self.database).is_some() {
                    self.exit(ExitReason::Fenced(text));
                }
            }
            HeartbeatNotice::Networks(rows) => self.networks.hears(rows),
            HeartbeatNotice::Figures { id, figures } => {
                self.networks.answer(&mut context!(self, now), id, &figures);
            }
            HeartbeatNotice::Delays { safe, delays } => {
                tell_delays(&mut context!(self, now), safe, delays);
            }
            HeartbeatNotice::Stalled { late } => {
                if late >= self.config.times.shortened().detect() {
                    self.membership.reprieve.was_stalled(now, &self.config.times);
                }
                let late_ms = millis(late);
                let text = format!(
                    "the network driver ran {late_ms} ms late; heartbeats missed in that time do \
                     not count"
                );
                self.event(Severity::Warning, EventKind::Stalled { late_ms }, text);
            }
            HeartbeatNotice::Interface { network, change } => {
                let name = self.config.network_name(network);
                let severity = if change.good() { Severity::Info } else { Severity::Warning };
                let text = format!("this node's interface on network '{name}' {change}");
                let kind = EventKind::InterfaceChanged { network, name, change };
                self.event(severity, kind, text);
            }
        }
    }

    fn on_monitor(&mut self, now: Instant, event: &MonitorEvent) {
        self.manage(now, ResourceInput::Monitor(event));
        if let MonitorEvent::Terminated { why, left } = event {
            let text = if left.is_empty() {
                format!("the guard has stopped all resources: {why}")
            } else {
                format!("the guard could not stop everything ({}): {why}", left.join(", "))
            };
            self.event(
                Severity::Warning,
                EventKind::ResourcesTerminated { why: why.clone() },
                text.clone(),
            );
            self.exit(ExitReason::Fenced(text));
        }
    }

    fn on_watchdog(&mut self, now: Instant, state: WatchdogState) {
        if let WatchdogState::Failed { device, why } = &state {
            let text = format!(
                "the watchdog of this node does not work ({why}): if the guard hangs, only disk \
                 reservations keep this machine from writing to shared disks"
            );
            let kind = EventKind::WatchdogFailed { device: device.clone() };
            self.event(Severity::Error, kind, text);
        }
        self.watchdog = Some(state);
        self.tell_proofs(now);
    }

    pub(crate) fn on_dead(&mut self, now: Instant, who: NodeInc, proof: Proof) {
        // What the guard saw is less than the end of the machine.
        let known = self.membership.dead.get(&who).copied();
        let more = proof == Proof::Fenced && known == Some(Proof::AllTerminated);
        if who == self.config.me || known.is_some() && !more {
            return;
        }
        self.membership.dead.insert(who, proof);
        let name = self.name(who.node);
        let text = format!("node {name} (instance {who}) has stopped: {proof}");
        self.event(Severity::Info, EventKind::ProofReceived { who, proof }, text);
        self.events.sync.ended(now, who);
        self.events.look_at_nodes();
        self.plan_soon(now);
    }

    /// A view is installed: everybody is told, the new leader is asked what the old one owed.
    pub(crate) fn view_installed(&mut self, now: Instant) {
        let installed = self.membership.installed.as_ref().map(|view| view.ballot);
        if self.updates.led().is_some_and(|led| installed != Some(led)) {
            self.stop_leading();
        }
        if let Some(view) = &self.membership.installed {
            self.events.sync.view(now, view.leader(), view.instances());
            self.failover.view_installed(&context!(self, now), view);
        }
        self.events.look_at_nodes();
        self.leave_former_witness();
        self.tell_proofs(now);
        self.manage(now, ResourceInput::View);
        self.ask_again(now);
        self.leave_again();
        self.plan_soon(now);
    }

    /// Updates were applied.
    pub(crate) fn database_changed(&mut self, now: Instant, changes: &[Change]) {
        if changes.is_empty() {
            return;
        }
        for change in changes {
            match change {
                Change::NodeChanged(node) => self.node_changed(now, *node),
                Change::Readdressed(node) => self.on_readdressed(now, *node),
                Change::ResourceChanged(id) => {
                    self.since.note(now, *id, self.database.resources().get(id));
                    if self.database.runs_outside(*id) {
                        self.tell_proofs(now);
                    }
                }
                Change::Retry(id) => self.since.forgive(*id),
                // A type may say now that its resources run outside.
                Change::Tree(change) if change.key.starts_with(REGISTRY_KEY) => {
                    self.tell_proofs(now)
                }
                _ => {}
            }
        }
        self.manage(now, ResourceInput::Database(changes));
        if changes.iter().all(Change::is_of_a_resource) {
            self.failover.look_at(now + look_after(self.database.resources().len()));
        } else {
            self.plan_soon(now);
        }
    }

    /// The database was replaced as a whole.
    pub(crate) fn manager_changed(&mut self, now: Instant) {
        self.check_level();
        self.evicted_anew(now);
        self.manage(now, ResourceInput::Database(&[]));
    }

    /// One input to the resource manager, and what it wants done.
    pub(crate) fn manage(&mut self, now: Instant, input: ResourceInput<'_>) {
        let up: BTreeSet<NodeId> = self
            .membership
            .installed
            .as_ref()
            .map(|v| v.members.keys().copied().collect())
            .unwrap_or_default();
        let leaving = &self.membership.leaving;
        let database = &self.database;
        let rules = &self.config.rules;
        let long_lease = self.lengths.rests_on_long();
        let could_be_short = self.lengths.could_be_short();
        let here = Here {
            long_lease,
            could_be_short,
            database,
            up: &up,
            leaving,
            wall_ms: self.wall_ms(now),
            rules,
        };
        self.manager.handle(now, &here, input);
        while let Some(output) = self.manager.poll_output() {
            match output {
                ResourceOutput::Monitor { monitor, command } => {
                    if !self.exiting {
                        self.output(Output::Monitor { monitor, command });
                    }
                }
                ResourceOutput::Hold(command) => self.output(Output::Hold(command)),
                ResourceOutput::GiveUp(why) => self.give_up_lease(now, why),
                ResourceOutput::Propose(update) => self.submit(now, update, None),
                ResourceOutput::Event(e) => self.event(e.severity, e.kind, e.text),
            }
        }
    }

    /// What must hold after every input.
    fn check_invariants(&self) {
        let m = &self.membership;
        assert!(m.record.promised >= m.accepted_ballot(), "invariant 6: accepted <= promised");
        assert!(m.queued.promised >= m.record.promised, "a durable promise was queued");
        let applied =
            m.incoming.as_ref().map_or_else(|| self.database.seq(), |snapshot| snapshot.seq);
        assert!(applied <= self.log.last().1, "invariant 14: applied <= logged");
        let in_log = self.log.ballot_at(self.database.seq()).is_some();
        assert!(
            in_log || m.incoming.is_some() || self.config.rules != Rules::ALL,
            "the log reaches back to the database"
        );
    }
}
