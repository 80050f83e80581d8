//! `cargo xtask bench net`: the network driver beside Corosync (and, for a whole failover, beside
//! keepalived), in the same namespaces and in the same run.
//!
//! Our side is the driver alone (`netdrv/examples/wolfpack-net-bench.rs`) where the driver is
//! measured, and whole daemons where a failover is.

pub(crate) mod corosync;
mod idle;
mod judge;
pub(crate) mod keepalived;
pub(crate) mod lab;
mod messages;
mod ours;
mod power;
mod stress;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use serde::Serialize;
use xtask::{setup, step};

use idle::IdleRow;
use judge::Verdict;
use messages::MessageRow;
use power::PowerRow;
use stress::{CrowdRow, FloodRow, SuspicionRow};

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Part {
    /// Processor time and memory of idle nodes at equal detection times.
    Idle,
    /// Ordered reliable messages to all: rate and round trip.
    Messages,
    /// False suspicions on a machine under stress.
    Suspicions,
    /// Garbage to the port.
    Flood,
    /// Many daemons' heartbeats against one driver.
    Crowd,
    /// Power cut to first answer with profile turbo, beside keepalived.
    Power,
}

impl Part {
    const ALL: [Self; 6] =
        [Self::Idle, Self::Messages, Self::Suspicions, Self::Flood, Self::Crowd, Self::Power];

    const fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Messages => "messages",
            Self::Suspicions => "suspicions",
            Self::Flood => "flood",
            Self::Crowd => "crowd",
            Self::Power => "power cuts",
        }
    }

    /// About how many seconds it takes, as seen on a machine of two cores.
    fn seconds(self, plan: &Plan) -> u64 {
        match self {
            Self::Idle => plan.nodes.len() as u64 * (4 * plan.idle.as_secs() + 45),
            Self::Messages => 6 * (2 * plan.messages.as_secs() + 15),
            Self::Suspicions => plan.suspicions.as_secs() + 30,
            Self::Flood => plan.idle.as_secs() + 8,
            Self::Crowd => 2 * plan.idle.as_secs() + 15,
            Self::Power => 40 + plan.cuts as u64 * 50,
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Only these parts.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
    /// Half the time: shorter spans, 2 and 16 nodes, 3 power cuts of each kind.
    #[arg(long)]
    quick: bool,
    /// Seconds of each span in which something is measured; without it 20 (3 for messages, 60 for
    /// suspicions).
    #[arg(long)]
    seconds: Option<u64>,
    /// Numbers of nodes for idle costs (default: 2,3,8,16).
    #[arg(long, value_delimiter = ',')]
    nodes: Vec<u8>,
    /// Power cuts of each kind (default: 6).
    #[arg(long)]
    n: Option<usize>,
    /// Take the programs from this directory, instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// Print the figures for machines.
    #[arg(long)]
    json: bool,
}

impl Options {
    fn wants(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }

    fn plan(&self) -> Plan {
        let span = |full, quick| {
            let usual = if self.quick { quick } else { full };
            Duration::from_secs(self.seconds.unwrap_or(usual))
        };
        let usual: &[u8] = if self.quick { &[2, 16] } else { &[2, 3, 8, 16] };
        Plan {
            nodes: if self.nodes.is_empty() { usual.to_vec() } else { self.nodes.clone() },
            idle: span(20, 10),
            messages: span(3, 2),
            suspicions: span(60, 40),
            cuts: self.n.unwrap_or(if self.quick { 3 } else { 6 }),
            parts: Part::ALL.into_iter().filter(|&part| self.wants(part)).collect(),
        }
    }
}

/// What is measured, and for how long.
#[derive(Debug)]
struct Plan {
    nodes: Vec<u8>,
    /// Also of flood and crowd.
    idle: Duration,
    messages: Duration,
    suspicions: Duration,
    cuts: usize,
    parts: Vec<Part>,
}

impl Plan {
    /// About how many minutes are left from a part on, and that one itself.
    fn minutes_from(&self, part: Part) -> u64 {
        let left = self.parts.iter().skip_while(|&&p| p != part);
        left.map(|p| p.seconds(self)).sum::<u64>().div_ceil(60)
    }
}

/// Everything that was measured.
#[derive(Debug, Default, Serialize)]
struct Report {
    machine: String,
    load_before: String,
    idle: Vec<IdleRow>,
    messages: Vec<MessageRow>,
    suspicions: Vec<SuspicionRow>,
    flood: Vec<FloodRow>,
    crowd: Vec<CrowdRow>,
    power: Vec<PowerRow>,
    /// Parts that could not be measured, and why.
    failed: Vec<String>,
    /// Each want of which there are figures.
    verdicts: Vec<Verdict>,
}

/// Where our programs are.
#[derive(Clone, Debug)]
pub(crate) struct Programs {
    pub(crate) release: PathBuf,
    pub(crate) bench: PathBuf,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let mut steps = step::Steps::new(3);
    steps.announce("set-up");
    setup::run()?;
    setup::peers()?;
    wolfpack_lab::netns::requirements()?;
    let release = xtask::programs::to_measure(&mut steps, options.binaries.as_deref(), &[])?;
    if options.binaries.is_none() {
        step::run("cargo", &["build", "--release", "-p", "wolfpack-netdrv", "--examples"])?;
    }
    let bench = release.join("examples/wolfpack-net-bench");
    if !bench.is_file() {
        bail!("{} was not built", bench.display());
    }
    let programs = Programs { release, bench };
    steps.announce("measurements");
    let report = measure(options, &programs)?;
    if options.json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        println!("\n{}", table(&report));
    }
    if !report.failed.is_empty() {
        bail!("not everything was measured:\n  {}", report.failed.join("\n  "));
    }
    Ok(())
}

fn measure(options: &Options, programs: &Programs) -> Result<Report> {
    let plan = options.plan();
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let mut report = Report {
        machine: crate::failover::machine(),
        load_before: load.trim().to_owned(),
        ..Report::default()
    };
    if let Some(&first) = plan.parts.first() {
        eprintln!("    about {} minutes in all", plan.minutes_from(first));
    }
    for (n, &part) in plan.parts.iter().enumerate() {
        let left = plan.minutes_from(part);
        eprintln!("--> {}/{} {} ({left} min left)", n + 1, plan.parts.len(), part.name());
        // A part that fails is said in the report; the others are measured all the same.
        if let Err(e) = measure_part(part, &plan, programs, &mut report) {
            report.failed.push(format!("{}: {e:#}", part.name()));
        }
    }
    report.verdicts = judge::judge(&report);
    Ok(report)
}

fn measure_part(part: Part, plan: &Plan, programs: &Programs, report: &mut Report) -> Result<()> {
    match part {
        Part::Idle => report.idle = idle::measure(programs, &plan.nodes, plan.idle)?,
        Part::Messages => report.messages = messages::measure(programs, plan.messages)?,
        Part::Suspicions => report.suspicions = stress::suspicions(programs, plan.suspicions)?,
        Part::Flood => report.flood = stress::flood(programs, plan.idle)?,
        Part::Crowd => report.crowd = stress::crowd(programs, plan.idle)?,
        Part::Power => report.power = power::measure(programs, plan.cuts)?,
    }
    Ok(())
}

/// A sentence for each of two figures and their ratio.
fn ratio(ours: f64, theirs: f64) -> String {
    if theirs > 0.0 { format!("{:.2}", ours / theirs) } else { "-".into() }
}

fn table(report: &Report) -> String {
    let mut out = format!("{}; load before: {}\n", report.machine, report.load_before);
    out += &idle::table(&report.idle);
    out += &messages::table(&report.messages);
    out += &stress::table(&report.suspicions, &report.flood, &report.crowd);
    out += &power::table(&report.power);
    out += &judge::table(&report.verdicts);
    for failed in &report.failed {
        out += &format!("\nNOT MEASURED: {failed}\n");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }

    fn plan(args: &[&str]) -> Plan {
        let line = <Line as clap::Parser>::try_parse_from([&["net"], args].concat()).unwrap();
        line.options.plan()
    }

    #[test]
    fn the_whole_takes_less_than_half_an_hour_and_the_quick_one_half_of_that() {
        assert!(plan(&[]).minutes_from(Part::Idle) <= 25);
        assert!(plan(&["--quick"]).minutes_from(Part::Idle) <= 15);
        let one = plan(&["--only", "flood,power"]);
        assert_eq!(one.parts, [Part::Flood, Part::Power]);
        assert!(one.minutes_from(Part::Power) < one.minutes_from(Part::Flood) + 1);
    }
}
