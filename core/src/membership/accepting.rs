//! The second half of an attempt on its coordinator (P3, Cleanup 2): fetches the newest log,
//! decides the view, collects the accepts of all voters, and starts leading.

use std::collections::BTreeMap;

use wolfpack_database::level;
use wolfpack_types::membership::{Stage, WitnessKind};
use wolfpack_types::objects::Node;
use wolfpack_types::peer::{Accept, PeerMessage, Promise};
use wolfpack_types::register::RegisterCommand;
use wolfpack_types::store::Snapshot;
use wolfpack_types::update::{LogEntry, Update};
use wolfpack_types::{Ballot, Instant, NodeId, NodeInc, Rule, Seq, Times, View};

use super::Membership;
use super::attempt::{Promises, Register};
use super::choose::{Choice, Purpose, Source};
use super::voter::span;
use crate::Core;

/// A larger database is never sent within an `Accept`: it would not fit into a message.
const ALONG_BYTES_MAX: usize = 8 << 20;

/// The log that the new view starts with: `entries` after `start`, or after the snapshot.
#[derive(Debug, Default)]
struct Baseline {
    snapshot: Option<Snapshot>,
    start: Seq,
    entries: Vec<LogEntry>,
}

impl Baseline {
    fn last(&self) -> Seq {
        self.entries.last().map_or(self.start, |e| e.seq)
    }
}

/// Whether a log that ends at `end` certainly has the updates that were committed up to `at`. Only
/// a forced quorum loses such updates (P9).
fn has_committed(end: (Ballot, Seq), at: (Ballot, Seq)) -> bool {
    at.1 == Seq(0) || at.0.force == end.0.force && at.0 <= end.0 && at.1 <= end.1
}

impl Core {
    /// Whether the promiser was absent from a forced quorum from which `ballot` descends.
    fn missed_force(&self, promise: &Promise, ballot: Ballot) -> bool {
        let differs = promise.accepted.as_ref().is_some_and(|v| v.ballot.force != ballot.force);
        promise.fresh && differs && self.config.rules.holds(Rule::ForceReplaces)
    }

    /// Whether this coordinator's database may have updates that the chosen log lacks.
    fn doubts_own_database(&self) -> bool {
        let (promises, choice) = self.membership.attempt().chosen();
        let own = promises.by.get(&self.config.me.node).zip(choice.base.as_ref());
        let is_in = |source: &Promise| has_committed(source.last, self.committed());
        own.is_some_and(|(own, base)| self.missed_force(own, base.ballot))
            && !matches!(choice.source, Source::Node(n) if promises.by.get(&n).is_some_and(is_in))
    }

    /// The position of the database in the log.
    pub(crate) fn committed(&self) -> (Ballot, Seq) {
        let seq = self.database.seq();
        (self.log.ballot_at(seq).unwrap_or(Ballot::ZERO), seq)
    }

    /// Fetches the log that the new view starts with, once all have promised and the choice is
    /// made.
    pub(super) fn chosen(&mut self, now: Instant, choice: Choice) {
        let start = self.database.seq();
        let restored = self.restored();
        let me = self.config.me.node;
        let last = self.log.last();
        let attempt = self.membership.attempt_mut();
        let same = |node: NodeId| attempt.promises().by.get(&node).is_some_and(|p| p.last == last);
        let source = match choice.source {
            // Logs that end with the same entry are identical.
            Source::Node(node) if same(node) => Source::Node(me),
            source => source,
        };
        attempt.chose(Choice { source, ..choice });
        let ballot = attempt.ballot;
        let forced = matches!(attempt.proposal.purpose, Purpose::Force(_));
        if let Some(snapshot) = restored
            && forced
        {
            return self.continue_from(
                now,
                Baseline { start: snapshot.seq, snapshot: Some(snapshot), entries: Vec::new() },
            );
        }
        match source {
            Source::Nothing => self.continue_from(now, Baseline::default()),
            Source::Node(node) if node == me => {
                // The database has everything that is committed here; the log has the rest.
                let entries = self.log.after(start).expect("the log reaches back to the database");
                self.continue_from(now, Baseline { snapshot: None, start, entries });
            }
            Source::Node(node) => {
                // No log reaches that far, so the answer is the whole database.
                let after = if self.doubts_own_database() { Seq(u64::MAX) } else { start };
                self.send(node, PeerMessage::FetchLog { ballot, after });
            }
            Source::Register(slot) => {
                let id = self.witness_id();
                self.register_now(now, RegisterCommand::ReadLog { id, slot });
            }
        }
    }

    /// Whether the current attempt is waiting for the log of `node`.
    pub(crate) fn awaits_log_of(&self, node: NodeId) -> bool {
        let source = self.membership.attempt.as_ref().and_then(|a| a.awaits());
        source == Some(Source::Node(node))
    }

    /// Sends this node's log to the coordinator that it has promised.
    pub(crate) fn on_fetch_log(&mut self, now: Instant, from: NodeInc, ballot: Ballot, after: Seq) {
        let bytes = self.database.row_bytes();
        let takes_copy = after <= self.database.seq() || bytes > ALONG_BYTES_MAX;
        let (snapshot, entries) = match self.log.after(after) {
            Some(entries) => (None, entries),
            // Too large for one message: send the database separately. The next attempt fetches the
            // rest.
            None if self.copies.go_ahead(bytes) && takes_copy => {
                return self.send_copy(now, from.node);
            }
            None => {
                let entries = self.log.after(self.database.seq()).unwrap_or_default();
                (Some(self.database.snapshot()), entries)
            }
        };
        self.send(from.node, PeerMessage::LogData { ballot, snapshot, entries });
    }

    pub(crate) fn on_log_data(
        &mut self,
        now: Instant,
        from: NodeInc,
        snapshot: Option<Snapshot>,
        entries: Vec<LogEntry>,
    ) {
        if !self.awaits_log_of(from.node) {
            // Only the chosen replica was asked for its log.
            return;
        }
        let (promises, _) = self.membership.attempt().chosen();
        let promised_last = promises.by.get(&from.node).map(|p| p.last.1);
        self.baseline_from(now, snapshot, entries, promised_last);
    }

    pub(super) fn register_log(
        &mut self,
        now: Instant,
        snapshot: Snapshot,
        entries: Vec<LogEntry>,
    ) {
        let (promises, _) = self.membership.attempt().chosen();
        let promised_last = promises.register.best().map(|slot| slot.last_seq);
        self.baseline_from(now, Some(snapshot), entries, promised_last);
    }

    /// Builds the baseline from a fetched log, which must reach the position reported in the
    /// promise.
    fn baseline_from(
        &mut self,
        now: Instant,
        snapshot: Option<Snapshot>,
        mut entries: Vec<LogEntry>,
        promised_last: Option<Seq>,
    ) {
        let own = self.database.seq();
        // A snapshot that is not newer than the local database is not needed.
        let snapshot = snapshot.filter(|s| s.seq > own || self.doubts_own_database());
        let start = snapshot.as_ref().map_or(own, |s| s.seq);
        if snapshot.is_none() {
            entries.retain(|e| e.seq > own);
        }
        let whole = entries.iter().zip(start.0 + 1..).all(|(e, seq)| e.seq.0 == seq);
        let baseline = Baseline { snapshot, start, entries };
        if !whole || Some(baseline.last()) < promised_last {
            return self.give_up(now, self.config.times.vote_budget, "the newest log has gaps");
        }
        self.continue_from(now, baseline);
    }

    /// Decides the view and sends `Accept`, once the log is available.
    fn continue_from(&mut self, now: Instant, mut baseline: Baseline) {
        if let Some(entries) = self.first_entries(now) {
            baseline.entries = entries;
        }
        baseline.entries.extend(self.entries_of_force(now, &baseline));
        let (carried, bound) = self.bounds();
        if self.enters_race(now, |node| bound.get(&node).copied().unwrap_or(now)) {
            let why = "the other node must be fenced first";
            return self.give_up(now, self.config.times.tick(), why);
        }
        let ancestors = self.membership.ancestors();
        let attempt = self.membership.attempt_mut();
        let (promises, choice) = attempt.chosen();
        let view = View {
            ballot: attempt.ballot,
            members: attempt.members().clone(),
            former: choice.former.clone(),
            witness_in: attempt.proposal.witness,
            votes: choice.votes.clone(),
            prev_votes: choice.prev_votes.clone(),
            base_seq: baseline.last(),
            witness: choice.witness.clone(),
            forces: [ancestors, choice.forces.clone()].concat(),
        };
        let ack = promises.ack.clone();
        let promises = attempt.decided(view.clone(), bound);
        self.stage(Stage::Cleanup2, view.ballot);
        self.send_accepts(now, &view, &baseline, &promises, (&ack, &carried));
    }

    /// The initial log entries, if this attempt creates the cluster.
    fn first_entries(&self, now: Instant) -> Option<Vec<LogEntry>> {
        let attempt = self.membership.attempt();
        let creation = attempt.proposal.creating.as_ref()?;
        let nodes: Vec<Node> =
            self.config.nodes.iter().map(|(&id, name)| Node::new(id, name.clone())).collect();
        let created = Update::CreateCluster { cluster: creation.cluster.clone(), nodes };
        // A new cluster uses the newest protocol version that all its first members support.
        let level = level::first(self.versions.level(attempt.members().keys().copied()));
        let ballot = attempt.ballot;
        let wall_ms = self.wall_ms(now);
        let cause = self.events.causes.regroup_cause();
        let updates = [created, level].into_iter().zip(1..);
        let entry = |(update, seq)| {
            let seq = Seq(seq);
            LogEntry { ballot, seq, wall_ms, request: None, update, cause }
        };
        Some(updates.map(entry).collect())
    }

    /// What a forced view appends to the log that it begins with, which may lack the last updates (P9).
    fn entries_of_force(&self, now: Instant, baseline: &Baseline) -> Vec<LogEntry> {
        let attempt = self.membership.attempt();
        if attempt.proposal.force.is_none_or(|force| force.is_complete) {
            return Vec::new();
        }
        let ballot = attempt.ballot;
        let wall_ms = self.wall_ms(now);
        let log = (baseline.snapshot.as_ref(), &baseline.entries[..]);
        let updates = self.database.mirror_resets(log, ballot.force, wall_ms / 1000);
        let cause = self.events.causes.regroup_cause();
        let entry = |(update, seq)| LogEntry {
            ballot,
            seq: Seq(seq),
            wall_ms,
            request: None,
            update,
            cause,
        };
        updates.into_iter().zip(baseline.last().0 + 1..).map(entry).collect()
    }

    /// The local times until which each node may hold a lease from an earlier view (P6). The first
    /// map covers grants of the register and an administrator's assertion; the new view carries it
    /// on. The second also covers the voters' acknowledgements.
    fn bounds(&self) -> (BTreeMap<NodeId, Instant>, BTreeMap<NodeId, Instant>) {
        let attempt = self.membership.attempt();
        let (promises, choice) = attempt.chosen();
        let times = &self.config.times;
        let nodes = || self.config.nodes.keys().copied();
        let mut carried = BTreeMap::new();
        if let Register::Promised { written, .. } = promises.register {
            let end = written + Times::drifted(times.register_lease);
            let dropped = &choice.drop_register;
            carried.extend(nodes().filter(|n| !dropped.contains(n)).map(|node| (node, end)));
        }
        for (&node, &at) in &promises.carried {
            Membership::merge(&mut carried, node, at);
        }
        if let Some(force) = attempt.proposal.force {
            // The promisers are no majority, so only the assertion bounds the dead nodes' leases.
            for node in nodes() {
                Membership::merge(&mut carried, node, force.asserted + self.longest_lease());
            }
        }
        let drift = self.config.rules.holds(Rule::Drift);
        let lease = if drift { Times::drifted(times.lease) } else { times.lease };
        let mut bound = carried.clone();
        for node in nodes() {
            let last = promises.ack.get(&node).copied().unwrap_or(attempt.started);
            Membership::merge(&mut bound, node, last + lease);
        }
        (carried, bound)
    }

    fn send_accepts(
        &mut self,
        now: Instant,
        view: &View,
        baseline: &Baseline,
        promises: &Promises,
        (ack, bounds): (&BTreeMap<NodeId, Instant>, &BTreeMap<NodeId, Instant>),
    ) {
        let cause = self.events.causes.regroup_cause();
        let base =
            self.membership.attempt_mut().accepts_mut().choice.base.as_ref().map(|v| v.ballot);
        let has = BTreeMap::from_iter(view.members.keys().map(|&n| {
            (n, promises.by.get(&n).map_or(Some(Seq(0)), |p| self.shared_with(p, baseline, base)))
        }));
        // A large database is sent ahead of the `Accept`, not within it.
        let large = self.copies.go_ahead(self.database.row_bytes()) && baseline.snapshot.is_none();
        let lacks = |seq| seq < baseline.start && !self.log.reaches(seq);
        // A node whose log extends beyond this node's database takes no copy of that database: it
        // may be the replica of later updates.
        let takes_copy = |n: &NodeId| {
            let last = promises.by.get(n).map_or(Seq(0), |p| p.last.1);
            last <= self.database.seq() || self.database.row_bytes() > ALONG_BYTES_MAX
        };
        let far = view
            .members
            .keys()
            .copied()
            .find(|n| large && has[n].is_none_or(lacks) && takes_copy(n));
        if let Some(node) = far {
            let name = self.name(node).to_owned();
            self.send_copy(now, node);
            let why = format!("node {name} is far behind: it receives the database first");
            return self.give_up(now, self.config.times.vote_budget, &why);
        }
        if view.witness_in {
            let share = view.witness.as_ref().is_some_and(|w| w.kind == WitnessKind::Share);
            let (snapshot, entries) = if share {
                // A share stores views only.
                (Snapshot::default(), Vec::new())
            } else {
                let snapshot =
                    baseline.snapshot.clone().unwrap_or_else(|| self.database.snapshot());
                let newer = baseline.entries.iter().filter(|e| e.seq > snapshot.seq);
                (snapshot.clone(), newer.cloned().collect())
            };
            let id = self.witness_id();
            let view = view.clone();
            self.register_now(now, RegisterCommand::Accept { id, view, snapshot, entries });
        }
        for &node in view.members.keys() {
            let (after, snapshot, entries) = self.log_for(baseline, has[&node]);
            let accept = Accept {
                view: view.clone(),
                after,
                snapshot,
                entries,
                ack_ages: ack.iter().map(|(&n, &t)| (n, Membership::age(now, t))).collect(),
                bounds: bounds.iter().map(|(&n, &t)| (n, span(now, t))).collect(),
                cause,
            };
            self.send(node, PeerMessage::Accept(Box::new(accept)));
        }
    }

    /// How far the promiser's log is known to be the baseline. `None` if its database is in doubt.
    fn shared_with(
        &self,
        promise: &Promise,
        baseline: &Baseline,
        base: Option<Ballot>,
    ) -> Option<Seq> {
        let end = baseline.entries.last().map(|e| (e.ballot, e.seq));
        // A log that ends with the baseline's last entry is identical to it, although the node may
        // have committed less of it.
        if Some(promise.last) == end {
            return Some(promise.last.1);
        }
        let start =
            baseline.snapshot.as_ref().map_or_else(|| self.committed(), |s| (s.ballot, s.seq));
        let (ballot, last) = promise.last;
        let is_own = baseline.snapshot.is_none()
            && (promise.who == self.config.me
                || last <= baseline.start && self.log.ballot_at(last) == Some(ballot));
        let is_sure = base.is_none_or(|base| !self.missed_force(promise, base))
            || is_own
            || has_committed(end.unwrap_or(start), (ballot, promise.commit_seq));
        is_sure.then_some(promise.commit_seq)
    }

    /// The part of the baseline that a member lacks if it has the log up to `has`.
    fn log_for(
        &self,
        baseline: &Baseline,
        has: Option<Seq>,
    ) -> (Seq, Option<Snapshot>, Vec<LogEntry>) {
        let from = |seq| baseline.entries.iter().filter(|e| e.seq > seq).cloned().collect();
        if let Some(has) = has.filter(|&has| has >= baseline.start) {
            return (has, None, from(has));
        }
        if let Some(snapshot) = &baseline.snapshot {
            return (snapshot.seq, Some(snapshot.clone()), baseline.entries.clone());
        }
        // The baseline starts at the local database, but the local log may still have older
        // entries.
        match has.and_then(|has| Some((has, self.log.after(has)?))) {
            Some((has, mut entries)) => {
                entries.retain(|e| e.seq <= baseline.start);
                entries.extend(baseline.entries.iter().cloned());
                (has, None, entries)
            }
            None => {
                let snapshot = self.database.snapshot();
                let seq = snapshot.seq;
                (seq, Some(snapshot), from(seq))
            }
        }
    }

    pub(crate) fn on_accepted(&mut self, now: Instant, from: NodeInc) {
        let attempt = self.membership.attempt_mut();
        if wolfpack_types::same_members(attempt.members(), from) {
            attempt.accepts_mut().by.insert(from.node);
            self.accepts_complete(now);
        }
    }

    pub(super) fn register_accepted(&mut self, now: Instant) {
        self.membership.attempt_mut().accepts_mut().register = true;
        self.accepts_complete(now);
    }

    /// Establishes the view and starts leading it, once all voters have accepted.
    fn accepts_complete(&mut self, now: Instant) {
        let Some(attempt) = self.membership.attempt.take_if(|a| a.is_complete()) else { return };
        let (proposal, accepts) = attempt.into_parts();
        let view = accepts.view;
        let choice = accepts.choice;
        let counted = || view.members.keys().copied().filter(|n| !choice.learners.contains(n));
        let forced = matches!(proposal.purpose, Purpose::Force(_));
        let old = choice.base.as_ref().filter(|_| !forced).map(|v| &v.votes);
        let prev = if self.config.rules.holds(Rule::FormerVotes) {
            view.prev_votes.as_ref()
        } else {
            None
        };
        let tables = [Some(&view.votes), prev, old];
        if tables.into_iter().flatten().any(|t| !t.exceeds_half(counted(), view.witness_in)) {
            let pause = self.config.times.vote_budget;
            return self.membership.back_offs.back_off_until(now + pause);
        }
        let margin = self.config.times.margin;
        self.membership.not_before =
            accepts.bound.iter().map(|(&node, &end)| (node, end + margin)).collect();
        // A short lease may end that much later, because its margin is shorter (H8).
        let slack = margin.saturating_sub(self.config.times.shortened().margin);
        let limits = accepts.bound.into_iter().map(|(node, end)| (node, end + slack));
        self.decisions.established(view.ballot, limits.collect());
        let commit = view.base_seq;
        for &node in view.members.keys() {
            self.send(node, PeerMessage::Established { ballot: view.ballot, commit_seq: commit });
        }
        self.start_leading(now, &view, commit, proposal.creating.map(|c| c.request));
    }
}
