//! `cargo xtask bench resources`: what resource monitors cost, and how long a cluster of two nodes takes
//! to start many resources and to start those of a dead node on the other, beside Pacemaker.
//!
//! The monitor alone is measured in `crates/resmon/tests/node/figures.rs`, where a guard and a monitor run without a
//! cluster around them.

mod ours;
mod pacemaker;

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use serde::Serialize;
use wolfpack_lab::clock::now_us;
use xtask::{setup, step};

use crate::idle::Needs;

/// Resources of a cluster, and how often an agent is asked whether one runs.
const COUNTS: [usize; 2] = [500, 1674];
const INTERVAL: Duration = Duration::from_secs(10);
/// A start of all may take so long. Only ends what hangs.
const TIMEOUT: Duration = Duration::from_secs(1800);
/// Between two looks at how many are online, at least.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// And so many times as long as a look takes, which on a busy node is seconds: the asking may not slow down
/// what is measured. But not more than this, which is how wrong a time may be.
const LOOK_SHARE: u32 = 3;
const LOOK_WITHIN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Part {
    /// A monitor alone.
    Monitor,
    /// Two nodes, the agent `Dummy`.
    Agents,
    /// Two nodes, a plug-in in C that does nothing.
    PlugIns,
    /// Pacemaker with the agent `Dummy`.
    Pacemaker,
}

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Only these parts.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
    /// So many resources in a cluster.
    #[arg(long, value_delimiter = ',')]
    count: Vec<usize>,
    /// Few resources and short spans: whether it works, and figures of little worth.
    #[arg(long)]
    quick: bool,
    /// Take the programs from this directory, instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// Print the figures for machines.
    #[arg(long)]
    json: bool,
}

/// One cluster of two nodes.
#[derive(Debug, Serialize)]
struct Row {
    program: &'static str,
    resources: usize,
    /// From the first word of the configuration until all are online.
    first_start_s: f64,
    /// From the power cut of one node until the first, half and all of its resources are online on the
    /// other.
    takeover_s: [f64; 3],
    /// Of these, the time until it was clear that the node is dead and its resources may be started.
    dead_s: Option<f64>,
    /// Of a node with half of the resources, when nothing happens.
    steady: Vec<Needs>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let mut steps = step::Steps::new(4);
    let wanted = |part: Part| options.only.is_empty() || options.only.contains(&part);
    steps.announce("set-up");
    setup::run()?;
    if wanted(Part::Pacemaker) {
        setup::core_peers()?;
    }
    wolfpack_lab::netns::requirements()?;
    let release = xtask::programs::to_measure(&mut steps, options.binaries.as_deref(), &[])?;
    if wanted(Part::Monitor) {
        let build = ["test", "--quiet", "--release", "-p", "wolfpack-resmon", "--test", "node"];
        let only = if options.quick { "figures::quick_" } else { "figures::figures_" };
        let how = ["--", only, "--ignored", "--nocapture", "--test-threads=1"];
        steps.run("a monitor alone", "cargo", &[&build[..], &how[..]].concat())?;
    }
    steps.announce("clusters of two nodes");
    let counts = match (options.count.as_slice(), options.quick) {
        ([], true) => &[50][..],
        ([], false) => &COUNTS,
        (given, _) => given,
    };
    let mut rows = Vec::new();
    for &count in counts {
        if wanted(Part::PlugIns) {
            rows.push(ours::measure(&release, ours::Kind::PlugIn, count)?);
        }
        if wanted(Part::Agents) {
            rows.push(ours::measure(&release, ours::Kind::Agent, count)?);
        }
        if wanted(Part::Pacemaker) {
            rows.push(pacemaker::measure(count)?);
        }
    }
    if options.json {
        println!("{}", serde_json::to_string_pretty(&rows)?);
    } else {
        println!("\n{}", table(&rows));
    }
    Ok(())
}

/// Looks again and again how many of the resources that are meant are online, until all are; the times of
/// the first, of half and of all since `since_us`.
fn watch(
    (what, all): (&str, usize),
    since_us: u64,
    mut online: impl FnMut() -> Result<usize>,
) -> Result<[f64; 3]> {
    let marks = [1, all.div_ceil(2), all];
    let mut times = [None; 3];
    loop {
        let began = Instant::now();
        let there = online()?;
        let pause = LOOK_EVERY.max((began.elapsed() * LOOK_SHARE).min(LOOK_WITHIN));
        let passed = seconds_since(since_us);
        for (mark, time) in marks.into_iter().zip(&mut times) {
            if there >= mark {
                time.get_or_insert(passed);
            }
        }
        if let [Some(first), Some(half), Some(all)] = times {
            eprintln!("    {what}: first, half, all after {first:.2}, {half:.2}, {all:.2} s");
            return Ok([first, half, all]);
        }
        if passed > TIMEOUT.as_secs_f64() {
            bail!("{what}: {there} of {all} are online after {passed:.0} s");
        }
        std::thread::sleep(pause);
    }
}

fn seconds_since(us: u64) -> f64 {
    Duration::from_micros(now_us().saturating_sub(us)).as_secs_f64()
}

fn table(rows: &[Row]) -> String {
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let mut out = format!("{}; load at the end: {}.\n\n", crate::failover::machine(), load.trim());
    out += "| resources on two nodes | first start of all | power cut: first / half / all of its \
            resources on the other node | of that until it was known to be dead | \
            a node at rest |\n|---|---|---|---|---|\n";
    for r in rows {
        let [first, half, all] = r.takeover_s;
        let steady =
            |n: &Needs| format!("{} {:.1} %, {:.0} MB", n.program, n.cpu_percent, n.rss_mb);
        let steady: Vec<String> = r.steady.iter().map(steady).collect();
        let steady = if steady.is_empty() { "-".into() } else { steady.join("; ") };
        let dead = r.dead_s.map_or_else(|| "-".into(), |s| format!("{s:.2} s"));
        // Writing to a String does not fail.
        let _ = writeln!(
            out,
            "| {}, {} | {:.2} s | {first:.2} / {half:.2} / {all:.2} s | {dead} | {steady} |",
            r.program, r.resources, r.first_start_s
        );
    }
    out
}
