//! The counter that shares the scenarios in containers and on machines among runs of CI.
//! Whoever lands a change adds one to `tests/turn`.
//!
//! Each turn plays one shard, and a round plays all shards. Rounds differ in what scenarios draw: their
//! release of Debian, and the steps of a job that are interrupted.

use anyhow::{Context, Result};

use crate::step::root;

/// So many that a run of CI on two cores takes about 55 minutes.
pub const SHARDS: u64 = 16;
/// Neighbouring shards are of one lab, so a turn goes on by so many. It has no factor of [`SHARDS`].
const STRIDE: u64 = 7;
/// Takes the place of the file.
const VARIABLE: &str = "WOLFPACK_TURN";

fn number() -> Result<u64> {
    let text = match std::env::var(VARIABLE) {
        Ok(text) => text,
        Err(_) => std::fs::read_to_string(root().join("tests/turn")).context("tests/turn")?,
    };
    text.trim().parse().with_context(|| format!("{VARIABLE} and tests/turn must be a whole number"))
}

/// The shard of this turn, from 0.
///
/// # Errors
/// The counter is no number.
pub fn shard() -> Result<u64> {
    Ok(number()? % SHARDS * STRIDE % SHARDS)
}

/// The round of this turn, from 0.
///
/// # Errors
/// The counter is no number.
pub fn round() -> Result<u64> {
    Ok(number()? / SHARDS)
}
