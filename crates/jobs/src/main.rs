//! `wolfpack-jobs`: carries out this node's steps of the cluster's jobs.

#![forbid(unsafe_code)]

use std::convert::Infallible;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;
use std::{env, thread};

use clap::{Parser, Subcommand};
use wolfpack_host::Host;
use wolfpack_jobs::survey::Survey;
use wolfpack_jobs::{departure, inspection, own_copy, ownership, passes};

/// Carries out this node's part of 'wolfpack role' and 'wolfpack node update'.
#[derive(Parser, Debug)]
#[command(name = "wolfpack-jobs", version, disable_help_subcommand = true)]
struct Args {
    /// Socket of the service on this node
    #[arg(long, value_name = "PATH", env = "WOLFPACK_SOCKET", default_value = wolfpack_client::DEFAULT_SOCKET)]
    socket: PathBuf,
    #[command(subcommand)]
    helper: Option<Helper>,
}

/// What the scripts and units of shipped roles call.
#[derive(Subcommand, Debug)]
enum Helper {
    #[command(hide = true)]
    Docker {
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<String>,
    },
    #[command(hide = true, subcommand)]
    OwnCopy(own_copy::Verb),
    #[command(hide = true, subcommand)]
    Data(passes::Verb),
    #[command(hide = true, subcommand)]
    Departure(departure::Verb),
    #[command(hide = true)]
    Inspect { question: inspection::Question },
    /// Fails if a process uses one of the places.
    #[command(hide = true)]
    Survey { places: Vec<String> },
}

fn main() -> ExitCode {
    let Args { socket, helper } = Args::parse();
    let done = match helper {
        None => serve(&socket),
        Some(Helper::OwnCopy(verb)) => own_copy::run(&verb),
        Some(Helper::Data(verb)) => passes::run(verb),
        Some(Helper::Departure(verb)) => departure::run(&verb, &socket),
        Some(Helper::Inspect { question }) => inspection::print(question),
        Some(Helper::Survey { places }) => survey(&places),
        Some(Helper::Docker { words }) => {
            let Err(e) = become_python(&docker_script(), &words);
            Err(io::Error::other(format!("python3 cannot be started: {e}")))
        }
    };
    let Err(e) = done else { return ExitCode::SUCCESS };
    let _ = writeln!(io::stderr(), "{e}");
    ExitCode::FAILURE
}

fn serve(socket: &Path) -> ! {
    let beside = socket.to_owned();
    thread::spawn(own_copy::keep_aside);
    thread::spawn(move || {
        // The service makes the directory.
        while let Err(e) = ownership::serve(&beside) {
            if e.kind() != io::ErrorKind::NotFound {
                return eprintln!("'wolfpack if-owner' gets no answers: {e}");
            }
            thread::sleep(Duration::from_secs(1));
        }
    });
    wolfpack_jobs::worker::run(socket)
}

fn survey(places: &[String]) -> io::Result<()> {
    let survey: Survey = serde_json::from_str(&env::var("WOLFPACK_SURVEY").unwrap_or_default())?;
    survey.user_of(&Host::Local, places).map_or(Ok(()), |user| Err(io::Error::other(user)))
}

/// One script that imports the modules from memory, each after those that it needs.
fn docker_script() -> String {
    let modules = [
        ("engine", include_str!("scripts/docker/engine.py")),
        ("volumes", include_str!("scripts/docker/volumes.py")),
        ("watcher", include_str!("scripts/docker/watcher.py")),
        ("application", include_str!("scripts/docker/application.py")),
        ("container", include_str!("scripts/docker/container.py")),
        ("compose", include_str!("scripts/docker/compose.py")),
        ("verbs", include_str!("scripts/docker/verbs.py")),
    ];
    format!(
        "import sys, types\n\
         for name, text in {}: \
         sys.modules[name] = types.ModuleType(name); \
         exec(compile(text, name + '.py', 'exec'), vars(sys.modules[name]))\n",
        serde_json::json!(modules)
    )
}

/// The script must fit into a pipe. As an argument it would fill every list of processes.
#[expect(clippy::disallowed_methods, reason = "this process becomes the interpreter")]
fn become_python(script: &str, words: &[String]) -> io::Result<Infallible> {
    let (input, mut writer) = io::pipe()?;
    writer.write_all(script.as_bytes())?;
    // Without -I, modules would be looked for in the application's directory.
    Err(Command::new("/usr/bin/python3").args(["-I", "-"]).args(words).stdin(input).exec())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_script_for_docker_fits_into_a_pipe() {
        assert!(super::docker_script().len() <= 64 << 10);
    }
}
