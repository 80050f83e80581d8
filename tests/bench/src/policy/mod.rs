//! `cargo xtask bench policy`: how long the failover of one node of a large cluster takes to plan,
//! beside Pacemaker's scheduler on an equal cluster in the same run; and how long `wolfpack status`
//! takes with as many resources.
//!
//! The planner is measured where it is, in `core/ownership/src/failover/figures.rs`.

mod pacemaker;
mod status;

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde::Serialize;
use xtask::as_from_a_shell;
use xtask::{setup, step};

pub(crate) use status::fill;

/// The shape of the cluster, as in `core/ownership/src/failover/figures.rs`.
const NODES: usize = 64;
pub(crate) const GROUPS: usize = 1000;
/// Of each group; each depends on the one before it.
pub(crate) const RESOURCES: usize = 10;

/// Groups of node 1, which is lost.
const LOST: usize = GROUPS.div_ceil(NODES);

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Take the programs from this directory, instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// Print the figures for machines.
    #[arg(long)]
    json: bool,
}

/// Least, middle and greatest time of some runs.
#[derive(Clone, Copy, Debug, Serialize)]
struct Spread {
    min_ms: f64,
    median_ms: f64,
    max_ms: f64,
}

#[derive(Debug, Serialize)]
struct Report {
    machine: String,
    load_before: String,
    /// Planning the failover of the lost node's groups.
    plan: Spread,
    /// The same by Pacemaker's scheduler: processor time, as `crm_simulate --profile` tells it.
    pacemaker_plan_ms: f64,
    /// `wolfpack status`, from its start to its end.
    status: Spread,
    /// `wolfpack --json status`.
    status_json: Spread,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let mut steps = step::Steps::new(5);
    steps.announce("set-up");
    setup::run()?;
    setup::scheduler()?;
    wolfpack_lab::netns::requirements()?;
    let release = xtask::programs::to_measure(&mut steps, options.binaries.as_deref(), &[])?;
    let loadavg = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    steps.announce("the planner");
    let plan = planner()?;
    steps.announce("`wolfpack status` of a real service");
    let (status, status_json) = status::measure(&release)?;
    steps.announce("Pacemaker's scheduler (some minutes)");
    let pacemaker_plan_ms = pacemaker::measure()?;
    let report = Report {
        machine: crate::failover::machine(),
        load_before: loadavg.trim().to_owned(),
        plan,
        pacemaker_plan_ms,
        status,
        status_json,
    };
    if options.json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        println!("\n{}", table(&report));
    }
    Ok(())
}

/// Runs the planner's own measurement, which tells its figures in a line.
fn planner() -> Result<Spread> {
    let mut command = Command::new("cargo");
    command.args(["test", "--quiet", "--release", "-p", "wolfpack-ownership", "--lib", "--"]);
    command.args(["figures_of_a_lost_node", "--ignored", "--nocapture"]);
    let out =
        as_from_a_shell(command.current_dir(step::root())).output().context("starting cargo")?;
    let said = String::from_utf8_lossy(&out.stdout);
    let errors = String::from_utf8_lossy(&out.stderr);
    ensure!(out.status.success(), "the planner's figures: {}\n{said}{errors}", out.status);
    let line = said.lines().find_map(|line| line.strip_prefix("figures: "));
    let line = line.with_context(|| format!("the planner told no figures:\n{said}"))?;
    let figure = |name: &str| -> Result<f64> {
        let value = line.split(' ').find_map(|w| w.strip_prefix(name)?.strip_prefix('='));
        value.and_then(|v| v.parse().ok()).with_context(|| format!("no '{name}' in '{line}'"))
    };
    let moved = figure("moved")?;
    ensure!(moved == LOST as f64, "{moved} groups were moved instead of {LOST}");
    let ms = |name| figure(name).map(|us| us / 1000.0);
    Ok(Spread { min_ms: ms("min_us")?, median_ms: ms("median_us")?, max_ms: ms("max_us")? })
}

fn table(r: &Report) -> String {
    let spread = |s: Spread| format!("{:.1} / {:.1} / {:.1} ms", s.min_ms, s.median_ms, s.max_ms);
    format!(
        "{}; load before: {}. {GROUPS} groups of {RESOURCES} resources on {NODES} nodes; one node \
         with {LOST} groups is lost.\n\n\
         | | min / median / max |\n|---|---|\n\
         | Wolfpack plans the failover | {} |\n\
         | Pacemaker's scheduler does, one run | {:.0} ms |\n\
         | `wolfpack status` | {} |\n\
         | `wolfpack --json status` | {} |\n",
        r.machine,
        r.load_before,
        spread(r.plan),
        r.pacemaker_plan_ms,
        spread(r.status),
        spread(r.status_json),
    )
}
