//! `cargo xtask test`: everything that is checked before a change is taken.
//!
//! All tests but those on virtual machines are one run at the end, so that cargo's or nextest's own closing line
//! is the last thing printed. What mostly waits runs beside what computes: downloads and scenarios beside the
//! linter and the simulator.

use anyhow::Result;
use wolfpack_lab::binaries::BUILD;
use wolfpack_lab::setup;
use wolfpack_lab::step::{Steps, run as run_program, works};
use wolfpack_vmlab::cluster::SLOW_VARIABLE;
use wolfpack_vmlab::image::{self, Image};
use wolfpack_vmlab::pace;

use crate::beside::Beside;
use crate::{machines, sim, verify};

pub(crate) fn run() -> Result<()> {
    let mut steps = Steps::new(8);
    steps.announce("set-up");
    setup::package()?;
    steps.run("format", "cargo", &["fmt", "--all", "--check"])?;
    steps.announce("lints; beside the next steps");
    let lints =
        Beside::start("cargo", &verify::CLIPPY, "the lints failed: see 'cargo xtask verify'")?;
    equip()?;
    verify::scripts(&mut steps)?;
    steps.run("build", "cargo", &["build", "--quiet", "--workspace", "--all-targets"])?;
    steps.announce("how fast machines are emulated here");
    let times_usual = pace::measure()?;
    let simulator = sim::gate(&mut steps)?;
    steps.announce("scenarios on virtual machines, then all other tests");
    let tested = tests(times_usual);
    [simulator.wait(), lints.wait(), tested].into_iter().collect()
}

/// Installs what the tests need, and makes the image of the virtual machines.
fn equip() -> Result<()> {
    setup::run()?;
    // Where no machine can run, the scenarios say so.
    if image::requirements().is_ok() {
        Image::get(&[], &mut |line| eprintln!("    {line}"))?;
    }
    Ok(())
}

/// The cluster's own times are made longer by this at most: leases are waited for again and again.
const SLOWEST: u32 = 2;

fn tests(times_usual: u32) -> Result<()> {
    let slow = format!("{SLOW_VARIABLE}={}", times_usual.min(SLOWEST));
    if !works("cargo", &["nextest", "--version"]) {
        eprintln!(
            "    without cargo-nextest ('cargo install cargo-nextest') all scenarios on virtual machines are \
             played, which takes half an hour and more"
        );
        return run_program("env", &[&slow, "cargo", "test", "--workspace", "--no-fail-fast"]);
    }
    // Which tests may run beside each other is in .config/nextest.toml. Under cargo test the labs take turns.
    let profile = if times_usual == 1 { "default" } else { "slow-host" };
    let nextest = |filter: &str| {
        let run =
            [&slow, "cargo", "nextest", "run", "--workspace", "--profile", profile, "-E", filter];
        run_program("env", &run)
    };
    let on_machines = machines::play(times_usual, nextest);
    let others = nextest(&format!("not ({})", machines::ALL));
    on_machines.and(others)
}

/// The scenarios on virtual machines alone.
///
/// # Errors
/// One fails.
pub(crate) fn vm(name: Option<&str>) -> Result<()> {
    let mut steps = Steps::new(3);
    steps.announce("set-up");
    setup::run()?;
    steps.run("build", "cargo", &BUILD)?;
    let mut args = vec!["test", "-p", "wolfpack-vmlab", "--tests", "--"];
    args.extend(name);
    // One after the other, with what they say as they go.
    args.extend(["--test-threads=1", "--nocapture"]);
    steps.run("scenarios on virtual machines", "cargo", &args)
}
