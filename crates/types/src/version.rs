//! Protocol versions: the range that a release supports, and the version that a cluster of mixed
//! releases uses.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The versions of the protocol between nodes that a release can speak, both ends included.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VersionRange {
    pub min: u16,
    pub max: u16,
}

/// Follows the name of what a lower level refuses.
pub const UPGRADE_FIRST: &str = "needs a newer protocol version: install this release on all nodes, then run \
                                 'wolfpack cluster upgrade'";

/// What to do with a cluster below the oldest level of this release.
pub const TWO_WAYS: &str = "upgrade all nodes to 0.4.0 and run 'wolfpack cluster upgrade' first, or stop all \
                            nodes and upgrade them at once";

/// The functional level by whose rules a cluster with this stored level runs.
#[must_use]
pub fn level(stored: Option<u32>) -> u16 {
    // More than any release speaks is refused like the version after the next.
    u16::try_from(stored.unwrap_or(0)).unwrap_or(u16::MAX).max(VersionRange::FIFTH)
}

/// Why a node that is heard cannot be in one cluster with this one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Mismatch {
    /// Its release is too old for this cluster.
    OlderRelease,
    /// Its cluster is too new for this node's release.
    NewerCluster,
    /// Its cluster is below the oldest functional level of this node's release.
    OlderCluster,
}

impl Mismatch {
    /// What is wrong, as the predicate of a sentence about that node.
    #[must_use]
    pub const fn what(self) -> &'static str {
        match self {
            Self::OlderRelease => "has a release that is too old for this cluster",
            Self::NewerCluster => "runs a cluster that is too new for this node's release",
            Self::OlderCluster => "runs a cluster that is too old for this node's release",
        }
    }

    #[must_use]
    pub fn advice(self) -> String {
        match self {
            Self::OlderRelease => {
                "on that node, run 'systemctl stop wolfpackd wolfpack-guard', install the release \
                                   of this node, and run 'systemctl start wolfpackd'"
                    .into()
            }
            Self::NewerCluster => "install that node's release on this one".into(),
            Self::OlderCluster => {
                format!("reinstall that node's release on this one; then {TWO_WAYS}")
            }
        }
    }
}

impl VersionRange {
    /// The level of 0.4.0.
    pub const FIFTH: u16 = 5;

    /// What 0.4.0 cannot read, or would decide differently.
    pub const SIXTH: u16 = 6;

    /// What this release speaks.
    pub const OWN: Self = Self { min: Self::FIFTH, max: Self::SIXTH };

    /// The newest version that both speak; none if they have no version in common, or if one of
    /// the ranges is no range.
    #[must_use]
    pub fn common(self, other: Self) -> Option<u16> {
        let min = self.min.max(other.min);
        let max = self.max.min(other.max);
        (min <= max && self.min <= self.max && other.min <= other.max).then_some(max)
    }
}

impl Default for VersionRange {
    fn default() -> Self {
        Self::OWN
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max {
            write!(f, "{}", self.max)
        } else {
            write!(f, "{} to {}", self.min, self.max)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_common_version_is_spoken_or_none() {
        let range = |min, max| VersionRange { min, max };
        assert_eq!(range(1, 3).common(range(2, 5)), Some(3));
        assert_eq!(range(2, 5).common(range(1, 3)), Some(3));
        assert_eq!(range(1, 1).common(range(2, 2)), None);
        assert_eq!(range(1, 4).common(range(3, 2)), None, "what is no range is not spoken");
        assert_eq!(
            (range(1, 1).to_string(), range(1, 2).to_string()),
            ("1".into(), "1 to 2".into())
        );
    }
}
