//! The guard (monitor 0): holds the lease in shared memory, and is the parent and subreaper of
//! everything that runs for an instance of the service. When the lease ends, it holds all of
//! that (P13). When that is not possible, or the service ends, it terminates everything, proves that
//! nothing is left, and notifies the peers (P6, P7). It makes no other decisions.
//!
//! ```text
//!          Attach               hold impossible or too long, service lost, TerminateAll, SIGTERM
//!   Idle ---------> Attached ------------------------------------------------------------+
//!    ^         Attach ^   | Bequeath                                                     |
//!    |                |   v                    hold too long, SIGTERM                    |
//!    |               Vacant -------------------------------------------------------------+
//!    |                                                                                   v
//!    +------------------- nothing left: Terminated, AllTerminated <------------------ Ending
//! ```
//!
//! The guard starts in Ending, to clean up after its predecessor. It runs one poll loop and waits
//! only on descriptors and a single timer (`CLOCK_BOOTTIME`, absolute). The loop reads the lease,
//! kills processes and starts threads. Those threads do everything that may block in the kernel:
//! addresses, gates and the watchdog driver.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start programs as they like"))]

mod all_terminated;
mod clearing;
mod custody;
mod ending;
mod freeze;
mod gates;
mod hold;
mod holding;
mod monitors;
mod network;
pub(crate) mod priority;
mod rule;
mod service;
mod silencer;
mod suspension;
mod watchdog;
mod watchdog_timer;

use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::eventfd::{EfdFlags, EventFd};
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use wolfpack_host::boottime;
use wolfpack_ipowner::Claim;
use wolfpack_resource::rpc::{Listener, RpcError};
use wolfpack_resource::section::{LeaseReader, Section, SectionError};
use wolfpack_types::config::Config;
use wolfpack_types::hold::HoldEvent;
use wolfpack_types::monitor::{GuardEvent, MONITORS_MAX};
use wolfpack_types::{Instant, NodeInc};

use self::all_terminated::Announcer;
pub use freeze::freeze;
use wolfpack_supervision::addresses::{self, Addresses};
use wolfpack_supervision::cgroup::{Base, Cgroup};
use wolfpack_supervision::ledger::{AtLeaseEnd, Held, Ledger, LedgerError};
use wolfpack_supervision::node::{self, Node, NodeError};
use wolfpack_supervision::systemd::permits::Permits;

use self::ending::{Ending, Hands};
use self::hold::Hold;
use self::monitors::{Ended, Monitors};
use self::network::Network;
use self::rule::Verdict;
use self::service::{Caller, Service};
use self::silencer::Silencer;
use crate::watchdog::Pulse;
use crate::watchdog_timer::{Device, Watchdog, WatchdogError};

/// Name of the guard's socket in the run directory.
pub const SOCKET: &str = "guard.sock";
/// Where one that only ends what is left would listen.
const ENDING_SOCKET: &str = "ending.sock";

/// The loop goes round at least so often.
const ROUND: Duration = Duration::from_secs(1);

/// systemd starts a guard again at once and for ever: what lasts (a full run directory) is said once in a
/// while, not ten times a second.
const BACK_OFF: Duration = Duration::from_secs(2);

/// A guard that cannot start, or cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("cannot make the run directory {}", path.display())]
    RunDir { path: PathBuf, source: io::Error },
    #[error("another guard runs on this node (it holds {})", path.display())]
    Second { path: PathBuf },
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    #[error("cannot listen for the service")]
    Listen(#[from] RpcError),
    #[error(transparent)]
    Section(#[from] SectionError),
    #[error(transparent)]
    Watchdog(#[from] WatchdogError),
    #[error("cannot {act}")]
    Kernel { act: &'static str, source: io::Error },
}

fn kernel(act: &'static str) -> impl Fn(Errno) -> GuardError {
    move |e| GuardError::Kernel { act, source: e.into() }
}

/// Runs the guard of the node that a configuration file describes, until SIGTERM or SIGINT.
///
/// # Errors
/// It cannot start; the words say what and where.
pub fn run(config: &Path) -> Result<(), GuardError> {
    let node = Node::load(config)?;
    wolfpack_supervision::log::set_level(node.config.log.level);
    let guard = Guard::new(node, SOCKET);
    // Only here, where nothing runs yet that waits for a guard to end it.
    if guard.is_err() && std::env::var_os("NOTIFY_SOCKET").is_some() {
        std::thread::sleep(BACK_OFF);
    }
    guard?.run()
}

/// Ends everything that a guard left on this node, and returns when nothing runs any more: for a guard
/// that is not started again (its unit runs this when it has stopped, in whatever way).
///
/// # Errors
/// As [`run`].
pub fn end(config: &Path) -> Result<(), GuardError> {
    let node = Node::load(config)?;
    let socket = node.config.run_dir.join(ENDING_SOCKET);
    // A service that looks for its guard must not find this one.
    let mut guard = Guard::new(node, ENDING_SOCKET)?;
    guard.stopping = true;
    let ended = guard.run();
    let _ = std::fs::remove_file(socket);
    ended
}

#[derive(Debug)]
enum State {
    Idle,
    Attached(Section),
    /// The last instance was excluded, and its hold waits for the next one.
    Vacant,
    Ending(Ending),
}

struct Guard {
    node: Node,
    state: State,
    hold: Option<Hold>,
    silencer: Silencer,
    /// Monitors that were asked for while they could not start.
    deferred: Vec<u32>,
    service: Option<Service>,
    /// Connections that have not attached (yet).
    callers: Vec<Caller>,
    /// Why the last caller could not attach. A service asks until it can.
    last_refusal: String,
    /// The instance that was attached last; only a later one may attach.
    last: Option<NodeInc>,
    monitors: Monitors,
    childless: bool,
    ledger: Ledger,
    permits: Permits,
    network: Network,
    claims: Arc<[Claim]>,
    ports: Arc<[wolfpack_types::ResourceId]>,
    /// That of the instance that was attached last.
    lease: Option<Arc<LeaseReader>>,
    /// The ledger of which they are: thousands of entries are not read at each renewal.
    claims_of: Option<SystemTime>,
    /// All entries of that ledger can be held, or have a long wait.
    holdable: bool,
    /// Its control groups outside the node's, which a hold freezes before it reads the ledger.
    units: Vec<Cgroup>,
    next_renewal: Instant,
    /// The watchdog timer, and the lease under which it is fed: that of the instance that is attached, or
    /// is ending.
    watchdog: Option<Watchdog>,
    watchdog_tried: bool,
    lease_end: Instant,
    announcer: Announcer,
    cgroups: Option<Base>,
    stopping: bool,
    listener: Listener,
    signals: SignalFd,
    poke: EventFd,
    timer: TimerFd,
    _lock: Flock<OwnedFd>,
}

impl Guard {
    fn new(node: Node, socket: &str) -> Result<Self, GuardError> {
        let run_dir = node.config.run_dir.clone();
        // A hold must not wait for the disk.
        std::sync::LazyLock::force(&custody::SYSTEMD_VERIFIES_THAWS);
        node::make_run_dir(&run_dir.join(wolfpack_admin::sightings::TAGS_DIRECTORY))
            .map_err(|source| GuardError::RunDir { path: run_dir.clone(), source })?;
        let lock = lock(&run_dir.join("guard.lock"))?;
        // It has the cluster's key in memory, and dumps are sent around. (No limit: applications inherit those.)
        if let Err(e) = prctl::set_dumpable(false) {
            tracing::debug!("a crash of the guard may be dumped: {e}");
        }
        prctl::set_child_subreaper(true).map_err(kernel("become the parent of orphans"))?;
        let mut mask = SigSet::empty();
        for signal in [Signal::SIGCHLD, Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
            mask.add(signal);
        }
        mask.thread_block().map_err(kernel("block signals"))?;
        let flags = SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK;
        let signals =
            SignalFd::with_flags(&mask, flags).map_err(kernel("receive signals as data"))?;
        let flags = EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK;
        let poke = EventFd::from_value_and_flags(0, flags).map_err(kernel("make an eventfd"))?;
        let flags = TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK;
        let timer = TimerFd::new(ClockId::CLOCK_BOOTTIME, flags).map_err(kernel("make a timer"))?;
        let cgroups = Base::create(&node.config.name, &run_dir)
            .inspect_err(|why| {
                tracing::warn!("no cgroups ({why}): applications are stopped by the process tree");
            })
            .ok();
        let ledger = Ledger::open(&run_dir)?;
        let listener = Listener::bind(&run_dir.join(socket))?;
        priority::prepare();
        let own_poke = poke.as_fd().try_clone_to_owned();
        let kernels = [Box::new(Addresses::default()) as _, Box::new(Addresses::default()) as _];
        let network = own_poke.and_then(|poke| Network::start(poke, kernels));
        let network = network.map_err(|source| GuardError::Kernel {
            act: "start the threads for addresses",
            source,
        })?;
        let silencer = poke.as_fd().try_clone_to_owned().and_then(Silencer::start);
        let silencer = silencer
            .map_err(|source| GuardError::Kernel { act: "start the thread for holds", source })?;
        let now = boottime();
        let watchdog = watchdog(&node.config, socket == ENDING_SOCKET);
        Ok(Self {
            announcer: Announcer::new(&node.config),
            state: State::Ending(Ending::begin(
                None,
                "stopping the remains of an earlier guard",
                now,
                node.config.times.margin,
            )),
            node,
            hold: None,
            silencer,
            deferred: Vec::new(),
            service: None,
            callers: Vec::new(),
            last_refusal: String::new(),
            last: None,
            monitors: Monitors::default(),
            childless: true,
            ledger,
            permits: Permits::new(&run_dir),
            network,
            claims: Arc::new([]),
            ports: Arc::new([]),
            lease: None,
            claims_of: None,
            holdable: false,
            units: Vec::new(),
            next_renewal: now,
            watchdog,
            watchdog_tried: false,
            lease_end: now,
            cgroups,
            stopping: false,
            listener,
            signals,
            poke,
            timer,
            _lock: lock,
        })
    }

    fn run(mut self) -> Result<(), GuardError> {
        tracing::info!(node = self.node.config.name, "the guard has started");
        let pulse = Pulse::start(
            self.node.config.watchdog.as_ref().map(|w| w.timeout),
            self.node.config.times.lease,
        );
        loop {
            self.work()?;
            pulse.beat();
            let done =
                matches!(self.state, State::Idle) && self.announcer.next_deadline().is_none();
            if self.stopping && done {
                if let Some(base) = &self.cgroups {
                    base.whole().remove();
                }
                tracing::info!("the guard stops; nothing is running");
                return Ok(());
            }
            self.wait()?;
            self.take_signals()?;
            // A count that nobody needs: that it changed was the message.
            let _ = self.poke.read();
            // Before the service is heard: it may ask for a monitor in the place of one that ended.
            self.reap();
            self.take_callers();
            self.take_service();
        }
    }

    /// Waits for the first descriptor or deadline.
    fn wait(&mut self) -> Result<(), GuardError> {
        let at = self.next_deadline();
        let timespec = TimeSpec::from_duration(Duration::from_nanos(at.0.max(1)));
        self.timer
            .set(Expiration::OneShot(timespec), TimerSetTimeFlags::TFD_TIMER_ABSTIME)
            .map_err(kernel("set the timer"))?;
        let input = PollFlags::POLLIN;
        let mut fds = vec![
            PollFd::new(self.signals.as_fd(), input),
            PollFd::new(self.poke.as_fd(), input),
            PollFd::new(self.timer.as_fd(), input),
            PollFd::new(self.listener.as_fd(), input),
        ];
        fds.extend(self.service.iter().map(|s| PollFd::new(s.channel.as_fd(), input)));
        fds.extend(self.hold.iter().filter_map(Hold::alarm).map(|fd| PollFd::new(fd, input)));
        // One that has asked and waits is not read again.
        let speaking = self.callers.iter().filter(|c| c.asked.is_none());
        fds.extend(speaking.map(|c| PollFd::new(c.channel.as_fd(), input)));
        match poll(&mut fds, PollTimeout::NONE) {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(e) => Err(kernel("wait")(e)),
        }
    }

    fn next_deadline(&self) -> Instant {
        let now = boottime();
        // At least so often, so that systemd sees the loop go round.
        let mut at = now + ROUND;
        if self.hold.is_some() {
            at = now + hold::LOOK;
        } else if let State::Attached(section) = &self.state {
            at = at.min(self.next_renewal);
            if let Verdict::Fine { look } = self.judge(section, now) {
                at = at.min(look);
            }
        }
        if let State::Ending(ending) = &self.state {
            at = at.min(ending.next_deadline());
        }
        at = at.min(self.announcer.next_deadline().unwrap_or(Instant::FAR));
        self.callers.iter().map(|c| c.until).fold(at, Instant::min)
    }

    fn judge(&self, section: &Section, now: Instant) -> Verdict {
        let held = section.held() > 0 || self.monitors_left_something();
        rule::judge(
            now,
            section.lease_end(),
            held,
            rule::tick(self.node.config.times.shortened().lease),
        )
    }

    /// A monitor that died left its count behind until a new one of its number starts, and its
    /// resources in the ledger for longer.
    fn monitors_left_something(&self) -> bool {
        !self.ledger.is_empty()
    }

    fn take_signals(&mut self) -> Result<(), GuardError> {
        while let Some(info) = self.signals.read_signal().map_err(kernel("receive signals"))? {
            let signal = i32::try_from(info.ssi_signo).unwrap_or(0);
            if signal == libc::SIGTERM || signal == libc::SIGINT {
                tracing::info!("stopping");
                self.stopping = true;
            }
        }
        Ok(())
    }

    /// All that is due, after anything has happened.
    fn work(&mut self) -> Result<(), GuardError> {
        self.reap();
        let now = boottime();
        if self.stopping {
            self.end("the guard is stopping", now);
        }
        if let State::Attached(section) = &self.state {
            section.beat(now);
            if self.service.is_none() {
                self.end("the cluster service has died", now);
            } else if self.hold.is_none() && self.judge(section, now) == Verdict::Over {
                self.hold_or_end("the lease has expired", now);
            } else if self.hold.is_none() {
                self.renew(now);
            }
        }
        self.step_hold(boottime());
        self.step_ending();
        // Before a service that has waited for the ending is let in: it would be held without it.
        self.try_watchdog()?;
        self.tend_watchdog();
        self.announcer.work(boottime());
        self.answer_callers();
        Ok(())
    }

    /// At the start, once nothing of a former guard is left (whose watchdog may still count, and is to,
    /// as long as something is): whether it can be used.
    fn try_watchdog(&mut self) -> Result<(), GuardError> {
        if self.watchdog_tried || !matches!(self.state, State::Idle) {
            return Ok(());
        }
        if let Some(mut watchdog) = self.watchdog.take() {
            // Nothing runs yet: this may wait for the driver, as nothing later does.
            watchdog.try_out()?;
            let watchdog = watchdog.apart()?;
            tracing::info!("the watchdog can be used: {}", watchdog.state());
            self.watchdog = Some(watchdog);
        }
        self.watchdog_tried = true;
        Ok(())
    }

    fn tend_watchdog(&mut self) {
        if self.watchdog.is_none() || !self.watchdog_tried {
            return;
        }
        let needed = match &self.state {
            State::Idle => false,
            // A reset would only cost what a complete hold keeps silent.
            _ if self.hold.as_ref().is_some_and(|hold| hold.is_complete(&self.silencer)) => false,
            State::Vacant => true,
            // Fed by the lease that the instance had at its end, until nothing is left.
            State::Ending(_) => true,
            State::Attached(section) => {
                self.lease_end = section.lease_end();
                let held = section.held();
                (held > 0 || self.monitors_left_something()) && self.unfenced(held)
            }
        };
        let ending = matches!(self.state, State::Ending(_));
        let now = boottime();
        let lease_end = self.lease_end;
        let Some(watchdog) = self.watchdog.as_mut() else { return };
        // What ends without having been held needs no timer that is not running.
        let needed = needed && (!ending || watchdog.counts());
        if watchdog.tend(now, lease_end, needed) {
            let state = watchdog.state();
            tracing::info!("the watchdog: {state}");
            self.tell(&GuardEvent::Watchdog(state));
        }
    }

    /// Whether something is held that would go on if this guard did nothing any more: all but
    /// addresses, which the kernel shuts by itself. Counted before it stands in the ledger.
    fn unfenced(&self, held: u64) -> bool {
        match self.ledger.all() {
            Ok((entries, unreadable)) => {
                let addresses = entries.iter().filter(|e| matches!(e.what, Held::Address { .. }));
                let addresses = addresses.count();
                let others = entries.len() - addresses + unreadable.len();
                others > 0 || held > u64::try_from(addresses).unwrap_or(u64::MAX)
            }
            Err(_) => true,
        }
    }

    fn reap(&mut self) {
        let (ended, childless) = self.monitors.reap();
        self.childless = childless;
        for Ended { number, how } in ended {
            tracing::warn!(monitor = number, "a resource monitor has exited: {how}");
            self.tell(&GuardEvent::MonitorEnded { number, how });
        }
    }

    fn end(&mut self, why: &str, now: Instant) {
        let margin = self.margin();
        let ending = match &mut self.state {
            State::Attached(section) => Ending::begin(Some(section), why, now, margin),
            State::Vacant => Ending::of(self.last, why, now, margin),
            State::Ending(ending) => {
                ending.continues.take().into_iter().for_each(|section| section.mark_ended(now));
                return;
            }
            State::Idle => return,
        };
        let life = ending.instance.map(tracing::field::display);
        tracing::warn!(life, "all resources are being stopped: {why}");
        self.deferred.clear();
        self.state = State::Ending(ending.after(self.hold.take()));
    }

    fn margin(&self) -> Duration {
        self.service.as_ref().map_or(self.node.config.times.margin, |s| s.margin)
    }

    fn step_ending(&mut self) {
        let State::Ending(ending) = &mut self.state else { return };
        let now = boottime();
        let mut hands = Hands {
            monitors: &self.monitors,
            network: &self.network,
            silencer: &self.silencer,
            cgroups: self.cgroups.as_ref(),
            ledger: &self.ledger,
            permits: &self.permits,
            childless: self.childless,
            poke: self.poke.as_fd(),
        };
        ending.continues.iter().for_each(|section| section.beat(now));
        let left = ending.step(now, &mut hands);
        let instance = ending.instance;
        let why = ending.why.clone();
        if left.is_empty() {
            let took = boottime().since(ending.since);
            let unproven = std::mem::take(&mut ending.unproven);
            let continues = ending.continues.take();
            tracing::info!(took_us = took.as_micros(), "all resources have stopped: {why}");
            wolfpack_supervision::log::forget_errors();
            self.state = State::Idle;
            (self.claims, self.ports) = Default::default();
            self.claims_of = None;
            match continues {
                Some(section) if unproven.is_empty() => return self.continue_with(section),
                Some(section) => section.mark_ended(now),
                None => {}
            }
            if !unproven.is_empty() {
                // The peers are told nothing that may be untrue, and wait for the lease or another proof.
                let what = unproven.join(", ");
                tracing::error!(
                    "{what} may still be running, which this node cannot check: check it, and stop \
                     it manually"
                );
            } else if let Some(me) = instance {
                self.announcer.proclaim(boottime(), &self.node.key, me);
            }
            if let Some(me) = instance {
                self.tell(&GuardEvent::Terminated { me, why, left: unproven });
            }
        } else if now >= ending.until && !ending.reported {
            ending.reported = true;
            tracing::error!(
                left = left.join(", "),
                "not everything could be stopped in time: {why}"
            );
            if let Some(me) = instance
                && ending.continues.is_none()
            {
                self.tell(&GuardEvent::Terminated { me, why, left });
            }
        }
    }

    /// Nothing runs any more, and the instance continues.
    fn continue_with(&mut self, section: Section) {
        // Dead monitors have left their counts of resources behind. All these numbers are valid.
        (1..=MONITORS_MAX).for_each(|number| drop(section.clear_area(number)));
        self.state = State::Attached(section);
        self.permit_jobs();
        self.tell(&GuardEvent::Hold(HoldEvent::Ended));
        self.start_deferred_monitors();
    }

    /// Makes the kernel's leases of the addresses as long as the node's own.
    fn renew(&mut self, now: Instant) {
        let State::Attached(section) = &self.state else { return };
        // A poke may be about a new address; its monitor has leased it already.
        if now < self.next_renewal {
            return;
        }
        let config = &self.node.config;
        self.next_renewal = now + rule::renewal(&config.times);
        let remaining = section.lease_end().since(now);
        let Some(lease) = self.lease.clone() else { return };
        let settled = self.ledger.settled();
        if settled.is_none() || settled != self.claims_of {
            match self.ledger.all() {
                Ok((entries, unreadable)) => {
                    self.holdable = unreadable.is_empty()
                        && entries
                            .iter()
                            .all(|e| e.at_lease_end != AtLeaseEnd::Kill || e.has_long_wait);
                    let whole = self.cgroups.as_ref().map(Base::whole);
                    let units = whole.iter().flat_map(|whole| hold::outside(&entries, whole));
                    self.units = units.map(|(_, cgroup)| cgroup).collect();
                    self.ports =
                        entries.iter().filter(|e| e.guards_ports).map(|e| e.resource).collect();
                    (self.claims, self.claims_of) = (addresses::claims(&entries).into(), settled);
                }
                Err(e) => tracing::error!("new addresses are not noticed: {e}"),
            }
        }
        // A watchdog is fed for the long margin.
        let able = self.cgroups.is_some() && !config.hold.is_zero() && config.watchdog.is_none();
        section.set_can_hold(able && self.holdable);
        if self.claims.len() + self.ports.len() > 0 && !remaining.is_zero() {
            self.network.renew(Arc::clone(&self.claims), Arc::clone(&self.ports), lease);
        }
    }

    /// To the service, if it is there and takes it. It is not waited for: a service that hangs must
    /// not hold the guard.
    fn tell(&self, event: &GuardEvent) {
        if let Some(service) = &self.service
            && let Err(e) = service.channel.send(event, Duration::ZERO)
            && !matches!(e, RpcError::Closed)
        {
            tracing::warn!("cannot notify the service: {e}");
        }
    }
}

/// The watchdog timer of the configuration. `last`: for a guard that only ends what another one has left.
fn watchdog(config: &Config, last: bool) -> Option<Watchdog> {
    let Some(wanted) = &config.watchdog else {
        Device::forget_former();
        return None;
    };
    let seconds = u32::try_from(wanted.timeout.as_secs()).unwrap_or(u32::MAX);
    let timer = if last {
        Device::last(&wanted.device, seconds)
    } else {
        Device::after_a_former_guard(&wanted.device, seconds)
    };
    let timer = Box::new(timer);
    let times = &config.times;
    Some(Watchdog::new(timer, wanted.timeout, times.margin, rule::tick(times.lease) / 2))
}

/// One guard for a run directory, whatever the configuration files are called.
fn lock(path: &Path) -> Result<Flock<OwnedFd>, GuardError> {
    let fail = |source| GuardError::Kernel { act: "open the guard's lock file", source };
    let mut options = std::fs::OpenOptions::new();
    let file = options.write(true).create(true).truncate(false).open(path).map_err(fail)?;
    Flock::lock(OwnedFd::from(file), FlockArg::LockExclusiveNonblock).map_err(|(_, e)| {
        if io::Error::from(e).kind() == ErrorKind::WouldBlock {
            GuardError::Second { path: path.into() }
        } else {
            kernel("lock the guard's lock file")(e)
        }
    })
}
