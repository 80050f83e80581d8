//! The types that all crates share: identities, time, ballots, views, configuration, and every
//! message between nodes, threads and processes, to disks and to administrators.
//!
//! Only data and arithmetic on it: no sockets, files, threads, clocks or decisions.

#![forbid(unsafe_code)]

pub mod access;
pub mod api;
pub mod backup;
pub mod balance;
pub mod call;
pub mod caller;
mod cause;
pub mod checkpoints;
pub mod codec;
pub mod condition;
pub mod config;
pub mod connections;
pub mod copies;
pub mod deputy;
pub mod disk;
pub mod disks;
pub mod domain;
pub mod drill;
pub mod equipment;
pub mod event;
pub mod facts;
pub mod fence;
pub mod files;
pub mod forecast;
pub mod guest;
pub mod health;
pub mod heartbeat;
pub mod hold;
mod ids;
pub mod instances;
pub mod interfaces;
pub mod jobs;
pub mod kinds;
pub mod lack;
pub mod lease;
pub mod log;
pub mod membership;
pub mod mirror;
pub mod monitor;
mod netstatus;
pub mod networks;
mod nodes;
pub mod notify;
pub mod objects;
pub mod pair;
pub mod peer;
pub mod policy;
pub mod programs;
pub mod proof;
pub mod properties;
pub mod record;
pub mod redaction;
pub mod register;
pub mod rehearsal;
pub mod remote;
pub mod replica;
pub mod rules;
pub mod schema;
pub mod scope;
pub mod secrets;
pub mod security;
pub mod sightings;
pub mod silence;
pub mod sole;
pub mod store;
pub mod stored;
pub mod text;
mod time;
pub mod times;
pub mod tree;
pub mod update;
pub mod values;
pub mod verbs;
pub mod verdict;
pub mod version;
mod view;
mod votes;
pub mod waiting;

pub use ids::{
    ClusterId, EventId, EventIdError, GroupId, Guid, Incarnation, NetworkId, NodeId, NodeInc,
    RequestId, ResourceId, Seq, StoreId, valid_name,
};
pub use nodes::{NodeMap, NodeSet};
pub use rules::{Rule, Rules};
pub use time::{Instant, may_be_now, micros, millis, nanos};
pub use times::Times;
pub use version::VersionRange;
pub use view::{Ballot, Force, Member, Members, View, descends, same_members};
pub use votes::VoteTable;
