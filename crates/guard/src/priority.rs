//! Scheduling of the guard's threads. The node must be silent within the margin (A6), however busy
//! the machine is.
//!
//! The calls that silence it are short, and go before the main thread, which reads all of `/proc`
//! at the same time. Work that grows with the users' data, such as an unmount, has no priority.

use std::io;
use std::sync::mpsc::channel;
use std::thread::{self, JoinHandle};

use wolfpack_supervision::sys;

/// Above ordinary work, below the kernel's own threads. Below the service's driver thread too: the guard's work grows
/// with the resources, and must hold up no heartbeat. So that thread must never spin.
const MAIN: i32 = 40;
const URGENT: i32 = MAIN + 1;

/// Gives the calling thread the priority of the main thread, and locks the guard's memory.
pub(super) fn prepare() {
    if let Err(e) = sys::make_realtime(0, MAIN) {
        tracing::warn!(
            "no real-time priority ({e}): on a busy machine resources may be stopped late"
        );
    }
    let flags = nix::sys::mman::MlockAllFlags::all();
    if let Err(e) = nix::sys::mman::mlockall(flags) {
        tracing::warn!(
            "memory is not locked ({e}): under memory pressure resources may be stopped late"
        );
    }
}

/// Makes the calling thread urgent. If that is not permitted, [`prepare`] has warned.
pub(super) fn raise() {
    let _ = sys::make_realtime(0, URGENT);
}

/// Puts the calling thread just below the main one: an address is shut if its renewal is late, but
/// renewals grow with the addresses.
pub(super) fn for_renewals() {
    let _ = sys::make_realtime(0, MAIN - 1);
}

/// For a thread that feeds a watchdog. DRBD's real-time threads can starve an ordinary one for seconds,
/// and a healthy guard would then be killed, or its machine reset.
pub(crate) fn for_watchdog(thread: &JoinHandle<()>) {
    let _ = sys::make_thread_realtime(thread, MAIN - 1);
}

/// Makes the calling thread ordinary.
pub(super) fn lower() {
    sys::make_ordinary();
}

/// Starts an urgent thread. One that raised itself would first have to wait for a processor.
///
/// # Errors
/// No thread.
pub(super) fn spawn_urgent<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let (raised, wait) = channel::<()>();
    let thread = thread::Builder::new().name(name.into()).spawn(move || {
        // The work may lower the priority, which must not be undone.
        let _ = wait.recv();
        work()
    })?;
    let _ = sys::make_thread_realtime(&thread, URGENT);
    drop(raised);
    Ok(thread)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Field 40 of proc(5).
    fn own_priority() -> i32 {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        stat.rsplit_once(") ").unwrap().1.split(' ').nth(37).unwrap().parse().unwrap()
    }

    #[test]
    fn an_urgent_thread_begins_with_its_priority_and_can_give_it_up() {
        if let Err(e) = thread::spawn(|| sys::make_realtime(0, URGENT)).join().unwrap() {
            wolfpack_skip::skip(format!("real-time scheduling is not permitted: {e}"));
            return;
        }
        let seen = spawn_urgent("test", || {
            [|| (), lower, raise].map(|change: fn()| {
                change();
                own_priority()
            })
        });
        assert_eq!(seen.unwrap().join().unwrap(), [URGENT, 0, URGENT]);
    }
}
