//! Keeps a group's files equal on its possible owners. The program is `wolfpack-files`.
//!
//! ```text
//!  every node:  watch --> scanner --> walk --> manifest (index) --> server
//!  idle node:   the owner's offer --> course --> stage --> gate (test) --> switch --> kept
//! ```
//!
//! `manifest`, `course` and `scope` are pure. `replica` takes these steps for one group, `group` gives
//! it a thread, and `daemon` connects the threads to the cluster. No lease waits for any of this.
//! `wolfpack-rehearsal` uses the scanner and the sandbox too.

#![forbid(unsafe_code)]

mod assignment;
mod attributes;
mod course;
pub mod daemon;
mod findings;
mod first_format;
mod gate;
mod group;
mod index;
mod kept;
mod manifest;
mod mover;
mod nofollow;
mod reload;
mod replica;
pub mod sandbox;
mod scanner;
mod schedules;
mod scope;
mod server;
mod stage;
mod store;
mod switch;
mod walk;
mod watch;
mod wire;

pub use assignment::scope;
pub use scanner::Tree;
pub use scope::Scope;
pub use walk::TooLarge;
