//! Fencing: tries a lost node's fencing agents in order, and periodically checks that they would
//! work.
//!
//! The core decides when to fence a node and what success means; [`agent`] runs a single agent. All
//! work happens on separate threads, whose results return like those of jobs, so no agent blocks
//! the core.

mod agent;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant as StdInstant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use wolfpack_admin::api::{Reply, Request};
use wolfpack_core::Input;
use wolfpack_host::{boottime, lock};
use wolfpack_types::config::Config;
use wolfpack_types::event::{Event, EventKind, Severity};
use wolfpack_types::facts::FENCING_AGENTS;
use wolfpack_types::fence::{FenceAgent, FenceReport, FenceTry};
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::{Instant, NodeId, NodeInc, millis};

pub(crate) use self::agent::{AgentError, examine};
use self::agent::{Power, Task, ends_machines, power, run};
use crate::api::ApiCall;
use crate::effects::Effects;
use crate::jobs::Done;
use crate::known_disks::ask;
use crate::missing_disks::keep;
use crate::post::Post;

/// Agents are looked at so often, one after another.
const LOOK: Duration = Duration::from_secs(3600);
/// After a look that found something wrong, or the machine off, the next one comes sooner.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// The record is compared this often, since a node without quorum cannot write it. The first look
/// waits as long: a machine that has just booted may have no network yet.
const RECORD: Duration = Duration::from_secs(10);

/// Agents that have called a running node off. They would report success without ending it.
static MISTAKEN: Mutex<Vec<FenceAgent>> = Mutex::new(Vec::new());

/// The nodes that can be ended from outside, and by which agents, as the core is told.
pub(crate) fn able(config: &Config) -> BTreeMap<NodeId, Vec<String>> {
    let others = config.peers().filter(|n| !n.fence.is_empty());
    others.map(|n| (n.id, n.fence.iter().map(|f| f.agent.clone()).collect())).collect()
}

impl Effects {
    /// Has the node of a lost instance ended. What came of it is told to the core.
    pub(crate) fn fence(&mut self, who: NodeInc, until: Instant) {
        let node = who.node;
        let Some(peer) = self.config.nodes.get(&node).filter(|n| !n.fence.is_empty()) else {
            return self.backlog.push_back(ended(node, FenceReport::default()));
        };
        let name = peer.name.clone();
        let agents = peer.fence.clone();
        let done = self.jobs.clone();
        let begun = thread::Builder::new().name("wolfpack-fence".into()).spawn(move || {
            let report = try_in_order(&name, &agents, until);
            // The service may have ended meanwhile.
            let _ = done.send(Done::Fenced { node, report });
        });
        if let Err(e) = begun {
            tracing::error!("cannot start a thread to fence node {}: {e}", peer.name);
            self.backlog.push_back(ended(node, FenceReport::default()));
        }
    }
}

/// What the core is told.
pub(crate) fn ended(node: NodeId, report: FenceReport) -> Input {
    Input::Fenced { node, report }
}

/// Whether the success of an agent says that a machine has ended. Asked `anew` when it is looked after, and
/// remembered by its name: when it is needed nobody has time to ask.
fn proves(agent: &FenceAgent, name: &str, anew: bool) -> Result<(), AgentError> {
    static CUT_ONLY: Mutex<BTreeMap<String, bool>> = Mutex::new(BTreeMap::new());
    if lock(&MISTAKEN).contains(agent) {
        return Err(AgentError::OtherMachine);
    }
    let known = || lock(&CUT_ONLY);
    let before = if anew { None } else { known().get(&agent.agent).copied() };
    let cuts = before.unwrap_or_else(|| ends_machines(agent, name).is_err());
    known().insert(agent.agent.clone(), cuts);
    if cuts { Err(AgentError::CutsOnly) } else { Ok(()) }
}

/// Until one succeeds, or the proof is not needed any more.
fn try_in_order(name: &str, agents: &[FenceAgent], until: Instant) -> FenceReport {
    let mut report = FenceReport::default();
    for agent in agents {
        if !report.tried.is_empty() && boottime() >= until {
            break;
        }
        let begun = StdInstant::now();
        let ended =
            proves(agent, name, false).and_then(|()| run(agent, Task::End(agent.action), name));
        let failure = ended.err().map(|e| e.to_string());
        let took_ms = millis(begun.elapsed());
        let attempt = FenceTry { agent: agent.agent.clone(), took_ms, failure };
        tracing::warn!("fencing of node {name}: {attempt}");
        report.tried.push(attempt);
        if report.succeeded() {
            break;
        }
    }
    report
}

/// Looks after the agents: dropping it ends its thread.
#[derive(Debug)]
pub(crate) struct Looker {
    _alive: Sender<()>,
}

impl Looker {
    /// Starts the thread. An agent that fails its trial is reported when that begins and when it ends.
    /// The nodes that have a working agent are recorded in the tree (P16).
    pub(crate) fn start(
        config: &Config,
        done: Post<Done>,
        calls: Post<ApiCall>,
    ) -> std::io::Result<Self> {
        let trials =
            config.peers().flat_map(|n| n.fence.iter().map(|f| Trial::new(n.id, &n.name, f)));
        let trials = Vec::from_iter(trials);
        let me = config.me;
        let (alive, ended) = bounded(0);
        thread::Builder::new()
            .name("wolfpack-agents".into())
            .spawn(move || look(trials, me, &done, &calls, &ended))?;
        Ok(Self { _alive: alive })
    }
}

/// What is known of one agent for one node.
struct Trial {
    node: NodeId,
    name: String,
    agent: FenceAgent,
    due: StdInstant,
    is_wrong: bool,
    /// Its last answer was "off", just after the node was heard.
    is_doubted: bool,
}

impl Trial {
    fn new(node: NodeId, name: &str, agent: &FenceAgent) -> Self {
        let due = StdInstant::now();
        Self {
            node,
            name: name.into(),
            agent: agent.clone(),
            due,
            is_wrong: false,
            is_doubted: false,
        }
    }

    const fn has_passed(&self) -> bool {
        !self.is_wrong && !self.is_doubted
    }

    /// Asks the agent. Returns an event if it has begun or ceased to fail; the words may differ each time.
    fn repeat(&mut self, is_heard: bool) -> Option<Event> {
        let was_doubted = std::mem::take(&mut self.is_doubted);
        let answer = power(&self.agent, &self.name);
        let pause = match answer {
            Ok(Power::On | Power::Untold) => {
                lock(&MISTAKEN).retain(|agent| *agent != self.agent);
                LOOK
            }
            Ok(Power::Off) if is_heard && was_doubted => {
                let mut mistaken = lock(&MISTAKEN);
                if !mistaken.contains(&self.agent) {
                    mistaken.push(self.agent.clone());
                }
                LOOK_AGAIN
            }
            // The machine may have lost its power at this very moment, when its agent is needed most.
            Ok(Power::Off) if is_heard => {
                self.is_doubted = true;
                return None;
            }
            Ok(Power::Off) | Err(_) => LOOK_AGAIN,
        };
        let why = proves(&self.agent, &self.name, true).and(answer).err().map(|e| e.to_string());
        self.due = StdInstant::now() + if why.is_some() { LOOK_AGAIN } else { pause };
        let was_wrong = std::mem::replace(&mut self.is_wrong, why.is_some());
        (was_wrong != self.is_wrong).then(|| unready(self.node, &self.name, &self.agent, why))
    }
}

/// Returns when the service ends.
fn look(
    mut trials: Vec<Trial>,
    me: NodeId,
    done: &Post<Done>,
    calls: &Post<ApiCall>,
    ended: &Receiver<()>,
) -> Option<()> {
    while matches!(ended.recv_timeout(RECORD), Err(RecvTimeoutError::Timeout)) {
        for trial in trials.iter_mut().filter(|trial| StdInstant::now() >= trial.due) {
            let is_heard = match ask(calls, Request::NodeStatus)? {
                Some(Reply::Nodes { nodes }) => {
                    nodes.iter().any(|n| n.name == trial.name && n.reach == Some(Reach::Up))
                }
                _ => false,
            };
            if let Some(event) = trial.repeat(is_heard) {
                done.send(Done::Happened(event)).ok()?;
            }
        }
        let passed = trials.iter().filter(|trial| trial.has_passed());
        keep(calls, me, FENCING_AGENTS, passed.map(|trial| trial.name.clone()).collect())?;
    }
    None
}

fn unready(node: NodeId, name: &str, agent: &FenceAgent, why: Option<String>) -> Event {
    let program = agent.agent.clone();
    let (severity, text) = match &why {
        Some(why) => (
            Severity::Warning,
            format!(
                "fencing agent {program} would not be able to fence node {name}: {why}. Correct \
                 [[peer.fence]] of '{name}'. Until then, a failover that needs this agent waits"
            ),
        ),
        None => (Severity::Info, format!("fencing agent {program} of node {name} works again")),
    };
    Event { kind: EventKind::FenceUnready { node, agent: program, why }, severity, text }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use wolfpack_types::fence::FenceAction;

    use super::*;

    fn script(dir: &std::path::Path, name: &str, text: &str) -> FenceAgent {
        let path = dir.join(name);
        std::fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
        FenceAgent {
            agent: path.to_str().unwrap().into(),
            action: FenceAction::Off,
            options: BTreeMap::new(),
            secrets: None,
            timeout: Duration::from_secs(20),
        }
    }

    #[test]
    fn agents_are_tried_in_order_until_one_succeeds() {
        let dir = tempfile::tempdir().unwrap();
        let bad = script(dir.path(), "bad", "echo no route >&2; exit 1");
        let good = script(dir.path(), "good", "exit 0");
        let third = script(dir.path(), "third", "touch \"$0.ran\"");
        let agents = [bad.clone(), good, third];
        let report = try_in_order("b", &agents, Instant::FAR);
        assert!(report.succeeded());
        assert_eq!(report.tried.len(), 2);
        assert!(report.tried[0].failure.as_ref().unwrap().contains("no route"), "{report}");
        assert!(!dir.path().join("third.ran").exists());
        let late = try_in_order("b", &[bad.clone(), bad], Instant::ZERO);
        assert_eq!(late.tried.len(), 1, "the lease is over: no further agent");
        assert!(!late.succeeded());
    }

    #[test]
    fn an_agent_that_only_cuts_off_is_not_run() {
        let dir = tempfile::tempdir().unwrap();
        let text = "read action; case $action in *metadata) echo '<action name=\"on\" automatic=\"1\"/>' ;; \
                    *) touch \"$0.ran\" ;; esac";
        let agent = script(dir.path(), "scsi", text);
        let report = try_in_order("b", std::slice::from_ref(&agent), Instant::FAR);
        assert!(!report.succeeded());
        assert!(report.tried[0].failure.as_ref().unwrap().contains("continue to run"), "{report}");
        assert!(!dir.path().join("scsi.ran").exists());
    }

    #[test]
    fn an_agent_that_calls_a_running_node_off_is_not_believed_until_it_says_on() {
        let dir = tempfile::tempdir().unwrap();
        let text = "read action; case $action in *metadata) echo '<action name=\"status\"/>' ;; \
                    *status) [ -e \"$0.on\" ] || exit 2 ;; esac";
        let agents = [script(dir.path(), "pdu", text)];
        let fences = || try_in_order("b", &agents, Instant::FAR).succeeded();
        let mut trial = Trial::new(NodeId::new(2).unwrap(), "b", &agents[0]);
        assert!(trial.repeat(true).is_none() && !trial.has_passed());
        assert!(fences(), "the power may just have failed");
        assert!(trial.repeat(false).is_none() && trial.has_passed(), "the machine is really off");

        trial.repeat(true);
        assert!(trial.repeat(true).unwrap().text.contains("another machine"));
        assert!(!trial.has_passed() && !fences());
        assert!(trial.repeat(false).is_none() && !fences(), "a silent node does not clear it");

        std::fs::write(dir.path().join("pdu.on"), "").unwrap();
        assert_eq!(trial.repeat(true).unwrap().severity, Severity::Info);
        assert!(trial.has_passed() && fences());
    }

    #[test]
    fn an_agent_that_does_not_work_is_reported_once_and_when_it_works_again() {
        let dir = tempfile::tempdir().unwrap();
        let agent = script(dir.path(), "x", "exit 1");
        let node = NodeId::new(2).unwrap();
        let event = unready(node, "b", &agent, Some("it ended with 1".into()));
        assert_eq!(event.severity, Severity::Warning);
        assert!(event.text.contains("[[peer.fence]] of 'b'"), "{}", event.text);
        assert_eq!(unready(node, "b", &agent, None).severity, Severity::Info);
    }
}
