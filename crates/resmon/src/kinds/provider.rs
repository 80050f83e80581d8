//! Provider Address: a thread keeps the provider's target at this node. A wrong target causes an outage but never
//! two owners, so the resource never fails. A stop calls nothing, because that call could arrive late.

mod schedule;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, bounded};
use wolfpack_host::{boottime, lock};
use wolfpack_kinds::provider_address::{self, ProviderProperties};
use wolfpack_resource::kind::{Authority, Fault, Progress, ResourceType, Terminator};
use wolfpack_supervision::action::{Action, Keep, Outcome};
use wolfpack_supervision::launch;
use wolfpack_types::Instant;
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};

use self::schedule::{Answer, Schedule, Verb};
use super::Context;

/// Then it is online with a warning.
const PENDING_MAX: Duration = Duration::from_secs(15);
const LOOK: Duration = Duration::from_millis(20);

pub(super) fn open(
    spec: ResourceSpec,
    context: Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    let properties = provider_address::read(&spec.properties).map_err(|e| Fault::of(&e))?;
    let script = Script::new(properties, &context.setup.config.name, &spec.group)?;
    let timeout = PENDING_MAX.min(Duration::from_millis(spec.policy.pending_timeout_ms.into()) / 2);
    Ok(Box::new(ProviderAddress {
        shared: Arc::new(Shared { script, context, state: Mutex::default() }),
        timeout,
        pending_until: Instant::ZERO,
    }))
}

pub(super) struct Script {
    action: Action,
    target: String,
    interval: Duration,
}

impl Script {
    pub(super) fn new(mut p: ProviderProperties, node: &str, group: &str) -> Result<Self, Fault> {
        let target = if p.targets.is_empty() {
            node.into()
        } else {
            p.targets
                .remove(node)
                .ok_or_else(|| format!("its property 'targets' lacks node '{node}'"))?
        };
        let mut action = Action::tool(&p.script, &[], p.timeout);
        let own = [
            ("HOME", "/root"),
            ("WOLFPACK_NODE", node),
            ("WOLFPACK_GROUP", group),
            ("WOLFPACK_TARGET", &target),
        ];
        action.environment.extend(
            own.map(|(name, value)| (name.into(), value.into())).into_iter().chain(p.environment),
        );
        Ok(Self { action, target, interval: p.interval })
    }

    pub(super) fn run(
        &self,
        verb: &str,
        go_on: &dyn Fn() -> Result<(), Fault>,
    ) -> Result<Outcome, Fault> {
        launch::startable(&self.action.program)?;
        let outcome = Action { arguments: vec![verb.into()], ..self.action.clone() }.run(
            None,
            Keep::End,
            go_on,
        )?;
        if outcome.status == Some(0) {
            Ok(outcome)
        } else {
            Err(format!("its '{verb}' fails: {}", outcome.line()).into())
        }
    }
}

struct ProviderAddress {
    shared: Arc<Shared>,
    timeout: Duration,
    pending_until: Instant,
}

struct Shared {
    script: Script,
    context: Arc<Context>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The thread ends without it.
    running: Option<Sender<()>>,
    /// By the last `get` that has worked.
    is_here: bool,
    elsewhere: Option<String>,
    /// The first error stays, because each new text is sent to all nodes.
    failure: Option<String>,
    failures: u32,
    news: Vec<String>,
}

impl State {
    fn note(&mut self, verb: Verb, result: Result<Outcome, Fault>, target: &str) -> Answer {
        match result {
            Err(why) => {
                self.failure.get_or_insert(why.0);
                self.failures += 1;
                Answer::Failed
            }
            Ok(_) if verb == Verb::Set => {
                self.failure = None;
                Answer::Accepted
            }
            // Tools mix their warnings into the output.
            Ok(said)
                if String::from_utf8_lossy(&said.words)
                    .lines()
                    .any(|line| line.trim() == target) =>
            {
                (self.is_here, self.elsewhere, self.failure, self.failures) = (true, None, None, 0);
                Answer::Here
            }
            Ok(said) => {
                let what = format!(
                    "the provider's target should be '{target}', and 'get' says: {}",
                    said.line()
                );
                if std::mem::take(&mut self.is_here) {
                    self.news.push(format!("{what}; it is set again"));
                }
                self.elsewhere.get_or_insert(what);
                Answer::Elsewhere
            }
        }
    }
}

impl Shared {
    fn steer(&self, mut verb: Verb, stopped: &Receiver<()>) {
        let mut schedule = Schedule::default();
        let mut pause = Duration::ZERO;
        let go_on = || {
            if stopped.try_recv() == Err(TryRecvError::Empty) && self.context.authority() {
                Ok(())
            } else {
                Err("the node may no longer be the owner".into())
            }
        };
        while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            let began = boottime();
            let result = self.script.run(if verb == Verb::Get { "get" } else { "set" }, &go_on);
            (pause, verb) = if go_on().is_err() || self.context.interrupted(began) {
                (LOOK, verb)
            } else {
                schedule.after(
                    boottime(),
                    lock(&self.state).note(verb, result, &self.script.target),
                    self.script.interval,
                )
            };
        }
    }
}

impl Terminator for Shared {
    fn terminate(&self) -> Result<(), Fault> {
        lock(&self.state).running = None;
        Ok(())
    }
}

impl ResourceType for ProviderAddress {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        authority.remaining()?;
        let shared = Arc::clone(&self.shared);
        let (running, stopped) = bounded(0);
        *lock(&shared.state) = State { running: Some(running), ..State::default() };
        self.pending_until = boottime() + self.timeout;
        let first = if mode == OnlineMode::Restore { Verb::Get } else { Verb::Set };
        let thread = std::thread::Builder::new().name("provider".into());
        thread.spawn(move || shared.steer(first, &stopped)).map(drop).map_err(|e| Fault::of(&e))
    }

    fn proceed(&mut self, _: &dyn Authority) -> Result<Progress, Fault> {
        let state = lock(&self.shared.state);
        let waits = state.running.is_some() && !state.is_here && boottime() < self.pending_until;
        if waits {
            return Ok(Progress::Pending { again: LOOK });
        }
        self.pending_until = Instant::ZERO;
        Ok(Progress::Done)
    }

    fn offline(&mut self, _: &dyn Authority) -> Result<(), Fault> {
        self.shared.terminate()
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        Ok(())
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        Ok(())
    }

    fn doubt(&self) -> Option<String> {
        launch::doubt(&self.shared.script.action.program, &self.shared.script.action.process)
    }

    fn concerns(&self) -> Vec<Concern> {
        let state = lock(&self.shared.state);
        let why = state
            .failure
            .as_deref()
            .or(state.elsewhere.as_deref())
            .unwrap_or("its script has not answered yet");
        ConcernKind::Other.of(if state.is_here {
            (state.failures > 1).then(|| format!("the provider cannot be asked: {why}"))
        } else {
            (boottime() >= self.pending_until)
                .then(|| format!("clients may not reach this node: {why}"))
        })
    }

    fn news(&mut self) -> Vec<String> {
        std::mem::take(&mut lock(&self.shared.state).news)
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.shared) as Arc<dyn Terminator>
    }
}
