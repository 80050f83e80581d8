//! `wolfpack`, the administrator's command line: turns commands into requests to this node's
//! service, and replies into tables or JSON.
//!
//! It makes no cluster decisions and holds no state. Its exit codes are defined by [`exit::Exit`]
//! and listed by `--help`.

#![forbid(unsafe_code)]

mod args;
mod commands;
mod complete;
mod exit;
#[cfg(test)]
#[path = "../../insight/src/fixtures.rs"]
mod fixtures;
mod flags;
mod help;
mod output;
#[cfg(test)]
mod pages;
mod policy;
mod reach;
mod remote;
mod session;
mod setup;
mod text_file;
mod wait;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};
use wolfpack_insight::{clock, declared, incident, lines, moment, problems, readiness, story};

use crate::args::{Args, Command};
use crate::commands::check;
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
    match commands::run(&args, &mut output) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            output.failure(&failure);
            failure.exit.into()
        }
    }
}
