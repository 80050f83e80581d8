//! `wolfpack-rehearsal`: finds out beforehand whether a node could serve a group as its owner does.
//!
//! ```text
//!  owner:    observe --> things --> Machine::measure --> Needs, in the cluster database
//!  standby:               Needs --> Machine::measure --> judge --> Report, likewise
//! ```
//!
//! Both sides measure with the same code, so a new kind of need is one arm in `machine` and its advice
//! in `judge`. `scripts` runs a role's own checks, and `clients` takes the clients' path. This is an
//! ordinary client of the local socket: no lease and no failover waits for it.

#![forbid(unsafe_code)]

mod clients;
mod firewall;
mod judge;
mod machine;
mod needs;
mod observe;
mod role_data;
mod scripts;
mod session;
mod subject;
mod text;
mod worker;

use std::path::PathBuf;

use clap::Parser;

/// Rehearses the failovers of this node's groups; 'wolfpack role check' shows the results.
#[derive(Parser, Debug)]
#[command(name = "wolfpack-rehearsal", version)]
struct Args {
    /// The node's configuration
    #[arg(long, value_name = "FILE", default_value = "/etc/wolfpack/wolfpack.toml")]
    config: PathBuf,
}

fn main() -> anyhow::Result<()> {
    worker::run(&Args::parse().config)
}
