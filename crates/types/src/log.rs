//! Logging types for a node's programs: levels, configuration, and lines of the object log.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// In the run directory: the level that was asked for while the service runs. Monitors read it each second.
pub const LEVEL_FILE: &str = "log-level";

/// A line of the object log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct ObjectChange {
    /// The update, and the wall clock of its locker in milliseconds since 1970.
    pub seq: u64,
    pub wall_ms: u64,
    /// `created`, `renamed`, `moved`, `deleted`; of nodes `added` and `evicted`.
    pub change: &'static str,
    /// `cluster`, `node`, `group`, `resource`, `disk` or `resource-type`.
    pub kind: &'static str,
    /// Of nodes, groups and resources.
    pub id: Option<String>,
    /// Before the update.
    pub name: String,
    /// Its new name or group.
    pub to: Option<String>,
}

/// The section `[log]` of the configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogConfig {
    pub level: LogLevel,
    /// The events of the other nodes go to this node's journal too.
    pub other_nodes: bool,
    /// Warnings and errors that monitors and plug-ins log about resources become events, which reach all nodes.
    pub share_warnings: bool,
}

/// How much is logged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogLevel {
    #[default]
    Info,
    Debug,
}

impl fmt::Display for LogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Info => "info",
            Self::Debug => "debug",
        })
    }
}

impl FromStr for LogLevel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "info" => Ok(Self::Info),
            "debug" => Ok(Self::Debug),
            _ => Err("expected 'info' or 'debug'".into()),
        }
    }
}
