//! Mirrored disks: two copies on two nodes, kept identical by the kernel's DRBD. The cluster
//! database decides which copy is good (P12).
//!
//! [`keeper`] holds the rules and is pure; the simulator runs it. The other modules are drivers.

#![forbid(unsafe_code)]

pub mod agent;
pub mod closing;
pub mod device;
pub mod drbd;
pub mod helper;
pub mod hold;
pub mod keeper;
mod marks;
pub mod tunnel;
