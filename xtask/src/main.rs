//! The project's commands: `cargo xtask demo`, `test`, `sim`, `bench`, `verify`, `fix`, `tidy`, `setup`.
//!
//! Each does its own set-up on a fresh Debian 12 and shows what it does. Nothing of the product is
//! here: tests and scenarios are in `tests/`, benchmarks in `tests/bench/`, the simulator in `tests/sim/`.

#![forbid(unsafe_code)]

mod api;
mod beside;
mod console;
mod demo;
mod dependencies;
mod fuzz;
mod machines;
mod package;
mod pages;
mod signals;
mod sim;
mod test;
mod tidy;
mod verify;
mod vm;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use wolfpack_bench::Bench;
use wolfpack_lab::setup;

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
    Vm {
        #[command(subcommand)]
        what: vm::Vm,
    },
    /// Random histories in the simulator, with fresh seeds from the commit.
    Sim(sim::Options),
    /// Measures.
    Bench {
        #[command(subcommand)]
        what: Bench,
    },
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
    // Before any thread, so that all threads leave these signals to the one that waits for them.
    if let Err(e) = signals::catch() {
        eprintln!("error: {e:#}");
        return ExitCode::FAILURE;
    }
    let done = match Arguments::parse().command {
        Command::Demo(options) => demo::run(&options),
        Command::Test { part: None } => test::run(),
        Command::Test { part: Some(Part::Vm { name }) } => test::vm(name.as_deref()),
        Command::Vm { what } => vm::run(&what),
        Command::Sim(options) => sim::run(&options),
        Command::Bench { what } => what.run(),
        Command::Fuzz(options) => fuzz::run(&options),
        Command::Verify { part: None } => verify::verify(),
        Command::Verify { part: Some(Verified::Api) } => api::verify(),
        Command::Verify { part: Some(Verified::Console) } => console::verify(),
        Command::Fix => verify::fix(),
        Command::Tidy => verify::tidy(),
        Command::Package(options) => package::run(&options),
        Command::Setup => setup::run(),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("error: {e:?}");
            ExitCode::FAILURE
        }
    }
}
