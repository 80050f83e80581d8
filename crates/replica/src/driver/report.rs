//! Reports the state of the server and its copy to the monitor and to the cluster.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use wolfpack_admin::replica::{AWAITS_PRIMARY, Answers, Record, Role};
use wolfpack_replica::comparison::Verdict;
use wolfpack_replica::keeper::{Data, Server};

use super::Driver;
use super::watch::Run;
use crate::cluster::Peer;
use crate::engine::{Keeps, LOOK, Series};
use crate::process::Stopwatch;

const RENEWAL: Duration = Duration::from_secs(5);
/// Each new age is an update of the cluster database.
const AGE_RENEWAL: Duration = Duration::from_mins(1);

impl Driver<'_> {
    pub(super) fn report(&mut self, record: Option<&Record>) {
        let is_current = record.is_some_and(|r| self.data == Data::Stamped(r.copies.lineage));
        let is_named = record.is_some_and(|r| r.is_good(self.site.setup.node));
        self.report_comparison();
        let verdict = self.verdict();
        let cost = self.promotion_cost(record);
        // A primary that restarts on instruction keeps its group while its data is compared.
        let resumes = self.is_restarting
            && verdict == Verdict::Open
            && self.site.inbox.state().health.promoted;
        // The group waits for a server that loads what it saved as the primary: its standby may have less.
        let reloads = verdict == Verdict::Open
            && self.engine.keeps() == Keeps::Saved
            && record.is_some_and(|r| r.primary() == Some(self.site.setup.node))
            && self.site.notebook.page().note.is_final;
        let login = self.login_mark();
        let report = &mut self.report;
        let look = &self.run.look;
        (report.shown.role, report.streams_from) = match self.server {
            Server::Stopped => (Role::Stopped, None),
            Server::Standby { follows } => (Role::Standby, follows.filter(|_| look.streams)),
            Server::Primary { .. } => (Role::Primary, None),
        };
        report.shown.eligible = self.data != Data::None;
        report.shown.in_doubt =
            verdict != Verdict::Whole && self.process.is_some() && !resumes && !reloads;
        report.shown.may_lose = self.engine.keeps() == Keeps::Saved;
        report.shown.promotion_cost = cost;
        report.failover_slots =
            if look.is_primary { look.failover_slots.clone() } else { Vec::new() };
        let restart_refusal = self.run.restart_refusal.clone();
        report.answers = Answers { restart_refusal, login, ..look.answers.clone() };
        report.is_busy = report.shown.may_lose
            && look.is_primary
            && self.run.silence.as_ref().is_some_and(|(_, lasted)| *lasted >= LOOK);
        report.series = look.series;
        report.slots.clone_from(&look.slots);
        report.has_finding = self.run.audited.is_some();
        report.lineage = record.filter(|_| is_current).map(|r| r.copies.lineage);
        if self.renewed.elapsed() > RENEWAL {
            self.renewed = Stopwatch::default();
            report.shown.lag_bytes =
                if look.lag_bytes < 1 << 20 { 0 } else { 1 << look.lag_bytes.ilog2() };
            report.configuration = self.site.configuration();
            report.shown.set_aside = self.site.copies_ahead();
            report.offers_files = self.engine.file_stream().is_some();
        }
        if self.aged.elapsed() > AGE_RENEWAL {
            (self.aged, report.age) = (Stopwatch::default(), self.site.age.load(Relaxed));
        }
        let is_good = is_current && is_named;
        let is_primary = report.shown.role == Role::Primary;
        let refuses = !is_good || !matches!(verdict, Verdict::Open | Verdict::Whole);
        let inbox = self.site.inbox;
        inbox.answer(is_primary || resumes, refuses.then_some("this node has no up-to-date copy"));
        inbox.state().health.promoted &= is_primary || resumes || self.can_resume;
        let is_judged = self.process.is_some() && verdict != Verdict::Open;
        let is_ready =
            self.run.look.streams || is_good && (self.can_resume || is_judged && self.run.is_up());
        let is_known = self.cluster.publish(&self.report);
        let concern = self.concern(record, is_named);
        let health = &mut self.site.inbox.state().health;
        health.ready |= is_ready && is_known;
        health.concern = concern;
    }

    fn concern(&mut self, record: Option<&Record>, is_named: bool) -> Option<String> {
        let source = record.and_then(|record| self.cluster.view.peer(self.source(record)?));
        let Run { look, silence, .. } = &self.run;
        let silence = silence.as_ref().filter(|(_, lasted)| *lasted >= LOOK);
        let deleted =
            self.process.as_ref().and_then(|process| wolfpack_host::deleted_program(process.id()));
        // The status shows the warning of one instance, and a mistake on the primary matters more.
        let differs = source
            .filter(|peer| !peer.report.has_finding)
            .filter(|peer| look.streams && peer.report.configuration != self.report.configuration);
        let lost = is_named && self.report.lineage.is_none();
        let all = [
            self.disk.concern(),
            self.site.unfinished_rebuild().filter(|_| self.data == Data::None && source.is_none()).map(|note| {
                let kept = self.site.outdated().filter(|kept| kept.exists());
                let kept = kept.map(|kept| format!(", and its former copy is in {}", kept.display()));
                format!(
                    "its rebuild waits for a primary{}; if you have restored a backup instead, delete {}",
                    kept.unwrap_or_default(),
                    note.display()
                )
            }),
            (self.is_set_back && source.is_none()).then(|| {
                format!(
                    "{} was restored to an earlier state, which is used only if you choose it",
                    self.site.properties.data.display()
                )
            }),
            self.doubt().filter(|_| is_named && source.is_none()),
            lost.then(|| {
                format!("its copy is no longer in {}", self.site.properties.data.display())
            }),
            (!is_named && source.is_none()).then(|| AWAITS_PRIMARY.into()),
            self.trouble.clone(),
            silence.map(|(why, _)| format!("the server does not answer: {why}")),
            self.run.restart_refusal.as_ref().map(|why| format!("it is not restarted: {why}")),
            source.and_then(|primary| other_version(look.series?, primary)),
            look.concern.clone(),
            self.run.stalls.map(Into::into),
            self.closed_port(),
            self.run.ageing.concern(),
            self.run.audited.clone(),
            self.unknown_node().map(|name| {
                format!("the property 'asynchronous' names '{name}', which is no node")
            }),
            look.reminder.clone(),
            differs.map(|peer| {
                format!("its configuration files differ from those on node {}", peer.name)
            }),
            deleted.map(|path| {
                format!("it runs from {path}, which was replaced; drain and resume the node")
            }),
        ];
        let cost = self.report.shown.promotion_cost.as_ref();
        all.into_iter().flatten().find(|concern| cost.is_none_or(|cost| cost.what != *concern))
    }

    fn unknown_node(&self) -> Option<&String> {
        let view = &self.cluster.view;
        let is_known = |name: &str| view.nodes.iter().any(|n| n.name.eq_ignore_ascii_case(name));
        view.options.asynchronous.iter().find(|name| !is_known(name))
    }
}

/// A newer server can follow an older one. The reverse may work only until the next clone.
fn other_version(own: Series, primary: &Peer) -> Option<String> {
    let theirs = primary.report.series.filter(|&theirs| theirs != own)?;
    let name = &primary.name;
    let advice = if own < theirs {
        "upgrade this server, which may not read the newer data".into()
    } else {
        format!("move the primary here, upgrade node {name}, and do not move back before")
    };
    Some(format!(
        "it has version {}.{}, and the primary has {}.{}: {advice}",
        own.0, own.1, theirs.0, theirs.1
    ))
}
