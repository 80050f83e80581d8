//! Enforces the end of the lease if the guard does not (H17). The rule is in
//! [`wolfpack_types::deputy`]; here are its thread, and the acts.

use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{getsockopt, sockopt};
use nix::unistd::Pid;
use wolfpack_host::{Program, boottime};
use wolfpack_resource::rpc::RpcError;
use wolfpack_types::Times;
use wolfpack_types::deputy::{Deputy, Duty, Sight};
use wolfpack_types::hold::HoldCommand;
use wolfpack_types::monitor::GuardCommand;

use crate::guard::{Link, Supervised};
use crate::lease::Lease;
use crate::post::Post;

/// Starts the thread. It must be unparked when the lease returns, or becomes shorter.
pub(crate) fn start(
    guard: Arc<Link>,
    lease: Lease,
    times: Times,
    notify: Post<Supervised>,
) -> io::Result<Thread> {
    let builder = thread::Builder::new().name("wolfpack-deputy".into()).stack_size(256 * 1024);
    let spawned = builder.spawn(move || {
        if watch(&guard, &lease, &times).is_ok() {
            enforce(&guard, times.margin);
            // The service may be ending already.
            let _ = notify.send(Supervised::GuardHangs);
        }
    })?;
    Ok(spawned.thread().clone())
}

/// Returns when the guard has missed the end of a lease. An error: the guard is gone.
fn watch(guard: &Link, lease: &Lease, times: &Times) -> Result<(), RpcError> {
    // Without it the driver has none either, and the node asks for no short lease.
    let is_realtime = wolfpack_netdrv::round_robin().is_ok();
    let mut deputy = Deputy::default();
    loop {
        let now = boottime();
        let sight = Sight {
            lease_end: lease.end(),
            guard_beat: guard.lease.guard_beat(),
            is_silencing: guard.lease.is_holding() || guard.lease.ended(),
            margin: times.shortened_if(is_realtime && guard.lease.can_hold()).margin,
        };
        match deputy.look(now, sight) {
            Duty::Rest => thread::park(),
            Duty::Wait(until) => thread::park_timeout(until.since(now)),
            Duty::Ask(until) => {
                // A guard that hangs may have left no room for it.
                let look = GuardCommand::Hold(HoldCommand::Look);
                if let Err(e @ RpcError::Closed) = guard.channel.send(&look, Duration::ZERO) {
                    return Err(e);
                }
                thread::park_timeout(until.since(now));
            }
            Duty::Enforce => return Ok(()),
        }
    }
}

/// Freezes all resources, and kills the guard, so that its successor ends them. The kill alone would
/// take too long, and does not end a guard that hangs in the kernel.
pub(crate) fn enforce(guard: &Link, timeout: Duration) {
    let frozen = Program::new(monitor_program()).arg("--freeze").arg(&guard.run_dir);
    let frozen = frozen.timeout(timeout).run();
    let killed = kill_guard(guard);
    tracing::error!("the guard hangs: the service freezes all resources, and kills the guard");
    if let Err(e) = frozen {
        tracing::error!("not all resources are frozen: {e}");
    }
    if let Err(e) = killed {
        tracing::error!("the guard cannot be killed: {e}");
    }
}

/// It is installed beside this one.
fn monitor_program() -> PathBuf {
    std::env::current_exe().unwrap_or_default().with_file_name("wolfpack-resmon")
}

fn kill_guard(guard: &Link) -> io::Result<()> {
    // The number of a guard that has closed its socket may be another process's by now.
    let look = GuardCommand::Hold(HoldCommand::Look);
    if matches!(guard.channel.send(&look, Duration::ZERO), Err(RpcError::Closed)) {
        return Ok(());
    }
    match getsockopt(&guard.channel.as_fd(), sockopt::PeerCredentials)?.pid() {
        // To kill(2), that would mean this process's own group.
        0 => Err(io::Error::other("it runs in another PID namespace")),
        pid => Ok(kill(Pid::from_raw(pid), Signal::SIGKILL)?),
    }
}
