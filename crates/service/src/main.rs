//! `wolfpackd`, a node's cluster service: connects the network driver, the core, the store, the
//! witness register and the local API, and passes messages between them.
//!
//! All decisions are made by the core. The only programs that the service starts are fencing
//! agents, a witness program if one is configured, and `udevadm`. Applications belong to the guard,
//! which stops them when this process dies. Any panic therefore ends the whole process.
//!
//! ```text
//!   wolfpack-net  --DriverEvent-->  +--------+  --PeerMessage, HeartbeatCommand-->  driver
//!   wolfpack-store --StoreEvent-->  |  main: |  --Persist-->                        store
//!   wolfpack-reg --RegisterNotice-> |  core  |  --RegisterCommand-->                register
//!   guard, monitor --Supervised-->  |        |  --GuardCommand, MonitorCommand-->   guard, monitor
//!   api-N       --ApiCall-->        +--------+  --Reply-->                          api-N
//!   signals     --Leave-->               |
//!                                        +--Event--> journal (ring, file, log)
//! ```
//!
//! All channels are bounded, and the core never blocks on a send. A message that cannot be sent is
//! dropped and counted if the protocol repeats it; otherwise the service exits.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start programs as they like"))]
#![deny(unsafe_code)]

mod api;
mod args;
mod challenge;
mod connections;
mod contacts;
mod deputy;
mod disk_use;
mod drive;
mod driver_status;
mod effects;
mod error;
mod event_loop;
mod fence;
#[cfg(test)]
#[expect(dead_code, reason = "the service uses a part of the fixtures")]
#[path = "../../insight/src/fixtures.rs"]
mod fixtures;
mod guard;
mod interfaces;
mod jobs;
mod journal;
mod journald;
mod key_change;
mod known_disks;
mod lease;
mod lineage;
mod logging;
mod mirrors;
mod missing_disks;
mod missing_equipment;
mod monitor;
mod node_addresses;
mod pace;
mod post;
mod proving;
mod recorder;
mod records;
mod remote_output;
mod setup;
mod signals;
mod silent_disks;
mod sink;
mod stall;
mod strain;
mod supervise;
mod surroundings;
mod sys;
mod systemd;
mod twin;
mod upkeep;
mod witness;
mod witness_trials;

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;

use crate::args::Args;
use crate::recorder::Recorder;

/// A panic is held up so long for the recorder: the guard is not waiting for it.
const PANIC_TIMEOUT: Duration = Duration::from_millis(250);

/// systemd starts it again at once and for ever: what lasts is said once in a while, not five times a second.
const BACK_OFF: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    sys::return_large_buffers();
    let args = Args::parse();
    // Before any thread: they all inherit the mask.
    let signals = match signals::block() {
        Ok(signals) => signals,
        Err(e) => return fail(&e),
    };
    logging::start(args.foreground || args.check);
    end_at_panic();
    let result = if args.check { setup::check(&args.config) } else { drive::run(&args, signals) };
    match result {
        Ok(code) => {
            logging::flush();
            ExitCode::from(code)
        }
        Err(e) => fail(&e),
    }
}

fn fail(error: &error::StartError) -> ExitCode {
    tracing::error!("{}", error.in_full());
    logging::flush();
    if error.lasts() && std::env::var_os("NOTIFY_SOCKET").is_some() {
        std::thread::sleep(BACK_OFF);
    }
    ExitCode::from(error.exit_code())
}

/// A broken invariant ends this instance: a half-working service is worse than none, because the
/// others only take over from one that is silent.
fn end_at_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        std::process::abort();
    }));
}

/// What led to a panic is to be on the recorder's tape before the process ends.
fn record_panics(recorder: Recorder) {
    let end = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        recorder.end(&format!("panic: {info}"), PANIC_TIMEOUT);
        end(info);
    }));
}
