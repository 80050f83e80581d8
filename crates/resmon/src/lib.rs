//! Resource monitors, the built-in resource types and the sentry.
//!
//! ```text
//!  wolfpackd ---- guard.sock ----> guard (monitor 0) ----- forks ----> monitor N ---> applications
//!      |                             | ends all of it at lease end        |
//!      +------- monitor's socket ----|------------------------------------+
//!      +------- shared section ------+------------------------------------+
//! ```
//!
//! Only the guard (`wolfpack_guard`) terminates resources at lease end or when its service is lost, and
//! proves that nothing runs (P6, P7). A monitor (`monitor`) runs resource types (`kinds`) and may
//! die at any time, because what it started is recorded in the `ledger`. Neither knows anything
//! about membership. The `sentry` is a third process, which looks at what the cluster has not started.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start programs as they like"))]

pub mod agent;
mod checkpoint;
pub mod clearing;
mod delegation;
pub mod identify;
mod jobs;
mod kinds;
pub mod monitor;
mod own;
pub mod plugin;
pub mod sentry;
mod share;

pub use delegation::{examine_job, examine_unit};
pub use jobs::admit_job;
pub use kinds::steering;
pub use share::take_back;
