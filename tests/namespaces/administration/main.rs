//! A real cluster in the hands of its users: API, console, client libraries, packages and the manual's pages.

mod api;
mod aware;
mod clients;
mod console;
mod equipment;
mod logs;
mod mirror_commands;
mod operations;
mod own_witness;
mod packages;
mod policies;
mod secrets;
