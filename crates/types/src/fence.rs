//! Fencing: the agents that may switch off a node from outside, and the results of running them. An
//! agent's success is one proof of death among several (P7); it is needed only for work that may
//! outlive the lease, and only if no other proof is available.
//!
//! Types only: the core decides when to fence, and the service runs the agents.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// One way to end a node: a program of the `fence-agents` family and what it is told.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FenceAgent {
    /// A program's name, looked for where such programs are installed, or an absolute path.
    pub agent: String,
    pub action: FenceAction,
    /// What the agent is told, as `name=value` lines on its standard input.
    pub options: BTreeMap<String, String>,
    /// A file with more such lines, for what others must not read.
    pub secrets: Option<PathBuf>,
    /// It has failed when it has not ended after this long.
    pub timeout: Duration,
}

/// What the agent is to do. Both end whatever runs on the node before they succeed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FenceAction {
    Off,
    /// Off, and on again: the node comes back by itself.
    #[default]
    Reboot,
}

impl FenceAction {
    /// As agents take it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Reboot => "reboot",
        }
    }
}

/// One agent was tried.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FenceTry {
    pub agent: String,
    pub took_ms: u64,
    /// Why it failed; none: it succeeded.
    pub failure: Option<String>,
}

impl std::fmt::Display for FenceTry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { agent, took_ms, failure } = self;
        match failure {
            None => write!(f, "{agent} succeeded after {took_ms} ms"),
            Some(why) => write!(f, "{agent} failed after {took_ms} ms ({why})"),
        }
    }
}

/// What came of trying a node's agents in order, until one succeeded or none was left.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FenceReport {
    pub tried: Vec<FenceTry>,
}

impl FenceReport {
    /// The node was ended: the last agent that was tried said so.
    #[must_use]
    pub fn succeeded(&self) -> bool {
        self.tried.last().is_some_and(|t| t.failure.is_none())
    }
}

impl std::fmt::Display for FenceReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.tried.is_empty() {
            return f.write_str("no agent was started in time");
        }
        let tried: Vec<String> = self.tried.iter().map(ToString::to_string).collect();
        f.write_str(&tried.join(", then "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_one_tried_decides() {
        let attempt = |failure: Option<&str>| FenceTry {
            agent: "fence_x".into(),
            took_ms: 7,
            failure: failure.map(Into::into),
        };
        let report = |tried: &[Option<&str>]| FenceReport {
            tried: tried.iter().map(|f| attempt(*f)).collect(),
        };
        assert!(!report(&[]).succeeded());
        assert!(!report(&[Some("refused")]).succeeded());
        let good = report(&[Some("refused"), None]);
        assert!(good.succeeded());
        let said = good.to_string();
        assert_eq!(said, "fence_x failed after 7 ms (refused), then fence_x succeeded after 7 ms");
    }
}
