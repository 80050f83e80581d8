//! Two nodes without a witness (P16): one of them has the deciding vote, and the administrator
//! chooses what the other does when that one is lost.

use std::fmt;
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::NetworkId;
use crate::facts;
use crate::tree::Transaction;

/// What a node does when it loses the node with the deciding vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum OwnerLoss {
    /// Waits until an administrator confirms that the other node is off.
    #[default]
    Wait,
    /// Takes over when a fencing agent has switched the other node off.
    Fence,
    /// Takes over when no machine defends the addresses of the groups.
    TakeOver,
}

impl OwnerLoss {
    pub const ALL: [Self; 3] = [Self::Wait, Self::Fence, Self::TakeOver];

    /// The name as commands take it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Wait => "wait",
            Self::Fence => "fence",
            Self::TakeOver => "take-over",
        }
    }

    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|choice| choice.name() == name)
    }

    /// What the survivor does, as the predicate of a sentence.
    #[must_use]
    pub const fn in_words(self) -> &'static str {
        match self {
            Self::Wait => "waits for a command that confirms that it is off",
            Self::Fence => "fences it and takes over",
            Self::TakeOver => "takes over unless the addresses are defended",
        }
    }

    /// The transaction that stores this choice.
    #[must_use]
    pub fn transaction(self) -> Transaction {
        facts::OWNER_LOSS.transaction((), self)
    }
}

impl fmt::Display for OwnerLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An address of a group, and the network on which its owner answers for it.
pub type Challenged = (NetworkId, IpAddr);

/// The result of asking the clients' networks for the addresses of the groups.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Challenge {
    /// The gateways answer, and no other machine has one of the addresses.
    Undefended,
    Defended,
    /// A network has no carrier, or none of its gateways answers.
    CutOff,
    /// This node could not ask.
    Failed,
}

/// The state of two nodes without a witness.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PairStatus {
    /// The node with the deciding vote. None while both are needed, as just after a change.
    pub decider: Option<String>,
    /// What the administrator has chosen.
    pub chosen: OwnerLoss,
    /// What the survivor would do now: the choice, or `wait` if there is an obstacle.
    pub applies: OwnerLoss,
    /// Why the choice does not apply.
    pub obstacle: Option<String>,
}

impl fmt::Display for PairStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.decider {
            Some(node) => write!(f, "node '{node}' has the deciding vote; if it is lost")?,
            None => f.write_str("both nodes are needed at present; if one is lost")?,
        }
        write!(f, ", the other {} ({})", self.applies.in_words(), self.applies)
    }
}
