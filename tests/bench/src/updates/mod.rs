//! `cargo xtask bench core`: global updates through real daemons, durable on every node, beside etcd
//! and Pacemaker on the same machine in the same run; and the simulator's own speed.
//!
//! All clients keep their connections (Pacemaker's command has none), speak JSON, ask the leader, and
//! wait for each answer. All stores are on the same file system, with fsync.

mod etcd;
mod load;
mod ours;
pub(crate) mod pacemaker;

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use serde::Serialize;
use xtask::{setup, step};

use load::Figures;

/// Bytes of a value.
const SIZES: [usize; 2] = [64, 1024];
/// Clients at once.
const CLIENTS: [usize; 2] = [1, 16];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
enum Part {
    Wolfpack,
    Etcd,
    Pacemaker,
    Simulator,
}

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Only these parts.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
    /// Only clusters of so many nodes.
    #[arg(long, value_delimiter = ',')]
    nodes: Vec<u8>,
    /// Only values of so many bytes (64, 1024).
    #[arg(long, value_delimiter = ',')]
    bytes: Vec<usize>,
    /// Only so many clients at once (1, 16).
    #[arg(long, value_delimiter = ',')]
    clients: Vec<usize>,
    /// Seconds of each measurement.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Take the programs from this directory, instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<std::path::PathBuf>,
    /// Print the figures for machines.
    #[arg(long)]
    json: bool,
}

/// One measurement.
#[derive(Debug, Serialize)]
struct Row {
    program: &'static str,
    nodes: u8,
    bytes: usize,
    clients: usize,
    #[serde(flatten)]
    figures: Figures,
}

#[derive(Debug, Default, Serialize)]
struct Report {
    machine: String,
    load_before: String,
    seconds: u64,
    rows: Vec<Row>,
    /// What the simulator says of itself.
    simulator: Vec<String>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let mut steps = step::Steps::new(3);
    let wanted = |part: Part| options.only.is_empty() || options.only.contains(&part);
    steps.announce("set-up");
    setup::run()?;
    if wanted(Part::Etcd) || wanted(Part::Pacemaker) {
        setup::core_peers()?;
    }
    wolfpack_lab::netns::requirements()?;
    let release =
        xtask::programs::to_measure(&mut steps, options.binaries.as_deref(), &["wolfpack-sim"])?;
    steps.announce("measurements");
    let span = Duration::from_secs(options.seconds);
    let loadavg = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let mut report = Report {
        machine: crate::failover::machine(),
        load_before: loadavg.trim().to_owned(),
        seconds: options.seconds,
        ..Report::default()
    };
    let shapes = Shapes { bytes: options.bytes.clone(), clients: options.clients.clone() };
    let sizes = |nodes: &u8| options.nodes.is_empty() || options.nodes.contains(nodes);
    if wanted(Part::Wolfpack) {
        for nodes in [2, 3].into_iter().filter(sizes) {
            report.rows.extend(ours::measure(&release, nodes, span, &shapes)?);
        }
    }
    if wanted(Part::Etcd) && sizes(&3) {
        report.rows.extend(etcd::measure(span, &shapes)?);
    }
    if wanted(Part::Pacemaker) {
        for nodes in [2, 3].into_iter().filter(sizes) {
            report.rows.extend(pacemaker::measure(nodes, span, &shapes)?);
        }
    }
    if wanted(Part::Simulator) {
        for args in [&["--bench", "20"][..], &["--bench-regroup"]] {
            report.simulator.extend(simulator(&release.join("wolfpack-sim"), args)?);
        }
    }
    if options.json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        println!("\n{}", table(&report));
    }
    Ok(())
}

fn simulator(program: &std::path::Path, args: &[&str]) -> Result<Vec<String>> {
    let out = std::process::Command::new(program).args(args).output().context("the simulator")?;
    let said = String::from_utf8_lossy(&out.stdout);
    ensure!(out.status.success(), "wolfpack-sim {args:?}: {}: {said}", out.status);
    Ok(said.lines().map(str::to_owned).collect())
}

/// What is measured of a program: all, where nothing is named.
#[derive(Debug)]
struct Shapes {
    bytes: Vec<usize>,
    clients: Vec<usize>,
}

/// Measures every wanted size with every wanted number of clients.
fn all(
    program: &'static str,
    nodes: u8,
    shapes: &Shapes,
    mut one: impl FnMut(usize, usize) -> Result<Figures>,
) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    let wanted = |only: &[usize], one: &usize| only.is_empty() || only.contains(one);
    for bytes in SIZES.into_iter().filter(|bytes| wanted(&shapes.bytes, bytes)) {
        for clients in CLIENTS.into_iter().filter(|clients| wanted(&shapes.clients, clients)) {
            let figures = one(bytes, clients).with_context(|| {
                format!("{program}, {nodes} nodes, {bytes} B, {clients} clients")
            })?;
            eprintln!(
                "    {program}, {nodes} nodes, {bytes} B, {clients} clients: {:.0}/s, median {:.2} ms",
                figures.per_second, figures.median_ms
            );
            rows.push(Row { program, nodes, bytes, clients, figures });
        }
    }
    Ok(rows)
}

fn table(report: &Report) -> String {
    let mut out = format!(
        "{}; load before: {}; {} s each.\n\n",
        report.machine, report.load_before, report.seconds
    );
    out += "| program | nodes | value | clients | updates/s | median ms | p99 ms | max ms |\n";
    out += "|---|---|---|---|---|---|---|---|\n";
    for r in &report.rows {
        let f = &r.figures;
        // Writing to a String does not fail.
        let _ = writeln!(
            out,
            "| {} | {} | {} B | {} | {:.0} | {:.2} | {:.2} | {:.1} |",
            r.program, r.nodes, r.bytes, r.clients, f.per_second, f.median_ms, f.p99_ms, f.max_ms
        );
    }
    if !report.simulator.is_empty() {
        let _ = writeln!(out, "\nThe simulator:\n\n{}", report.simulator.join("\n"));
    }
    out
}
