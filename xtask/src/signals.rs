//! Handles Ctrl-C and its like: passes the signal to the running step, cleans up, and exits with
//! 128 + the signal's number, as shells expect.

use std::process::ExitCode;

use anyhow::{Context, Result};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::Pid;

use crate::step;

/// Runs a program's `main`, and prints its error. `clean_up` runs if a signal ends the program.
/// Call this before any thread starts, so that all threads inherit the signal mask.
pub fn run_main(clean_up: fn(), main: impl FnOnce() -> Result<()>) -> ExitCode {
    match catch(clean_up).and_then(|()| main()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("error: {e:?}");
            ExitCode::FAILURE
        }
    }
}

/// Blocks the signals that end a program, and starts the thread that waits for them.
pub(crate) fn catch(clean_up: fn()) -> Result<()> {
    let mut set = SigSet::empty();
    for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP] {
        set.add(signal);
    }
    set.thread_block().context("blocking signals")?;
    std::thread::Builder::new().name("signals".into()).spawn(move || {
        let Ok(signal) = set.wait() else { return };
        eprintln!("\n{}: cleaning up", signal.as_str());
        if let Some(child) = step::running() {
            // It may have had the signal from the terminal already.
            let _ = kill(Pid::from_raw(child), signal);
        }
        clean_up();
        std::process::exit(128 + signal as i32);
    })?;
    Ok(())
}
