//! `cargo xtask bench alarms`: whether real roles restart or move at default settings, while their owner is
//! overloaded and its networks lose packets. The story is in `tests/vm/stories/overload.sh`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use wolfpack_lab::network::Wire;
use wolfpack_types::config::CLUSTER_PORT;
use wolfpack_vmlab::guide::tell;
use wolfpack_vmlab::{Cluster, Debian, packages, roles};
use xtask::{setup, step};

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
    let mut steps = step::Steps::new(3);
    steps.announce("set-up");
    setup::run()?;
    let programs = xtask::programs::to_measure(
        &mut steps,
        options.binaries.as_deref(),
        &[&xtask::package::CRATES[..], &["wolfpack-witness"]].concat(),
    )?;
    steps.announce(&format!("{} minutes of stress-ng, with 1 % loss", options.minutes));
    let mut cluster = roles::containers(Debian::Thirteen);
    cluster.lab.packages = vec!["nginx", "postgresql", "redis-server", "stress-ng"];
    cluster.first_packages = packages::of_programs(&programs)?;
    cluster.lab.binaries = Some(programs);
    let mut cluster = Cluster::new(cluster)?;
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
