//! Supervises the guard and the monitors while the service runs. A dead monitor's crash record
//! assigns the blame, and the monitor is restarted. A hung monitor is killed. A lost or silent
//! guard ends this instance.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::time::Duration;

use wolfpack_core::{ExitReason, Input};
use wolfpack_host::boottime;
use wolfpack_resource::rpc::RpcError;
use wolfpack_types::hold::HoldEvent;
use wolfpack_types::monitor::{
    DEFAULT_MONITOR, GuardEvent, MONITOR_PROTOCOL, MonitorCommand, MonitorEvent, Obstacle,
};
use wolfpack_types::{Instant, NodeInc};

use crate::effects::Effects;
use crate::guard::Supervised;
use crate::monitor::Monitor;
use crate::post::Post;

/// A monitor that closed its socket and does not die hangs.
const MONITOR_DEATH: Duration = Duration::from_secs(5);
/// A monitor that lived for less is restarted with growing delays.
const MONITOR_STABLE: Duration = Duration::from_secs(10);
const MONITOR_DELAY_MAX: Duration = Duration::from_secs(5);
/// A monitor that says nothing in the section for so long hangs as a whole. It says so every second.
const MONITOR_SILENCE: Duration = Duration::from_secs(60);
/// A monitor that the guard did not start is asked for again.
const ASK_AGAIN: Duration = Duration::from_secs(10);
/// How often that is looked at.
const LOOK: Duration = Duration::from_secs(5);
/// A guard that says nothing for less is only late.
const GUARD_TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// What is known of one monitor.
#[derive(Debug)]
struct Watched {
    pid: u32,
    /// When it was started.
    since: Instant,
    /// Its socket is closed, or it was told to end: when it must have died.
    death: Option<Instant>,
    /// It is dead: when it is started again.
    start: Option<Instant>,
    delay: Duration,
    /// It was told to die because it hangs.
    ending: bool,
    /// It was asked for, and has never run.
    new: bool,
}

impl Watched {
    const fn new(pid: u32, now: Instant) -> Self {
        Self {
            pid,
            since: now,
            death: None,
            start: None,
            delay: Duration::ZERO,
            ending: false,
            new: false,
        }
    }
}

/// What is known of guard and monitors.
#[derive(Debug)]
pub(crate) struct Supervision {
    me: NodeInc,
    notify: Post<Supervised>,
    /// Monitors started so far: tells their messages apart.
    generation: u64,
    monitors: BTreeMap<u32, Watched>,
    /// When the monitors' beats are looked at next.
    look: Instant,
    /// The monitors are frozen.
    held: bool,
    /// The guard's beat, if it was too old at the last look.
    silent_beat: Option<Instant>,
    /// The guard has said that everything of this instance is ended.
    pub(crate) ended: bool,
}

impl Supervision {
    /// For the instance `me`, whose first monitor (process `pid`) has just been started.
    pub(crate) fn new(me: NodeInc, notify: Post<Supervised>, pid: u32, now: Instant) -> Self {
        let monitors = BTreeMap::from([(DEFAULT_MONITOR, Watched::new(pid, now))]);
        Self {
            me,
            notify,
            generation: 0,
            monitors,
            look: now + LOOK,
            held: false,
            silent_beat: None,
            ended: false,
        }
    }

    /// What is due by the clock, and monitors that are wanted for the first time.
    pub(crate) fn due(&mut self, effects: &Effects, now: Instant) -> Option<ExitReason> {
        let lost = |e| Some(ExitReason::Fenced(format!("the guard does not accept commands: {e}")));
        for &number in effects.wanted_monitors.keys() {
            let new = || Watched { start: Some(now), new: true, ..Watched::new(0, now) };
            self.monitors.entry(number).or_insert_with(new);
        }
        for (&number, watched) in &mut self.monitors {
            if watched.death.is_some_and(|at| now >= at) {
                let why = format!("resource monitor {number} hangs and does not stop");
                return Some(ExitReason::Fenced(why));
            }
            if watched.start.is_some_and(|at| now >= at) {
                // A guard that refuses is asked again; one that has started it answers at once.
                watched.start = Some(now + ASK_AGAIN);
                if let Err(e) = effects.guard.start_monitor(number) {
                    return lost(e);
                }
            }
        }
        if now >= self.look {
            // Monitors cannot go round during a hold, or while the whole machine stands still.
            let judges = !self.held && now.since(self.look) < LOOK;
            self.look = now + LOOK;
            if judges {
                for (&number, watched) in self.monitors.iter_mut() {
                    if let Err(e) = end_if_silent(effects, number, watched, now) {
                        return lost(e);
                    }
                }
            }
        }
        None
    }

    /// When [`Supervision::due`] has something to do.
    pub(crate) fn deadline(&self) -> Instant {
        let of = |w: &Watched| w.start.unwrap_or(Instant::FAR).min(w.death.unwrap_or(Instant::FAR));
        self.monitors.values().map(of).fold(self.look, Instant::min)
    }

    /// A guard that stands still would not end anything at lease end. Generous, because the kernel's
    /// own hand (the timeout of the address) acts meanwhile and a busy machine is no dead guard.
    /// Called once a second.
    pub(crate) fn guard_silent(&mut self, effects: &Effects, now: Instant) -> Option<ExitReason> {
        let times = &effects.config.times;
        let beat = effects.guard.last_beat();
        let timeout = ((times.lease + times.margin) * 2).max(GUARD_TIMEOUT_MIN);
        let silent = (beat != Instant::ZERO && now.since(beat) > timeout).then_some(beat);
        // Twice: after a stall of the whole machine the service may just have woken first.
        let again = std::mem::replace(&mut self.silent_beat, silent) == silent;
        silent.filter(|_| again).map(|beat| {
            let ms = now.since(beat).as_millis();
            ExitReason::Fenced(format!("no answer from the guard for {ms} ms"))
        })
    }

    /// Frozen monitors cannot show that they live, so their silence counts from the thaw.
    fn on_hold(&mut self, effects: &Effects, event: &HoldEvent) {
        self.held = *event == HoldEvent::Held;
        self.look = boottime() + LOOK;
        if *event == HoldEvent::Thawed {
            effects.monitors.values().for_each(|monitor| monitor.send(MonitorCommand::Thawed));
        }
    }

    /// Takes what guard and monitors say.
    pub(crate) fn hear(
        &mut self,
        effects: &mut Effects,
        said: Supervised,
    ) -> Result<Option<Input>, ExitReason> {
        let number_of = |effects: &Effects, generation: u64| {
            let mut all = effects.monitors.iter();
            all.find(|(_, m)| m.generation == generation).map(|(&number, _)| number)
        };
        match said {
            Supervised::GuardLost(why) => {
                Err(ExitReason::Fenced(format!("lost the connection to the guard: {why}")))
            }
            Supervised::GuardHangs => {
                Err(ExitReason::Fenced("the lease has expired, and the guard hangs".into()))
            }
            Supervised::Guard(event, fds) => self.on_guard(effects, event, fds),
            Supervised::Monitor { generation, event } => Ok(number_of(effects, generation)
                .and_then(|number| on_monitor(effects, number, event))),
            Supervised::MonitorLost { generation, why } => {
                if let Some(number) = number_of(effects, generation) {
                    tracing::error!("lost the connection to resource monitor {number}: {why}");
                    effects.monitors.remove(&number);
                    if let Some(watched) = self.monitors.get_mut(&number) {
                        watched.death = Some(boottime() + MONITOR_DEATH);
                    }
                }
                Ok(None)
            }
        }
    }

    fn on_guard(
        &mut self,
        effects: &mut Effects,
        event: GuardEvent,
        fds: Vec<OwnedFd>,
    ) -> Result<Option<Input>, ExitReason> {
        match event {
            GuardEvent::MonitorEnded { number, how } if self.monitors.contains_key(&number) => {
                tracing::error!("resource monitor {number} has stopped: {how}");
                effects.monitors.remove(&number);
                let now = boottime();
                let watched = self.monitors.entry(number).or_insert_with(|| Watched::new(0, now));
                (watched.death, watched.ending) = (None, false);
                if now.since(watched.since) >= MONITOR_STABLE {
                    watched.delay = Duration::ZERO;
                }
                watched.start = Some(now + watched.delay);
                watched.delay =
                    (watched.delay * 2 + Duration::from_millis(100)).min(MONITOR_DELAY_MAX);
                // Before the next monitor clears it.
                let blame = effects.guard.blame(number);
                Ok(Some(Input::Monitor(MonitorEvent::Crashed { monitor: number, blame, how })))
            }
            GuardEvent::MonitorStarted { number, pid } if self.monitors.contains_key(&number) => {
                self.on_started(effects, number, pid, fds)
            }
            GuardEvent::Terminated { me, why, left } if me == self.me => {
                self.ended = left.is_empty();
                Ok(Some(Input::Monitor(MonitorEvent::Terminated { why, left })))
            }
            GuardEvent::Hold(event) => {
                self.on_hold(effects, &event);
                Ok(Some(Input::Hold(event)))
            }
            GuardEvent::Watchdog(state) => Ok(Some(Input::Watchdog(state))),
            other => {
                tracing::warn!("unexpected message from the guard: {other:?}");
                Ok(None)
            }
        }
    }

    fn on_started(
        &mut self,
        effects: &mut Effects,
        number: u32,
        pid: u32,
        fds: Vec<OwnedFd>,
    ) -> Result<Option<Input>, ExitReason> {
        self.generation += 1;
        let socket = fds.into_iter().next().ok_or_else(|| {
            ExitReason::Fenced("the guard started a monitor without a socket".into())
        })?;
        let now = boottime();
        let watched = self.monitors.entry(number).or_insert_with(|| Watched::new(pid, now));
        let new = std::mem::take(&mut watched.new);
        (watched.pid, watched.since, watched.start) = (pid, now, None);
        tracing::info!("resource monitor {number} runs (pid {pid})");
        let mut first = effects.wanted_monitors.remove(&number).unwrap_or_default();
        if !new {
            // After a death the core asks anew by itself.
            first.clear();
        }
        let notify = self.notify.clone();
        let monitor = Monitor::start(socket, self.me, self.generation, first, notify)
            .map_err(|e| ExitReason::Fenced(format!("the resource monitor cannot be used: {e}")))?;
        effects.monitors.insert(number, monitor);
        Ok((!new).then_some(Input::Monitor(MonitorEvent::Restarted { monitor: number })))
    }
}

/// A monitor that does not go round any more watches nothing: it is replaced.
fn end_if_silent(
    effects: &Effects,
    number: u32,
    watched: &mut Watched,
    now: Instant,
) -> Result<(), RpcError> {
    let runs = effects.monitors.contains_key(&number) && !watched.ending;
    let beat = effects.guard.monitor_beat(number).max(watched.since);
    if !runs || now.since(beat) < MONITOR_SILENCE {
        return Ok(());
    }
    // A thread that the kernel does not let die keeps its socket open, too.
    (watched.ending, watched.death) = (true, Some(now + MONITOR_DEATH));
    tracing::error!(
        "resource monitor {number} (process {}) hangs: no answer for {} ms; it is replaced",
        watched.pid,
        now.since(beat).as_millis()
    );
    effects.guard.end_monitor(number)
}

fn on_monitor(effects: &Effects, number: u32, event: MonitorEvent) -> Option<Input> {
    match event {
        MonitorEvent::Hello { version: MONITOR_PROTOCOL } => None,
        MonitorEvent::Hello { version } => {
            tracing::error!(
                "the resource monitor uses protocol version {version}, not {MONITOR_PROTOCOL}: \
                 install wolfpackd and wolfpack-resmon of the same release"
            );
            if let Some(monitor) = effects.monitors.get(&number) {
                monitor.give_up();
            }
            None
        }
        // These two are this service's own words.
        MonitorEvent::Crashed { .. } | MonitorEvent::Restarted { .. } => None,
        event @ MonitorEvent::Blocked { by: Obstacle::Here, .. } => {
            crate::missing_disks::suspect();
            Some(Input::Monitor(event))
        }
        event => Some(Input::Monitor(event)),
    }
}
