//! A witness on any machine, reached over the network. It stores the blocks of the register
//! (protocol P4) for clusters that share no disk.
//!
//! ```text
//!  node: diskarb ── Session ── Link ══ one TCP port ══ Link ── Server ── Register ── Store (file)
//!                   client           sealed messages                     sessions    blocks,
//!                   incoming ◀── connects, if the nodes cannot ── caller             Memory
//! ```
//! The server has no notion of slots, views or logs: nodes seal what they write. Every write is
//! durable before its reply. [`Memory`] ensures that a state which has lost writes is not used.

#![forbid(unsafe_code)]

mod caller;
pub mod client;
pub mod control;
mod dial;
mod incoming;
pub mod line;
mod link;
pub mod memory;
mod register;
mod registers;
mod report;
mod room;
mod seen;
pub mod server;
mod sockets;
mod store;
pub mod wire;

pub use memory::{Mark, Memory};
pub use seen::keep_in;

/// Bytes of a block.
pub const BLOCK: usize = 4096;
/// Longest transfer of one request.
pub const TRANSFER_MAX: usize = 256 << 10;
/// What both sides say of a disk without room for the register.
pub const DISK_FULL: &str = "the disk of the witness machine is full";
/// The port where nothing else is configured.
pub const PORT: u16 = 3345;
