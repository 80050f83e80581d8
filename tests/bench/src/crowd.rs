//! `cargo xtask bench crowd`: what many units, addresses and agents cost a node with systemd. The story is in
//! `tests/containers/stories/crowd.sh`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use wolfpack_vmlab::guide::tell;

use crate::containers;
use crate::failover::machine;

const PARTS: [&str; 4] = ["units", "groups", "addresses", "agents"];

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Only this part.
    #[arg(long, value_parser = PARTS)]
    only: Option<String>,
    /// Take the programs from this directory, instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let programs =
        containers::programs(options.binaries.as_deref(), "a new cluster for each part")?;
    println!("\n{}.\n", machine());
    for part in
        PARTS.into_iter().filter(|part| options.only.as_ref().is_none_or(|only| only == part))
    {
        let mut cluster = containers::machines(&programs)?;
        cluster.make_with_witness()?;
        tell(&cluster, "crowd", &[("a b", "install_units"), ("a", part)])?;
    }
    Ok(())
}
