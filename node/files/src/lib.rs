//! Keeps a group's files equal on its possible owners. The program is `wolfpack-files`.
//!
//! ```text
//!  every node:  watch --> tree (scan) --> manifest --> server
//!  idle node:   the owner's manifest --> compare --> stage --> sandbox (test) --> switch
//! ```
//!
//! `manifest` and `scope` are pure. `group` takes these steps for one group, on a thread of its
//! own, and `daemon` connects the threads to the cluster. No lease waits for any of this.
//! `wolfpack-rehearsal` uses the scanner and the sandbox too.

#![forbid(unsafe_code)]

mod assignment;
mod attributes;
pub mod daemon;
mod findings;
mod group;
mod manifest;
mod nofollow;
mod reload;
mod replica;
pub mod sandbox;
mod schedules;
mod scope;
mod server;
mod stage;
mod switch;
mod tree;
mod watch;
mod wire;

pub use assignment::scope;
pub use scope::Scope;
pub use tree::{TooLarge, Tree};
