//! Runs one instance of a promotable OCF agent as Pacemaker would. The agent's scores take the place of
//! the record of good copies, so what a failover can lose is up to the agent.

mod attributes;
pub(crate) mod notice;
pub(crate) mod tools;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use wolfpack_admin::replica::Role;
use wolfpack_replica::control::{AgentSetup, Setup};

use self::notice::Notice;
use crate::cluster::{Cluster, Peer, Report};
use crate::inbox::Inbox;
use crate::process::{self, Stopwatch, wait};

const TICK: Duration = Duration::from_millis(500);
/// Agents elect and score in their monitor action, so it runs more often after a change.
const EAGER: Duration = Duration::from_secs(1);
const EAGER_MONITORS: u32 = 15;
const NOT_RUNNING: i32 = 7;
const PROMOTED: i32 = 8;

struct Instance<'a> {
    setup: &'a Setup,
    agent: &'a AgentSetup,
    cluster: Cluster<'a>,
    inbox: &'a Inbox,
    tools: PathBuf,
    report: Report,
    /// The peers at the last look.
    known: Vec<Peer>,
    eager_monitors: u32,
}

pub(crate) fn run(
    setup: &Setup,
    agent: &AgentSetup,
    cluster: Cluster<'_>,
    inbox: &Inbox,
) -> Result<()> {
    let mut report = Report::default();
    report.shown.may_lose = true;
    let tools = tools::install(setup)?;
    let mut instance = Instance {
        setup,
        agent,
        cluster,
        inbox,
        tools,
        report,
        known: Vec::new(),
        eager_monitors: 0,
    };
    let kept = instance.keep();
    // Also after a failure: the agent may have more to undo than its processes.
    let demoted = if inbox.state().health.promoted { instance.demote() } else { Ok(()) };
    let stopped = instance.change("stop", Role::Stopped);
    kept.and(demoted).and(stopped)
}

impl Instance<'_> {
    fn keep(&mut self) -> Result<()> {
        self.look()?;
        match self.act("monitor", Duration::ZERO, None)? {
            NOT_RUNNING => {}
            found => {
                if found == PROMOTED {
                    self.demote()?;
                }
                self.change("stop", Role::Stopped)?;
            }
        }
        self.change("start", Role::Standby)?;
        let mut monitored = Stopwatch::default();
        while !self.inbox.state().stops {
            self.look()?;
            self.inbox.state().health.ready = true;
            let wanted = self.inbox.state().is_wanted();
            let is_primary = self.report.shown.role == Role::Primary;
            let refuses = !is_primary && self.score(&self.setup.node_name) <= 0;
            self.inbox.answer(
                is_primary,
                refuses.then_some("its agent gives this node no positive score"),
            );
            if is_primary && !wanted {
                self.demote()?;
            } else if wanted && !is_primary && !refuses && !self.has_other_primary() {
                self.inbox.state().health.promoted = true;
                self.change("promote", Role::Primary)?;
            } else if monitored.elapsed()
                >= if self.eager_monitors > 0 { EAGER } else { self.agent.interval }
            {
                (monitored, self.eager_monitors) =
                    (Stopwatch::default(), self.eager_monitors.saturating_sub(1));
                self.monitor(is_primary)?;
            } else {
                self.inbox.rest(TICK);
            }
        }
        Ok(())
    }

    fn has_other_primary(&self) -> bool {
        self.cluster.view.peers.iter().any(|peer| peer.report.shown.role == Role::Primary)
    }

    fn score(&self, node: &str) -> i64 {
        attributes::score(&self.cluster.view, &self.setup.resource, node)
    }

    fn monitor(&self, is_primary: bool) -> Result<()> {
        match (self.act("monitor", self.agent.interval, None)?, is_primary) {
            (0 | 190, false) | (PROMOTED | 191, true) => Ok(()),
            (NOT_RUNNING, _) => bail!("the agent reports that it has stopped"),
            (status, _) => bail!(
                "the agent's monitor of the {} returns status {status}",
                self.report.shown.role
            ),
        }
    }

    /// Passes on what the other instances do, and reports.
    fn look(&mut self) -> Result<()> {
        self.cluster.refresh(self.inbox);
        self.hear()?;
        self.report.demoted &= !self.has_other_primary() && self.report.shown.role == Role::Standby;
        let score = self.score(&self.setup.node_name);
        // One that is starting has no score yet. One that was demoted for a move may keep the highest.
        let is_ahead = |peer: &Peer| match peer.report.shown.role {
            Role::Stopped | Role::Rebuilding => true,
            Role::Standby => !peer.report.demoted && self.score(&peer.name) > score,
            Role::Primary => false,
        };
        self.report.shown.eligible = match self.report.shown.role {
            Role::Standby => score > 0 && !self.cluster.view.peers.iter().any(is_ahead),
            role => role == Role::Primary,
        };
        self.cluster.publish(&self.report);
        Ok(())
    }

    fn demote(&mut self) -> Result<()> {
        self.inbox.answer(false, None);
        self.change("demote", Role::Standby)?;
        self.inbox.state().health.promoted = false;
        Ok(())
    }

    /// One action, with the notifications before and after it.
    fn change(&mut self, action: &str, role: Role) -> Result<()> {
        let notice = self.notice(action, &self.setup.node_name);
        self.announce(notice.clone())?;
        let status = self.act(action, Duration::ZERO, Some(&notice))?;
        ensure!(status == 0, "the agent's {action} has failed with status {status}");
        (self.report.shown.role, self.report.demoted) = (role, action == "demote");
        self.announce(notice.done())
    }

    /// Its output is this program's, because the daemons that it starts may keep it open.
    fn act(&self, action: &str, interval: Duration, notice: Option<&Notice>) -> Result<i32> {
        let timeout = match action {
            "monitor" => self.agent.monitor_timeout,
            "stop" | "demote" => self.agent.stop_timeout,
            _ => self.agent.start_timeout,
        };
        let mut meta = notice
            .map(|notice| notice.variables(&self.setup.resource, action == "notify"))
            .unwrap_or_default();
        let own = [
            ("name", action.into()),
            ("timeout", timeout.as_millis().to_string()),
            ("interval", interval.as_millis().to_string()),
        ];
        meta.extend(own.map(|(name, value)| (name.into(), value)));
        let mut command = process::command(&self.agent.program);
        command.arg(action).envs(
            meta.into_iter().map(|(name, value)| (format!("OCF_RESKEY_CRM_meta_{name}"), value)),
        );
        command.env("PATH", format!("{}:{}", self.tools.display(), std::env::var("PATH")?));
        let mut child =
            command.env("HA_SBIN_DIR", &self.tools).spawn().context("starting the agent")?;
        let Some(status) = wait(&mut child, timeout)? else {
            child.kill()?;
            bail!("the agent's {action} has taken more than {timeout:?}");
        };
        status.code().with_context(|| format!("the agent's {action} has ended by {status}"))
    }
}
