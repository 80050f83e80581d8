//! Adds a health check to an application or a service: it is online only once the check has passed,
//! and has failed when several in a row have not.
//!
//! Each check is a process with the resource's mark, so a terminate ends it. Ports and URLs are asked
//! by `wolfpack-probe`, which keeps TLS out of this program: the guard locks all of it in memory.
//! While a server answers at once, a [`Shortcut`] saves that process.

mod published;
mod shortcut;

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use wolfpack_host::{boottime, lock};
use wolfpack_kinds::health::{Check, Probe};
use wolfpack_kinds::properties::{ProcessProperties, resolved};
use wolfpack_resource::kind::{Authority, Fault, Progress, ResourceType, Terminator};
use wolfpack_supervision::action::{Action, Keep, PATH};
use wolfpack_supervision::launch;
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};
use wolfpack_types::{Instant, ResourceId};

use self::published::LocalPort;
use self::shortcut::{Failure, Shortcut};
use super::Context;
use super::miss::{Miss, Warning};

/// During a start the pause between checks is a tenth of the time so far, within these bounds.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// A lenient check is awaited for twice its timeout, to tell a late answer from none. The monitor takes a longer
/// one for a hang.
const LENIENT_MAX: Duration = Duration::from_secs(19);
/// The least time for a cure to work.
const CURE: Duration = Duration::from_secs(30);
/// A later start has another cause than the check that failed here.
const CURE_KEPT: Duration = Duration::from_hours(2);
/// A slow server is asked twice only at one of so many checks.
const DETOURS: u32 = 12;

/// The action that carries out a resource's check.
pub(super) struct HealthCheck {
    action: Action,
    shortcut: Option<Shortcut>,
    port: Option<LocalPort>,
    /// So many checks do without the shortcut.
    detours: AtomicU32,
    limit: u32,
    /// Of a lenient check: an answer is late after this time.
    late: Option<Duration>,
    resource: ResourceId,
    /// Its group has come here because of it.
    has_moved: bool,
    context: Arc<Context>,
}

/// What has been tried against a lenient check that fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cure {
    /// The check must pass within this time of the start.
    Restart(Duration),
    /// The restart has not helped, so the group has moved or has been tried again. The process then stays.
    Last,
}

impl HealthCheck {
    /// A command gets the resource's `environment`, user and sandbox.
    pub(super) fn new(
        check: Check,
        spec: &ResourceSpec,
        context: &Arc<Context>,
        environment: &[(String, String)],
    ) -> Self {
        let late = check.is_lenient.then_some(check.timeout);
        let mut action = Action {
            program: std::env::current_exe().unwrap_or_default().with_file_name("wolfpack-probe"),
            arguments: Vec::new(),
            environment: BTreeMap::from([("PATH".into(), PATH.into())]),
            timeout: late.map_or(check.timeout, |late| LENIENT_MAX.min(late * 2)),
            inside: false,
            process: ProcessProperties::default(),
        };
        let mut shortcut = None;
        let mut port = None;
        match check.probe {
            Probe::Network(target) => {
                shortcut = Shortcut::of(target.expose());
                port = LocalPort::of(target.expose());
                // Every user can read arguments, and a URL may have a password.
                action.environment.insert("WOLFPACK_CHECK".into(), target.expose().into());
                action.environment.extend(
                    late.map(|late| ("WOLFPACK_LATE_MS".into(), late.as_millis().to_string())),
                );
            }
            Probe::Command { program, arguments } => {
                action.program = program.into();
                action.arguments = arguments.iter().map(|word| word.expose().into()).collect();
                action.environment.extend(environment.iter().cloned());
                action.process = ProcessProperties::of(&spec.properties).unlimited();
            }
        }
        action.environment.extend(context.marks(spec));
        let has_moved = spec.properties.contains_key(resolved::MOVED);
        Self {
            action,
            shortcut,
            port,
            detours: AtomicU32::new(0),
            late,
            resource: spec.id,
            has_moved,
            limit: check.failures,
            context: Arc::clone(context),
        }
    }

    pub(super) fn run(&self) -> Result<(), Miss> {
        if let Some(server) = self.port.and_then(LocalPort::container) {
            let connected = TcpStream::connect_timeout(&server, self.action.timeout);
            return connected
                .map(drop)
                .map_err(|e| Miss::Dead(format!("its container, {server}: {e}")));
        }
        let detour =
            self.detours.try_update(Ordering::Relaxed, Ordering::Relaxed, |n| n.checked_sub(1));
        if let Some(shortcut) = self.shortcut.as_ref()
            && detour.is_err()
        {
            let miss = if self.late.is_some() { Miss::Unwell } else { Miss::Dead };
            match shortcut.ask() {
                Some(Ok(())) => return Ok(()),
                Some(Err(Failure::Status(code))) => {
                    return Err(miss(format!("HTTP status {code}")));
                }
                // The program judges a lasting failure, but its success must not hide this one.
                Some(Err(Failure::Closed)) => {
                    self.run_process()?;
                    return Err(miss("the server closed the connection without an answer".into()));
                }
                None => self.detours.store(DETOURS, Ordering::Relaxed),
            }
        }
        self.run_process()
    }

    fn run_process(&self) -> Result<(), Miss> {
        let began = boottime();
        let mut is_starved = false;
        let run = |action: &Action| {
            let mut outcome =
                action.run_noting_work(None, Keep::End, &|| Ok(()), &mut is_starved)?;
            outcome.secrets.add_arguments(&action.arguments);
            Ok(outcome)
        };
        let outcome = match Miss::of(&self.action, run) {
            Err(Miss::Silent(_)) => {
                let why = format!("no answer within {} ms", self.action.timeout.as_millis());
                // An idle server may never have been asked by a check that is still loading.
                let is_busy =
                    self.late.is_some() && (is_starved || self.context.is_at_work(self.resource));
                return Err(if is_busy { Miss::Busy(why) } else { Miss::Silent(why) });
            }
            other => other?,
        };
        match (outcome.status, self.late) {
            (Some(0), Some(late)) if boottime() > began + late => {
                Err(Miss::Unwell(format!("its answer takes more than {} ms", late.as_millis())))
            }
            (Some(0), _) => Ok(()),
            // The check was killed, or a shell has not found its program.
            (None | Some(126 | 127), Some(_)) => Err(Miss::Unknown(outcome.line())),
            (Some(status), _) if outcome.words.is_empty() => {
                Err(Miss::Dead(format!("exit status {status}")))
            }
            _ => Err(Miss::Dead(outcome.line())),
        }
    }

    fn note(&self, cure: Option<Cure>) {
        let mut all = lock(&self.context.cures);
        all.remove(&self.resource);
        all.extend(self.late.and(cure).map(|cure| (self.resource, (cure, boottime()))));
    }

    /// The cure that a start at this moment is.
    fn due_cure(&self) -> Option<Cure> {
        let noted = lock(&self.context.cures).get(&self.resource).copied();
        let recent = noted.filter(|&(_, at)| boottime() < at + CURE_KEPT).map(|(cure, _)| cure);
        recent.or_else(|| self.has_moved.then_some(Cure::Last))
    }
}

pub(super) fn with(
    check: Option<HealthCheck>,
    inner: Box<dyn ResourceType>,
) -> Box<dyn ResourceType> {
    let Some(check) = check else { return inner };
    Box::new(Checked {
        inner,
        check,
        starting: None,
        was_running: false,
        failures: 0,
        warning: Warning::default(),
        cure: None,
        start_took: Duration::ZERO,
        restarts_until: Instant::ZERO,
        verdict: None,
        unfit: false,
    })
}

struct Checked {
    inner: Box<dyn ResourceType>,
    check: HealthCheck,
    /// Since when its first pass is awaited.
    starting: Option<Instant>,
    /// The start only attaches to the application.
    was_running: bool,
    /// In a row.
    failures: u32,
    warning: Warning,
    /// The one that this start is, until the check has passed.
    cure: Option<Cure>,
    start_took: Duration,
    /// A restart by systemd takes about as long as the start did.
    restarts_until: Instant,
    /// Of a `looks_alive` that has failed, for the `is_alive` that follows at once.
    verdict: Option<Fault>,
    unfit: bool,
}

impl Checked {
    fn has_answered(&mut self, result: Result<(), Miss>) -> Result<(), Fault> {
        (self.failures, self.cure) = (0, None);
        self.check.note(None);
        self.warning.judge(result)
    }
}

fn stays(why: &str) -> String {
    format!("its check fails, and no restart has cured that, so it is left running: {why}")
}

impl ResourceType for Checked {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        (self.starting, self.failures, self.warning, self.verdict) = Default::default();
        (self.cure, self.was_running) = (self.check.due_cure(), mode == OnlineMode::Restore);
        let usable = launch::startable(&launch::place(&self.check.action.program));
        // What runs already is not stopped for the sake of its check.
        self.unfit = usable.is_err() && mode != OnlineMode::Restore;
        if self.unfit {
            return usable.map_err(|fault| fault.while_doing("its check cannot run"));
        }
        self.inner.online(mode, authority)?;
        self.starting = usable.is_ok().then(boottime);
        Ok(())
    }

    fn proceed(&mut self, _: &dyn Authority) -> Result<Progress, Fault> {
        let Some(since) = self.starting else { return Ok(Progress::Done) };
        self.inner.looks_alive()?;
        if self.was_running && self.inner.is_interrupted() {
            self.starting = None;
            return Ok(Progress::Done);
        }
        let result = self.check.run();
        let waited = boottime().since(since);
        let miss = match result {
            Ok(()) | Err(Miss::Unwell(_)) => {
                (self.starting, self.start_took) = (None, waited);
                return self.has_answered(result).map(|()| Progress::Done);
            }
            // The pending timeout would end an application against which nothing speaks.
            Err(Miss::Unknown(_) | Miss::Busy(_)) if self.was_running => {
                self.starting = None;
                return self.warning.judge(result).map(|()| Progress::Done);
            }
            Err(miss) => miss,
        };
        let cure = if matches!(miss, Miss::Dead(_) | Miss::Silent(_)) { self.cure } else { None };
        let why = miss.into_reason();
        match cure {
            Some(Cure::Restart(limit)) if waited >= limit => {
                self.check.note(Some(Cure::Last));
                return Err(Fault(format!("a restart has not cured its check: {why}")));
            }
            Some(Cure::Last) if waited >= CURE => {
                (self.starting, self.warning.text) = (None, Some(stays(&why)));
                return Ok(Progress::Done);
            }
            _ => {}
        }
        self.warning.text =
            (waited >= PAUSE.1).then(|| format!("its check has not passed yet: {why}"));
        Ok(Progress::Pending { again: (waited / 10).clamp(PAUSE.0, PAUSE.1) })
    }

    fn offline(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        self.starting = None;
        self.inner.offline(authority)
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        self.verdict = None;
        self.inner.looks_alive()?;
        if self.inner.is_interrupted() {
            (self.failures, self.warning) = Default::default();
            self.restarts_until = boottime() + self.start_took * 2;
            return Ok(());
        }
        let began = boottime();
        let result = self.check.run();
        if matches!(result, Ok(()) | Err(Miss::Unwell(_))) {
            return self.has_answered(result);
        }
        // It was awaited for twice as long.
        let weight =
            if self.check.late.is_some() && matches!(result, Err(Miss::Silent(_))) { 2 } else { 1 };
        let Err(Fault(why)) = self.warning.judge(result) else { return Ok(()) };
        if self.cure == Some(Cure::Last) {
            self.warning.text = Some(stays(&why));
            return Ok(());
        }
        self.warning.text = Some(format!("its check fails: {why}"));
        // A hold freezes the application, and its storage may be slow to return.
        if self.check.context.interrupted(began)
            || self.check.context.recovering()
            || began < self.restarts_until
        {
            return Ok(());
        }
        self.failures = self.failures.saturating_add(weight);
        if self.failures < self.check.limit {
            return Ok(());
        }
        self.check.note(Some(Cure::Restart(CURE.max(self.start_took * 3))));
        Err(self.verdict.insert(Fault(format!("its check keeps failing: {why}"))).clone())
    }

    /// Checks count only at the pace of `looks_alive`. But one that has failed must pass again.
    fn is_alive(&mut self) -> Result<(), Fault> {
        if self.verdict.is_none() && self.failures >= self.check.limit {
            return self.looks_alive().inspect_err(|_| self.verdict = None);
        }
        self.verdict.take().map_or_else(|| self.inner.is_alive(), Err)
    }

    fn concerns(&self) -> Vec<Concern> {
        [ConcernKind::Check.of(self.warning.text.clone()), self.inner.concerns()].concat()
    }

    fn is_interrupted(&self) -> bool {
        self.inner.is_interrupted()
    }

    fn news(&mut self) -> Vec<String> {
        self.inner.news()
    }

    fn unfit(&self) -> bool {
        self.unfit || self.inner.unfit()
    }

    fn doubt(&self) -> Option<String> {
        let Action { program, process, .. } = &self.check.action;
        let is_probe = program.ends_with("wolfpack-probe");
        self.inner.doubt().or_else(|| launch::doubt(program, process).filter(|_| !is_probe))
    }

    fn prepare(&mut self, is_first: bool) -> Result<bool, Fault> {
        self.inner.prepare(is_first)
    }

    fn can_be_held(&self) -> bool {
        self.inner.can_be_held()
    }

    fn last_output(&self) -> Option<String> {
        self.inner.last_output()
    }

    fn close(&mut self) {
        self.inner.close();
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        self.inner.terminator()
    }

    fn watch(&self) -> Option<BorrowedFd<'_>> {
        self.inner.watch()
    }

    fn watch_changes(&self) -> bool {
        self.inner.watch_changes()
    }
}
