//! The loop: decides when a group is rehearsed, and records only what has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde::Serialize;
use wolfpack_admin::api::{ClusterStatus, GroupStatus, Reply, Request};
use wolfpack_admin::programs::REHEARSAL;
use wolfpack_admin::rehearsal::{
    self, ASKED_VALUE, DriftCode, KEY, Rehearsal, Report, report_value,
};
use wolfpack_client::Service;
use wolfpack_host::{beat, load_config};
use wolfpack_insight::rehearsals::serves;
use wolfpack_jobs::stored;
use wolfpack_types::VersionRange;
use wolfpack_types::facts::{API_BLOCKED, DOUBTS, LACKED_DATA, LOCAL_DATA, Readiness};
use wolfpack_types::record::{encode, if_readable, set};
use wolfpack_types::tree::{TreeKey, TreeOp, TreeValue};

use crate::clients::Clients;
use crate::machine::Machine;
use crate::needs::{self, Needs};
use crate::role_data;
use crate::session::Session;
use crate::subject::{self, Subject};

/// Between two looks at the cluster, and more for each resource.
const LOOK: Duration = Duration::from_secs(5);
const EACH: Duration = Duration::from_millis(5);
/// The pause until the first round, which makes the key. Without the key, `role check` rehearses nothing.
const FIRST_LOOK: Duration = Duration::from_secs(1);
/// The cheap checks are repeated after so many looks.
const ROUND: u32 = 8;
/// A new owner has better things to do for so long, and a finding is looked at again after it.
const SETTLE: Duration = Duration::from_secs(4);
/// After so long without progress, `status` warns.
const SILENCE: Duration = Duration::from_secs(100);
const DOUBTS_MAX: usize = 500;

/// What this node remembers of a group while its owner stays.
struct Entry {
    owner: Option<String>,
    session: Session,
    /// When it is due before the next round.
    again: Option<Instant>,
    /// The update that has stored the needs which this node has judged last.
    judged: u64,
    has_failed: bool,
    /// As at the last look. A change ends a drill's proof, so it does not wait for the round.
    settings: String,
}

struct Worker<'a> {
    config_file: &'a Path,
    service: Service,
    machine: Machine,
    /// By the identities of the groups.
    entries: BTreeMap<String, Entry>,
    next_round: Instant,
    pause: Duration,
}

/// Returns only if the configuration cannot be read.
pub(crate) fn run(config_file: &Path) -> Result<()> {
    let machine = Machine::new(load_config(config_file)?);
    let service = Service::of_node(&machine.config.run_dir);
    let (wake, woken) = sync_channel(1);
    // A full channel wakes the worker already.
    let wake = move || wake.try_send(()).unwrap_or(());
    for key in [KEY, wolfpack_admin::files::KEY] {
        service.follow(Request::TreeWatch { key: key.into(), recursive: true }, LOOK, wake.clone());
    }
    let mut worker = Worker {
        config_file,
        service,
        machine,
        entries: BTreeMap::new(),
        next_round: Instant::now(),
        pause: FIRST_LOOK,
    };
    let mut has_news = true;
    let mut said = None;
    loop {
        let trouble = worker.look(has_news).err().map(|e| format!("{e:#}"));
        match &trouble {
            Some(why) if trouble != said => eprintln!("{why}; it is tried again"),
            Some(_) => {}
            None => worker.beat(),
        }
        said = trouble;
        has_news = woken.recv_timeout(worker.pause).is_ok();
    }
}

/// A write would wait for a node that is stalled, and get it excluded.
fn may_write(s: &ClusterStatus) -> bool {
    s.quorum.has_quorum && s.stalled.is_empty()
}

fn invitations_value(node: &str) -> String {
    format!("Invitations-{node}")
}

/// The update that has set a value.
fn changed(key: Option<&TreeKey>, name: &str) -> u64 {
    key.and_then(|key| key.values.iter().find(|value| value.name == name))
        .map_or(0, |value| value.changed)
}

fn update(
    group: &GroupStatus,
    key: Option<&TreeKey>,
    name: &str,
    record: &impl Serialize,
) -> Option<TreeOp> {
    let is_stored = key.and_then(|key| key.value(name)) == Some(&TreeValue::Sz(encode(record)));
    (!is_stored).then(|| set(rehearsal::key(&group.id), name, record))
}

impl Worker<'_> {
    fn beat(&self) {
        if self.entries.values().all(|entry| !entry.has_failed) {
            beat::promise(
                &self.machine.config.run_dir.join(REHEARSAL.beat_file),
                SILENCE + self.pause,
            );
        }
    }

    /// `has_news`: a record of the rehearsals has changed.
    fn look(&mut self, has_news: bool) -> Result<()> {
        let s = self.service.summary()?;
        if !may_write(&s) {
            return Ok(());
        }
        self.pause = LOOK + EACH * u32::try_from(s.resources.len())?;
        let is_round = self.next_round <= Instant::now();
        let mut upkeep = Vec::new();
        if is_round {
            upkeep = self.keys(&s)?;
            upkeep.extend(self.api_port(&s)?);
        }
        self.apply(upkeep.into_iter().chain(self.obstacles(&s)?).collect())?;
        if is_round {
            self.next_round = Instant::now() + self.pause * ROUND;
        }
        let due = self.due(&s, is_round, has_news)?;
        if due.is_empty() {
            return Ok(());
        }
        let Reply::Resources { resources } =
            self.service.ask(&Request::ResourceStatus { resource: None })?
        else {
            bail!("the service lists no resources")
        };
        let stored = stored::roles(&self.service)?;
        let roles = Vec::from_iter(stored.iter().map(wolfpack_jobs::role::Instance::whole));
        // Nodes may have joined. A mistake in the file is for the service to report.
        if let Ok(config) = load_config(self.config_file) {
            self.machine.config = config;
        }
        self.machine.begin_round()?;
        for (group, key) in due {
            let mut subject = Subject::new(&s, group, &resources, &roles, &self.machine.config);
            // Until all nodes have today's role files, the remedies would not work on each of them.
            if s.protocol >= VersionRange::SIXTH
                && let Some(role) = stored.iter().find(|role| role.group_name(&s) == &group.name)
            {
                subject.lacks_sync = role.lacks_sync(&s);
                subject.doors = role.doors();
            }
            let done = self.rehearse(&s, group, key.as_ref(), &subject);
            let entry = self.entries.get_mut(&group.id).context("the group has no entry")?;
            entry.has_failed = done
                .inspect_err(|e| eprintln!("cannot rehearse group '{}': {e:#}", group.name))
                .is_err();
            entry.again =
                (entry.has_failed || entry.session.is_unsure).then(|| Instant::now() + SETTLE);
            self.beat();
        }
        Ok(())
    }

    /// The groups to rehearse now, with their records. Those for which somebody waits come first.
    fn due<'s>(
        &mut self,
        s: &'s ClusterStatus,
        is_round: bool,
        has_news: bool,
    ) -> Result<Vec<(&'s GroupStatus, Option<TreeKey>)>> {
        let own: BTreeMap<_, _> =
            s.rehearsals.iter().filter(|r| r.node == s.node).map(|r| (&r.group, r)).collect();
        let mut before = std::mem::take(&mut self.entries);
        let mut due = Vec::new();
        let now = Instant::now();
        for group in
            s.groups.iter().filter(|group| own.contains_key(&group.name) && serves(s, &group.name))
        {
            let new = || Entry {
                owner: group.owner.clone(),
                session: Session::default(),
                again: Some(now + SETTLE),
                judged: 0,
                has_failed: false,
                settings: String::new(),
            };
            let entry = before
                .remove(&group.id)
                .filter(|entry| entry.owner == group.owner)
                .unwrap_or_else(new);
            let entry = self.entries.entry(group.id.clone()).or_insert(entry);
            let settings = subject::settings(group, &s.resources);
            if std::mem::replace(&mut entry.settings, settings) != entry.settings {
                entry.again.get_or_insert(now);
            }
            let is_owner = group.owner.as_ref() == Some(&s.node);
            let is_pending = own[&group.name].is_pending;
            // The node's own copy comes first, because the role's test reads it.
            let mut copies = s.files.iter().filter(|l| l.id == group.id).flat_map(|l| &l.copies);
            if copies.any(|copy| copy.node == s.node && copy.is_pending) {
                continue;
            }
            let is_time = entry.again.map_or(is_round, |at| at <= now) || is_owner && is_pending;
            if is_time || !is_owner && (has_news || is_pending) {
                let key = self.service.key(&rehearsal::key(&group.id))?;
                if is_time || changed(key.as_ref(), needs::VALUE) != entry.judged {
                    due.push((group, key));
                }
            }
        }
        due.sort_by_key(|(group, _)| !own[&group.name].is_pending);
        Ok(due)
    }

    fn rehearse(
        &mut self,
        s: &ClusterStatus,
        group: &GroupStatus,
        key: Option<&TreeKey>,
        subject: &Subject<'_>,
    ) -> Result<()> {
        let entry = self.entries.get_mut(&group.id).context("the group has no entry")?;
        let machine = &mut self.machine;
        let value = |name: &str| key?.value(name);
        let all = || s.rehearsals.iter().filter(|r| r.group == group.name);
        entry.session.age(machine, all().any(|r| r.open(&s.silences).next().is_some()));
        let (report, record) = if group.owner.as_ref() == Some(&s.node) {
            let is_current = |r: &&Rehearsal| {
                r.node != s.node
                    && r.report
                        .as_ref()
                        .is_some_and(|report| report.at_us == entry.session.needs.at_us)
            };
            let invitations =
                Vec::from_iter(all().filter(is_current).filter_map(|r| {
                    Some((&r.node, if_readable(value(&invitations_value(&r.node)))?))
                }));
            let report = entry.session.as_owner(
                machine,
                subject,
                changed(key, ASKED_VALUE),
                &invitations,
            )?;
            (report, update(group, key, needs::VALUE, &entry.session.needs))
        } else {
            entry.judged = changed(key, needs::VALUE);
            let is_usable = |needs: &Needs| {
                Some(&needs.owner) == group.owner.as_ref()
                    && needs.empty_digest == machine.files.digest(&[])
            };
            let Some(needs) = if_readable(value(needs::VALUE)).filter(is_usable) else {
                return Ok(());
            };
            let (report, invitations) = entry.session.as_standby(machine, subject, needs);
            (report, update(group, key, &invitations_value(&s.node), &invitations))
        };
        let published: Option<Report> = if_readable(value(&report_value(&s.node)));
        let report = Report { basis: entry.session.basis(machine, subject), ..report };
        let report = entry
            .session
            .confirm(report, published.as_ref(), |drift| drift.is_wanted(&group.name, &s.silences));
        let mut ops = Vec::from_iter(record.into_iter().chain(update(
            group,
            key,
            &report_value(&s.node),
            &report,
        )));
        if ops.is_empty() {
            return Ok(());
        }
        // What was seen of a group that has stopped meanwhile is of no use.
        let mut now = self.service.summary()?;
        if !may_write(&now)
            || !serves(&now, &group.name)
            || now.groups.iter().any(|g| g.id == group.id && g.owner != group.owner)
        {
            (entry.session, entry.judged) = (Session::default(), 0);
            return Ok(());
        }
        let own = now.rehearsals.iter_mut().find(|r| r.group == group.name && r.node == s.node);
        if let Some(own) = own {
            // The service adds failed drills to a stored report. Without them the doubt would lapse.
            let mut report = report;
            report.findings.extend(own.drills.iter().filter_map(|d| d.finding(&group.name)));
            own.report = Some(report);
        }
        ops.extend(self.obstacles(&now)?);
        self.apply(ops)
    }

    fn apply(&self, ops: Vec<TreeOp>) -> Result<()> {
        if !ops.is_empty() {
            self.service.apply(Vec::new(), ops)?;
        }
        Ok(())
    }

    fn obstacles(&self, s: &ClusterStatus) -> Result<Vec<TreeOp>> {
        let local = self.lasting(LOCAL_DATA, |before| role_data::local(s, before))?;
        let lacked = self.lasting(LACKED_DATA, |before| role_data::lacked(s, before))?;
        Ok([self.doubts(s)?, local, lacked].into_iter().flatten().collect())
    }

    /// As [`Self::readiness`], for a value that depends on its last entries.
    fn lasting(
        &self,
        fact: Readiness,
        renew: impl FnOnce(&[String]) -> Vec<String>,
    ) -> Result<Option<TreeOp>> {
        let me = self.machine.config.me;
        let before = self.service.entries(fact, me)?;
        let entries = renew(&before);
        if entries == before {
            return Ok(None);
        }
        Ok(Some(fact.set(me, entries)))
    }

    /// Tells the core which groups are better kept off this node.
    fn doubts(&self, s: &ClusterStatus) -> Result<Option<TreeOp>> {
        let doubts = s.rehearsals.iter().filter(|r| r.node == s.node).filter_map(|r| {
            // The core knows of older files at once, from the records of the copies.
            // Data on this node speaks against the others.
            let skipped = [DriftCode::FilesStale, DriftCode::FilesConflict, DriftCode::DataStays];
            let drift = r.open(&s.silences).find(|d| d.bars && !skipped.contains(&d.code))?;
            Some(match drift.code {
                DriftCode::NodeLacks => format!("{} {}", r.group, drift.thing),
                DriftCode::NodeDiffers => format!("{} the same {}", r.group, drift.thing),
                DriftCode::DrillFailed => format!("{} a passed drill", r.group),
                _ => format!("{} a passed test", r.group),
            })
        });
        self.readiness(DOUBTS, doubts.take(DOUBTS_MAX).collect())
    }

    /// Records whether this node's firewall shuts all clients out of the API.
    fn api_port(&mut self, s: &ClusterStatus) -> Result<Option<TreeOp>> {
        let mut remedy = None;
        if s.api.is_some() {
            let port = wolfpack_insight::access::read_public(&self.service)?.api.port;
            self.machine.firewall.begin_round();
            let subject = &Subject::default();
            let mut clients =
                Clients { machine: &mut self.machine, subject, report: &mut Report::default() };
            remedy = clients.remedy_if_closed(port);
        }
        self.readiness(API_BLOCKED, Vec::from_iter(remedy))
    }

    /// The update of a value of this node's readiness, if it has changed.
    fn readiness(&self, fact: Readiness, entries: Vec<String>) -> Result<Option<TreeOp>> {
        self.lasting(fact, |_| entries)
    }

    /// Makes the key by which the service knows of this program. The leader deletes the records of former groups.
    fn keys(&self, s: &ClusterStatus) -> Result<Vec<TreeOp>> {
        let Some(top) = self.service.key(KEY)? else {
            return Ok(vec![TreeOp::CreateKey { key: KEY.into() }]);
        };
        let groups = BTreeSet::from_iter(s.groups.iter().map(|group| &group.id));
        let may_delete = s.view.as_ref().is_some_and(|view| view.leader == s.node)
            && top.changed <= s.commit_seq;
        let former =
            top.subkeys.iter().filter(|id| may_delete && !groups.contains(id)).take(DOUBTS_MAX);
        Ok(former.map(|id| TreeOp::DeleteKey { key: rehearsal::key(id), subkeys: true }).collect())
    }
}
