//! The core's event loop: takes one input, executes all its outputs and handles their results, then
//! takes the next. It also shuts the instance down, resources first.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crossbeam_channel::{Receiver, TryRecvError};
use wolfpack_core::{Core, ExitReason, Input};
use wolfpack_diskarb::thread::RegisterNotice;
use wolfpack_host::boottime;
use wolfpack_netdrv::DriverEvent;
use wolfpack_store::StoreEvent;
use wolfpack_types::event::{Event, EventKind, Severity};
use wolfpack_types::heartbeat::HeartbeatNotice;
use wolfpack_types::hold::HoldEvent;
use wolfpack_types::monitor::GuardEvent;
use wolfpack_types::store::Persist;
use wolfpack_types::{Ballot, Instant, NodeInc, millis};

use crate::api::{Api, ApiCall};
use crate::args::exit;
use crate::effects::Effects;
use crate::guard::Supervised;
use crate::jobs::Done;
use crate::key_change::Circle;
use crate::lease::KnownLease;
use crate::post::{self, Turn};
use crate::recorder::Recorder;
use crate::signals::{Leave, Reload};
use crate::supervise::Supervision;
use crate::systemd;

/// The loop goes round at least this often, for the wall clock and the signs of life.
const ROUND: Duration = Duration::from_millis(250);
/// A leave that takes longer is ended by the guard. (The core waits for each resource as long as that may
/// take to end.)
const LEAVE_TIMEOUT: Duration = Duration::from_hours(1);
/// Beyond the margin, for the guard to say that everything is ended.
const END_TIMEOUT: Duration = Duration::from_secs(5);
/// After the last message of a clean leave, for it to be sent and, if need be, sent again.
const LINGER: Duration = Duration::from_millis(100);
/// Queues of the [`Inbox`].
const QUEUES: usize = 8;
/// The number of the step after all those of the core.
const LAST_STEP: u64 = u64::MAX;
/// Everything that the core's loop listens to. Every sender rings: see [`post`].
#[derive(Debug)]
pub(crate) struct Inbox {
    pub(crate) turn: Turn,
    pub(crate) driver: Receiver<DriverEvent>,
    pub(crate) store: Receiver<StoreEvent>,
    pub(crate) register: Receiver<RegisterNotice>,
    pub(crate) supervised: Receiver<Supervised>,
    pub(crate) calls: Receiver<ApiCall>,
    pub(crate) jobs: Receiver<Done>,
    pub(crate) leave: Receiver<Leave>,
    pub(crate) reload: Receiver<Reload>,
}

/// One thing that the loop received, or why it must end.
#[derive(Debug)]
enum Got {
    Driver(DriverEvent),
    Store(StoreEvent),
    Register(RegisterNotice),
    Supervised(Supervised),
    Call(ApiCall),
    Job(Done),
    Leave,
    ReloadKey,
    Nothing,
    /// A part of the service is gone.
    Gone(&'static str),
}

impl Inbox {
    fn next(&self, timeout: Duration) -> Got {
        let look = || self.turn.order(QUEUES).find_map(|queue| self.look(queue));
        post::wait(timeout, look).unwrap_or(Got::Nothing)
    }

    /// What one of the queues has.
    fn look(&self, queue: usize) -> Option<Got> {
        fn got<T>(
            queue: &Receiver<T>,
            part: &'static str,
            make: impl FnOnce(T) -> Got,
        ) -> Option<Got> {
            match queue.try_recv() {
                Ok(item) => Some(make(item)),
                Err(TryRecvError::Empty) => None,
                Err(TryRecvError::Disconnected) => Some(Got::Gone(part)),
            }
        }
        match queue {
            0 => got(&self.driver, "network driver", Got::Driver),
            1 => got(&self.store, "store", Got::Store),
            2 => got(&self.register, "register", Got::Register),
            3 => got(&self.supervised, "guard", Got::Supervised),
            4 => got(&self.calls, "local API", Got::Call),
            5 => got(&self.jobs, "errands", Got::Job),
            6 => got(&self.leave, "signal", |Leave| Got::Leave),
            _ => got(&self.reload, "signal", |Reload| Got::ReloadKey),
        }
    }
}

/// A running service.
#[derive(Debug)]
pub(crate) struct Service {
    core: Core,
    effects: Effects,
    inbox: Inbox,
    lease: KnownLease,
    me: NodeInc,
    pulse: systemd::Pulse,
    next_second: Instant,
    /// A leave under way, and when it is given up.
    leave_until: Option<Instant>,
    /// It was said that this node does not reach the witness.
    witness_lost: bool,
    /// What the core knows of the guard.
    can_hold: bool,
    supervision: Supervision,
    recorder: Recorder,
    _api: Api,
}

impl Service {
    pub(crate) fn new(
        core: Core,
        effects: Effects,
        (inbox, lease): (Inbox, KnownLease),
        supervision: Supervision,
        me: NodeInc,
        recorder: Recorder,
        api: Api,
    ) -> Self {
        Self {
            core,
            effects,
            inbox,
            lease,
            me,
            pulse: systemd::Pulse::default(),
            next_second: boottime(),
            leave_until: None,
            witness_lost: false,
            can_hold: false,
            supervision,
            recorder,
            _api: api,
        }
    }

    /// What must turn for this service to be alive.
    pub(crate) fn chain(&self) -> systemd::Chain {
        systemd::Chain {
            core: self.pulse.clone(),
            driver: self.effects.driver.pulse(),
            store: self.effects.store.pulse(),
            timeout: self.effects.config.times.hang_timeout,
            lease: self.effects.config.times.lease,
        }
    }

    /// Runs until this instance is over.
    pub(crate) fn live(&mut self) -> ExitReason {
        // What the core said at its birth.
        if let Some(reason) = self.drain() {
            return reason;
        }
        let held = std::mem::take(&mut self.effects.guard.inheritance);
        if !held.is_empty()
            && let Some(reason) = self.step(Input::Hold(HoldEvent::Inherited(held)))
        {
            return reason;
        }
        loop {
            self.effects.driver.core_alive();
            self.pulse.beat();
            let now = boottime();
            if let Some(reason) = self.timers(now) {
                return reason;
            }
            let deadline = self.core.next_deadline().unwrap_or(Instant::FAR).min(self.next_second);
            let deadline = deadline.min(self.supervision.deadline());
            let got = self.inbox.next(deadline.since(now).min(ROUND));
            let input = match self.translate(got) {
                Ok(Some(input)) => input,
                Ok(None) => continue,
                Err(reason) => return reason,
            };
            if let Some(reason) = self.step(input) {
                return reason;
            }
        }
    }

    /// One input, all its outputs, and what follows from carrying them out.
    fn step(&mut self, input: Input) -> Option<ExitReason> {
        let mut next = Some(input);
        while let Some(input) = next {
            let now = boottime();
            if let Some(reason) = self.lease.renewed(now).and_then(|lease| self.hand(now, lease)) {
                return Some(reason);
            }
            if let Some(reason) = self.hand(now, input) {
                return Some(reason);
            }
            next = self.effects.backlog.pop_front();
        }
        None
    }

    fn hand(&mut self, now: Instant, input: Input) -> Option<ExitReason> {
        self.recorder.input(now, Some(&input));
        if let Input::Monitor(event) = &input {
            self.effects.connections.on_monitor(now, event);
        }
        self.core.handle(now, input);
        self.drain()
    }

    fn drain(&mut self) -> Option<ExitReason> {
        let mut end = None;
        self.effects.driver.cork();
        while let Some(output) = self.core.poll_output() {
            self.recorder.output(&output);
            // An end may have words after it; all are carried out.
            end = self.effects.carry_out(&self.core, output).or(end);
        }
        self.effects.driver.uncork();
        self.effects.note_regroup(self.core.is_regrouping());
        self.recorder.finish();
        end
    }

    /// What is due by the clock.
    fn timers(&mut self, now: Instant) -> Option<ExitReason> {
        if let Some(reason) = self.supervision.due(&self.effects, now) {
            return Some(reason);
        }
        if self.leave_until.is_some_and(|at| now >= at) {
            tracing::warn!("stopping took too long: the guard stops all resources");
            return Some(ExitReason::Left);
        }
        if self.effects.keys.busy() {
            self.effects.change_keys(&Circle::of(&self.core));
        }
        if self.effects.guard.can_hold() != self.can_hold {
            self.can_hold = !self.can_hold;
            return self.step(Input::GuardCanHold(self.can_hold));
        }
        if now < self.next_second {
            return None;
        }
        self.next_second = now + Duration::from_secs(1);
        if self.leave_until.is_some() {
            systemd::still_stopping();
        }
        self.effects.forget_the_gone();
        self.effects.tend_stalls(now, &self.core);
        self.effects.tend_connections(now, &self.core);
        self.effects.tend_witness_trials(now, &self.core);
        if let Some(reason) = self.supervision.guard_silent(&self.effects, now) {
            return Some(reason);
        }
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let ms = millis(wall);
        let ahead_s = wolfpack_resource::utc_offset_s(wall.as_secs());
        self.step(Input::WallClock { ms, ahead_s })
    }

    /// From what was received to an input of the core.
    fn translate(&mut self, got: Got) -> Result<Option<Input>, ExitReason> {
        Ok(match got {
            Got::Nothing => Some(Input::Deadline),
            Got::Driver(event) => self.on_driver(event),
            Got::Store(StoreEvent::Persisted { id }) => Some(Input::Persisted { id }),
            Got::Store(StoreEvent::Failed { error }) => Some(Input::StoreFailed { error }),
            Got::Register(notice) => self.on_register(notice),
            Got::Supervised(said) => return self.supervision.hear(&mut self.effects, said),
            Got::Call(call) => {
                self.effects.other_members = self.core.other_members();
                self.effects.witness_bytes = self.core.witness_bytes_needed();
                if let Some(name) = self.core.cluster_name()
                    && self.effects.cluster_name != name
                {
                    self.effects.cluster_name = name.to_owned();
                }
                self.effects.request(&self.core, call)
            }
            Got::Job(done) => self.effects.job_done(done),
            Got::Leave => {
                systemd::stopping();
                if self.leave_until.is_none() {
                    self.leave_until = Some(boottime() + LEAVE_TIMEOUT);
                }
                Some(Input::Leave)
            }
            Got::ReloadKey => {
                if let Err(e) = self.effects.reload_key(None) {
                    tracing::error!("cannot read the cluster key again: {e}");
                }
                None
            }
            Got::Gone(part) => {
                return Err(ExitReason::Fenced(format!("the {part} has stopped")));
            }
        })
    }

    fn on_driver(&mut self, event: DriverEvent) -> Option<Input> {
        match event {
            DriverEvent::Heartbeat(HeartbeatNotice::Lease { .. }) => Some(self.lease.tell()),
            DriverEvent::Heartbeat(notice) => {
                if let HeartbeatNotice::Heard { from, standing, .. } = &notice {
                    let in_cluster = standing.installed != Ballot::ZERO
                        || standing.accepted.is_some_and(|b| b != Ballot::ZERO);
                    self.effects.note_peer(from.node, in_cluster);
                }
                if let HeartbeatNotice::Path { node, network, up, .. } = notice {
                    self.effects.note_path(node, network, up);
                }
                Some(Input::Heartbeat(notice))
            }
            DriverEvent::Message { from, bytes } => self.effects.decode(from, &bytes),
            DriverEvent::Dead { who, proof } => Some(Input::Dead { who, proof }),
            DriverEvent::Session(who) => {
                tracing::info!("session with node {who}");
                self.effects.connections.lists.tell_again(who.node);
                None
            }
            DriverEvent::Dropped { network, reason, count } => {
                let text = format!(
                    "{count} packets refused on network '{}': {reason}",
                    self.network_name(network)
                );
                let kind = EventKind::DatagramsDropped { network, count };
                Some(Input::Report(Event { kind, severity: Severity::Warning, text }))
            }
            DriverEvent::BindFailed { network, error } => {
                let name = self.network_name(network);
                tracing::warn!("network '{name}' cannot be used at present: {error}");
                None
            }
            DriverEvent::Bound { network } => {
                tracing::info!("network '{}' is in use", self.network_name(network));
                None
            }
            DriverEvent::NotRealtime { scheduling, memory } => {
                let text = not_realtime(scheduling.as_deref(), memory.as_deref());
                let kind = EventKind::NotRealtime { scheduling, memory };
                Some(Input::Report(Event { kind, severity: Severity::Warning, text }))
            }
            DriverEvent::Flood { network, per_second } => {
                let name = self.network_name(network).to_owned();
                let text = format!(
                    "network '{name}' receives {per_second} packets a second that do not come from \
                     nodes of this cluster: the kernel now drops them, and heartbeats continue; \
                     find the sender (tcpdump udp port {})",
                    self.effects.config.port
                );
                let kind = EventKind::Flood { network, name, per_second };
                Some(Input::Report(Event { kind, severity: Severity::Warning, text }))
            }
        }
    }

    fn network_name(&self, network: wolfpack_types::NetworkId) -> &str {
        let found = self.effects.config.networks.iter().find(|n| n.id == network);
        found.map_or("?", |n| n.name.as_str())
    }

    fn on_register(&mut self, notice: RegisterNotice) -> Option<Input> {
        match notice {
            RegisterNotice::Event(event) => Some(Input::Register(event)),
            RegisterNotice::Room { full } => {
                self.effects.witness.note_room(full);
                None
            }
            RegisterNotice::DiskLost { disk, why } => {
                let text = format!("the witness disk {disk} is not reachable: {why}");
                let kind = EventKind::DiskLost { disk };
                self.witness_lost = true;
                Some(Input::Report(Event { kind, severity: Severity::Warning, text }))
            }
            RegisterNotice::DiskBack { disk } => {
                let text = format!("the witness disk {disk} is reachable");
                if !std::mem::take(&mut self.witness_lost) {
                    tracing::info!("{text}");
                    return None;
                }
                let kind = EventKind::WitnessOpened { place: disk };
                Some(Input::Report(Event { kind, severity: Severity::Info, text }))
            }
        }
    }

    /// Ends this instance: resources first, then the parts. Returns the exit code.
    pub(crate) fn end(mut self, reason: &ExitReason) -> u8 {
        systemd::stopping();
        let (code, why) = match reason {
            ExitReason::Left => (0, "this node left the cluster".to_owned()),
            ExitReason::ShutDown => {
                (exit::SHUT_DOWN, "the whole cluster is shutting down".to_owned())
            }
            ExitReason::Excluded => (exit::AGAIN, "the cluster excluded this node".to_owned()),
            ExitReason::StoreFailed(error) => {
                (exit::STORE, format!("the local database cannot be written: {error}"))
            }
            ExitReason::Evicted => {
                (exit::EVICTED, "this node was evicted from the cluster".to_owned())
            }
            ExitReason::Discarded => {
                (exit::AGAIN, "this node's copy of the cluster is discarded".to_owned())
            }
            ExitReason::StartsOver(forces) => {
                crate::lineage::keep(&self.effects.config.state_dir, forces);
                (exit::AGAIN, "the database is put aside: a backup is being restored".to_owned())
            }
            ExitReason::Outdated(why) => (exit::OUTDATED, why.clone()),
            ExitReason::Fenced(why) => (exit::AGAIN, why.clone()),
        };
        let clean =
            matches!(reason, ExitReason::Left | ExitReason::ShutDown | ExitReason::StartsOver(_));
        // A service that is being stopped has no heir.
        let bequeaths = *reason == ExitReason::Excluded && self.leave_until.is_none();
        if clean {
            // The others have been told that nothing runs here and come for the witness: where it is free
            // by then, they need not challenge.
            self.effects.witness.let_go();
            tracing::info!("{why}");
        } else {
            let text = if bequeaths {
                format!("the service restarts, and its resources are held or stop: {why}")
            } else {
                format!("the service and all resources on this node stop: {why}")
            };
            let kind = EventKind::ResourcesTerminated { why: why.clone() };
            let event = Event { kind, severity: Severity::Error, text };
            // Whatever else the core has to say, this instance is over.
            let _ = self.step(Input::Report(event));
        }
        self.end_resources(&why, bequeaths);
        self.effects.witness.stop();
        if clean {
            std::thread::sleep(LINGER);
        }
        self.effects.driver.stop();
        if matches!(reason, ExitReason::Discarded | ExitReason::StartsOver(_))
            && let Err(e) = self.effects.store.persist(LAST_STEP, Persist::Retire)
        {
            tracing::error!("cannot discard the copy of the cluster: {}", e.in_full());
        }
        if let Err(e) = self.effects.store.stop() {
            tracing::error!("cannot write the last checkpoint: {}", e.in_full());
        }
        self.recorder.end(&why, Duration::from_secs(1));
        self.effects.journal.flush(Duration::from_secs(1));
        code
    }

    /// Has the guard end everything, or hold it for the next instance, and waits until it has.
    fn end_resources(&mut self, why: &str, bequeaths: bool) {
        if self.supervision.ended {
            return;
        }
        let guard = &self.effects.guard;
        if let Err(e) = if bequeaths { guard.bequeath(why) } else { guard.terminate_all(why) } {
            // It ends everything when this process is gone, or is gone itself.
            tracing::error!("the guard does not accept commands: {e}");
            return;
        }
        let until = boottime() + self.effects.config.times.margin + END_TIMEOUT;
        loop {
            let now = boottime();
            if now >= until {
                tracing::error!("the guard does not report that everything has stopped");
                // The lease ends after this process, and so after its deputy.
                let guard = &self.effects.guard.link;
                if !guard.lease.ended() {
                    crate::deputy::enforce(guard, self.effects.config.times.margin);
                }
                return;
            }
            self.effects.driver.core_alive();
            self.pulse.beat();
            // Everybody else is heard and ignored, so that nobody waits for room.
            match self.inbox.next(until.since(now).min(ROUND)) {
                Got::Supervised(Supervised::Guard(GuardEvent::Terminated { me, left, .. }, _))
                    if me == self.me =>
                {
                    if !left.is_empty() {
                        tracing::error!("could not be stopped: {}", left.join(", "));
                    }
                    return;
                }
                Got::Supervised(Supervised::Guard(GuardEvent::Bequeathed, _)) => return,
                Got::Supervised(Supervised::GuardLost(e)) => {
                    tracing::error!("lost the connection to the guard: {e}");
                    return;
                }
                // A part that is gone says so at every round: not to spin.
                Got::Gone(_) => std::thread::sleep(Duration::from_millis(1)),
                _ => {}
            }
        }
    }
}

/// What it means that the driver's thread is an ordinary one.
fn not_realtime(scheduling: Option<&str>, memory: Option<&str>) -> String {
    let mut text =
        String::from("the other nodes may take this node for dead when it is only busy: ");
    if let Some(why) = scheduling {
        text += &format!(
            "no real-time scheduling ({why}; CAP_SYS_NICE and a control group with a real-time share are needed)"
        );
    }
    if let Some(why) = memory {
        if scheduling.is_some() {
            text += ", ";
        }
        text +=
            &format!("no locked memory ({why}; CAP_IPC_LOCK or LimitMEMLOCK=infinity are needed)");
    }
    text + ". Profile 'standard' is safe as long as the delays shown by 'wolfpack network list' \
            stay below 300 ms; do not use 'fast' or 'turbo' here"
}
