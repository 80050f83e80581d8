//! The state machine of one resource. It calls the entry points one at a time, records each call in
//! the shared-memory section before making it, and checks the resource while it is online. It has
//! no thread of its own; the thread that runs it has exclusive access.
//!
//! ```text
//!            Online                 ok
//!   Off -------------> (call) ------------> On --+ looks_alive, is_alive by the clock,
//!    ^                  | | pending  ok     |    | by the watched descriptor; housekeeping
//!    |           failed | +-----> Coming ---+<---+
//!    |                  v                   |
//!    +----- terminate ---+<-- Offline, -----+---> Failed (reported once; waits for a command)
//!           Going <--pending--+  Terminate
//! ```

mod checks;
mod periods;

use std::any::Any;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use wolfpack_host::{boottime, lock};
use wolfpack_kinds::properties::MEASURE_LOAD;
use wolfpack_resource::kind::{Authority, Fault, Progress, ResourceType};
use wolfpack_supervision::cgroup::meter::Meter;
use wolfpack_supervision::ledger::{Entry, Held};
use wolfpack_supervision::output::plain_lines;
use wolfpack_supervision::tree;
use wolfpack_types::Instant;
use wolfpack_types::condition::Concern;
use wolfpack_types::monitor::{
    CONTROL_OUTPUT, CONTROL_PREPARE, EntryPoint, MonitorEvent, OnlineMode, PREPARING, ResourceSpec,
};

use self::periods::{after, spread};
use super::actor::Actor;
use super::authority::CallAuthority;
use super::pool::CallSite;
use super::resource_socket::ResourceSocket;
use super::texts::{self, clean};
use super::{Note, Shared};
use crate::checkpoint::CheckpointWatcher;
use crate::kinds::stamp::Stamp;
use crate::{jobs, kinds};

/// What a worker is told.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Job {
    Online {
        call: u64,
        mode: OnlineMode,
    },
    Offline {
        call: u64,
    },
    /// After the call under way has been told to end.
    Terminate {
        call: u64,
    },
    Announce,
    Check {
        call: u64,
    },
    Control {
        request: u64,
        code: u32,
        input: String,
    },
    /// Its group has a long wait (H15).
    LongWait,
    /// Copy its checkpoints now.
    Copy,
    /// Other properties: what can be is taken over while it runs.
    Renew(Box<ResourceSpec>),
    /// Other properties: what runs with the former ones is ended.
    Change(Box<ResourceSpec>),
}

/// Everything of one resource.
pub(super) struct Worker {
    pub(super) spec: ResourceSpec,
    kind: Option<Box<dyn ResourceType>>,
    /// The files that travel with it, while it may be online.
    keeper: Option<CheckpointWatcher>,
    stamp: Option<Stamp>,
    /// Of its last start, if its load is measured.
    meter: Option<Meter>,
    /// Its own socket, while it may be online.
    door: Option<ResourceSocket>,
    shared: Arc<Shared>,
    authority: Arc<CallAuthority>,
    state: State,
    /// Counted in the section as held.
    held: bool,
    /// The fingerprint that the ledger has while it is online; none if it cannot be held.
    holdable: Option<u32>,
    has_long_wait: bool,
    /// Jobs that wait for what is pending.
    deferred: VecDeque<Job>,
    /// As the service knows it.
    concerns: Vec<Concern>,
}

/// A LooksAlive that fails after so long has hung.
const HANGS: Duration = Duration::from_secs(20);

/// A check is repeated after this time when a hold or a job of systemd has interrupted the resource.
const CHECK_AGAIN: Duration = Duration::from_millis(200);

/// What the resource is, as far as watching it goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Off,
    /// Its online is pending; it is asked again then.
    Coming {
        call: u64,
        mode: OnlineMode,
        again: Instant,
    },
    On {
        looks_at: Instant,
        is_at: Instant,
        house_at: Instant,
    },
    /// Its offline is pending.
    Going {
        call: u64,
        again: Instant,
    },
    Failed,
}

impl Worker {
    pub(super) fn new(
        spec: ResourceSpec,
        shared: Arc<Shared>,
        authority: Arc<CallAuthority>,
    ) -> Self {
        Self {
            spec,
            kind: None,
            keeper: None,
            stamp: None,
            meter: None,
            door: None,
            shared,
            authority,
            state: State::Off,
            held: false,
            holdable: None,
            has_long_wait: false,
            concerns: Vec::new(),
            deferred: VecDeque::new(),
        }
    }

    /// Does a job, and those that waited for what it ended.
    pub(super) fn handle(&mut self, job: Job, actor: &Actor, site: &mut CallSite<'_>) {
        let pending = matches!(self.state, State::Coming { .. } | State::Going { .. });
        if pending
            && !matches!(job, Job::Terminate { .. } | Job::Control { code: CONTROL_OUTPUT, .. })
        {
            return self.deferred.push_back(job);
        }
        self.take(job, actor, site);
        self.take_deferred(actor, site);
    }

    fn take_deferred(&mut self, actor: &Actor, site: &mut CallSite<'_>) {
        while !matches!(self.state, State::Coming { .. } | State::Going { .. }) {
            let Some(job) = self.deferred.pop_front() else { return };
            self.take(job, actor, site);
        }
    }

    fn take(&mut self, job: Job, actor: &Actor, site: &mut CallSite<'_>) {
        match job {
            Job::Online { call, mode } => self.begin_online(call, mode, actor, site),
            Job::Offline { call } => {
                self.begin_stop(jobs::GRACE);
                let authority = Arc::clone(&self.authority);
                let ended = self.call(site, EntryPoint::Offline, |kind| kind.offline(&*authority));
                match ended.and_then(|()| self.proceed(site, EntryPoint::Offline)) {
                    Ok(Progress::Pending { again }) => {
                        self.state = State::Going { call, again: boottime() + again };
                    }
                    Ok(Progress::Done) => self.end_offline(call, Ok(()), site),
                    Err(fault) => self.end_offline(call, Err(fault), site),
                }
            }
            Job::Terminate { call } => {
                self.begin_stop(Duration::ZERO);
                // What was pending is over, and answered first.
                if let State::Coming { call, .. } | State::Going { call, .. } = self.state {
                    self.state = State::Off;
                    self.done(call, Err("it was terminated".into()));
                }
                let outcome = self.terminate(site).and_then(|()| self.let_go(site));
                self.authority.cancel.over();
                self.close_if(outcome.is_ok(), site);
                self.done(call, outcome);
            }
            Job::Announce => {
                if matches!(self.state, State::On { .. }) {
                    let announced = self.call(site, EntryPoint::ResourceControl, |kind| {
                        kind.announce();
                        Ok(())
                    });
                    if let Err(fault) = announced {
                        tracing::warn!(resource = self.spec.name, "not announced: {fault}");
                    }
                }
            }
            Job::Check { call } => self.check(call, site),
            Job::Control { request, code, input } => self.control(request, code, &input, site),
            Job::LongWait => {
                self.has_long_wait = true;
                self.record_hold(matches!(self.state, State::On { .. }));
            }
            Job::Copy => self.keeper.iter().for_each(CheckpointWatcher::copy),
            Job::Renew(spec) => self.renew(&spec, site),
            Job::Change(spec) => self.change(*spec, site),
        }
    }

    /// Somebody may have repaired by hand what has failed.
    fn check(&mut self, call: u64, site: &mut CallSite<'_>) {
        if !matches!(self.state, State::On { .. } | State::Failed) {
            return self.done(call, Err("it is not online".into()));
        }
        let health = self.call(site, EntryPoint::IsAlive, |kind| kind.is_alive());
        let now = boottime();
        let is_at = after(now, self.spec.policy.is_alive_ms);
        self.state = match health {
            Ok(()) => State::On { looks_at: now, is_at, house_at: now },
            Err(_) => State::Failed,
        };
        self.done(call, health.map_err(|f| Fault(self.explain(&f))));
    }

    fn control(&mut self, request: u64, code: u32, input: &str, site: &mut CallSite<'_>) {
        let mut output = String::new();
        let called = match self.state {
            _ if code == CONTROL_OUTPUT => {
                self.recent_output().map(|text| output = text).map_err(Fault)
            }
            State::On { .. } if code == CONTROL_PREPARE => self
                .call(site, EntryPoint::ResourceControl, |kind| {
                    if !kind.prepare(input.is_empty())? {
                        output.push_str(PREPARING);
                    }
                    Ok(())
                })
                .inspect_err(|why| self.remark()(true, format!("it moves unprepared: {why}"))),
            State::On { .. } => self.call(site, EntryPoint::ResourceControl, |kind| {
                kind.control(code, input).map(|text| output = text)
            }),
            _ => Err("it is not online".into()),
        };
        let outcome = called
            .map(|()| output)
            .map_err(|why| format!("resource '{}': {}", self.spec.name, clean(&self.spec, &why.0)));
        // The supervisor is gone only when the process ends.
        let _ = self.shared.notes.send(Note::Controlled { request, outcome });
    }

    fn renew(&mut self, spec: &ResourceSpec, site: &mut CallSite<'_>) {
        if !matches!(self.state, State::On { .. }) {
            return;
        }
        let mut said = None;
        let renewed = self.call(site, EntryPoint::ResourceControl, |kind| {
            said = kind.change(spec)?;
            Ok(())
        });
        match renewed {
            Ok(()) => said.into_iter().for_each(|text| self.remark()(false, text)),
            Err(fault) => return self.fail(&fault),
        }
        if self.kind.as_ref().is_some_and(|kind| kind.has_adopted(spec)) {
            self.report(MonitorEvent::Adopted {
                resource: spec.id,
                properties: spec.properties.clone(),
            });
        }
    }

    fn report(&self, event: MonitorEvent) {
        // The supervisor is gone only when the process ends.
        let _ = self.shared.notes.send(Note::Event(event));
    }

    fn report_concerns(&mut self) {
        if !matches!(self.state, State::Coming { .. } | State::On { .. })
            || self.authority.cancelled()
        {
            return;
        }
        for text in self.kind.as_mut().map(|kind| kind.news()).unwrap_or_default() {
            self.remark()(false, text);
        }
        let mut all = self.kind.as_ref().map(|kind| kind.concerns()).unwrap_or_default();
        all.extend(self.keeper.iter().flat_map(CheckpointWatcher::concerns));
        if all != self.concerns {
            self.concerns.clone_from(&all);
            all.iter_mut().for_each(|concern| concern.what = clean(&self.spec, &concern.what));
            self.report(MonitorEvent::Concerns { resource: self.spec.id, all });
        }
    }

    fn output(&self) -> Option<String> {
        Some(plain_lines(&self.kind.as_ref()?.last_output()?))
    }

    /// A failure's event points here, so its output stays in front of that of the restarted program.
    fn recent_output(&self) -> Result<String, String> {
        match (texts::kept(&self.shared.context.setup.config.run_dir, self.spec.id), self.output())
        {
            (Ok(kept), Some(output))
                if !kept.is_empty() && !output.is_empty() && output != kept =>
            {
                Ok(format!("{kept}\n-- its last failure --\n{output}"))
            }
            (_, Some(output)) if !output.is_empty() => Ok(output),
            (kept, empty) => kept.or_else(|why| empty.ok_or(why)),
        }
    }

    /// Keeps the application's output, and does not quote it: viewers and chats get this text, and the
    /// output may have a password that only the application knows.
    fn explain(&self, fault: &Fault) -> String {
        let context = &self.shared.context;
        let config = &context.setup.config;
        let why = clean(&self.spec, &context.explain(&self.spec, fault));
        let Some(output) = self.output() else { return why };
        texts::keep(&config.run_dir, self.spec.id, &output);
        if output.trim().is_empty() {
            return why;
        }
        format!("{why}; see 'wolfpack resource output {} --node {}'", self.spec.name, config.name)
    }

    /// The fingerprint for the ledger; none if it cannot be held now.
    fn fingerprint(&self) -> Option<u32> {
        if self.kind.as_ref().is_some_and(|kind| kind.can_be_held()) {
            self.spec.hold
        } else {
            None
        }
    }

    /// Lets the guard know whether it can be held. `steady`: it is neither starting nor stopping.
    fn record_hold(&mut self, steady: bool) {
        self.holdable = self.fingerprint();
        if let Err(e) =
            self.shared.context.record_hold(self.spec.id, self.holdable, steady, self.has_long_wait)
        {
            tracing::warn!(resource = self.spec.name, "cannot record whether it can be held: {e}");
        }
    }

    fn begin_stop(&mut self, grace: Duration) {
        self.record_hold(false);
        // `let_go` tries again, and reports a failure.
        let _ = jobs::end_with(&self.shared.context.ledger, self.spec.id, grace);
    }

    /// Tells people something of the resource.
    fn remark(&self) -> impl Fn(bool, String) + Send + use<> {
        let notes = self.shared.notes.clone();
        let spec = self.spec.clone();
        // The supervisor is gone only when the process ends.
        move |trouble, text| {
            drop(notes.send(Note::Remark { resource: spec.id, trouble, text: clean(&spec, &text) }))
        }
    }

    fn end_offline(&mut self, call: u64, ended: Result<(), Fault>, site: &mut CallSite<'_>) {
        // What does not end in order ends hard.
        let outcome = ended.or_else(|fault| {
            tracing::warn!(resource = self.spec.name, "offline failed: {fault}");
            self.terminate(site)
        });
        let outcome = outcome.and_then(|()| self.let_go(site));
        self.close_if(outcome.is_ok(), site);
        self.done(call, outcome);
    }

    fn change(&mut self, spec: ResourceSpec, site: &mut CallSite<'_>) {
        if self.held
            && let Err(fault) = self.terminate(site).and_then(|()| self.let_go(site))
        {
            tracing::error!(resource = self.spec.name, "could not be stopped: {fault}");
        }
        self.close_if(true, site);
        self.spec = spec;
    }

    /// The type forgets the resource.
    fn close_if(&mut self, over: bool, site: &mut CallSite<'_>) {
        if let Some(mut kind) = self.kind.take_if(|_| over) {
            let act = || {
                let closed = catch_unwind(AssertUnwindSafe(|| kind.close()));
                // Dropping is the type's code too.
                let dropped = catch_unwind(AssertUnwindSafe(|| drop(kind)));
                closed.and(dropped)
            };
            if let Err(panic) = site.call(EntryPoint::Close, self.spec.id, act) {
                tracing::error!(
                    resource = self.spec.name,
                    "close panicked: {}",
                    panic_text(&*panic)
                );
            }
        }
    }

    /// The type learns of the resource.
    fn open(&mut self, actor: &Actor, site: &mut CallSite<'_>) -> Result<(), Fault> {
        if self.kind.is_some() {
            return Ok(());
        }
        let spec = &self.spec;
        let context = &self.shared.context;
        let guarded = |act: &mut dyn FnMut() -> Result<Box<dyn ResourceType>, Fault>| {
            catch_unwind(AssertUnwindSafe(act)).unwrap_or_else(|panic| {
                Err(Fault(format!("open panicked: {}", panic_text(&*panic))))
            })
        };
        // Loading foreign code runs some of it.
        site.call(EntryPoint::Startup, spec.id, || kinds::startup(spec, context))?;
        let mut open = || kinds::open(spec, context);
        let kind = site.call(EntryPoint::Open, spec.id, || guarded(&mut open))?;
        *lock(&actor.terminator) = Some(kind.terminator());
        self.kind = Some(kind);
        Ok(())
    }

    fn begin_online(
        &mut self,
        call: u64,
        mode: OnlineMode,
        actor: &Actor,
        site: &mut CallSite<'_>,
    ) {
        if matches!(self.state, State::On { .. }) {
            return self.done(call, Ok(()));
        }
        self.concerns.clear();
        self.has_long_wait = false;
        // Refused before anything is counted, so that the guard is not alarmed for nothing.
        let opened = self.authority.remaining().map(drop).and_then(|()| self.open(actor, site));
        if let Err(fault) = opened {
            let undone = self.let_go(site);
            return self.done(call, Err(and_not_undone(fault.0, undone)));
        }
        self.hold();
        let prepared = self.prepare(mode).and_then(|()| self.open_door());
        let outcome = prepared.and_then(|()| self.put_back(mode, site)).and_then(|()| {
            let authority = Arc::clone(&self.authority);
            self.call(site, EntryPoint::Online, |kind| kind.online(mode, &*authority))
        });
        match outcome.and_then(|()| self.proceed(site, EntryPoint::Online)) {
            Ok(Progress::Pending { again }) => {
                self.state = State::Coming { call, mode, again: boottime() + again };
            }
            Ok(Progress::Done) => self.end_online(call, Ok(()), site),
            Err(fault) => self.end_online(call, Err(fault), site),
        }
    }

    fn end_online(&mut self, call: u64, outcome: Result<(), Fault>, site: &mut CallSite<'_>) {
        let unfit = outcome.is_err() && self.kind.as_ref().is_some_and(|kind| kind.unfit());
        let by = self.kind.as_ref().and_then(|kind| kind.obstacle());
        let outcome = match outcome {
            Ok(()) => {
                let now = boottime();
                let policy = self.spec.policy;
                self.concerns.clear();
                self.meter = self.new_meter();
                self.record_hold(true);
                if self.holdable != self.spec.hold {
                    self.report(MonitorEvent::NotHeld { resource: self.spec.id });
                }
                self.state = State::On {
                    // Resources that came online together are not asked together for ever.
                    looks_at: spread(now, policy.looks_alive_ms, self.spec.id.0.0),
                    is_at: spread(now, policy.is_alive_ms, self.spec.id.0.0),
                    house_at: now,
                };
                Ok(())
            }
            Err(fault) => {
                // Before it is ended: then what the kernel knows of it is gone.
                let why = self.explain(&fault);
                let undone = self.terminate(site).and_then(|()| self.let_go(site));
                if undone.is_ok() && (unfit || by.is_some()) {
                    let resource = self.spec.id;
                    // The supervisor is gone only when the process ends.
                    let _ = self.shared.notes.send(Note::Unfit { call, resource, by, why });
                    return;
                }
                Err(and_not_undone(why, undone))
            }
        };
        let online = outcome.is_ok();
        self.done(call, outcome);
        // Said, not refused: it ran before anybody asked.
        let doubt = self.kind.as_ref().filter(|_| online).and_then(|kind| kind.doubt());
        doubt.into_iter().for_each(|text| self.remark()(true, text));
    }

    fn new_meter(&self) -> Option<Meter> {
        let what = self.spec.properties.get(MEASURE_LOAD)?;
        let entry = self.shared.context.ledger.get(self.spec.id).ok().flatten();
        let Some(
            Held::Application { cgroup: Some(cgroup), .. }
            | Held::Program { cgroup: Some(cgroup), .. },
        ) = entry.map(|entry| entry.what)
        else {
            self.remark()(true, "its load cannot be measured: it has no control group".into());
            return None;
        };
        Some(Meter::new(what, cgroup))
    }

    /// What is measured, else what the type says.
    fn load(&mut self, now: Instant) -> Option<u32> {
        match &mut self.meter {
            Some(meter) => meter.read(now),
            None => self.kind.as_ref()?.load(),
        }
    }

    /// Asks what is pending how far it is.
    fn proceed(
        &mut self,
        site: &mut CallSite<'_>,
        entry_point: EntryPoint,
    ) -> Result<Progress, Fault> {
        let authority = Arc::clone(&self.authority);
        let mut progress = Progress::Done;
        self.call(site, entry_point, |kind| {
            progress = kind.proceed(&*authority)?;
            Ok(())
        })?;
        Ok(progress)
    }

    /// The files that travel with it are what the cluster has, before anything reads them.
    fn put_back(&mut self, mode: OnlineMode, site: &mut CallSite<'_>) -> Result<(), Fault> {
        let remark = self.remark();
        let tell = Box::new(move |text| remark(true, text));
        let spec = &self.spec;
        let setup = &self.shared.context.setup;
        let begin = || {
            super::switching::wait(&setup.config.state_dir, &spec.group, mode, &*self.authority)?;
            CheckpointWatcher::begin(spec, setup, mode, &*self.authority, tell)
        };
        self.keeper = site.call(EntryPoint::Online, spec.id, begin)?;
        self.stamp = Stamp::begin(spec, &setup.config, &*self.authority)?;
        Ok(())
    }

    fn open_door(&mut self) -> Result<(), Fault> {
        // First: a former one takes its path along.
        self.door = None;
        let spec = &self.spec;
        let context = &self.shared.context;
        let open =
            |path| ResourceSocket::open(path, spec, context.own(spec), self.shared.notes.clone());
        self.door = context.socket_of(spec).map(open).transpose()?;
        Ok(())
    }

    /// A start finds nothing of an earlier one.
    fn prepare(&mut self, mode: OnlineMode) -> Result<(), Fault> {
        if mode == OnlineMode::Restore {
            return Ok(());
        }
        let entry = self.shared.context.ledger.get(self.spec.id).map_err(|e| Fault::of(&e))?;
        let Some(entry) = entry else { return Ok(()) };
        tracing::info!(
            resource = self.spec.name,
            "the remains of an earlier start are stopped first"
        );
        kinds::terminator_of(&entry).terminate()
    }

    /// Counted before the lease is checked for the start; see `CallRecorder::hold`.
    fn hold(&mut self) {
        if !self.held {
            self.shared.recorder.hold();
            self.held = true;
            self.shared.context.poke();
        }
    }

    /// Nothing of it runs any more.
    fn let_go(&mut self, site: &mut CallSite<'_>) -> Result<(), Fault> {
        (self.state, self.door) = (State::Off, None);
        self.end_former(site)?;
        // Before anybody learns that it has ended, and starts it elsewhere. Without a lease nothing can be
        // saved any more.
        let keeper = self.keeper.take().filter(|_| self.shared.context.authority());
        keeper.into_iter().for_each(CheckpointWatcher::end);
        self.stamp.take().into_iter().for_each(Stamp::end);
        self.shared.context.record_end(self.spec.id)?;
        if self.held {
            self.shared.recorder.release();
            self.held = false;
        }
        self.shared.context.poke();
        Ok(())
    }

    /// What a former monitor started and this one has not taken over: the type knows nothing of it, if it
    /// could not be opened, or refused before it looked.
    fn end_former(&self, site: &mut CallSite<'_>) -> Result<(), Fault> {
        let entry = self.shared.context.ledger.get(self.spec.id).map_err(|e| Fault::of(&e))?;
        let former = |entry: &Entry| entry.of_this_boot() && entry.monitor != tree::own_id();
        let Some(entry) = entry.filter(former) else { return Ok(()) };
        tracing::warn!(
            resource = self.spec.name,
            "the remains that a former monitor left are stopped"
        );
        let terminator = kinds::terminator_of(&entry);
        site.call(EntryPoint::Terminate, self.spec.id, || terminator.terminate())
    }

    fn terminate(&mut self, site: &mut CallSite<'_>) -> Result<(), Fault> {
        let Some(terminator) = self.kind.as_ref().map(|kind| kind.terminator()) else {
            return Ok(());
        };
        self.call(site, EntryPoint::Terminate, |_| terminator.terminate())
    }

    /// One recorded call. A panic is the type's failure, not the monitor's end.
    fn call(
        &mut self,
        site: &mut CallSite<'_>,
        entry_point: EntryPoint,
        act: impl FnOnce(&mut dyn ResourceType) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let Some(kind) = self.kind.as_mut() else { return Ok(()) };
        let guarded = || catch_unwind(AssertUnwindSafe(|| act(kind.as_mut())));
        site.call(entry_point, self.spec.id, guarded).unwrap_or_else(|panic| {
            Err(Fault(format!("its {entry_point:?} panicked: {}", panic_text(&*panic))))
        })
    }

    fn done(&self, call: u64, outcome: Result<(), Fault>) {
        let outcome = outcome.map_err(|fault| clean(&self.spec, &fault.0));
        // The supervisor is gone only when the process ends.
        let _ = self.shared.notes.send(Note::Done { call, resource: self.spec.id, outcome });
    }
}

/// Why it did not come online, and why it may run all the same.
fn and_not_undone(why: String, undone: Result<(), Fault>) -> Fault {
    match undone {
        Ok(()) => Fault(why),
        Err(also) => Fault(format!("{why}; the start could not be undone either: {also}")),
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}
