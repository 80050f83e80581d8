//! `cargo xtask sim`: random histories in the simulator, with fresh seeds from the commit.
//!
//! The seeds are printed by the simulator itself, so that a red run says how to play it again.

use anyhow::Result;
use clap::Args;
use xtask::step::{Steps, commit_number};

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

/// Builds the simulator and runs the seeds, also of pairs and mirrored disks, the directed scenes, and a crash at every point
/// at which something becomes durable.
///
/// # Errors
/// A violation, or a build that fails.
pub(crate) fn run(options: &Options) -> Result<()> {
    let mut steps = Steps::new(5);
    let first = options.first.map_or_else(first_seed, Ok)?;
    let sim = ["run", "--release", "-p", "wolfpack-sim", "--"];
    let minutes = options.minutes.map(|m| m.to_string());
    for (title, first, world) in [
        ("simulator", first, None),
        ("two nodes without a witness", first.saturating_add(TO_PAIRS), None),
        ("mirrored disks", first, Some("--mirror")),
    ] {
        let seeds = seeds(first, options.seeds);
        let mut arguments = [&sim[..], &["--seeds", &seeds], world.as_slice()].concat();
        if let Some(minutes) = &minutes {
            arguments.extend(["--minutes", minutes]);
        }
        steps.run(&format!("{title}, seeds {seeds}"), "cargo", &arguments)?;
    }
    steps.run("directed scenes", "cargo", &[&sim[..], &["--scenes"]].concat())?;
    let crashes = [&sim[..], &["--crash-points"]].concat();
    steps.run("a power cut at every persistence point", "cargo", &crashes)
}

pub(crate) fn seeds(first: u64, count: u64) -> String {
    format!("{first}..{}", first.saturating_add(count))
}

/// From here on the simulator plays all that it can (`UNPLUGGED_FROM` and `CLIENTS_BIT` in
/// tests/sim/src/draw.rs).
const LATE: u64 = 1 << 55 | 1 << 54;

/// So far above those, all seeds are two nodes without a witness (`PAIRS_FROM`).
pub(crate) const TO_PAIRS: u64 = 1 << 55;

pub(crate) fn first_seed() -> Result<u64> {
    Ok(LATE + commit_number()?)
}
