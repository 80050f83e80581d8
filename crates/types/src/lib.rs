//! The types that the drivers and the core share: identities, time, ballots, views, configuration, the
//! database's rows, and every message between nodes and threads or to disks.
//!
//! Resource types are in `wolfpack_kinds`, and what administrators send and see is in `wolfpack_admin`.
//!
//! Only data and arithmetic on it: no sockets, files, threads, clocks or decisions.

#![forbid(unsafe_code)]

pub mod backup;
pub mod balancer;
pub mod caller;
mod cause;
pub mod checkpoints;
pub mod codec;
pub mod condition;
pub mod config;
pub mod connections;
pub mod deputy;
pub mod disk;
pub mod disks;
pub mod event;
pub mod facts;
pub mod fence;
pub mod heartbeat;
pub mod hold;
mod ids;
pub mod interfaces;
pub mod lease;
pub mod log;
pub mod membership;
pub mod monitor;
pub mod networks;
mod nodes;
pub mod objects;
pub mod pair;
pub mod peer;
pub mod policy;
pub mod proof;
pub mod record;
pub mod register;
pub mod resource_type;
pub mod rules;
pub mod secrets;
pub mod security;
pub mod store;
pub mod stored;
pub mod text;
mod time;
pub mod times;
pub mod tree;
pub mod update;
pub mod version;
mod view;
mod votes;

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
