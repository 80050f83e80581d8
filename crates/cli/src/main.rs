//! `wolfpack`, the administrator's command line: turns commands into requests to this node's
//! service, and replies into tables or JSON.
//!
//! It makes no cluster decisions and holds no state. Its exit codes are defined by [`exit::Exit`]
//! and listed by `--help`.

#![forbid(unsafe_code)]

mod access;
mod address;
mod api;
mod args;
mod capture;
mod check;
mod checkpoint;
mod complete;
mod config;
mod console;
mod database;
mod demo;
mod diagnose;
mod disk;
mod drill;
mod equipment;
mod events;
mod exit;
mod files;
#[cfg(test)]
#[path = "../../insight/src/fixtures.rs"]
mod fixtures;
mod flags;
mod generate;
mod help;
mod if_owner;
mod import;
mod interrupt;
mod job;
mod join;
mod keys;
mod kinds;
mod life;
mod local;
mod log;
mod login;
mod machine;
mod membership;
mod network;
mod notify;
mod output;
mod overview;
#[cfg(test)]
mod pages;
mod policy;
mod problem;
mod reach;
mod remote;
mod render;
mod replicas;
mod resources;
mod restore;
mod role;
mod rotate;
mod run;
mod screen;
mod session;
mod setup;
mod status;
mod table;
mod text_file;
mod tree;
mod units;
mod update;
mod validate;
mod wait;
mod what_if;
mod why;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};
use wolfpack_insight::{clock, declared, incident, lines, moment, problems, readiness, story};

use crate::args::{Args, Command};
use crate::output::Output;

/// Of a command line that clap refuses.
fn is_check() -> bool {
    let commands = Args::command();
    let mut words = std::env::args_os().skip(1);
    words.find(|word| commands.find_subcommand(word).is_some()).is_some_and(|name| name == "check")
}

fn main() -> ExitCode {
    complete::answer();
    // Wrong usage ends here with clap's own words and code 2; --help and --version with 0.
    let parsed = help::command().try_get_matches();
    let args = match parsed.and_then(|matches| Args::from_arg_matches(&matches)) {
        Ok(args) => args,
        Err(error) if error.use_stderr() && is_check() => return check::misused(&error),
        Err(error) => help::with_tip(error).exit(),
    };
    let mut output = Output::new(args.session.json);
    if let Command::Check { group } = &args.command {
        return check::run(&args, &mut output, group.as_deref());
    }
    match run::run(&args, &mut output) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            output.failure(&failure);
            failure.exit.into()
        }
    }
}
