//! Says how to go on when Ctrl-C or a lost terminal ends a set-up halfway.

use std::io::Write;

use nix::sys::signal::{SigSet, Signal};

/// From now on these signals end the command with this advice. No other thread may run yet.
pub(crate) fn advise(advice: String) {
    let signals = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP]);
    if signals.thread_block().is_err() {
        return;
    }
    std::thread::spawn(move || {
        let Ok(signal) = signals.wait() else { return };
        // The terminal may be gone.
        let _ = writeln!(std::io::stderr(), "\nwolfpack: interrupted\n  {advice}");
        std::process::exit(128 + signal as i32);
    });
}
