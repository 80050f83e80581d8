//! Mirrored disks: two copies on two nodes, kept equal by the kernel's DRBD, with the cluster's database as the judge
//! of which copy is good (P12).
//!
//! [`keeper`] has the rules and is pure; the simulator runs it. The rest translates.

#![forbid(unsafe_code)]

pub mod agent;
pub mod closing;
pub mod device;
pub mod drbd;
pub mod helper;
pub mod hold;
pub mod keeper;
mod marks;
