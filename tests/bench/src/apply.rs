//! `cargo xtask bench config`: `wolfpack config apply` of large files, on two nodes that serve a group meanwhile.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use wolfpack_lab::lab::LabOptions;
use wolfpack_lab::node::Daemon;
use wolfpack_lab::scenarios::Stage;
use xtask::{setup, step};

use crate::failover::machine;
use crate::net::lab::{costs, median};

const GROUPS: [usize; 3] = [200, 1000, 2000];
const RUNS: usize = 3;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Take the programs from this directory, instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let mut steps = step::Steps::new(3);
    steps.announce("set-up");
    setup::run()?;
    wolfpack_lab::netns::requirements()?;
    let programs = xtask::programs::to_measure(&mut steps, options.binaries.as_deref(), &[])?;
    steps.announce("large files");
    let mut rows = String::new();
    for groups in GROUPS {
        let runs = (0..RUNS).map(|_| once(&programs, groups));
        let (ms, mb): (Vec<_>, Vec<_>) = runs.collect::<Result<_>>()?;
        rows += &format!("| {groups} | {:.0} ms | {:.0} MB |\n", median(ms), median(mb));
    }
    println!("\n{}; medians of {RUNS}.\n", machine());
    println!("| groups of 5 resources | time | `wolfpackd` grows by |\n|---|---|---|\n{rows}");
    Ok(())
}

/// Milliseconds of the command, and megabytes that the service has more afterwards.
fn once(programs: &Path, groups: usize) -> Result<(f64, f64)> {
    let mut say = |_: &str| {};
    let options = LabOptions { binaries: Some(programs.to_owned()), ..LabOptions::default() };
    let mut stage = Stage::new(options, &mut say)?;
    stage.make_cluster()?;
    let service = stage.lab.node("a").daemon(Daemon::Service)?.pid()?;
    let memory = || costs(&[service], Duration::ZERO).map(|all| all[0].rss_mb);
    let before = memory()?;
    let took = stage.apply_large_text(groups)?;
    Ok((took.as_secs_f64() * 1000.0, memory()? - before))
}
