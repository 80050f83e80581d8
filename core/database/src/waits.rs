//! What an owner has recorded about a group, so that every leader knows how long to wait for it (P13).

use std::time::Duration;

use wolfpack_types::objects::{Group, Resource, Wanted};
use wolfpack_types::policy::POLICIES_KEY;
use wolfpack_types::tree::TreeValue;
use wolfpack_types::{GroupId, hold};

use crate::Database;

/// The position of the assignment during which the group has a long wait.
pub const LONG_WAIT: &str = "LongWait";

/// The resources that their monitor has found it cannot hold.
pub const NOT_HELD: &str = "NotHeld";

/// Seconds that the last start of its slowest resource took, or 0 if it was quick.
pub const SLOW_START: &str = "SlowStart";

pub fn key(group: GroupId) -> String {
    format!("{POLICIES_KEY}/{group}")
}

impl Database {
    /// Whether the group is given away only when a long lease would be over.
    #[must_use]
    pub fn has_long_wait(&self, group: &Group) -> bool {
        self.content(&key(group.id), LONG_WAIT) == Some(&TreeValue::Qword(group.owned_since.0))
    }

    pub fn slow_start(&self, group: GroupId) -> Option<Duration> {
        match self.content(&key(group), SLOW_START) {
            Some(&TreeValue::Qword(seconds @ 1..)) => Some(Duration::from_secs(seconds)),
            _ => None,
        }
    }

    pub fn found_not_held(&self, group: GroupId) -> &[String] {
        match self.content(&key(group), NOT_HELD) {
            Some(TreeValue::MultiSz(all)) => all,
            _ => &[],
        }
    }

    /// The wanted resources of a group that cannot be held, each with its reason as a clause.
    pub fn not_held(&self, group: &Group) -> impl Iterator<Item = (&Resource, &'static str)> {
        let found = self.found_not_held(group.id);
        self.resources_in(group.id).filter(|r| r.wanted == Wanted::Online).filter_map(|resource| {
            let is_found = found.contains(&resource.id.to_string());
            let why = obstacle(self, resource)
                .or_else(|| is_found.then_some("freezing its processes would not end its work"))?;
            Some((resource, why))
        })
    }
}

/// Why a resource cannot be held, as a clause.
pub fn obstacle(database: &Database, resource: &Resource) -> Option<&'static str> {
    hold::obstacle(resource.kind.name(), database.schema(resource.kind), &resource.properties)
}
