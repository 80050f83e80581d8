//! Closes a gate on a mirror (M6), then demotes the device. Used by the guard and the monitors,
//! whether or not the agent is running.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{fs, io, thread};

use nix::fcntl::{Flock, FlockArg};
use wolfpack_types::Rules;

use crate::drbd::{self, Counters, Drbd, DrbdError, Status};
use crate::hold;
use crate::keeper::{Freeing, free};
use crate::marks::{DIRECTORY, Mark};

/// How often a device is looked at while its gate does not close.
const LOOK: Duration = Duration::from_millis(20);

/// The mirror on which a device of the device mapper stands.
#[must_use]
pub fn below(major: u32, minor: u32) -> Option<u32> {
    let devices = fs::read_dir(format!("/sys/dev/block/{major}:{minor}/slaves")).ok()?;
    devices.flatten().find_map(|device| drbd::minor_of(device.file_name().to_str()?))
}

/// Runs `close`, which closes the gate on a mirror and waits for its requests. If the mirror is frozen they are made to
/// come back, and one of them may do so as a success. So `kill` is called first, to send SIGKILL to their writers.
pub fn close<T>(minor: u32, kill: impl Fn() + Send + 'static, close: impl FnOnce() -> T) -> T {
    let (closing, closed) = mpsc::channel::<()>();
    let watch = move || {
        while closed.recv_timeout(LOOK) == Err(RecvTimeoutError::Timeout) {
            if let Err(e) = free_once(minor, &kill) {
                tracing::error!(minor, "cannot free the requests of a frozen mirror: {e}");
            }
        }
    };
    if let Err(e) = thread::Builder::new().name("mirror".into()).spawn(watch) {
        tracing::error!(minor, "cannot start a thread to free a frozen mirror: {e}");
    }
    // Without the lock, too: no gate stays open because a file cannot be had.
    let turn = lock_gate(minor);
    let outcome = close();
    drop((turn, closing));
    if !demote(minor).unwrap_or(false) {
        hold::wake(minor);
    }
    outcome
}

/// Keeps the closing of a gate apart from its growth, which would open it again.
pub(crate) fn lock_gate(minor: u32) -> io::Result<Flock<fs::File>> {
    let file = fs::File::create(format!("{DIRECTORY}/{minor}.gate"))?;
    Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, e)| e.into())
}

/// At once, so that the next owner finds a secondary. False: it is left to the agent, as a frozen device is (M7).
fn demote(minor: u32) -> Result<bool, DrbdError> {
    let drbd = Drbd::new(minor)?;
    if drbd.status()?.is_some_and(|status| status.device.frozen) {
        return Ok(false);
    }
    drbd.demote().map(|()| true)
}

/// [`Freeing::Detach`]. Nothing is done while the volume has requests: the disconnect would wait for it with the
/// kernel's lock for all devices, and the kernel panics if one succeeds after a forced detach.
pub(crate) fn detach(drbd: &Drbd, minor: u32, status: &Status) -> Result<(), DrbdError> {
    if Counters::of(minor).at_volume > 0 {
        return Ok(());
    }
    tracing::warn!(minor, "detaching the volume of a frozen mirror");
    // Without the mark the agent takes the volume for failed, which is safe.
    let _ = Mark::Dropped.set(minor);
    drbd.disconnect(status)?;
    drbd.detach()
}

fn free_once(minor: u32, kill: &dyn Fn()) -> Result<(), DrbdError> {
    let drbd = Drbd::new(minor)?;
    let Some(status) = drbd.status()? else { return Ok(()) };
    match free(&status.device, &Rules::ALL) {
        Some(Freeing::Detach) => detach(&drbd, minor, &status),
        Some(Freeing::Resume) => {
            kill();
            drbd.resume()
        }
        None => Ok(()),
    }
}
