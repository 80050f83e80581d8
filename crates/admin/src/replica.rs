//! Servers that replicate by themselves, as stored in the database (P14): which copies are good, and
//! what their keepers report. The rules are in `wolfpack_replica::keeper`.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::NodeId;
use wolfpack_types::record::{Unreadable, decode, set};
use wolfpack_types::tree::{Precondition, Transaction, TreeValue};

use crate::mirror::{Choice, Good, MirrorRecord, PLAN_VALUE, STANDING_VALUE};

/// How long a move waits for a further standby to become good. That takes a checkpoint of the primary.
pub const SWITCH_MAX: std::time::Duration = std::time::Duration::from_mins(2);
/// Has a subkey for each replicated resource, by the identity of its definition.
pub const KEY: &str = "ClusterReplicas";
/// The password with which the servers log in to each other.
pub const PASSWORD_VALUE: &str = "Password";
/// The property of an OCF agent by which it is promoted.
pub const PROMOTED: &str = "promoted";
/// A job leaves this file in a copy that it chooses, if no server has continued that copy's timeline.
pub const KEEPS_TIMELINE: &str = "wolfpack-keeps-timeline";
/// The concern of a server that only another node can help.
pub const AWAITS_PRIMARY: &str = "it has no good copy, and waits for a primary";

#[must_use]
pub fn key(resource: impl fmt::Display) -> String {
    format!("{KEY}/{resource}")
}

/// Has the [`Instruction`] about a node, until a keeper has carried it out or given it up.
#[must_use]
pub fn instruction_value(node: NodeId) -> String {
    format!("Instruction{node}")
}

/// What a person asks of the server on one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Instruction {
    /// Commits are to wait for this standby, so that it can take over.
    Synchronous,
    /// This standby's copy is to be replaced by a clone.
    Rebuild,
    Restart,
    /// Only if a setting waits for that.
    RestartIfPending,
}

/// The record of a mirror, and the copies that it is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Record {
    pub standing: MirrorRecord,
    pub copies: Copies,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Copies {
    /// Random, and new with each choice. Every whole copy is stamped with it (R5).
    pub lineage: u64,
    /// The primary and the standby that [`Good::Both`] means.
    pub pair: Option<[NodeId; 2]>,
}

impl Record {
    /// None: there is none yet.
    ///
    /// # Errors
    /// One of its two values is damaged.
    pub fn read<'a>(
        key: &str,
        value: impl Fn(&str) -> Option<&'a TreeValue>,
    ) -> Result<Option<Self>, Unreadable> {
        let standing = decode(key, STANDING_VALUE, value(STANDING_VALUE))?;
        let copies = decode(key, PLAN_VALUE, value(PLAN_VALUE))?;
        Ok(standing.zip(copies).map(|(standing, copies)| Self { standing, copies }))
    }

    /// The record by which the data on `node` replaces all other copies.
    #[must_use]
    pub fn chosen(former: Option<&Self>, node: NodeId, lineage: u64, wall_s: u64) -> Self {
        let former = former.map_or_else(|| MirrorRecord::new(0, Good::New, wall_s), |r| r.standing);
        let standing = former.then(Good::Only(node), Some(Choice::Made), wall_s);
        Self { standing, copies: Copies { lineage, pair: None } }
    }

    /// The record after this one.
    #[must_use]
    pub fn then(&self, primary: NodeId, standby: Option<NodeId>, wall_s: u64) -> Self {
        let good = if standby.is_some() { Good::Both } else { Good::Only(primary) };
        let copies = Copies { pair: standby.map(|standby| [primary, standby]), ..self.copies };
        Self { standing: self.standing.then(good, None, wall_s), copies }
    }

    /// The node that was promoted or chosen last.
    #[must_use]
    pub fn primary(&self) -> Option<NodeId> {
        match self.standing.good {
            Good::New => None,
            Good::Both => self.copies.pair.map(|[primary, _]| primary),
            Good::Only(node) => Some(node),
        }
    }

    /// The other good copy.
    #[must_use]
    pub fn standby(&self) -> Option<NodeId> {
        self.copies.pair.filter(|_| self.standing.good == Good::Both).map(|[_, standby]| standby)
    }

    #[must_use]
    pub fn is_good(&self, node: NodeId) -> bool {
        [self.primary(), self.standby()].contains(&Some(node))
    }

    /// Writes it, on condition that `former` is still the record.
    #[must_use]
    pub fn replacing(&self, former: Option<&Self>, key: &str) -> Transaction {
        let absent = || Precondition::ValueAbsent { key: key.into(), name: STANDING_VALUE.into() };
        let unchanged = former.map_or_else(absent, |former| former.standing.unchanged_in(key));
        let mut ops = Vec::from(self.standing.to_key(key));
        ops.push(set(key.into(), PLAN_VALUE, &self.copies));
        Transaction { preconditions: vec![unchanged], ops }
    }
}

/// What the server of an instance does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    #[default]
    Stopped,
    /// Its data is being rewound or cloned.
    Rebuilding,
    Standby,
    Primary,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stopped => "stopped",
            Self::Rebuilding => "rebuilding",
            Self::Standby => "standby",
            Self::Primary => "primary",
        })
    }
}

/// What the core reads of a keeper's report. It stays when the keeper is gone.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub role: Role,
    /// It has whole data that a person could choose, or its agent would have it promoted.
    pub eligible: bool,
    pub lag_bytes: u64,
    pub may_lose: bool,
    /// Its server has restarted, and another copy may be further on (R11).
    pub in_doubt: bool,
    pub promotion_cost: Option<PromotionCost>,
    /// The directories of former copies that may have writes that the primary lacks (R12).
    pub set_aside: Vec<String>,
    /// The standby follows in the clear, because it does not reach this port of the primary's tunnel.
    pub closed_port: Option<u16>,
}

/// What it would cost to promote a standby now.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PromotionCost {
    /// A clause about the standby.
    pub what: String,
    /// A planned move does not go there, unless it is forced.
    pub bars_move: bool,
}

/// What a keeper's report tells the commands that wait for it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Answers {
    /// The last settings for all copies that its server has tested.
    pub tested_settings: BTreeMap<String, String>,
    pub settings_refusal: Option<String>,
    /// Why an instruction to restart is not carried out.
    pub restart_refusal: Option<String>,
    /// The [`login_mark`] of the password that its server has. None: it has no server, or is changing that.
    pub login: Option<String>,
}

/// Tells one random password from the next, and leaves too much of it unknown to be guessed.
#[must_use]
pub fn login_mark(password: &str) -> String {
    format!("{password:.6}")
}
