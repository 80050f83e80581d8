//! The program behind `wolfpack demo` and `cargo xtask demo`: two nodes, a client and a fault on
//! this machine, for any user. It is not part of a cluster, and touches none.

use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;
use wolfpack_lab::node::Node;
use wolfpack_lab::profile::ProfileName;
use wolfpack_lab::scenarios::{ALL, Run, Scenario, Stage};
use wolfpack_lab::{reaper, rootless};

/// Shows a failover on this machine alone.
#[derive(Parser, Debug)]
struct Options {
    /// The fault to show.
    #[arg(default_value = "power-cut")]
    scenario: String,
    /// Name the scenarios.
    #[arg(long)]
    list: bool,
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
    #[arg(long, value_enum, default_value = "standard")]
    profile: ProfileName,
}

fn main() -> ExitCode {
    xtask::signals::run_main(reaper::clean_up_all, || run(&Options::parse()))
}

fn run(options: &Options) -> Result<()> {
    if options.list {
        for s in &ALL {
            println!("{:<24}{}: {}", s.name, s.fault, s.must);
        }
        return Ok(());
    }
    let scenario = Scenario::find(&options.scenario).with_context(|| {
        let names = ALL.map(|s| s.name).join(", ");
        format!("there is no scenario '{}'; there are: {names}", options.scenario)
    })?;
    if !rootless::is_inside() {
        if options.verbose {
            eprintln!("{}\n", rootless::DIFFERENCES);
        }
        eprintln!("{}: {}\n", scenario.fault, scenario.must);
    }
    // For a user who is not root, the program continues in namespaces of its own.
    rootless::enter()?;
    if rootless::is_inside() {
        eprintln!(
            "Without root there is no real-time scheduling, so the cluster keeps its slower times.\n"
        );
    }
    let mut say = |line: &str| eprintln!("{line}");
    let run = Run { profile: options.profile.into(), verbose: options.verbose, say: &mut say };
    let (stage, timeline) = scenario.run(run)?;
    if options.json {
        println!("{}", serde_json::to_string_pretty(&timeline)?);
    } else {
        let story = if options.verbose { timeline.text() } else { timeline.summary() };
        println!("\nTimeline since the fault ({}):\n\n{story}", timeline.fault);
        println!("The watchers saw one owner of the address and one writer of the disk, always.");
        if !options.verbose {
            println!("--verbose shows every command and event, --list the other faults.");
        }
    }
    if options.keep {
        look_around(&stage)?;
    }
    Ok(())
}

fn look_around(stage: &Stage<'_>) -> Result<()> {
    let lab = &stage.lab;
    let on: Vec<&Node> = lab.nodes.iter().filter(|n| n.is_on()).collect();
    let first = on.first().context("no node is on")?;
    eprintln!("\nThe cluster is left up until Ctrl-C. To look around, in another shell:\n");
    eprintln!("  export WOLFPACK_SOCKET={}", first.socket().display());
    eprintln!("  export PATH={}:$PATH", lab.binaries.directory().display());
    eprintln!("  wolfpack status");
    eprintln!("  wolfpack events --follow");
    if rootless::is_inside() {
        eprintln!("\n(The networks of an ordinary user's demo can be entered by root alone.)");
    } else {
        show_networks(stage, &on)?;
    }
    // Ctrl-C ends the program, after cleaning up.
    loop {
        std::thread::park();
    }
}

fn show_networks(stage: &Stage<'_>, on: &[&Node]) -> Result<()> {
    let lab = &stage.lab;
    let address = wolfpack_lab::lab::cluster_address();
    let port = wolfpack_lab::lab::PORT;
    eprintln!("  ip netns exec {} curl http://{address}:{port}/", lab.client_ns.name());
    for node in on {
        eprintln!(
            "  ip netns exec {} bash    # node {}; its logs: {}",
            node.netns()?.name(),
            node.name(),
            node.dir().display()
        );
    }
    Ok(())
}
