//! The cluster network driver: UDP on every cluster network, sessions, heartbeats, reliable
//! messages and path selection.
//!
//! It carries opaque messages between the instances of two nodes. [`start`] runs it on its own
//! thread, together with the failure detector of `wolfpack-heartbeat`.
//!
//! ```text
//!   sockets <-> event_loop (thread) <-> engine (pure) -+- session  (keys of two instances; replay)
//!                   ^                                  +- stream   (reliable, ordered messages)
//!  commands, eventfd|                                  +- Detector (heartbeats, leases)
//!                Driver                                +- drops    (rejected datagrams, counted)
//! ```
//!
//! The pure part (`engine` and everything below it) takes the time as a parameter and does no I/O.
//! `event_loop`, `links` and `socket` translate between it and the kernel, and make no decisions.
//! System calls that have no safe wrapper are confined to `sys`. See `docs/internals/network.md`.

pub mod all_terminated;
mod api;
pub mod digits;
pub mod dissect;
mod driver;
mod drops;
mod engine;
mod errors;
mod event_loop;
mod filter;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod handshake;
mod inbox;
mod interfaces;
pub mod join;
mod key;
mod key_log;
mod links;
mod netlink;
mod node_key;
pub mod pace;
mod packet;
pub mod pcap;
mod replay;
pub mod roll_call;
mod seal;
mod session;
mod socket;
mod stats;
mod stream;
mod sys;

pub use api::{
    DELAY_BUCKETS, DriverConfig, DriverError, DriverEvent, DriverNetwork, DriverStats, DropKind,
    DropReason, EventLoop, Security, SendError,
};
pub use driver::{Driver, DriverPulse, NewPeer, start, start_with_bell};
pub use key::{ClusterKey, KeyError, claim};
pub use node_key::NodeKey;
pub use socket::address_on;
pub use sys::realtime::round_robin;

/// The longest message that [`Driver::send`] takes.
pub const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Messages that wait for one peer, in bytes, before [`Driver::send`] refuses more.
pub const QUEUE_BYTES_MAX: usize = 32 << 20;
