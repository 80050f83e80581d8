//! `cargo xtask test` and its variants: which parts each plays, and what runs beside what.
//!
//! Each test is a process of its own. Work that mostly waits runs beside work that computes: downloads
//! beside the build, and the labs beside the linter and the simulator. The kinds of lab take turns,
//! because their leases are short.

mod catalogue;
mod journal;
mod part;
mod run;
mod shards;
mod skips;

use std::cmp::Reverse;
use std::ops::Range;
use std::path::Path;
use std::thread;
use std::time::Instant;

use anyhow::Result;
use clap::{Args, Subcommand};
use xtask::programs::DIRECTORY_VARIABLE;
use xtask::step;
use xtask::{host, programs, setup, site, turn};

use self::catalogue::{Lab, Test, Tier};
use self::part::Part;
use self::run::{Run, beside};
use self::shards::{Durations, Stage};
use super::sim;

/// Read by the lab of virtual machines: the factor by which it lengthens the cluster's times.
const SLOW_VARIABLE: &str = "WOLFPACK_VM_SLOW";
/// Enough for a slow host. More would cost much, because leases are waited for again and again.
const SLOW: &str = "2";
/// Scenarios wait about half of their time. Emulated machines are busy even then.
const CONTAINERS_AT_ONCE: usize = 3;
const MACHINES_AT_ONCE: usize = 2;
/// A cluster in namespaces needs a fifth of a core; with a database or a guest, twice as much.
const CLUSTERS_ON_A_CORE: usize = 2;

/// Which of the commit's fresh seeds a run simulates. A failure is a fault that was there before: it is
/// mended, and its seed becomes a regression.
const SEEDS: Range<u64> = 0..750;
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
    /// Write the durations of the scenarios that pass to tests/durations.txt (extended and all).
    #[arg(long, global = true)]
    record: bool,
    #[command(subcommand)]
    suite: Option<Suite>,
}

#[derive(Subcommand, Debug)]
enum Suite {
    /// The rest of CI: linters, the simulator, real servers, and the shard of the scenarios that tests/turn names.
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
        Some(Suite::Extended) => extended(&run, options.record),
        Some(Suite::All) => all(&run, options.record),
        Some(Suite::Containers { name }) => one_lab(&run, Lab::Containers, name.as_deref()),
        Some(Suite::Vm { name }) => one_lab(&run, Lab::Machines, name.as_deref()),
        Some(Suite::Chores { seed, minutes, dba }) => chores(&run, *seed, *minutes, *dba),
    };
    [played, run.finish(options.strict)].into_iter().collect()
}

/// What needs nothing but the lab in namespaces.
fn basic(run: &Run) -> Result<()> {
    eprintln!("On two cores the first build takes about 6 minutes, and the tests as long.");
    setup::basic_tests()?;
    let tests = catalogue::build(&[BASIC_TARGETS])?;
    run.note("set-up and build", true, step::age()?)?;
    play_basic(run, &tests)
}

fn play_basic(run: &Run, tests: &[Test]) -> Result<()> {
    let of_lab = |lab| parts(&catalogue::of_lab(tests, lab, &[Tier::Basic]));
    let mut computing = of_lab(Lab::Simulator);
    computing.extend(of_lab(Lab::Crate));
    let cores = cores()?;
    let clusters = CLUSTERS_ON_A_CORE * cores;
    beside(
        || run.play_all("crates and the simulator's stories", &computing, cores),
        || run.play_all("drivers and clusters", &of_lab(Lab::Namespaces), clusters),
    )
}

/// What every change must pass beside [`basic`].
fn extended(run: &Run, records: bool) -> Result<()> {
    eprintln!("On two cores this takes about 40 minutes after `cargo xtask test`.");
    let tests = build_everything(run)?;
    play_long(run, &tests, Some(turn::shard()?), records)
}

fn all(run: &Run, records: bool) -> Result<()> {
    eprintln!("On two cores this takes hours. Run it again to resume it.");
    let tests = build_everything(run)?;
    play_basic(run, &tests)?;
    play_long(run, &tests, None, records)
}

/// Plays the real servers, and then the scenarios or one shard of them. Linters and simulator run beside both.
fn play_long(run: &Run, tests: &[Test], shard: Option<u64>, records: bool) -> Result<()> {
    let began = Instant::now();
    let optimised = programs::optimised()?;
    let of_simulator = catalogue::build(&[&programs::OPTIMISED])?;
    run.note("optimised build", true, began.elapsed())?;

    let durations = Durations::read()?;
    let mut stages = stages(tests, &optimised)?;
    let names = Vec::from_iter(stages.iter().flat_map(|s| &s.parts).map(|part| part.name.clone()));
    let mut title = String::from("all scenarios");
    if let Some(shard) = shard {
        durations.keep_shard(&mut stages, shard, turn::SHARDS);
        title = format!("shard {} of {}", shard + 1, turn::SHARDS);
    }
    eprintln!("==> {title}: about {} minutes on two cores", durations.minutes(&stages));
    for stage in &mut stages {
        // The longest begin first, so that none of them is left to run alone.
        stage.parts.sort_by_key(|part| Reverse(durations.seconds(part, stage.usual_seconds)));
    }
    let of_lab = |lab| catalogue::of_lab(tests, lab, &[Tier::Extended]);
    let with_servers = parts(&[of_lab(Lab::Namespaces), of_lab(Lab::Crate)].concat());
    let with_servers = with_programs(&optimised, with_servers);
    let computing = computing(&of_simulator)?;
    let cores = cores()?;
    beside(
        || run.play_all("linters and simulator", &computing, cores),
        || {
            run.play_all("real servers in namespaces", &with_servers, CLUSTERS_ON_A_CORE * cores)?;
            stages.iter().try_for_each(|stage| {
                run.play_all(&format!("{title}: {}", stage.name), &stage.parts, stage.at_once)
            })
        },
    )?;
    if records {
        durations.write(&names, |name| run.seconds(name))?;
    }
    Ok(())
}

/// All scenarios, with the programs of this directory. The checks that need tools of their own go with them.
fn stages(tests: &[Test], programs: &Path) -> Result<[Stage; 2]> {
    let of_lab = |lab| parts(&catalogue::of_lab(tests, lab, &[Tier::Extended]));
    let fuzz = ["check", "--manifest-path=tests/fuzz/Cargo.toml", "--target-dir=target/fuzz"];
    let mut in_containers = of_lab(Lab::Containers);
    in_containers.extend([
        Part::xtask(&["verify", "api"])?.quiet(),
        Part::xtask(&["verify", "console", "--keep-pictures"])?.quiet(),
        Part::xtask(&["verify", "dependencies"])?.quiet(),
        Part::new("fuzz targets compile", "cargo", &fuzz).quiet(),
    ]);
    let slow = std::env::var(SLOW_VARIABLE).unwrap_or_else(|_| SLOW.into());
    let on_machines =
        of_lab(Lab::Machines).into_iter().map(|part| part.variable(SLOW_VARIABLE, &slow));
    Ok([
        Stage {
            name: "containers",
            at_once: CONTAINERS_AT_ONCE,
            usual_seconds: 150,
            parts: with_programs(programs, in_containers),
        },
        Stage {
            name: "virtual machines",
            at_once: MACHINES_AT_ONCE,
            usual_seconds: 360,
            parts: with_programs(programs, on_machines.collect()),
        },
    ])
}

fn one_lab(run: &Run, lab: Lab, name: Option<&str>) -> Result<()> {
    setup::run()?;
    let targets: &[&str] = match lab {
        Lab::Machines => &["--test=machines"],
        _ => &["--test=containers", "--test=chores"],
    };
    let tests = catalogue::build(&[targets])?;
    let chosen = catalogue::matching(&tests, lab, name.unwrap_or_default())?;
    let scenarios = with_programs(&programs::optimised()?, parts(&chosen));
    scenarios.into_iter().try_for_each(|scenario| run.play(&scenario.live()))
}

fn chores(run: &Run, seed: Option<u64>, minutes: Option<u32>, is_dba: bool) -> Result<()> {
    setup::run()?;
    let tests = catalogue::build(&[&["--test=chores"]])?;
    let mut part = catalogue::by_hand(&tests)?.part().live();
    part = part.variable(DIRECTORY_VARIABLE, programs::optimised()?.display());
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
    let install = || {
        setup::run()?;
        site::tool().map(drop)
    };
    beside(install, || {
        catalogue::build(&[BASIC_TARGETS, INTEGRATION_TARGETS]).map(|built| tests = built)
    })?;
    run.note("set-up and build", true, step::age()?)?;
    Ok(tests)
}

/// The checks that only compute. They get the processor time that the labs leave.
fn computing(of_simulator: &[Test]) -> Result<Vec<Part>> {
    let mut all = vec![
        Part::new("format", "cargo", &["fmt", "--all", "--check"]),
        Part::xtask(&["verify", "scripts"])?,
        Part::xtask(&["verify", "lints"])?,
        simulate(SEEDS, &[])?,
        simulate(PAIR_SEEDS, &[])?,
        simulate(MIRROR_SEEDS, &["--mirror"])?,
    ];
    all.extend(of_simulator.iter().map(Test::part));
    Ok(all.into_iter().map(Part::idle).collect())
}

fn simulate(fresh_seeds: Range<u64>, options: &[&str]) -> Result<Part> {
    let simulator = programs::directory("checked")?.join("wolfpack-sim");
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

/// The parts, played with the programs of this directory.
fn with_programs(directory: &Path, parts: Vec<Part>) -> Vec<Part> {
    parts.into_iter().map(|part| part.variable(DIRECTORY_VARIABLE, directory.display())).collect()
}
