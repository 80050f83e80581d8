//! The threads that hear SYNs and take the steps of planned moves. Neither waits for a listing.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use crossbeam_channel::{Receiver, Sender, bounded};
use wolfpack_host::lock;
use wolfpack_ipowner::{IpError, SynGate, SynListener};

use super::moves::Step;
use crate::jobs::Done;
use crate::post::Post;

/// Between two reports. A connection that is younger at a power cut gets no reset.
const PAUSE: Duration = Duration::from_millis(5);
const IDLE_MS: u16 = 5_000;
const QUEUE: usize = 4096;

#[derive(Debug)]
pub(super) struct Syns {
    shared: Arc<Shared>,
    listener: thread::Thread,
    steps: Sender<Step>,
}

#[derive(Debug)]
struct Shared {
    watched: Mutex<BTreeSet<IpAddr>>,
    /// Open only while an address is watched, because every packet passes its filter. It is locked from
    /// a read until that is reported.
    listener: Mutex<Option<Arc<SynListener>>>,
    done: Post<Done>,
}

impl Syns {
    pub(super) fn start(done: Post<Done>) -> io::Result<Self> {
        let shared =
            Arc::new(Shared { watched: Mutex::default(), listener: Mutex::default(), done });
        let named = |name: &str| thread::Builder::new().name(name.into()).stack_size(256 << 10);
        let (steps, inbox) = bounded(QUEUE);
        let one = Arc::clone(&shared);
        let other = Arc::clone(&shared);
        named("moves").spawn(move || one.work(&inbox))?;
        let listener = named("syns").spawn(move || other.listen())?.thread().clone();
        Ok(Self { shared, listener, steps })
    }

    pub(super) fn watch(&self, change: impl FnOnce(&mut BTreeSet<IpAddr>)) {
        let mut watched = lock(&self.shared.watched);
        change(&mut watched);
        if !watched.is_empty() {
            self.listener.unpark();
        }
    }

    pub(super) fn take(&self, step: Step) {
        // The kernel ends a deferral by itself, and clients repeat their SYNs.
        let _ = self.steps.try_send(step);
    }
}

impl Shared {
    fn listen(&self) {
        loop {
            thread::park();
            let listener = match SynListener::open() {
                Ok(listener) => Arc::new(listener),
                Err(e) => return tracing::warn!("new connections may wait after a move: {e}"),
            };
            *lock(&self.listener) = Some(Arc::clone(&listener));
            while !lock(&self.watched).is_empty() {
                listener.wait(IDLE_MS);
                // A flood must not fill the queue, which other threads use too.
                if self.done.is_empty() {
                    self.report();
                }
                thread::sleep(PAUSE);
            }
            *lock(&self.listener) = None;
        }
    }

    fn report(&self) {
        let listener = lock(&self.listener);
        let mut syns = listener.as_deref().map(SynListener::take).unwrap_or_default();
        syns.retain(|syn| lock(&self.watched).contains(&syn.address));
        if !syns.is_empty() {
            // It fails only when the service ends.
            let _ = self.done.send(Done::Syns(syns));
        }
    }

    fn work(&self, steps: &Receiver<Step>) {
        let mut gate = None;
        let mut warned = false;
        for step in steps {
            if let Err(e) = self.carry_out(&mut gate, step)
                && !std::mem::replace(&mut warned, true)
            {
                tracing::warn!("new connections may be refused during a planned move: {e}");
            }
        }
    }

    fn carry_out(&self, gate: &mut Option<SynGate>, step: Step) -> Result<(), IpError> {
        let gate = match gate {
            Some(gate) => gate,
            None => gate.insert(SynGate::open()?),
        };
        match step {
            Step::Defer(address) => gate.defer(address, true),
            Step::Admit(home) => {
                let admitted = gate.defer(home.address, false);
                self.report();
                let _ =
                    self.done.send(Done::Admitted(home.address, gate.mac(&home.interface).ok()));
                admitted
            }
            Step::Repeat { interface, to, packets } => gate.repeat(&interface, to, &packets),
        }
    }
}
