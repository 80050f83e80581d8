//! One node's failure detector: schedules heartbeats and probes, and processes received heartbeats.
//!
//! The safety of the cluster rests on two guarantees made here (P6):
//!
//! - No acknowledgement of an instance outside the mask is sent after
//!   [`HeartbeatNotice::MaskInForce`].
//! - The `last_ack` in that notice is not earlier than the send time of any heartbeat that was ever
//!   acknowledged, less [`Times::short_gain`](wolfpack_types::Times::short_gain) if it asked for a short lease (H8).
//!
//! Both follow from the order of the outputs: `last_ack` already covers every heartbeat that was
//! queued before the notice.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use wolfpack_types::heartbeat::{
    Ack, Heartbeat, HeartbeatCommand, HeartbeatNotice, LeaseTerms, ProxyGrant, Standing,
};
use wolfpack_types::lease::Length;
use wolfpack_types::networks::{NetworkFigures, NetworkRows};
use wolfpack_types::{Instant, NetworkId, NodeId, NodeInc, NodeSet, Rule};

use crate::figures::DelayWatch;
use crate::lease::Lease;
use crate::peer::{Hint, Peer};
use crate::{DetectorConfig, Input, Output};

/// How early heartbeats may be sent when those of peers arrive, in eighths of a period. Connected
/// nodes thereby converge on the same send time, so each wakes a few times per period instead of
/// once per peer.
const EARLY_EIGHTHS: u32 = 3;

/// The failure detector of one node.
#[derive(Clone, Debug)]
pub struct Detector {
    config: DetectorConfig,
    /// Time of the last input. Never decreases.
    now: Instant,
    peers: BTreeMap<NodeId, Peer>,
    mask: BTreeSet<NodeInc>,
    standing: Standing,
    proxy_grants: BTreeMap<NodeId, ProxyGrant>,
    lease: Lease,
    /// The lease that the core has chosen, and the one that heartbeats ask for.
    chosen: Length,
    length: Length,
    /// The number of the core's choice of a long lease, until that is in force.
    awaited: Option<u64>,
    /// Per node: the local receive time of its newest heartbeat that this node has acknowledged.
    last_ack: BTreeMap<NodeId, Instant>,
    /// When the next periodic heartbeats are due. The schedule is absolute: a late tick does not
    /// shift later ones.
    next_tick: Instant,
    /// A heartbeat from a low-latency peer has arrived since [`Input::Awake`] last took effect.
    company: bool,
    /// When to send an extra round of heartbeats, because their content has changed.
    urgent: Option<Instant>,
    /// When a heartbeat was last sent to every peer on every path.
    last_round: Option<Instant>,
    /// The peers from which this node receives heartbeats, per network.
    networks: NetworkRows,
    /// The value of `networks` last reported to the core.
    networks_told: NetworkRows,
    delays: DelayWatch,
    started: Instant,
    /// The next deadline as of the last input. Cached because the driver asks for it with every
    /// datagram.
    next: Instant,
    /// Scratch list of heartbeats to send, kept to reuse its allocation.
    due: Vec<(NodeId, NetworkId, bool)>,
    outputs: VecDeque<Output>,
}

impl Detector {
    /// Creates the detector of a new instance. It acknowledges no peer until a mask is set.
    #[must_use]
    pub fn new(config: DetectorConfig, now: Instant) -> Self {
        let me = config.me.node;
        // A voter that restarted reports at least its own start (P6).
        let never = if config.rules.holds(Rule::RestartedVoter) { now } else { Instant::ZERO };
        let peers = config.paths.iter().filter(|&(&node, _)| node != me);
        let peers: BTreeMap<_, _> =
            peers.map(|(&node, nets)| (node, Peer::new(node, nets, now))).collect();
        Self {
            now,
            mask: BTreeSet::new(),
            standing: Standing::default(),
            proxy_grants: BTreeMap::new(),
            lease: Lease::new(me, &config.times, now),
            chosen: Length::Long,
            length: Length::Long,
            awaited: None,
            last_ack: peers.keys().copied().chain([me]).map(|node| (node, never)).collect(),
            peers,
            next_tick: now,
            company: false,
            urgent: None,
            last_round: None,
            networks: NetworkRows::default(),
            networks_told: NetworkRows::default(),
            delays: DelayWatch::new(&config.times, now),
            started: now,
            // The first heartbeats.
            next: now,
            due: Vec::new(),
            outputs: VecDeque::new(),
            config,
        }
    }

    /// Handles one input. Drain [`Detector::poll_output`] before passing the next.
    ///
    /// A call more than one heartbeat period after [`Detector::next_deadline`] counts as a local
    /// stall, and the lost time does not count as silence of the peers. A driver that is late
    /// should therefore pass the datagrams waiting in its sockets first, and [`Input::Deadline`]
    /// last.
    pub fn handle(&mut self, now: Instant, input: Input) {
        if let Input::Received { network, from, heartbeat } = &input {
            return self.hear(now, *network, *from, heartbeat);
        }
        self.now = self.now.max(now);
        let passed = self.now >= self.next;
        if input == Input::Awake && !passed && !self.due_soon() {
            return;
        }
        self.discount_stall();
        match input {
            Input::Deadline | Input::Received { .. } => {}
            // The schedule restarts from now, so heartbeats are never more than a period apart.
            Input::Awake => {
                if self.due_soon() {
                    self.next_tick = self.now;
                }
                self.company = false;
            }
            Input::Command(command) => self.command(command),
            Input::Introduced { node } if self.peers.contains_key(&node) => self.say_soon(),
            Input::Introduced { .. } => {}
            Input::Meet { node, networks } => self.meet(node, &networks),
            Input::PathHint { network, node } => self.hint(network, node),
            Input::Interface { network, works } => self.networks.set_broken(network, !works),
        }
        self.run_timers();
        self.next = self.soonest();
        self.conclude();
    }

    /// Handles an authenticated heartbeat like [`Input::Received`], but without copying it.
    pub fn hear(&mut self, now: Instant, network: NetworkId, from: NodeId, heartbeat: &Heartbeat) {
        self.now = self.now.max(now);
        let passed = self.now >= self.next;
        self.discount_stall();
        self.receive(network, from, heartbeat);
        if passed {
            self.run_timers();
            self.next = self.soonest();
        } else if self.urgent.is_some_and(|at| self.now >= at) {
            // No timer is due; the heartbeat can only have triggered an extra round.
            self.round();
            self.next = self.soonest();
        } else {
            // A heartbeat only postpones running timers, and any timer that it starts expires after
            // the next tick. Skipping the scan of all peers keeps the cost per heartbeat
            // independent of their number.
            self.next = self.urgent.map_or(self.next, |at| at.min(self.next));
        }
        debug_assert!(self.soonest() > self.now, "a timer is due that was not run");
        debug_assert!(self.soonest() >= self.next, "a timer is due before it is looked at");
        self.conclude();
    }

    /// Adds or resets a peer. An existing `last_ack` is kept: acknowledgements sent to a former
    /// machine with this node number remain binding.
    fn meet(&mut self, node: NodeId, networks: &BTreeSet<NetworkId>) {
        if node == self.config.me.node {
            return;
        }
        let former = self.peers.insert(node, Peer::new(node, networks, self.now));
        if former.is_some_and(|former| former.length != Length::Long) {
            self.notice(HeartbeatNotice::Length { node, length: Length::Long });
        }
        self.last_ack.entry(node).or_insert(self.now);
    }

    /// Runs after every input: reports changes of connectivity and of the lease.
    fn conclude(&mut self) {
        if self.networks != self.networks_told {
            self.networks_told = self.networks;
            self.notice(HeartbeatNotice::Networks(self.networks));
        }
        if self.lease.evaluate() {
            self.notice(HeartbeatNotice::Lease { end: self.lease.end() });
        }
        if !self.length.is_short() {
            self.lease.drop_short(self.now, &self.config.rules);
        }
        if let Some(id) = self.awaited.take_if(|_| !self.lease.counts_short()) {
            self.notice(HeartbeatNotice::LongInForce { id });
        }
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    /// Takes the next queued output.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Whether the next heartbeats may be sent early, together with those of nearby peers.
    fn due_soon(&self) -> bool {
        self.company && self.now + self.config.times.heartbeat / 8 * EARLY_EIGHTHS >= self.next_tick
    }

    /// The latest time at which the detector must be called again.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        Some(self.next)
    }

    fn soonest(&self) -> Instant {
        let times = &self.config.times;
        let mut earliest = self.urgent.map_or(self.next_tick, |at| at.min(self.next_tick));
        for peer in self.peers.values() {
            for at in [peer.next_deadline(times), peer.next_probe, peer.next_hint()] {
                earliest = at.map_or(earliest, |at| at.min(earliest));
            }
        }
        earliest
    }

    /// The end of this node's lease, as last reported.
    #[must_use]
    pub fn lease_end(&self) -> Instant {
        self.lease.end()
    }

    /// Whether the lease may rest on short grants, and so have only the short margin.
    #[must_use]
    pub fn counts_short_grants(&self) -> bool {
        self.lease.counts_short()
    }

    /// Checks the internal invariants. Called after every input in builds with debug assertions.
    ///
    /// # Panics
    /// If an invariant is violated, which is a bug in this crate.
    pub fn check_invariants(&self) {
        self.lease.check_invariants(self.now);
        assert!(self.next_tick > self.now, "the schedule lies in the future");
        assert!(self.last_ack.values().all(|&at| at <= self.now), "acknowledged in the future");
        for peer in self.peers.values() {
            peer.check_invariants(self.now);
        }
    }

    fn notice(&mut self, notice: HeartbeatNotice) {
        if let HeartbeatNotice::Path { network, node, up, .. } = notice {
            self.networks.set(network, node, up);
        }
        self.outputs.push_back(Output::Notice(notice));
    }

    fn notices(&mut self, notices: Vec<HeartbeatNotice>) {
        for notice in notices {
            self.notice(notice);
        }
    }

    /// Discounts a local stall from the peers' silence. A stall never extends this node's lease.
    fn discount_stall(&mut self) {
        let late = self.now.since(self.next);
        if late > self.config.times.heartbeat {
            for peer in self.peers.values_mut() {
                peer.excuse(late);
            }
            self.notice(HeartbeatNotice::Stalled { late });
        }
        if let Some(safe) = self.delays.observe(self.now, late) {
            self.notice(HeartbeatNotice::Delays { safe, delays: self.delays.delays() });
        }
    }

    fn receive(&mut self, network: NetworkId, from: NodeId, heartbeat: &Heartbeat) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        if !peer.paths.contains_key(&network) || !peer.admits(heartbeat.inc) {
            return;
        }
        let row = peer.in_row();
        // A pause that goes unnoticed must fit this node's own margin.
        let times = self.config.times.shortened_if(self.lease.counts_short());
        let heard = peer.hear(self.now, network, heartbeat, &times);
        let row_changed = row != peer.in_row();
        if let Some(echo) = heartbeat.echo
            && let Some(path) = peer.paths.get_mut(&network)
        {
            path.figures.round_trip(self.now, self.started, echo);
            // Never synchronize with a distant peer: it may have sent early in response to this
            // node, and responding in turn would shrink the period to the round-trip time.
            let near = path
                .figures
                .round_trip
                .is_some_and(|trip| trip.smoothed <= self.config.times.heartbeat / 8);
            self.company |= near && !heartbeat.probe;
        }
        let instance = NodeInc::new(from, heartbeat.inc);
        if row_changed || heard.new_instance && self.acknowledges(instance) {
            self.say_soon();
        }
        if heard.paused {
            self.lease.forget(self.now);
        }
        self.notices(heard.notices);
        self.take_grants(from, heartbeat);
        if heartbeat.probe {
            self.answer(network, from);
        }
    }

    /// Records the lease grants that a heartbeat carries for this instance.
    fn take_grants(&mut self, from: NodeId, heartbeat: &Heartbeat) {
        let me = self.config.me;
        // This node cannot have sent a timestamp that its clock has not reached yet.
        let mine = |inc, clock| inc == me.inc && clock <= self.now;
        if let Some(ack) = heartbeat.acks.get(&me.node).filter(|ack| mine(ack.inc, ack.clock)) {
            self.lease.grant(from, ack.clock);
        }
        let accepted = self.lease.terms().accepted;
        let leader = accepted.node() == Some(from);
        if let Some(grant) = heartbeat.grants.get(&me.node)
            && leader
            && grant.ballot == accepted
            && mine(grant.inc, grant.clock)
        {
            self.lease.grant_register(grant.clock);
        }
    }

    /// Answers a probe immediately, but at most once per half probe period: no peer has a reason to
    /// probe faster.
    fn answer(&mut self, network: NetworkId, to: NodeId) {
        let pause = self.probe_period() / 2;
        let path = self.peers.get_mut(&to).and_then(|peer| peer.paths.get_mut(&network));
        let Some(path) = path else { return };
        if path.answered.is_none_or(|at| self.now.since(at) >= pause) {
            path.answered = Some(self.now);
            self.transmit(network, to, false);
        }
    }

    fn command(&mut self, command: HeartbeatCommand) {
        match command {
            HeartbeatCommand::SetMask { id, mask } => self.set_mask(id, mask),
            HeartbeatCommand::SetStanding(standing) => {
                if std::mem::replace(&mut self.standing, standing) != standing {
                    self.say_soon();
                }
            }
            HeartbeatCommand::SetLeaseTerms(terms) => self.set_terms(terms),
            HeartbeatCommand::SetLength { id, length } => {
                self.chosen = length;
                self.awaited = (!length.is_short()).then_some(id);
                self.choose_length();
                self.say_soon();
            }
            HeartbeatCommand::RegisterGrant { sent } => {
                // A renewal cannot have succeeded before it was sent, so clamp its send time.
                self.lease.grant_register(sent.min(self.now));
            }
            HeartbeatCommand::Note { id } => {
                let living = self.peers.values().filter_map(Peer::living);
                let newest = living.map(|(who, instance)| (who, instance.newest)).collect();
                self.notice(HeartbeatNotice::Noted { id, newest });
            }
            HeartbeatCommand::SetProxyGrants(grants) => {
                let ballots = |grants: &BTreeMap<NodeId, ProxyGrant>| -> BTreeMap<_, _> {
                    grants.iter().map(|(&node, grant)| (node, (grant.ballot, grant.inc))).collect()
                };
                // Members wait for the first grant under a ballot, so send it early. Later grants
                // go with the periodic heartbeats.
                let first = ballots(&grants) != ballots(&self.proxy_grants);
                self.proxy_grants = grants;
                if first {
                    self.say_soon();
                }
            }
            HeartbeatCommand::Report { id } => {
                let paths = self.peers.values().flat_map(|peer| peer.figures(self.now));
                let figures =
                    NetworkFigures { paths: paths.collect(), delays: self.delays.delays() };
                self.notice(HeartbeatNotice::Figures { id, figures: Box::new(figures) });
            }
            HeartbeatCommand::DeclareDead(who) => {
                let mut notices = Vec::new();
                if let Some(peer) = self.peers.get_mut(&who.node) {
                    peer.declare_dead(self.now, who.inc, &mut notices);
                }
                if !notices.is_empty() {
                    self.say_soon();
                }
                self.notices(notices);
            }
        }
    }

    fn set_mask(&mut self, id: u64, mask: BTreeSet<NodeInc>) {
        let old = std::mem::replace(&mut self.mask, mask);
        // A live peer that has just entered the mask may be waiting for its lease.
        let newly = self.peers.values().filter_map(Peer::living);
        let newly = newly.map(|(who, _)| who);
        if newly.into_iter().any(|who| self.mask.contains(&who) && !old.contains(&who)) {
            self.say_soon();
        }
        let last_ack = self.last_ack.clone();
        self.notice(HeartbeatNotice::MaskInForce { id, last_ack });
    }

    fn set_terms(&mut self, terms: LeaseTerms) {
        self.lease.tick(self.now);
        self.lease.set_terms(terms);
    }

    /// Follows the core's choice, unless this machine or its networks are too slow for it (H9).
    fn choose_length(&mut self) {
        let times = self.config.times.shortened();
        let length = match self.chosen {
            Length::Short if self.delays.delays().worst > times.delay_allowed() => Length::Delays,
            Length::Short if self.peers.values().any(|p| p.is_beyond(times.heartbeat)) => {
                Length::Distance
            }
            chosen => chosen,
        };
        if std::mem::replace(&mut self.length, length) != length {
            self.notice(HeartbeatNotice::Length { node: self.config.me.node, length });
        }
    }

    fn acknowledges(&self, who: NodeInc) -> bool {
        self.mask.contains(&who) || !self.config.rules.holds(Rule::Mask)
    }

    /// Schedules an extra round of heartbeats. It is due immediately, but a burst of changes causes
    /// at most ten rounds per period.
    fn say_soon(&mut self) {
        let pause = self.config.times.heartbeat / 10;
        let at = self.last_round.map_or(self.now, |last| self.now.max(last + pause));
        self.urgent = Some(self.urgent.map_or(at, |planned| planned.min(at)));
    }

    fn probe_period(&self) -> Duration {
        self.config.times.heartbeat.min(self.config.times.probe) / 2
    }

    /// Starts a burst of probes on a path that may be broken.
    fn hint(&mut self, network: NetworkId, node: NodeId) {
        let hint = Hint { next: self.now, until: self.now + self.config.times.probe };
        let path = self.peers.get_mut(&node).and_then(|peer| peer.paths.get_mut(&network));
        if let Some(path) = path.filter(|path| path.up == Some(true) && path.hint.is_none()) {
            path.hint = Some(hint);
        }
    }

    fn run_timers(&mut self) {
        let mut notices = Vec::new();
        let rows = |peers: &BTreeMap<NodeId, Peer>| peers.values().filter(|p| p.in_row()).count();
        let heard_before = rows(&self.peers);
        for peer in self.peers.values_mut() {
            peer.pass_time(self.now, &self.config.times, &mut notices);
        }
        if rows(&self.peers) != heard_before {
            self.say_soon();
        }
        self.notices(notices);
        if self.now >= self.next_tick {
            self.tick();
        } else if self.urgent.is_some_and(|at| self.now >= at) {
            self.round();
        }
        self.probe_suspects();
    }

    fn tick(&mut self) {
        self.choose_length();
        self.lease.tick(self.now);
        self.round();
        let period = self.config.times.heartbeat.max(Duration::from_nanos(1));
        let missed = self.now.since(self.next_tick).as_nanos() / period.as_nanos();
        let missed = u32::try_from(missed).unwrap_or(u32::MAX);
        self.next_tick += period * missed + period;
    }

    /// Sends a heartbeat to every peer on every path.
    fn round(&mut self) {
        self.urgent = None;
        self.last_round = Some(self.now);
        let next_probe = self.now + self.probe_period();
        let mut due = std::mem::take(&mut self.due);
        for peer in self.peers.values_mut() {
            // A resource may be waiting for the answers to start.
            let probe = peer.next_probe.is_some() || self.awaited.is_some();
            peer.next_probe = peer.next_probe.map(|_| next_probe);
            let paths = peer.paths.iter();
            due.extend(paths.map(|(&net, path)| (peer.node, net, probe || path.hint.is_some())));
        }
        self.transmit_due(due);
    }

    fn transmit_due(&mut self, mut due: Vec<(NodeId, NetworkId, bool)>) {
        for (to, network, probe) in due.drain(..) {
            self.transmit(network, to, probe);
        }
        self.due = due;
    }

    /// Sends the probes that are due. A suspected peer is probed on all paths until it answers or
    /// becomes unreachable; a hint causes probes on its own path only.
    fn probe_suspects(&mut self) {
        let now = self.now;
        let period = self.probe_period();
        let mut due = std::mem::take(&mut self.due);
        for peer in self.peers.values_mut() {
            if peer.next_probe.is_some_and(|at| now >= at) {
                peer.next_probe = Some(now + period);
                due.extend(peer.paths.keys().map(|&network| (peer.node, network, true)));
            }
            for (&network, path) in &mut peer.paths {
                if let Some(hint) = path.hint.as_mut().filter(|hint| now >= hint.next) {
                    hint.next = now + period;
                    due.push((peer.node, network, true));
                }
            }
        }
        self.transmit_due(due);
    }

    fn transmit(&mut self, network: NetworkId, to: NodeId, probe: bool) {
        let heard = self.peers.values().filter(|peer| peer.in_row());
        let row: NodeSet = heard.map(|peer| peer.node).collect();
        let Some(peer) = self.peers.get(&to) else { return };
        let acknowledged = peer.living().filter(|(who, _)| self.acknowledges(*who));
        let ack = acknowledged.map(|(_, instance)| {
            (Ack { inc: instance.inc, clock: instance.newest }, instance.received)
        });
        if let Some((_, received)) = ack
            && let Some(last) = self.last_ack.get_mut(&to)
        {
            // Dated back, the acknowledgement bounds a short grant as if it were a long one (H8).
            let short = peer.length.is_short();
            let at = if short { received.before(self.config.times.short_gain()) } else { received };
            *last = if self.config.rules.holds(Rule::LongestGrant) { at.max(*last) } else { at };
        }
        let was_heard = peer.instance.is_some();
        if self.length.is_short() && self.config.rules.holds(Rule::ShortGrant) {
            self.lease.asked_short(self.now);
        }
        let grant = self.proxy_grants.get(&to).map(|&grant| (to, grant));
        let Some(path) = self.peers.get_mut(&to).and_then(|p| p.paths.get_mut(&network)) else {
            return;
        };
        path.seq += 1;
        let heartbeat = Heartbeat {
            inc: self.config.me.inc,
            seq: path.seq,
            clock: self.now,
            probe,
            standing: self.standing,
            acks: ack.map(|(ack, _)| (to, ack)).into_iter().collect(),
            row,
            networks: self.networks,
            echo: path.figures.echo(self.now),
            grants: grant.into_iter().collect(),
            length: if was_heard { self.length } else { Length::Long },
        };
        self.outputs.push_back(Output::Transmit { network, to, heartbeat });
    }
}
