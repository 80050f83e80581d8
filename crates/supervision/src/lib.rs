//! What the guard and the resource monitors share: starting processes and finding them again, control
//! groups, systemd's units, mounts, and the [`ledger`] of all that runs.
//!
//! A monitor writes the ledger before it starts anything. The guard reads it to hold or end that work,
//! without the code of any resource type.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start programs as they like"))]

pub mod action;
pub mod addresses;
pub mod brand;
pub mod cgroup;
pub mod daemons;
pub mod footprint;
pub mod launch;
pub mod ledger;
pub mod log;
pub mod netns;
pub mod node;
pub mod output;
pub mod processes;
pub mod secret_files;
pub mod storage;
pub mod sys;
pub mod systemd;
pub mod tag;
pub mod tree;

/// Bytes of stack for a lasting thread of the guard, which locks all its memory.
pub const STACK: usize = 256 << 10;
