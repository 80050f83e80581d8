//! A real guard and its monitors, with the test in the place of the service.

#![allow(clippy::disallowed_methods, reason = "tests start programs as they like")]

mod address;
mod agents;
mod daemons;
mod disk;
mod figures;
mod guard;
mod hold;
mod lab;
mod monitor;
mod names;
mod ocf_tester;
mod plugins;
mod service;
mod shares;
