//! Generic Service: a systemd service unit that runs only where its resource is online.
//!
//! The unit is not a descendant of the guard. At lease end the guard still kills the unit's control
//! group, and has systemd stop the unit before reporting that nothing is left. Meanwhile systemd
//! must not restart it, whatever its `Restart=` setting: see [`systemd::adopt`].
//!
//! A timer or socket unit does its work through the service that it activates. That service's
//! control group is recorded before it exists, and the service is stopped together with the unit.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use wolfpack_os::boottime;
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_types::kinds::generic_service::{self, ServiceProperties};
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};

use super::Context;
use super::checked::{self, HealthCheck};
use super::program::End;
use crate::action::{Action, Keep, PATH, WORDS_MAX};
use crate::cgroup::Cgroup;
use crate::ledger::Held;
use crate::systemd::interruption::Interruption;
use crate::systemd::pin::Pin;
use crate::systemd::{self, BUS, PERMIT, State, Unit};
use crate::{sys, tree};

/// How long the journal may hold up the report of a failure.
const JOURNAL_PATIENCE: Duration = Duration::from_secs(2);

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
    /// systemd is being had read the unit again.
    reloads: bool,
    /// Of the service that a timer or socket starts.
    started: Option<Cgroup>,
    /// At the last look its work was in processes, which systemd would not start again.
    freezable: bool,
    /// When it was last brought online, in seconds since 1970.
    online_s: u64,
}

impl GenericService {
    fn new(spec: ResourceSpec, properties: ServiceProperties, context: Arc<Context>) -> Self {
        let end = Arc::new(End::new(spec.id));
        let (name, main, started) = (properties.unit, None, None);
        Self {
            spec,
            name,
            context,
            end,
            main,
            pin: None,
            interruption: None,
            unfit: false,
            reloads: false,
            started,
            freezable: false,
            online_s: 0,
        }
    }

    /// The service that a timer or socket starts, if the cluster may have it and can end it.
    fn started_by(&mut self, trigger: &State) -> Result<Option<State>, Fault> {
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
        self.adopt(name);
        let state = Self::unit(name)?.state()?;
        self.started = Cgroup::of_future(&systemd::future_cgroup(&state)?);
        Ok(Some(state))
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

    /// Sees to it that nobody but the cluster starts and stops the unit.
    fn adopt(&self, name: &str) {
        if let Err(e) = systemd::adopt(name) {
            tracing::warn!(
                resource = self.spec.name,
                "systemd may restart {name} by itself, and a shutdown of this machine will stop it \
                 before its group has moved: {e}"
            );
        }
    }

    /// systemd had the unit loaded already, and would start it again by itself: it reads it again. That takes
    /// a while on a machine with many units, and nobody waits for it.
    fn reread(&mut self, state: &State) {
        if matches!(state.restart.as_str(), "" | "no") || self.reloads {
            return;
        }
        let (resource, name) = (self.spec.name.clone(), state.id.clone());
        let work = move || {
            let restart = systemd::reload()
                .and_then(|()| Unit::load(&name)?.state())
                .map_or_else(|e| e.to_string(), |state| format!("Restart={}", state.restart));
            if restart != "Restart=no" {
                tracing::warn!(
                    resource,
                    "systemd may restart {name} by itself ({restart}): set Restart=no in the unit"
                );
            }
        };
        match std::thread::Builder::new().name("reload".into()).spawn(work) {
            Ok(_) => self.reloads = true,
            Err(e) => tracing::warn!(resource = self.spec.name, "cannot notify systemd: {e}"),
        }
    }

    fn permit(&self) -> PathBuf {
        self.context.setup.config.run_dir.join(generic_service::PERMITS).join(&self.name)
    }

    /// Records how it is ended: by its control group, as far as it is known, and by systemd.
    fn record(&self, state: &State) -> Result<(), Fault> {
        let bus = std::env::var(BUS).into_iter().map(|at| (BUS.into(), at));
        // This very program: see `systemd::stop_unit`.
        let end = Action {
            program: "/proc/self/exe".into(),
            arguments: vec!["--stop-unit".into(), self.name.clone()],
            environment: bus
                .chain([(PERMIT.into(), self.permit().display().to_string())])
                .collect(),
            timeout: Duration::from_mins(2),
            inside: false,
            process: wolfpack_types::properties::ProcessProperties::default(),
        };
        // The group has the unit's own name, whatever it was asked for by.
        let cgroup = self.started.clone().or_else(|| Cgroup::of_unit(&state.cgroup, &state.id));
        self.end.set(end.clone(), cgroup.clone());
        self.context.record(&self.spec, Held::Program { end, cgroup })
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

    fn watch_main(&mut self, state: &State) {
        self.freezable = state.main_pid > 0 && state.restart == "no" && self.started.is_none();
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
        (self.pin, self.interruption) = (None, None);
        self.adopt(&self.name);
        let unit = Self::unit(&self.name);
        self.unfit = unit.is_err();
        let unit = unit?;
        let mut state = unit.state()?;
        let started = self.started_by(&state);
        self.unfit = started.is_err();
        let started = started?;
        self.record(&state)?;
        self.end.touch();
        if let Err(e) = systemd::permit(&self.permit()) {
            tracing::warn!(resource = self.spec.name, "cannot permit its start: {e}");
        }
        let wait = |span| authority.wait(span);
        let runs = self.health(&state).is_ok();
        let works = started.as_ref().is_some_and(|s| !matches!(&*s.active, "inactive" | "failed"));
        if (runs || works) && mode != OnlineMode::Restore {
            // Started by hand: perhaps before its disk was there.
            tracing::warn!(resource = self.spec.name, "it is stopped before it is started");
            unit.stop(&wait)?;
        }
        if !runs || mode != OnlineMode::Restore {
            authority.remaining()?;
            unit.start()?;
            // The lease may end while it starts, which may take minutes: what is to be killed then is known
            // as soon as systemd names it.
            let mut known = String::new();
            state = unit.settled(&wait, &mut |state| {
                if state.cgroup != known {
                    self.record(state)?;
                    known.clone_from(&state.cgroup);
                }
                Ok(())
            })?;
        }
        self.health(&state)?;
        self.watch_main(&state);
        self.pin = Pin::new(&self.name);
        self.reread(started.as_ref().unwrap_or(&state));
        authority.remaining().map(drop)
    }

    fn offline(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        (self.main, self.pin) = (None, None);
        systemd::withdraw(&self.permit());
        let wait = |span| {
            std::thread::sleep(span);
            if authority.cancelled() { Err("the call was terminated".into()) } else { Ok(()) }
        };
        let state = Unit::load(&self.name)?.stop(&wait)?;
        if self.health(&state).is_ok() {
            return Err("systemd has not stopped it".into());
        }
        self.end.ended()
    }

    fn unfit(&self) -> bool {
        self.unfit
    }

    fn can_be_held(&self) -> bool {
        self.freezable && self.end.has_cgroup()
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        let known = self.interruption.take();
        let state = Unit::load(&self.name)?.state()?;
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

    fn concern(&self) -> Option<String> {
        let interrupted = self.interruption.map(|interruption| interruption.concern.to_owned());
        interrupted.or_else(|| tree::outdated(self.main.as_ref()?.0))
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        self.looks_alive()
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
        let newest_first = journal.run(None, Keep::Output(WORDS_MAX), &|| Ok(())).ok()?.words;
        Some(String::from_utf8_lossy(&newest_first).lines().rev().collect::<Vec<_>>().join("\n"))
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
