//! Virtual machines, as stored in the database (P15): where the memory of a guest is, and how it could
//! move. The rules are in `wolfpack_guests::handover`.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Has a subkey for each guest that has been started, by the identity of its resource.
pub const KEY: &str = "ClusterGuests";
pub const RECORD_VALUE: &str = "Record";
/// How much of its memory a migration has copied, in percent.
pub const PROGRESS_VALUE: &str = "Progress";
/// What the running guest needs of another node. Only `wolfpack-guests` reads it.
pub const NEEDS_VALUE: &str = "Needs";
/// The [`Pace`] of a migration.
pub const PACE_VALUE: &str = "Pace";
/// Why another node would not start the guest as it runs now, or null.
pub const TROUBLE_VALUE: &str = "Trouble";

#[must_use]
pub fn key(resource: impl fmt::Display) -> String {
    format!("{KEY}/{resource}")
}

/// The value with a node's [`Way`].
#[must_use]
pub fn way_value(node: &str) -> String {
    format!("Way-{node}")
}

/// It is changed only by compare-and-swap.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Record {
    /// Random, and new with each start and each migration.
    pub number: u64,
    pub stage: Stage,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    #[default]
    Runs,
    /// A migration has begun. The source will show this certificate to the target.
    Sends { to: String, certificate: String },
    /// It still runs, because its migration has failed.
    Stays { to: String, why: String },
    /// Its only memory is paused on that node.
    Sent { to: String },
    /// Its only memory is in a file beside its disk.
    Saved,
    /// It cannot take its memory along, and is to be shut down.
    Stops,
}

impl Stage {
    /// Whether a planned move may stop the guest's group now (V4).
    #[must_use]
    pub const fn lets_go(&self) -> bool {
        matches!(self, Self::Sent { .. } | Self::Saved | Self::Stops)
    }
}

/// How a switchover would bring a virtual machine to a node, and why not live. The best way is
/// first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", tag = "way", content = "why")]
pub enum Way {
    Live,
    Saved(String),
    Restarted(String),
    /// It could not run there at all.
    Impossible(String),
}

impl fmt::Display for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Live => f.write_str("The guest would migrate live, and pause only for a moment."),
            Self::Saved(why) => {
                write!(f, "The guest would be saved and restored, NOT LIVE: {why}.")
            }
            Self::Restarted(why) => write!(f, "The guest would be SHUT DOWN and booted: {why}."),
            Self::Impossible(why) => write!(f, "The guest would STAY where it is: {why}."),
        }
    }
}

/// How hard a migration must work to catch up with its guest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Pace {
    /// Each round copies the memory that has changed during the one before.
    pub round: u32,
    /// How much of the guest's processor time is withheld, in percent.
    pub throttle: u32,
}

/// The virtual machine of a group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GuestStatus {
    pub resource: String,
    /// During a migration: how much of its memory is copied, in percent.
    pub progress: Option<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pace: Option<Pace>,
    /// Why another node would not start the virtual machine as it runs now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// Why its last migration has failed.
    pub failure: Option<String>,
    /// The move under way was requested, and is not the cluster's own idea.
    pub by_request: bool,
    /// How it would move to each other member that may own it.
    pub ways: BTreeMap<String, Way>,
}
