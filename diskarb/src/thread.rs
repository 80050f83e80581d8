//! The register's disk thread in the service: drives the pure [`Register`] with one real device,
//! reconnects, and never mistakes a late completion for a current one.
//!
//! ```text
//!  core ──command──▶ ┌────────────┐ ──execute──▶ device      connector (short-lived thread):
//!                    │ disk thread│ ◀──outcome──             opens the disk, up to 3 s, while the
//!  core ◀──notice─── └────────────┘ ◀──new device── ◀─────── disk thread answers "not reachable"
//! ```
//! **When former instances are dead.** At most one service runs on a node, because it holds a lock.
//! So the process of a former instance has been reaped, or the machine has rebooted, and it sends
//! nothing more. If the target still has its session, this instance's first login ends it, because
//! it uses the same initiator name and ISID. After that login plus [`NEXUS_QUARANTINE`], no command
//! of a former instance can execute. (With a kernel device, a process is reaped only after its
//! SG_IO has returned.) By the same argument, a timed-out command is dead once its session was
//! dropped.
//!
//! **A share** has no session to drop. The thread waits for a hung call, and writes no slot until
//! it has returned. The file server may still be processing a call after the calling process has
//! exited; [`SHARE_QUARANTINE`] covers that.

use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant as OsInstant};

use crossbeam_channel::{Receiver, Select, Sender, never, select, unbounded};
use wolfpack_host::boottime;
use wolfpack_types::ClusterId;
use wolfpack_types::disk::{DiskOp, DiskOutcome};
use wolfpack_types::disks::DiskId;
use wolfpack_types::membership::{is_remote_witness, shown_place};
use wolfpack_types::register::{Exclusion, RegisterCommand, RegisterEvent, RegisterFailure};
use wolfpack_witness::wire::says_full;

use crate::device::{
    CONNECT_TIMEOUT, Device, Late, NEXUS_QUARANTINE, Naming, OpenError, Purpose, SHARE_QUARANTINE,
    open_known,
};
use crate::layout::WitnessKey;
use crate::register::{Input, Output, Register, RegisterConfig};
use crate::sense::words;

/// First pause between two attempts to reach the disk; doubled up to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// Longest pause: a witness that is back should be noticed within a regroup.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// A wait for a late completion is cut into such slices, so that commands are still heard.
const LATE_SLICE: Duration = Duration::from_millis(10);
/// A session without commands is asked so often whether the unit is ready: a lost path is noticed
/// before it is needed, and the target's own pings (NOP-In), which only a served session answers,
/// are answered.
const KEEP_ALIVE: Duration = Duration::from_millis(500);
/// A witness on another machine is asked so often even between commands: the answer says whether its
/// disk is full.
const ROOM_CHECK: Duration = Duration::from_secs(5);
/// Longest wait without looking at anything.
const IDLE: Duration = Duration::from_secs(3600);

/// What the thread tells the service.
#[derive(Clone, PartialEq, Debug)]
pub enum RegisterNotice {
    /// For the core.
    Event(RegisterEvent),
    /// There is no session to the disk; the thread goes on trying.
    DiskLost { disk: String, why: String },
    /// There is one again (or for the first time).
    DiskBack { disk: String },
    /// The disk of a witness on another machine lacks room for a takeover, or has it again.
    Room { full: bool },
}

/// A witness to open.
#[derive(Clone, Debug)]
pub struct WitnessPlace {
    /// The cluster, as targets and shares know it; the register itself may have another identity
    /// (`register.cluster`).
    pub cluster: ClusterId,
    pub register: RegisterConfig,
    /// The disk, share or file, as the configuration names it.
    pub disk: String,
}

/// What the thread is told.
enum Order {
    Command(RegisterCommand),
    /// From now on this witness, or none.
    Open(Option<Box<WitnessPlace>>),
    /// The cluster key was changed.
    Keys(Vec<WitnessKey>),
    /// The renewals that grant nothing wait until this channel is closed, or this time has come.
    Rest(Receiver<()>, OsInstant),
}

/// Lets another thread suspend the defence of the witness, for a standby's trial of a take-over.
#[derive(Clone, Debug)]
pub struct Defence(Weak<Sender<Order>>);

impl Defence {
    /// Suspends it until the result is dropped, or for `longest`. Only renewals that grant no lease
    /// wait, and any other command ends the wait.
    #[must_use]
    pub fn rest(&self, longest: Duration) -> Sender<()> {
        let (guard, over) = crossbeam_channel::bounded(0);
        if let Some(orders) = self.0.upgrade() {
            // The thread may have ended.
            let _ = orders.send(Order::Rest(over, OsInstant::now() + longest));
        }
        guard
    }
}

/// The running thread. Dropping it stops it.
#[derive(Debug)]
pub struct RegisterThread {
    commands: Option<Arc<Sender<Order>>>,
    thread: Option<JoinHandle<()>>,
}

impl RegisterThread {
    /// Starts the thread, which opens `place` (so an unreachable disk is a notice, no error), if
    /// any, and tells `notify` what happens. The times of events are of CLOCK_BOOTTIME.
    ///
    /// # Errors
    /// Only if no thread can be made.
    pub fn start(
        place: Option<WitnessPlace>,
        notify: Sender<RegisterNotice>,
    ) -> std::io::Result<Self> {
        Self::start_with_bell(place, notify, || {})
    }

    /// As [`Self::start`]; `bell` is called after every notice, for a reader that does not sleep at
    /// its channel.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_with_bell(
        place: Option<WitnessPlace>,
        notify: Sender<RegisterNotice>,
        bell: impl Fn() + Send + Sync + 'static,
    ) -> std::io::Result<Self> {
        let notify = Notify { notices: notify, bell: Arc::new(bell) };
        // Unbounded, but the core has one command under way and the thread one event per command.
        let (commands, inbox) = unbounded();
        let thread = std::thread::Builder::new().name("register-disk".into()).spawn(move || {
            let mut next = place.map(Box::new);
            let mut hung = Vec::new();
            loop {
                let then = match next {
                    Some(place) => {
                        let driver = Driver::new(*place, notify.clone(), inbox.clone());
                        driver.beginning_with(&mut hung).run(&mut hung)
                    }
                    None => closed(&notify, &inbox),
                };
                match then {
                    Some(place) => next = place,
                    None => return,
                }
            }
        })?;
        Ok(Self { commands: Some(Arc::new(commands)), thread: Some(thread) })
    }

    /// Hands over a command of the core; its answer comes as a notice.
    pub fn command(&self, command: RegisterCommand) {
        self.tell(Order::Command(command));
    }

    /// Commands go to this witness from now on, or to none (then they fail). What the former one is
    /// doing comes to its end first; nothing more is begun there.
    pub fn open(&self, place: Option<WitnessPlace>) {
        self.tell(Order::Open(place.map(Box::new)));
    }

    /// The keys of the register that is open are these from now on.
    pub fn set_keys(&self, keys: Vec<WitnessKey>) {
        self.tell(Order::Keys(keys));
    }

    #[must_use]
    pub fn defence(&self) -> Defence {
        Defence(self.commands.as_ref().map_or_else(Weak::new, Arc::downgrade))
    }

    fn tell(&self, told: Order) {
        if let Some(commands) = &self.commands {
            // The thread ends only after this handle's sender is gone.
            let _ = commands.send(told);
        }
    }

    /// Ends the thread and its session; waits for the command in flight (bounded by its deadline).
    pub fn stop(self) {
        drop(self);
    }
}

impl Drop for RegisterThread {
    fn drop(&mut self) {
        self.commands = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the register's disk thread panicked");
        }
    }
}

/// Without a witness: commands fail. Returns what is to be opened, or nothing at the end.
fn closed(notify: &Notify, inbox: &Receiver<Order>) -> Option<Option<Box<WitnessPlace>>> {
    loop {
        match inbox.recv() {
            Ok(Order::Command(command)) => {
                if let Some(id) = command.id() {
                    let why = RegisterFailure::Io("no witness is open here".into());
                    let event = RegisterEvent::Failed { id, why };
                    notify.tell(RegisterNotice::Event(event));
                }
            }
            Ok(Order::Open(place)) => return Some(place),
            Ok(Order::Keys(_) | Order::Rest(..)) => {}
            Err(_) => return None,
        }
    }
}

/// The path to the disk.
enum Path {
    /// To be opened when the pause is over.
    None {
        again: OsInstant,
    },
    Opening {
        result: Receiver<Result<Device, OpenError>>,
        /// Then it is said that it takes too long; the one who opens is waited for all the same.
        late: OsInstant,
    },
    /// A new session; commands of former ones may live until then.
    Quarantine {
        device: Device,
        until: OsInstant,
    },
    Open(Device),
    /// A command has timed out, its session is still there.
    /// `id` is the register's, none if it was a keep-alive.
    Stalled {
        device: Device,
        id: Option<u64>,
        give_up: OsInstant,
    },
}

/// Where notices go.
#[derive(Clone)]
struct Notify {
    notices: Sender<RegisterNotice>,
    bell: Arc<dyn Fn() + Send + Sync>,
}

impl Notify {
    fn tell(&self, notice: RegisterNotice) {
        // A service that has dropped its end is stopping.
        let _ = self.notices.send(notice);
        (self.bell)();
    }
}

struct Driver {
    register: Register,
    command_timeout: Duration,
    exclusion: Exclusion,
    naming: Naming,
    disk: String,
    /// What the disk says of itself, once the register was found on it.
    known: Option<DiskId>,
    notify: Notify,
    inbox: Receiver<Order>,
    path: Path,
    pause: Duration,
    /// The loss was said; why.
    lost: Option<String>,
    /// A timed-out command whose session is gone.
    undead: Option<u64>,
    /// When the last command ended.
    used: OsInstant,
    /// There is a session, and the unit cannot be read over it; it was said.
    unready: bool,
    /// When the last keep-alive ended.
    tested: OsInstant,
    /// What was said last of the witness machine's disk.
    full: bool,
    /// See [`Order::Rest`].
    rest: Option<(Receiver<()>, OsInstant)>,
}

impl Driver {
    fn new(place: WitnessPlace, notify: Notify, inbox: Receiver<Order>) -> Self {
        let WitnessPlace { cluster, register: config, disk } = place;
        let naming = Naming { cluster, node: config.me.node, purpose: Purpose::Witness };
        Self {
            command_timeout: config.times.command_timeout,
            exclusion: config.exclusion,
            register: Register::new(config),
            naming,
            disk,
            known: None,
            notify,
            inbox,
            path: Path::None { again: OsInstant::now() },
            pause: FIRST_PAUSE,
            lost: None,
            undead: None,
            used: OsInstant::now(),
            unready: false,
            tested: OsInstant::now(),
            full: false,
            rest: None,
        }
    }

    fn rest_before(&mut self, command: &RegisterCommand) {
        let is_idle = matches!(command, RegisterCommand::Renew { view, .. } if !view.witness_in);
        if let Some((over, until)) = self.rest.take()
            && is_idle
        {
            let mut first = Select::new();
            first.recv(&over);
            first.recv(&self.inbox);
            // Whatever has ended the wait, the renewal follows.
            let _ = first.ready_deadline(until);
        }
    }

    /// A call that was left hanging at this place when another witness was opened: nothing is
    /// written before it has returned.
    fn beginning_with(mut self, hung: &mut Vec<Device>) -> Self {
        if let Some(at) = hung.iter().position(|device| device.describe() == self.disk) {
            self.say_lost("a call on it has not returned yet".into());
            let give_up = OsInstant::now();
            self.path = Path::Stalled { device: hung.swap_remove(at), id: None, give_up };
        }
        self
    }

    /// Serves until the end (nothing is returned), or until another witness is to be opened.
    fn run(mut self, hung: &mut Vec<Device>) -> Option<Option<Box<WitnessPlace>>> {
        loop {
            self.drain();
            self.see_to_path();
            let opening = match &self.path {
                Path::Opening { result, .. } => result.clone(),
                _ => never(),
            };
            select! {
                recv(self.inbox) -> command => match command {
                    Ok(Order::Rest(over, until)) => self.rest = Some((over, until)),
                    Ok(Order::Command(command)) => {
                        self.rest_before(&command);
                        self.register.handle(boottime(), Input::Command(command));
                    }
                    Ok(Order::Keys(keys)) => self.register.handle(boottime(), Input::Keys(keys)),
                    Ok(Order::Open(place)) => {
                        self.let_go();
                        if self.full {
                            self.tell(RegisterNotice::Room { full: false });
                        }
                        if let Path::Stalled { device, .. } = self.path
                            && !device.ends_with_session()
                        {
                            hung.push(device);
                        }
                        return Some(place);
                    }
                    Err(_) => {
                        self.let_go();
                        return None;
                    }
                },
                recv(opening) -> opened => self.opened(opened.unwrap_or_else(|_| Err(OpenError::Command {
                    disk: self.shown(),
                    what: "opening",
                    why: "the connector ended".into(),
                }))),
                default(self.wait()) => self.register.handle(boottime(), Input::Deadline),
            }
        }
    }

    /// The reservation of a disk of the kernel outlasts its file: it is given back, so that who comes
    /// next need not challenge a holder that is gone.
    fn let_go(&mut self) {
        if let Path::Open(device) = &mut self.path
            && self.exclusion == Exclusion::Reserve
        {
            let outcome = device.execute(&DiskOp::Release, self.command_timeout);
            if !matches!(outcome, DiskOutcome::Good(_)) {
                tracing::debug!("{}: RELEASE at the end: {}", self.disk, words(&outcome));
            }
        }
    }

    /// How long nothing needs to be looked at.
    fn wait(&self) -> Duration {
        let register = self.register.next_deadline().map_or(IDLE, |at| at.since(boottime()));
        let left = |at: &OsInstant| at.saturating_duration_since(OsInstant::now());
        let path = match &self.path {
            Path::None { again } => left(again),
            Path::Quarantine { until, .. } => left(until),
            Path::Stalled { .. } => Duration::ZERO,
            Path::Open(_) => left(&self.next_test()),
            Path::Opening { late, .. } if self.lost.is_none() => left(late),
            Path::Opening { .. } => IDLE,
        };
        register.min(path)
    }

    /// When the next keep-alive is due.
    fn next_test(&self) -> OsInstant {
        let idle = self.used + KEEP_ALIVE;
        if is_remote_witness(&self.disk) { idle.min(self.tested + ROOM_CHECK) } else { idle }
    }

    /// Carries out what the register wants.
    fn drain(&mut self) {
        while let Some(output) = self.register.poll_output() {
            match output {
                Output::Event(event) => self.tell(RegisterNotice::Event(event)),
                Output::Disk { id, op } => {
                    self.await_first_session();
                    let outcome = self.execute(id, &op);
                    self.register.handle(boottime(), Input::Done { id, outcome });
                }
            }
        }
    }

    /// A command that comes while the very first session is being made waits for it, no longer than
    /// for an answer of the disk: a service that has just started has a slow witness, not a lost one.
    fn await_first_session(&mut self) {
        let end = OsInstant::now() + self.command_timeout;
        while self.lost.is_none() && OsInstant::now() < end {
            match &self.path {
                Path::Opening { result, .. } => {
                    if let Ok(opened) = result.clone().recv_deadline(end) {
                        self.opened(opened);
                    }
                }
                Path::Quarantine { until, .. } => {
                    std::thread::sleep(until.saturating_duration_since(OsInstant::now()));
                    self.settle();
                }
                Path::None { again } if *again <= OsInstant::now() => {
                    self.path = self.start_opening();
                }
                Path::None { .. } | Path::Open(_) | Path::Stalled { .. } => return,
            }
        }
    }

    fn execute(&mut self, id: u64, op: &DiskOp) -> DiskOutcome {
        let path = std::mem::replace(&mut self.path, Path::None { again: OsInstant::now() });
        let Path::Open(mut device) = path else {
            self.path = path;
            let why = self.lost.as_deref().unwrap_or("not opened yet");
            return DiskOutcome::Transport(format!("{} is not reachable: {why}", self.shown()));
        };
        let outcome = device.execute(op, self.command_timeout);
        self.path = self.after(device, Some(id), op, &outcome);
        outcome
    }

    /// The path after a command of the register (`id`), or after a keep-alive.
    fn after(
        &mut self,
        device: Device,
        id: Option<u64>,
        op: &DiskOp,
        outcome: &DiskOutcome,
    ) -> Path {
        self.used = OsInstant::now();
        if self.known.is_none() && self.register.recognised() {
            self.known.clone_from(&device.identity().id);
        }
        match outcome {
            // As long again for its late end; then the session is dropped.
            DiskOutcome::Timeout => {
                Path::Stalled { device, id, give_up: self.used + self.command_timeout }
            }
            DiskOutcome::Transport(why) if !device.connected() => {
                drop(device);
                self.say_lost(format!("{}: {why}", op.name()));
                Path::None { again: self.used }
            }
            _ => Path::Open(device),
        }
    }

    /// Moves the path on, if it is time, and carries out what follows from it.
    fn see_to_path(&mut self) {
        self.settle();
        self.drain();
    }

    fn settle(&mut self) {
        let path = std::mem::replace(&mut self.path, Path::None { again: OsInstant::now() });
        self.path = match path {
            Path::None { again } if again <= OsInstant::now() => self.start_opening(),
            Path::Quarantine { device, until } if until <= OsInstant::now() => {
                let doubt = device.may_forget();
                self.back(if doubt { Input::ReopenedInDoubt } else { Input::Reopened });
                Path::Open(device)
            }
            Path::Open(mut device) if self.next_test() <= OsInstant::now() => {
                let outcome = device.execute(&DiskOp::Test, self.command_timeout);
                let path = self.after(device, None, &DiskOp::Test, &outcome);
                self.tested = self.used;
                self.note_readiness(&path, &outcome);
                self.note_room(&outcome);
                path
            }
            Path::Stalled { mut device, id, give_up } => match device.late(LATE_SLICE) {
                Late::Ended => {
                    if self.lost.is_some() {
                        self.back(Input::Reopened);
                    }
                    if let Some(id) = id {
                        self.register.handle(boottime(), Input::Dead { id });
                    }
                    Path::Open(device)
                }
                Late::Pending if OsInstant::now() < give_up => {
                    Path::Stalled { device, id, give_up }
                }
                Late::Pending if !device.ends_with_session() => {
                    self.say_lost("a call on it does not return: check its server".into());
                    Path::Stalled { device, id, give_up }
                }
                Late::Pending | Late::SessionLost => {
                    drop(device);
                    self.undead = self.undead.or(id);
                    self.say_lost("a command was not answered; its session was dropped".into());
                    self.start_opening()
                }
            },
            Path::Opening { result, late } => {
                if self.lost.is_none() && late <= OsInstant::now() {
                    self.say_lost("opening it does not finish".into());
                }
                Path::Opening { result, late }
            }
            other => other,
        };
    }

    /// Says when a unit with a session cannot be used all the same (it is unmapped or offline at its
    /// server), and when it can again. Who holds its reservation does not matter.
    fn note_readiness(&mut self, path: &Path, outcome: &DiskOutcome) {
        let fails = matches!(outcome, DiskOutcome::Sense { .. } | DiskOutcome::Transport(_));
        if !matches!(path, Path::Open(_)) || fails == self.unready {
            return;
        }
        self.unready = fails;
        let disk = self.shown();
        self.tell(if fails {
            RegisterNotice::DiskLost { disk, why: words(outcome) }
        } else {
            RegisterNotice::DiskBack { disk }
        });
    }

    /// Says when the answer to a keep-alive begins or ceases to warn of a full disk.
    fn note_room(&mut self, outcome: &DiskOutcome) {
        if let DiskOutcome::Good(content) = outcome
            && is_remote_witness(&self.disk)
            && says_full(content) != self.full
        {
            self.full = !self.full;
            self.tell(RegisterNotice::Room { full: self.full });
        }
    }

    /// Opens the disk beside this thread, so that commands are answered meanwhile.
    fn start_opening(&self) -> Path {
        let (result, opening) = crossbeam_channel::bounded(1);
        let disk = self.disk.clone();
        let naming = self.naming;
        let known = self.known.clone();
        let connector = std::thread::Builder::new().name("register-open".into());
        // It ends by itself within the connect timeout, but for a share that hangs: then there is one
        // such thread, not more. A result that nobody takes is dropped.
        let connect = move || drop(result.send(open_known(&disk, &naming, known.as_ref())));
        match connector.spawn(connect) {
            Ok(_) => {
                Path::Opening { result: opening, late: OsInstant::now() + 2 * CONNECT_TIMEOUT }
            }
            Err(_) => Path::None { again: OsInstant::now() + LONGEST_PAUSE },
        }
    }

    fn opened(&mut self, result: Result<Device, OpenError>) {
        match result {
            Ok(device) => {
                self.pause = FIRST_PAUSE;
                let session = device.ends_with_session();
                let wait = if session { NEXUS_QUARANTINE } else { SHARE_QUARANTINE };
                let until = OsInstant::now() + wait;
                self.path = Path::Quarantine { device, until };
            }
            Err(e) => {
                let advice = match e {
                    OpenError::Another { .. } => {
                        ". Make the storage present the witness there again, or choose another one \
                         ('wolfpack quorum set --witness')"
                    }
                    _ => "",
                };
                let why = format!("{e}{advice}");
                // The first report may only have said that a session has ended.
                if matches!(e, OpenError::Login { .. } | OpenError::Another { .. }) {
                    self.lost.take_if(|said| *said != why);
                }
                self.say_lost(why);
                self.path = Path::None { again: OsInstant::now() + self.pause };
                self.pause = (self.pause * 2).min(LONGEST_PAUSE);
            }
        }
    }

    fn back(&mut self, how: Input) {
        (self.lost, self.unready) = (None, false);
        self.tell(RegisterNotice::DiskBack { disk: self.shown() });
        self.register.handle(boottime(), how);
        self.register.handle(boottime(), Input::FormerInstancesDead);
        if let Some(id) = self.undead.take() {
            self.register.handle(boottime(), Input::Dead { id });
        }
    }

    /// The disk's name, as everybody may see it.
    fn shown(&self) -> String {
        shown_place(&self.disk).to_owned()
    }

    fn say_lost(&mut self, why: String) {
        if self.lost.is_none() {
            self.tell(RegisterNotice::DiskLost { disk: self.shown(), why: why.clone() });
        }
        self.lost = Some(why);
    }

    fn tell(&self, notice: RegisterNotice) {
        self.notify.tell(notice);
    }
}
