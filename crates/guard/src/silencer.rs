//! The network side of a hold, on a thread of its own, because each of these calls may wait for a
//! lock of the kernel: the packet filter for frozen processes, the sockets of killed ones, and the
//! withdrawal of addresses.
//!
//! The guard only ever wants one state. A new order replaces one that has not begun.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;
use std::{io, thread};

use wolfpack_host::{boottime, lock};
use wolfpack_ipowner::{Address, CgroupId, IpError, Silence};
use wolfpack_resource::section::LeaseReader;
use wolfpack_supervision::STACK;
use wolfpack_supervision::addresses::Addresses;
use wolfpack_supervision::footprint::Footprint;
use wolfpack_supervision::netns::Netns;

use super::priority;

/// How often the filter is looked for during a hold: a reload of the firewall may delete it.
const CHECK: Duration = Duration::from_millis(250);

/// The state that the guard wants.
#[derive(Clone, Debug)]
pub(super) enum Order {
    Silence {
        cgroups: Vec<CgroupId>,
        namespaces: Vec<Arc<Netns>>,
        addresses: Vec<Address>,
    },
    /// Before a thaw.
    Restore {
        dead: Footprint,
        keep: Vec<Address>,
        remove: Vec<Address>,
        lease: Arc<LeaseReader>,
    },
    /// Processes were killed, and may take long to die: their sockets must not wait for that.
    Abort(Footprint),
    /// The same when they are dead, and then no filter.
    Clear(Footprint),
}

/// How far the newest order has come.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Progress {
    Begun,
    /// The filter is in force; the addresses are shut, but not yet withdrawn.
    Filtered,
    Done,
    Failed(String),
}

/// The guard's side. Nothing here waits for the kernel.
#[derive(Debug)]
pub(super) struct Silencer {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    newest: Mutex<Newest>,
    changed: Condvar,
    /// Wakes the guard.
    poke: OwnedFd,
}

#[derive(Clone, Debug)]
struct Newest {
    number: u64,
    order: Order,
    progress: Progress,
}

impl Silencer {
    /// Starts the thread. `Clear` is not its first order: what a former guard has frozen must be
    /// dead before its filter goes.
    ///
    /// # Errors
    /// No thread.
    pub(super) fn start(poke: OwnedFd) -> io::Result<Self> {
        let order = Order::Abort(Footprint::default());
        let newest = Mutex::new(Newest { number: 0, order, progress: Progress::Done });
        let shared = Arc::new(Shared { newest, changed: Condvar::new(), poke });
        let own = Arc::clone(&shared);
        thread::Builder::new()
            .name("silencer".into())
            .stack_size(STACK)
            .spawn(move || own.run())?;
        Ok(Self { shared })
    }

    pub(super) fn order(&self, order: Order) {
        let mut newest = lock(&self.shared.newest);
        *newest = Newest { number: newest.number + 1, order, progress: Progress::Begun };
        self.shared.changed.notify_all();
    }

    pub(super) fn progress(&self) -> Progress {
        lock(&self.shared.newest).progress.clone()
    }
}

impl Shared {
    fn run(&self) {
        let mut kernel = Kernel::default();
        let mut done = 0;
        loop {
            // Already while it waits, so that an order wakes it at once.
            priority::raise();
            let newest = self.next(done);
            if matches!(newest.order, Order::Restore { .. }) {
                priority::lower();
            }
            let outcome = if newest.number == done {
                kernel.keep(&newest.order)
            } else {
                kernel.carry_out(&newest.order, || self.report(newest.number, Progress::Filtered))
            };
            done = newest.number;
            self.report(done, outcome.map_or_else(Progress::Failed, |()| Progress::Done));
            if matches!(newest.order, Order::Clear(_)) {
                kernel.rehearse();
            }
        }
    }

    /// A new order, or the present one again when it is due for a check.
    fn next(&self, done: u64) -> Newest {
        let newest = lock(&self.newest);
        let same = |newest: &mut Newest| newest.number == done;
        if matches!(newest.order, Order::Silence { .. }) {
            let waited = self.changed.wait_timeout_while(newest, CHECK, same);
            return waited.unwrap_or_else(PoisonError::into_inner).0.clone();
        }
        self.changed.wait_while(newest, same).unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn report(&self, number: u64, progress: Progress) {
        let mut newest = lock(&self.newest);
        if newest.number == number && !matches!(newest.progress, Progress::Failed(_)) {
            newest.progress = progress;
        }
        // A counter that is full has woken it already.
        let _ = nix::unistd::write(self.poke.as_fd(), &1_u64.to_ne_bytes());
    }
}

#[derive(Default)]
struct Kernel {
    filter: Option<Silence>,
    /// The control groups that it has rules for.
    filtered: Vec<CgroupId>,
    /// Those in the network namespaces of resources.
    foreign: Vec<(Arc<Netns>, Silence)>,
    /// False at first: a former guard may have left its filter.
    is_clear: bool,
    addresses: Addresses,
    rehearsed: bool,
}

impl Kernel {
    fn filter(&mut self) -> Result<&mut Silence, IpError> {
        match &mut self.filter {
            Some(filter) => Ok(filter),
            empty => Ok(empty.insert(Silence::new()?)),
        }
    }

    /// Once, while there is no filter.
    fn rehearse(&mut self) {
        if !std::mem::replace(&mut self.rehearsed, true)
            && let Err(e) = self.filter().and_then(Silence::rehearse)
        {
            let why = wolfpack_resource::kind::Fault::of(&e);
            tracing::warn!("this node will stop its resources instead of holding them: {why}");
        }
    }

    fn carry_out(&mut self, order: &Order, filtered: impl FnOnce()) -> Result<(), String> {
        let words = |e: IpError| wolfpack_resource::kind::Fault::of(&e).to_string();
        match order {
            Order::Silence { cgroups, namespaces, addresses } => {
                self.is_clear = false;
                let new = Vec::from_iter(
                    cgroups.iter().copied().filter(|id| !self.filtered.contains(id)),
                );
                if !new.is_empty() {
                    self.filter().and_then(|filter| filter.begin(&new)).map_err(words)?;
                }
                self.filtered.extend(&new);
                for netns in namespaces {
                    if !self.foreign.iter().any(|(known, _)| Arc::ptr_eq(known, netns)) {
                        let entered = netns.enter(Silence::new);
                        let mut filter = entered
                            .map_err(|e| format!("a network namespace cannot be entered: {e}"))?
                            .map_err(words)?;
                        let begun = filter.begin(cgroups);
                        self.foreign.push((Arc::clone(netns), filter));
                        begun.map_err(words)?;
                    }
                }
                filtered();
                self.filter().and_then(|filter| filter.secure(&new)).map_err(words)?;
                // The order with the addresses may be waiting, and its filter is urgent too.
                if !addresses.is_empty() {
                    priority::lower();
                }
                let mut all = addresses.iter();
                all.try_for_each(|address| self.addresses.owner()?.withdraw(address)).map_err(words)
            }
            Order::Restore { dead, keep, remove, lease } => {
                dead.silence().map_err(words)?;
                for address in remove {
                    self.addresses.remove(address, true).map_err(|fault| fault.to_string())?;
                }
                for address in keep {
                    // Its monitor notices the lack, and only that resource fails.
                    if let Err(e) =
                        self.addresses.reinstate(address, &|| lease.remaining(boottime()))
                    {
                        tracing::warn!(%address, "cannot be put back after the hold: {e}");
                    }
                }
                self.clear().map_err(words)
            }
            Order::Abort(dead) => dead.silence().map_err(words),
            Order::Clear(dead) => {
                let silenced = dead.silence();
                priority::lower();
                // A kernel that refuses has no filter either.
                silenced.map(|()| drop(self.clear())).map_err(words)
            }
        }
    }

    fn clear(&mut self) -> Result<(), IpError> {
        if !self.is_clear {
            self.filtered.clear();
            self.filter().and_then(Silence::end)?;
            self.foreign.drain(..).try_for_each(|(_, mut filter)| filter.end())?;
            self.is_clear = true;
        }
        Ok(())
    }

    /// Writes the filter again if another program has deleted it.
    fn keep(&mut self, order: &Order) -> Result<(), String> {
        match self.filter().and_then(Silence::is_in_force) {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => {
                self.filtered.clear();
                self.carry_out(order, || ())
            }
        }
    }
}
