//! A resource monitor: executes the service's commands and reports their results. It handles
//! thousands of resources on as few threads as their calls allow.
//!
//! ```text
//!   service's socket --> reader --+--> supervisor --jobs--> actor (one per resource) --> pool
//!                                 |        ^ |                 ^      due, readable     (threads)
//!                                 +--------+ +--> terminate    +-- reactor (one thread)    |
//!                                          ^     (overtakes)                               | notes
//!                                          +-----------------------------------------------+
//! ```
//!
//! A monitor may be killed at any time: the ledger records what it started, and the shared-memory
//! section records the calls in progress. If its service is gone it exits without touching any
//! resource; the guard terminates them.

mod actor;
mod authority;
mod evidence;
mod extend;
mod pool;
mod reactor;
mod resource_socket;
mod switching;
mod texts;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;
use std::{io, thread};

use wolfpack_host::{boottime, lock};
use wolfpack_kinds::properties::CommonProperties;
use wolfpack_resource::kind::Fault;
use wolfpack_resource::rpc::{Channel, RpcError};
use wolfpack_resource::section::{CallReader, CallRecorder, InProgress, LeaseReader, SectionError};
use wolfpack_types::monitor::{
    Blame, CONTROL_OUTPUT, EntryPoint, MONITOR_PROTOCOL, MonitorCommand, MonitorEvent, Obstacle,
    ResourceSpec,
};
use wolfpack_types::{Instant, ResourceId, millis};

use self::actor::Actor;
use self::authority::{CallAuthority, Cancel};
pub(crate) use self::pool::make_way;
use wolfpack_supervision::ledger::{Ledger, LedgerError};
use wolfpack_supervision::node::{NodeError, Setup};
use wolfpack_supervision::storage::pause::Pauses;
use wolfpack_supervision::sys;

use self::pool::{Item, Limits, Pool};
use self::reactor::Reactor;
use self::worker::{Job, Worker};
use crate::agent::Agents;
use crate::kinds::{self, Context};
use crate::plugin::Plugins;

/// More resources than this are refused: as many as a cluster's database holds, and some.
const RESOURCES_MAX: usize = 16_384;

/// Threads that call entry points, and those for calls that overtake: together fewer than the crash
/// record has slots.
const THREADS_MAX: usize = 192;
const OVERTAKERS_MAX: usize = 48;
/// So many commands at least are carried out beside each other, however few processors there are.
const BUSY_MIN: usize = 32;

/// A reactor that has not gone round for so long hangs, and so does the monitor.
const REACTOR_SILENCE: Duration = Duration::from_secs(20);

/// Commands that may wait for a resource.
const JOBS_MAX: usize = 8;

/// How long a call that was told to end may take to return before the monitor gives itself up.
const HANG: Duration = Duration::from_secs(15);

/// A check that takes longer is a failed one.
const CHECK_HANG: Duration = Duration::from_secs(30);

/// How often checks that hang are looked for.
const LOOK: Duration = Duration::from_secs(1);

/// How long the service may take to read an event.
const TIMEOUT: Duration = Duration::from_secs(60);

type ServiceChannel = Channel<MonitorEvent, MonitorCommand>;

/// A monitor that cannot start, or not go on.
#[derive(Debug, thiserror::Error)]
pub enum MonitorError {
    #[error("only the guard can start monitors (descriptor {0} is missing)")]
    NotByGuard(i32, #[source] io::Error),
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("the guard gave no channel to the service")]
    Channel(#[source] RpcError),
    #[error(transparent)]
    Section(#[from] SectionError),
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    #[error("this is monitor {given}, but the guard has set up {handed}")]
    Number { given: u32, handed: u32 },
    #[error("cannot {act}")]
    Kernel { act: &'static str, source: io::Error },
    #[error("the service sent an unexpected message")]
    Nonsense(#[source] RpcError),
}

/// What the threads of a monitor share.
#[derive(Debug)]
struct Shared {
    context: Arc<Context>,
    recorder: &'static CallRecorder,
    pool: Arc<Pool>,
    reactor: Arc<Reactor>,
    notes: Sender<Note>,
}

/// What reaches the supervisor.
#[derive(Debug)]
enum Note {
    Command(MonitorCommand),
    /// The service's end of the socket.
    Lost(RpcError),
    Done {
        call: u64,
        resource: ResourceId,
        outcome: Result<(), String>,
    },
    /// An online that failed, and would here again: for good, or while an obstacle lasts.
    Unfit {
        call: u64,
        resource: ResourceId,
        by: Option<Obstacle>,
        why: String,
    },
    Failed {
        resource: ResourceId,
        why: String,
    },
    Load {
        resource: ResourceId,
        load: u32,
    },
    /// For the service, as it is.
    Event(MonitorEvent),
    Remark {
        resource: ResourceId,
        trouble: bool,
        text: String,
    },
    Controlled {
        request: u64,
        outcome: Result<String, String>,
    },
    /// A warning in the log, about the resource of this name or identity.
    Logged {
        resource: String,
        text: String,
    },
}

/// Runs monitor `number` with what the guard has put at descriptors 3 to 6.
///
/// # Errors
/// It was not started by a guard, or the service said nonsense.
pub fn run(number: u32) -> Result<(), MonitorError> {
    let mut next = sys::INHERITED_FIRST;
    let mut take = || {
        let fd = next;
        next += 1;
        sys::inherited(fd).map_err(|e| MonitorError::NotByGuard(fd, e))
    };
    let channel = take()?;
    let section = take()?;
    let poke = take()?;
    let setup = take()?;
    let setup = Setup::receive(setup)?;
    wolfpack_supervision::log::follow_level(&setup.config);
    if setup.number != number {
        return Err(MonitorError::Number { given: number, handed: setup.number });
    }
    let channel = Arc::new(ServiceChannel::from_fd(channel).map_err(MonitorError::Channel)?);
    let recorder: &'static CallRecorder =
        Box::leak(Box::new(CallRecorder::open(section.as_fd(), number)?));
    let kernel = |act| move |source| MonitorError::Kernel { act, source };
    sys::record_deadly_signals(recorder.crashed_thread())
        .map_err(kernel("catch deadly signals"))?;
    let calls = CallReader::open(section.as_fd(), number)?;
    let lease = LeaseReader::open(section.as_fd())?;
    let ledger = Ledger::open(&setup.config.run_dir)?;
    let context = Arc::new(Context {
        plugins: Plugins::new(&setup.config.plugin_dir),
        agents: Agents::default(),
        setup,
        ledger,
        lease,
        poke,
        disks: std::sync::Mutex::default(),
        pauses: Pauses::default(),
        cures: std::sync::Mutex::default(),
    });
    sys::allow_many_descriptors();
    let (notes, inbox) = mpsc::channel();
    if context.setup.config.log.share_warnings {
        let notes = notes.clone();
        // The supervisor is gone only when the process ends.
        wolfpack_supervision::log::share_warnings(move |resource, text| {
            drop(notes.send(Note::Logged { resource, text }));
        });
    }
    read_commands(Arc::clone(&channel), notes.clone()).map_err(kernel("start a thread"))?;
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let limits =
        Limits { quick: cores * 2 + 2, busy: (cores * 8).max(BUSY_MIN), most: THREADS_MAX };
    let pool = Arc::new(Pool::new("call", limits, recorder));
    let all = OVERTAKERS_MAX;
    let overtakers = Pool::new("terminate", Limits { quick: all, busy: all, most: all }, recorder);
    let overtakers = Arc::new(overtakers);
    let reactor = Reactor::start(Arc::clone(&pool), Arc::clone(&overtakers))
        .map_err(kernel("start a thread"))?;
    let shared = Arc::new(Shared { context, recorder, pool, reactor, notes });
    let workers = BTreeMap::new();
    let deadlines = BTreeSet::new();
    let next_look = boottime() + LOOK;
    let thawed = shared.context.lease.last_hold().end;
    Supervisor { number, channel, shared, overtakers, calls, workers, deadlines, next_look, thawed }
        .run(&inbox)
}

fn read_commands(channel: Arc<ServiceChannel>, notes: Sender<Note>) -> io::Result<()> {
    let read = move || loop {
        let note = match channel.recv(None) {
            Ok(Some(received)) => Note::Command(received.message),
            Ok(None) => continue,
            Err(e) => Note::Lost(e),
        };
        let last = matches!(note, Note::Lost(_));
        if notes.send(note).is_err() || last {
            return;
        }
    };
    thread::Builder::new().name("commands".into()).spawn(read).map(drop)
}

/// What people are told of a fault, at most. A plug-in may give any number of reasons, and a message that
/// does not fit its packet would not be told at all.
const WORDS_MAX: usize = 4000;

fn brief(mut text: String) -> String {
    if text.len() > WORDS_MAX {
        text.truncate(text.floor_char_boundary(WORDS_MAX));
        text.push_str(" ...");
    }
    text
}

struct Supervisor {
    number: u32,
    channel: Arc<ServiceChannel>,
    shared: Arc<Shared>,
    overtakers: Arc<Pool>,
    calls: CallReader,
    workers: BTreeMap<ResourceId, Hand>,
    /// When to look at whom; a resource that has nothing due any more is looked at in vain.
    deadlines: BTreeSet<(Instant, ResourceId)>,
    /// When hanging calls are looked for.
    next_look: Instant,
    /// The end of the last hold that was allowed for.
    thawed: Instant,
}

/// The supervisor's hand on a resource.
struct Hand {
    spec: ResourceSpec,
    actor: Arc<Actor>,
    /// Calls that the worker has not answered.
    open: BTreeMap<u64, Open>,
    /// The worker was told to end what it does, and must be back by then.
    hangs_at: Option<Instant>,
    /// Since when it has been in a check that was said to hang.
    hung_check: Option<Instant>,
    deadlock_timeout: Duration,
}

/// A call that the worker has not answered.
#[derive(Debug)]
struct Open {
    /// By when it must be.
    until: Instant,
    purpose: Purpose,
    lateness: Lateness,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Purpose {
    Online,
    /// After which the resource is nothing to this monitor any more.
    End,
}

/// After a timeout the worker gets a terminate under the same call's number; the service is
/// answered when that has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Lateness {
    InTime,
    /// Both the call and the terminate are to be answered.
    Overtaken,
    /// The call has returned.
    Ending,
}

impl Supervisor {
    fn run(mut self, inbox: &Receiver<Note>) -> Result<(), MonitorError> {
        loop {
            match inbox.recv_timeout(self.next_deadline().since(boottime())) {
                Ok(Note::Command(command)) => self.command(command),
                Ok(Note::Lost(RpcError::Closed)) => {
                    tracing::info!(
                        "the cluster service has stopped; the guard stops all resources"
                    );
                    return Ok(());
                }
                Ok(Note::Lost(e)) => return Err(MonitorError::Nonsense(e)),
                Ok(Note::Done { call, resource, outcome }) => self.done(call, resource, outcome),
                Ok(Note::Unfit { call, resource, by, why }) => self.unfit(call, resource, by, why),
                Ok(Note::Failed { resource, why }) => {
                    self.tell(&MonitorEvent::Failed { resource, why: brief(why) });
                }
                Ok(Note::Event(event)) => self.tell(&event),
                Ok(Note::Remark { resource, trouble, text }) => {
                    self.tell(&MonitorEvent::Remark { resource, trouble, text: brief(text) });
                }
                Ok(Note::Controlled { request, outcome }) => {
                    self.tell(&MonitorEvent::Controlled {
                        request,
                        outcome: outcome.map_err(brief),
                    });
                }
                Ok(Note::Logged { resource, text }) => self.share(&resource, text),
                Ok(Note::Load { resource, load }) => {
                    self.tell(&MonitorEvent::Load { resource, load });
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => unreachable!("it holds a sender itself"),
            }
            let now = boottime();
            if now.since(self.shared.reactor.beat()) < REACTOR_SILENCE {
                self.shared.recorder.beat(now);
            }
            self.look_at_deadlines();
        }
    }

    fn tell(&self, event: &MonitorEvent) {
        if let Err(e) = self.channel.send(event, TIMEOUT) {
            // A closed channel is learnt by the reader; a full one for a minute is a dead service.
            tracing::warn!("cannot notify the service: {e}");
        }
    }

    fn share(&self, about: &str, text: String) {
        let mut all = self.workers.values().map(|hand| &hand.spec);
        if let Some(spec) = all.find(|spec| spec.name == about || spec.id.to_string() == about) {
            self.tell(&MonitorEvent::Remark {
                resource: spec.id,
                trouble: true,
                text: brief(text),
            });
        }
    }

    fn answer(&self, call: u64, resource: ResourceId, outcome: Result<(), String>) {
        self.tell(&MonitorEvent::Done { call, resource, outcome: outcome.map_err(brief) });
    }

    fn command(&mut self, command: MonitorCommand) {
        match command {
            MonitorCommand::Hello { version, me } => {
                if version != MONITOR_PROTOCOL || me != self.shared.context.setup.instance {
                    let own = MONITOR_PROTOCOL;
                    let instance = self.shared.context.setup.instance;
                    tracing::error!("hello of {me}, version {version}; this is {instance}, {own}");
                }
                self.tell(&MonitorEvent::Hello { version: MONITOR_PROTOCOL });
            }
            MonitorCommand::Online { call, resource, mode } => {
                let id = resource.id;
                match self.hand(resource) {
                    Ok(()) => self.give(id, call, Job::Online { call, mode }),
                    Err(fault) => self.answer(call, id, Err(fault.to_string())),
                }
            }
            MonitorCommand::Offline { call, resource } => {
                if self.workers.contains_key(&resource) {
                    self.give(resource, call, Job::Offline { call });
                } else {
                    self.end_unknown(call, resource);
                }
            }
            MonitorCommand::Terminate { call, resource } => {
                if self.workers.contains_key(&resource) {
                    self.overtake(resource);
                    self.give(resource, call, Job::Terminate { call });
                } else {
                    self.end_unknown(call, resource);
                }
            }
            MonitorCommand::Announce { resource } => self.pass(resource, Job::Announce),
            MonitorCommand::Control { request, resource, code, .. }
                if !self.workers.contains_key(&resource) =>
            {
                let outcome = match code {
                    CONTROL_OUTPUT => {
                        texts::kept(&self.shared.context.setup.config.run_dir, resource)
                    }
                    _ => Err("the resource is not online".into()),
                };
                self.tell(&MonitorEvent::Controlled { request, outcome });
            }
            MonitorCommand::Control { request, resource, code, input } => {
                self.pass(resource, Job::Control { request, code, input });
            }
            MonitorCommand::Regroup { begun } => self.shared.context.pauses.regroup(begun),
            MonitorCommand::Thawed => self.allow_for_hold(),
            MonitorCommand::Check { call, resource } => self.pass(resource, Job::Check { call }),
            MonitorCommand::Extend { resource, pending_timeout_ms: ms } => {
                self.extend(resource, ms)
            }
            MonitorCommand::LongWait { resource } => self.pass(resource, Job::LongWait),
            MonitorCommand::Copy { resource } => self.pass(resource, Job::Copy),
            MonitorCommand::Forget { resource } => {
                let act = move |_: &mut pool::CallSite<'_>| kinds::forget(&resource);
                self.shared.pool.command(Item::Act(Box::new(act)));
            }
            MonitorCommand::Change { resource } => {
                self.pass(resource.id, Job::Renew(Box::new(resource)));
            }
        }
    }

    /// Has something done that nobody waits for.
    fn pass(&self, resource: ResourceId, job: Job) {
        if let Some(hand) = self.workers.get(&resource) {
            hand.actor.give(job);
        }
    }

    /// A worker for the resource, with these properties.
    fn hand(&mut self, spec: ResourceSpec) -> Result<(), Fault> {
        if let Some(hand) = self.workers.get_mut(&spec.id) {
            if hand.spec != spec && hand.open.is_empty() {
                hand.deadlock_timeout = CommonProperties::of(&spec.properties).deadlock_timeout;
                hand.spec = spec.clone();
                hand.actor.give(Job::Change(Box::new(spec)));
            }
            return Ok(());
        }
        if self.workers.len() >= RESOURCES_MAX {
            return Err(Fault(format!("a monitor has at most {RESOURCES_MAX} resources")));
        }
        let shared = Arc::clone(&self.shared);
        let cancel = Arc::new(Cancel::default());
        let context = Arc::clone(&shared.context);
        let authority = Arc::new(CallAuthority { context, cancel: Arc::clone(&cancel) });
        let worker = Worker::new(spec.clone(), Arc::clone(&shared), authority);
        let actor =
            self.shared.reactor.enter(|key| Arc::new(Actor::new(key, cancel, worker, shared)));
        let deadlock_timeout = CommonProperties::of(&spec.properties).deadlock_timeout;
        let id = spec.id;
        let open = BTreeMap::new();
        let hand = Hand { spec, actor, open, hangs_at: None, hung_check: None, deadlock_timeout };
        self.workers.insert(id, hand);
        Ok(())
    }

    fn give(&mut self, resource: ResourceId, call: u64, job: Job) {
        let Some(hand) = self.workers.get_mut(&resource) else { return };
        if hand.open.len() >= JOBS_MAX || hand.open.contains_key(&call) {
            let why = format!("'{}' is busy with {} calls", hand.spec.name, hand.open.len());
            return self.answer(call, resource, Err(why));
        }
        let pending = Duration::from_millis(hand.spec.policy.pending_timeout_ms.into());
        // Those before it have their time first. Zero means no limit, as with polls.
        let turns = u32::try_from(hand.open.len() + 1).unwrap_or(1);
        let until = if pending.is_zero() { Instant::FAR } else { boottime() + pending * turns };
        let purpose =
            if matches!(job, Job::Online { .. }) { Purpose::Online } else { Purpose::End };
        hand.open.insert(call, Open { until, purpose, lateness: Lateness::InTime });
        hand.actor.give(job);
        if until != Instant::FAR {
            self.deadlines.insert((until, resource));
        }
    }

    /// Tells the call under way to end, and ends what is there of the resource meanwhile.
    fn overtake(&mut self, resource: ResourceId) {
        let Some(hand) = self.workers.get_mut(&resource) else { return };
        let calls = self.calls.calls_in_progress().calls;
        if hand.open.is_empty() && calls.iter().all(|c| c.resource != resource) {
            return;
        }
        hand.actor.cancel.begin();
        let hangs_at = boottime() + HANG.min(hand.deadlock_timeout);
        self.deadlines.insert((*hand.hangs_at.get_or_insert(hangs_at), resource));
        let terminator = lock(&hand.actor.terminator).clone();
        // Not opened yet: there is nothing to end.
        let Some(terminator) = terminator else { return };
        let cancel = Arc::clone(&hand.actor.cancel);
        let act = move |site: &mut pool::CallSite<'_>| {
            // The worker does it again when its call has returned, and says how it ended. A panic is
            // the type's failure.
            let end = std::panic::AssertUnwindSafe(|| terminator.terminate());
            let end = || cancel.meanwhile(|| std::panic::catch_unwind(end));
            let _ = site.call(EntryPoint::Terminate, resource, end);
        };
        self.overtakers.command(Item::Act(Box::new(act)));
    }

    /// Ends what the ledger says of a resource that this monitor never opened.
    fn end_unknown(&self, call: u64, resource: ResourceId) {
        let entry = match self.shared.context.ledger.get(resource) {
            Ok(None) => return self.answer(call, resource, Ok(())),
            Ok(Some(entry)) => entry,
            Err(e) => return self.answer(call, resource, Err(e.to_string())),
        };
        let shared = Arc::clone(&self.shared);
        let act = move |site: &mut pool::CallSite<'_>| {
            let end = || kinds::terminator_of(&entry).terminate();
            let ended = site.call(EntryPoint::Terminate, resource, end);
            let remove = || shared.context.record_end(resource);
            let outcome = ended.and_then(|()| remove()).map_err(|f| f.to_string());
            // The supervisor is gone only when the process ends.
            let _ = shared.notes.send(Note::Done { call, resource, outcome });
        };
        self.shared.pool.command(Item::Act(Box::new(act)));
    }

    fn done(&mut self, call: u64, resource: ResourceId, outcome: Result<(), String>) {
        let mut outcome = outcome;
        if let Some(hand) = self.workers.get_mut(&resource) {
            let name = &hand.spec.name;
            match hand.open.get_mut(&call) {
                Some(open) if open.lateness == Lateness::Overtaken => {
                    tracing::warn!(resource = name, call, "too late: {outcome:?}");
                    open.lateness = Lateness::Ending;
                    return;
                }
                Some(open)
                    if open.purpose == Purpose::Online && open.lateness == Lateness::Ending =>
                {
                    let ms = hand.spec.policy.pending_timeout_ms;
                    let ended = outcome.err().map_or_else(String::new, |e| format!(": {e}"));
                    outcome =
                        Err(format!("it was not online after {ms} ms and was stopped{ended}"));
                }
                _ => {}
            }
            let purpose = hand.open.remove(&call).map(|open| open.purpose);
            if hand.open.is_empty() {
                hand.hangs_at = None;
            }
            match &outcome {
                Ok(()) if purpose == Some(Purpose::End) => {
                    tracing::info!(resource = name, "stopped")
                }
                Ok(()) => tracing::info!(resource = name, "online"),
                Err(why) => tracing::warn!(resource = name, "failed: {why}"),
            }
            // Nothing of it is here any more; thousands may pass through in an instance.
            if outcome.is_ok() && purpose == Some(Purpose::End) && hand.open.is_empty() {
                self.shared.reactor.forget(hand.actor.key);
                self.workers.remove(&resource);
            }
        }
        self.answer(call, resource, outcome);
    }

    /// An online that need not be tried again here. Said before its end, which it explains.
    fn unfit(&mut self, call: u64, resource: ResourceId, by: Option<Obstacle>, why: String) {
        let hand = self.workers.get(&resource);
        let in_time = hand.and_then(|h| h.open.get(&call)).map(|o| o.lateness == Lateness::InTime);
        if in_time == Some(true) {
            let why = brief(why.clone());
            self.tell(&match by {
                Some(by) => MonitorEvent::Blocked { call, resource, by, why },
                None => MonitorEvent::Unfit { call, resource, why },
            });
        }
        self.done(call, resource, Err(why));
    }

    fn next_deadline(&self) -> Instant {
        // Calls that hang are looked for all the time.
        self.deadlines.first().map_or(self.next_look, |(at, _)| self.next_look.min(*at))
    }

    /// After a hold: the time for which this monitor was frozen counts against no call.
    fn allow_for_hold(&mut self) {
        let hold = self.shared.context.lease.last_hold();
        if std::mem::replace(&mut self.thawed, hold.end) == hold.end {
            return;
        }
        let span = hold.end.since(hold.start);
        self.deadlines = self.deadlines.iter().map(|&(at, id)| (at + span, id)).collect();
        for hand in self.workers.values_mut() {
            let calls = hand.open.values_mut().map(|open| &mut open.until);
            for at in calls.chain(&mut hand.hangs_at).filter(|at| **at != Instant::FAR) {
                *at += span;
            }
        }
        let context = Arc::clone(&self.shared.context);
        self.shared.context.pauses.thawed(move || context.recovering());
    }

    fn look_at_deadlines(&mut self) {
        let now = boottime();
        self.allow_for_hold();
        let mut late = Vec::new();
        while let Some(&(at, resource)) = self.deadlines.first()
            && at <= now
        {
            self.deadlines.pop_first();
            let Some(hand) = self.workers.get_mut(&resource) else { continue };
            for (&call, open) in &mut hand.open {
                if open.lateness == Lateness::InTime && open.until <= now {
                    open.lateness = Lateness::Overtaken;
                    late.push((resource, call));
                }
            }
            if hand.hangs_at.is_some_and(|at| at <= now) {
                let calls = self.calls.calls_in_progress().calls;
                // Terminate itself may be what hangs; the older call is the one to blame then too.
                if let Some(call) = calls.into_iter().find(|c| c.resource == resource) {
                    self.give_up(&call, now);
                }
                // Pending without a call: terminate follows, and has its own time.
                hand.hangs_at = None;
            }
        }
        for (resource, call) in late {
            self.overtake(resource);
            if let Some(hand) = self.workers.get(&resource) {
                hand.actor.give(Job::Terminate { call });
            }
        }
        if now >= self.next_look {
            self.next_look = now + LOOK;
            self.look_at_calls(now);
            wolfpack_supervision::log::follow_level(&self.shared.context.setup.config);
        }
    }

    /// A check that does not return may say as much as one that fails; any call that does not return
    /// within the deadlock timeout holds its thread for ever.
    fn look_at_calls(&mut self, now: Instant) {
        let mut hung = Vec::new();
        for call in self.calls.calls_in_progress().calls {
            let check = matches!(call.entry_point, EntryPoint::LooksAlive | EntryPoint::IsAlive);
            let Some(hand) = self.workers.get_mut(&call.resource) else { continue };
            let age = now.since(call.since.max(self.thawed));
            // A hung check fails first; whoever terminates the resource for it sets its own limit.
            let limit = match call.entry_point {
                EntryPoint::LooksAlive | EntryPoint::IsAlive => hand.deadlock_timeout * 2,
                EntryPoint::Online | EntryPoint::Offline => {
                    let pending = hand.spec.policy.pending_timeout_ms;
                    let pending = Duration::from_millis(pending.into()) + HANG;
                    if pending == HANG { Duration::MAX } else { pending.max(hand.deadlock_timeout) }
                }
                _ => hand.deadlock_timeout,
            };
            if age >= limit && hand.hangs_at.is_none() {
                self.give_up(&call, now);
            }
            let timeout = CHECK_HANG.min(hand.deadlock_timeout);
            if check && age >= timeout && hand.hung_check != Some(call.since) {
                hand.hung_check = Some(call.since);
                hung.push((call, kinds::hang_is_evidence(&hand.spec)));
            }
        }
        for (call, is_evidence) in hung {
            let seconds = now.since(call.since).as_secs();
            let why = format!("its {:?} has not returned for {seconds} s", call.entry_point);
            if !is_evidence {
                let text = format!("{why}; it stays online ({})", evidence::of_thread(call.thread));
                self.tell(&MonitorEvent::Remark { resource: call.resource, trouble: true, text });
                continue;
            }
            tracing::error!(resource = %call.resource, "failed: {why}");
            self.tell_hang(&call, now);
            self.tell(&MonitorEvent::Failed { resource: call.resource, why });
        }
    }

    fn tell_hang(&self, call: &InProgress, now: Instant) {
        let ms = millis(now.since(call.since));
        let blame = Blame { resource: call.resource, entry_point: call.entry_point };
        let evidence = evidence::of_thread(call.thread);
        tracing::error!(resource = %call.resource, "hangs in {}: {evidence}", call.entry_point);
        self.tell(&MonitorEvent::Hung { monitor: self.number, blame, ms, evidence });
    }

    /// An entry point that does not even return when its resource is terminated holds its thread for
    /// ever. The monitor ends itself, with the thread's name in the crash record: the service then
    /// knows whom to blame, and restores the others in a new monitor.
    fn give_up(&self, call: &InProgress, now: Instant) -> ! {
        self.tell_hang(call, now);
        tracing::error!(resource = %call.resource, "hangs in {}: giving up", call.entry_point);
        self.shared.recorder.crashed_thread().store(call.thread, Ordering::SeqCst);
        wolfpack_supervision::log::flush();
        std::process::abort()
    }
}
