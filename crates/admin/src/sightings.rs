//! What `wolfpack-sentry` finds on a machine that lets a resource run twice.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Under a node's [`wolfpack_types::disks::readiness_key`]: a list of [`Sighting`]s, as JSON.
pub const VALUE: &str = "Sightings";
/// In the run directory. The sentry closes a connection when its start guards match the database.
pub const SOCKET: &str = "sentry.sock";
/// In the run directory. The guard makes it; beside a guard of a former release no sentry runs.
pub const TAGS_DIRECTORY: &str = "tags";

/// Something on a node that lets a resource run twice.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Sighting {
    pub kind: SightingKind,
    pub node: String,
    pub resource: String,
    /// The name of the unit, container or guest, or the number of the process.
    pub object: String,
}

/// A *stray* runs on a node where the cluster has not started it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum SightingKind {
    /// This and the other `stray-` kinds run outside the cluster: on a node where the cluster has
    /// not started them.
    StrayUnit,
    StrayProcess,
    StrayContainer,
    StrayGuest,
    /// Docker would start the container at boot.
    RestartPolicy,
    /// The unit is active without a process, so its work cannot be found.
    NoProcess,
    /// The start guard or `runs_outside` could not be set.
    Unguarded,
    /// The daemon that would know what runs does not answer.
    NoAnswer,
}
