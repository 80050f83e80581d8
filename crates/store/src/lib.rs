//! The durable state of one node: its record (ballots, promise, accepted view), its update log, and
//! its replica of the database.
//!
//! The store executes [`wolfpack_types::store::Persist`] steps in order and makes no decisions.
//! Each step is atomic across a crash, and none is reported done before it is durable. Corruption
//! is an error and is never treated as an empty store: a store that silently forgot a promise would
//! break the protocol (P2).
//!
//! Atomicity comes from the order in which three files are written. The *record* names the current
//! *log*, so a new log is written first and the record is the commit point. The *database* is
//! updated later, from the log. The layouts are in `docs/format.md`. The service owns the
//! [`StoreThread`] that drives the store.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start programs as they like"))]
#![forbid(unsafe_code)]

mod database;
mod error;
mod files;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod load;
mod lock;
mod log;
mod record;
mod store;
mod thread;

pub use error::StoreError;
pub use store::Store;
pub use thread::{StoreEvent, StorePulse, StoreThread};

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod full_disk_tests;
