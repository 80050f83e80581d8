//! `cargo xtask test` and its variants: which parts each plays, and what runs beside what.
//!
//! Work that mostly waits runs beside work that computes: downloads beside the build, and the labs
//! beside the linter and the simulator. The kinds of lab take turns, because their leases are short.

mod journal;
mod part;
mod run;
mod scenarios;
mod skips;

use std::thread;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use xtask::step::{self, commit_number, output, works};
use xtask::{programs, setup};

use self::part::Part;
use self::run::Run;
use self::scenarios::{Lab, Scenario};
use super::{sim, verify};

/// Read by the lab of virtual machines: the factor by which it lengthens the cluster's times.
const SLOW_VARIABLE: &str = "WOLFPACK_VM_SLOW";
/// The largest such factor: leases are waited for again and again.
const SLOWEST: usize = 2;
/// Emulated machines are busy even while they wait. With fewer cores, little is left for their work.
const CORES_OF_A_LAB: usize = 2;
/// Scenarios in containers wait about half of their time.
const CONTAINERS_AT_ONCE: usize = 2;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Fail if a test is skipped for a reason that is not expected.
    #[arg(long, global = true)]
    strict: bool,
    #[command(subcommand)]
    suite: Option<Suite>,
}

#[derive(Subcommand, Debug)]
enum Suite {
    /// Everything. Resumes an interrupted run of the same sources, and keeps its failures.
    All,
    /// The scenarios in containers, as root.
    Containers {
        /// Only those whose name contains this.
        name: Option<String>,
    },
    /// The scenarios on virtual machines, as root.
    Vm {
        /// Only those whose name contains this.
        name: Option<String>,
    },
    /// A careless administrator's chores, mixed with faults; in containers, as root.
    Chores {
        /// Chooses the chores and faults.
        #[arg(long, value_name = "N")]
        seed: Option<u64>,
        /// How long to play.
        #[arg(long, value_name = "M", value_parser = clap::value_parser!(u32).range(1..))]
        minutes: Option<u32>,
        /// A DBA's work instead, and at the end a restore from the archive.
        #[arg(long)]
        dba: bool,
    },
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let run = if matches!(options.suite, Some(Suite::All)) { Run::resume()? } else { Run::new()? };
    let played = match &options.suite {
        None => gate(&run),
        Some(Suite::All) => all(&run),
        Some(Suite::Containers { name }) => one_lab(&run, Lab::Containers, name.as_deref()),
        Some(Suite::Vm { name }) => one_lab(&run, Lab::Machines, name.as_deref()),
        Some(Suite::Chores { seed, minutes, dba }) => chores(&run, *seed, *minutes, *dba),
    };
    [played, run.finish(options.strict)].into_iter().collect()
}

/// What every change must pass.
fn gate(run: &Run) -> Result<()> {
    let built = build_everything(run)?;
    let in_containers = scenarios::always(&built)?;
    let short = scenarios::short_one(&built, commit_number()?)?;
    run.beside(&computing()?, || {
        run.play_all(&quiet_parts(&in_containers), CONTAINERS_AT_ONCE)?;
        run.play(&other_tests(&built))?;
        on_machines(run, &[short], 1)
    })
}

fn all(run: &Run) -> Result<()> {
    let built = build_everything(run)?;
    // A scenario that CI would miss is an error here too.
    scenarios::always(&built)?;
    setup::checkers()?;
    let in_containers = scenarios::matching(&built, Lab::Containers, "")?;
    let machines = scenarios::matching(&built, Lab::Machines, "")?;
    let fuzz = ["check", "--manifest-path=tests/fuzz/Cargo.toml", "--target-dir=target/fuzz"];
    let mut idle = computing()?;
    idle.push(Part::new("fuzz targets compile", "cargo", &fuzz).idle());
    run.beside(&idle, || {
        run.play(&other_tests(&built))?;
        run.play_all(&quiet_parts(&in_containers), CONTAINERS_AT_ONCE)?;
        run.play(&Part::xtask(&["verify", "dependencies"])?)?;
        run.play(&Part::xtask(&["verify", "api"])?)?;
        run.play(&Part::xtask(&["verify", "console", "--keep-pictures"])?)?;
        let labs = thread::available_parallelism()?.get() / CORES_OF_A_LAB;
        on_machines(run, &machines, labs.clamp(1, 2))
    })
}

fn one_lab(run: &Run, lab: Lab, name: Option<&str>) -> Result<()> {
    setup::run()?;
    let built = scenarios::build(&lab.targets()?)?;
    let chosen = scenarios::matching(&built, lab, name.unwrap_or_default())?;
    chosen.iter().try_for_each(|scenario| run.play(&scenario.part()))
}

fn chores(run: &Run, seed: Option<u64>, minutes: Option<u32>, is_dba: bool) -> Result<()> {
    setup::run()?;
    let built = scenarios::build(&["--bins", "--test=chores"])?;
    let mut part = scenarios::by_hand(&built)?.part();
    if let Some(seed) = seed {
        part = part.variable("WOLFPACK_SEED", seed);
    }
    if is_dba {
        part = part.variable("WOLFPACK_DBA", "yes");
    }
    if let Some(minutes) = minutes {
        part = part.variable("WOLFPACK_MINUTES", minutes);
        part.minutes_max += u64::from(minutes);
    }
    run.play(&part)
}

/// Builds all targets. Meanwhile it installs packages, and runs the checks that need no build.
fn build_everything(run: &Run) -> Result<Vec<Scenario>> {
    eprintln!("==> set-up and build");
    // Root installs the rest during the build. Other users get one complete list.
    if nix::unistd::geteuid().is_root() {
        setup::package()?;
    } else {
        setup::run()?;
    }
    let built = thread::scope(|scope| {
        let build = scope.spawn(|| scenarios::build(&["--all-targets"]));
        run.play(&Part::new("format", "cargo", &["fmt", "--all", "--check"]))?;
        setup::run()?;
        run.play(&Part::xtask(&["verify", "scripts"])?)?;
        build.join().expect("the build does not panic")
    })?;
    run.note("set-up and build", step::age()?)?;
    Ok(built)
}

/// The checks that only compute. They get the processor time that the labs leave.
fn computing() -> Result<Vec<Part>> {
    // A release build would take longer than these seeds.
    let simulator = programs::directory("debug")?.join("wolfpack-sim");
    let (seeds, minutes) = sim::gate()?;
    let parts = [
        Part::new("lints", "cargo", &verify::CLIPPY),
        Part::new("simulator of mirrors", &simulator, &["--mirror", "--seeds", &seeds]),
        Part::new("simulator", &simulator, &["--seeds", &seeds, "--minutes", &minutes.to_string()]),
    ];
    Ok(parts.map(Part::idle).into())
}

/// All tests but the scenarios in containers and on machines.
fn other_tests(scenarios: &[Scenario]) -> Part {
    let mut args = Vec::new();
    if works("cargo", &["nextest", "--version"]) {
        // Which tests may run beside each other is in .config/nextest.toml.
        let filter = "not (package(wolfpack-vmlab) and kind(test))";
        args.extend(["nextest", "run", "--workspace", "--retries=0", "-E", filter]);
    } else {
        eprintln!("    without cargo-nextest the labs take turns, which takes longer");
        args.extend(["test", "--workspace", "--no-fail-fast", "--", "--exact"]);
        args.extend(scenarios.iter().flat_map(|scenario| ["--skip", &scenario.name]));
    }
    Part::new("unit tests and namespace lab", "cargo", &args)
}

fn quiet_parts(scenarios: &[&Scenario]) -> Vec<Part> {
    scenarios.iter().map(|scenario| scenario.part().quiet()).collect()
}

fn on_machines(run: &Run, scenarios: &[&Scenario], at_once: usize) -> Result<()> {
    let parts = quiet_parts(scenarios);
    if parts.iter().all(|part| run.has_played(part)) {
        return Ok(());
    }
    let slow = match std::env::var(SLOW_VARIABLE) {
        Ok(given) => given,
        Err(_) => slowness(at_once)?.to_string(),
    };
    let parts = parts.into_iter().map(|part| part.variable(SLOW_VARIABLE, &slow));
    run.play_all(&parts.collect::<Vec<_>>(), at_once)
}

/// Measures the factor for [`SLOW_VARIABLE`]. The pace is that of one lab.
fn slowness(labs: usize) -> Result<usize> {
    eprintln!("==> image of the virtual machines, and how fast they are emulated here");
    let lab = programs::directory("debug")?.join("wplab-vm");
    let said = output(&lab.to_string_lossy(), &["pace"])?;
    let pace: usize = said.trim().parse().with_context(|| format!("the pace '{said}'"))?;
    let crowding = (CORES_OF_A_LAB * labs).div_ceil(thread::available_parallelism()?.get());
    Ok((pace * crowding).min(SLOWEST))
}
