//! A data disk in a resource monitor. An [`Arbiter`] acquires and defends it (protocol P7), and
//! reads and writes use the same session. For a kernel device the session serves only the
//! exclusion; applications access the disk through the gate.
//!
//! ```text
//!  handles (export, any thread) ──requests──▶ ┌─────────────┐ ──▶ device (one session)
//!  DataDisk (the resource)      ──requests──▶ │ disk thread │      defence every R first,
//!  on_event ◀──Lost, once──────────────────── └─────────────┘      requests in between
//! ```
//! One thread owns the session, so the defence never waits for more than one request. The thread
//! never reacquires a lost disk: the new holder is either an owner that the cluster chose, or an
//! initiator that the administrator must know about. While the array says "not now", or a session is
//! opened again, requests wait.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, after, bounded, never, select};
use wolfpack_host::lock;
use wolfpack_types::disk::{DiskOp, DiskOutcome};
use wolfpack_types::disks::DiskId;
use wolfpack_types::register::Exclusion;
use wolfpack_types::{Incarnation, NodeInc, Times};

use crate::arbiter::{Arbiter, Claim, Event, Failure, Flow, Holder, Input, Output, TIMEOUT};
use crate::device::{
    Capacity, Device, KERNEL_DEADLINE, Late, NEXUS_QUARANTINE, Naming, OpenError, open_known,
};
use crate::find;
use crate::sense::{not_now, words};

/// Whether the owner may still act; must not block.
pub type Authority = Arc<dyn Fn() -> bool + Send + Sync>;

/// Holds the gate of the disk's applications, or lets it go on. May block as long as the disk keeps a request.
pub type Valve = Box<dyn Fn(Flow) -> Result<(), String> + Send>;

/// What a disk's thread needs of the node that it works for.
#[expect(missing_debug_implementations, reason = "it has only closures")]
pub struct Host {
    /// The lease. It is asked before anything is changed at the disk.
    pub authority: Authority,
    /// Whether the node was held a short while ago ([`Input::Excuse`]); must not block.
    pub recovering: Box<dyn Fn() -> bool + Send>,
    /// The gate by which applications reach the disk.
    pub valve: Valve,
}

/// So often it is looked for paths that came or went, though the kernel has not told of any.
const PATHS_EVERY: Duration = Duration::from_secs(2);
/// A session that has not answered for so long is replaced: its controller may be gone without a reset.
const SESSION_SILENCE: Duration = Duration::from_secs(10);
/// Before a request is repeated that the array had no time for.
const PAUSE: Duration = Duration::from_millis(50);
/// A check waits so long for the disk's thread.
const CHECK_WAIT: Duration = Duration::from_secs(3);
/// A command that the array keeps aborting has failed after so many tries.
const ABORTS_MAX: u32 = 5;
/// Requests that wait for the disk thread: few, so that whoever asks feels the disk's pace.
const QUEUE: usize = 16;
/// Largest transfer of one command.
const CHUNK: u64 = 256 << 10;
/// Largest read or write of one request.
pub const REQUEST_MAX: u32 = 1 << 20;

/// A data disk could not be taken.
#[derive(Debug, thiserror::Error)]
pub enum TakeError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("{disk} is reserved by another initiator that defends its reservation")]
    Defended { disk: String },
    #[error("{disk}: {what} failed: {why}")]
    Io { disk: String, what: &'static str, why: String },
    #[error("{disk} cannot be reserved: {why}")]
    Refused { disk: String, why: Failure },
}

/// What happens to a held disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DataEvent {
    /// The reservation is another's, or the disk has stayed silent: this node is not the owner any
    /// more. Said once; nothing is written after it.
    Lost { why: String },
}

/// A read, write or check was not carried out.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum IoError {
    #[error("the reservation of the disk is lost")]
    NotHeld,
    #[error("the node has no lease for the disk")]
    NoAuthority,
    #[error("the disk does not answer")]
    Silent,
    #[error(
        "{0} bytes at {1} are outside the disk of {2} bytes, or more than one request may have"
    )]
    Range(u64, u64, u64),
    #[error("{what} failed: {why}")]
    Failed { what: &'static str, why: String },
}

/// A disk that this process holds and defends. Dropping it releases.
#[derive(Debug)]
pub struct DataDisk {
    handle: DiskHandle,
    thread: Option<JoinHandle<()>>,
}

/// Reads and writes of a held disk; can be cloned to any thread.
#[derive(Clone, Debug)]
pub struct DiskHandle {
    requests: Sender<Request>,
    held: Arc<AtomicBool>,
    waiting: Arc<Waiting>,
    /// Disconnected when the disk thread has ended, however it ended. A request that was sent while
    /// it did stays in the channel for ever: without this its sender would wait as long.
    ended: Receiver<()>,
    capacity: Capacity,
}

/// What the disk's thread shares while it waits for the array.
#[derive(Debug, Default)]
struct Waiting {
    /// When the oldest command without a real answer was sent.
    since: Mutex<Option<Instant>>,
    /// Requests fail instead of waiting.
    is_abandoned: AtomicBool,
}

impl DataDisk {
    /// Opens and takes the disk: RESERVE; at a conflict LUN RESET and RESERVE at once, since the
    /// cluster gives a disk to a new owner only when the former one is proven dead or its lease is
    /// over (P7); at another conflict the full challenge (LUN RESET, 2R + margin, RESERVE), which a
    /// living defender wins. `on_event` is called from the disk's own thread and must not block.
    ///
    /// # Errors
    /// The disk cannot be opened, is defended, or fails.
    pub fn take(
        disk: &str,
        naming: &Naming,
        times: &Times,
        on_event: impl Fn(DataEvent) + Send + 'static,
    ) -> Result<Self, TakeError> {
        Self::claim(disk, naming, by_reserve(naming, times, Holder::Former), always(), on_event)
    }

    /// As [`DataDisk::take`], but for a disk whose holder, if it has one, is not a known former
    /// owner (the first use of a disk by this cluster): a holder that lives keeps it.
    ///
    /// # Errors
    /// The disk cannot be opened, is defended, or fails.
    pub fn challenge(
        disk: &str,
        naming: &Naming,
        times: &Times,
        on_event: impl Fn(DataEvent) + Send + 'static,
    ) -> Result<Self, TakeError> {
        Self::claim(disk, naming, by_reserve(naming, times, Holder::Unknown), always(), on_event)
    }

    /// Opens the disk and takes it as the claim says. `authority` (the lease) is asked before
    /// anything is changed at the disk, now and by each defence. `on_event` is called from the disk's
    /// own thread and must not block.
    ///
    /// # Errors
    /// The disk cannot be opened, is defended by who lives, or fails.
    pub fn claim(
        disk: &str,
        naming: &Naming,
        claim: Claim,
        authority: Authority,
        on_event: impl Fn(DataEvent) + Send + 'static,
    ) -> Result<Self, TakeError> {
        // Whoever writes through the session alone has nothing behind it.
        let host = Host { authority, recovering: Box::new(|| false), valve: Box::new(|_| Ok(())) };
        Self::claim_known(disk, None, naming, claim, host, on_event)
    }

    /// As [`DataDisk::claim`]; if a disk is `wanted`, another one at its place is refused before
    /// anything is changed at it, now and whenever the session is opened anew.
    ///
    /// # Errors
    /// As for [`DataDisk::claim`], and when another disk is there.
    pub fn claim_known(
        disk: &str,
        wanted: Option<&DiskId>,
        naming: &Naming,
        claim: Claim,
        host: Host,
        on_event: impl Fn(DataEvent) + Send + 'static,
    ) -> Result<Self, TakeError> {
        let device = open_known(disk, naming, wanted)?;
        let deadline =
            if device.resets_at_deadline() { KERNEL_DEADLINE } else { claim.times.command_timeout };
        let exclusion = claim.exclusion;
        let mut bench = Bench::new(device, claim, host, deadline);
        bench.take().map_err(|why| match why {
            Failure::Defended(by) if exclusion == Exclusion::Reserve => {
                tracing::debug!(disk, by, "defended");
                TakeError::Defended { disk: disk.to_owned() }
            }
            Failure::Io { what, why } => TakeError::Io { disk: disk.to_owned(), what, why },
            why => TakeError::Refused { disk: disk.to_owned(), why },
        })?;
        if bench.device.capacity().blocks == 0 {
            // The former owner's reservation kept it; the first block brings it.
            let end = bench.device.execute(&DiskOp::Read { lba: 0, blocks: 1 }, deadline);
            if !matches!(end, DiskOutcome::Good(_)) {
                return Err(TakeError::Io {
                    disk: disk.to_owned(),
                    what: "reading the first block",
                    why: words(&end),
                });
            }
        }
        let capacity = bench.device.capacity();
        let held = Arc::new(AtomicBool::new(true));
        let (requests, inbox) = bounded(QUEUE);
        let (alive, ended) = bounded(0);
        let waiting = Arc::clone(&bench.waiting);
        let handle = DiskHandle { requests, held: Arc::clone(&held), waiting, ended, capacity };
        let keeper = DiskThread { bench, held, inbox, on_event: Box::new(on_event), _alive: alive };
        let thread = std::thread::Builder::new().name("data-disk".into());
        let thread = thread.spawn(move || keeper.run()).map_err(|e| TakeError::Io {
            disk: disk.to_owned(),
            what: "starting the disk's thread",
            why: e.to_string(),
        })?;
        Ok(Self { handle, thread: Some(thread) })
    }

    /// Whether the last defence succeeded and nothing has been lost since. Never blocks.
    #[must_use]
    pub fn still_held(&self) -> bool {
        self.handle.held.load(Ordering::Acquire)
    }

    /// For how long the array has only said "not now", or nothing. Never blocks.
    #[must_use]
    pub fn silence(&self) -> Duration {
        lock(&self.handle.waiting.since).map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Lets the requests that wait for the array fail, and all later ones that would.
    pub fn abandon_requests(&self) {
        self.handle.waiting.is_abandoned.store(true, Ordering::Release);
    }

    /// TEST UNIT READY and a read of block 0, through the session.
    ///
    /// # Errors
    /// Why the disk is not usable.
    pub fn check(&self) -> Result<(), IoError> {
        self.handle.ask(Ask::Check).map(drop)
    }

    /// Defends the disk now. Whether it has answered, and is still this node's.
    #[must_use]
    pub fn confirm(&self) -> bool {
        self.handle.ask(Ask::Confirm).is_ok()
    }

    /// For reading and writing.
    #[must_use]
    pub fn handle(&self) -> DiskHandle {
        self.handle.clone()
    }

    /// Stops defending, RELEASEs and ends the session; waits for the command in flight. Never fails:
    /// the end of the session releases too.
    pub fn release(self) {
        drop(self);
    }
}

impl Drop for DataDisk {
    fn drop(&mut self) {
        self.abandon_requests();
        // If the disk was lost the thread has ended, which is what is wanted.
        let _ = self.handle.ask(Ask::Release);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the thread of a data disk panicked");
        }
    }
}

impl DiskHandle {
    /// Size in bytes.
    #[must_use]
    pub const fn size(&self) -> u64 {
        self.capacity.bytes()
    }

    /// Reads `length` bytes (at most [`REQUEST_MAX`]) at `offset`, any alignment.
    ///
    /// # Errors
    /// Outside the disk, not held any more, or failing.
    pub fn read(&self, offset: u64, length: u32) -> Result<Vec<u8>, IoError> {
        self.check_range(offset, u64::from(length))?;
        self.ask(Ask::Read { offset, length })
    }

    /// Writes (at most [`REQUEST_MAX`] bytes) durably at `offset`, any alignment.
    ///
    /// # Errors
    /// Outside the disk, not held any more, or failing; then what was written is not known.
    pub fn write(&self, offset: u64, data: Vec<u8>) -> Result<(), IoError> {
        self.write_while(offset, data, &(Arc::new(|| true) as Authority))
    }

    /// As [`DiskHandle::write`]; `authority` is asked right before each command is sent.
    ///
    /// # Errors
    /// As for writing, and when there is no authority any more.
    pub fn write_while(
        &self,
        offset: u64,
        data: Vec<u8>,
        authority: &Authority,
    ) -> Result<(), IoError> {
        self.check_range(offset, data.len() as u64)?;
        let authority = Arc::clone(authority);
        self.ask(Ask::Write { offset, data, authority }).map(drop)
    }

    /// Whether the disk is still held. Never blocks.
    #[must_use]
    pub fn still_held(&self) -> bool {
        self.held.load(Ordering::Acquire)
    }

    fn check_range(&self, offset: u64, length: u64) -> Result<(), IoError> {
        let inside = offset.checked_add(length).is_some_and(|end| end <= self.size());
        if inside && length <= u64::from(REQUEST_MAX) {
            return Ok(());
        }
        Err(IoError::Range(length, offset, self.size()))
    }

    fn ask(&self, ask: Ask) -> Result<Vec<u8>, IoError> {
        let (reply, answer) = bounded(1);
        let timeout = if matches!(ask, Ask::Check) { after(CHECK_WAIT) } else { never() };
        let request = Request { ask, reply };
        select! {
            recv(timeout) -> _ => return Err(IoError::Silent),
            send(self.requests, request) -> sent => sent.map_err(|_| IoError::NotHeld)?,
            recv(self.ended) -> _ => return Err(IoError::NotHeld),
        }
        select! {
            recv(timeout) -> _ => Err(IoError::Silent),
            recv(answer) -> answer => answer.unwrap_or(Err(IoError::NotHeld)),
            // It may have answered right before it ended.
            recv(self.ended) -> _ => answer.try_recv().unwrap_or(Err(IoError::NotHeld)),
        }
    }
}

struct Request {
    ask: Ask,
    reply: Sender<Result<Vec<u8>, IoError>>,
}

enum Ask {
    Read { offset: u64, length: u32 },
    Write { offset: u64, data: Vec<u8>, authority: Authority },
    Check,
    Confirm,
    Release,
}

/// A claim by the words of old: RESERVE, no instance to name.
fn by_reserve(naming: &Naming, times: &Times, holder: Holder) -> Claim {
    Claim {
        cluster: naming.cluster,
        instance: NodeInc::new(naming.node, Incarnation(0)),
        exclusion: Exclusion::Reserve,
        holder,
        times: *times,
    }
}

fn always() -> Authority {
    Arc::new(|| true)
}

/// The arbiter with its device and its clock.
struct Bench {
    device: Device,
    arbiter: Arbiter,
    host: Host,
    deadline: Duration,
    waiting: Arc<Waiting>,
    /// When the session last ended a command, or was opened.
    session_heard: Instant,
    epoch: Instant,
    paths_at: Instant,
    /// [`find::changes`] when it was last looked for paths.
    changes: Option<u64>,
}

impl Bench {
    fn new(device: Device, claim: Claim, host: Host, deadline: Duration) -> Self {
        let epoch = Instant::now();
        let arbiter = Arbiter::new(wolfpack_types::Instant::ZERO, claim);
        let paths_at = epoch + PATHS_EVERY;
        let changes = find::changes();
        Self {
            device,
            arbiter,
            host,
            deadline,
            waiting: Arc::default(),
            session_heard: epoch,
            epoch,
            paths_at,
            changes,
        }
    }

    fn now(&self) -> wolfpack_types::Instant {
        wolfpack_types::Instant::ZERO + self.epoch.elapsed()
    }

    /// When it is to be driven again.
    fn next(&self) -> Instant {
        let at = self.arbiter.next_deadline();
        at.map_or(self.paths_at, |at| {
            (self.epoch + at.since(wolfpack_types::Instant::ZERO)).min(self.paths_at)
        })
    }

    /// Gives the arbiter an input and carries out what it wants, to the end. Returns its last word,
    /// if it has said one.
    fn drive(&mut self, input: Input) -> Option<Event> {
        let mut word = None;
        self.arbiter.handle(self.now(), (self.host.authority)(), input);
        while let Some(output) = self.arbiter.poll_output() {
            match output {
                Output::Disk { id, op } => {
                    let outcome = self.execute(&op);
                    if (self.host.recovering)() {
                        self.arbiter.handle(self.now(), (self.host.authority)(), Input::Excuse);
                    }
                    let done = Input::Done { id, outcome };
                    self.arbiter.handle(self.now(), (self.host.authority)(), done);
                }
                Output::Gate(Flow::Hold) => {
                    let quiet = Input::Quiet((self.host.valve)(Flow::Hold));
                    self.arbiter.handle(self.now(), (self.host.authority)(), quiet);
                }
                Output::Gate(Flow::GoOn) => {
                    if let Err(why) = (self.host.valve)(Flow::GoOn) {
                        let why = format!("its gate stays closed: {why}");
                        return Some(Event::Lost { why });
                    }
                }
                Output::Event(event) => {
                    let disk = self.device.describe();
                    match &event {
                        Event::Defended { key } => {
                            tracing::warn!(disk, %key, "a foreign registration was removed");
                        }
                        Event::Retaken => {
                            tracing::warn!(
                                disk,
                                "the target had lost the reservation: reserved again"
                            );
                        }
                        Event::Challenge(stage) => tracing::info!(disk, ?stage, "challenge"),
                        _ => word = Some(event),
                    }
                }
            }
        }
        word
    }

    /// One command of the exclusion. A session that has ended or hangs is replaced first: a lost path
    /// is not a lost disk.
    fn execute(&mut self, op: &DiskOp) -> DiskOutcome {
        let hangs = self.device.late(Duration::ZERO) == Late::Pending
            && self.session_heard.elapsed() > SESSION_SILENCE;
        if hangs || !self.device.connected() {
            lock(&self.waiting.since).get_or_insert_with(Instant::now);
            // RESERVE(6) has ended with its session, and only an owner takes it again.
            let may_take = *op == DiskOp::Reserve && (self.host.authority)();
            if matches!(op, DiskOp::Reserve | DiskOp::Release) && !may_take {
                return DiskOutcome::Transport("there is no session".into());
            }
            if let Err(e) = self.device.reconnect() {
                return DiskOutcome::Transport(e.to_string());
            }
            self.session_heard = Instant::now();
            std::thread::sleep(NEXUS_QUARANTINE);
            if *op == DiskOp::Reserve && !(self.host.authority)() {
                return DiskOutcome::Busy;
            }
            // A new nexus: registered before it is used.
            self.arbiter.handle(self.now(), (self.host.authority)(), Input::PathsChanged);
        }
        self.send(op)
    }

    /// Any command. Keeps the times of the array's silence.
    fn send(&mut self, op: &DiskOp) -> DiskOutcome {
        lock(&self.waiting.since).get_or_insert_with(Instant::now);
        let outcome = self.device.execute(op, self.deadline);
        if outcome != DiskOutcome::Timeout {
            self.session_heard = Instant::now();
        }
        if !self.must_wait(&outcome) {
            *lock(&self.waiting.since) = None;
        }
        outcome
    }

    fn must_wait(&self, outcome: &DiskOutcome) -> bool {
        not_now(outcome) || matches!(outcome, DiskOutcome::Transport(_)) && !self.device.connected()
    }

    /// Takes the disk: ends when it is held or cannot be.
    fn take(&mut self) -> Result<(), Failure> {
        let mut word = self.drive(Input::Deadline);
        loop {
            match word {
                Some(Event::Held) => return Ok(()),
                Some(Event::Failed(why)) => return Err(why),
                Some(Event::Lost { why }) => return Err(Failure::Unusable(why)),
                _ => {}
            }
            std::thread::sleep(self.next().saturating_duration_since(Instant::now()));
            word = self.drive(Input::Deadline);
        }
    }

    /// The defence, if it is due (`now`: in any case). Says why the disk is lost.
    fn defend(&mut self, now: bool) -> Result<(), String> {
        let mut input = if now { Input::Look } else { Input::Deadline };
        // A path that multipathd gives to the applications before it is registered fails their writes.
        let changes = find::changes();
        if self.paths_at <= Instant::now() || changes != self.changes {
            self.paths_at = Instant::now() + PATHS_EVERY;
            self.changes = changes;
            if self.device.refresh_paths() {
                input = Input::PathsChanged;
            }
        }
        match self.drive(input) {
            Some(Event::Lost { why }) => Err(why),
            _ if self.arbiter.held() => Ok(()),
            _ => Err("its reservation is lost".into()),
        }
    }

    /// A registration that stays is preempted by the next owner, so no new session is waited for.
    fn release(&mut self) {
        if self.device.connected() && self.device.late(Duration::ZERO) != Late::Pending {
            self.drive(Input::Release);
        }
    }
}

/// The disk thread.
struct DiskThread {
    bench: Bench,
    held: Arc<AtomicBool>,
    inbox: Receiver<Request>,
    on_event: Box<dyn Fn(DataEvent) + Send>,
    /// See [`DiskHandle`]'s `ended`.
    _alive: Sender<()>,
}

impl DiskThread {
    fn run(mut self) {
        let why = loop {
            let next = self.bench.next();
            if Instant::now() >= next
                && let Err(why) = self.bench.defend(false)
            {
                break why;
            }
            let request = match self.inbox.recv_deadline(self.bench.next()) {
                Ok(request) => request,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => return self.release(),
            };
            if matches!(request.ask, Ask::Release) {
                self.release();
                // Whoever asked may have gone.
                let _ = request.reply.send(Ok(Vec::new()));
                return;
            }
            let (answer, lost) = match self.serve(request.ask) {
                Ok(data) => (Ok(data), None),
                Err(Trouble::Failed(e)) => (Err(e), None),
                Err(Trouble::Lost(why)) => {
                    // Before the answer: who gets it must not find the disk held.
                    self.held.store(false, Ordering::Release);
                    (Err(IoError::Failed { what: "the command", why: why.clone() }), Some(why))
                }
            };
            // Whoever asked may have gone.
            let _ = request.reply.send(answer);
            if let Some(why) = lost {
                break why;
            }
        };
        self.held.store(false, Ordering::Release);
        tracing::warn!(disk = self.bench.device.describe(), why, "data disk lost");
        (self.on_event)(DataEvent::Lost { why });
        // Ending the thread ends the session; requests that wait are answered with NotHeld.
    }

    fn release(&mut self) {
        self.held.store(false, Ordering::Release);
        self.bench.release();
    }

    fn serve(&mut self, ask: Ask) -> Result<Vec<u8>, Trouble> {
        match ask {
            Ask::Read { offset, length } => self.read(offset, u64::from(length)),
            Ask::Write { offset, data, authority } => self.write(offset, data, &authority),
            Ask::Check if !self.bench.arbiter.confirmed() => Err(Trouble::Failed(IoError::Silent)),
            Ask::Check => {
                self.command("TEST UNIT READY", &DiskOp::Test, None)?;
                self.command("READ", &DiskOp::Read { lba: 0, blocks: 1 }, None)
            }
            Ask::Confirm => {
                self.bench.defend(true).map_err(Trouble::Lost)?;
                if self.bench.arbiter.confirmed() {
                    Ok(Vec::new())
                } else {
                    Err(Trouble::Failed(IoError::Silent))
                }
            }
            Ask::Release => Ok(Vec::new()),
        }
    }

    /// The blocks around a range: first block, number, and the range's place in their bytes.
    fn around(&self, offset: u64, length: u64) -> (u64, u64, usize) {
        let size = u64::from(self.bench.device.capacity().block_size);
        let first = offset / size;
        let end = (offset + length).div_ceil(size);
        (first, end - first, usize::try_from(offset % size).unwrap_or(0))
    }

    fn read(&mut self, offset: u64, length: u64) -> Result<Vec<u8>, Trouble> {
        if length == 0 {
            return Ok(Vec::new());
        }
        let (first, count, skip) = self.around(offset, length);
        let mut data = self.read_blocks(first, count)?;
        data.drain(..skip);
        data.truncate(usize::try_from(length).unwrap_or(usize::MAX));
        Ok(data)
    }

    fn read_blocks(&mut self, first: u64, count: u64) -> Result<Vec<u8>, Trouble> {
        let step = CHUNK / u64::from(self.bench.device.capacity().block_size);
        let mut data = Vec::new();
        let mut at = 0;
        while at < count {
            let blocks = u32::try_from(step.min(count - at)).unwrap_or(1);
            let op = DiskOp::Read { lba: first + at, blocks };
            data.extend(self.command("READ", &op, None)?);
            at += u64::from(blocks);
        }
        Ok(data)
    }

    /// Writes a range; what is not whole blocks is read first. Nobody else writes in between: all
    /// requests pass this thread, and the unit is reserved.
    fn write(&mut self, at: u64, data: Vec<u8>, authority: &Authority) -> Result<Vec<u8>, Trouble> {
        if data.is_empty() {
            return Ok(data);
        }
        let (first, count, skip) = self.around(at, data.len() as u64);
        let size = self.bench.device.capacity().block_size as usize;
        let whole = if skip == 0 && data.len().is_multiple_of(size) {
            data
        } else {
            let mut whole = self.read_blocks(first, count)?;
            if let Some(place) = whole.get_mut(skip..skip + data.len()) {
                place.copy_from_slice(&data);
            }
            whole
        };
        let per_chunk = usize::try_from(CHUNK).unwrap_or(usize::MAX);
        for (i, chunk) in (0u64..).zip(whole.chunks(per_chunk)) {
            let lba = first + i * (CHUNK / size as u64);
            let op = DiskOp::Write { lba, data: chunk.to_vec() };
            self.command("WRITE", &op, Some(authority))?;
        }
        Ok(Vec::new())
    }

    /// One command. It is repeated after "not now", a lost session, a unit attention or an abort, but
    /// only once the defence has confirmed the reservation. That also ends a command that timed out.
    fn command(
        &mut self,
        what: &'static str,
        op: &DiskOp,
        authority: Option<&Authority>,
    ) -> Result<Vec<u8>, Trouble> {
        let begun = Instant::now();
        let mut aborts = 0;
        let failed = |why| Err(Trouble::Failed(IoError::Failed { what, why }));
        loop {
            if authority.is_some_and(|may| !may()) {
                return Err(Trouble::Failed(IoError::NoAuthority));
            }
            let is_confirmed = self.bench.arbiter.confirmed();
            match if is_confirmed { self.bench.send(op) } else { DiskOutcome::Busy } {
                DiskOutcome::Good(data) => return Ok(data),
                DiskOutcome::Conflict => {
                    return Err(Trouble::Lost("another initiator has reserved it".into()));
                }
                // A disk that cannot be written is of no use to its applications, which only see that
                // their writes fail.
                refused @ DiskOutcome::Sense { key: 7, .. } => {
                    return Err(Trouble::Lost(words(&refused)));
                }
                DiskOutcome::UnitAttention { .. } | DiskOutcome::Aborted if aborts < ABORTS_MAX => {
                    aborts += 1;
                }
                other if !self.bench.must_wait(&other) => return failed(words(&other)),
                _ if begun.elapsed() > TIMEOUT
                    || self.bench.waiting.is_abandoned.load(Ordering::Acquire) =>
                {
                    return Err(Trouble::Failed(IoError::Silent));
                }
                _ => std::thread::sleep(PAUSE),
            }
            self.bench.defend(true).map_err(Trouble::Lost)?;
        }
    }
}

/// Why a request was not carried out.
#[derive(Debug)]
enum Trouble {
    /// This request alone.
    Failed(IoError),
    /// The disk is gone.
    Lost(String),
}

#[cfg(test)]
mod tests;
