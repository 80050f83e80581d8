//! A real guard and its monitors, with the test in the place of the service.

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
