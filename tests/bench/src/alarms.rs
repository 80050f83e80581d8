//! `cargo xtask bench alarms`: whether real roles restart or move at default settings, while their owner is
//! overloaded and its networks lose packets. The story is in `tests/containers/stories/overload.sh`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use wolfpack_lab::network::Wire;
use wolfpack_types::config::CLUSTER_PORT;
use wolfpack_vmlab::guide::tell;

use crate::containers;
use crate::failover::machine;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// How long the stress lasts.
    #[arg(long, default_value_t = 60)]
    minutes: u32,
    /// Take the programs from this directory, instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let work = format!("{} minutes of stress-ng, with 1 % loss", options.minutes);
    let mut cluster =
        containers::machines(&containers::programs(options.binaries.as_deref(), &work)?)?;
    cluster.make_with_witness()?;
    tell(&cluster, "overload", &[("a b", "protect_redis"), ("a", "create_roles; overload")])?;
    for wire in [Wire::Private, Wire::Public] {
        cluster.lab.switch.lose(wire, CLUSTER_PORT, 1)?;
    }
    for _ in 0..options.minutes {
        tell(&cluster, "overload", &[("a", "sleep 60; is_undisturbed")])?;
    }
    println!("\n{}. No application has restarted or moved.\n", machine());
    tell(&cluster, "overload", &[("a", "report")])
}
