//! Forecasts of the consequences of a hypothetical event: requested by `wolfpack what-if`, and
//! computed by the real planner on cloned state.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::NodeId;
use wolfpack_types::policy::Decision;

/// Something that may happen.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Supposition {
    /// The node is lost, as by a power cut.
    NodeFails { node: String },
    /// An administrator moves the group; none: to the best other node.
    GroupMoves { group: String, to: Option<String> },
    /// All nodes of a site are lost at once, and the witness is not.
    SiteFails { site: String },
}

/// What a failure or a move would cause.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Forecast {
    /// The remaining nodes would have a quorum.
    pub quorum_holds: bool,
    /// Nodes that could not do what they would have to, one clause each.
    #[serde(default)]
    pub unready: Vec<String>,
    /// How long groups wait before they may start elsewhere, at most: by the configured times, or their patience.
    pub wait_ms: u64,
    pub moves: Vec<ForecastMove>,
    /// The time of each group of a lost node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failover: BTreeMap<String, FailoverTime>,
    /// Groups that no node could take, each with the reason by node.
    pub stranded: BTreeMap<String, BTreeMap<String, String>>,
    /// Groups that would go offline to make room, each with the group that needs it.
    #[serde(default)]
    pub preempted: BTreeMap<String, String>,
    /// Why the node would stop some groups, and not freeze them, if it lost its lease for a moment:
    /// one clause for each resource.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_held: Vec<String>,
    /// Groups that would lose an instance, each with the nodes on which it would go on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reduced: BTreeMap<String, Vec<String>>,
    /// For a switchover: what would happen to the virtual machine, in a sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guest: Option<String>,
    /// The verdicts of the groups that would move or stop.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verdicts: Vec<crate::verdict::Verdict>,
}

/// How long after a power cut of its owner a group may start elsewhere.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FailoverTime {
    pub ms: u64,
    /// What decides it, as a clause.
    pub because: String,
}

impl std::fmt::Display for FailoverTime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let seconds = std::time::Duration::from_millis(self.ms).as_secs_f64();
        write!(f, "{seconds:.1} s, because {}", self.because)
    }
}

/// A group that would go to another node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ForecastMove {
    pub group: String,
    pub from: Option<String>,
    pub to: String,
    /// It is to be online: there is an outage. Else only its owner changes.
    pub online: bool,
    pub decision: DecisionStatus,
}

/// How a node was chosen.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DecisionStatus {
    /// A clause: "it is the highest preferred owner that can take the group".
    pub because: String,
    /// The other nodes, and why each was not taken.
    pub rejected: BTreeMap<String, String>,
}

impl DecisionStatus {
    /// The decision with the nodes by name.
    #[must_use]
    pub fn new(decision: &Decision, name: impl Fn(NodeId) -> String) -> Self {
        let rejected = decision.rejected.iter().map(|(n, why)| (name(*n), why.in_words()));
        Self { because: decision.because.in_words().into(), rejected: rejected.collect() }
    }
}
