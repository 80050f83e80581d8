//! `wolfpack-mirror`: the agent for a node's mirrored disks, and the helper that the kernel's DRBD
//! starts.

use std::io;
use std::path::Path;
use std::process::ExitCode;

use wolfpack_mirror::{agent, helper, tunnel};

const HELP: &str = "\
wolfpack-mirror - keeps this node's copies of the mirrored disks of a Wolfpack cluster

Usage: wolfpack-mirror --config FILE
       wolfpack-mirror --help | --version

systemd starts it with the cluster service. Mirrors are managed by 'wolfpack disk'.

  --config FILE   The node's configuration, the same as wolfpackd's. Runs until
                  SIGTERM, and then removes the devices that are not in use.
  --tunnel        Internal: encrypts the connection of one mirror.
  EVENT DEVICE    Internal: the kernel's DRBD reports an event.
  --help          Prints this text.
  --version       Prints the version.

Exit status: 0 normal end; 1 failed while running; 2 wrong usage;
             78 the configuration is invalid.
";

/// EX_CONFIG of sysexits.h.
const EXIT_CONFIG: u8 = 78;

fn main() -> ExitCode {
    // A copy without its thread would stay frozen at the next loss. A new process goes on from what it finds.
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        usual(panic);
        std::process::exit(1);
    }));
    let args: Vec<String> =
        std::env::args_os().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["--help" | "-h"] => print!("{HELP}"),
        ["--version" | "-V"] => println!("wolfpack-mirror {}", env!("CARGO_PKG_VERSION")),
        ["--config", file] => return serve(Path::new(file)),
        ["--tunnel"] => return finish(tunnel::run()),
        [event, about] if !event.starts_with('-') => return helper::run(event, about).into(),
        _ => {
            eprintln!("wolfpack-mirror: expected '--config FILE'; see 'wolfpack-mirror --help'");
            return ExitCode::from(2);
        }
    }
    ExitCode::SUCCESS
}

fn serve(file: &Path) -> ExitCode {
    let config = match wolfpack_host::load_config(file).map_err(|e| e.to_string()) {
        Ok(config) => config,
        Err(why) => {
            eprintln!("wolfpack-mirror: {why}");
            return ExitCode::from(EXIT_CONFIG);
        }
    };
    let log = tracing_subscriber::fmt().with_ansi(false).with_target(false).without_time();
    log.with_writer(io::stderr).init();
    finish(agent::run(config, &|| wolfpack_host::load_config(file).map_err(|e| e.to_string())))
}

fn finish(outcome: io::Result<()>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("wolfpack-mirror: {e}");
            ExitCode::FAILURE
        }
    }
}
