//! What the members report of themselves, and the records of workloads that cannot be read.

use wolfpack_types::api::ClusterStatus;
use wolfpack_types::balance::{self, SERVERS_VALUE, ServerStatus};
use wolfpack_types::disks::readiness_key;
use wolfpack_types::equipment::{FULL_VALUE, TWIN_VALUE};
use wolfpack_types::mirror::MIRRORS_KEY;
use wolfpack_types::programs::SENTRY;
use wolfpack_types::sightings::{self, Sighting};
use wolfpack_types::tree::TreeValue;
use wolfpack_types::{guest, replica};

use super::Records;

impl Records<'_> {
    pub(super) fn add_reports(&self, status: &mut ClusterStatus) {
        let database = self.database;
        status.nearly_full = database.reporting(&self.members, FULL_VALUE);
        status.unsearched = self.silent(SENTRY);
        for &node in &self.members {
            let key = readiness_key(node);
            status
                .sightings
                .extend(self.read::<Vec<Sighting>>(&key, sightings::VALUE).unwrap_or_default());
            if let Some(TreeValue::MultiSz(macs)) = database.content(&key, TWIN_VALUE) {
                status
                    .twins
                    .extend(macs.first().map(|mac| (database.node_name(node), mac.clone())));
            }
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
