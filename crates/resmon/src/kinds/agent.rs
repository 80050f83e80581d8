//! A resource whose type is an OCF agent. Online maps to `start`, offline to `stop`, `LooksAlive`
//! to `monitor`, and `IsAlive` to `monitor` at the depth `check_level`.
//!
//! An agent with roles is promoted after its start if the property `promoted` is set. In a group that
//! runs on several nodes, a keeper runs it instead, and promotes one instance.

use std::cell::Cell;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use wolfpack_kinds::properties::{ProcessProperties, resolved};
use wolfpack_replica::control::{AgentSetup, Kept};
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_supervision::action::{Action, Outcome};
use wolfpack_supervision::launch;
use wolfpack_supervision::ledger::Held;
use wolfpack_types::condition::Concern;
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};

use super::Context;
use super::miss::{Miss, Warnings};
use super::program::End;
use crate::agent::{Agent, Instance, PROMOTED, Verdict};

/// A check that takes longer is a failed one for the monitor; before that, the agent is ended.
const MONITOR_MAX: Duration = Duration::from_secs(29);

/// One resource of an agent.
pub(super) struct AgentResource {
    spec: ResourceSpec,
    agent: Arc<Agent>,
    context: Arc<Context>,
    end: Arc<End>,
    state_dir: PathBuf,
    check_level: String,
    promoted: bool,
    unfit: bool,
    load: Cell<Option<u32>>,
    warnings: Warnings,
}

impl AgentResource {
    pub(super) fn open(
        spec: ResourceSpec,
        agent: &str,
        context: Arc<Context>,
    ) -> Result<Self, Fault> {
        let agent = context.agents.get(agent)?;
        // The agent on this node may be another version than the one that was registered.
        agent.schema.check(&resolved::without(&spec.properties)).map_err(|e| Fault::of(&e))?;
        let state_dir = context.setup.config.run_dir.join("agents");
        let made = DirBuilder::new().recursive(true).mode(0o755).create(&state_dir);
        made.map_err(|e| Fault::of(&e).while_doing("making the agents' directory"))?;
        let value = |name| agent.schema.value(&spec.properties, name);
        let check_level = value("check_level").unwrap_or("0").to_owned();
        // Only what is ours: a parameter of the agent may have the same name.
        let end = Arc::new(End::new(spec.id));
        let load = Cell::new(None);
        let promoted = agent.is_promoted(&spec.properties);
        let unfit = false;
        Ok(Self {
            spec,
            agent,
            context,
            end,
            state_dir,
            check_level,
            promoted,
            unfit,
            load,
            warnings: Warnings::default(),
        })
    }

    /// Gives an instance of a promotable agent to a keeper.
    pub(super) fn kept(self) -> Result<Box<dyn ResourceType>, Fault> {
        if !self.promoted || !self.spec.properties.contains_key(resolved::INSTANCES) {
            return Ok(Box::new(self));
        }
        launch::startable(self.agent.path())?;
        let mut action = self.action("monitor", Duration::ZERO, 0);
        action.environment.insert("OCF_CHECK_LEVEL".into(), self.check_level.clone());
        let kept = Kept::Agent(AgentSetup {
            program: action.program,
            start_timeout: self.time("start_timeout_ms"),
            stop_timeout: self.time("stop_timeout_ms"),
            monitor_timeout: self.time("monitor_timeout_ms"),
            interval: Duration::from_millis(self.spec.policy.looks_alive_ms.into()),
        });
        super::replica::keeper(
            self.spec,
            self.context,
            kept,
            action.environment.into_iter().collect(),
            action.process,
        )
    }

    fn time(&self, name: &str) -> Duration {
        let text = self.agent.schema.value(&self.spec.properties, name);
        Duration::from_millis(text.and_then(|t| t.parse().ok()).unwrap_or(20_000))
    }

    fn action(&self, action: &str, timeout: Duration, interval_ms: u32) -> Action {
        let instance = Instance {
            resource: &self.spec.name,
            node: &self.context.setup.config.name,
            state_dir: &self.state_dir,
            properties: &self.spec.properties,
        };
        let mut action = self.agent.action(action, timeout, interval_ms, instance);
        action.environment.extend(self.context.marks(&self.spec));
        action
    }

    fn act(
        &self,
        name: &str,
        timeout: Duration,
        go_on: &dyn Fn() -> Result<(), Fault>,
    ) -> Result<Verdict, Fault> {
        let outcome = self.end.act(&self.action(name, timeout, 0), go_on)?;
        tracing::debug!(resource = self.spec.name, "{name}: {}", outcome.line());
        Ok(Verdict::of(name, &outcome))
    }

    fn monitor(&self, level: &str, interval_ms: u32) -> Action {
        let timeout = self.time("monitor_timeout_ms").min(MONITOR_MAX);
        let mut action = self.action("monitor", timeout, interval_ms);
        action.environment.insert("OCF_CHECK_LEVEL".into(), level.into());
        action
    }

    fn verdict(&self, outcome: &Outcome) -> Verdict {
        self.load.set(outcome.load().or_else(|| self.load.get()));
        let promoted = matches!(outcome.status, Some(8 | 191));
        match Verdict::of("monitor", outcome) {
            Verdict::Success if self.promoted && !promoted => {
                Verdict::Failed("the agent reports that it runs, but is not promoted".into())
            }
            other => other,
        }
    }

    fn check(&self, level: &str, interval_ms: u32) -> Result<(), Miss> {
        let outcome =
            Miss::of(&self.monitor(level, interval_ms), |action| self.end.act(action, &|| Ok(())))?;
        match self.verdict(&outcome) {
            // OCF_DEGRADED, in both roles.
            Verdict::Success if matches!(outcome.status, Some(190 | 191)) => {
                Err(Miss::Unwell(outcome.line()))
            }
            Verdict::Success => Ok(()),
            Verdict::NotRunning => Err(Miss::Dead("the agent reports that it has stopped".into())),
            Verdict::Failed(fault) | Verdict::Unfit(fault) => Err(Miss::Dead(fault.0)),
        }
    }

    /// Records how it is ended, before anything is started.
    fn record(&self) -> Result<(), Fault> {
        let stop = self.action("stop", self.time("stop_timeout_ms"), 0);
        let cgroup = self.context.cgroup_of(&self.spec)?;
        self.end.set(stop.clone(), cgroup.clone());
        self.context.record(&self.spec, Held::Program { end: stop, cgroup })
    }

    fn start(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        let go_on = || authority.remaining().map(drop);
        self.end.touch();
        match self.act("start", self.time("start_timeout_ms"), &go_on)? {
            Verdict::Success => {
                self.end.look(&self.context, &self.spec);
                self.promote(authority)
            }
            Verdict::NotRunning => {
                Err("its start succeeded, but the agent reports that it does not run".into())
            }
            Verdict::Failed(fault) => Err(fault),
            // It has not started anything, and its stop would complain of the same.
            Verdict::Unfit(fault) => {
                self.unfit = true;
                self.end.ended().and(Err(fault))
            }
        }
    }

    /// The role in which it serves: nothing else of it runs anywhere.
    fn promote(&self, authority: &dyn Authority) -> Result<(), Fault> {
        authority.remaining()?;
        if !self.promoted {
            return Ok(());
        }
        let go_on = || authority.remaining().map(drop);
        match self.act("promote", self.time("start_timeout_ms"), &go_on)? {
            Verdict::Success => authority.remaining().map(drop),
            Verdict::NotRunning => Err("it stopped during its promotion".into()),
            Verdict::Failed(fault) | Verdict::Unfit(fault) => {
                Err(fault.while_doing("it was started, but not promoted"))
            }
        }
    }

    /// Parameters that the agent does not take over while it runs, of those that differ.
    fn differences(&self, new: &ResourceSpec) -> (bool, Vec<&str>) {
        let schema = &self.agent.schema;
        let value = |spec: &ResourceSpec, name: &str| {
            schema.value(&spec.properties, name).map(str::to_owned)
        };
        let private = schema.properties.iter().filter(|p| p.private || p.name == PROMOTED);
        let names: Vec<&str> =
            private.map(|p| &*p.name).filter(|n| value(&self.spec, n) != value(new, n)).collect();
        let can = |name: &&str| {
            self.agent.abilities.reload.as_ref().is_some_and(|(_, names)| names.contains(*name))
        };
        (!names.is_empty(), names.into_iter().filter(|name| !can(name)).collect())
    }
}

impl ResourceType for AgentResource {
    fn has_adopted(&self, new: &ResourceSpec) -> bool {
        self.spec.properties == new.properties
    }

    fn change(&mut self, new: &ResourceSpec) -> Result<Option<String>, Fault> {
        let (differs, fixed) = self.differences(new);
        if !fixed.is_empty() {
            let names = fixed.join(", ");
            return Ok(Some(format!(
                "its new properties take effect at the next start: the agent cannot change {names} \
                 while it runs"
            )));
        }
        let former = std::mem::replace(&mut self.spec, new.clone());
        // What ends it is to know the new ones before they hold.
        self.record()?;
        let reload = if differs { self.agent.abilities.reload.as_ref() } else { None };
        let Some(action) = reload.map(|(action, _)| *action) else { return Ok(None) };
        match self.act(action, self.time("start_timeout_ms"), &|| Ok(()))? {
            Verdict::Success => Ok(Some(format!("its new properties are in effect ({action})"))),
            Verdict::NotRunning => Err(Fault(format!("it no longer runs after {action}"))),
            Verdict::Failed(fault) | Verdict::Unfit(fault) => {
                self.spec = former;
                Err(fault
                    .while_doing(format_args!("it did not accept its new properties ({action})")))
            }
        }
    }

    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        authority.remaining()?;
        self.unfit = false;
        self.record()?;
        if mode == OnlineMode::Restore {
            // It runs, whatever the agent says of it.
            self.end.touch();
        }
        match self.verdict(&self.end.act(&self.monitor("0", 0), &|| Ok(()))?) {
            Verdict::Success if mode == OnlineMode::Restore => {
                self.end.look(&self.context, &self.spec);
                return authority.remaining().map(drop);
            }
            Verdict::NotRunning if mode != OnlineMode::Restore => {}
            Verdict::Unfit(fault) => {
                self.unfit = true;
                return Err(fault);
            }
            // Not started by the cluster (at boot, by hand), or half of it is left.
            other => {
                let name = &self.spec.name;
                tracing::warn!(resource = name, "it is stopped before it is started: {other:?}");
                self.end.touch();
                self.end.terminate()?;
            }
        }
        self.start(authority)
    }

    fn offline(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        let go_on =
            || if authority.cancelled() { Err("the call was terminated".into()) } else { Ok(()) };
        if self.promoted
            && let Verdict::Failed(fault) | Verdict::Unfit(fault) =
                self.act("demote", self.time("stop_timeout_ms"), &go_on)?
        {
            return Err(fault.while_doing("demoting it"));
        }
        match self.act("stop", self.time("stop_timeout_ms"), &go_on)? {
            Verdict::Success | Verdict::NotRunning => self.end.ended(),
            Verdict::Failed(fault) | Verdict::Unfit(fault) => Err(fault),
        }
    }

    fn unfit(&self) -> bool {
        self.unfit
    }

    fn doubt(&self) -> Option<String> {
        launch::doubt(self.agent.path(), &ProcessProperties::default())
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        let result = self.check("0", self.spec.policy.looks_alive_ms);
        self.warnings.quick.judge(result)?;
        if self.warnings.needs_thorough() { self.is_alive() } else { Ok(()) }
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        let result = self.check(&self.check_level, self.spec.policy.is_alive_ms);
        self.warnings.thorough.judge(result)
    }

    fn concerns(&self) -> Vec<Concern> {
        self.warnings.concerns()
    }

    fn load(&self) -> Option<u32> {
        self.load.get()
    }

    fn last_output(&self) -> Option<String> {
        self.end.last_output()
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.end) as Arc<dyn Terminator>
    }
}
