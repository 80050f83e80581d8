//! Stops that a person or a tool has made outside the cluster, and that outlast a failover.

use wolfpack_types::objects::{Resource, Wanted};
use wolfpack_types::tree::TreeValue;

use crate::Database;

/// Has a value for each resource whose stop lasts, named by its identity, until the resource serves again.
pub const KEY: &str = "ClusterStops";

/// The value once the leader has set the resource offline. An administrator who does so accepts the stop.
pub const SET_OFFLINE: &str = "offline";

impl Database {
    /// Whether a stop on request is on record for the resource, which has not served since.
    pub fn has_lasting_stop(&self, resource: &Resource) -> bool {
        !resource.is_serving()
            && self.value_names(KEY).next().is_some()
            && self.content(KEY, &resource.id.to_string()).is_some_and(|value| {
                resource.wanted == Wanted::Online
                    || matches!(value, TreeValue::Sz(text) if text == SET_OFFLINE)
            })
    }

    /// Whether the resource waits for whoever has stopped it, on this owner or on an earlier one.
    pub fn stays_stopped(&self, resource: &Resource) -> bool {
        resource.is_stopped_on_request()
            || resource.wanted == Wanted::Offline && self.has_lasting_stop(resource)
    }
}
