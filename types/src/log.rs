//! What the programs of a node write to their logs.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// In the run directory: the level that was asked for while the service runs. Monitors read it each second.
pub const LEVEL_FILE: &str = "log-level";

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
