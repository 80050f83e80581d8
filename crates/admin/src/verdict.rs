//! Whether a group would survive a failure, and the evidence for that. `wolfpack-insight` judges it.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::drill::DrillResult;

/// From best to worst.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "VerdictGrade")]
pub enum Grade {
    /// A drill has run the group there, and nothing relevant has changed since.
    Proved,
    /// A current rehearsal has found nothing.
    Expected,
    /// Evidence is missing, or a problem may affect the failover.
    Doubtful,
    WouldFail,
}

impl Grade {
    pub const ALL: [Self; 4] = [Self::Proved, Self::Expected, Self::Doubtful, Self::WouldFail];

    #[must_use]
    pub const fn is_good(self) -> bool {
        matches!(self, Self::Proved | Self::Expected)
    }
}

impl fmt::Display for Grade {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Proved => "proved",
            Self::Expected => "expected",
            Self::Doubtful => "doubtful",
            Self::WouldFail => "would fail",
        })
    }
}

/// The event that a verdict is about.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "what", rename_all = "kebab-case")]
pub enum Scenario {
    NodeFails {
        node: String,
    },
    WitnessFails,
    /// An administrator or an update moves the group.
    Move,
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodeFails { node } => write!(f, "if node {node} fails"),
            Self::WitnessFails => f.write_str("if the witness fails"),
            Self::Move => f.write_str("if it is moved"),
        }
    }
}

/// Whether a group would survive an event.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Verdict {
    pub group: String,
    pub scenario: Scenario,
    pub grade: Grade,
    /// The reasons, the worst first. Never empty.
    pub evidence: Vec<Evidence>,
    /// The last drill that the group has passed on a node that would take it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measured: Option<DrillResult>,
}

/// One reason for a verdict.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Evidence {
    /// The best verdict that it permits.
    pub grade: Grade,
    pub what: String,
    /// Empty if there is nothing to do.
    pub advice: String,
    /// The id of the problem that it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// When it was gathered, in microseconds since 1970. None: it is the present state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_us: Option<u64>,
}

impl Verdict {
    /// The evidence that decides it.
    #[must_use]
    pub fn reason(&self) -> &str {
        self.evidence.first().map_or("", |evidence| &evidence.what)
    }

    /// The evidence against the group.
    pub fn objections(&self) -> impl Iterator<Item = &Evidence> {
        self.evidence.iter().filter(|evidence| !evidence.grade.is_good())
    }
}
