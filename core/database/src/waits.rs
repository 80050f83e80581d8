//! What an owner has recorded about a group, so that every leader knows how long to wait for it (P13).

use std::time::Duration;

use wolfpack_types::GroupId;
use wolfpack_types::facts::{LONG_WAIT, NOT_HELD, SLOW_START};
use wolfpack_types::objects::{Group, Resource, Wanted};

use crate::Database;

impl Database {
    /// Whether the group is given away only when a long lease would be over.
    #[must_use]
    pub fn has_long_wait(&self, group: &Group) -> bool {
        self.get(LONG_WAIT, group.id) == Some(group.owned_since)
    }

    pub fn slow_start(&self, group: GroupId) -> Option<Duration> {
        self.get(SLOW_START, group).filter(|&seconds| seconds > 0).map(Duration::from_secs)
    }

    /// The wanted resources of a group that cannot be held, each with its reason as a clause.
    pub fn not_held(&self, group: &Group) -> impl Iterator<Item = (&Resource, &'static str)> {
        let found = self.entries(NOT_HELD, group.id);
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
    wolfpack_kinds::hold::obstacle(
        resource.kind.name(),
        database.schema(resource.kind),
        &resource.properties,
    )
}
