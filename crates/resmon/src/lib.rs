//! Resource monitors and the guard.
//!
//! ```text
//!  wolfpackd ---- guard.sock ----> guard (monitor 0) ----- forks ----> monitor N ---> applications
//!      |                             | ends all of it at lease end        |
//!      +------- monitor's socket ----|------------------------------------+
//!      +------- shared section ------+------------------------------------+
//! ```
//!
//! Only the guard (`guard`) terminates resources at lease end or when its service is lost, and
//! proves that nothing runs (P6, P7). A monitor (`monitor`) runs resource types (`kinds`) and may
//! die at any time, because what it started is recorded in the `ledger`. Neither knows anything
//! about membership. The `sentry` is a third process, which looks at what the cluster has not started.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start programs as they like"))]

mod action;
mod addresses;
pub mod agent;
mod brand;
mod cgroup;
mod checkpoint;
mod daemons;
mod delegation;
mod footprint;
mod freeze;
pub mod guard;
pub mod identify;
mod jobs;
mod kinds;
mod launch;
mod ledger;
pub mod log;
pub mod monitor;
mod netns;
mod node;
mod output;
mod own;
pub mod plugin;
mod processes;
mod secret_files;
pub mod sentry;
mod share;
mod storage;
mod sys;
mod systemd;
mod tag;
mod tree;
mod watchdog;
mod watchdog_timer;

pub use delegation::{examine_job, examine_unit};
pub use freeze::freeze;
pub use jobs::admit_job;
pub use kinds::steering;
pub use ledger::LedgerError;
pub use node::NodeError;
pub use processes::running;
pub use share::take_back;
pub use systemd::sessions::end_sessions;
pub use systemd::stop_unit;

/// Bytes of stack for a lasting thread of the guard, which locks all its memory.
const STACK: usize = 256 << 10;
