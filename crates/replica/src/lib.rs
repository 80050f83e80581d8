//! What the simulator and the resource monitor need of `wolfpack-replica`.

#![forbid(unsafe_code)]

pub mod comparison;
pub mod control;
pub mod keeper;
