//! Closes a gate on a mirror (M6), then demotes the device. Used by the guard and the monitors,
//! whether or not the agent is running.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{fs, thread};

use wolfpack_types::Rules;

use crate::drbd::{self, Drbd};
use crate::hold;
use crate::keeper::{Freeing, free};
use crate::marks::Mark;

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
    let outcome = close();
    drop(closing);
    // At once, so that the next owner finds a secondary. If that is refused, the agent goes on trying.
    if Drbd::new(minor).and_then(|drbd| drbd.demote()).is_err() {
        hold::wake(minor);
    }
    outcome
}

fn free_once(minor: u32, kill: &dyn Fn()) -> Result<(), drbd::DrbdError> {
    let drbd = Drbd::new(minor)?;
    let Some(status) = drbd.status()? else { return Ok(()) };
    match free(&status.device, &Rules::ALL) {
        Some(Freeing::Detach) => {
            tracing::warn!(minor, "detaching the volume of a frozen mirror, to close its gate");
            // Without the mark the agent takes the volume for failed, which is safe.
            let _ = Mark::Dropped.set(minor);
            drbd.disconnect(&status)?;
            drbd.detach()
        }
        Some(Freeing::Resume) => {
            kill();
            drbd.resume()
        }
        None => Ok(()),
    }
}
