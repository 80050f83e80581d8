//! The storage stack on a gate: devices, mounts and the processes that use them, and its orderly or
//! forced teardown. Used by the Physical Disk type, and by the guard for whatever remains when no
//! monitor is left.

pub mod filesystem;
pub mod health;
pub mod holders;
pub mod lvm;
pub mod mount;
pub mod partitions;
pub mod pause;
pub mod room;
pub mod tool;

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use wolfpack_diskarb::gate::{self, Gate};
use wolfpack_host::{DeviceNumber, mountinfo};
use wolfpack_kinds::physical_disk::Holders;
use wolfpack_mirror::closing;
use wolfpack_resource::kind::Fault;
use wolfpack_types::ResourceId;

use self::holders::Holder;
use self::mount::Stuck;
use crate::tree;

/// How often an unmount is tried while processes end.
const LOOK: Duration = Duration::from_millis(20);
/// How often a closed gate is looked at before it is put aside.
const DISCARD_TRIES: u32 = 25;
/// How long SIGKILL may take after the time that the policy gives.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a forced end lets an unmount write what is in memory, before the gate closes.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the users of a frozen mirror are searched for. The cluster's own applications have been killed before.
const SEARCH_TIMEOUT: Duration = Duration::from_millis(300);

/// A gate and all that stands on it.
#[must_use]
pub fn devices(gate: &Gate) -> BTreeSet<DeviceNumber> {
    let mut all: BTreeSet<DeviceNumber> = gate::above(gate.number()).into_iter().collect();
    all.insert(gate.number());
    all
}

/// The gates of a resource, of whichever instance.
///
/// # Errors
/// The kernel does not say.
pub fn gates_of(resource: ResourceId) -> Result<Vec<Gate>, Fault> {
    let owner = owner(resource);
    let all = gate::all().map_err(|e| Fault::of(&e))?;
    Ok(all.into_iter().filter(|g| g.is_of(&owner)).collect())
}

/// How a gate names the resource that it is of.
#[must_use]
pub fn owner(resource: ResourceId) -> String {
    resource.to_string()
}

/// Unmounts all that is mounted from a gate, and ends who is in the way by the policy: they have
/// `timeout` to go. `go_on` says whether there is still time for that.
///
/// # Errors
/// Who is still in the way.
pub fn unmount(
    gate: &Gate,
    policy: Holders,
    timeout: Duration,
    go_on: &dyn Fn() -> Result<(), Fault>,
) -> Result<(), Fault> {
    let devices = devices(gate);
    let begun = Instant::now();
    let mut asked = BTreeSet::new();
    let mut killing = false;
    loop {
        let point = match mount::detach(&devices, false) {
            Ok(()) => return Ok(()),
            Err(Stuck::Failed(fault)) => return Err(fault),
            Err(Stuck::Busy { point }) => point,
        };
        let found = holders::of(&devices);
        if policy != Holders::Refuse {
            let new = |h: &&Holder| h.process.id.pid != INIT && asked.insert(h.process.id);
            for holder in found.iter().filter(new) {
                tracing::warn!("sent SIGTERM to {}, which uses the disk", holder.describe());
                // One that has gone meanwhile is what is wanted.
                let _ = tree::signal(holder.process.id, Signal::SIGTERM);
            }
        }
        let spent = begun.elapsed();
        if policy == Holders::Kill && spent >= timeout {
            if !killing {
                let names = describe(&found);
                tracing::warn!(
                    "sent SIGKILL to {names}, which still used the disk after {spent:?}"
                );
            }
            killing = true;
            kill(&found);
        }
        let limit = if policy == Holders::Kill { timeout + KILL_TIMEOUT } else { timeout };
        if spent >= limit {
            let mut names = mount::below(&point, &devices);
            names.extend(found.iter().map(Holder::describe));
            if names.is_empty() {
                names.push("an unknown user".into());
            }
            let point = point.display();
            return Err(Fault(format!("{point} is still in use by {}", names.join("; "))));
        }
        go_on()?;
        thread::sleep(LOOK);
    }
}

fn describe(holders: &[Holder]) -> String {
    let names: Vec<String> = holders.iter().map(Holder::describe).collect();
    if names.is_empty() { "nobody".into() } else { names.join("; ") }
}

/// Whoever starts and ends the machine's services; its end is the machine's.
const INIT: i32 = 1;

fn kill(holders: &[Holder]) {
    for holder in holders.iter().filter(|h| h.process.id.pid != INIT) {
        // One that has gone meanwhile is what is wanted.
        let _ = tree::signal(holder.process.id, Signal::SIGKILL);
        tree::hasten(holder.process.id.pid);
    }
}

/// Takes a gate away whoever uses it, and proves that it is closed: what is in memory is written if
/// that takes no longer than a moment, then every request fails, mounts are detached, and what
/// nobody uses is removed. What is still used then stands on a gate that leads nowhere, for ever.
///
/// # Errors
/// The gate could not be closed.
pub fn take_away(gate: &Gate, policy: Holders) -> Result<(), Fault> {
    let devices = devices(gate);
    if policy == Holders::Kill {
        kill(&holders::of(&devices));
    }
    let written = {
        let devices = devices.clone();
        within(FLUSH_TIMEOUT, move || mount::detach(&devices, false))
    };
    if !matches!(written, Some(Ok(()))) {
        let name = gate.name();
        tracing::warn!(gate = name, "not unmounted cleanly: unwritten data is lost");
    }
    close(gate)?;
    detach(gate);
    discard(gate)
}

/// Removes a closed gate; says who keeps it where it must stay.
///
/// # Errors
/// It is not closed, or the kernel refuses.
pub fn discard(gate: &Gate) -> Result<(), Fault> {
    // Somebody may look at it for a moment only (udev, on each change).
    for _ in 0..DISCARD_TRIES {
        if gate.users().is_ok_and(|n| n == 0) {
            break;
        }
        thread::sleep(LOOK);
    }
    let users = gate.users().map_err(|e| Fault::of(&e))?;
    if users > 0 {
        let by = describe(&holders::of_devices(&devices(gate)));
        tracing::warn!(
            gate = gate.name(),
            users,
            "the closed gate remains under another name; used by {by}"
        );
    }
    gate.discard().map_err(|e| Fault::of(&e))
}

/// Closes a gate: when this returns nothing passes it any more. May take as long as the disk keeps
/// requests.
///
/// # Errors
/// The kernel refuses.
pub fn close(gate: &Gate) -> Result<(), Fault> {
    close_freeing(gate).map_err(|e| Fault::of(&e))
}

/// [`Gate::close`]. A mirror that is frozen is made to give its requests back, after SIGKILL to who uses it (M6).
///
/// # Errors
/// As there.
pub fn close_freeing(gate: &Gate) -> Result<(), gate::GateError> {
    let DeviceNumber { major, minor } = gate.number();
    let close = || gate.close();
    let Some(mirror) = closing::below(major, minor) else { return close() };
    let own = gate.clone();
    let kill_writers = move || {
        let devices = devices(&own);
        // To look at a process can wait for the very requests that are to be freed.
        within(SEARCH_TIMEOUT, move || kill(&holders::of(&devices)));
    };
    closing::close(mirror, kill_writers, close)
}

/// Takes mounts and devices off a closed gate, as far as they let themselves be taken. Mounts are
/// out of sight at once; what the file system still does about its end may take a while.
pub fn detach(gate: &Gate) {
    let devices = devices(gate);
    if let Err(stuck) = mount::detach(&devices, true) {
        tracing::warn!(gate = gate.name(), "a mount remains on a closed gate: {stuck:?}");
    }
    for number in gate::above(gate.number()) {
        if let Err(e) = gate::remove_above(number) {
            tracing::warn!(gate = gate.name(), "device {number} remains on a closed gate: {e}");
        }
    }
}

/// Whether anything that stands on the gate is mounted where this process sees it.
#[must_use]
pub fn is_mounted(gate: &Gate) -> bool {
    let devices = devices(gate);
    // What cannot be looked at counts as mounted.
    mountinfo::own().map_or(true, |all| all.iter().any(|m| devices.contains(&m.device)))
}

/// Carries something out in a thread of its own and waits for it, but no longer than that; none if
/// it is still at it. It is left alone then.
fn within<T: Send + 'static>(
    span: Duration,
    act: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (done, outcome) = mpsc::channel();
    let act = move || {
        // Whoever waited may have given up.
        let _ = done.send(act());
    };
    thread::Builder::new().name("unmount".into()).spawn(act).ok()?;
    outcome.recv_timeout(span).ok()
}
