//! The reactor: wakes a resource when its timer is due or a descriptor that it watches is ready.
//! One thread serves all resources, and it never calls the code of a resource type.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::fmt;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Registry, Token, Waker};
use wolfpack_host::{boottime, lock};
use wolfpack_types::Instant;

use super::actor::Actor;
use super::pool::Pool;

/// What is due within this time is woken together, a little early: due times are no deadlines, and waking a
/// thread costs more than the checks of a moment.
pub(super) const TICK: Duration = Duration::from_millis(50);

/// It goes round at least so often, and so often while work may wait for a thread.
const ROUND: Duration = Duration::from_secs(1);
const RELIEF: Duration = Duration::from_millis(10);

/// The key of the own wake-up.
const WAKE: u64 = 0;

/// Descriptors that are looked at in one round.
const READY: usize = 512;

#[derive(Default)]
struct Timers {
    due: BinaryHeap<Reverse<(Instant, u64)>>,
    /// Until when the thread sleeps.
    sleeps_until: Instant,
}

/// The thread's state.
pub(super) struct Reactor {
    watched: Registry,
    waker: Waker,
    timers: Mutex<Timers>,
    actors: Mutex<HashMap<u64, Weak<Actor>>>,
    next_key: AtomicU64,
    beat: AtomicU64,
}

impl fmt::Debug for Reactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reactor").finish_non_exhaustive()
    }
}

fn token(key: u64) -> io::Result<Token> {
    usize::try_from(key).map(Token).map_err(io::Error::other)
}

impl Reactor {
    /// Starts the thread.
    ///
    /// # Errors
    /// The kernel gives no descriptor or thread.
    pub(super) fn start(pool: Arc<Pool>, overtakers: Arc<Pool>) -> io::Result<Arc<Self>> {
        let poll = Poll::new()?;
        let reactor = Arc::new(Self {
            watched: poll.registry().try_clone()?,
            waker: Waker::new(poll.registry(), token(WAKE)?)?,
            timers: Mutex::default(),
            actors: Mutex::default(),
            next_key: AtomicU64::new(WAKE + 1),
            beat: AtomicU64::new(boottime().0),
        });
        let own = Arc::clone(&reactor);
        let run = move || own.run(poll, &pool, &overtakers);
        thread::Builder::new().name("reactor".into()).spawn(run)?;
        Ok(reactor)
    }

    /// When it last went round.
    pub(super) fn beat(&self) -> Instant {
        Instant(self.beat.load(Ordering::Relaxed))
    }

    /// Makes an actor known.
    pub(super) fn enter(&self, actor: impl FnOnce(u64) -> Arc<Actor>) -> Arc<Actor> {
        let key = self.next_key.fetch_add(1, Ordering::Relaxed);
        let actor = actor(key);
        lock(&self.actors).insert(key, Arc::downgrade(&actor));
        actor
    }

    /// Forgets an actor.
    pub(super) fn forget(&self, key: u64) {
        lock(&self.actors).remove(&key);
    }

    /// Wakes an actor at a time.
    pub(super) fn wake_at(&self, key: u64, at: Instant) {
        let mut timers = lock(&self.timers);
        timers.due.push(Reverse((at, key)));
        if at < timers.sleeps_until {
            // Once is enough.
            timers.sleeps_until = Instant::ZERO;
            drop(timers);
            if let Err(e) = self.waker.wake() {
                tracing::warn!("what is due waits for the next round: {e}");
            }
        }
    }

    /// Wakes an actor when a descriptor is readable, at once if it is, unless the kernel refuses (false). It
    /// may be woken again before it asks again. A closed one is forgotten by the kernel.
    pub(super) fn wake_when(&self, key: u64, fd: BorrowedFd<'_>) -> bool {
        let watch = |key| {
            let fd = fd.as_raw_fd();
            let readable = Interest::READABLE;
            match self.watched.reregister(&mut SourceFd(&fd), key, readable) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => {
                    self.watched.register(&mut SourceFd(&fd), key, readable)
                }
                other => other,
            }
        };
        let armed = token(key).and_then(watch);
        if let Err(e) = &armed {
            tracing::warn!("a descriptor is not watched until the next check: {e}");
        }
        armed.is_ok()
    }

    fn run(&self, mut poll: Poll, pool: &Arc<Pool>, overtakers: &Arc<Pool>) {
        let mut events = Events::with_capacity(READY);
        let mut waits = false;
        loop {
            let timeout = self.sleep_for(if waits { RELIEF } else { ROUND });
            match poll.poll(&mut events, Some(timeout)) {
                // Its own descriptor is good; without memory it is tried again.
                Err(e) if e.kind() != io::ErrorKind::Interrupted => {
                    tracing::error!("cannot wait for descriptors: {e}");
                    thread::sleep(RELIEF);
                }
                _ => {}
            }
            self.beat.store(boottime().0, Ordering::Relaxed);
            // What waits since the last round waits for slow calls.
            waits = [pool, overtakers].map(Pool::relieve).contains(&true);
            let mut checks = Vec::new();
            // The own wake-up is nobody's key: that it came was the message.
            for actor in events.iter().filter_map(|event| self.actor(event.token().0 as u64)) {
                checks.extend(actor.stir());
            }
            for (at, key) in self.take_due() {
                if let Some(actor) = self.actor(key) {
                    checks.extend(actor.due(at));
                }
            }
            if !checks.is_empty() {
                pool.check(checks);
                waits = true;
            }
        }
    }

    fn actor(&self, key: u64) -> Option<Arc<Actor>> {
        lock(&self.actors).get(&key)?.upgrade()
    }

    fn sleep_for(&self, longest: Duration) -> Duration {
        let mut timers = lock(&self.timers);
        let now = boottime();
        let first = timers.due.peek().map_or(Instant::FAR, |Reverse((at, _))| *at);
        timers.sleeps_until = first.min(now + longest);
        timers.sleeps_until.since(now)
    }

    fn take_due(&self) -> Vec<(Instant, u64)> {
        let mut timers = lock(&self.timers);
        timers.sleeps_until = Instant::ZERO;
        let now = boottime();
        let first = timers.due.peek().map_or(Instant::FAR, |Reverse((at, _))| *at);
        let mut out = Vec::new();
        if first <= now {
            let until = now + TICK;
            while timers.due.peek().is_some_and(|Reverse((at, _))| *at <= until) {
                out.extend(timers.due.pop().map(|Reverse(one)| one));
            }
        }
        out
    }
}
