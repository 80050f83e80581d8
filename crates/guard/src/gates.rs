//! The guard's handling of gates: closes all gates on this machine as soon as termination begins,
//! and removes them with their mounts once no process is left.
//!
//! None of this runs on the guard's own thread: closing a gate waits for the disk's in-flight
//! requests, and unmounting a file system can take as long. Unfinished work is reported by name.
//!
//! This covers every gate on the machine, whoever created it. A gate left open by a former
//! instance, or even a former cluster, is just as dangerous, and one machine is one node.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use wolfpack_diskarb::gate::{self, Gate, State};
use wolfpack_host::lock;
use wolfpack_supervision::log::error_once;
use wolfpack_supervision::storage;

use super::priority;

/// How often it is looked again while something is left.
const LOOK: Duration = Duration::from_millis(20);

/// How long a closed gate that is out of sight is waited for.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The closing of all gates. One for each ending.
#[derive(Debug, Default)]
pub(super) struct Gates {
    work: Option<Arc<Work>>,
}

#[derive(Debug)]
struct Work {
    /// What is left, in words; none before the first look.
    left: Mutex<Option<Vec<String>>>,
    /// No process of the node runs any more: nobody uses what is taken away, nobody makes a gate.
    childless: AtomicBool,
    done: AtomicBool,
    poke: OwnedFd,
}

impl Gates {
    /// Begins, once; returns at once. `poke` wakes the guard when something has changed.
    pub(super) fn begin(&mut self, poke: BorrowedFd<'_>) {
        if self.work.is_some() {
            return;
        }
        let made = poke.try_clone_to_owned().and_then(|poke| {
            let is_done = !gate::possible();
            let work = Arc::new(Work {
                left: Mutex::new(is_done.then(Vec::new)),
                childless: AtomicBool::new(false),
                done: AtomicBool::new(is_done),
                poke,
            });
            if !is_done {
                let own = Arc::clone(&work);
                priority::spawn_urgent("gates", move || own.run())?;
            }
            Ok(work)
        });
        match made {
            Ok(work) => self.work = Some(work),
            Err(e) => error_once(format!("cannot start a thread to close gates: {e}")),
        }
    }

    /// What is left. Nothing: every gate is closed, and nothing of them is mounted or in the way.
    /// To be asked only when no process of the node is left.
    pub(super) fn left(&self) -> Vec<String> {
        let Some(work) = &self.work else { return vec!["gates (not checked yet)".into()] };
        work.childless.store(true, Ordering::Release);
        if work.done.load(Ordering::Acquire) {
            return Vec::new();
        }
        // Done is said by `done` alone: an empty list is an old one.
        Some(work.seen()).filter(|l| !l.is_empty()).unwrap_or_else(|| vec!["gates".into()])
    }

    /// What the last look found, to be told while processes are left. Proves nothing.
    pub(super) fn seen(&self) -> Vec<String> {
        self.work.as_ref().map(|work| work.seen()).unwrap_or_default()
    }
}

/// What is being done about a gate in a thread of its own.
#[derive(Clone, Debug)]
struct Act {
    what: What,
    since: Instant,
    outcome: Arc<Mutex<Option<Result<(), String>>>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum What {
    Close,
    TakeAway,
}

/// By name of the gate.
type Acts = BTreeMap<String, Act>;

impl Work {
    fn seen(&self) -> Vec<String> {
        lock(&self.left).clone().unwrap_or_else(|| vec!["gates (not checked yet)".into()])
    }

    fn run(&self) {
        let mut acts = Acts::new();
        loop {
            // Read before the look: gates made before the last process ended are seen by it.
            let childless = self.childless.load(Ordering::Acquire);
            let left = match gate::all() {
                Ok(gates) => {
                    gates.iter().filter_map(|gate| look(gate, &mut acts, childless)).collect()
                }
                Err(e) => vec![format!("gates: {e}")],
            };
            let done = childless && left.is_empty();
            *lock(&self.left) = Some(left);
            self.done.store(done, Ordering::Release);
            if done {
                // A counter that is full has woken it already.
                let _ = nix::unistd::write(self.poke.as_fd(), &1_u64.to_ne_bytes());
                return;
            }
            // The first look has started what was urgent.
            priority::lower();
            thread::sleep(LOOK);
        }
    }
}

/// What is left of a gate, and has it done. Nothing here waits.
fn look(gate: &Gate, acts: &mut Acts, childless: bool) -> Option<String> {
    let name = gate.name().to_owned();
    match gate.state() {
        Ok(State::Closed) if gate.is_dead() => None,
        // As long as somebody may mount it: nothing passes it, but it is to be gone.
        Ok(State::Closed) if !childless => Some(format!("gate {name}")),
        Ok(State::Closed) => {
            let own = gate.clone();
            let act = move || {
                storage::detach(&own);
                storage::discard(&own).map_err(|e| e.to_string())
            };
            let spent = do_it(&name, What::TakeAway, acts, act)?;
            // It is closed, for ever. When it is out of sight too nobody needs to wait for what the
            // file system still does about its end.
            let patient = spent >= TIMEOUT && !storage::is_mounted(gate);
            (!patient).then(|| format!("gate {name}: closed, but not removed yet"))
        }
        Ok(State::Open(_) | State::Held) => {
            let own = gate.clone();
            let act = move || storage::close(&own).map_err(|e| e.to_string());
            do_it(&name, What::Close, acts, act);
            Some(format!("gate {name}: its disk still has requests in progress"))
        }
        Err(e) => Some(format!("gate {name}: {e}")),
    }
}

/// Begins an act in a thread of its own, unless it is under way; again if it has failed. How long it
/// has been at it; none: it has just ended well.
fn do_it(
    name: &str,
    what: What,
    acts: &mut Acts,
    act: impl FnOnce() -> Result<(), String> + Send + 'static,
) -> Option<Duration> {
    if let Some(known) = acts.get(name).filter(|a| a.what == what).cloned() {
        let ended = lock(&known.outcome).take();
        match ended {
            None => return Some(known.since.elapsed()),
            Some(Ok(())) => {
                acts.remove(name);
                return None;
            }
            Some(Err(why)) => {
                error_once(format!("gate {name}: {what:?} failed and is repeated: {why}"));
            }
        }
    }
    let outcome = Arc::new(Mutex::new(None));
    let new = Act { what, since: Instant::now(), outcome: Arc::clone(&outcome) };
    acts.insert(name.to_owned(), new);
    let work = move || {
        let ended = act();
        *lock(&outcome) = Some(ended);
    };
    let started = match what {
        What::Close => priority::spawn_urgent("gate", work),
        What::TakeAway => thread::Builder::new().name("gate".into()).spawn(work),
    };
    if let Err(e) = started {
        error_once(format!("gate {name}: cannot start a worker thread: {e}"));
        acts.remove(name);
    }
    Some(Duration::ZERO)
}

#[cfg(test)]
mod tests {
    use nix::sys::eventfd::{EfdFlags, EventFd};

    use super::*;

    #[test]
    fn nothing_is_proven_before_it_was_looked_at() {
        let mut gates = Gates::default();
        assert_eq!(gates.left(), ["gates (not checked yet)"]);
        let poke = EventFd::from_value_and_flags(0, EfdFlags::EFD_CLOEXEC).unwrap();
        gates.begin(poke.as_fd());
        if gate::possible() {
            wolfpack_skip::skip(
                "this kernel has device-mapper; it is looked at in the virtual machines",
            );
            return;
        }
        assert!(gates.left().is_empty(), "where there can be no gate there is none");
        assert!(gates.seen().is_empty());
    }
}
