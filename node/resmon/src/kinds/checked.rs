//! Adds a health check to an application or a service: it is online only once the check has passed,
//! and has failed when several in a row have not.
//!
//! Each check is a process with the resource's mark, so a terminate ends it. Ports and URLs are asked
//! by `wolfpack-probe`, which keeps TLS out of this program: the guard locks all of it in memory.

use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use wolfpack_os::boottime;
use wolfpack_resource::kind::{Authority, Fault, Progress, ResourceType, Terminator};
use wolfpack_types::Instant;
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::health::{Check, Probe};
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};
use wolfpack_types::properties::ProcessProperties;

use super::Context;
use crate::action::{Action, Keep, PATH};
use crate::launch;

/// During a start the pause between checks is a tenth of the time so far, within these bounds.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// The action that carries out a resource's check.
pub(super) struct HealthCheck {
    action: Action,
    limit: u32,
    context: Arc<Context>,
}

/// Why a check has not passed.
pub(super) enum Miss {
    Failed(String),
    /// This says nothing about the application.
    NotRun(Fault),
}

impl HealthCheck {
    /// A command gets the resource's `environment`, user and sandbox.
    pub(super) fn new(
        check: Check,
        spec: &ResourceSpec,
        context: &Arc<Context>,
        environment: &[(String, String)],
    ) -> Self {
        let mut action = Action {
            program: std::env::current_exe().unwrap_or_default().with_file_name("wolfpack-probe"),
            arguments: Vec::new(),
            environment: BTreeMap::from([("PATH".into(), PATH.into())]),
            timeout: check.timeout,
            inside: false,
            process: ProcessProperties::default(),
        };
        match check.probe {
            Probe::Network(target) => {
                // Every user can read arguments, and a URL may have a password.
                action.environment.insert("WOLFPACK_CHECK".into(), target.expose().into());
            }
            Probe::Command { program, arguments } => {
                action.program = program.into();
                action.arguments = arguments.iter().map(|word| word.expose().into()).collect();
                action.environment.extend(environment.iter().cloned());
                action.process = ProcessProperties::of(&spec.properties).unlimited();
            }
        }
        action.environment.extend(context.marks(spec));
        Self { action, limit: check.failures, context: Arc::clone(context) }
    }

    pub(super) fn run(&self) -> Result<(), Miss> {
        let (began, timeout) = (boottime(), self.action.timeout);
        match self.action.run(None, Keep::End, &|| Ok(())) {
            Ok(outcome) if outcome.status == Some(0) => Ok(()),
            Ok(mut outcome) => Err(Miss::Failed(match outcome.status {
                Some(status) if outcome.words.is_empty() => format!("exit status {status}"),
                _ => {
                    outcome.secrets.add_arguments(&self.action.arguments);
                    outcome.line()
                }
            })),
            Err(_) if boottime() >= began + timeout => {
                Err(Miss::Failed(format!("no answer within {} ms", timeout.as_millis())))
            }
            Err(fault) => Err(Miss::NotRun(fault.while_doing("its check cannot run"))),
        }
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
        failures: 0,
        concern: None,
        verdict: None,
        unfit: false,
    })
}

struct Checked {
    inner: Box<dyn ResourceType>,
    check: HealthCheck,
    /// Since when its first pass is awaited.
    starting: Option<Instant>,
    /// In a row.
    failures: u32,
    concern: Option<String>,
    /// Of a `looks_alive` that has failed, for the `is_alive` that follows at once.
    verdict: Option<Fault>,
    unfit: bool,
}

impl ResourceType for Checked {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        (self.starting, self.failures, self.concern, self.verdict) = (None, 0, None, None);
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
        let Err(Miss::Failed(why) | Miss::NotRun(Fault(why))) = self.check.run() else {
            (self.starting, self.concern) = (None, None);
            return Ok(Progress::Done);
        };
        let waited = boottime().since(since);
        self.concern = (waited >= PAUSE.1).then(|| format!("its check has not passed yet: {why}"));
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
            (self.failures, self.concern) = (0, None);
            return Ok(());
        }
        let (began, context) = (boottime(), &self.check.context);
        match self.check.run() {
            Ok(()) => (self.failures, self.concern) = (0, None),
            Err(Miss::NotRun(fault)) => self.concern = Some(fault.0),
            Err(Miss::Failed(why)) => {
                self.concern = Some(format!("its check fails: {why}"));
                // A hold freezes the application, and its storage may be slow to return.
                if context.interrupted(began) || context.recovering() {
                    return Ok(());
                }
                self.failures = self.failures.saturating_add(1);
                if self.failures >= self.check.limit {
                    let fault = Fault(format!("its check keeps failing: {why}"));
                    return Err(self.verdict.insert(fault).clone());
                }
            }
        }
        Ok(())
    }

    /// Checks count only at the pace of `looks_alive`. But one that has failed must pass again.
    fn is_alive(&mut self) -> Result<(), Fault> {
        if self.verdict.is_none() && self.failures >= self.check.limit {
            return self.looks_alive().inspect_err(|_| self.verdict = None);
        }
        self.verdict.take().map_or_else(|| self.inner.is_alive(), Err)
    }

    fn concerns(&self) -> Vec<Concern> {
        [ConcernKind::Check.of(self.concern.clone()), self.inner.concerns()].concat()
    }

    fn is_interrupted(&self) -> bool {
        self.inner.is_interrupted()
    }

    fn unfit(&self) -> bool {
        self.unfit || self.inner.unfit()
    }

    fn doubt(&self) -> Option<String> {
        let Action { program, process, .. } = &self.check.action;
        let is_probe = program.ends_with("wolfpack-probe");
        self.inner.doubt().or_else(|| launch::doubt(program, process).filter(|_| !is_probe))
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
