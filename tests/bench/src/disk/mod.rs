//! `cargo xtask bench disk`: what holding disks costs and how fast they are taken. The measuring is in
//! `diskarb/examples/bench.rs`: it needs the library of userspace iSCSI, which this program installs.

mod mounts;

use anyhow::Result;
use clap::Args;
use xtask::{setup, step};

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Runs of each take-over and challenge.
    #[arg(long, default_value_t = 20)]
    n: usize,
    /// Instead: on virtual machines, from the end of the wait for a dead owner's lease until its file system is
    /// mounted, for both exclusions and two arrays; so many power cuts for each.
    #[arg(long, value_name = "POWER_CUTS")]
    mounts: Option<u32>,
    /// Print the figures for machines.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    if let Some(rounds) = options.mounts {
        return mounts::run(rounds, options.json);
    }
    let mut steps = step::Steps::new(2);
    steps.announce("set-up");
    setup::run()?;
    let n = options.n.to_string();
    let mut args = vec!["run", "--release", "-p", "wolfpack-diskarb"];
    args.extend(["--example", "bench-disk", "--", "--n", &n]);
    args.extend(options.json.then_some("--json"));
    steps.run("figures", "cargo", &args)
}
