//! Watches the server, and finds out why a standby does not follow.

use std::net::SocketAddr;
use std::process::ExitStatus;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use wolfpack_admin::replica::Record;
use wolfpack_kinds::replica::Engine;
use wolfpack_replica::keeper::Server;
use wolfpack_types::NodeId;

use super::Driver;
use super::readiness::Lag;
use crate::copy::age::Ageing;
use crate::engine::{Finding, LOOK, LoginFails, Look};
use crate::process::{LoginHangs, Stopwatch, Tool};

/// A server that has not answered for so long has failed.
const SILENCE: Duration = Duration::from_mins(1);
/// A PostgreSQL standby may admit no connection until it is promoted, so that is tried after this time.
const STARTING: Duration = Duration::from_secs(30);
/// How long a standby may fail to follow before its copy is examined, and the same while it does not answer.
const STALL: Duration = Duration::from_secs(2);
const SILENT_STALL: Duration = Duration::from_mins(30);
/// A gap counts after so many examinations without progress, because an archive may fill it.
const GAP_FINDINGS: u32 = 5;
/// A standby that stops or starts has a keeper, and usually does not follow for less than this.
const STOP_OR_START: Duration = Duration::from_secs(15);
const AUDIT: Duration = Duration::from_secs(10);
/// A server that answers only its open sessions has failed after so many audits in a row.
const HUNG_LOGINS_MAX: u32 = 3;

/// What is known of the server since its start.
#[derive(Debug, Default)]
pub(super) struct Run {
    pub(super) look: Look,
    has_answered: bool,
    /// Why it does not answer now, and for how long.
    pub(super) silence: Option<(String, Duration)>,
    pub(super) source: Option<SocketAddr>,
    age: Stopwatch,
    /// Since a standby last made progress or was examined.
    stalled: Stopwatch,
    examinations: u32,
    /// Since a primary has missed a standby whose keeper runs.
    missed: Stopwatch,
    /// Why a standby does not follow, although its copy is not rebuilt.
    pub(super) stalls: Option<&'static str>,
    pub(super) restart_refusal: Option<String>,
    /// The other copies are not condemned for that yet.
    has_reset_log: bool,
    has_streamed: bool,
    pub(super) lag: Lag,
    /// A demotion has begun, and the standby is not known to have all writes.
    pub(super) is_successor_behind: bool,
    pub(super) ageing: Ageing,
    /// Of the copy that a clone has replaced.
    deletion: Option<Tool>,
    /// The audit under way, and the time since the last one began.
    audit: (Option<JoinHandle<Result<()>>>, Stopwatch),
    hung_logins: u32,
    /// What the last audit has found.
    pub(super) audited: Option<String>,
    pub(super) login_fails: bool,
}

impl Run {
    pub(super) fn is_up(&mut self) -> bool {
        self.has_answered || self.age.elapsed() > STARTING
    }

    pub(super) fn forget_audit(&mut self) {
        self.audit.0 = None;
    }

    fn end_stall(&mut self) {
        (self.stalled, self.examinations, self.stalls) = Default::default();
    }

    pub(super) fn follows(&mut self, source: SocketAddr) {
        (self.source, self.stalled) = (Some(source), Stopwatch::default());
    }
}

impl Driver<'_> {
    pub(super) fn watch(&mut self, record: &Record) -> Result<()> {
        let me = self.site.setup.node;
        let Some(process) = &mut self.process else {
            // Its disk may have been mounted meanwhile.
            return self.read_data();
        };
        if let Some(status) = process.try_wait()? {
            return self.has_exited(status, record);
        }
        let began = std::time::Instant::now();
        match self.look() {
            Ok(look) if look.is_stopping => {
                self.stop()?;
                bail!("the server was stopped past the cluster; drain its node instead");
            }
            Ok(look) => {
                if look.is_primary != matches!(self.server, Server::Primary { .. }) {
                    if record.primary() != Some(me) {
                        self.site.remove_stamps()?;
                    }
                    bail!("the server was promoted or demoted past the cluster");
                }
                if look.streams || look.position != self.run.look.position || !self.run.has_answered
                {
                    self.run.end_stall();
                }
                self.run.ageing.observe(self.site, &look.position);
                self.run.lag.observe(look.replay);
                (self.run.look, self.run.has_answered, self.run.silence) = (look, true, None);
                self.observe_position();
            }
            Err(e) => {
                let before = self.run.silence.take().map_or(Duration::ZERO, |(_, lasted)| lasted);
                let lasted = before + super::TICK + began.elapsed().min(LOOK);
                ensure!(
                    !self.run.has_answered || lasted < SILENCE,
                    "the server does not answer: {e:#}"
                );
                (self.run.silence, self.run.look.streams) =
                    (Some((format!("{e:#}"), lasted)), false);
            }
        }
        self.watch_standby(record);
        if self.run.look.is_primary {
            self.successors.find_group(&mut self.cluster, &self.site.setup.group);
        }
        self.audit();
        ensure!(self.run.hung_logins < HUNG_LOGINS_MAX, "the server answers no new connection");
        self.probe_standbys();
        self.send_files();
        self.delete_outdated()
    }

    /// After a reset of the log, a standby would skip commits until the numbers have reached its own.
    fn look(&mut self) -> Result<Look> {
        let look = self.engine.look(&self.cluster.view.peers)?;
        if look.has_reset_log {
            eprintln!("the primary's log was reset, so no other copy can follow it");
        }
        if look.has_reset_log || self.run.has_reset_log {
            self.run.has_reset_log = self.cluster.condemn_others().is_err();
        }
        Ok(look)
    }

    /// PostgreSQL refuses to start once it knows that it has left the primary's history. It does the same
    /// for a typo in its configuration, which no rebuild would mend.
    fn has_exited(&mut self, status: ExitStatus, record: &Record) -> Result<()> {
        let exited = format!("the server has exited ({status})");
        let refuses = self.site.properties.engine == Engine::Postgresql && !self.run.has_answered;
        ensure!(refuses && !record.is_good(self.site.setup.node), exited);
        self.stop()?;
        let source =
            self.source(record).context("there is no primary").and_then(|node| self.address(node));
        match source.and_then(|source| self.engine.examine(source, false)) {
            Ok(Finding::Diverged) => self.condemn(Finding::Diverged),
            Ok(_) => bail!(exited),
            Err(e) => {
                self.refused = Some(Stopwatch::default());
                self.note(Err(e.context(exited + ", and its copy cannot be examined")));
            }
        }
        Ok(())
    }

    fn condemn(&mut self, finding: Finding) {
        match finding {
            Finding::Gap => eprintln!("the primary no longer has the log that this copy needs"),
            _ => eprintln!("this copy does not fit the primary's history"),
        }
        self.finding = finding;
        self.keeper.is_stuck();
    }

    fn audit(&mut self) {
        let Run { audit: (thread, since), audited, look, hung_logins, login_fails, .. } =
            &mut self.run;
        if let Some(ended) = thread.take_if(|thread| thread.is_finished()) {
            let error = ended.join().ok().and_then(Result::err);
            *hung_logins = if error.as_ref().is_some_and(anyhow::Error::is::<LoginHangs>) {
                *hung_logins + 1
            } else {
                0
            };
            *login_fails = error.as_ref().is_some_and(anyhow::Error::is::<LoginFails>);
            *audited = error.map(|e| format!("{e:#}"));
        }
        // Until a promotion, the server may lack the cluster's login.
        let is_due =
            since.elapsed() > AUDIT && (look.is_primary || look.streams || audited.is_some());
        if is_due && thread.is_none() {
            (*thread, *since) = (self.engine.audit().map(std::thread::spawn), Stopwatch::default());
        }
    }

    fn delete_outdated(&mut self) -> Result<()> {
        if self.run.look.streams && !std::mem::replace(&mut self.run.has_streamed, true) {
            self.run.deletion = self.site.delete_outdated()?;
        }
        self.run.deletion.take_if(|tool| !matches!(tool.poll(), Ok(None)));
        Ok(())
    }

    pub(super) fn is_standby_stuck(&mut self, standbys: &[NodeId]) -> bool {
        let is_missed = matches!(self.server, Server::Primary { waits_for: Some(node) }
            if !standbys.contains(&node) && self.cluster.view.peer(node).is_some());
        if !is_missed {
            self.run.missed = Stopwatch::default();
        }
        self.run.missed.elapsed() > STOP_OR_START
    }

    /// Asks the server again, because its last answer may be from just before a crash.
    pub(super) fn is_silent_primary(&mut self) -> bool {
        matches!(self.server, Server::Primary { .. })
            && (self.run.silence.is_some() || self.look().is_err())
    }

    /// Finds out why a standby does not follow. A good one waits until the primary has gone on without it.
    fn watch_standby(&mut self, record: &Record) {
        let Server::Standby { follows: Some(node) } = self.server else { return };
        if self.run.look.streams {
            self.keeper.streams();
            (self.trouble, self.pause.1) = (None, Duration::ZERO);
        }
        let look = &self.run.look;
        let is_orphan =
            !look.streams && (look.cannot_reconnect || self.source(record) != Some(node));
        if is_orphan && self.run.silence.is_none() && self.engine.detach().unwrap_or(false) {
            self.server = Server::Standby { follows: None };
        }
        if record.is_good(self.site.setup.node) || self.source(record) != Some(node) {
            self.run.end_stall();
        }
        if self.run.stalled.elapsed()
            < if self.run.silence.is_some() { SILENT_STALL } else { STALL }
        {
            return;
        }
        let examined = self.address(node).and_then(|address| self.examine(address));
        self.run.stalled = Stopwatch::default();
        self.note(examined);
    }

    fn examine(&mut self, source: SocketAddr) -> Result<()> {
        self.engine.reach(source)?;
        if self.run.source != Some(source) {
            self.server = Server::Standby { follows: None };
            return Ok(());
        }
        let finding = self.engine.examine(source, true)?;
        self.run.examinations += 1;
        let lasts = self.run.examinations >= GAP_FINDINGS || self.run.silence.is_some();
        match finding {
            Finding::Diverged => self.condemn(finding),
            Finding::Gap if lasts => self.condemn(finding),
            // Each attempt fetches the log again, so the pause doubles.
            Finding::Interrupted if self.run.examinations.is_power_of_two() => {
                self.server = Server::Standby { follows: None }
            }
            Finding::Ahead => {
                self.run.stalls = Some(
                    "its copy is further on than the primary's: take the group offline, and choose the copy to keep",
                )
            }
            Finding::Gap | Finding::Interrupted | Finding::Unknown => {
                self.run.stalls =
                    lasts.then_some("it does not follow the primary yet: see the server's log")
            }
        }
        Ok(())
    }
}
