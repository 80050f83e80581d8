//! `cargo xtask test` and its variants: which parts each plays, and what runs beside what.
//!
//! Each test is a process of its own. Work that mostly waits runs beside work that computes: downloads
//! beside the build, and the labs beside the linter and the simulator. The kinds of lab take turns,
//! because their leases are short.

mod catalogue;
mod journal;
mod part;
mod run;
mod skips;

use std::ops::Range;
use std::path::Path;
use std::thread;
use std::time::Instant;

use anyhow::Result;
use clap::{Args, Subcommand};
use xtask::programs::DIRECTORY_VARIABLE;
use xtask::step::{self, commit_number};
use xtask::{host, programs, setup, site};

use self::catalogue::{Lab, Test, Tier};
use self::part::Part;
use self::run::{Run, beside};
use super::sim;

/// Read by the lab of virtual machines: the factor by which it lengthens the cluster's times.
const SLOW_VARIABLE: &str = "WOLFPACK_VM_SLOW";
/// Enough for a slow host. More would cost much, because leases are waited for again and again.
const SLOW: &str = "2";
/// Emulated machines are busy even while they wait. With fewer cores, little is left for their work.
const CORES_OF_A_LAB: usize = 2;
/// Scenarios in containers wait about half of their time.
const CONTAINERS_AT_ONCE: usize = 2;
/// A cluster in namespaces needs a fifth of a core; with a database or a guest, twice as much.
const CLUSTERS_ON_A_CORE: usize = 2;

/// Which of the commit's fresh seeds each run simulates. A failure is a fault that was there before:
/// it is mended, and its seed becomes a regression.
const BASIC_SEEDS: Range<u64> = 0..100;
const EXTENDED_SEEDS: Range<u64> = 100..750;
const PAIR_SEEDS: Range<u64> = sim::TO_PAIRS..sim::TO_PAIRS + 500;
const MIRROR_SEEDS: Range<u64> = 0..3000;

/// Cargo's arguments for what plain `cargo test` runs, and for all integration tests.
const BASIC_TARGETS: &[&str] = &["--lib", "--tests"];
const INTEGRATION_TARGETS: &[&str] = &["--test=*"];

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
    /// The rest of CI: linters, real servers, a browser, some containers and a virtual machine.
    Extended,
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
    host::allows_namespaces()?;
    host::runs_temporary_files()?;
    let run = if matches!(options.suite, Some(Suite::All)) { Run::resume()? } else { Run::new()? };
    let played = match &options.suite {
        None => basic(&run),
        Some(Suite::Extended) => extended(&run),
        Some(Suite::All) => all(&run),
        Some(Suite::Containers { name }) => one_lab(&run, Lab::Containers, name.as_deref()),
        Some(Suite::Vm { name }) => one_lab(&run, Lab::Machines, name.as_deref()),
        Some(Suite::Chores { seed, minutes, dba }) => chores(&run, *seed, *minutes, *dba),
    };
    [played, run.finish(options.strict)].into_iter().collect()
}

/// What needs nothing but the lab in namespaces.
fn basic(run: &Run) -> Result<()> {
    eprintln!("On two cores the first build takes about 9 minutes, and the tests 7.");
    setup::basic_tests()?;
    let tests = catalogue::build(&[BASIC_TARGETS])?;
    run.note("set-up and build", true, step::age()?)?;
    play_basic(run, &tests)
}

fn play_basic(run: &Run, tests: &[Test]) -> Result<()> {
    let of_lab = |lab| parts(&catalogue::of_lab(tests, lab, &[Tier::Basic]));
    let mut simulated = of_lab(Lab::Simulator);
    // One seed in 2,000 draws 32 or 64 nodes, and takes longer than all the rest of this run.
    simulated.push(simulate(BASIC_SEEDS, &["--nodes-max", "16"])?.quiet());
    let cores = cores()?;
    let clusters = CLUSTERS_ON_A_CORE * cores;
    beside(
        // Not at idle priority: on a machine with other work, the simulator would never end.
        || run.play_all("simulator", &simulated, 1),
        || {
            beside(
                || run.play_all("crates", &of_lab(Lab::Crate), cores),
                || run.play_all("drivers and clusters", &of_lab(Lab::Namespaces), clusters),
            )
        },
    )
}

/// What every change must pass beside [`basic`].
fn extended(run: &Run) -> Result<()> {
    eprintln!("On two cores this takes about half an hour after `cargo xtask test`.");
    let tests = build_everything(run)?;
    let in_containers = catalogue::always(&tests)?;
    let short = catalogue::short_one(&tests, commit_number()?)?;
    play_extended(run, &tests, &computing()?, || {
        run.play_all("containers", &parts(&in_containers), CONTAINERS_AT_ONCE)?;
        on_machines(run, vec![short.part()], 1)
    })
}

/// Plays the extended tests in namespaces, and then `more`, with `idle` beside them.
fn play_extended(
    run: &Run,
    tests: &[Test],
    idle: &[Part],
    more: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let of_lab = |lab| catalogue::of_lab(tests, lab, &[Tier::Extended]);
    let with_servers = parts(&[of_lab(Lab::Namespaces), of_lab(Lab::Crate)].concat());
    let cores = cores()?;
    beside(
        || run.play_all("linters and simulator", idle, cores),
        || {
            run.play_all("real servers in namespaces", &with_servers, CLUSTERS_ON_A_CORE * cores)?;
            more()
        },
    )
}

fn all(run: &Run) -> Result<()> {
    eprintln!("On two cores this takes many hours. Run it again to resume it.");
    let tests = build_everything(run)?;
    // A scenario that CI would miss is an error here too.
    catalogue::always(&tests)?;
    setup::checkers()?;
    let began = Instant::now();
    let optimised = programs::optimised()?;
    run.note("optimised build", true, began.elapsed())?;
    play_basic(run, &tests)?;
    let in_containers = catalogue::matching(&tests, Lab::Containers, "")?;
    let machines = with_programs(&optimised, &catalogue::matching(&tests, Lab::Machines, "")?);
    let fuzz = ["check", "--manifest-path=tests/fuzz/Cargo.toml", "--target-dir=target/fuzz"];
    let mut idle = computing()?;
    idle.push(Part::new("fuzz targets compile", "cargo", &fuzz).idle());
    play_extended(run, &tests, &idle, || {
        run.play_all("containers", &parts(&in_containers), CONTAINERS_AT_ONCE)?;
        run.play(&Part::xtask(&["verify", "dependencies"])?)?;
        run.play(&Part::xtask(&["verify", "api"])?)?;
        run.play(&Part::xtask(&["verify", "console", "--keep-pictures"])?)?;
        on_machines(run, machines, (cores()? / CORES_OF_A_LAB).clamp(1, 2))
    })
}

fn one_lab(run: &Run, lab: Lab, name: Option<&str>) -> Result<()> {
    setup::run()?;
    let targets: &[&str] = match lab {
        Lab::Machines => &["--test=machines"],
        _ => &["--test=containers", "--test=chores"],
    };
    let tests = catalogue::build(&[targets])?;
    let chosen = catalogue::matching(&tests, lab, name.unwrap_or_default())?;
    let scenarios = match lab {
        Lab::Machines => with_programs(&programs::optimised()?, &chosen),
        _ => parts(&chosen),
    };
    scenarios.into_iter().try_for_each(|scenario| run.play(&scenario.live()))
}

fn chores(run: &Run, seed: Option<u64>, minutes: Option<u32>, is_dba: bool) -> Result<()> {
    setup::run()?;
    let tests = catalogue::build(&[&["--test=chores"]])?;
    let mut part = catalogue::by_hand(&tests)?.part().live();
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

/// Builds all targets, and meanwhile installs packages.
fn build_everything(run: &Run) -> Result<Vec<Test>> {
    // Root installs the rest during the build. Other users get one complete list.
    if nix::unistd::geteuid().is_root() {
        setup::package()?;
    } else {
        setup::run()?;
    }
    let mut tests = Vec::new();
    let install = || setup::run().and_then(|()| site::tool()).map(drop);
    beside(install, || {
        catalogue::build(&[BASIC_TARGETS, INTEGRATION_TARGETS]).map(|built| tests = built)
    })?;
    run.note("set-up and build", true, step::age()?)?;
    Ok(tests)
}

/// The checks that only compute. They get the processor time that the labs leave.
fn computing() -> Result<Vec<Part>> {
    let parts = [
        Part::new("format", "cargo", &["fmt", "--all", "--check"]),
        Part::xtask(&["verify", "scripts"])?,
        Part::xtask(&["verify", "lints"])?,
        simulate(MIRROR_SEEDS, &["--mirror"])?,
        simulate(EXTENDED_SEEDS, &[])?,
        simulate(PAIR_SEEDS, &[])?,
    ];
    Ok(parts.map(Part::idle).into())
}

/// A release build would take longer than these seeds.
fn simulate(fresh_seeds: Range<u64>, options: &[&str]) -> Result<Part> {
    let simulator = programs::directory("debug")?.join("wolfpack-sim");
    let seeds =
        sim::seeds(sim::first_seed()? + fresh_seeds.start, fresh_seeds.end - fresh_seeds.start);
    let args = [options, &["--seeds", &seeds]].concat();
    Ok(Part::new(&format!("wolfpack-sim {}", args.join(" ")), simulator, &args))
}

fn cores() -> Result<usize> {
    Ok(thread::available_parallelism()?.get())
}

fn parts(tests: &[&Test]) -> Vec<Part> {
    tests.iter().map(|test| test.part()).collect()
}

/// The scenarios, played with the programs of this directory.
fn with_programs(directory: &Path, scenarios: &[&Test]) -> Vec<Part> {
    let part = |test: &&Test| test.part().variable(DIRECTORY_VARIABLE, directory.display());
    scenarios.iter().map(part).collect()
}

fn on_machines(run: &Run, scenarios: Vec<Part>, at_once: usize) -> Result<()> {
    let slow = std::env::var(SLOW_VARIABLE).unwrap_or_else(|_| SLOW.into());
    let parts = scenarios.into_iter().map(|scenario| scenario.variable(SLOW_VARIABLE, &slow));
    run.play_all("virtual machines", &Vec::from_iter(parts), at_once)
}
