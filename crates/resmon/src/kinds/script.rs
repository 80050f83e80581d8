//! Generic Script: one executable whose verbs are the entry points.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use wolfpack_kinds::generic_script::{self, ScriptProperties};
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_supervision::action::{Action, Outcome, PATH};
use wolfpack_supervision::launch;
use wolfpack_supervision::ledger::Held;
use wolfpack_types::condition::Concern;
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};

use super::Context;
use super::miss::{Miss, Warnings};
use super::program::End;

/// A check that takes longer is a failed one for the monitor; before that, the script is ended.
const CHECK_MAX: Duration = Duration::from_secs(29);
/// The monitor ends `online` and `offline` at the pending timeout, which may grow while they run.
const UNLIMITED: Duration = Duration::from_hours(24);

/// Opens a resource.
///
/// # Errors
/// Its properties are wrong.
pub(super) fn open(
    spec: ResourceSpec,
    context: Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    let properties = generic_script::read(&spec.properties).map_err(|e| Fault::of(&e))?;
    Ok(Box::new(GenericScript::new(spec, properties, context)))
}

/// One script.
pub(super) struct GenericScript {
    spec: ResourceSpec,
    properties: ScriptProperties,
    context: Arc<Context>,
    end: Arc<End>,
    unfit: bool,
    load: Option<u32>,
    warnings: Warnings,
}

impl GenericScript {
    fn new(spec: ResourceSpec, properties: ScriptProperties, context: Arc<Context>) -> Self {
        let end = Arc::new(End::new(spec.id));
        Self {
            spec,
            properties,
            context,
            end,
            unfit: false,
            load: None,
            warnings: Warnings::default(),
        }
    }

    fn action(&self, verb: &str, timeout: Duration) -> Action {
        let p = &self.properties;
        let mut environment = self.context.marks(&self.spec);
        environment.extend([("PATH".into(), PATH.into()), ("HOME".into(), "/root".into())]);
        environment.extend(p.environment.iter().cloned());
        let verb = if p.init { init_verb(verb) } else { verb };
        let arguments = vec![verb.to_owned()];
        Action {
            program: p.script.clone(),
            arguments,
            environment,
            timeout,
            inside: true,
            process: p.process.clone(),
        }
    }

    /// For `terminate`, which the guard may run when there is no monitor; zero means no limit.
    fn timeout(&self) -> Duration {
        let ms = self.spec.policy.pending_timeout_ms;
        if ms == 0 { UNLIMITED } else { Duration::from_millis(ms.into()) }
    }

    fn act(
        &self,
        verb: &str,
        timeout: Duration,
        go_on: &dyn Fn() -> Result<(), Fault>,
    ) -> Result<Outcome, Fault> {
        runnable(&self.properties.script)?;
        succeeded(verb, self.end.act(&self.action(verb, timeout), go_on)?)
    }

    fn check(&mut self, verb: &str) -> Result<(), Miss> {
        let run = |action: &Action| {
            runnable(&action.program).and_then(|()| self.end.act(action, &|| Ok(())))
        };
        let outcome = Miss::of(&self.action(verb, CHECK_MAX), run)?;
        let report = outcome.line();
        let outcome = succeeded(verb, outcome)
            .map_err(|Fault(why)| Miss::Dead(format!("{why}: {report}")))?;
        self.load = outcome.load().or(self.load);
        Ok(())
    }
}

fn succeeded(verb: &str, outcome: Outcome) -> Result<Outcome, Fault> {
    match outcome.status {
        Some(0) => Ok(outcome),
        Some(status) => Err(Fault(format!("its {verb} failed with status {status}"))),
        None => Err(Fault(format!("its {verb} was killed by a signal"))),
    }
}

/// What an init script calls it.
fn init_verb(verb: &str) -> &str {
    match verb {
        "online" => "start",
        "offline" | "terminate" => "stop",
        _ => "status",
    }
}

/// What runs as root must be there, a program, and not anybody's to change.
fn runnable(script: &Path) -> Result<(), Fault> {
    if !script.exists() {
        let path = script.display();
        return Err(Fault(format!(
            "there is no script {path} on this node; install it on every node"
        )));
    }
    launch::startable(script)
}

impl ResourceType for GenericScript {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        authority.remaining()?;
        let fit = runnable(&self.properties.script);
        self.unfit = fit.is_err();
        fit?;
        let end = self.action("terminate", self.timeout());
        let cgroup = self.context.cgroup_of(&self.spec)?;
        self.end.set(end.clone(), cgroup.clone());
        self.context.record(&self.spec, Held::Program { end, cgroup })?;
        self.end.touch();
        if mode == OnlineMode::Restore {
            if self.is_alive().is_ok() {
                self.end.look(&self.context, &self.spec);
                return authority.remaining().map(drop);
            }
            self.end.terminate()?;
            self.end.touch();
        }
        self.act("online", UNLIMITED, &|| authority.remaining().map(drop))?;
        self.end.look(&self.context, &self.spec);
        authority.remaining().map(drop)
    }

    fn offline(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        let go_on =
            || if authority.cancelled() { Err("the call was terminated".into()) } else { Ok(()) };
        self.act("offline", UNLIMITED, &go_on)?;
        self.end.ended()
    }

    fn unfit(&self) -> bool {
        self.unfit
    }

    fn doubt(&self) -> Option<String> {
        launch::doubt(&self.properties.script, &self.properties.process)
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        let result = self.check("looks-alive");
        self.warnings.quick.judge(result)?;
        if self.warnings.needs_thorough() { self.is_alive() } else { Ok(()) }
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        let result = self.check("is-alive");
        self.warnings.thorough.judge(result)
    }

    fn concerns(&self) -> Vec<Concern> {
        self.warnings.concerns()
    }

    fn load(&self) -> Option<u32> {
        self.load
    }

    fn last_output(&self) -> Option<String> {
        self.end.last_output()
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.end) as Arc<dyn Terminator>
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn what_must_not_run_is_refused_in_words() {
        let dir = tempfile::tempdir().unwrap();
        let script = dir.path().join("s");
        let refused = |path: &Path| runnable(path).unwrap_err().0;
        assert!(refused(&script).contains("there is no script"));
        assert!(refused(dir.path()).contains("is not a file"));
        fs::write(&script, "#!/bin/sh\n").unwrap();
        for (mode, want) in [(0o644, "not executable"), (0o757, "world-writable")] {
            fs::set_permissions(&script, fs::Permissions::from_mode(mode)).unwrap();
            assert!(refused(&script).contains(want), "{mode:o}");
        }
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
        assert_eq!(runnable(&script), Ok(()));
    }
}
