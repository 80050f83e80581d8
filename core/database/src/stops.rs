//! Stops that a person or a tool has made outside the cluster, and that outlast a failover.

use std::collections::BTreeMap;

use wolfpack_types::facts::{LASTING_STOP, Stop};
use wolfpack_types::objects::{Resource, Wanted};
use wolfpack_types::tree::{Transaction, TreeOp};
use wolfpack_types::update::Update;

use crate::Database;

impl Database {
    /// Whether a stop on request is on record for the resource, which has not served since.
    pub fn has_lasting_stop(&self, resource: &Resource) -> bool {
        !resource.is_serving()
            && self.value_names(LASTING_STOP.key()).next().is_some()
            && self
                .get(LASTING_STOP, resource.id)
                .is_some_and(|stop| resource.wanted == Wanted::Online || stop == Stop::SetOffline)
    }

    /// The updates that record a stop for exactly these resources.
    pub fn record_stops(&self, stopped: &[&Resource]) -> Vec<Update> {
        let wanted = BTreeMap::from_iter(stopped.iter().map(|r| (r.id.to_string(), r.id)));
        let mut updates = Vec::new();
        for &id in wanted.values().filter(|&&id| self.get(LASTING_STOP, id).is_none()) {
            updates.push(LASTING_STOP.update(id, Stop::Seen));
        }
        let key = LASTING_STOP.key();
        for name in self.value_names(key).filter(|name| !wanted.contains_key(*name)) {
            let ops = vec![TreeOp::DeleteValue { key: key.into(), name: name.clone() }];
            updates.push(Update::Tree(Transaction { preconditions: Vec::new(), ops }));
        }
        updates
    }

    /// Whether the resource waits for whoever has stopped it, on this owner or on an earlier one.
    pub fn stays_stopped(&self, resource: &Resource) -> bool {
        resource.is_stopped_on_request()
            || resource.wanted == Wanted::Offline && self.has_lasting_stop(resource)
    }
}
