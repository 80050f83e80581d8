//! The engine: the whole driver except its sockets. It combines sessions, failure detector and
//! streams, and routes data between them.
//!
//! Pure. The event loop feeds it received datagrams and commands, then the deadline, and sends what
//! [`Engine::poll_output`] yields. A datagram is checked in this order, and counted under the first
//! check that it fails: format, cluster, address, receiver, session, replay, body.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use wolfpack_heartbeat::{Detector, DetectorConfig, Input, Output as DetectorOutput};
use wolfpack_types::event::Proof;
use wolfpack_types::heartbeat::{Heartbeat, HeartbeatCommand, HeartbeatNotice};
use wolfpack_types::peer::Class;
use wolfpack_types::{Instant, NetworkId, NodeId, NodeInc};

use crate::drops::Drops;
use crate::key::Key;
use crate::packet::{self, BODY_BYTES_MAX, Datagram, FormError, Header, Kind, VERSION};
use crate::session::{Opened, Sessions};
use crate::stream::Stream;
use crate::{ClusterKey, DriverConfig, DriverEvent, DropReason, NewPeer};

/// One thing for the loop to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Output {
    /// Send it now. Give the buffer back by [`Engine::recycle`].
    Datagram {
        network: NetworkId,
        to: NodeId,
        bytes: Vec<u8>,
    },
    Event(DriverEvent),
    /// The own lease ends then.
    Lease(Instant),
    /// Bytes of messages to this peer wait no longer.
    Released {
        node: NodeId,
        class: Class,
        bytes: usize,
    },
    /// There is no session with this peer any more.
    Ended(NodeId),
    /// A line for the key log.
    KeyLog(String),
}

/// Buffers kept for later datagrams.
const SPARE_MAX: usize = 320;
/// Instances of one peer whose end was told already; more only if it dies more often while we live.
const PROOFS_MAX: usize = 64;

/// The streams to all peers, and when they are to be looked at: with 64 nodes of which nobody says
/// anything but heartbeats, not in every turn of the loop.
#[derive(Debug, Default)]
#[cfg_attr(feature = "fuzz", derive(Clone))]
struct Streams {
    all: BTreeMap<NodeId, Stream>,
    /// Something was done to one of them since they were looked at.
    stirred: bool,
    /// When the first of them is due by the clock, as of then.
    due: Option<Instant>,
}

impl Streams {
    fn get_mut(&mut self, node: &NodeId) -> Option<&mut Stream> {
        self.stirred = true;
        self.all.get_mut(node)
    }

    fn insert(&mut self, node: NodeId, stream: Stream) {
        self.stirred = true;
        self.all.insert(node, stream);
    }

    fn remove(&mut self, node: &NodeId) -> Option<Stream> {
        self.stirred = true;
        self.all.remove(node)
    }

    fn are_due(&self, now: Instant) -> bool {
        self.next_deadline().is_some_and(|at| now >= at)
    }

    fn next_deadline(&self) -> Option<Instant> {
        if self.stirred { Some(Instant::ZERO) } else { self.due }
    }

    /// They were looked at.
    fn settle(&mut self, hold: bool) {
        self.stirred = false;
        // Messages that waited for the core need no clock any more.
        let waiting = !hold && self.all.values().any(Stream::waits);
        let due = self.all.values().filter_map(Stream::next_deadline);
        self.due = due.chain(waiting.then_some(Instant::ZERO)).min();
    }
}

/// The driver of one node, without its sockets.
#[derive(Debug)]
#[cfg_attr(feature = "fuzz", derive(Clone))]
pub(crate) struct Engine {
    me: NodeInc,
    /// By network, the peer at each address.
    addresses: BTreeMap<NetworkId, BTreeMap<IpAddr, NodeId>>,
    paths: BTreeMap<NodeId, BTreeSet<NetworkId>>,
    /// How messages prefer the networks: the lowest first.
    priorities: BTreeMap<NetworkId, u8>,
    /// The longest datagrams of paths that do not take the usual length.
    limits: BTreeMap<(NodeId, NetworkId), usize>,
    sessions: Sessions,
    detector: Detector,
    streams: Streams,
    /// Paths that the failure detector takes for up.
    up: BTreeSet<(NodeId, NetworkId)>,
    /// Instances whose end was told.
    ended: BTreeMap<NodeId, BTreeSet<NodeInc>>,
    drops: Drops,
    hello_period: Duration,
    next_hello: Instant,
    /// The core hangs: no heartbeat leaves.
    mute: bool,
    /// The core does not take events: no message is taken from a peer.
    hold: bool,
    /// A heartbeat came in since the last tick.
    heard: bool,
    outputs: VecDeque<Output>,
    spare: Vec<Vec<u8>>,
    body: Vec<u8>,
}

impl Engine {
    /// A driver in a new instance; `seed` is random and never used before.
    pub(crate) fn new(config: &DriverConfig, seed: Key, now: Instant) -> Self {
        let mut paths: BTreeMap<NodeId, BTreeSet<NetworkId>> = BTreeMap::new();
        let mut addresses: BTreeMap<NetworkId, BTreeMap<IpAddr, NodeId>> = BTreeMap::new();
        for network in &config.networks {
            let peers = network.peers.iter().filter(|&(&node, _)| node != config.me.node);
            let at = addresses.entry(network.id).or_default();
            for (&node, &address) in peers {
                paths.entry(node).or_default().insert(network.id);
                at.insert(address, node);
            }
        }
        let detector = DetectorConfig {
            me: config.me,
            times: config.times,
            paths: paths.clone(),
            rules: config.rules.clone(),
        };
        Self {
            me: config.me,
            priorities: config.networks.iter().map(|n| (n.id, n.priority)).collect(),
            limits: BTreeMap::new(),
            sessions: Sessions::new(config.me, &config.key, &config.security, seed, &paths, now),
            detector: Detector::new(detector, now),
            streams: Streams::default(),
            up: BTreeSet::new(),
            ended: BTreeMap::new(),
            drops: Drops::default(),
            hello_period: config.times.heartbeat,
            next_hello: now,
            mute: false,
            hold: false,
            heard: false,
            outputs: VecDeque::new(),
            spare: Vec::new(),
            body: Vec::with_capacity(BODY_BYTES_MAX),
            addresses,
            paths,
        }
    }

    /// A datagram came in on the socket of a network; why it was of no use, if so.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        network: NetworkId,
        source: IpAddr,
        bytes: &[u8],
    ) -> Result<(), DropReason> {
        let admitted = self.admit(now, network, source, bytes);
        if let Err(reason) = admitted {
            self.drops.count(now, network, reason);
        }
        self.drain_detector();
        admitted
    }

    fn admit(
        &mut self,
        now: Instant,
        network: NetworkId,
        source: IpAddr,
        bytes: &[u8],
    ) -> Result<(), DropReason> {
        let datagram = Datagram::parse(bytes).map_err(|error| match error {
            FormError::Truncated => DropReason::Truncated,
            FormError::Foreign => DropReason::Foreign,
            FormError::Version { theirs } => DropReason::Version { ours: VERSION, theirs },
        })?;
        let Header { kind, from, to, tag, network: sent_on, .. } = datagram.header;
        let at_source = self.addresses.get(&network).and_then(|at| at.get(&source)).copied();
        if tag != self.sessions.tag() {
            return Err(at_source.map_or(DropReason::Foreign, DropReason::WrongKey));
        }
        if kind == Kind::AllTerminated {
            // From the guard, from whatever address it has left.
            return self.hear_all_terminated(now, &datagram);
        }
        if at_source != Some(from) {
            return Err(DropReason::UnknownSender);
        }
        if to != Some(self.me.node) || sent_on != network.0 {
            return Err(DropReason::Misdirected);
        }
        if kind == Kind::Hello {
            return self.greet(now, network, &datagram);
        }
        let mut space = std::mem::take(&mut self.body);
        let opened = self.sessions.open(now, network, &datagram, &mut space);
        let heard = opened.and_then(|Opened { instance, begins, body }| {
            if begins {
                self.begin(now, instance);
            }
            self.listen(now, network, instance, kind, body)
        });
        self.body = space;
        heard
    }

    /// What an instance of a peer says in a session.
    fn listen(
        &mut self,
        now: Instant,
        network: NetworkId,
        instance: NodeInc,
        kind: Kind,
        body: &[u8],
    ) -> Result<(), DropReason> {
        let from = instance.node;
        let malformed = DropReason::Malformed(from);
        match kind {
            Kind::Heartbeat => self.hear(now, network, instance, body)?,
            Kind::Stream => {
                let Some(stream) = self.streams.get_mut(&from) else { return Ok(()) };
                stream.on_datagram(now, network, body, self.hold).map_err(|_| malformed)?;
                self.deliver(instance);
            }
            Kind::Hello | Kind::AllTerminated => {}
        }
        Ok(())
    }

    /// Gives the core what a stream has for it.
    fn deliver(&mut self, from: NodeInc) {
        let Some(stream) = self.streams.get_mut(&from.node) else { return };
        while let Some(bytes) = stream.poll_message() {
            self.outputs.push_back(Output::Event(DriverEvent::Message { from, bytes }));
        }
        for class in Class::ALL {
            let bytes = stream.take_released(class);
            if bytes > 0 {
                self.outputs.push_back(Output::Released { node: from.node, class, bytes });
            }
        }
    }

    fn hear(
        &mut self,
        now: Instant,
        network: NetworkId,
        instance: NodeInc,
        body: &[u8],
    ) -> Result<(), DropReason> {
        let malformed = DropReason::Malformed(instance.node);
        let heartbeat = Heartbeat::decode(body).map_err(|_| malformed)?;
        if heartbeat.inc != instance.inc {
            return Err(malformed);
        }
        self.heard = true;
        self.detector.handle(now, Input::Received { network, from: instance.node, heartbeat });
        Ok(())
    }

    fn hear_all_terminated(
        &mut self,
        now: Instant,
        datagram: &Datagram<'_>,
    ) -> Result<(), DropReason> {
        let forged = DropReason::Forged(datagram.header.from);
        let who = match datagram.header.to {
            Some(to) if to != self.me.node => return Err(DropReason::Misdirected),
            Some(_) => self.sessions.open_all_terminated(datagram),
            // A guard of 0.4.0 sends this form too, which proves only that somebody has the cluster key.
            None => return Ok(()),
        };
        let who = who.ok_or(forged)?;
        if !self.paths.contains_key(&who.node) {
            // Also the end of an earlier instance of this node, coming back to it.
            return Err(DropReason::UnknownSender);
        }
        let told = self.ended.entry(who.node).or_default();
        if told.insert(who) {
            while told.len() > PROOFS_MAX {
                told.pop_first();
            }
            self.detector.handle(now, Input::Command(HeartbeatCommand::DeclareDead(who)));
            let event = DriverEvent::Dead { who, proof: Proof::AllTerminated };
            self.outputs.push_back(Output::Event(event));
        }
        Ok(())
    }

    fn greet(
        &mut self,
        now: Instant,
        network: NetworkId,
        datagram: &Datagram<'_>,
    ) -> Result<(), DropReason> {
        let from = datagram.header.from;
        let greeted = self.sessions.greet(now, network, datagram)?;
        if let Some(instance) = greeted.established {
            self.begin(now, instance);
        }
        if let Some(answer) = greeted.answer {
            let mut bytes = self.buffer();
            if self.sessions.seal_answer(&mut bytes, network, from, answer) {
                self.outputs.push_back(Output::Datagram { network, to: from, bytes });
            }
        }
        Ok(())
    }

    /// A session with an instance begins: what waited for an earlier one is dropped.
    fn begin(&mut self, now: Instant, instance: NodeInc) {
        let node = instance.node;
        self.end_stream(node);
        let networks = self.paths.get(&node).into_iter().flatten();
        let first = |network| self.priorities.get(network).copied().unwrap_or(u8::MAX);
        let mut stream = Stream::new(networks.clone().map(|n| (*n, first(n))).collect());
        for &network in networks {
            if self.up.contains(&(node, network)) {
                stream.set_path(network, true);
            }
            if let Some(&limit) = self.limits.get(&(node, network)) {
                stream.set_limit(network, limit);
            }
        }
        self.streams.insert(node, stream);
        self.outputs.push_back(Output::Event(DriverEvent::Session(instance)));
        self.detector.handle(now, Input::Introduced { node });
    }

    /// What waits for a peer waits for nothing any more.
    fn end_stream(&mut self, node: NodeId) {
        let Some(mut stream) = self.streams.remove(&node) else { return };
        for class in Class::ALL {
            let bytes = stream.take_released(class) + stream.queued(class);
            self.outputs.push_back(Output::Released { node, class, bytes });
        }
    }

    /// Other generations of the cluster key; sessions are replaced one by one.
    pub(crate) fn set_keys(&mut self, key: &ClusterKey) {
        self.sessions.set_keys(key);
    }

    /// Random bytes of this moment: what is drawn in this turn is made of them too.
    pub(crate) fn stir(&mut self, fresh: Key) {
        self.sessions.stir(fresh);
    }

    /// A peer is new, or another machine: sessions, streams and the detector begin with it anew.
    pub(crate) fn meet(&mut self, now: Instant, peer: &NewPeer) {
        let node = peer.node;
        self.end_stream(node);
        self.outputs.push_back(Output::Ended(node));
        let networks = peer.addresses.keys().filter(|network| self.addresses.contains_key(network));
        let networks: BTreeSet<NetworkId> = networks.copied().collect();
        self.relocate(peer);
        self.up.retain(|(known, _)| *known != node);
        self.ended.remove(&node);
        self.paths.insert(node, networks.clone());
        self.sessions.meet(now, node, &networks, peer.key);
        self.detector.handle(now, Input::Meet { node, networks });
        self.drain_detector();
    }

    /// Accepts a peer's datagrams only from these addresses.
    pub(crate) fn relocate(&mut self, peer: &NewPeer) {
        for (network, at) in &mut self.addresses {
            at.retain(|_, known| *known != peer.node);
            if let Some(&address) = peer.addresses.get(network) {
                at.insert(address, peer.node);
            }
        }
    }

    /// Whether a peer is refused whatever it says: then its session ends, too.
    pub(crate) fn expel(&mut self, node: NodeId, expelled: bool) {
        self.sessions.expel(node, expelled);
        if expelled {
            self.end_stream(node);
            self.outputs.push_back(Output::Ended(node));
        }
    }

    /// This instance of a peer is refused for good, and its session ends.
    pub(crate) fn expel_instance(&mut self, who: NodeInc) {
        if self.sessions.expel_instance(who) {
            self.end_stream(who.node);
            self.outputs.push_back(Output::Ended(who.node));
        }
    }

    /// The longest datagram (the payload of UDP) that passes on the way to a peer, or to all. Taken
    /// between 548 bytes and the usual length.
    pub(crate) fn set_mtu(&mut self, network: NetworkId, node: Option<NodeId>, bytes: usize) {
        let nodes = self.paths.iter().filter(|(_, networks)| networks.contains(&network));
        for (&peer, _) in nodes.filter(|&(&peer, _)| node.is_none_or(|node| node == peer)) {
            self.limits.insert((peer, network), bytes);
            if let Some(stream) = self.streams.get_mut(&peer) {
                stream.set_limit(network, bytes);
            }
        }
    }

    /// A command for the failure detector.
    pub(crate) fn command(&mut self, now: Instant, command: HeartbeatCommand) {
        self.detector.handle(now, Input::Command(command));
        self.drain_detector();
    }

    /// Queues a message for an instance of a peer; dropped if that instance is over.
    pub(crate) fn send(&mut self, to: NodeInc, class: Class, bytes: Vec<u8>) {
        let current = self.sessions.instance(to.node) == Some(to);
        match self.streams.get_mut(&to.node).filter(|_| current) {
            Some(stream) => stream.send(class, bytes),
            None => {
                let bytes = crate::stream::cost(bytes.len());
                self.outputs.push_back(Output::Released { node: to.node, class, bytes });
            }
        }
    }

    /// The kernel would not send on a path.
    pub(crate) fn send_failed(&mut self, now: Instant, network: NetworkId, node: NodeId) {
        self.detector.handle(now, Input::PathHint { network, node });
        self.drain_detector();
    }

    /// Whether the own interface of a network can work, as the kernel says: for the states of
    /// networks, which the leader judges by what all nodes say.
    pub(crate) fn set_interface(&mut self, now: Instant, network: NetworkId, works: bool) {
        self.detector.handle(now, Input::Interface { network, works });
        self.drain_detector();
    }

    /// Whether the core hangs: then no heartbeat leaves.
    pub(crate) fn set_mute(&mut self, mute: bool) {
        self.mute = mute;
    }

    /// Whether the core is behind with its events: then peers must keep their messages.
    pub(crate) fn set_hold(&mut self, hold: bool) {
        self.streams.stirred |= self.hold && !hold;
        self.hold = hold;
    }

    /// Lets time pass. To be called when all that came in has been given, at
    /// [`Engine::next_deadline`] at the latest.
    pub(crate) fn tick(&mut self, now: Instant) {
        if self.detector.next_deadline().is_some_and(|at| now >= at) {
            self.detector.handle(now, Input::Deadline);
            self.drain_detector();
        } else if self.heard {
            self.detector.handle(now, Input::Awake);
            self.drain_detector();
        }
        self.heard = false;
        if now >= self.next_hello {
            self.next_hello = now + self.hello_period;
            self.say_hello(now);
        }
        while let Some(line) = self.sessions.poll_key_log() {
            self.outputs.push_back(Output::KeyLog(line));
        }
        if self.streams.are_due(now) {
            self.drain_streams(now);
            self.streams.settle(self.hold);
        }
        while let Some((network, reason, count)) = self.drops.poll(now) {
            let event = DriverEvent::Dropped { network, reason, count };
            self.outputs.push_back(Output::Event(event));
        }
    }

    /// When to call [`Engine::tick`] at the latest.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let greets = self.sessions.greets_from().map(|from| from.max(self.next_hello));
        let streams = self.streams.next_deadline().into_iter();
        streams
            .chain(self.detector.next_deadline())
            .chain(self.drops.next_deadline())
            .chain(greets)
            .min()
    }

    /// The next thing to do.
    pub(crate) fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Takes back the buffer of a datagram.
    pub(crate) fn recycle(&mut self, bytes: Vec<u8>) {
        if self.spare.len() < SPARE_MAX {
            self.spare.push(bytes);
        }
    }

    fn buffer(&mut self) -> Vec<u8> {
        self.spare.pop().unwrap_or_default()
    }

    /// To everyone who may not know this instance yet.
    fn say_hello(&mut self, now: Instant) {
        for (&to, networks) in &self.paths {
            if !self.sessions.greets(now, to) {
                continue;
            }
            for &network in networks {
                let mut bytes = self.spare.pop().unwrap_or_default();
                if self.sessions.seal_hello(&mut bytes, network, to) {
                    self.outputs.push_back(Output::Datagram { network, to, bytes });
                }
            }
        }
    }

    fn drain_detector(&mut self) {
        while let Some(output) = self.detector.poll_output() {
            match output {
                DetectorOutput::Transmit { network, to, heartbeat } => {
                    if !self.mute {
                        let mut body = std::mem::take(&mut self.body);
                        body.clear();
                        heartbeat.encode_into(&mut body);
                        self.transmit(Kind::Heartbeat, network, to, &body);
                        self.body = body;
                    }
                }
                DetectorOutput::Notice(notice) => self.notice(notice),
            }
        }
    }

    fn notice(&mut self, notice: HeartbeatNotice) {
        match notice {
            HeartbeatNotice::Lease { end } => self.outputs.push_back(Output::Lease(end)),
            HeartbeatNotice::Paused { .. } => self.sessions.resumed(),
            HeartbeatNotice::Path { network, node, up, .. } => {
                if up {
                    self.up.insert((node, network));
                } else {
                    self.up.remove(&(node, network));
                }
                if let Some(stream) = self.streams.get_mut(&node) {
                    stream.set_path(network, up);
                }
            }
            _ => {}
        }
        self.outputs.push_back(Output::Event(DriverEvent::Heartbeat(notice)));
    }

    fn drain_streams(&mut self, now: Instant) {
        let waiting = |stream: &Stream| stream.waits();
        if !self.hold && self.streams.all.values().any(waiting) {
            self.resume(now);
        }
        for (&to, stream) in &mut self.streams.all {
            stream.tick(now);
            while stream.has_datagram(now) {
                let mut bytes = self.spare.pop().unwrap_or_default();
                packet::begin(&mut bytes);
                let network = stream.poll_transmit(now, &mut bytes);
                match network {
                    Some(network) if self.sessions.seal(&mut bytes, Kind::Stream, network, to) => {
                        self.outputs.push_back(Output::Datagram { network, to, bytes });
                    }
                    // No network, or the session has just ended.
                    _ => break,
                }
            }
        }
    }

    /// The core takes messages again: what waited goes on.
    fn resume(&mut self, now: Instant) {
        let nodes: Vec<NodeId> = self.streams.all.keys().copied().collect();
        for node in nodes {
            let resumed = self.streams.get_mut(&node).map(|stream| stream.resume(now));
            if resumed == Some(Err(crate::stream::Malformed)) {
                tracing::warn!(node = node.get(), "sent messages that make no sense");
            }
            if let Some(instance) = self.sessions.instance(node) {
                self.deliver(instance);
            }
        }
    }

    fn transmit(&mut self, kind: Kind, network: NetworkId, to: NodeId, body: &[u8]) {
        let mut bytes = self.buffer();
        packet::begin(&mut bytes);
        bytes.extend_from_slice(body);
        if self.sessions.seal(&mut bytes, kind, network, to) {
            self.outputs.push_back(Output::Datagram { network, to, bytes });
        } else {
            self.recycle(bytes);
        }
    }
}

#[cfg(test)]
mod soak;
#[cfg(test)]
mod tests;
