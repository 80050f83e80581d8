//! The servers of a load balancer, as its monitor stores them in the database and `status` shows them.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Has a subkey for each load balancer.
pub const KEY: &str = "ClusterBalancers";
/// The value with the list of [`ServerStatus`].
pub const SERVERS_VALUE: &str = "Servers";

#[must_use]
pub fn key(resource: impl fmt::Display) -> String {
    format!("{KEY}/{resource}")
}

/// One server of a load balancer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServerStatus {
    /// With its port.
    pub address: String,
    pub weight: u16,
    pub state: ServerState,
    /// Why it is down or drained.
    pub why: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ServerState {
    Up,
    /// It gets no new connections, on purpose.
    Drained,
    Down,
    /// It is the fallback, and gets all new connections.
    Fallback,
}

impl fmt::Display for ServerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Up => "up",
            Self::Drained => "drained",
            Self::Down => "down",
            Self::Fallback => "fallback",
        })
    }
}
