//! Executes the core's outputs. No decisions are made here.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Weak;
use std::time::{Duration, Instant as StdInstant};

use wolfpack_admin::api::{ErrorKind, ErrorReply, Reply, Request};
use wolfpack_admin::call::{Call, Entry};
use wolfpack_admin::verbs::Server;
use wolfpack_core::{Core, ExitReason, Input, Output};
use wolfpack_netdrv::{Driver, SendError};
use wolfpack_store::StoreThread;
use wolfpack_types::config::Config;
use wolfpack_types::monitor::{DEFAULT_MONITOR, MonitorCommand};
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::store::Persist;
use wolfpack_types::{ClusterId, NodeId, NodeInc, codec};

use crate::api::ApiCall;
use crate::connections::Connections;
use crate::contacts::Contacts;
use crate::driver_status::driver_status;
use crate::fence::Looker;
use crate::guard::Guard;
use crate::jobs::{Done, Preparing};
use crate::journal::Journal;
use crate::key_change::{Keys, News};
use crate::monitor::Monitor;
use crate::node_addresses;
use crate::post::Post;
use crate::proving::Proofs;
use crate::records::Records;
use crate::stall::Stalls;
use crate::witness::OpenWitness;
use crate::witness_trials::WitnessTrials;

/// A request that the core has not answered for this long has been given up by its connection.
const FORGET: Duration = Duration::from_secs(180);

/// Commands that may wait for the start of a monitor. What is lost the core asks for again.
const MONITOR_COMMANDS_MAX: usize = 16_384;

/// Who waits for an answer.
#[derive(Debug)]
struct PendingReply {
    since: StdInstant,
    /// For the event log, if it fails; none of what changes nothing.
    entry: Option<Entry>,
    reply: Post<Reply>,
    /// It takes many answers, as long as its connection holds the other end of this.
    watch: Option<Weak<()>>,
}

/// What the core's outputs act upon.
#[derive(Debug)]
pub(crate) struct Effects {
    pub(crate) config: Config,
    pub(crate) me: NodeInc,
    pub(crate) cluster: ClusterId,
    pub(crate) driver: Driver,
    pub(crate) store: StoreThread,
    pub(crate) witness: OpenWitness,
    pub(crate) guard: Guard,
    /// Those that run, by number: absent between a death and a restart.
    pub(crate) monitors: BTreeMap<u32, Monitor>,
    /// Monitors to be started, with the commands that wait for them.
    pub(crate) wanted_monitors: BTreeMap<u32, Vec<MonitorCommand>>,
    pub(crate) journal: Journal,
    /// Hears how errands ended.
    pub(crate) jobs: Post<Done>,
    /// For errands that ask the core.
    pub(crate) calls: Post<ApiCall>,
    /// Nodes that joined later.
    pub(crate) contacts: Contacts,
    pub(crate) connections: Connections,
    pub(crate) stalls: Stalls,
    _agents: Looker,
    /// What follows from carrying out, for the core.
    pub(crate) backlog: VecDeque<Input>,
    last_request: u64,
    pending: BTreeMap<u64, PendingReply>,
    /// Other nodes that wait for output, with their own number of the request.
    pub(crate) output_askers: BTreeMap<u64, (NodeInc, u64)>,
    /// A request that waits for its witness.
    pub(crate) preparing: Option<Preparing>,
    /// Places at which threads prepare a witness, or hang, by its register.
    pub(crate) witness_threads: BTreeMap<ClusterId, String>,
    /// Backups that the core was asked for, and where they go.
    pub(crate) backups: BTreeMap<u64, PathBuf>,
    /// This node's store has accepted a view.
    pub(crate) in_cluster: bool,
    /// What a disk must keep for each node to be made the witness now.
    pub(crate) witness_bytes: u64,
    /// The cluster's name, where there is one.
    pub(crate) cluster_name: String,
    /// Peers that say that they have.
    pub(crate) peers_in_cluster: BTreeSet<NodeId>,
    undecodable: u64,
    /// What the monitors were told last.
    regrouping: bool,
    pub(crate) proofs: Proofs,
    pub(crate) witness_trials: WitnessTrials,
    pub(crate) keys: Keys,
    /// The other members of the view, as of the last request.
    pub(crate) other_members: BTreeSet<NodeId>,
}

/// The parts that were started before.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) config: Config,
    pub(crate) me: NodeInc,
    pub(crate) cluster: ClusterId,
    pub(crate) driver: Driver,
    pub(crate) store: StoreThread,
    pub(crate) witness: OpenWitness,
    pub(crate) guard: Guard,
    pub(crate) monitor: Monitor,
    pub(crate) journal: Journal,
    pub(crate) jobs: Post<Done>,
    pub(crate) calls: Post<ApiCall>,
    pub(crate) contacts: Contacts,
    pub(crate) connections: Connections,
    pub(crate) stalls: Stalls,
    pub(crate) agents: Looker,
    pub(crate) in_cluster: bool,
}

pub(crate) fn refusal(kind: ErrorKind, what: impl Into<String>, advice: &str) -> ErrorReply {
    ErrorReply::new(kind, what, advice)
}

pub(crate) fn entropy() -> u128 {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the kernel has had entropy since boot");
    u128::from_le_bytes(bytes)
}

fn records(core: &Core) -> Records<'_> {
    let wall_s = std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
    Records::new(core.database(), core.members_that_stay(), wall_s)
}

impl Effects {
    pub(crate) fn new(parts: Parts) -> Self {
        Self {
            config: parts.config,
            me: parts.me,
            cluster: parts.cluster,
            driver: parts.driver,
            store: parts.store,
            witness: parts.witness,
            guard: parts.guard,
            monitors: BTreeMap::from([(DEFAULT_MONITOR, parts.monitor)]),
            wanted_monitors: BTreeMap::new(),
            journal: parts.journal,
            jobs: parts.jobs,
            calls: parts.calls,
            contacts: parts.contacts,
            connections: parts.connections,
            stalls: parts.stalls,
            _agents: parts.agents,
            backlog: VecDeque::new(),
            last_request: 0,
            pending: BTreeMap::new(),
            output_askers: BTreeMap::new(),
            preparing: None,
            witness_threads: BTreeMap::new(),
            backups: BTreeMap::new(),
            in_cluster: parts.in_cluster,
            witness_bytes: 0,
            cluster_name: String::new(),
            peers_in_cluster: BTreeSet::new(),
            undecodable: 0,
            regrouping: false,
            proofs: Proofs::default(),
            keys: Keys::default(),
            other_members: BTreeSet::new(),
            witness_trials: WitnessTrials::default(),
        }
    }

    /// Carries out one output; says so if it ends this instance.
    pub(crate) fn carry_out(&mut self, core: &Core, output: Output) -> Option<ExitReason> {
        match output {
            Output::Send { to, message } => self.send(to, &message),
            Output::Heartbeat(command) => self.driver.command(command),
            Output::Persist { id, step } => self.persist(id, step),
            Output::Register(command) => self.witness.command(command),
            Output::OpenWitness(witness) => self.witness.open(witness),
            Output::Monitor { monitor, command } => self.command_monitor(monitor, command),
            Output::Reply { id, mut reply } => {
                self.witness.complete(&mut reply);
                if let Reply::Cluster(status) = &mut reply {
                    records(core).complete(status);
                    status.stalled = self.stalls.names(core);
                    crate::interfaces::name_missing_address(&self.config, status);
                }
                self.reply(id, reply);
            }
            Output::Event(event) => {
                self.follow_move(core, &event.event.kind);
                self.journal.record(*event);
            }
            Output::Replicated(events) => self.journal.record_others(events),
            Output::Objects(changes) => self.journal.record_objects(&changes),
            Output::Expel(who) => {
                let name = self.config.name_of(who.node);
                tracing::warn!(
                    "node {name} was evicted but is still running: its connection is dropped"
                );
                self.driver.expel_instance(who);
            }
            Output::Meet(node) => self.meet(node),
            Output::Greet(node) => self.greet(&node),
            Output::Fence { who, until } => self.fence(who, until),
            Output::Challenge(addresses) => self.challenge(&addresses),
            Output::OutlivesLease(outlives) => self.guard.set_outlives_lease(outlives),
            Output::LeaveWitness { former, view } => self.witness.leave(&former, view),
            Output::Hold(command) => {
                if let Err(e) = self.guard.hold(command) {
                    return Some(ExitReason::Fenced(format!(
                        "the guard does not accept commands: {e}"
                    )));
                }
            }
            Output::Exit(reason) => return Some(reason),
            Output::Backup { id, backup } => self.write_backup(id, backup),
        }
        None
    }

    pub(crate) fn send(&self, to: NodeId, message: &PeerMessage) {
        match self.driver.send(to, message.class(), codec::encode(message)) {
            // The protocol repeats what matters when the peer is there again.
            Ok(()) | Err(SendError::NoSession(_)) => {}
            Err(e) => {
                tracing::warn!("cannot send a message to node {}: {e}", self.config.name_of(to))
            }
        }
    }

    fn persist(&mut self, id: u64, step: Persist) {
        if let Persist::Record(record) | Persist::Accept { record, .. } = &step {
            self.in_cluster |= record.accepted.is_some();
        }
        if let Err(e) = self.store.persist(id, step) {
            self.backlog.push_back(Input::StoreFailed { error: e.in_full() });
        }
    }

    fn command_monitor(&mut self, number: u32, mut command: MonitorCommand) {
        if let MonitorCommand::Online { resource, .. } = &mut command {
            self.before_start(resource);
        }
        self.connections.lists.on_command(&command);
        if let Some(monitor) = self.monitors.get(&number) {
            monitor.send(command);
        } else if number != DEFAULT_MONITOR {
            // One that never ran is started for its first command. Of one that has died nothing is
            // lost: the core knows of the death, and asks anew when it runs again.
            let waiting = self.wanted_monitors.entry(number).or_default();
            if waiting.len() < MONITOR_COMMANDS_MAX {
                waiting.push(command);
            }
        }
    }

    /// Tells the monitors when a regroup begins and ends: some disks hold their requests meanwhile.
    pub(crate) fn note_regroup(&mut self, begun: bool) {
        if std::mem::replace(&mut self.regrouping, begun) != begun {
            self.monitors.values().for_each(|m| m.send(MonitorCommand::Regroup { begun }));
        }
    }

    pub(crate) fn reply(&mut self, id: u64, reply: Reply) {
        if let Some(asker) = self.output_askers.remove(&id) {
            return self.send_output(asker, reply);
        }
        if matches!(reply, Reply::Error(_)) {
            // A backup that the core refused is not written.
            self.backups.remove(&id);
        }
        let pending = self.pending.get(&id);
        let watches = pending.is_some_and(|pending| pending.watch.is_some());
        let failure = pending.and_then(|pending| pending.entry.as_ref()?.failed(&reply));
        self.backlog.extend(failure.map(Input::Report));
        if watches && !matches!(reply, Reply::Error(_)) {
            if self.pending.get(&id).is_some_and(|pending| pending.reply.try_send(reply).is_err()) {
                // Gone, or so slow that changes would be missing: its connection says which.
                self.pending.remove(&id);
                self.backlog.push_back(Input::Unwatch { id });
            }
        } else if let Some(pending) = self.pending.remove(&id) {
            // The client may have hung up.
            let _ = pending.reply.try_send(reply);
        }
    }

    /// Ends the watches whose clients have hung up, once a second.
    pub(crate) fn forget_the_gone(&mut self) {
        let gone = |p: &PendingReply| p.watch.as_ref().is_some_and(|w| w.strong_count() == 0);
        let gone = self.pending.iter().filter(|(_, pending)| gone(pending));
        let ids: Vec<u64> = gone.map(|(&id, _)| id).collect();
        for id in ids {
            self.pending.remove(&id);
            self.backlog.push_back(Input::Unwatch { id });
        }
    }

    /// A message of a peer's core as an input; one that makes no sense is counted and dropped.
    pub(crate) fn decode(&mut self, from: NodeInc, bytes: &[u8]) -> Option<Input> {
        match codec::decode("message", bytes) {
            Ok(PeerMessage::Proof(message)) => {
                self.on_proof(from, *message);
                None
            }
            Ok(PeerMessage::Key(message)) => {
                self.keys.tell(News::Heard { from: from.node, message: *message });
                None
            }
            Ok(PeerMessage::Connections(list)) => {
                self.connections.lists.heard(wolfpack_host::boottime(), from.node, *list);
                None
            }
            Ok(PeerMessage::Clients(news)) => {
                self.on_client_news(from.node, *news);
                None
            }
            Ok(PeerMessage::Stalled) => {
                self.stalls.hear(from.node);
                None
            }
            Ok(PeerMessage::Output(message)) => self.on_output(from, message),
            Ok(message) => Some(Input::Peer { from, message }),
            Err(e) => {
                self.undecodable += 1;
                // Authenticated, so no stranger can flood the log; still only powers of two.
                if self.undecodable.is_power_of_two() {
                    tracing::error!(
                        "node {} sent a message that this release does not understand ({e}; {} so \
                         far): install the same release on all nodes",
                        self.config.name_of(from.node),
                        self.undecodable
                    );
                }
                None
            }
        }
    }

    /// A peer says whether it belongs to a cluster.
    pub(crate) fn note_peer(&mut self, node: NodeId, in_cluster: bool) {
        if in_cluster {
            self.peers_in_cluster.insert(node);
        } else {
            self.peers_in_cluster.remove(&node);
        }
    }

    pub(crate) const fn next_request(&mut self) -> u64 {
        self.last_request += 1;
        self.last_request
    }

    /// Takes a request of the local API.
    pub(crate) fn request(
        &mut self,
        core: &Core,
        ApiCall { call, reply, watch }: ApiCall,
    ) -> Option<Input> {
        let id = self.next_request();
        let now = StdInstant::now();
        self.pending.retain(|_, pending| pending.watch.is_some() || now - pending.since < FORGET);
        let entry = call.is_logged().then(|| call.entry());
        self.pending.insert(id, PendingReply { since: now, entry, reply, watch });
        if let Some(refusal) = node_addresses::refusal(&self.config, &call.request) {
            self.reply(id, refusal);
            return None;
        }
        self.route(core, id, call).unwrap_or_else(|e| {
            self.reply(id, Reply::Error(e));
            None
        })
    }

    fn route(&mut self, core: &Core, id: u64, mut call: Call) -> Result<Option<Input>, ErrorReply> {
        if call.request.verb().server == Server::Service {
            return self.serve(id, call);
        }
        if let Request::ResourceOutput { resource, node } = &call.request {
            return self.ask_for_output(core, id, resource, node.as_deref());
        }
        let entropy = entropy();
        if let Some(change) = records(core).change(&call, entropy) {
            // The event log gets the request itself, and not its transaction.
            self.backlog.extend(call.event().map(Input::Report));
            call.request = Request::TreeApply { transaction: change? };
        }
        Ok(Some(Input::Request { id, entropy, call }))
    }

    /// What needs more than the core: carried out here, or prepared for it.
    fn serve(&mut self, id: u64, call: Call) -> Result<Option<Input>, ErrorReply> {
        let trial = call.is_trial();
        let event = call.event();
        match call.request {
            // These two reach the core, which tells of them.
            Request::ClusterCreate { name, overwrite } => {
                return self.create(id, name, overwrite, trial);
            }
            Request::QuorumSet { .. } => return self.set_quorum(id, call),
            _ => self.backlog.extend(event.map(Input::Report)),
        }
        match call.request {
            request @ Request::DiskAdd { .. } => self.prove_disk(id, request),
            Request::MirrorCreate(_)
            | Request::MirrorGrow { .. }
            | Request::MirrorReplace { .. }
            | Request::MirrorVerify { .. }
            | Request::MirrorChoose { .. }
            | Request::MirrorSet { .. }
            | Request::MirrorRemove { .. } => self.change_mirror(id, call),
            Request::DiskScan => self.scan_disks(id),
            Request::Backup { file } => self.backup(id, &file),
            Request::Restore { file, dead, foreign, access_from } => {
                let known = self.config.known_nodes();
                self.restore(id, (&file, access_from.as_deref()), &dead, move |mut backup, dead| {
                    wolfpack_database::backup::evict_newer(&mut backup.snapshot, known);
                    Input::Restore { id, backup, dead, foreign }
                })
            }
            Request::StopForRestore { file, dead, foreign } => {
                self.restore(id, (&file, None), &dead, move |backup, dead| Input::StopForRestore {
                    id,
                    backup,
                    dead,
                    foreign,
                })
            }
            Request::KeyReload => self.reload_key(Some(id)),
            Request::KeyRotate { without } => self.rotate_key(id, &without).map(|()| None),
            Request::LogLevel { level } => {
                crate::logging::set_level(level, &self.config.run_dir).map_err(|e| {
                    let what = format!("the resource monitors cannot be told the log level: {e}");
                    refusal(ErrorKind::Internal, what, "")
                })?;
                self.reply(id, Reply::Done { seq: 0 });
                Ok(None)
            }
            Request::NetworkDriver => {
                let mut status = driver_status(&self.driver.stats(), &self.config.times);
                status.networks = node_addresses::all(&self.config);
                self.reply(id, Reply::NetworkDriver(Box::new(status)));
                Ok(None)
            }
            other => {
                let what = format!("the cluster service does not serve '{}'", other.in_words());
                Err(refusal(ErrorKind::Internal, what, ""))
            }
        }
    }
}
