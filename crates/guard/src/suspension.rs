//! The disk side of a hold: keeps all gates on this machine suspended, because the kernel would
//! write the dirty pages of frozen processes (H1). Monitors resume them after the thaw.
//!
//! The gate of a mirror stays open. DRBD fences a former primary by itself, and a mirror that is
//! frozen could never be suspended.
//!
//! Suspending waits for the requests that are under way, so each gate gets a thread.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex, Weak};
use std::thread::{self, JoinHandle};

use wolfpack_diskarb::gate::{self, Gate, State};
use wolfpack_host::lock;
use wolfpack_mirror::closing;
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::storage;
use wolfpack_types::ResourceId;

use super::hold::LOOK;
use super::priority;

/// The suspension of all gates. It is kept up until this is dropped.
#[derive(Debug)]
pub(super) struct Suspension {
    shared: Arc<Mutex<Shared>>,
}

#[derive(Debug, Default)]
struct Shared {
    /// The resources whose gates are to be closed for good.
    close: BTreeSet<ResourceId>,
    /// At the last look no request was under way, except to mirrors.
    quiet: bool,
    /// At the last look a gate of `close` was still open.
    closing: bool,
    failure: Option<String>,
}

impl Suspension {
    /// Begins, and returns at once. `poke` wakes the guard when something has changed.
    ///
    /// # Errors
    /// No thread.
    pub(super) fn begin(poke: BorrowedFd<'_>) -> Result<Self, String> {
        let shared = Arc::new(Mutex::new(Shared { quiet: !gate::possible(), ..Shared::default() }));
        if gate::possible() {
            let weak = Arc::downgrade(&shared);
            let start = |poke| priority::spawn_urgent("gates", move || run(&weak, &poke));
            let started = poke.try_clone_to_owned().and_then(start);
            started.map_err(|e| format!("no thread can suspend the gates: {e}"))?;
        }
        Ok(Self { shared })
    }

    pub(super) fn is_quiet(&self) -> bool {
        lock(&self.shared).quiet
    }

    pub(super) fn failure(&self) -> Option<String> {
        lock(&self.shared).failure.clone()
    }

    /// Has the gates of these resources closed.
    pub(super) fn close(&self, resources: BTreeSet<ResourceId>) {
        let mut shared = lock(&self.shared);
        shared.closing = gate::possible() && !resources.is_empty();
        shared.close = resources;
    }

    pub(super) fn has_closed(&self) -> bool {
        !lock(&self.shared).closing
    }
}

/// The threads that act on gates, by the name of the gate.
type Acts = BTreeMap<String, JoinHandle<Result<(), Fault>>>;

/// Looks again and again: a monitor may have been resuming a gate when it was frozen.
fn run(shared: &Weak<Mutex<Shared>>, poke: &OwnedFd) {
    let mut acts = Acts::new();
    while let Some(shared) = shared.upgrade() {
        let close = lock(&shared).close.clone();
        let found = look(&close, &mut acts);
        let mut state = lock(&shared);
        let before = (state.quiet, state.closing);
        match found {
            Ok((quiet, closing)) if state.close == close => {
                (state.quiet, state.closing) = (quiet, closing)
            }
            Ok(_) => {}
            Err(why) => state.failure = Some(format!("a gate cannot be suspended: {why}")),
        }
        if before != (state.quiet, state.closing) {
            // A counter that is full has woken it already.
            let _ = nix::unistd::write(poke.as_fd(), &1_u64.to_ne_bytes());
        }
        drop(state);
        drop(shared);
        // The first look has started what was urgent.
        priority::lower();
        thread::sleep(LOOK);
    }
}

/// Starts what is due. Returns whether all gates are quiet, and whether one is still to be closed.
fn look(close: &BTreeSet<ResourceId>, acts: &mut Acts) -> Result<(bool, bool), Fault> {
    for (_, act) in acts.extract_if(.., |_, act| act.is_finished()) {
        act.join().unwrap_or_else(|_| Err("its thread panicked".into()))?;
    }
    let mut closing = false;
    for gate in gate::all().map_err(|e| Fault::of(&e))?.into_iter().filter(|g| !g.is_dead()) {
        let doomed = close.iter().any(|&resource| gate.is_of(&storage::owner(resource)));
        if acts.contains_key(gate.name()) {
            closing |= doomed;
            continue;
        }
        let act: fn(&Gate) -> Result<(), Fault> = match gate.state().map_err(|e| Fault::of(&e))? {
            State::Open(_) | State::Held if doomed => storage::close,
            State::Open(_) if !is_mirror(&gate) => |gate| gate.hold().map_err(|e| Fault::of(&e)),
            State::Open(_) | State::Held | State::Closed => continue,
        };
        closing |= doomed;
        let name = gate.name().to_owned();
        let started = priority::spawn_urgent("gate", move || act(&gate));
        acts.insert(name, started.map_err(|e| Fault::of(&e))?);
    }
    Ok((acts.is_empty(), closing))
}

fn is_mirror(gate: &Gate) -> bool {
    closing::below(gate.number().major, gate.number().minor).is_some()
}
