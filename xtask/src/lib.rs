//! The parts of `cargo xtask` that labs and benchmarks use too: checking the host, installing Debian
//! packages, running and timing steps, building the programs, packing and publishing them, and handling Ctrl-C.

pub mod host;
pub mod package;
pub mod programs;
pub mod released;
pub mod repository;
pub mod setup;
pub mod signals;
pub mod site;
pub mod step;
mod sys;
pub mod turn;

pub use sys::as_from_a_shell;
