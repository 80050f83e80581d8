//! `cargo xtask demo`: installs and builds what one scenario needs, then starts `wolfpack-demo`.

use anyhow::Result;
use clap::Args;
use xtask::programs::{self, AS_FOR_TESTS};
use xtask::setup::{self, Package};
use xtask::step::Steps;

/// What every scenario runs.
const PROGRAMS: [&str; 5] =
    ["wolfpackd", "wolfpack-resmon", "wolfpack", "wolfpack-demo", "wolfpack-demo-app"];

const REDIS: Package = ("redis-tools", "Redis");
const AGENTS: Package = ("resource-agents", "OCF agents");

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Name the scenarios.
    #[arg(long)]
    list: bool,
    /// The fault to show.
    #[arg(long, default_value = "power-cut", value_name = "NAME")]
    scenario: String,
    /// Show every command and every event.
    #[arg(long)]
    verbose: bool,
    /// Leave the cluster up until Ctrl-C, and say how to look around.
    #[arg(long)]
    keep: bool,
    /// Print the timeline for machines (with outage_ms); all else goes to the error stream.
    #[arg(long)]
    json: bool,
    /// The cluster's times.
    #[arg(long, default_value = "standard", value_parser = ["standard", "fast", "turbo", "wan"])]
    profile: String,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let Options { list, scenario, verbose, keep, json, profile } = options;
    let (debian, more_programs) = needs(scenario);
    let mut steps = Steps::new(3);
    steps.announce("set-up");
    xtask::host::allows_namespaces()?;
    setup::demo(debian)?;
    let mut build = AS_FOR_TESTS.to_vec();
    build.extend(PROGRAMS.iter().chain(more_programs).flat_map(|program| ["--bin", program]));
    steps.run("build", "cargo", &build)?;
    steps.announce("demo");
    let flags = [("--list", list), ("--verbose", verbose), ("--keep", keep), ("--json", json)];
    let mut args: Vec<&str> = vec![scenario, "--profile", profile];
    args.extend(flags.iter().filter(|(_, given)| **given).map(|(flag, _)| flag));
    programs::continue_as(&programs::directory("debug")?.join("wolfpack-demo"), &args)
}

/// The Debian packages and the programs that a scenario needs beyond those of every scenario.
fn needs(scenario: &str) -> (&'static [Package], &'static [&'static str]) {
    match scenario {
        "applications" => (&[REDIS, AGENTS], &[]),
        "database" => (
            &[
                REDIS,
                AGENTS,
                ("postgresql", "PostgreSQL"),
                ("nginx", "nginx"),
                ("qemu-system-x86", "the database's disk as a file (qemu-storage-daemon)"),
                ("qemu-utils", "the same on Debian 13"),
                ("e2fsprogs", "its file system"),
            ],
            &[],
        ),
        "far-witness" => (&[], &["wolfpack-witness"]),
        _ => (&[], &[]),
    }
}
