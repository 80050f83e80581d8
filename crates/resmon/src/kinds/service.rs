//! Generic Service: a systemd service unit that runs only where its resource is online.
//!
//! The unit is not a descendant of the guard. At lease end the guard still kills the unit's control
//! group, and has systemd stop the unit before reporting that nothing is left. Under a lease
//! systemd applies the unit's own `Restart=`, and without one it restarts nothing: see [`drop_in`].
//!
//! A timer or socket unit does its work through the service that it activates. That service's
//! control group is recorded before it exists, and the service is stopped together with the unit.

mod preparation;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::Signal;
use wolfpack_admin::api::{ErrorKind, Reply, Request};
use wolfpack_host::{boottime, lock};
use wolfpack_kinds::generic_service::{self, ServiceProperties};
use wolfpack_kinds::properties::outside;
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_supervision::action::{Action, Keep, PATH, WORDS_MAX};
use wolfpack_supervision::cgroup::Cgroup;
use wolfpack_supervision::ledger::{Entry, Held};
use wolfpack_supervision::processes::Processes;
use wolfpack_supervision::systemd::components::{self, Component, Resources};
use wolfpack_supervision::systemd::interruption::{CRASHES_MAX, Crashes, Interruption, Stage};
use wolfpack_supervision::systemd::permits::{self, Permits};
use wolfpack_supervision::systemd::pin::Pin;
use wolfpack_supervision::systemd::{self, BUS, State, Unit, drop_in, sessions, with_retries};
use wolfpack_supervision::tag::{self, ESCAPEE_TIMEOUT};
use wolfpack_supervision::{sys, tree};
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::monitor::{OnlineMode, PREPARATION_MAX, ResourceSpec};
use wolfpack_types::policy::RestartAction;

use self::preparation::Preparation;
use super::Context;
use super::checked::{self, HealthCheck};
use super::program::End;
use crate::delegation;

/// How long the journal may hold up the report of a failure.
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a start waits for the unit's own restarts.
const RETRIES_MAX: Duration = Duration::from_secs(30);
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
    crashes: Crashes,
    news: Vec<String>,
    has_activators: bool,
    /// Only its status says whether a person has stopped that work.
    has_work_slice: bool,
    unfit: bool,
    permits: Permits,
    /// The service that a timer or socket starts, the unit by its own name, and its activators.
    own: Vec<String>,
    components: Vec<Component>,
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
        let name = properties.unit;
        let main = None;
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
            crashes: Crashes::default(),
            news: Vec::new(),
            has_activators: false,
            has_work_slice: false,
            unfit: false,
            permits,
            own: Vec::new(),
            components: Vec::new(),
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
        self.adopt(Self::unit(name)?.1, drop_in::write).map(Some)
    }

    /// A unit, if systemd can start it.
    fn unit(name: &str) -> Result<(Unit, State), Fault> {
        let unit = Unit::load(name)?;
        let state = unit.state()?;
        match &*state.load_state {
            "loaded" => Ok((unit, state)),
            "masked" => {
                Err(Fault(format!("the unit {name} is masked; run 'systemctl unmask {name}'")))
            }
            "not-found" => Err(Fault(format!("the unit {name} cannot be used: it does not exist"))),
            _ => {
                Err(Fault(format!("the unit {name} cannot be used: see 'systemctl status {name}'")))
            }
        }
    }

    /// Installs the unit's start guard. Mostly the sentry has done that.
    fn adopt(
        &self,
        mut state: State,
        write: impl Fn(&State, &Permits) -> std::io::Result<()>,
    ) -> Result<State, Fault> {
        /// One reload serves all units that start together.
        static RELOAD: Mutex<()> = Mutex::new(());
        let failed =
            |e| Fault::of(&e).while_doing(format_args!("writing the drop-in of {}", state.id));
        write(&state, &self.permits).map_err(failed)?;
        if !drop_in::is_in_force(&state, &self.permits) {
            let unit = Unit::load(&state.id)?;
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

    fn adopt_component(&self, component: &Component) -> Result<(), Fault> {
        let write = |_: &State, permits: &Permits| {
            drop_in::write_for_component(component, &self.name, permits)
        };
        self.adopt(component.state.clone(), write).map(drop)
    }

    fn permitted(&self) -> impl Iterator<Item = &String> {
        self.own.iter().chain(self.components.iter().map(|component| &component.state.id))
    }

    fn resources(&self) -> Result<Resources, Fault> {
        let status = Request::ResourceStatus { resource: None };
        match self.context.own(&self.spec).ask_freely(&status) {
            Ok(Reply::Resources { resources }) => Ok(Resources::new(&resources, &self.spec.group)),
            Ok(_) => Err("the cluster service has not listed the resources".into()),
            Err(refusal) => Err(Fault(refusal.what)),
        }
    }

    /// The units that other resources run on this node.
    fn units_of_others(&self) -> Result<BTreeSet<String>, Fault> {
        let (entries, _) = self.context.ledger.all().map_err(|e| Fault::of(&e))?;
        let others = entries.iter().filter(|e| e.resource != self.spec.id && e.of_this_boot());
        Ok(others.flat_map(Entry::units).map(Into::into).collect())
    }

    /// Follows the edits of units while the resource runs. Before a stop it gives up the components
    /// that it shares, so that the last of their resources stops them.
    fn renew_components(&mut self, is_stopping: bool) -> Result<(), Fault> {
        let Some(name) = self.own.first() else { return Ok(()) };
        let service = Unit::load(name)?.state()?;
        // Its file is gone or broken, and what it has started still runs.
        if service.load_state != "loaded" {
            return Ok(());
        }
        let mut found = components::of(&service, || self.resources())?;
        if found.is_empty() && self.components.is_empty() {
            return Ok(());
        }
        let names = |all: &[Component]| BTreeSet::from_iter(all.iter().map(|c| c.state.id.clone()));
        let turn = drop_in::take_turn().map_err(|e| Fault::of(&e))?;
        let of_others = self.units_of_others()?;
        let before = names(&self.components);
        if is_stopping {
            found.retain(|component| !of_others.contains(&component.state.id));
        }
        let now = names(&found);
        if now == before {
            return Ok(());
        }
        let entry = self.context.ledger.get(self.spec.id).map_err(|e| Fault::of(&e))?;
        let has_long_wait = entry.is_some_and(|entry| entry.has_long_wait);
        let former = std::mem::replace(&mut self.components, found);
        self.record(&service).inspect_err(|_| self.components = former)?;
        drop(turn);
        for unit in before.difference(&now).filter(|unit| !of_others.contains(*unit)) {
            self.permits.withdraw(unit).map_err(|e| Fault::of(&e))?;
        }
        if is_stopping {
            return Ok(());
        }
        let fingerprint = if self.can_be_held() { self.spec.hold } else { None };
        let recorded = self.context.record_hold(self.spec.id, fingerprint, true, has_long_wait);
        recorded.map_err(|e| Fault::of(&e))?;
        for component in self.components.iter().filter(|c| !before.contains(&c.state.id)) {
            self.permits.grant(&component.state.id, None).map_err(|e| Fault::of(&e))?;
            self.adopt_component(component)?;
        }
        Ok(())
    }

    fn try_to_renew_components(&mut self, is_stopping: bool) {
        if let Err(fault) = self.renew_components(is_stopping) {
            tracing::warn!(resource = self.spec.name, "its components stay as they were: {fault}");
        }
    }

    /// Stops the unit, and then its components, except these. Returns how the unit is then.
    fn stop(
        &self,
        spared: &BTreeSet<String>,
        wait: &dyn Fn(Duration) -> Result<(), Fault>,
    ) -> Result<State, Fault> {
        let state = Unit::load(&self.name)?.stop(wait)?;
        for Component { state, .. } in &self.components {
            if !spared.contains(&state.id) {
                systemd::stop_component(&state.id, wait)?;
            }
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
                // Asking again would not help. The sentry reports the unit.
                Err(refusal) if refusal.kind == ErrorKind::Invalid => return Ok(true),
                Err(_) => authority.wait(LOOK * 10)?,
            }
        }
    }

    /// Records how it is ended: by its control group, and by systemd.
    fn record(&mut self, service: &State) -> Result<(), Fault> {
        let paths = self.permitted().map(|unit| format!("{}\n", self.permits.path(unit).display()));
        let bus = std::env::var(BUS).into_iter().map(|at| (BUS.into(), at));
        // This very program: see `systemd::stop_unit`.
        let end = Action {
            program: "/proc/self/exe".into(),
            arguments: vec!["--stop-unit".into(), self.name.clone()],
            environment: bus.chain([(permits::VARIABLE.into(), paths.collect())]).collect(),
            timeout: Duration::from_mins(2),
            inside: false,
            process: wolfpack_kinds::properties::ProcessProperties::default(),
        };
        self.cgroup = systemd::work_of(service, &self.components)?;
        self.end.set(end.clone(), self.cgroup.clone());
        self.context.record(&self.spec, Held::Program { end, cgroup: self.cgroup.clone() })?;
        // Only its stop command can end other work, so the guard must let that run.
        let needs_stop_command = self.is_outside || service.remains && service.work_slice.is_none();
        if needs_stop_command { Ok(()) } else { self.context.record_processes(&self.spec) }
    }

    /// `service`: the unit that does the work, and whose processes have the tag.
    fn permit(&self, service: &State) -> std::io::Result<()> {
        let end_sessions = sessions::command(service)?;
        self.permitted().try_for_each(|unit| {
            self.permits.grant(unit, end_sessions.as_deref().filter(|_| *unit == service.id))
        })
    }

    fn health(&self, state: &State) -> Result<(), Fault> {
        if state.is_active() {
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
        if !unit.is_frozen {
            return Ok(());
        }
        let loaded = Unit::load(&unit.id)?;
        match loaded.state()? {
            state if !state.is_frozen => return Ok(()),
            // systemd 252 starts it, and only goes on calling it frozen.
            state if state.is_active() => return loaded.thaw(),
            _ => {}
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

    fn count_crashes(&mut self, state: &State) -> Result<(), Fault> {
        if !self.crashes.note(state, boottime()) {
            return Ok(());
        }
        let policy = &self.spec.policy;
        let may_restart =
            policy.restart_threshold > 0 && policy.restart_action != RestartAction::None;
        let what = format!("result {}; see 'journalctl -u {}'", state.result, self.name);
        match self.crashes.count {
            _ if !may_restart => Err(Fault(format!("it has crashed, {what}"))),
            count @ CRASHES_MAX.. => {
                Err(Fault(format!("it has crashed {count} times in a row, {what}")))
            }
            _ => {
                self.news.push(format!("systemd restarts it after a crash, {what}"));
                Ok(())
            }
        }
    }

    /// The first attempts may fail, such as while a database starts beside it, and systemd tries again.
    fn await_start(
        &mut self,
        unit: &Unit,
        wait: &dyn Fn(Duration) -> Result<(), Fault>,
    ) -> Result<State, Fault> {
        let mut first_failure = None;
        loop {
            let state = unit.settled(wait)?;
            if !state.awaits_restart()
                || state.result == "success"
                || boottime().since(*first_failure.get_or_insert_with(boottime)) >= RETRIES_MAX
            {
                return Ok(state);
            }
            self.count_crashes(&state)?;
            wait(Duration::from_millis(100))?;
        }
    }

    /// Fails when it is the cluster's turn to start the unit.
    fn follow(&mut self, known: Option<Interruption>, state: &State) -> Result<(), Fault> {
        if state.is_active() && !state.work_is_stopped {
            return Ok(());
        }
        let limit = Duration::from_millis(self.spec.policy.pending_timeout_ms.into());
        self.interruption =
            Interruption::follow(known, state, boottime(), limit).filter(|_| self.pin.is_some());
        match self.interruption {
            Some(interruption) if interruption.is_over() => {
                Err("a package's script has stopped it, and has not started it again".into())
            }
            Some(_) => Ok(()),
            // It has ended for lack of work, and starts again on demand.
            None if self.has_activators && state.active == "inactive" => Ok(()),
            None => self.health(state),
        }
    }

    fn watch_main(&mut self, state: &State) {
        // A stop of these ends nothing but processes either, and without a permit a timer starts none.
        let is_inert = systemd::is_trigger(&self.name) && !self.job_remains
            || state.remains && !state.has_stop_command && self.components.is_empty();
        let is_frozen_whole = state.main_pid > 0 && drop_in::guards_restarts(state, &self.permits);
        self.freezable = !self.is_outside
            && match self.interruption.map(|interruption| interruption.stage) {
                None => state.is_active() && (is_frozen_whole || is_inert),
                // Otherwise a hold would end the stop, perhaps in the middle of a restore.
                Some(Stage::Stopped) => true,
                // systemd is about to start processes, which would end the hold of the whole node.
                Some(_) => false,
            };
        self.has_work_slice = state.work_slice.is_some();
        let pid = i32::try_from(state.main_pid).unwrap_or(0);
        // Gone already: the next look says so.
        self.main = (pid > 0).then(|| sys::pidfd_open(pid).ok()).flatten().map(|fd| (pid, fd));
    }
}

impl ResourceType for GenericService {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        authority.remaining()?;
        self.online_s = std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
        (self.pin, self.interruption, self.crashes, self.is_unchecked) = Default::default();
        let wait = |span| authority.wait(span);
        let is_adopted = drop_in::exists(&self.name);
        // Otherwise systemd loads the unit anew for each request.
        let mut pin = Pin::new(&self.name);
        let unit = with_retries(&wait, || Self::unit(&self.name));
        self.unfit = unit.is_err();
        let (unit, mut state) = unit?;
        if !is_adopted {
            // `adopt` tries again, and reports a failure.
            let _ = drop_in::write(&state, &self.permits);
            // systemd forgets a disabled unit and reads it with its drop-in, which saves a reload of all units.
            drop(pin);
            pin = Pin::new(&self.name);
        }
        state = with_retries(&wait, || self.adopt(state.clone(), drop_in::write))?;
        let started = with_retries(&wait, || self.started_by(&state));
        self.unfit = started.is_err();
        let started = started?;
        self.job_remains = started.as_ref().is_some_and(|job| job.remains && job.has_stop_command);
        let mut service = started.clone().unwrap_or_else(|| state.clone());
        self.components = with_retries(&wait, || {
            components::of(&service, || {
                loop {
                    match self.resources() {
                        Ok(resources) => break Ok(resources),
                        Err(_) => wait(LOOK * 10)?,
                    }
                }
            })
        })?;
        let components = Vec::from_iter(self.components.iter().map(|c| c.state.clone()));
        let why = [&service].into_iter().chain(&components).find_map(delegation::of_service);
        self.is_outside = self.declare_outside(why, authority)?;
        let activators = with_retries(&wait, || systemd::activators_of(&service))?;
        self.has_activators = started.is_none() && !activators.is_empty();
        for part in self.components.iter().chain(&activators) {
            with_retries(&wait, || self.adopt_component(part))?;
        }
        let own = started.iter().chain([&state]).chain(activators.iter().map(|a| &a.state));
        self.own = own.clone().map(|unit| unit.id.clone()).collect();
        let all = Vec::from_iter(own.chain(&components));
        // A unit that the guard has killed restarts in vain until it reaches its start limit.
        let limited = all.iter().filter(|unit| unit.restarts || unit.active == "failed");
        let limited = Vec::from_iter(limited.map(|unit| unit.id.clone()));
        with_retries(&wait, || self.record(&service))?;
        self.end.touch();
        // Without its permit, a former monitor has not come as far as the start.
        let was_started = self.permits.path(&state.id).exists();
        self.permit(&service).map_err(|e| Fault::of(&e).while_doing("permitting its start"))?;
        let runs = state.is_active();
        let shared = if components.is_empty() { BTreeSet::new() } else { self.units_of_others()? };
        let works =
            all.iter().any(|u| u.id != state.id && !u.is_stopped() && !shared.contains(&u.id));
        if (runs || works) && mode != OnlineMode::Restore {
            // Started by hand: perhaps before its disk was there.
            tracing::warn!(resource = self.spec.name, "it is stopped before it is started");
            with_retries(&wait, || self.stop(&shared, &wait))?;
            // Its `Slice=` may have changed since that start.
            service.cgroup.clear();
            self.record(&service)?;
        }
        if mode == OnlineMode::Restore && was_started && !self.has_activators {
            self.interruption = Interruption::found(&state, boottime());
        }
        if !runs && self.interruption.is_none() || mode != OnlineMode::Restore {
            for name in &limited {
                if let Err(fault) = Unit::load(name).and_then(|unit| unit.reset_failed()) {
                    tracing::debug!(resource = self.spec.name, "{fault}");
                }
            }
            authority.remaining()?;
            for activator in &activators {
                with_retries(&wait, || Unit::load(&activator.state.id)?.start())?;
            }
            with_retries(&wait, || unit.start())?;
            crate::monitor::make_way();
            state = self.await_start(&unit, &wait)?;
            for unit in started.iter().chain([&state]).chain(&components) {
                self.refuse_frozen(unit)?;
            }
        }
        // A worker may have finished its first run already.
        if state.awaits_restart() && state.result == "success" {
            self.interruption = Interruption::follow(None, &state, boottime(), Duration::MAX);
        }
        if self.interruption.is_none() {
            self.health(&state)?;
        }
        let why = with_retries(&wait, || {
            delegation::of_running(&state, components.iter(), self.cgroup.as_ref())
        })?;
        if self.declare_outside(why, authority)? {
            self.is_outside = true;
            self.record(&service)?;
        }
        self.watch_main(&state);
        (self.pin, self.unit) = (pin.or_else(|| Pin::new(&self.name)), Some(unit));
        authority.remaining().map(drop)
    }

    fn offline(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        let main = self.main.take();
        let _pin = self.pin.take();
        self.preparation = None;
        self.try_to_renew_components(true);
        self.permitted()
            .try_for_each(|unit| self.permits.withdraw(unit))
            .map_err(|e| Fault::of(&e))?;
        let wait = |span| {
            std::thread::sleep(span);
            if authority.cancelled() { Err("the call was terminated".into()) } else { Ok(()) }
        };
        let hurry_at = Cell::new(self.drain.map(|span| boottime() + span));
        let drain = |span| {
            if let Some((_, main)) = main.as_ref()
                && hurry_at.get().is_some_and(|at| boottime() >= at)
            {
                hurry_at.set(None);
                // It may have ended.
                let _ = sys::pidfd_send_signal(main.as_fd(), Signal::SIGTERM);
            }
            wait(span)
        };
        let state = with_retries(&wait, || self.stop(&BTreeSet::new(), &drain))?;
        if state.is_active() {
            return Err("systemd has not stopped it".into());
        }
        if self.cgroup.as_ref().is_some_and(|cgroup| !tag::known_escapees_of(cgroup).is_empty()) {
            let processes = Processes::new(self.spec.id, None, self.cgroup.clone());
            let asked = processes.signal(Signal::SIGTERM);
            let until = boottime() + ESCAPEE_TIMEOUT;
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
        let is_calm = self.main_runs()
            && self.interruption.is_none()
            && !self.is_unchecked
            && !self.has_work_slice;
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
        let asked = Unit::load(&self.name).and_then(|unit| self.unit.insert(unit).state());
        // A reload of systemd says nothing about the unit.
        self.is_unchecked = asked.is_err() && (self.main.is_none() || self.main_runs());
        if self.is_unchecked {
            return Ok(());
        }
        let known = self.interruption.take();
        let state = asked?;
        let outcome = self.count_crashes(&state).and_then(|()| self.follow(known, &state));
        if outcome.is_err() && self.interruption.is_none() {
            // The next check must not take the same state for a new interruption.
            self.pin = None;
        }
        self.watch_main(&state);
        if outcome.is_ok() {
            self.try_to_renew_components(false);
        }
        outcome
    }

    fn is_interrupted(&self) -> bool {
        self.interruption.is_some_and(|interruption| interruption.excuses_checks(boottime()))
    }

    fn news(&mut self) -> Vec<String> {
        std::mem::take(&mut self.news)
    }

    fn concerns(&self) -> Vec<Concern> {
        let interrupted = self.interruption.and_then(Interruption::concern).map(str::to_owned);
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
        let since = format!("--since=@{}", self.online_s);
        let unit = format!("_SYSTEMD_UNIT={}", self.name);
        let journal = Action {
            program: "journalctl".into(),
            arguments: ["-qb", "--reverse", "--lines=30", "--output=cat", &since, &unit]
                .map(Into::into)
                .into(),
            environment: [("PATH".into(), PATH.into())].into(),
            timeout: JOURNAL_TIMEOUT,
            inside: false,
            process: wolfpack_kinds::properties::ProcessProperties::default(),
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
