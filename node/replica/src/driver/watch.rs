//! Watches the server, and reports what it finds to the monitor and to the cluster.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use wolfpack_replica::keeper::{Data, Server};
use wolfpack_types::kinds::replica::Engine;
use wolfpack_types::replica::{Record, Role};

use super::Driver;
use crate::engine::{LOOK, Look};
use crate::process::Stopwatch;

/// A server that has not answered for so long has failed.
const SILENCE: Duration = Duration::from_mins(1);
/// A PostgreSQL standby may admit no connection until it is promoted, so that is tried after this time.
const STARTING: Duration = Duration::from_secs(30);
/// How long a standby may fail to follow before a rewind, before a clone, and while it does not answer.
const STUCK: [Duration; 3] =
    [Duration::from_secs(2), Duration::from_secs(10), Duration::from_mins(30)];
const RENEWAL: Duration = Duration::from_secs(5);

/// What is known of the server since its start.
#[derive(Debug, Default)]
pub(super) struct Run {
    pub(super) look: Look,
    has_answered: bool,
    /// Why it does not answer now, and for how long.
    silence: Option<(String, Duration)>,
    source: Option<IpAddr>,
    age: Stopwatch,
    /// Since a standby last made progress.
    stalled: Stopwatch,
}

impl Run {
    pub(super) fn is_up(&mut self) -> bool {
        self.has_answered || self.age.elapsed() > STARTING
    }

    pub(super) fn follows(&mut self, source: IpAddr) {
        (self.source, self.stalled) = (Some(source), Stopwatch::default());
    }
}

impl Driver<'_> {
    pub(super) fn watch(&mut self, record: &Record) -> Result<()> {
        let (me, engine) = (self.site.setup.node, self.site.properties.engine);
        let Some(process) = &mut self.process else {
            // Its disk may have been mounted meanwhile.
            self.data = self.site.data(self.engine.sign())?;
            return Ok(());
        };
        if let Some(status) = process.try_wait()? {
            // PostgreSQL refuses to start once it knows that it has left the primary's history.
            let has_diverged =
                engine == Engine::Postgresql && !self.run.has_answered && status.code().is_some();
            let may_rebuild = !record.is_good(me) && !self.keeper.has_rebuilt();
            ensure!(has_diverged && may_rebuild, "the server has exited ({status})");
            self.keeper.is_stuck();
            return self.stop();
        }
        let began = std::time::Instant::now();
        match self.engine.look(&self.cluster.view.peers) {
            Ok(look) => {
                if look.is_primary != matches!(self.server, Server::Primary { .. }) {
                    if record.primary() != Some(me) {
                        self.site.remove_stamps()?;
                    }
                    bail!("the server was promoted or demoted past the cluster");
                }
                if look.streams || look.position != self.run.look.position || !self.run.has_answered
                {
                    self.run.stalled = Stopwatch::default();
                }
                (self.run.look, self.run.has_answered, self.run.silence) = (look, true, None);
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
        Ok(())
    }

    /// Asks the server again, because its last answer may be from just before a crash.
    pub(super) fn is_silent_primary(&mut self) -> bool {
        matches!(self.server, Server::Primary { .. })
            && (self.run.silence.is_some() || self.engine.look(&self.cluster.view.peers).is_err())
    }

    /// Finds out why a standby does not follow. A good one waits until the primary has gone on without it.
    fn watch_standby(&mut self, record: &Record) {
        let Server::Standby { follows: Some(node) } = self.server else { return };
        if self.run.look.streams {
            self.keeper.streams();
            (self.trouble, self.pause.1) = (None, Duration::ZERO);
        }
        if record.is_good(self.site.setup.node) || self.source(record) != Some(node) {
            self.run.stalled = Stopwatch::default();
        }
        let engine = self.site.properties.engine;
        let clones = self.keeper.has_rebuilt() || engine != Engine::Postgresql;
        if self.run.stalled.elapsed()
            < STUCK[if self.run.silence.is_some() { 2 } else { usize::from(clones) }]
        {
            return;
        }
        self.run.stalled = Stopwatch::default();
        let had_trouble = self.trouble.is_some();
        let reached = self.address(node).and_then(|address| {
            self.engine.reach(address)?;
            if self.run.source != Some(address) {
                self.server = Server::Standby { follows: None };
            } else if !had_trouble && engine != Engine::Redis {
                // Redis resynchronises by itself. The others get time after a way has come back.
                self.keeper.is_stuck();
            }
            Ok(())
        });
        self.note(reached);
    }

    pub(super) fn report(&mut self, record: Option<&Record>) {
        let is_current = record.is_some_and(|r| self.data == Data::Stamped(r.copies.lineage));
        let is_named = record.is_some_and(|r| r.is_good(self.site.setup.node));
        let (report, look) = (&mut self.report, &self.run.look);
        (report.shown.role, report.streams_from) = match self.server {
            Server::Stopped => (Role::Stopped, None),
            Server::Standby { follows } => (Role::Standby, follows.filter(|_| look.streams)),
            Server::Primary { .. } => (Role::Primary, None),
        };
        report.shown.eligible = self.data != Data::None;
        report.shown.may_lose = self.site.properties.engine != Engine::Postgresql;
        report.lineage = record.filter(|_| is_current).map(|r| r.copies.lineage);
        if self.renewed.elapsed() > RENEWAL {
            self.renewed = Stopwatch::default();
            report.shown.lag_bytes =
                if look.lag_bytes < 1 << 20 { 0 } else { 1 << look.lag_bytes.ilog2() };
            report.configuration = self.site.configuration();
        }
        let (is_good, is_primary) = (is_current && is_named, report.shown.role == Role::Primary);
        self.site.inbox.answer(is_primary, (!is_good).then_some("this node has no good copy"));
        let is_ready =
            self.run.look.streams || is_good && self.process.is_some() && self.run.is_up();
        let (is_known, concern) =
            (self.cluster.publish(&self.report), self.concern(record, is_named));
        let health = &mut self.site.inbox.state().health;
        health.ready |= is_ready && is_known;
        health.concern = concern;
    }

    fn concern(&mut self, record: Option<&Record>, is_named: bool) -> Option<String> {
        let source = record.and_then(|record| self.cluster.view.peer(self.source(record)?));
        let Run { look, silence, .. } = &self.run;
        let silence = silence.as_ref().filter(|(_, lasted)| *lasted >= LOOK);
        let deleted =
            self.process.as_ref().and_then(|process| wolfpack_os::deleted_program(process.id()));
        let differs = source
            .filter(|peer| look.streams && peer.report.configuration != self.report.configuration);
        let lost = is_named && self.report.lineage.is_none();
        let all = [
            self.disk.concern(),
            lost.then(|| {
                format!("its copy is no longer in {}", self.site.properties.data.display())
            }),
            (!is_named && source.is_none())
                .then(|| "it has no good copy, and waits for a primary".into()),
            self.trouble.clone(),
            silence.map(|(why, _)| format!("the server does not answer: {why}")),
            look.concern.clone(),
            differs.map(|peer| {
                format!("its configuration files differ from those on node {}", peer.name)
            }),
            deleted.map(|path| {
                format!("it runs from {path}, which was replaced; drain and resume the node")
            }),
        ];
        all.into_iter().flatten().next()
    }
}
