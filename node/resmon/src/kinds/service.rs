//! Generic Service: a systemd service unit that runs only where its resource is online.
//!
//! The unit is not a descendant of the guard. At lease end the guard still kills the unit's control
//! group, and has systemd stop the unit before reporting that nothing is left. Meanwhile systemd
//! must not restart it, whatever its `Restart=` setting: see [`drop_in`].
//!
//! A timer or socket unit does its work through the service that it activates. That service's
//! control group is recorded before it exists, and the service is stopped together with the unit.

mod preparation;

use std::cell::Cell;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::Signal;
use wolfpack_host::{boottime, lock};
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_types::api::{ErrorKind, Reply, Request};
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::kinds::generic_service::{self, ServiceProperties};
use wolfpack_types::monitor::{OnlineMode, PREPARATION_MAX, ResourceSpec};
use wolfpack_types::properties::outside;

use self::preparation::Preparation;
use super::Context;
use super::checked::{self, HealthCheck};
use super::program::End;
use crate::action::{Action, Keep, PATH, WORDS_MAX};
use crate::cgroup::Cgroup;
use crate::ledger::Held;
use crate::processes::Processes;
use crate::systemd::interruption::Interruption;
use crate::systemd::permits::{self, Permits};
use crate::systemd::pin::Pin;
use crate::systemd::{self, BUS, State, Unit, drop_in, patiently};
use crate::{delegation, sys, tag, tree};

/// How long the journal may hold up the report of a failure.
const JOURNAL_PATIENCE: Duration = Duration::from_secs(2);

/// How long processes that have left the unit get to end after SIGTERM. systemd does not stop them.
const ESCAPEE_PATIENCE: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(20);

/// Opens a resource.
///
/// # Errors
/// Its properties are wrong.
pub(super) fn open(
    spec: ResourceSpec,
    context: Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    let properties = generic_service::read(&spec.properties).map_err(|e| Fault::of(&e))?;
    let check = properties.check.clone().map(|check| HealthCheck::new(check, &spec, &context, &[]));
    Ok(checked::with(check, Box::new(GenericService::new(spec, properties, context))))
}

/// One service.
pub(super) struct GenericService {
    spec: ResourceSpec,
    name: String,
    context: Arc<Context>,
    end: Arc<End>,
    /// Its main process, if it has one.
    main: Option<(i32, OwnedFd)>,
    /// From its start until it is stopped or has failed.
    pin: Option<Pin>,
    interruption: Option<Interruption>,
    unfit: bool,
    permits: Permits,
    /// The unit by its own name, the service that a timer or socket starts, and their components.
    permitted: Vec<String>,
    /// Of that service, or of the unit.
    cgroup: Option<Cgroup>,
    /// Another daemon does its work.
    is_outside: bool,
    /// At the last look its work was in processes, which systemd would not start again.
    freezable: bool,
    /// What a timer starts leaves work behind that only a stop command ends.
    job_remains: bool,
    /// When it was last brought online, in seconds since 1970.
    online_s: u64,
    /// systemd has not answered the last check.
    is_unchecked: bool,
    /// As it was loaded for the last thorough look.
    unit: Option<Unit>,
    drain: Option<Duration>,
    prepare: Option<Action>,
    preparation: Option<Preparation>,
}

impl GenericService {
    fn new(spec: ResourceSpec, properties: ServiceProperties, context: Arc<Context>) -> Self {
        let end = Arc::new(End::new(spec.id));
        let (name, main) = (properties.unit, None);
        let permits = Permits::new(&context.setup.config.run_dir);
        let prepare = properties.prepare.map(|(program, arguments)| {
            let arguments = Vec::from_iter(arguments.iter().map(|word| word.expose()));
            let mut action = Action::tool(&program, &arguments, PREPARATION_MAX);
            action.environment.extend(context.marks(&spec));
            action
        });
        Self {
            spec,
            name,
            context,
            end,
            main,
            pin: None,
            interruption: None,
            unfit: false,
            permits,
            permitted: Vec::new(),
            cgroup: None,
            is_outside: false,
            freezable: false,
            job_remains: false,
            online_s: 0,
            is_unchecked: false,
            unit: None,
            drain: properties.drain,
            prepare,
            preparation: None,
        }
    }

    /// The service that a timer or socket starts, if the cluster may have it and can end it.
    fn started_by(&self, trigger: &State) -> Result<Option<State>, Fault> {
        let own = &self.name;
        if !systemd::is_trigger(own) {
            return Ok(None);
        }
        let name = match trigger.triggers.as_slice() {
            [name] if name.ends_with(".service") && !trigger.accepts => name,
            _ => {
                return Err(Fault(format!(
                    "{own} must start one service, so that the cluster can end its work; a socket \
                     needs Accept=no"
                )));
            }
        };
        self.adopt(&Self::unit(name)?, drop_in::write).map(Some)
    }

    /// A unit, if the cluster may have it.
    fn unit(name: &str) -> Result<Unit, Fault> {
        let enabled = systemd::enabled(name)
            .map_err(|f| f.while_doing(format_args!("the unit {name} cannot be used")))?;
        if matches!(enabled.as_str(), "masked" | "masked-runtime") {
            return Err(Fault(format!("the unit {name} is masked; run 'systemctl unmask {name}'")));
        }
        if let Some(why) = starts_at_boot(name, &enabled) {
            return Err(Fault(why));
        }
        let unit = Unit::load(name)?;
        match enabled.as_str() {
            // Of another name of a unit nothing else is said.
            "alias" => {
                let own = unit.state()?.id;
                let why = starts_at_boot(&own, &systemd::enabled(&own)?);
                why.map_or(Ok(unit), |why| Err(Fault(format!("{name} is {own}: {why}"))))
            }
            // Such a unit (of an init script) is enabled by being wanted.
            "generated" => match unit.state()?.wanted_by.first() {
                Some(by) => Err(Fault(format!(
                    "the unit {name} is started at boot ({by} wants it), also on a node that does not own it; \
                     run 'systemctl disable {name}' on every node"
                ))),
                None => Ok(unit),
            },
            _ => Ok(unit),
        }
    }

    /// Sees to it that nobody but the cluster starts the unit. Mostly the sentry has done that.
    fn adopt(
        &self,
        unit: &Unit,
        write: fn(&State, &Permits) -> std::io::Result<()>,
    ) -> Result<State, Fault> {
        /// One reload serves all units that start together.
        static RELOAD: Mutex<()> = Mutex::new(());
        let mut state = unit.state()?;
        let failed =
            |e| Fault::of(&e).while_doing(format_args!("writing the drop-in of {}", unit.name));
        write(&state, &self.permits).map_err(failed)?;
        if !drop_in::is_in_force(&state, &self.permits) {
            let _turn = lock(&RELOAD);
            // systemd forgets a unit that nothing refers to, and reads it again by itself.
            state = unit.state()?;
            if !drop_in::is_in_force(&state, &self.permits) {
                // A reload that takes too long still ends, and the next request waits for it.
                systemd::reload().unwrap_or_else(|fault| tracing::warn!("{fault}"));
                state = unit.state()?;
            }
        }
        if !drop_in::is_in_force(&state, &self.permits) {
            tracing::warn!(
                resource = self.spec.name,
                "another drop-in overrides the cluster's: see 'systemctl cat {}'",
                state.id
            );
        }
        Ok(state)
    }

    /// Puts into the database that another daemon does the work, if there is a reason. Returns whether
    /// the resource counts so: a person may have denied it.
    fn declare_outside(
        &self,
        why: Option<String>,
        authority: &dyn Authority,
    ) -> Result<bool, Fault> {
        let Some(why) = why else { return Ok(false) };
        let own = self.context.own(&self.spec);
        let declare = || {
            let status = Request::ResourceStatus { resource: Some(self.spec.name.clone()) };
            let Reply::Resources { resources } = own.ask_freely(&status)? else { return Ok(true) };
            let Some(resource) = resources.first() else { return Ok(true) };
            let is_outside = resource.properties.get(outside::NAME).is_none_or(|is| is != "false");
            delegation::marking(resource, &why)
                .map(|set| own.ask_freely(&set))
                .transpose()
                .map(|_| is_outside)
        };
        loop {
            match declare() {
                Ok(is_outside) => return Ok(is_outside),
                // Functional level 1 lacks the property. The sentry reports that.
                Err(refusal) if refusal.kind == ErrorKind::Invalid => return Ok(true),
                Err(_) => authority.wait(LOOK * 10)?,
            }
        }
    }

    /// Records how it is ended: by its control group, and by systemd.
    fn record(&mut self, service: &State, components: &[State]) -> Result<(), Fault> {
        let paths =
            self.permitted.iter().map(|unit| format!("{}\n", self.permits.path(unit).display()));
        let bus = std::env::var(BUS).into_iter().map(|at| (BUS.into(), at));
        // This very program: see `systemd::stop_unit`.
        let end = Action {
            program: "/proc/self/exe".into(),
            arguments: vec!["--stop-unit".into(), self.name.clone()],
            environment: bus.chain([(permits::VARIABLE.into(), paths.collect())]).collect(),
            timeout: Duration::from_mins(2),
            inside: false,
            process: wolfpack_types::properties::ProcessProperties::default(),
        };
        self.cgroup = systemd::work_of(service, components)?;
        self.end.set(end.clone(), self.cgroup.clone());
        self.context.record(&self.spec, Held::Program { end, cgroup: self.cgroup.clone() })?;
        // Only its stop command can end other work, so the guard must let that run.
        let needs_stop_command = self.is_outside || service.remains && service.work_slice.is_none();
        if needs_stop_command { Ok(()) } else { self.context.record_processes(&self.spec) }
    }

    fn health(&self, state: &State) -> Result<(), Fault> {
        if matches!(state.active.as_str(), "active" | "reloading") {
            return Ok(());
        }
        let why = match state.result.as_str() {
            "" | "success" => String::new(),
            result => format!(", result {result}; see 'journalctl -u {}'", self.name),
        };
        Err(Fault(format!("systemd reports: {} ({}{why})", state.active, state.sub)))
    }

    /// Fails if a unit is still frozen after its start, which systemd has then refused. `unit` may be outdated.
    fn refuse_frozen(&mut self, unit: &State) -> Result<(), Fault> {
        if !unit.is_frozen || !Unit::load(&unit.id)?.state()?.is_frozen {
            return Ok(());
        }
        self.unfit = true;
        Err(Fault(format!(
            "systemd refuses to start {}, because the unit died while it was frozen; reboot this node",
            unit.id
        )))
    }

    fn main_runs(&self) -> bool {
        self.main.as_ref().is_some_and(|(_, fd)| {
            poll(&mut [PollFd::new(fd.as_fd(), PollFlags::POLLIN)], 0_u8) == Ok(0)
        })
    }

    fn watch_main(&mut self, state: &State) {
        // A stop of these ends nothing but processes either, and without a permit a timer starts none.
        let is_inert = systemd::is_trigger(&self.name) && !self.job_remains
            || state.remains && !state.has_stop_command && state.components.is_empty();
        let is_frozen_whole = state.main_pid > 0 && state.restart == "no";
        self.freezable = (is_frozen_whole || is_inert) && !self.is_outside;
        let pid = i32::try_from(state.main_pid).unwrap_or(0);
        // Gone already: the next look says so.
        self.main = (pid > 0).then(|| sys::pidfd_open(pid).ok()).flatten().map(|fd| (pid, fd));
    }
}

/// Why a unit in this state of its file would start on nodes that do not own it, if it would.
fn starts_at_boot(name: &str, enabled: &str) -> Option<String> {
    let what_to_do = match enabled {
        "enabled" => format!("run 'systemctl disable {name}' on every node"),
        "enabled-runtime" if systemd::is_generated(name) && name.starts_with("postgresql@") => {
            "write 'manual' to its start.conf (/etc/postgresql/VERSION/CLUSTER/start.conf) on \
             every node, then run 'systemctl daemon-reload'"
                .to_owned()
        }
        "enabled-runtime" if systemd::is_generated(name) => {
            "a systemd generator of its package enables it, which 'systemctl disable' does not \
             change: change the configuration of that package, then run 'systemctl daemon-reload'"
                .to_owned()
        }
        "enabled-runtime" => format!("run 'systemctl disable --runtime {name}' on every node"),
        _ => return None,
    };
    Some(format!(
        "the unit {name} is enabled: at boot it would start on a node that does not own it; {what_to_do}"
    ))
}

impl ResourceType for GenericService {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        authority.remaining()?;
        self.online_s = std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
        (self.pin, self.interruption, self.is_unchecked) = (None, None, false);
        let wait = |span| authority.wait(span);
        let is_adopted = drop_in::exists(&self.name);
        // Otherwise systemd loads the unit anew for each request.
        let mut pin = Pin::new(&self.name);
        let unit = patiently(&wait, || Self::unit(&self.name));
        self.unfit = unit.is_err();
        let unit = unit?;
        if !is_adopted {
            // `adopt` tries again, and reports a failure.
            let _ = drop_in::write(&patiently(&wait, || unit.state())?, &self.permits);
            // systemd forgets the unit and reads it with its drop-in, which saves a reload of all units.
            drop(pin);
            pin = Pin::new(&self.name);
        }
        let mut state = patiently(&wait, || self.adopt(&unit, drop_in::write))?;
        let started = patiently(&wait, || self.started_by(&state));
        self.unfit = started.is_err();
        let started = started?;
        self.job_remains = started.as_ref().is_some_and(|job| job.remains && job.has_stop_command);
        let mut service = started.clone().unwrap_or_else(|| state.clone());
        self.is_outside = self.declare_outside(delegation::of_service(&service), authority)?;
        let components = patiently(&wait, || systemd::components_of(&service))?;
        for component in &components {
            patiently(&wait, || {
                self.adopt(&Unit::load(&component.id)?, drop_in::write_for_component)
            })?;
        }
        self.permitted =
            started.iter().chain([&state]).chain(&components).map(|unit| unit.id.clone()).collect();
        patiently(&wait, || self.record(&service, &components))?;
        self.end.touch();
        let permitted = self.permitted.iter().try_for_each(|unit| self.permits.grant(unit));
        permitted.map_err(|e| Fault::of(&e).while_doing("permitting its start"))?;
        let runs = self.health(&state).is_ok();
        let works = started.as_ref().is_some_and(|service| !service.is_stopped());
        if (runs || works) && mode != OnlineMode::Restore {
            // Started by hand: perhaps before its disk was there.
            tracing::warn!(resource = self.spec.name, "it is stopped before it is started");
            patiently(&wait, || unit.stop(&wait))?;
            // Its `Slice=` may have changed since that start.
            service.cgroup.clear();
            self.record(&service, &components)?;
        }
        if !runs || mode != OnlineMode::Restore {
            // A component that the guard has killed restarts in vain until it reaches its start limit.
            for component in &components {
                if let Err(fault) = Unit::load(&component.id).and_then(|unit| unit.reset_failed()) {
                    tracing::debug!(resource = self.spec.name, "{fault}");
                }
            }
            authority.remaining()?;
            patiently(&wait, || unit.start())?;
            state = unit.settled(&wait)?;
            for unit in started.iter().chain([&state]).chain(&components) {
                self.refuse_frozen(unit)?;
            }
        }
        self.health(&state)?;
        if self.declare_outside(delegation::of_main_process(&state), authority)? {
            self.is_outside = true;
            self.record(&service, &components)?;
        }
        self.watch_main(&state);
        (self.pin, self.unit) = (pin.or_else(|| Pin::new(&self.name)), Some(unit));
        authority.remaining().map(drop)
    }

    fn offline(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        let (main, _pin) = (self.main.take(), self.pin.take());
        self.preparation = None;
        self.permitted
            .iter()
            .try_for_each(|unit| self.permits.withdraw(unit))
            .map_err(|e| Fault::of(&e))?;
        let wait = |span| {
            std::thread::sleep(span);
            if authority.cancelled() { Err("the call was terminated".into()) } else { Ok(()) }
        };
        let hurry_at = Cell::new(self.drain.map(|span| boottime() + span));
        let drain = |span| {
            if let Some((_, main)) =
                main.as_ref().filter(|_| hurry_at.get().is_some_and(|at| boottime() >= at))
            {
                hurry_at.set(None);
                // It may have ended.
                let _ = sys::pidfd_send_signal(main.as_fd(), Signal::SIGTERM);
            }
            wait(span)
        };
        let state = patiently(&wait, || Unit::load(&self.name)?.stop(&drain))?;
        if self.health(&state).is_ok() {
            return Err("systemd has not stopped it".into());
        }
        if self.cgroup.as_ref().is_some_and(|cgroup| !tag::known_escapees_of(cgroup).is_empty()) {
            let processes = Processes::new(self.spec.id, None, self.cgroup.clone());
            let (asked, until) = (processes.signal(Signal::SIGTERM), boottime() + ESCAPEE_PATIENCE);
            while asked.iter().any(|process| tree::runs(process.id)) && boottime() < until {
                wait(LOOK)?;
            }
        }
        self.end.ended()
    }

    fn unfit(&self) -> bool {
        self.unfit
    }

    fn can_be_held(&self) -> bool {
        self.freezable && self.end.has_cgroup()
    }

    /// All properties of a unit cost systemd and the bus many times as much as one.
    fn looks_alive(&mut self) -> Result<(), Fault> {
        let is_calm = self.main_runs() && self.interruption.is_none() && !self.is_unchecked;
        match self.unit.as_ref().filter(|_| is_calm).map(Unit::is_active) {
            Some(Ok(true)) => Ok(()),
            Some(Err(_)) => {
                self.is_unchecked = true;
                Ok(())
            }
            _ => self.is_alive(),
        }
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        let known = self.interruption.take();
        let asked = Unit::load(&self.name).and_then(|unit| self.unit.insert(unit).state());
        // A reload of systemd says nothing about the unit.
        self.is_unchecked = asked.is_err() && (self.main.is_none() || self.main_runs());
        if self.is_unchecked {
            return Ok(());
        }
        let state = asked?;
        self.watch_main(&state);
        let Err(fault) = self.health(&state) else { return Ok(()) };
        // A hold would not keep systemd from starting new processes.
        (self.main, self.freezable) = (None, false);
        let (now, limit) =
            (boottime(), Duration::from_millis(self.spec.policy.pending_timeout_ms.into()));
        let interruption =
            Interruption::follow(known, &state, now, limit).filter(|_| self.pin.is_some());
        let Some(interruption) = interruption else {
            // The next check must not take the same state for a new interruption.
            self.pin = None;
            return Err(fault);
        };
        self.interruption.insert(interruption).wait(now)
    }

    fn is_interrupted(&self) -> bool {
        self.interruption.is_some()
    }

    fn concerns(&self) -> Vec<Concern> {
        let interrupted = self.interruption.map(|interruption| interruption.concern.to_owned());
        let outdated = self.main.as_ref().and_then(|main| tree::outdated(main.0));
        let unchecked = self
            .is_unchecked
            .then(|| "systemd does not answer, so only its main process is watched".into());
        [ConcernKind::Other.of(interrupted.or(unchecked)), ConcernKind::Program.of(outdated)]
            .concat()
    }

    fn prepare(&mut self, is_first: bool) -> Result<bool, Fault> {
        if is_first {
            self.preparation = self.prepare.clone().map(Preparation::start).transpose()?;
        }
        self.preparation.as_ref().map_or(Ok(true), |p| Ok(p.outcome().transpose()?.is_some()))
    }

    fn last_output(&self) -> Option<String> {
        let (since, unit) =
            (format!("--since=@{}", self.online_s), format!("_SYSTEMD_UNIT={}", self.name));
        let journal = Action {
            program: "journalctl".into(),
            arguments: ["-qb", "--reverse", "--lines=30", "--output=cat", &since, &unit]
                .map(Into::into)
                .into(),
            environment: [("PATH".into(), PATH.into())].into(),
            timeout: JOURNAL_PATIENCE,
            inside: false,
            process: wolfpack_types::properties::ProcessProperties::default(),
        };
        // With --since, only --reverse makes --lines count from the end.
        let newest_first = journal.run(None, Keep::Output(WORDS_MAX), &|| Ok(())).ok()?.text();
        Some(newest_first.lines().rev().collect::<Vec<_>>().join("\n"))
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.end) as Arc<dyn Terminator>
    }

    fn watch(&self) -> Option<BorrowedFd<'_>> {
        self.main.as_ref().map(|(_, fd)| fd.as_fd())
    }

    fn watch_changes(&self) -> bool {
        true
    }
}
