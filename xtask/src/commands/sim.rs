//! `cargo xtask sim`: random histories in the simulator, with fresh seeds from the commit.
//!
//! The seeds are printed by the simulator itself, so that a red run says how to play it again.

use anyhow::{Context, Result};
use clap::Args;
use xtask::step::{self, Steps, commit_number};

const GATE_SEEDS: u64 = 3_000;
/// They end when the run, with its build, is so many minutes old: about when the tests do.
const GATE_OVER_AT: u64 = 28;
/// However slow the build was.
const GATE_MINUTES_MIN: u64 = 10;

/// What of the simulator is run.
#[derive(Args, Debug)]
pub(crate) struct Options {
    /// How many seeds.
    #[arg(long, default_value_t = 3_000, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first of them; without it, the number that the present commit gives.
    #[arg(long)]
    first: Option<u64>,
    /// Stop after so many minutes, however many seeds are done, and say how many.
    #[arg(long, value_name = "MINUTES")]
    minutes: Option<u64>,
}

/// What every change must pass: histories that nobody has played before, for some minutes at most. Who finds
/// one in which a rule is broken has found a mistake that was there; it is mended, and its seed becomes a
/// regression. Returns the seeds, and the minutes that they may take.
pub(crate) fn gate() -> Result<(String, u64)> {
    let minutes = GATE_OVER_AT.saturating_sub(step::age()?.as_secs() / 60).max(GATE_MINUTES_MIN);
    Ok((seeds(first_seed()?, GATE_SEEDS), minutes))
}

/// Builds the simulator and runs the seeds, also of mirrored disks, the directed scenes, and a crash at every point
/// at which something becomes durable.
///
/// # Errors
/// A violation, or a build that fails.
pub(crate) fn run(options: &Options) -> Result<()> {
    let mut steps = Steps::new(4);
    let first = options.first.map_or_else(first_seed, Ok)?;
    let seeds = seeds(first, options.seeds);
    let sim = ["run", "--release", "-p", "wolfpack-sim", "--"];
    let minutes = options.minutes.map(|m| m.to_string());
    let mut arguments = [&sim[..], &["--seeds", &seeds]].concat();
    if let Some(minutes) = &minutes {
        arguments.extend(["--minutes", minutes]);
    }
    steps.run(&format!("simulator, seeds {seeds}"), "cargo", &arguments)?;
    let mirrors = [&arguments[..], &["--mirror"]].concat();
    steps.run(&format!("mirrored disks, seeds {seeds}"), "cargo", &mirrors)?;
    steps.run("directed scenes", "cargo", &[&sim[..], &["--scenes"]].concat())?;
    let crashes = [&sim[..], &["--crash-points"]].concat();
    steps.run("a power cut at every persistence point", "cargo", &crashes)
}

fn seeds(first: u64, count: u64) -> String {
    format!("{first}..{}", first.saturating_add(count))
}

/// From here on the simulator plays all that it can (`MIXED_FROM` in tests/sim/src/draw.rs).
const LATE: u64 = 1 << 54;

fn first_seed() -> Result<u64> {
    let number = commit_number().context("give the first seed with --first N")?;
    Ok(LATE + number)
}
