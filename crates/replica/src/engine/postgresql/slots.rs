//! Replication slots. The primary has one for each standby, so that an absence needs no clone, and gives
//! it up before it fills the disk. From version 17 on, standbys copy the user's failover slots.

use std::fs;

use anyhow::Result;
use wolfpack_types::NodeId;

use super::{Postgresql, name_of};
use crate::copy::disk::room;
use crate::engine::{LOOK, field};

const OWN_NAMES: &str = "'^wolfpack_[0-9]+$'";
const FIRST_WITH_FAILOVER: u32 = 17;

#[derive(Debug, Default)]
pub(super) struct Slots {
    /// Of a primary.
    pub(super) made: Vec<NodeId>,
    /// The server can have logical slots, and copy them.
    pub(super) are_synchronised: bool,
}

impl Postgresql<'_> {
    fn major_version(&self) -> Option<u32> {
        fs::read_to_string(self.site.properties.data.join("PG_VERSION")).ok()?.trim().parse().ok()
    }

    pub(super) fn can_synchronise_slots(&self) -> Result<bool> {
        Ok(self.major_version() >= Some(FIRST_WITH_FAILOVER)
            && self.setting("wal_level")? == "logical")
    }

    fn uses_slot(&self) -> bool {
        self.wishes.has_slot && self.source.is_some()
    }

    pub(super) fn slot_defaults(&self) -> &'static str {
        if self.slots.are_synchronised && self.uses_slot() {
            "sync_replication_slots = on\nhot_standby_feedback = on\n"
        } else {
            ""
        }
    }

    pub(super) fn slot_settings(&self) -> String {
        let own = self.uses_slot().then(|| name_of(self.site.setup.node));
        let mut lines = format!("primary_slot_name = '{}'\n", own.unwrap_or_default());
        if self.slots.are_synchronised {
            // A subscriber must not get a change that a failover could take back.
            let standby = self.standby.filter(|node| self.slots.made.contains(node));
            lines += &format!(
                "synchronized_standby_slots = '{}'\n",
                standby.map(name_of).unwrap_or_default()
            );
        }
        lines
    }

    pub(super) fn keep_slots(&mut self) -> Result<()> {
        match (self.recovers, self.source) {
            (false, _) => self.keep_slots_of_standbys(),
            (true, Some(_)) => self.drop_former_slots(),
            // It may be promoted again.
            (true, None) => Ok(()),
        }
    }

    /// The new primary has its own, and the copies of the failover slots need their names.
    fn drop_former_slots(&mut self) -> Result<()> {
        let copied = if self.slots.are_synchronised && self.uses_slot() {
            "failover AND NOT synced"
        } else {
            "false"
        };
        let drop_them = format!(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
             WHERE NOT active AND (slot_name ~ {OWN_NAMES} OR {copied})"
        );
        self.sql(&drop_them, LOOK).map(drop)
    }

    /// A slot that was given up returns empty, and keeps nothing until its standby connects again. A server
    /// that has no room for slots does without.
    fn keep_slots_of_standbys(&mut self) -> Result<()> {
        let names: Vec<_> = self.wishes.slots.iter().copied().map(name_of).collect();
        let free = room(&self.site.properties.data.join("pg_wal")).map_or(0, |(free, _)| free);
        let text = format!(
            "DO $$ DECLARE wanted text[] = '{{{}}}'; dropped text[] = '{{}}'; slot text; BEGIN \
             FOR slot IN SELECT slot_name FROM pg_replication_slots WHERE slot_name ~ {OWN_NAMES} AND NOT active \
                 AND (slot_name <> ALL (wanted) OR wal_status = 'lost' OR pg_current_wal_lsn() - restart_lsn > {}) \
             LOOP PERFORM pg_drop_replication_slot(slot); dropped = dropped || slot; END LOOP; \
             FOR slot IN SELECT unnest(wanted) EXCEPT SELECT slot_name::text FROM pg_replication_slots \
             LOOP PERFORM pg_create_physical_replication_slot(slot, slot <> ALL (dropped)); END LOOP; \
             EXCEPTION WHEN configuration_limit_exceeded OR object_not_in_prerequisite_state OR object_in_use THEN NULL; END $$; \
             SELECT slot_name || ':made' FROM pg_replication_slots WHERE slot_name ~ {OWN_NAMES}",
            names.join(","),
            free / 2
        );
        let rows = self.sql(&text, LOOK)?;
        let is_made = |node: &NodeId| !field(&rows, &name_of(*node)).is_empty();
        self.slots.made = self.wishes.slots.iter().copied().filter(is_made).collect();
        Ok(())
    }

    pub(super) fn lacking_slot(&self) -> Option<String> {
        (!self.recovers && self.slots.made.len() < self.wishes.slots.len()).then(|| {
            "a standby has no replication slot, so its absence may cost a clone: raise max_replication_slots".into()
        })
    }

    /// Nobody would bound them in a server that runs without the cluster.
    pub(super) fn remove_slots(&self) -> Result<()> {
        self.site.shell("rm -rf pg_replslot/wolfpack_[0-9]*; sync pg_replslot", &[])
    }
}
