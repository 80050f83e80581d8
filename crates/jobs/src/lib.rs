//! Jobs: roles, updates of nodes, drills, and restarts and restores of databases, which take several steps on several machines.
//!
//! A [job](job::Job) is a list of steps in the cluster database. Each step names the node that
//! carries it out, and that node records its end. So no node leads a job, and a job survives the
//! terminal that asked for it and the reboot of any node.
//!
//! `job`, `goal`, `update`, `drill`, `replicas` and the plans of `role` are pure. `worker` is the loop of `wolfpack-jobs`,
//! an ordinary client of the service. `inspection` and `survey` judge a machine, and `machine`, `passes`,
//! `own_copy`, `departure`, `housekeeping` and `scripts/` change it.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start programs as they like"))]
#![forbid(unsafe_code)]

pub mod departure;
pub mod drill;
pub mod farewell;
#[cfg(test)]
#[path = "../../insight/src/fixtures.rs"]
#[expect(dead_code, reason = "these tests need only the status")]
mod fixtures;
mod goal;
mod housekeeping;
pub mod inspection;
pub mod job;
pub mod keeper;
mod machine;
pub mod own_copy;
pub mod ownership;
pub mod passes;
mod process;
mod rehearsal;
mod replicas;
pub mod role;
mod step;
pub mod stored;
mod summary;
pub mod survey;
mod update;
pub mod versions;
pub mod worker;
