//! The actor of one resource: queues its pending work, which at most one of the monitor's threads
//! executes at a time.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex};

use wolfpack_host::lock;
use wolfpack_resource::kind::Terminator;
use wolfpack_types::{Instant, ResourceId};

use super::Shared;
use super::authority::Cancel;
use super::pool::{CallSite, Item};
use super::worker::{Job, Worker};

/// What waits.
#[derive(Default)]
struct Waiting {
    jobs: VecDeque<Job>,
    /// Its watched descriptor is readable.
    stirred: bool,
    /// It waits for that: what comes before the descriptor was read is no news.
    watches: bool,
    /// Its time has come.
    due: bool,
    /// A thread has it, or will.
    taken: bool,
    /// When it is woken next.
    armed: Option<Instant>,
    /// The kernel refused to watch its descriptor: it is asked again at the next look.
    unwatched: bool,
}

/// One resource.
pub(super) struct Actor {
    pub(super) id: ResourceId,
    pub(super) key: u64,
    pub(super) cancel: Arc<Cancel>,
    /// Of the type as it was opened last.
    pub(super) terminator: Mutex<Option<Arc<dyn Terminator>>>,
    waiting: Mutex<Waiting>,
    worker: Mutex<Worker>,
    shared: Arc<Shared>,
}

impl fmt::Debug for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Actor").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Actor {
    pub(super) fn new(key: u64, cancel: Arc<Cancel>, worker: Worker, shared: Arc<Shared>) -> Self {
        Self {
            id: worker.spec.id,
            key,
            cancel,
            terminator: Mutex::default(),
            waiting: Mutex::default(),
            worker: Mutex::new(worker),
            shared,
        }
    }

    /// Gives it a job.
    pub(super) fn give(self: &Arc<Self>, job: Job) {
        let mut waiting = lock(&self.waiting);
        waiting.jobs.push_back(job);
        let free = !std::mem::replace(&mut waiting.taken, true);
        drop(waiting);
        if free {
            self.shared.pool.command(Item::Actor(Arc::clone(self)));
        }
    }

    /// Its watched descriptor is readable; what a thread must be found for, if none has it.
    pub(super) fn stir(self: Arc<Self>) -> Option<Item> {
        let mut waiting = lock(&self.waiting);
        if !std::mem::take(&mut waiting.watches) {
            return None;
        }
        waiting.stirred = true;
        let free = !std::mem::replace(&mut waiting.taken, true);
        drop(waiting);
        free.then_some(Item::Actor(self))
    }

    /// A time has come at which it wanted to be woken, unless it wants another one now; as [`Self::stir`].
    pub(super) fn due(self: Arc<Self>, at: Instant) -> Option<Item> {
        let mut waiting = lock(&self.waiting);
        if waiting.armed != Some(at) {
            return None;
        }
        waiting.armed = None;
        waiting.due = true;
        let free = !std::mem::replace(&mut waiting.taken, true);
        drop(waiting);
        free.then_some(Item::Actor(self))
    }

    /// Does what waits, until nothing does.
    pub(super) fn run(&self, site: &mut CallSite<'_>) {
        loop {
            let mut waiting = lock(&self.waiting);
            let job = waiting.jobs.pop_front();
            let stirred = job.is_none() && std::mem::take(&mut waiting.stirred);
            let due = job.is_none() && std::mem::take(&mut waiting.due);
            if job.is_none() && !stirred && !due {
                waiting.taken = false;
                return;
            }
            let unwatched = std::mem::take(&mut waiting.unwatched);
            drop(waiting);
            let mut worker = lock(&self.worker);
            let watched_on = job.is_none() && !stirred && !unwatched && worker.watched_on();
            match job {
                Some(job) => worker.handle(job, self, site),
                None => worker.look(stirred, self, site),
            }
            self.arm(&worker, watched_on);
        }
    }

    fn arm(&self, worker: &Worker, watched_on: bool) {
        let at = worker.next_deadline();
        let mut waiting = lock(&self.waiting);
        let wanted = (at != Instant::FAR).then_some(at);
        let news = wanted != waiting.armed;
        waiting.armed = wanted;
        drop(waiting);
        if news && wanted.is_some() {
            self.shared.reactor.wake_at(self.key, at);
        }
        if !watched_on && let Some(fd) = worker.watched() {
            lock(&self.waiting).watches = true;
            let watched = self.shared.reactor.wake_when(self.key, fd);
            lock(&self.waiting).unwatched = !watched;
        }
    }
}
