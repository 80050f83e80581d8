//! Ownership: who is to run each group ([`failover`], on the leader), and how the owner runs it
//! ([`resource`], on every node).
//!
//! Pure. Both read the database and what the consensus passes in, and answer with updates to propose and
//! commands for the monitors. Neither sends a message or knows a ballot's rules.
#![forbid(unsafe_code)]

pub mod failover;
mod random;
pub mod resource;

pub use random::Random;
