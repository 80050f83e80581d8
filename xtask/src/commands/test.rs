//! `cargo xtask test`: everything that is checked before a change lands.
//!
//! Work that mostly waits runs beside work that computes: downloads and scenarios beside the linter
//! and the simulator. The tests without virtual machines are one run at the end.

use anyhow::{Context, Result};
use xtask::programs::{self, BUILD};
use xtask::setup;
use xtask::step::{Steps, output, run as run_program, works};

use super::beside::Beside;
use super::machines::{self, Scenario};
use super::{sim, verify};

/// Read by the laboratory of virtual machines: the factor by which it lengthens the cluster's times.
const SLOW_VARIABLE: &str = "WOLFPACK_VM_SLOW";
/// The largest such factor: leases are waited for again and again.
const SLOWEST: u32 = 2;

pub(crate) fn run() -> Result<()> {
    let mut steps = Steps::new(8);
    steps.announce("set-up");
    // Root installs the rest while the linter runs. Other users get one complete list.
    if nix::unistd::geteuid().is_root() {
        setup::package()?;
    } else {
        setup::run()?;
    }
    steps.run("format", "cargo", &["fmt", "--all", "--check"])?;
    steps.announce("lints; beside the next steps");
    let lints =
        Beside::start("cargo", &verify::CLIPPY, "the lints failed: see 'cargo xtask verify'")?;
    setup::run()?;
    verify::scripts(&mut steps)?;
    steps.run("build", "cargo", &["build", "--workspace", "--all-targets"])?;
    steps.announce("image of the virtual machines, and how fast they are emulated here");
    let vm = programs::directory("debug")?.join("wplab-vm");
    let pace = output(&vm.to_string_lossy(), &["pace"])?;
    let times_usual = pace.trim().parse().with_context(|| format!("the pace '{pace}'"))?;
    let simulator = sim::gate(&mut steps)?;
    steps.announce("scenarios on virtual machines, then all other tests");
    let tested = tests(times_usual);
    [simulator.wait(), lints.wait(), tested].into_iter().collect()
}

fn tests(times_usual: u32) -> Result<()> {
    let slow = format!("{SLOW_VARIABLE}={}", times_usual.min(SLOWEST));
    let cargo = |args: &[&str]| run_program("env", &[&[&slow, "cargo"], args].concat());
    let scenarios = machines::list()?;
    if !works("cargo", &["nextest", "--version"]) {
        eprintln!("    without cargo-nextest the labs take turns, which takes longer");
        let test = |args: &[&str]| cargo(&[&["test", "--workspace"], args].concat());
        let on_machines = machines::play(&scenarios, times_usual, |Scenario { program, name }| {
            test(&["--test", program, "--", "--exact", name])
        });
        let mut others = vec!["--no-fail-fast", "--", "--exact"];
        others.extend(scenarios.iter().flat_map(|scenario| ["--skip", &scenario.name]));
        return [on_machines, test(&others)].into_iter().collect();
    }
    // Which tests may run beside each other is in .config/nextest.toml.
    let profile = if times_usual == 1 { "default" } else { "slow-host" };
    let nextest = |filter: &str| {
        cargo(&["nextest", "run", "--workspace", "--profile", profile, "-E", filter])
    };
    let all = "package(wolfpack-vmlab) and kind(test)";
    let on_machines = machines::play(&scenarios, times_usual, |Scenario { program, name }| {
        nextest(&format!("{all} and binary(={program}) and test(={name})"))
    });
    [on_machines, nextest(&format!("not ({all})"))].into_iter().collect()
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
