//! The thread pool that calls entry points: one thread for each long-running call, and few others.
//!
//! A call that has not returned after 300 ms is *pending*. It keeps its thread, and another thread
//! replaces that one among the few that do quick work. Checks wait for one of those few.
//!
//! A command from the service gets a thread at once, unless many commands are in their first
//! seconds: hundreds of programs that start together would all be late and count as hung. A command
//! that takes longer blocks no other, as long as the pool is below its maximum size.
//!
//! Thousands of checks take a microsecond each, far less than waking a thread. So only one thread,
//! the one that went to sleep last, is woken for all checks that are due together. Another is woken
//! only if some still wait a little later. The rest stay asleep, and exit once they are no longer
//! needed.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, Thread};
use std::time::Duration;

use wolfpack_host::{boottime, lock};
use wolfpack_resource::section::{CallRecorder, Lane};
use wolfpack_types::monitor::EntryPoint;
use wolfpack_types::{Instant, ResourceId};

use super::actor::Actor;

/// From then on a call is pending (ClusAPI: "within 300 milliseconds or pending").
pub(super) const QUICK: Duration = Duration::from_millis(300);

/// From then on a command takes long by itself, not because of those beside it.
const SLOW: Duration = Duration::from_secs(3);

/// A thread that had nothing to do for so long ends.
const IDLE: Duration = Duration::from_secs(20);

/// For what plug-ins put on it.
const STACK_BYTES: usize = 1 << 20;

thread_local! {
    /// The pool of this thread, and its number there.
    static PLACE: OnceCell<(Arc<Pool>, usize)> = const { OnceCell::new() };
}

/// The rest of this thread's call only waits for systemd, so the next command need not wait for it.
pub(crate) fn make_way() {
    PLACE.with(|place| {
        if let Some((pool, number)) = place.get() {
            // As if the call had begun at the boot.
            pool.begun[*number].store(1, Ordering::Relaxed);
            pool.relieve();
        }
    });
}

/// Something to do.
pub(super) enum Item {
    /// Whatever a resource has to do.
    Actor(Arc<Actor>),
    /// One call.
    Act(Box<dyn FnOnce(&mut CallSite<'_>) + Send>),
}

/// Where a thread makes its calls: each is recorded before it is made.
pub(super) struct CallSite<'a> {
    lane: Lane<'static>,
    /// Since when it has been in a call; zero: in none.
    begun: &'a AtomicU64,
}

impl CallSite<'_> {
    /// One recorded call.
    pub(super) fn call<T>(
        &mut self,
        entry_point: EntryPoint,
        resource: ResourceId,
        act: impl FnOnce() -> T,
    ) -> T {
        let now = boottime();
        self.begun.store(now.0, Ordering::Relaxed);
        let recorded = self.lane.begin(entry_point, resource, now);
        let outcome = act();
        drop(recorded);
        self.begun.store(0, Ordering::Relaxed);
        outcome
    }
}

struct Queues {
    urgent: VecDeque<Item>,
    checks: VecDeque<Item>,
    /// Threads that sleep, by number; the last one is woken first.
    idle: Vec<(usize, Thread)>,
    /// Threads that were started or woken and have not looked for work yet.
    coming: usize,
    /// Numbers of threads that do not run.
    free: Vec<usize>,
}

/// How many threads there may be.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// For checks: so many whose call is not pending.
    pub(super) quick: usize,
    /// For commands: so many whose call has not taken long yet.
    pub(super) busy: usize,
    pub(super) most: usize,
}

/// Some threads and what they have to do.
pub(super) struct Pool {
    name: &'static str,
    queues: Mutex<Queues>,
    /// By number of thread.
    begun: Box<[AtomicU64]>,
    limits: Limits,
    recorder: &'static CallRecorder,
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Pool {
    /// A pool without threads yet.
    pub(super) fn new(name: &'static str, limits: Limits, recorder: &'static CallRecorder) -> Self {
        let queues = Queues {
            urgent: VecDeque::new(),
            checks: VecDeque::new(),
            idle: Vec::new(),
            coming: 0,
            free: (0..limits.most).rev().collect(),
        };
        Self {
            name,
            queues: Mutex::new(queues),
            begun: (0..limits.most).map(|_| AtomicU64::new(0)).collect(),
            limits,
            recorder,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queues> {
        // No code of a resource type runs under this lock.
        lock(&self.queues)
    }

    /// Has something done at once.
    pub(super) fn command(self: &Arc<Self>, item: Item) {
        let mut queues = self.lock();
        queues.urgent.push_back(item);
        self.staff(queues);
    }

    /// Has these done soon.
    pub(super) fn check(self: &Arc<Self>, items: impl IntoIterator<Item = Item>) {
        let mut queues = self.lock();
        queues.checks.extend(items);
        self.staff(queues);
    }

    /// Gives one more thread to work that still waits; whether any does.
    pub(super) fn relieve(self: &Arc<Self>) -> bool {
        let queues = self.lock();
        let waits = !queues.urgent.is_empty() || !queues.checks.is_empty();
        if waits {
            self.staff(queues);
        }
        waits
    }

    /// Sees to it that a thread comes for what waits: one for each command, one for all checks.
    fn staff(self: &Arc<Self>, mut queues: MutexGuard<'_, Queues>) {
        let wanted = queues.urgent.len().max(usize::from(!queues.checks.is_empty()));
        if queues.coming >= wanted {
            return;
        }
        if let Some((_, thread)) = queues.idle.pop() {
            queues.coming += 1;
            drop(queues);
            return thread.unpark();
        }
        let enough = if queues.urgent.is_empty() {
            self.younger(&queues, QUICK) >= self.limits.quick
        } else {
            self.younger(&queues, SLOW) >= self.limits.busy
        };
        let number = if enough { None } else { queues.free.pop() };
        let Some(number) = number else { return };
        queues.coming += 1;
        drop(queues);
        let pool = Arc::clone(self);
        // Names of threads are cut at 15 bytes by the kernel.
        let thread = thread::Builder::new().name(self.name.into()).stack_size(STACK_BYTES);
        if let Err(e) = thread.spawn(move || pool.work(number)) {
            tracing::warn!("cannot start another thread for calls: {e}");
            let mut queues = self.lock();
            queues.coming -= 1;
            queues.free.push(number);
        }
    }

    /// Threads at work, but for those that have been in a call for this long.
    fn younger(&self, queues: &Queues, age: Duration) -> usize {
        let now = boottime();
        let older = |since: u64| since != 0 && now.since(Instant(since)) >= age;
        let old = self.begun.iter().filter(|b| older(b.load(Ordering::Relaxed))).count();
        (self.begun.len() - queues.free.len()).saturating_sub(queues.idle.len() + old)
    }

    fn work(self: Arc<Self>, number: usize) {
        let lane = self.recorder.lane();
        let mut queues = self.lock();
        queues.coming -= 1;
        let Some(lane) = lane else {
            tracing::error!("the crash record has no slot for another thread");
            return queues.free.push(number);
        };
        drop(queues);
        PLACE.with(|place| drop(place.set((Arc::clone(&self), number))));
        let mut site = CallSite { lane, begun: &self.begun[number] };
        while let Some(item) = self.next(number) {
            match item {
                Item::Actor(actor) => actor.run(&mut site),
                Item::Act(act) => act(&mut site),
            }
        }
    }

    /// What to do next; none: this thread is not needed any more.
    fn next(self: &Arc<Self>, number: usize) -> Option<Item> {
        loop {
            let mut queues = self.lock();
            let item = queues.urgent.pop_front().or_else(|| queues.checks.pop_front());
            if item.is_some() {
                if !queues.urgent.is_empty() {
                    self.staff(queues);
                }
                return item;
            }
            queues.idle.push((number, thread::current()));
            drop(queues);
            if !self.sleep(number) {
                return None;
            }
        }
    }

    /// Until it is woken; false: nobody has for a long time, and its number is another's.
    fn sleep(&self, number: usize) -> bool {
        let until = boottime() + IDLE;
        loop {
            thread::park_timeout(until.since(boottime()));
            let mut queues = self.lock();
            let Some(place) = queues.idle.iter().position(|(n, _)| *n == number) else {
                queues.coming -= 1;
                return true;
            };
            if boottime() >= until {
                queues.idle.remove(place);
                queues.free.push(number);
                return false;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;
    use std::sync::mpsc;

    use wolfpack_resource::section::{CallReader, Section};
    use wolfpack_types::{Guid, Incarnation, NodeId, NodeInc};

    use super::*;

    const LONG: Duration = Duration::from_secs(30);

    fn pool(quick: usize, busy: usize, most: usize) -> (Arc<Pool>, CallReader) {
        let limits = Limits { quick, busy, most };
        let me = NodeInc::new(NodeId::new(1).unwrap(), Incarnation(1));
        let section = Section::create(me).unwrap();
        let recorder = CallRecorder::open(section.as_fd(), 1).unwrap();
        let reader = CallReader::open(section.as_fd(), 1).unwrap();
        (Arc::new(Pool::new("test", limits, Box::leak(Box::new(recorder)))), reader)
    }

    fn act(act: impl FnOnce() + Send + 'static) -> Item {
        let id = ResourceId(Guid(1));
        Item::Act(Box::new(move |site| site.call(EntryPoint::IsAlive, id, act)))
    }

    #[test]
    fn checks_behind_pending_ones_are_made_and_commands_do_not_wait() {
        let (pool, reader) = pool(2, 8, 8);
        let (stop, stopped) = mpsc::channel::<()>();
        let stopped = Arc::new(Mutex::new(stopped));
        let (tell, told) = mpsc::channel();
        for _ in 0..2 {
            let stopped = Arc::clone(&stopped);
            let hang = move || assert!(stopped.lock().unwrap().recv().is_err());
            pool.check([act(hang)]);
        }
        let check = tell.clone();
        pool.check([act(move || check.send("check").unwrap())]);
        // Both quick threads hang (one waits for the other's lock): a command gets one of its own.
        pool.command(act(move || tell.send("command").unwrap()));
        let mut got = vec![told.recv_timeout(LONG).unwrap()];
        while got.len() < 2 {
            pool.relieve();
            got.extend(told.recv_timeout(Duration::from_millis(20)));
        }
        got.sort_unstable();
        assert_eq!(got, ["check", "command"]);
        // Those that hang stay known; the others' calls end a moment after their words.
        while reader.calls_in_progress().calls.len() != 2 {
            thread::yield_now();
        }
        drop(stop);
        while !reader.calls_in_progress().calls.is_empty() {
            thread::yield_now();
        }
    }

    #[test]
    fn one_thread_makes_the_many_checks_of_a_moment() {
        let (pool, _reader) = pool(4, 4, 4);
        let (tell, told) = mpsc::channel();
        let check = || {
            let tell = tell.clone();
            act(move || tell.send(thread::current().id()).unwrap())
        };
        let mut threads = std::collections::HashSet::new();
        for _ in 0..2 {
            pool.check((0..100).map(|_| check()));
            threads.extend((0..100).map(|_| told.recv_timeout(LONG).unwrap()));
            while pool.lock().idle.is_empty() {
                thread::yield_now();
            }
        }
        assert_eq!(threads.len(), 1, "others were woken for nothing");
    }

    #[test]
    fn never_more_threads_than_allowed() {
        let (pool, reader) = pool(1, 4, 4);
        let (tell, told) = mpsc::channel();
        let gate = Arc::new(Mutex::new(()));
        let closed = gate.lock().unwrap();
        for n in 0..20 {
            let (gate, tell) = (Arc::clone(&gate), tell.clone());
            let wait = move || {
                drop(gate.lock());
                tell.send(n).unwrap();
            };
            pool.command(act(wait));
        }
        while reader.calls_in_progress().calls.len() < 4 {
            thread::yield_now();
        }
        assert!(pool.relieve(), "the others wait");
        assert_eq!(reader.calls_in_progress().calls.len(), 4);
        drop(closed);
        let mut all: Vec<i32> = (0..20).map(|_| told.recv_timeout(LONG).unwrap()).collect();
        all.sort_unstable();
        assert_eq!(all, (0..20).collect::<Vec<_>>());
    }

    #[test]
    fn of_many_commands_some_wait_and_none_for_one_that_takes_long() {
        let (pool, reader) = pool(1, 2, 8);
        let (tell, told) = mpsc::channel();
        let gate = Arc::new(Mutex::new(()));
        let closed = gate.lock().unwrap();
        for n in 0..3 {
            let (gate, tell) = (Arc::clone(&gate), tell.clone());
            let wait = move || {
                tell.send(n).unwrap();
                drop(gate.lock());
            };
            pool.command(act(wait));
        }
        let mut begun: Vec<i32> = (0..2).map(|_| told.recv_timeout(LONG).unwrap()).collect();
        let first = reader.calls_in_progress().calls.iter().map(|call| call.since).min();
        while begun.len() < 3 {
            pool.relieve();
            begun.extend(told.recv_timeout(Duration::from_millis(20)));
        }
        begun.sort_unstable();
        assert_eq!(begun, [0, 1, 2]);
        assert!(boottime().since(first.unwrap()) >= SLOW, "the third has waited for the first two");
        drop(closed);
    }
}
