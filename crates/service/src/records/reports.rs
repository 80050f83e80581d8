//! What the members report of themselves, and the records of workloads that cannot be read.

use wolfpack_admin::api::{AddressDrain, ClusterStatus, FailedTrial, FullDirectory, QuorumStatus};
use wolfpack_admin::balance::{self, SERVERS_VALUE, ServerStatus};
use wolfpack_admin::mirror::MIRRORS_KEY;
use wolfpack_admin::programs::SENTRY;
use wolfpack_admin::sightings::{self, Sighting};
use wolfpack_admin::{guest, replica};
use wolfpack_types::disks::readiness_key;
use wolfpack_types::facts::{
    API_BLOCKED, DISK_TRIALS, DRAINS, LOCAL_WITNESS, NEARLY_FULL, TWIN, UNWRITABLE_COMMON,
    UNWRITABLE_OWN, WITNESS_TRIAL,
};

use super::Records;

/// The core counts the witness's vote and the node's as two, but one failure takes both.
fn share_machine(quorum: &mut QuorumStatus, node: &String) {
    let lost = u32::from(quorum.votes.get(node).copied().unwrap_or(0) + quorum.witness_votes);
    if quorum.has_quorum
        && quorum.witness_votes > 0
        && 2 * quorum.total.saturating_sub(lost) <= quorum.total
    {
        quorum.witness_on = Some(node.clone());
        if !quorum.critical.contains(node) {
            quorum.critical.push(node.clone());
        }
    }
}

impl Records<'_> {
    pub(super) fn add_reports(&self, status: &mut ClusterStatus) {
        let database = self.database;
        status.nearly_full = database.reporting(&self.members, NEARLY_FULL);
        status.unsearched = self.silent(SENTRY);
        for &node in &self.members {
            let key = readiness_key(node);
            status
                .sightings
                .extend(self.read::<Vec<Sighting>>(&key, sightings::VALUE).unwrap_or_default());
            let name = database.node_name(node);
            let entries = |fact| database.entries(fact, node);
            let pairs = |fact| entries(fact).iter().filter_map(|entry| entry.split_once(' '));
            // A leader has the witness, and is tested again when it is a standby.
            let is_standby = status.quorum.witness.is_some()
                && status.view.as_ref().is_some_and(|view| view.leader != name);
            let of_witness = entries(WITNESS_TRIAL).iter().filter(|_| is_standby);
            let of_disks = pairs(DISK_TRIALS).map(|(disk, why)| (Some(disk.to_owned()), why));
            status.failed_trials.extend(
                of_witness.map(|why| (None, why.as_str())).chain(of_disks).map(|(disk, why)| {
                    FailedTrial { node: name.clone(), disk, why: why.to_owned() }
                }),
            );
            status.drains.extend(pairs(DRAINS).map(|(address, from)| AddressDrain {
                address: address.to_owned(),
                from: from.to_owned(),
                to: name.clone(),
            }));
            for (fact, is_vital) in [(UNWRITABLE_OWN, true), (UNWRITABLE_COMMON, false)] {
                status.full_directories.extend(entries(fact).iter().map(|path| FullDirectory {
                    node: name.clone(),
                    path: path.clone(),
                    is_vital,
                }));
            }
            if let Some(remedy) = entries(API_BLOCKED).first()
                && status.api.is_some()
            {
                status.api_blocked.insert(name.clone(), remedy.clone());
            }
            if status.quorum.witness.iter().any(|place| entries(LOCAL_WITNESS).contains(place)) {
                share_machine(&mut status.quorum, &name);
            }
            status.twins.extend(entries(TWIN).first().map(|mac| (name.clone(), mac.clone())));
        }
        let disks =
            database.paths_below(MIRRORS_KEY).filter_map(|key| Some(key.split_once('/')?.1));
        status.damaged_disks = disks
            .filter(|disk| status.mirrors.iter().all(|m| m.name != *disk))
            .map(Into::into)
            .collect();
        for key in database.paths_below(guest::KEY) {
            self.read::<guest::Record>(key, guest::RECORD_VALUE);
        }
        for key in database.paths_below(balance::KEY) {
            self.read::<Vec<ServerStatus>>(key, SERVERS_VALUE);
        }
        for key in database.paths_below(replica::KEY) {
            self.noted(replica::Record::read(key, |name| database.content(key, name)));
            self.read::<String>(key, replica::PASSWORD_VALUE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_the_witness_is_critical_unless_the_others_have_a_majority() {
        for (nodes, is_critical) in [(2, true), (4, false)] {
            let mut quorum = QuorumStatus {
                votes: ["a", "b", "c", "d"][..nodes].iter().map(|&n| (n.into(), 1)).collect(),
                witness_votes: 1,
                total: u32::try_from(nodes).unwrap() + 1,
                has_quorum: true,
                ..QuorumStatus::default()
            };
            share_machine(&mut quorum, &"b".into());
            assert_eq!(quorum.critical == ["b"], is_critical);
        }
    }
}
