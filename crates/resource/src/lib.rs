//! Code shared by the service, the guard and the resource monitors: the section (lease and crash
//! record in shared memory), the packets between them, and the interface of a resource type.
//!
//! This crate makes no decisions and starts nothing; the programs do. Only [`sys`] has unsafe code.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start programs as they like"))]

pub mod equipment;
pub mod kind;
pub mod rpc;
pub mod section;
mod sys;

pub use sys::{open_to_groups, peer_groups, utc_offset_s};
