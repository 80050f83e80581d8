//! When a group may be taken from an owner that is lost and not proven dead (P7, P13).
//!
//! Two waits run side by side, and both must end:
//!
//! - The owner's *lease*, with its margin. Safety rests on this one: until then the owner may run the group.
//! - The group's *patience*. A silent owner holds its groups, and going on there is cheaper than a new start.
//!   Safety never depends on it.
//!
//! The planner, the survivor of a pair and the forecast all ask [`release`], so they cannot disagree.

use std::time::Duration;

use wolfpack_database::Database;
use wolfpack_database::patience::PatienceCause;
use wolfpack_types::objects::Group;
use wolfpack_types::{Instant, NodeInc, Rule, Rules};

use super::Silences;

/// What is known, or supposed, about the loss of an owner.
#[derive(Clone, Copy, Debug)]
pub struct Loss<'a> {
    pub owner: NodeInc,
    /// When its last lease is over, with the margin (P6). None: that is not known.
    pub not_before: Option<Instant>,
    pub silences: &'a Silences,
    /// What a long lease would add (H15).
    pub short_gain: Duration,
    pub wall_ms: u64,
    pub rules: &'a Rules,
}

/// The ends of a group's two waits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Release {
    /// None: that is not known, so the group stays.
    pub lease_over: Option<Instant>,
    /// The group waits as for a long lease, although its owner's was short.
    pub waits_long: bool,
    pub patience_over: Instant,
    /// The group's patience and its reason, if it has any.
    pub patience: Option<(Duration, PatienceCause)>,
}

#[must_use]
pub fn release(database: &Database, group: &Group, loss: &Loss<'_>) -> Release {
    let waits_long = database.has_long_wait(group) && loss.rules.holds(Rule::LongWait);
    let gain = if waits_long { loss.short_gain } else { Duration::ZERO };
    let patience = database.patience_with_cause(group, loss.owner.node, loss.wall_ms);
    let length = patience.map_or(Duration::ZERO, |(length, _)| length);
    Release {
        lease_over: loss.not_before.map(|not_before| not_before + gain),
        waits_long,
        patience_over: loss.silences.until(loss.owner, length, loss.rules),
        patience,
    }
}

/// When the last of the owner's groups has lost its patience.
#[must_use]
pub fn all_patience_over(database: &Database, loss: &Loss<'_>) -> Instant {
    let owned = database.groups().values().filter(|group| group.owner == Some(loss.owner));
    let last = owned.map(|group| release(database, group, loss).patience_over).max();
    last.unwrap_or_else(|| loss.silences.until(loss.owner, Duration::ZERO, loss.rules))
}
