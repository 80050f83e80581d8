//! Cleanup after a resource is deleted: removes state that persists while it is offline, such as a
//! DNS name. The owner of its group sends the command to a monitor once.

use std::collections::BTreeSet;

use wolfpack_database::Database;
use wolfpack_kinds::sole::Sole;
use wolfpack_types::monitor::{DEFAULT_MONITOR, MonitorCommand, ResourceSpec};
use wolfpack_types::objects::Resource;

use super::{ResourceManager, ResourceOutput, spec};

/// What a monitor would have to know then; none of types that make no addresses known.
pub(super) fn leaves(database: &Database, resource: &Resource) -> Option<Box<ResourceSpec>> {
    database.schema(resource.kind).filter(|s| s.is_built_in() && s.traits.takes_addresses)?;
    spec(database, resource.id, |_| true).map(Box::new)
}

impl ResourceManager {
    /// Before their locals go.
    pub(super) fn forget_deleted(&mut self, database: &Database) {
        let down = self.locals.values().filter(|l| l.phase.is_down());
        let left = down.filter_map(|l| l.leaves.as_deref());
        let deleted: Vec<_> = left.filter(|s| !database.resources().contains_key(&s.id)).collect();
        if deleted.is_empty() {
            return;
        }
        let sole = |kind, properties| {
            database.schema(kind).map(|schema| Sole::of(schema, properties)).unwrap_or_default()
        };
        // One update may replace a resource by another that has the same name.
        let kinds: BTreeSet<&str> = deleted.iter().map(|s| s.kind.name()).collect();
        let alike = database.resources().values().filter(|r| kinds.contains(r.kind.name()));
        let kept: BTreeSet<Sole> = alike.flat_map(|r| sole(r.kind, &r.properties)).collect();
        for resource in deleted {
            if !sole(resource.kind, &resource.properties).iter().any(|s| kept.contains(s)) {
                let command = MonitorCommand::Forget { resource: resource.clone() };
                self.output
                    .push_back(ResourceOutput::Monitor { monitor: DEFAULT_MONITOR, command });
            }
        }
    }
}
