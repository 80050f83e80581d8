//! A small rig: cores with their failure detectors on an ideal network, an instant store and
//! monitors that always succeed. Faults are made by hand. The simulator is where chance rules.

mod paper;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use wolfpack_admin::api::Reply;
use wolfpack_admin::call::Call;
use wolfpack_control::Administration;
use wolfpack_core::{Core, CoreConfig, ExitReason, Input, Observation, Output};
use wolfpack_heartbeat::{Detector, DetectorConfig, Input as Pulse, Output as Beat};
use wolfpack_types::backup::Backup;
use wolfpack_types::event::{Proof, StampedEvent};
use wolfpack_types::hold::HoldCommand;
use wolfpack_types::membership::{QuorumConfig, QuorumType, WitnessSpec};
use wolfpack_types::monitor::{MonitorCommand, MonitorEvent};
use wolfpack_types::objects::Cluster;
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::register::Exclusion;
use wolfpack_types::store::{CopyStep, Loaded, Persist, Record, Snapshot};
use wolfpack_types::update::LogEntry;
use wolfpack_types::{
    ClusterId, Guid, Incarnation, Instant, NetworkId, NodeId, NodeInc, ResourceId, Rules, Seq,
    StoreId, Times, VersionRange, VoteTable,
};

const STEP: Duration = Duration::from_millis(1);
const NETWORK: NetworkId = NetworkId(0);
/// How often a node may ask to be called again at once.
const SPINS: u32 = 10;

use paper::Paper;

pub(crate) fn n(i: u8) -> NodeId {
    NodeId::new(i).unwrap()
}

/// What a node keeps over its instances.
#[derive(Clone, Default)]
struct Disk {
    record: Record,
    rows: BTreeMap<String, Vec<u8>>,
    at: (wolfpack_types::Ballot, Seq),
    log: Vec<LogEntry>,
    /// The next instance begins with a new store.
    retired: bool,
    copy: BTreeMap<String, Vec<u8>>,
}

impl Disk {
    fn carry_out(&mut self, step: Persist) {
        match step {
            Persist::Record(record) => self.record = record,
            Persist::Accept { record, after, snapshot, entries } => {
                self.record = record;
                match snapshot {
                    Some(s) => {
                        self.rows = s.rows.into_iter().collect();
                        self.at = (s.ballot, s.seq);
                        self.log.clear();
                    }
                    None => self.log.retain(|e| e.seq <= after),
                }
                self.log.extend(entries);
            }
            Persist::Append { entries } => self.log.extend(entries),
            Persist::Apply { seq, ballot, rows } => {
                for (key, row) in rows {
                    match row {
                        Some(row) => self.rows.insert(key, row),
                        None => self.rows.remove(&key),
                    };
                }
                self.at = (ballot, seq);
            }
            Persist::Retire => self.retired = true,
            Persist::Copy(CopyStep::Begin) => self.copy.clear(),
            Persist::Copy(CopyStep::Rows { rows }) => self.copy.extend(rows),
            Persist::Copy(CopyStep::End { ballot, seq }) => {
                self.rows = std::mem::take(&mut self.copy);
                self.at = (ballot, seq);
                self.log.clear();
            }
        }
    }

    fn load(&self) -> Loaded {
        let (ballot, seq) = self.at;
        let rows = self.rows.iter().map(|(k, v)| (k.clone(), v.clone())).collect();
        Loaded {
            record: self.record.clone(),
            database: Snapshot { seq, ballot, rows },
            log: self.log.iter().filter(|e| e.seq > seq).cloned().collect(),
            new_store: self.record.accepted.is_none(),
        }
    }
}

pub(crate) struct Node {
    pub(crate) me: NodeInc,
    pub(crate) core: Core,
    detector: Detector,
    /// Logged by this instance.
    pub(crate) events: Vec<StampedEvent>,
    /// Of other nodes, as they came here.
    pub(crate) others: Vec<StampedEvent>,
    pub(crate) exit: Option<ExitReason>,
    /// Groups by name that run here, with their resources.
    pub(crate) running: BTreeSet<String>,
    /// What was told to go offline and has not, where that takes its time.
    ending: Option<Vec<(u64, ResourceId)>>,
    /// Who joined, as far as it was told.
    met: BTreeSet<NodeId>,
}

pub(crate) struct Rig {
    kind: QuorumType,
    /// Registers by identity.
    pub(crate) papers: BTreeMap<Guid, Paper>,
    /// Which register each node has open.
    open: BTreeMap<NodeId, Option<WitnessSpec>>,
    pub(crate) now: Instant,
    count: u8,
    /// How many nodes each one's configuration names.
    configured: BTreeMap<NodeId, u8>,
    disks: BTreeMap<NodeId, Disk>,
    /// What a node speaks whose release is another one.
    pub(crate) releases: BTreeMap<NodeId, VersionRange>,
    /// How often a monitor was told to announce a resource.
    pub(crate) announcements: usize,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    /// Every event of every instance, in the order in which they happened.
    pub(crate) history: Vec<StampedEvent>,
    wire: VecDeque<(NodeInc, NodeId, Parcel)>,
    cut: BTreeSet<(NodeId, NodeId)>,
    replies: BTreeMap<u64, Reply>,
    last_request: u64,
    inbox: VecDeque<(NodeId, Input)>,
    busy: bool,
    /// Nodes whose disk has stopped, with what it has not done.
    held: BTreeMap<NodeId, Vec<(u64, Persist)>>,
    /// Nodes whose disk takes this long for a write, and when the one under way ends.
    slow: BTreeMap<NodeId, (Duration, Instant)>,
    /// The backup that was asked for last.
    pub(crate) backup: Option<Backup>,
    /// Bytes of the largest message so far.
    pub(crate) largest_message: usize,
}

enum Parcel {
    Message(PeerMessage),
    Heartbeat(Box<wolfpack_types::heartbeat::Heartbeat>),
}

impl Rig {
    pub(crate) fn new(count: u8) -> Self {
        Self::with(count, QuorumType::Majority)
    }

    /// With this quorum type; its witness, if it has one, is register 1.
    pub(crate) fn with(count: u8, kind: QuorumType) -> Self {
        let mut rig = Self {
            kind,
            papers: BTreeMap::new(),
            open: BTreeMap::new(),
            now: Instant(1_000_000_000),
            count,
            configured: BTreeMap::new(),
            disks: BTreeMap::new(),
            releases: BTreeMap::new(),
            announcements: 0,
            nodes: BTreeMap::new(),
            history: Vec::new(),
            wire: VecDeque::new(),
            cut: BTreeSet::new(),
            replies: BTreeMap::new(),
            last_request: 0,
            inbox: VecDeque::new(),
            busy: false,
            held: BTreeMap::new(),
            slow: BTreeMap::new(),
            backup: None,
            largest_message: 0,
        };
        for i in 1..=count {
            rig.start(i);
        }
        rig
    }

    /// Starts a new instance of a node.
    pub(crate) fn start(&mut self, i: u8) {
        let disk = self.disks.entry(n(i)).or_default();
        if disk.retired {
            let incarnation = Incarnation(disk.record.incarnation.0 + 1000);
            let store = StoreId(Guid(disk.record.store.0.0 + 1000));
            *disk = Disk::default();
            disk.record = Record { incarnation, store, ..Record::default() };
        }
        if disk.record.store == StoreId::default() {
            disk.record.store = StoreId(Guid(u128::from(i)));
        }
        disk.record.incarnation = Incarnation(disk.record.incarnation.0 + 1);
        let me = NodeInc::new(n(i), disk.record.incarnation);
        let all = 1..=*self.configured.entry(n(i)).or_insert(self.count);
        let vote = u8::from(self.kind != QuorumType::Disk);
        let witness = u8::from(self.kind.has_witness());
        let config = CoreConfig {
            me,
            cluster: ClusterId(Guid(1)),
            nodes: all.clone().map(|i| (n(i), format!("node{i}"))).collect(),
            networks: vec!["private".into()],
            client_networks: BTreeSet::new(),
            votes: VoteTable { nodes: all.clone().map(|i| (n(i), vote)).collect(), witness },
            quorum: self.kind,
            witness: self.kind.has_witness().then(|| "w1".into()),
            exclusion: Exclusion::None,
            times: Times::STANDARD,
            loaded: disk.load(),
            seed: u64::from(i),
            rules: Rules::ALL,
            events: wolfpack_core::EventStart::default(),
            fencing: BTreeMap::new(),
            versions: self.releases.get(&n(i)).copied().unwrap_or_default(),
        };
        let paths = all.filter(|&j| j != i).map(|j| (n(j), BTreeSet::from([NETWORK]))).collect();
        let detector = Detector::new(
            DetectorConfig { me, times: Times::STANDARD, paths, rules: Rules::ALL },
            self.now,
        );
        self.open.insert(n(i), config.configured_witness());
        let core = Core::new(config, &Administration, self.now);
        let node = Node {
            me,
            core,
            detector,
            events: vec![],
            others: vec![],
            exit: None,
            running: BTreeSet::new(),
            ending: None,
            met: BTreeSet::new(),
        };
        self.nodes.insert(n(i), node);
    }

    /// Starts a machine that no other configuration names; its own names all.
    pub(crate) fn join(&mut self, i: u8) {
        self.count = i;
        self.start(i);
    }

    /// The store is removed; the incarnation goes on.
    pub(crate) fn wipe(&mut self, i: u8) {
        self.disks.entry(n(i)).or_default().retired = true;
    }

    /// Power cut: nothing of the node goes on.
    pub(crate) fn power_cut(&mut self, i: u8) {
        self.nodes.remove(&n(i));
    }

    /// The disk of a node stops, or does all that it has not done.
    pub(crate) fn hold_disk(&mut self, i: u8, held: bool) {
        if held {
            self.held.insert(n(i), Vec::new());
            return;
        }
        for (id, step) in self.held.remove(&n(i)).unwrap_or_default() {
            self.disks.get_mut(&n(i)).unwrap().carry_out(step);
            self.input(n(i), Input::Persisted { id });
        }
    }

    /// Every write of a node's disk takes this long from now on; what comes meanwhile is one write.
    pub(crate) fn slow_disk(&mut self, i: u8, latency: Duration) {
        self.hold_disk(i, true);
        self.slow.insert(n(i), (latency, self.now + latency));
    }

    fn turn_slow_disks(&mut self) {
        let now = self.now;
        let due: Vec<NodeId> =
            self.slow.iter().filter(|(_, (_, end))| *end <= now).map(|(&id, _)| id).collect();
        for id in due {
            let done = std::mem::take(self.held.get_mut(&id).unwrap());
            let (latency, end) = self.slow.get_mut(&id).unwrap();
            *end = now + *latency;
            for (step, work) in done {
                self.disks.get_mut(&id).unwrap().carry_out(work);
                self.input(id, Input::Persisted { id: step });
            }
        }
    }

    /// Power cut after a node's held disk has done its work, and before the node hears of it.
    pub(crate) fn power_cut_after_writes(&mut self, i: u8) {
        for (_, step) in self.held.remove(&n(i)).unwrap_or_default() {
            self.disks.get_mut(&n(i)).unwrap().carry_out(step);
        }
        self.power_cut(i);
    }

    /// Changes rows on the disk of a node that is off; says how many were changed.
    pub(crate) fn tamper(
        &mut self,
        i: u8,
        mut change: impl FnMut(&str, &mut Vec<u8>) -> bool,
    ) -> usize {
        let disk = self.disks.get_mut(&n(i)).unwrap();
        disk.rows.iter_mut().filter_map(|(k, row)| change(k, row).then_some(())).count()
    }

    pub(crate) fn has_reply(&self, id: u64) -> bool {
        self.replies.contains_key(&id)
    }

    /// The newest reply to a request, if there is one.
    pub(crate) fn reply_to(&mut self, id: u64) -> Option<Reply> {
        self.replies.remove(&id)
    }

    pub(crate) fn cut(&mut self, a: u8, b: u8) {
        self.cut.insert((n(a), n(b)));
        self.cut.insert((n(b), n(a)));
    }

    pub(crate) fn heal(&mut self) {
        self.cut.clear();
    }

    pub(crate) fn see(&self, i: u8) -> Observation {
        self.nodes[&n(i)].core.observe(self.now)
    }

    pub(crate) fn run(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            self.now += STEP;
            self.step();
        }
    }

    /// Runs until the condition holds; fails after `limit`.
    pub(crate) fn until(&mut self, limit: Duration, what: &str, done: impl Fn(&Self) -> bool) {
        let end = self.now + limit;
        while !done(self) {
            assert!(self.now < end, "not within {limit:?}: {what}\n{}", self.tell());
            self.now += STEP;
            self.step();
        }
    }

    pub(crate) fn tell(&self) -> String {
        let mut out = String::new();
        for node in self.nodes.values() {
            let last: Vec<_> = node.events.iter().map(|e| e.event.text.as_str()).collect();
            out += &format!("node {}: {:#?}\nexit {:?}\n", node.me, last, node.exit);
        }
        out
    }

    fn step(&mut self) {
        self.turn_slow_disks();
        for _ in 0..self.wire.len() {
            if let Some((from, to, parcel)) = self.wire.pop_front() {
                self.deliver(from, to, parcel);
            }
        }
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in ids {
            self.pulse(id, Pulse::Deadline);
            self.input(id, Input::Deadline);
            self.judge_spin(id);
        }
    }

    /// A deadline that stays in the past would have the service's loop turn without an end.
    fn judge_spin(&mut self, id: NodeId) {
        let now = self.now;
        let late = |node: &Node| {
            node.exit.is_none() && node.core.next_deadline().is_some_and(|due| due <= now)
        };
        for _ in 0..SPINS {
            if !self.nodes.get(&id).is_some_and(late) {
                return;
            }
            self.input(id, Input::Deadline);
        }
        panic!("node {id} wants to be called again and again\n{}", self.tell());
    }

    fn deliver(&mut self, from: NodeInc, to: NodeId, parcel: Parcel) {
        let gone = self.nodes.get(&from.node).is_none_or(|n| n.me != from);
        if self.cut.contains(&(from.node, to)) || gone {
            return;
        }
        match parcel {
            Parcel::Message(message) => self.input(to, Input::Peer { from, message }),
            Parcel::Heartbeat(heartbeat) => {
                let input =
                    Pulse::Received { network: NETWORK, from: from.node, heartbeat: *heartbeat };
                self.pulse(to, input);
            }
        }
    }

    pub(crate) fn request(&mut self, i: u8, call: impl Into<Call>) -> u64 {
        self.last_request += 1;
        let id = self.last_request;
        let entropy = u128::from(id) << 64 | 0x1234_5678;
        self.input(n(i), Input::Request { id, entropy, call: call.into() });
        id
    }

    /// Asks and waits for the answer.
    pub(crate) fn ask(&mut self, i: u8, call: impl Into<Call>) -> Reply {
        let id = self.request(i, call);
        self.until(Duration::from_secs(20), "an answer", |r| r.replies.contains_key(&id));
        self.replies.remove(&id).unwrap()
    }

    pub(crate) fn create(&mut self, i: u8) -> Reply {
        self.last_request += 1;
        let id = self.last_request;
        let cluster = Cluster {
            id: ClusterId(Guid(1)),
            name: "pack".into(),
            quorum: QuorumConfig::of(self.kind, None),
            maintenance: false,
        };
        self.input(n(i), Input::Create { id, cluster, entropy: 1 });
        self.until(Duration::from_secs(20), "creation", |r| r.replies.contains_key(&id));
        self.replies.remove(&id).unwrap()
    }

    /// One input, then all that follows from it on this node, in order.
    pub(crate) fn input(&mut self, id: NodeId, input: Input) {
        self.inbox.push_back((id, input));
        if self.busy {
            return;
        }
        self.busy = true;
        while let Some((id, input)) = self.inbox.pop_front() {
            self.feed(id, input);
        }
        self.busy = false;
    }

    fn feed(&mut self, id: NodeId, input: Input) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if node.exit.is_some() {
            return;
        }
        node.core.handle(self.now, input);
        let me = node.me;
        let mut outputs = Vec::new();
        while let Some(output) = node.core.poll_output() {
            outputs.push(output);
        }
        for output in outputs {
            self.carry_out(me, output);
        }
    }

    fn carry_out(&mut self, me: NodeInc, output: Output) {
        let id = me.node;
        match output {
            Output::Send { to, message } => {
                let bytes = wolfpack_types::codec::encoded_bytes(&message);
                self.largest_message = self.largest_message.max(bytes);
                self.wire.push_back((me, to, Parcel::Message(message)));
            }
            Output::Heartbeat(command) => self.pulse(id, Pulse::Command(command)),
            Output::Persist { id: step_id, step } => {
                if let Some(held) = self.held.get_mut(&id) {
                    return held.push((step_id, step));
                }
                self.disks.get_mut(&id).unwrap().carry_out(step);
                self.input(id, Input::Persisted { id: step_id });
            }
            Output::Register(command) => {
                let spec = self.open[&id].clone().expect("a witness is open");
                let paper = self.papers.entry(spec.id).or_insert_with(|| Paper::new(&spec));
                if let Some(event) = paper.answer(self.now, me, command) {
                    self.input(id, Input::Register(event));
                }
            }
            Output::OpenWitness(spec) => {
                self.open.insert(id, spec);
            }
            Output::Backup { backup, .. } => self.backup = Some(*backup),
            Output::Monitor { command, .. } => self.monitor(id, command),
            Output::Reply { id, reply } => {
                self.replies.insert(id, reply);
            }
            Output::Event(event) => {
                self.history.push(event.as_ref().clone());
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.events.push(*event);
                }
            }
            // There are no sessions here, and nobody moves: who is heard already is left alone.
            Output::Meet(node) if node.id == id => {}
            Output::Meet(node) | Output::Greet(node) => {
                let heard = self.nodes.get_mut(&id).is_some_and(|n| n.met.insert(node.id));
                if heard {
                    let networks = BTreeSet::from([NETWORK]);
                    self.pulse(id, Pulse::Meet { node: node.id, networks });
                }
            }
            // No group of these tests has an address on two nodes without a witness.
            Output::Expel(_)
            | Output::Fence { .. }
            | Output::Challenge(_)
            | Output::OutlivesLease(_) => {}
            Output::LeaveWitness { former, view } => {
                if let Some(paper) = self.papers.get_mut(&former.id).filter(|p| !p.broken) {
                    paper.leave(me, &view);
                }
            }
            // The rig's guard cannot hold, and ends the instance. The simulator has the holds.
            Output::Hold(HoldCommand::Look) => {
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.exit = Some(ExitReason::Fenced("the lease has expired".into()));
                    node.running.clear();
                }
            }
            Output::Objects(_) | Output::Hold(_) => {}
            Output::Replicated(events) => {
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.others.extend(events);
                }
            }
            Output::Exit(reason) => {
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.exit = Some(reason);
                    node.running.clear();
                }
            }
        }
    }

    /// What goes offline on a node takes its time from now on, or (false) has taken it.
    pub(crate) fn linger(&mut self, i: u8, on: bool) {
        let node = self.nodes.get_mut(&n(i)).unwrap();
        let ended = std::mem::replace(&mut node.ending, on.then(Vec::new));
        for (call, resource) in ended.into_iter().flatten() {
            self.monitor(n(i), MonitorCommand::Offline { call, resource });
        }
    }

    fn monitor(&mut self, id: NodeId, command: MonitorCommand) {
        let node = self.nodes.get_mut(&id).unwrap();
        let (call, resource) = match command {
            MonitorCommand::Online { call, resource, .. } => {
                node.running.insert(resource.id.to_string());
                (call, resource.id)
            }
            MonitorCommand::Offline { call, resource } if node.ending.is_some() => {
                return node.ending.iter_mut().for_each(|all| all.push((call, resource)));
            }
            MonitorCommand::Offline { call, resource }
            | MonitorCommand::Terminate { call, resource } => {
                node.running.remove(&resource.to_string());
                (call, resource)
            }
            MonitorCommand::Announce { .. } => return self.announcements += 1,
            MonitorCommand::Hello { .. }
            | MonitorCommand::Change { .. }
            | MonitorCommand::Copy { .. }
            | MonitorCommand::Check { .. }
            | MonitorCommand::Extend { .. }
            | MonitorCommand::Control { .. }
            | MonitorCommand::Regroup { .. }
            | MonitorCommand::Thawed
            | MonitorCommand::LongWait { .. }
            | MonitorCommand::Forget { .. } => return,
        };
        self.input(id, Input::Monitor(MonitorEvent::Done { call, resource, outcome: Ok(()) }));
    }

    fn pulse(&mut self, id: NodeId, input: Pulse) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if node.exit.is_some() {
            return;
        }
        node.detector.handle(self.now, input);
        let me = node.me;
        let mut outputs = Vec::new();
        while let Some(output) = node.detector.poll_output() {
            outputs.push(output);
        }
        for output in outputs {
            match output {
                Beat::Transmit { to, heartbeat, .. } => {
                    self.wire.push_back((me, to, Parcel::Heartbeat(Box::new(heartbeat))));
                }
                Beat::Notice(notice) => self.input(id, Input::Heartbeat(notice)),
            }
        }
    }

    /// The guard of a dead service has ended everything.
    pub(crate) fn prove_dead(&mut self, who: NodeInc) {
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in ids {
            let command = wolfpack_types::heartbeat::HeartbeatCommand::DeclareDead(who);
            self.pulse(id, Pulse::Command(command));
            self.input(id, Input::Dead { who, proof: Proof::AllTerminated });
        }
    }
}
