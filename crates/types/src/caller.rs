//! The caller of a request and the channel that it used. Part of every request, and of the event
//! that records it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Characters of a name, or of a way in.
const WORD_MAX: usize = 100;
/// The way in over the socket of a node.
pub const LOCAL: &str = "local";

/// Whose members may do what on the nodes. The package makes these groups.
pub const GROUPS: [(&str, Right); 3] = [
    ("wolfpack-viewer", Right::Viewer),
    ("wolfpack-operator", Right::Operator),
    ("wolfpack-admin", Right::Superuser),
];

/// What a caller may do. Each right includes those before it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Right {
    /// Look at everything but what programs keep in the tree of keys.
    Viewer,
    /// Bring groups and resources online and offline, move them, pause nodes, set maintenance.
    Operator,
    /// Change the configuration. Since resources run programs, that is as much as root of every node.
    Administrator,
    /// Also what can lose data or lock nodes out: forced quorum, restore, keys.
    Superuser,
}

impl Right {
    pub const ALL: [Self; 4] = [Self::Viewer, Self::Operator, Self::Administrator, Self::Superuser];

    /// As it is written.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Administrator => "administrator",
            Self::Superuser => "superuser",
        }
    }
}

impl std::fmt::Display for Right {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl std::str::FromStr for Right {
    type Err = String;
    fn from_str(name: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|right| right.name() == name).ok_or_else(|| {
            let known = Self::ALL.map(Self::name).join(", ");
            format!("'{}' is no right; there are: {known}", name.escape_debug())
        })
    }
}

/// Who asks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Caller {
    /// The name of the user, or the number of one without a name.
    pub user: String,
    pub right: Right,
    /// [`LOCAL`], or what a front end says of its own client, such as `api 10.0.0.7`.
    pub way: String,
}

impl Caller {
    /// A user of this machine.
    #[must_use]
    pub fn local(user: impl Into<String>, right: Right) -> Self {
        Self { user: user.into(), right, way: LOCAL.to_owned() }
    }

    /// What a front end says may be anything: it is shown on one line, and not all of an endless one.
    #[must_use]
    pub fn cleaned(self) -> Self {
        let clean = |text: String| {
            text.chars().take(WORD_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
        };
        Self { user: clean(self.user), right: self.right, way: clean(self.way) }
    }

    /// Root at a node needs no naming: it is "the administrator" everywhere.
    pub fn is_root(&self) -> bool {
        self.user == "root" && self.way == LOCAL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rights_include_each_other_and_have_the_names_that_json_has() {
        assert!(Right::ALL.is_sorted());
        for right in Right::ALL {
            assert_eq!(serde_json::to_value(right).unwrap(), right.name());
            assert_eq!(right.name().parse(), Ok(right));
        }
    }
}
