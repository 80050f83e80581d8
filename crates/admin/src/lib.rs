//! What administrators and programs exchange with the cluster service: the requests and replies of the
//! local socket, and the records that programs keep in the tree.
//!
//! Only data. No driver depends on this crate.
#![forbid(unsafe_code)]

pub mod access;
pub mod api;
pub mod balance;
pub mod call;
pub mod copies;
pub mod drill;
pub mod files;
pub mod forecast;
pub mod guest;
pub mod hiding;
pub mod instances;
pub mod jobs;
pub mod lack;
pub mod mirror;
mod netstatus;
pub mod notify;
pub mod programs;
pub mod rehearsal;
pub mod remote;
pub mod replica;
pub mod scope;
pub mod sightings;
pub mod silence;
pub mod verbs;
pub mod verdict;
pub mod waiting;
