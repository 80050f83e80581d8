//! What `wolfpack-rehearsal` reports: whether a node could serve a group as its owner does.

use std::fmt;
use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::event::Severity;

use crate::drill::DrillResult;
use crate::silence::Silence;

/// Has a subkey for each group, by its identity.
pub const KEY: &str = "ClusterRehearsals";
/// In a group's key. The update that has set it numbers the request for a rehearsal.
pub const ASKED_VALUE: &str = "Asked";
#[must_use]
pub fn key(group: impl fmt::Display) -> String {
    format!("{KEY}/{group}")
}

/// The name of a node's [`Report`] in a group's key.
#[must_use]
pub fn report_value(node: &str) -> String {
    format!("Report-{node}")
}

/// One node's part in the rehearsal of a group.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RehearsalReport")]
pub struct Report {
    /// When the owner began the last thorough rehearsal, in microseconds since 1970.
    pub at_us: u64,
    /// The number of the last request that it answers.
    pub answers: u64,
    pub proved: Vec<String>,
    /// What could not be tried, and why.
    pub unknown: Vec<String>,
    pub findings: Vec<Drift>,
    /// On the owner: the application's own paths that are not in the group's list of files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub proposed: Vec<String>,
    /// On the owner: the TCP ports at the group's addresses, which a drill asks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<SocketAddr>,
    /// A digest of what the group would run with on this node. A drill's proof ends when it changes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub basis: String,
}

/// A reason why a node might not serve a group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Drift {
    pub code: DriftCode,
    pub node: String,
    /// Such as `file /etc/ssl/private/shop.pem`.
    pub thing: String,
    pub what: String,
    pub remedy: String,
    /// The group would probably not work there, so a planned move is refused.
    pub bars: bool,
    /// That node may convert the data, so a move there cannot be taken back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_one_way: bool,
    /// Digests of what each of the two nodes has. An acknowledgement lapses when one changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sides: Vec<String>,
}

/// The codes of the problems.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum DriftCode {
    NodeLacks,
    TestFails,
    DataStays,
    PortClosed,
    Unreachable,
    PartlyRehearsed,
    FilesStale,
    FilesConflict,
    DrillFailed,
    DoorOpen,
    #[serde(other)]
    NodeDiffers,
}

impl DriftCode {
    /// Those whose acknowledgement outlasts the problem.
    pub const LASTING: [Self; 9] = [
        Self::NodeLacks,
        Self::TestFails,
        Self::DataStays,
        Self::PortClosed,
        Self::Unreachable,
        Self::NodeDiffers,
        Self::PartlyRehearsed,
        Self::DrillFailed,
        Self::DoorOpen,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::NodeLacks => "node-lacks",
            Self::TestFails => "test-fails",
            Self::DataStays => "data-stays",
            Self::PortClosed => "port-closed",
            Self::Unreachable => "unreachable",
            Self::NodeDiffers => "node-differs",
            Self::PartlyRehearsed => "partly-rehearsed",
            Self::FilesStale => "files-stale",
            Self::FilesConflict => "files-conflict",
            Self::DrillFailed => "drill-failed",
            Self::DoorOpen => "door-open",
        }
    }
}

impl Drift {
    /// One that only warns.
    #[must_use]
    pub fn new(code: DriftCode, node: &str, thing: String, what: String, remedy: String) -> Self {
        let node = node.into();
        Self { code, node, thing, what, remedy, bars: false, is_one_way: false, sides: Vec::new() }
    }

    /// The last part of its problem's id, which is typed into a shell.
    #[must_use]
    pub fn label(&self) -> String {
        let thing = self.thing.replacen(' ', ":", 1);
        thing.replace(|c: char| !c.is_alphanumeric() && !"/:.@_+".contains(c), "-")
    }

    /// An acknowledgement names it on any node, because after a move the former owner is the one that differs.
    #[must_use]
    pub fn is_named_by(&self, group: &str, problem: &str) -> bool {
        matches!(Vec::from_iter(problem.splitn(4, '/'))[..],
            [code, of, _, label] if code == self.code.name() && of == group && label == self.label())
    }

    #[must_use]
    pub fn is_wanted(&self, group: &str, silences: &[Silence]) -> bool {
        let all =
            silences.iter().filter(|s| s.until_s.is_none() && s.severity >= Severity::Warning);
        all.filter(|s| self.is_named_by(group, &s.problem))
            .any(|s| s.sides.is_empty() || self.sides.iter().all(|side| s.sides.contains(side)))
    }
}

/// A possible owner of a group that is to be online.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Rehearsal {
    pub group: String,
    pub node: String,
    /// A requested rehearsal has not ended there.
    pub is_pending: bool,
    /// None: the node has never rehearsed the group.
    pub report: Option<Report>,
    /// The last move and the last failover that a drill has made to this node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drills: Vec<DrillResult>,
}

impl Rehearsal {
    pub fn findings(&self) -> impl Iterator<Item = &Drift> {
        self.report.iter().flat_map(|report| &report.findings)
    }

    /// The findings that nobody has acknowledged.
    pub fn open<'a>(&'a self, silences: &'a [Silence]) -> impl Iterator<Item = &'a Drift> {
        self.findings().filter(|drift| !drift.is_wanted(&self.group, silences))
    }
}
