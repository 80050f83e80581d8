//! `cargo xtask vm`: a cluster of virtual machines to play with. `cargo xtask test` also calls it,
//! to make the machines' image and to measure the host.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Parser};
use wolfpack_lab::reaper;
use wolfpack_vmlab::cluster::{self, Cluster, ClusterOptions};
use wolfpack_vmlab::visit::{self, Running};
use xtask::programs::AS_FOR_TESTS;
use xtask::{setup, step};

/// How long a single command in a machine may take.
const TIMEOUT: Duration = Duration::from_secs(600);

/// A cluster of virtual machines to play with.
#[derive(Parser, Debug)]
#[command(name = "cargo xtask vm", bin_name = "cargo xtask vm")]
enum Vm {
    /// Boots machines with a cluster and a group on them, and keeps them up until Ctrl-C or `vm down`.
    Up(Up),
    /// Ends what `vm up` keeps up.
    Down,
    /// A shell in a machine, or one command there.
    Shell(Shell),
    /// Which machines run.
    List,
}

#[derive(Args, Debug)]
struct Up {
    /// Two or three.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=3))]
    nodes: u8,
    /// Reach the disks by the kernel (/dev/sdX), not by the cluster's own iSCSI.
    #[arg(long)]
    kernel_disks: bool,
    /// Only the machines with everything installed: no cluster is made.
    #[arg(long)]
    bare: bool,
}

#[derive(Args, Debug)]
struct Shell {
    /// The machine: a, b or c.
    machine: String,
    /// What to run there; nothing: a shell.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

fn main() -> ExitCode {
    xtask::signals::run_main(reaper::clean_up_all, || run(&Vm::parse()))
}

fn run(what: &Vm) -> Result<()> {
    match what {
        Vm::Up(options) => up(options),
        Vm::Down => down(),
        Vm::Shell(options) => shell(options),
        Vm::List => list(),
    }
}

fn up(options: &Up) -> Result<()> {
    let mut steps = step::Steps::new(3);
    steps.announce("set-up");
    setup::run()?;
    steps.run("build", "cargo", &[&AS_FOR_TESTS[..], &["--bins"]].concat())?;
    steps.announce("machines");
    let way = if options.kernel_disks { cluster::Path::Kernel } else { cluster::Path::Userspace };
    let nodes = options.nodes;
    let wanted = ClusterOptions { nodes, witness: way, data: way, ..ClusterOptions::default() };
    let mut cluster = Cluster::new(wanted)?;
    if options.bare {
        cluster.lab.boot()?;
    } else {
        cluster.make()?;
    }
    for machine in &cluster.lab.machines {
        machine.hang_up();
    }
    visit::welcome(cluster.lab.dir())?;
    eprintln!("\nThe machines are up until Ctrl-C. In another shell:\n");
    eprintln!("  cargo xtask vm shell a                     # and b, c");
    eprintln!("  cargo xtask vm shell a wolfpack status");
    eprintln!("  tail -f {}/a/console", cluster.lab.dir().display());
    let (address, port) = (Cluster::cluster_address(), wolfpack_lab::lab::PORT);
    eprintln!("  ip netns exec {} curl http://{address}:{port}/", cluster.client_ns.name());
    eprintln!("  cargo xtask vm down");
    // A signal ends the program, after cleaning up.
    loop {
        std::thread::park();
    }
}

fn down() -> Result<()> {
    let labs: Vec<Running> = visit::running()?.into_iter().filter(|l| l.by_hand).collect();
    if labs.is_empty() {
        eprintln!("no machines are kept up by `vm up`");
    }
    for lab in labs {
        visit::end(&lab)?;
        eprintln!("ended: machines {}", lab.machines.join(", "));
    }
    Ok(())
}

fn list() -> Result<()> {
    for lab in visit::running()? {
        let by = if lab.by_hand { "vm up" } else { "a test" };
        let (owner, dir) = (lab.owner, lab.dir.display());
        println!("{}  by {by} (pid {owner}) in {dir}", lab.machines.join(" "));
    }
    Ok(())
}

fn shell(options: &Shell) -> Result<()> {
    let labs = visit::running()?;
    let here = |l: &&Running| l.machines.contains(&options.machine);
    // One made by hand before those of tests.
    let lab = labs.iter().filter(|l| l.by_hand).find(here).or_else(|| labs.iter().find(here));
    let lab = lab.with_context(|| {
        format!("no machine {} runs: `cargo xtask vm list`, `vm up`", options.machine)
    })?;
    if options.command.is_empty() {
        return visit::shell(lab, &options.machine);
    }
    let out = visit::run(lab, &options.machine, &options.command.join(" "), TIMEOUT)?;
    // Their order is not known. Progress comes before results.
    eprint!("{}", out.stderr);
    print!("{}", out.stdout);
    if out.status != 0 {
        // As a shell does.
        std::process::exit(out.status);
    }
    Ok(())
}
