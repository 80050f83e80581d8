//! The request for a rehearsal, and the reports and drills in the status.

use wolfpack_admin::api::{ClusterStatus, refused};
use wolfpack_admin::drill::{DrillResult, result_value};
use wolfpack_admin::programs::REHEARSAL;
use wolfpack_admin::rehearsal::{self, ASKED_VALUE, Rehearsal, Report, report_value};
use wolfpack_types::objects::Wanted;
use wolfpack_types::record::{if_readable, set};
use wolfpack_types::tree::Transaction;

use super::{Change, Records};

impl Records<'_> {
    pub(super) fn rehearse(&self, group: &str, entropy: u128) -> Change {
        let group = self.database.group_by_name(group).map_err(|e| refused(&e))?;
        let ops = vec![set(rehearsal::key(group.id), ASKED_VALUE, &format!("{entropy:x}"))];
        Ok(Transaction { preconditions: Vec::new(), ops })
    }

    pub(super) fn add_rehearsals(&self, status: &mut ClusterStatus) {
        status.unrehearsed = self.silent(REHEARSAL);
        // The program makes the key. Where it is not installed, nothing waits for it.
        if self.database.tree_key(rehearsal::KEY).is_err() {
            return;
        }
        let movable = status.groups.iter().filter(|g| g.owner.is_some() && g.instances.is_empty());
        for group in movable.filter(|g| g.wanted == Wanted::Online) {
            let mirrors =
                || status.mirrors.iter().filter(|m| m.group.as_ref() == Some(&group.name));
            let mut all = self.rehearsals_of(&group.name);
            all.retain(|r| mirrors().all(|m| m.copies.iter().any(|copy| copy.node == r.node)));
            if all.len() > 1 {
                status.rehearsals.extend(all);
            }
        }
        let findings = status.rehearsals.iter().flat_map(|r| r.findings().map(|f| (&r.group, f)));
        // An acknowledgement that has lapsed must silence nothing.
        for (group, finding) in findings {
            if !finding.is_wanted(group, &status.silences) {
                status
                    .silences
                    .retain(|s| s.sides.is_empty() || !finding.is_named_by(group, &s.problem));
            }
        }
    }

    /// What the nodes have of the difference with this id.
    pub(super) fn sides_of(&self, problem: &str) -> Vec<String> {
        let group = problem.split('/').nth(1).unwrap_or_default();
        let all = self.rehearsals_of(group);
        let named =
            all.iter().flat_map(Rehearsal::findings).filter(|f| f.is_named_by(group, problem));
        named.flat_map(|finding| finding.sides.clone()).collect()
    }

    fn rehearsals_of(&self, name: &str) -> Vec<Rehearsal> {
        let database = self.database;
        let Ok(group) = database.group_by_name(name) else { return Vec::new() };
        let key = rehearsal::key(group.id);
        let asked = database.set_by(&key, ASKED_VALUE).unwrap_or(0);
        let owners = self.members.iter().filter(|&&node| database.may_own(group.id, node));
        let list = self.files_of(name);
        let one = |node: String| {
            let mut report: Option<Report> =
                if_readable(database.content(&key, &report_value(&node)));
            let mut is_pending = report.as_ref().is_none_or(|report| report.answers != asked);
            // A rehearsal begins with a copy of the group's files, and has its findings too.
            for copy in list.iter().flat_map(|list| &list.copies).filter(|copy| copy.node == node) {
                is_pending |= copy.is_pending;
                if let Some((report, of_files)) = report.as_mut().zip(copy.report.as_ref()) {
                    report.findings.splice(..0, of_files.findings.clone());
                }
            }
            let values = [false, true].map(|is_failover| result_value(&node, is_failover));
            let drills: Vec<DrillResult> =
                values.iter().filter_map(|value| self.read(&key, value)).collect();
            if let Some(report) = &mut report {
                report.findings.extend(drills.iter().filter_map(|drill| drill.finding(name)));
            }
            Rehearsal { group: name.into(), node, is_pending, report, drills }
        };
        owners.map(|&node| one(database.node_name(node))).collect()
    }
}
