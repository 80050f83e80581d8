//! `cargo xtask`: the project's commands. Each does its own set-up on a fresh Debian 12.
//!
//! This program is compiled before anything is printed, so it links no crate of the product. The
//! demo, the benchmarks and the virtual machines are programs in `tests/`, which it builds and starts.

#![forbid(unsafe_code)]

mod commands;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Parser, Subcommand};
use xtask::{programs, setup, signals, step};

use crate::commands::{api, console, demo, fuzz, package, sim, test, verify};

/// Builds, shows and checks Wolfpack.
#[derive(Parser, Debug)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// A cluster of two nodes in network namespaces, a fault, and what a client sees of it.
    Demo(demo::Options),
    /// Everything that is checked: format, lints, simulator, unit and property tests, scenarios.
    Test {
        /// Only a part of it.
        #[command(subcommand)]
        part: Option<Part>,
    },
    /// A cluster of virtual machines to play with.
    #[command(disable_help_flag = true)]
    Vm(PassedOn),
    /// Random histories in the simulator, with fresh seeds from the commit.
    Sim(sim::Options),
    /// Measures.
    #[command(disable_help_flag = true)]
    Bench(PassedOn),
    /// Feeds every decoder of bytes from outside with nonsense (needs nightly and cargo-fuzz).
    Fuzz(fuzz::Options),
    /// Format, lints, tidiness and (where cargo-deny is installed) dependencies; changes nothing.
    Verify {
        /// Something else, which takes longer.
        #[command(subcommand)]
        part: Option<Verified>,
    },
    /// Formats, and applies what clippy proposes.
    Fix,
    /// The house rules of code and documents that no compiler checks.
    Tidy,
    /// Makes the Debian package, or an RPM.
    Package(package::Options),
    /// Installs the Debian packages that are missing (as root), or says which.
    Setup,
}

/// The arguments of another program, `--help` included.
#[derive(Args, Debug)]
struct PassedOn {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
}

impl PassedOn {
    fn to(&self, package: &str, program: &str) -> Result<()> {
        step::run("cargo", &["build", "-p", package, "--bin", program])?;
        programs::continue_as(&programs::directory("debug")?.join(program), &self.args)
    }
}

#[derive(Subcommand, Debug)]
enum Part {
    /// The scenarios on virtual machines, as root.
    Vm {
        /// Only those whose name contains this.
        name: Option<String>,
    },
}

#[derive(Subcommand, Debug)]
enum Verified {
    /// The Cluster API against its description, by schemathesis (installed from PyPI).
    Api,
    /// The console for people with disabilities, by axe-core (installed from npm); makes the pictures of the manual.
    Console,
}

fn main() -> ExitCode {
    signals::run_main(|| (), || run(Arguments::parse().command))
}

fn run(command: Command) -> Result<()> {
    match command {
        Command::Demo(options) => demo::run(&options),
        Command::Test { part: None } => test::run(),
        Command::Test { part: Some(Part::Vm { name }) } => test::vm(name.as_deref()),
        Command::Vm(args) => args.to("wolfpack-vmlab", "wplab-vm"),
        Command::Sim(options) => sim::run(&options),
        Command::Bench(args) => args.to("wolfpack-bench", "wolfpack-bench"),
        Command::Fuzz(options) => fuzz::run(&options),
        Command::Verify { part: None } => verify::verify(),
        Command::Verify { part: Some(Verified::Api) } => api::verify(),
        Command::Verify { part: Some(Verified::Console) } => console::verify(),
        Command::Fix => verify::fix(),
        Command::Tidy => verify::tidy(),
        Command::Package(options) => package::run(&options),
        Command::Setup => setup::run(),
    }
}
