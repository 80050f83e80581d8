//! Real clusters in network namespaces meet faults. These tests need nothing but the lab.

mod addresses;
mod arrays;
mod bad_input;
mod checkpoints;
mod disks;
mod flight;
mod hold;
mod ipv6;
mod lab;
mod paths;
mod priorities;
mod restore;
mod scenarios;
mod watchers;
