//! The rehearsal of one group on this node, as its owner or as a standby.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use wolfpack_admin::files;
use wolfpack_admin::rehearsal::{Drift, DriftCode, Report};
use wolfpack_types::text::shell_word;
use wolfpack_types::tree::VALUE_BYTES_MAX;

use crate::clients::{Clients, Invitations, Port};
use crate::firewall::Firewall;
use crate::judge::Pair;
use crate::machine::files::{Stamp, written_s};
use crate::machine::{Machine, Memo};
use crate::needs::{Kind, Need, Needs, Thing};
use crate::observe::{Recollection, Want, observe};
use crate::role_data;
use crate::scripts::{Orders, Scripts};
use crate::subject::Subject;

const HOURLY: Duration = Duration::from_hours(1);
/// While the group has a finding, the costly checks are repeated so often, because somebody is mending it.
const MENDING: Duration = Duration::from_secs(90);
const PROPOSED_MAX: usize = 30;
const FINDINGS_MAX: usize = 30;

/// The results that last from one thorough rehearsal to the next.
#[derive(Default)]
struct Costly {
    since: Option<Instant>,
    memo: Memo,
    recollection: Recollection,
    declared: Option<String>,
    orders: Option<Orders>,
    /// Of the role's scripts.
    report: Report,
}

#[derive(Default)]
pub(crate) struct Session {
    /// Those that this node has last made or judged.
    pub(crate) needs: Needs,
    /// When the owner last had all nodes rehearse thoroughly.
    called: Option<Instant>,
    costly: Costly,
    /// A change of the packages or of the configuration makes the costly results old.
    packages: Option<Stamp>,
    fingerprint: String,
    /// The findings of the last round.
    suspected: BTreeSet<(DriftCode, String, String)>,
    /// A finding waits for a second round.
    pub(crate) is_unsure: bool,
}

fn try_steering(subject: &Subject<'_>, node: &str, report: &mut Report) {
    for (thing, result) in
        subject.steering.iter().filter_map(|r| wolfpack_resmon::steering::trial(r, node))
    {
        match result {
            Ok(()) => report.proved.push(thing),
            Err(why) => {
                let what = format!("node '{node}' lacks {thing} ({:.300})", why.0);
                let remedy = "repair that, or no client would be served there".into();
                let drift = Drift::new(DriftCode::NodeLacks, node, thing, what, remedy);
                report.findings.push(Drift { bars: true, ..drift });
            }
        }
    }
}

/// The monitors start units over D-Bus, while `systemctl` as root works without it.
fn try_bus(subject: &Subject<'_>, node: &str, report: &mut Report) {
    if !subject.units.is_empty()
        && let Err(e) = UnixStream::connect("/run/dbus/system_bus_socket")
    {
        let what = format!("node '{node}' cannot start units, because D-Bus does not answer: {e}");
        let remedy = "run 'systemctl start dbus.socket dbus' there".into();
        let drift = Drift::new(DriftCode::NodeLacks, node, "socket D-Bus".into(), what, remedy);
        report.findings.push(Drift { bars: true, ..drift });
    }
}

/// What was not compared must not pass for equal.
fn uncompared(node: &str, thing: &Thing, why: &str, remedy: String) -> Drift {
    let what = format!("node '{node}' cannot compare {thing}: {why:.300}");
    Drift::new(DriftCode::PartlyRehearsed, node, thing.to_string(), what, remedy)
}

fn unreadable(node: &str, thing: &Thing, error: &anyhow::Error) -> Drift {
    let remedy = "if it holds data, put it on the group's disk or on storage that all nodes share";
    uncompared(node, thing, &format!("{error:#}"), remedy.into())
}

/// Names the directory with the most things, because those in the group's list take no room.
fn too_many(subject: &Subject<'_>, node: &str, all: &[Need], skipped: &BTreeSet<Thing>) -> Drift {
    let mut counts: BTreeMap<&Path, usize> = BTreeMap::new();
    for Thing(_, name) in all.iter().map(|need| &need.thing).chain(skipped) {
        let directory = Path::new(name).parent();
        let listable = directory.filter(|d| files::check_path(&d.to_string_lossy()).is_ok());
        listable.into_iter().for_each(|directory| *counts.entry(directory).or_default() += 1);
    }
    let largest = counts.into_iter().max_by_key(|(_, count)| *count);
    let path =
        largest.map_or_else(|| "PATH".into(), |(path, _)| shell_word(&path.to_string_lossy()));
    let remedy = format!(
        "have the largest directories travel, as by 'wolfpack files add {} {path}'",
        subject.group
    );
    let what = format!(
        "the application uses too many things, and {} of them are not compared",
        skipped.len()
    );
    Drift::new(DriftCode::PartlyRehearsed, node, "things".into(), what, remedy)
}

impl Session {
    /// Has the next round repeat the costly checks, if they may be out of date.
    pub(crate) fn age(&mut self, machine: &Machine, has_findings: bool) {
        let is_old =
            has_findings && self.costly.since.is_some_and(|since| since.elapsed() >= MENDING);
        if std::mem::replace(&mut self.packages, machine.packages.stamp) != self.packages
            || is_old
            || self.is_unsure
            || self
                .costly
                .report
                .findings
                .iter()
                .any(|drift| drift.code == DriftCode::PartlyRehearsed)
        {
            self.costly = Costly::default();
        }
    }

    fn begin_thorough(&mut self, machine: &mut Machine) {
        (self.costly, machine.firewall, machine.units) =
            (Costly::default(), Firewall::default(), Default::default());
    }

    /// `asked`: the number of the last request.
    pub(crate) fn as_owner(
        &mut self,
        machine: &mut Machine,
        subject: &Subject<'_>,
        asked: u64,
        invitations: &[(&String, Invitations)],
    ) -> Result<Report> {
        let node = machine.config.name.clone();
        if (&self.needs.owner, self.needs.answers) != (&node, asked)
            || self.called.is_none_or(|at| at.elapsed() >= HOURLY)
        {
            self.begin_thorough(machine);
            self.called = Some(Instant::now());
            self.needs = Needs {
                owner: node.clone(),
                at_us: wolfpack_insight::clock::now_us(),
                answers: asked,
                ..Needs::default()
            };
        }
        let Costly { memo, recollection, declared, orders, report, .. } = &mut self.costly;
        let declared = declared.get_or_insert_with(|| {
            subject
                .role
                .and_then(|role| Scripts { machine, subject, role, report }.declared())
                .unwrap_or_default()
        });
        memo.extend(machine.settings(declared));
        let mut found = observe(machine, subject, declared, recollection)?;
        if std::mem::replace(&mut self.fingerprint, found.fingerprint) != self.fingerprint
            && orders.is_some()
        {
            self.costly = Costly::default();
            return self.as_owner(machine, subject, asked, invitations);
        }
        let orders = orders.get_or_insert_with(|| {
            subject
                .role
                .map(|role| Scripts { machine, subject, role, report }.order(&found.carried))
                .unwrap_or_default()
        });
        let mut report = report.clone();
        let mut all = Vec::new();
        for (thing, want) in found.wants {
            let wants = |aspect: &str| want.aspects.contains(aspect);
            let state = match machine.measure(subject, &thing, &wants, memo) {
                Err(e) if thing.0 == Kind::Directory => {
                    report.findings.push(unreadable(&node, &thing, &e));
                    continue;
                }
                state => state?,
            };
            // What the owner does without, no node needs.
            let Some(state) = state else { continue };
            let is_own_file = thing.0 == Kind::File && want.package.is_none();
            let written_s = is_own_file.then(|| written_s(thing.1.as_ref())).flatten();
            let Want { is_vital, because, package, proposal, .. } = want;
            all.push(Need { thing, state, is_vital, because, package, proposal, written_s });
        }
        report.unknown.extend(found.unknown);
        report.proposed = found.proposed.into_iter().take(PROPOSED_MAX).collect();
        report.findings.extend(role_data::outside(subject, &node, &found.stays));
        report.findings.extend(role_data::volumes(machine, subject, &node)?);
        if subject.lacks_sync {
            report.findings.push(role_data::unflushed(subject, &node));
        }
        let mut clients = Clients { machine, subject, report: &mut report };
        self.needs.ports = clients.offered(&found.listeners);
        clients.report.ports = self.needs.ports.iter().filter_map(Port::for_clients).collect();
        self.needs.routes = clients.routed_networks();
        clients.try_bare_addresses(&self.needs.ports);
        clients.try_forwarding();
        clients.try_migration(&node);
        invitations.iter().for_each(|(node, invitations)| clients.visit(node, invitations));
        (self.needs.all, self.needs.scripts, self.needs.empty_digest) =
            (all, orders.clone(), machine.files.digest(&[]));
        while wolfpack_types::record::encode(&self.needs).len() >= VALUE_BYTES_MAX
            && !self.needs.all.is_empty()
        {
            let beyond = self.needs.all.drain(self.needs.all.len() * 3 / 4..);
            found.skipped.extend(beyond.map(|need| need.thing));
        }
        if !found.skipped.is_empty() {
            report.findings.push(too_many(subject, &node, &self.needs.all, &found.skipped));
        }
        report.proved.insert(0, "it serves the group, and is the model for the other nodes".into());
        Ok(report)
    }

    pub(crate) fn as_standby(
        &mut self,
        machine: &mut Machine,
        subject: &Subject<'_>,
        needs: Needs,
    ) -> (Report, Invitations) {
        if needs.at_us != self.needs.at_us {
            self.begin_thorough(machine);
        } else if needs != self.needs {
            (self.costly.memo, self.costly.declared) = Default::default();
        }
        let mut report = Report::default();
        let mut measured = Vec::new();
        let node = machine.config.name.clone();
        let is_setting = |need: &Need| need.thing.0 == Kind::Setting;
        if let Some(role) = subject.role
            && self.costly.declared.is_none()
            && needs.all.iter().any(is_setting)
        {
            self.costly.declared =
                Scripts { machine, subject, role, report: &mut report }.declared();
            self.costly.memo.extend(
                self.costly.declared.iter().flat_map(|declared| machine.settings(declared)),
            );
        }
        for need in
            needs.all.iter().filter(|need| self.costly.declared.is_some() || !is_setting(need))
        {
            let wants = |aspect: &str| need.state.keys().any(|name| name.starts_with(aspect));
            match machine.measure(subject, &need.thing, &wants, &mut self.costly.memo) {
                Ok(own) => measured.push((need, own)),
                Err(e) if need.thing.0 == Kind::Directory => {
                    report.findings.push(unreadable(&node, &need.thing, &e));
                }
                Err(e) => {
                    let remedy = "repair that, or compare it by hand and acknowledge this".into();
                    report.findings.push(uncompared(&node, &need.thing, &format!("{e:#}"), remedy));
                }
            }
        }
        let pair = Pair { group: subject.group, owner: &needs.owner, node: &node, written_s };
        pair.judge(&measured, &mut report);
        subject.role.iter().for_each(|role| role_data::judge(role, &node, &measured, &mut report));
        let has_changed = std::mem::replace(
            &mut self.fingerprint,
            format!("{:?}", (&report.findings, subject.copy, subject.has_working_servers)),
        ) != self.fingerprint;
        if let Some(role) = subject.role
            && (has_changed || self.costly.orders.as_ref() != Some(&needs.scripts))
        {
            (self.costly.report, self.costly.orders) =
                (Report::default(), Some(needs.scripts.clone()));
            Scripts { machine, subject, role, report: &mut self.costly.report }
                .obey(&needs.scripts);
        }
        let Report { proved, unknown, findings, .. } = self.costly.report.clone();
        report.proved.extend(proved);
        report.unknown.extend(unknown);
        report.findings.extend(findings);
        let mut clients = Clients { machine, subject, report: &mut report };
        let mut invitations = clients.try_ports(&needs.owner, &needs.ports);
        if subject.runs_everywhere && subject.replicated.is_empty() {
            clients.try_listeners(&needs.owner, &needs.ports);
        }
        clients.try_routes(&needs.owner, &needs.routes);
        clients.try_bare_addresses(&needs.ports);
        clients.try_forwarding();
        invitations.extend(clients.try_migration(&needs.owner));
        try_steering(subject, &node, &mut report);
        try_bus(subject, &node, &mut report);
        self.needs = needs;
        (report, invitations)
    }

    /// A digest of what the group would run with here: its settings and files, this node's packages,
    /// and this boot, because a reboot undoes what was set by hand.
    pub(crate) fn basis(&self, machine: &Machine, subject: &Subject<'_>) -> String {
        let own_files = self.needs.all.iter().filter(|need| need.written_s.is_some());
        // The newest only: which files are seen varies with the application's processes.
        let written = own_files.filter_map(|need| written_s(need.thing.1.as_ref())).max();
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
        let all = (&subject.settings, subject.copy, written, machine.packages.stamp, boot);
        machine.files.digest(format!("{all:?}").as_bytes())
    }

    /// A change reaches the nodes one after the other, so a finding needs two rounds, unless somebody waits for it.
    pub(crate) fn confirm(
        &mut self,
        mut report: Report,
        published: Option<&Report>,
        is_wanted: impl Fn(&Drift) -> bool,
    ) -> Report {
        let identity = |drift: &Drift| (drift.code, drift.node.clone(), drift.thing.clone());
        self.costly.since.get_or_insert_with(Instant::now);
        (report.at_us, report.answers) = (self.needs.at_us, self.needs.answers);
        let mut before = std::mem::take(&mut self.suspected);
        report.findings.retain(|drift| self.suspected.insert(identity(drift)));
        if let Some(published) = published.filter(|published| published.answers == report.answers) {
            before.extend(published.findings.iter().map(identity));
            report.findings.retain(|drift| before.contains(&identity(drift)));
        }
        self.is_unsure = report.findings.len() < self.suspected.len();
        if report.findings.len() > FINDINGS_MAX {
            // Acknowledged findings must not take the place of an open one.
            report.findings.sort_by_key(|drift| (is_wanted(drift), !drift.bars));
            if !is_wanted(&report.findings[FINDINGS_MAX]) {
                report.unknown.push(format!("findings beyond the first {FINDINGS_MAX}"));
            }
            report.findings.truncate(FINDINGS_MAX);
        }
        report.unknown.dedup();
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drift(thing: &str) -> Drift {
        Drift::new(DriftCode::NodeLacks, "b", thing.into(), String::new(), String::new())
    }

    #[test]
    fn a_finding_needs_two_rounds_unless_it_was_asked_for_or_is_known() {
        let (well, unwell) =
            (Report::default(), Report { findings: vec![drift("x")], ..Report::default() });
        let mut session = Session::default();
        for (found, shown) in
            [(&unwell, &well), (&well, &well), (&unwell, &well), (&unwell, &unwell)]
        {
            assert_eq!(session.confirm(found.clone(), Some(&well), |_| false), *shown);
        }
        for published in [None, Some(&unwell), Some(&Report { answers: 7, ..Report::default() })] {
            assert_eq!(Session::default().confirm(unwell.clone(), published, |_| false), unwell);
        }
    }

    #[test]
    fn acknowledged_findings_hide_no_other() {
        let all = (0..=FINDINGS_MAX).map(|number| drift(&number.to_string()));
        let report = Report { findings: all.collect(), ..Report::default() };
        let last = FINDINGS_MAX.to_string();
        let shown = Session::default().confirm(report, None, |drift| drift.thing != last);
        assert_eq!(shown.findings[0].thing, last);
    }
}
