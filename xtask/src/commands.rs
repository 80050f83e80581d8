//! The commands of `cargo xtask`, and the checks that they run.

pub(crate) mod api;
mod budget;
pub(crate) mod console;
pub(crate) mod demo;
mod dependencies;
pub(crate) mod fuzz;
mod npm;
pub(crate) mod package;
mod pages;
pub(crate) mod release;
pub(crate) mod sim;
pub(crate) mod test;
mod tidy;
pub(crate) mod verify;
