//! `wolfpack-resmon`: the guard of a node, and the resource monitors that the guard starts.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use wolfpack_guard as guard;
use wolfpack_kinds::schema::AGENT_PREFIX;
use wolfpack_resmon::agent::{self, Validity};
use wolfpack_resmon::{clearing, identify, monitor, plugin, sentry};
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::log;

const HELP: &str = "\
wolfpack-resmon - guard and resource monitors of the Wolfpack failover cluster

Usage: wolfpack-resmon --guard --config FILE
       wolfpack-resmon --end --config FILE
       wolfpack-resmon --sentry --config FILE
       wolfpack-resmon --describe PLUG-IN
       wolfpack-resmon --help | --version

  --guard         Runs as the guard of this node: holds the lease, starts resource
                  monitors for wolfpackd, stops everything when the lease expires or
                  wolfpackd dies, and reports to the other nodes that nothing runs.
                  One per node; runs until SIGTERM.
  --end           Stops everything that a guard of this node left running, and exits
                  when nothing is left. The unit does this after each stop.
  --sentry        Keeps the cluster's units and guests from being started by others,
                  and reports those that run on the wrong node. One per node.
  --config FILE   The node's configuration, the same as wolfpackd's.
  --describe FILE Loads a plug-in, checks it and prints the description of its
                  resource type, as JSON. A name without '/' is looked for in
                  the plug-in directory; ocf:PROVIDER:NAME is an OCF agent.
  --validate ocf:PROVIDER:NAME
                  Has an OCF agent check parameters, which are read from the
                  standard input as a JSON object. Exit status: 0 valid, 1 invalid,
                  3 cannot run with them on this node at present.
  --examine-unit UNIT
                  Prints why another daemon does the work of a unit, or nothing.
  --examine-job COMMAND
                  The same for the command line of a job.
  --monitor N     Internal: the guard starts resource monitor N.
  --clear DIR     Internal: the guard has agents and scripts clean up what
                  they left running, according to the records in DIR.
  --freeze DIR    Internal: wolfpackd has all resources frozen in the place of
                  the guard with this run directory, which hangs.
  --stop-unit UNIT  Internal: has systemd stop a unit.
  --admit-job WORD...
                  Internal: puts a job of a group where the guard can stop it.
  --end-sessions SLACK
                  Internal: before a unit restarts, ends what its former run
                  has left in login sessions.
  --take-back nfs|smb|hosts WHAT WHAT
                  Internal: stops a share, or removes a
                  name from a hosts file.
  --udev-identify DEVICE
                  For the udev rules: whether DEVICE (sdb, dm-3) is a disk of the
                  cluster or a gate.
  --help          Prints this text.
  --version       Prints the version.

Exit status: 0 normal end; 1 failed while running; 2 wrong usage;
             78 the configuration or the cluster key is invalid.
";

/// EX_CONFIG of sysexits.h.
const EXIT_CONFIG: u8 = 78;

#[derive(Debug)]
enum Mode {
    Guard { config: PathBuf },
    End { config: PathBuf },
    Sentry { config: PathBuf },
    ExamineUnit { unit: String },
    ExamineJob { command: String },
    Monitor { number: u32 },
    Describe { plug_in: PathBuf },
    Validate { agent: String },
    Identify { device: String },
    Clear { ledger: PathBuf, only: Vec<String> },
    Freeze { run_dir: PathBuf },
    StopUnit { unit: String },
    EndSessions { slack: u64 },
    TakeBack { what: Vec<String> },
    AdmitJob { words: Vec<String> },
    Help,
    Version,
}

fn parse(args: impl Iterator<Item = String>) -> Result<Mode, String> {
    let mut modes = Vec::new();
    let mut config = None;
    let mut monitor = None;
    let mut args = args;
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--help" | "-h" => return Ok(Mode::Help),
            "--version" | "-V" => return Ok(Mode::Version),
            "--udev-identify" => {
                let device = args.next().ok_or("--udev-identify needs a device")?;
                return Ok(Mode::Identify { device });
            }
            "--guard" | "--end" | "--sentry" => modes.push(arg),
            "--examine-unit" => {
                return Ok(Mode::ExamineUnit {
                    unit: args.next().ok_or("--examine-unit needs a unit")?,
                });
            }
            "--examine-job" => {
                let command = args.next().ok_or("--examine-job needs a command line")?;
                return Ok(Mode::ExamineJob { command });
            }
            "--describe" => {
                let plug_in = args.next().ok_or("--describe needs a plug-in")?.into();
                return Ok(Mode::Describe { plug_in });
            }
            "--validate" => {
                return Ok(Mode::Validate {
                    agent: args.next().ok_or("--validate needs an agent")?,
                });
            }
            "--clear" => {
                let ledger = args.next().ok_or("--clear needs a directory")?.into();
                return Ok(Mode::Clear { ledger, only: args.collect() });
            }
            "--freeze" => {
                let run_dir = args.next().ok_or("--freeze needs a directory")?.into();
                return Ok(Mode::Freeze { run_dir });
            }
            "--stop-unit" => {
                return Ok(Mode::StopUnit { unit: args.next().ok_or("--stop-unit needs a unit")? });
            }
            "--end-sessions" => {
                let slack = args.next().and_then(|slack| slack.parse().ok());
                return Ok(Mode::EndSessions {
                    slack: slack.ok_or("--end-sessions needs a timer slack in nanoseconds")?,
                });
            }
            "--take-back" => return Ok(Mode::TakeBack { what: args.collect() }),
            "--admit-job" => return Ok(Mode::AdmitJob { words: args.collect() }),
            "--config" => {
                config = Some(PathBuf::from(args.next().ok_or("--config needs a file")?));
            }
            "--monitor" => {
                let number = args.next().ok_or("--monitor needs a number")?;
                let bad = |_| format!("--monitor: '{number}' is not a number");
                monitor = Some(number.parse().map_err(bad)?);
            }
            other => return Err(format!("unknown argument '{other}'")),
        }
    }
    modes.dedup();
    match (&*Vec::from_iter(modes.iter().map(String::as_str)), config, monitor) {
        (["--guard"], Some(config), None) => Ok(Mode::Guard { config }),
        (["--end"], Some(config), None) => Ok(Mode::End { config }),
        (["--sentry"], Some(config), None) => Ok(Mode::Sentry { config }),
        ([mode], None, None) => Err(format!("{mode} needs --config FILE")),
        ([], None, Some(number)) => Ok(Mode::Monitor { number }),
        _ => Err("give either --guard --config FILE, or --monitor N".into()),
    }
}

fn main() -> ExitCode {
    let mode = match parse(std::env::args().skip(1)) {
        Ok(mode) => mode,
        Err(why) => {
            eprintln!("wolfpack-resmon: {why}; see wolfpack-resmon --help");
            return ExitCode::from(2);
        }
    };
    match mode {
        Mode::Help => {
            print!("{HELP}");
            ExitCode::SUCCESS
        }
        Mode::Version => {
            println!("wolfpack-resmon {}", env!("CARGO_PKG_VERSION"));
            ExitCode::SUCCESS
        }
        Mode::Describe { plug_in } => describe(&plug_in),
        Mode::Validate { agent } => validate(&agent),
        Mode::Identify { device } => match identify::identify(&device) {
            Ok(answer) => {
                print!("{answer}");
                ExitCode::SUCCESS
            }
            Err(e) => {
                eprintln!("wolfpack-resmon: {}: {e}", identify::DISKS);
                ExitCode::FAILURE
            }
        },
        Mode::Clear { ledger, only } => {
            log::start();
            let cleared = if only.is_empty() {
                clearing::clear(&ledger).map(|()| false)
            } else {
                clearing::clear_some(&ledger, &only)
            };
            let cleared = cleared.inspect_err(|e| say(e));
            log::flush();
            if matches!(cleared, Ok(true)) {
                println!();
            }
            if cleared.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Mode::Freeze { run_dir } => ended(wolfpack_guard::freeze(&run_dir)),
        Mode::StopUnit { unit } => ended(wolfpack_supervision::systemd::stop_unit(&unit)),
        Mode::EndSessions { slack } => {
            ended(wolfpack_supervision::systemd::sessions::end_sessions(slack))
        }
        Mode::TakeBack { what } => ended(wolfpack_resmon::take_back(&what)),
        Mode::AdmitJob { words } => {
            ended(wolfpack_resmon::admit_job(&words).map(|may_run| println!("{may_run}")))
        }
        Mode::Guard { config } => guarded(|| guard::run(&config)),
        Mode::End { config } => guarded(|| guard::end(&config)),
        Mode::Sentry { config } => guarded(|| Ok(sentry::run(&config)?)),
        Mode::ExamineUnit { unit } => ended(
            wolfpack_resmon::examine_unit(&unit)
                .map(|why| why.iter().for_each(|why| println!("{why}"))),
        ),
        Mode::ExamineJob { command } => {
            if let Some(why) = wolfpack_resmon::examine_job(&command) {
                println!("{why}");
            }
            ExitCode::SUCCESS
        }
        Mode::Monitor { number } => {
            log::start();
            let code = match monitor::run(number) {
                Ok(()) => ExitCode::SUCCESS,
                Err(e) => {
                    say(&e);
                    ExitCode::FAILURE
                }
            };
            log::flush();
            code
        }
    }
}

/// The work of a guard, with its log and its exit status.
fn guarded(work: impl FnOnce() -> Result<(), guard::GuardError>) -> ExitCode {
    log::start();
    let code = match work() {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            say(&e);
            use guard::GuardError::{Node, Watchdog};
            let config = matches!(e, Node(_) | Watchdog(_));
            ExitCode::from(if config { EXIT_CONFIG } else { 1 })
        }
    };
    log::flush();
    code
}

/// More is no set of parameters.
const PARAMETERS_MAX: u64 = 1 << 20;

fn validate(agent: &str) -> ExitCode {
    let read = std::io::read_to_string(std::io::stdin().take(PARAMETERS_MAX));
    let parameters = read.map_err(|e| e.to_string());
    let parameters = parameters.and_then(|p| serde_json::from_str(&p).map_err(|e| e.to_string()));
    let validity = parameters.and_then(|p| agent::validate(agent, &p).map_err(|e| e.to_string()));
    let (code, why) = match validity {
        Ok(Validity::Good) => return ExitCode::SUCCESS,
        Ok(Validity::Wrong(why)) => (1, why),
        Ok(Validity::NotHere(why)) | Err(why) => (3, why),
    };
    eprintln!("{why}");
    ExitCode::from(code)
}

/// Its words are the reason that whoever started this program gives.
fn ended(outcome: Result<(), Fault>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(fault) => {
            eprintln!("{fault}");
            ExitCode::FAILURE
        }
    }
}

/// What a plug-in says of its type, on standard output.
fn describe(plug_in: &Path) -> ExitCode {
    let described = match plug_in.to_str().filter(|name| name.starts_with(AGENT_PREFIX)) {
        Some(name) => agent::describe(name).map_err(|e| e.to_string()),
        None => plugin::describe(plug_in).map_err(|e| e.to_string()),
    };
    let described = described.and_then(|s| serde_json::to_string(&s).map_err(|e| e.to_string()));
    match described {
        Ok(json) => {
            println!("{json}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("wolfpack-resmon: {why}");
            ExitCode::FAILURE
        }
    }
}

fn say(error: &dyn std::error::Error) {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(c) = cause {
        text.push_str(": ");
        text.push_str(&c.to_string());
        cause = c.source();
    }
    tracing::error!("{text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(args: &[&str]) -> Result<Mode, String> {
        parse(args.iter().map(ToString::to_string))
    }

    #[test]
    fn arguments_are_taken_or_explained() {
        assert!(matches!(of(&["--guard", "--config", "/x"]), Ok(Mode::Guard { .. })));
        assert!(matches!(of(&["--end", "--config", "/x"]), Ok(Mode::End { .. })));
        assert!(matches!(of(&["--monitor", "3"]), Ok(Mode::Monitor { number: 3 })));
        assert!(matches!(of(&["--guard", "--help"]), Ok(Mode::Help)));
        assert!(matches!(of(&["--describe", "x.so"]), Ok(Mode::Describe { .. })));
        assert!(of(&["--describe"]).is_err());
        for bad in [
            &[][..],
            &["--guard"],
            &["--end"],
            &["--guard", "--end", "--config", "/x"],
            &["--config"],
            &["--monitor", "x"],
            &["--guard", "--config", "/x", "--monitor", "1"],
            &["--what"],
        ] {
            assert!(of(bad).is_err(), "{bad:?}");
        }
    }
}
