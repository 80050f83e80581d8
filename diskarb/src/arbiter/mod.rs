//! The arbiter of a data disk (protocol P4, P7): a pure state machine that acquires the disk for
//! one instance of a node, defends it every R, and reports its loss.
//!
//! ```text
//!  Claim ─▶ taking ─▶ Held ─every R─▶ check ─only our key─▶ Held
//!             │                        ├─ foreign key ─▶ PREEMPT it, under the lease (defence)
//!             ▼                        ├─ no keys (target restarted) ─▶ reacquire, under the lease
//!           Failed                     └─ our key is gone ─▶ Lost: never reacquired automatically
//! ```
//! At most one command is in flight, and none is sent after `Lost`, `Failed` or `Released`. With
//! each input the caller states whether the node still has authority (its lease) over the disk.
//! Without it the arbiter neither removes a key nor registers one. It reads no clock.

mod persistent;
mod reserve;
#[cfg(test)]
mod rig;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use wolfpack_types::disk::{DiskOp, DiskOutcome};
use wolfpack_types::disks::PrKey;
use wolfpack_types::register::{ChallengeStage, Exclusion};
use wolfpack_types::{ClusterId, Instant, NodeInc, Times};

use crate::sense::{not_now, words};
use persistent::Persistent;
use reserve::Reserve;

/// A command that ended with a unit attention or an abort is repeated at once so often: two resets
/// queue two attentions, a preemption one more.
const TRIES: u8 = 6;

/// A disk that is held may say "not now" for so long. Linux gives a request up after the same time.
pub const TIMEOUT: Duration = Duration::from_secs(180);
/// The same for a disk that is being taken: it outlasts a failover of the array's controllers.
const TIMEOUT_TO_TAKE: Duration = Duration::from_secs(40);

/// So often a disk without exclusion is asked whether it is ready: a target ends a session that does not
/// answer its pings (NOP-In), and a session in userspace answers them only while it is served.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// What is known of a holder that is met when taking a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Holder {
    /// It is a former owner whose end is proven or whose lease is over (P7): it is replaced at once.
    /// Whoever is no node of this cluster is challenged all the same.
    Former,
    /// Not known: it has the time to defend the disk.
    Unknown,
}

/// For whom a disk is taken, and how.
#[derive(Clone, Debug)]
pub struct Claim {
    pub cluster: ClusterId,
    pub instance: NodeInc,
    /// `Auto` is not known here: it was found out when the disk was added.
    pub exclusion: Exclusion,
    pub holder: Holder,
    pub times: Times,
}

/// One thing that happened.
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    /// Time has come, or nothing happened.
    Deadline,
    /// The command in flight has ended.
    Done { id: u64, outcome: DiskOutcome },
    /// Something says that reservations may have changed (a unit attention, an aborted command): the
    /// next defence is now.
    Look,
    /// A path to the disk came or went: its nexus is to be registered before it is used.
    PathsChanged,
    /// What was asked by [`Flow::Hold`] is so, or why it cannot be had.
    Quiet(Result<(), String>),
    /// The node was held a short while ago. The way to the disk may be the last thing to recover, so
    /// the silence so far does not count against the disk.
    Excuse,
    /// The disk is to be given up.
    Release,
}

/// One thing to do.
#[derive(Clone, PartialEq, Debug)]
pub enum Output {
    Disk {
        id: u64,
        op: DiskOp,
    },
    /// For the gate. [`Flow::Hold`] is answered by [`Input::Quiet`].
    Gate(Flow),
    Event(Event),
}

/// What becomes of the applications' requests. A disk that is lost is not said here: its gate is closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flow {
    /// They wait in the node, and none is under way to the disk.
    Hold,
    GoOn,
}

/// What became of the disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// It is this instance's; the gate may open (after the lease was looked at once more).
    Held,
    /// It could not be taken.
    Failed(Failure),
    /// It was held and is not any more, or that cannot be known any more. Nothing follows.
    Lost { why: String },
    /// It was given up as asked. Nothing follows.
    Released,
    /// A stage of a challenge, for the timeline.
    Challenge(ChallengeStage),
    /// A foreign key was found and removed.
    Defended { key: PrKey },
    /// The target had forgotten everything; the disk was taken anew under the lease.
    Retaken,
}

/// Why a disk could not be taken.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Failure {
    #[error("it is held by {0}, which defends its reservation")]
    Defended(String),
    #[error("{what} failed: {why}")]
    Io { what: &'static str, why: String },
    #[error("{0}")]
    Unusable(String),
    #[error("the node has no lease for it")]
    NoAuthority,
}

/// How one kind of exclusion goes on.
#[derive(Debug)]
enum Method {
    Persistent(Persistent),
    Reserve(Reserve),
    /// `none`: the disk is only asked whether it is there.
    Nothing,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Taking,
    Held,
    Releasing,
    Ended,
}

/// What all methods need.
#[derive(Debug)]
struct Common {
    claim: Claim,
    key: PrKey,
    state: State,
    outputs: VecDeque<Output>,
    flight: Option<(u64, DiskOp)>,
    number: u64,
    tries: u8,
    /// The command that was answered with "not now", and is repeated next.
    postponed: Option<DiskOp>,
    /// When the next defence begins, or a challenge's wait ends.
    next: Option<Instant>,
    /// A wait that begins with the input in hand.
    wait: Option<Duration>,
    /// Since when nothing is known of the disk any more.
    unknown_since: Option<(Instant, String)>,
    /// A unit attention came: registrations may have changed.
    attention: bool,
}

/// The arbiter of one disk.
#[derive(Debug)]
pub struct Arbiter {
    common: Common,
    method: Method,
}

impl Arbiter {
    /// Begins to take the disk: the first commands are outputs already.
    #[must_use]
    pub fn new(now: Instant, claim: Claim) -> Self {
        let key = PrKey::new(claim.cluster, claim.instance);
        let method = match claim.exclusion {
            Exclusion::Persistent => Method::Persistent(Persistent::default()),
            Exclusion::Reserve => Method::Reserve(Reserve::default()),
            Exclusion::None | Exclusion::Auto => Method::Nothing,
        };
        let common = Common {
            claim,
            key,
            state: State::Taking,
            outputs: VecDeque::new(),
            flight: None,
            number: 0,
            tries: 0,
            postponed: None,
            next: None,
            wait: None,
            unknown_since: None,
            attention: false,
        };
        let mut arbiter = Self { common, method };
        match &mut arbiter.method {
            Method::Persistent(method) => method.begin(&mut arbiter.common),
            Method::Reserve(method) => method.begin(&mut arbiter.common),
            Method::Nothing if arbiter.common.claim.exclusion == Exclusion::None => {
                arbiter.common.held(now);
            }
            Method::Nothing => arbiter.common.fail(Failure::Unusable(
                "exclusion 'auto' was never resolved: prove the disk ('wolfpack disk prove')"
                    .into(),
            )),
        }
        arbiter
    }

    /// One input. `authority`: whether the node may act on the disk now. Ends of commands that are
    /// not in flight are ignored.
    pub fn handle(&mut self, now: Instant, authority: bool, input: Input) {
        let common = &mut self.common;
        if common.state == State::Ended {
            return;
        }
        match input {
            Input::Done { id, outcome } => {
                let Some((sent, op)) = common.flight.take() else { return };
                if sent != id {
                    common.flight = Some((sent, op));
                    return;
                }
                self.done(now, authority, op, outcome);
            }
            Input::Release => self.release(),
            Input::PathsChanged => {
                if let Method::Persistent(method) = &mut self.method {
                    method.paths_changed();
                    if common.state == State::Held {
                        common.next = Some(now);
                    }
                }
            }
            Input::Look => {
                common.attention = true;
                if common.state == State::Held && common.flight.is_none() {
                    common.next = Some(now);
                }
            }
            Input::Quiet(result) => {
                if let Method::Persistent(method) = &mut self.method {
                    method.quiet(common, now, authority, result);
                }
            }
            Input::Excuse => {
                if let Some((since, _)) = &mut common.unknown_since {
                    *since = now;
                }
            }
            Input::Deadline => {}
        }
        let common = &mut self.common;
        if let Some(wait) = common.wait.take() {
            common.next = Some(now + wait);
        }
        let due = common.flight.is_none() && common.next.is_some_and(|at| at <= now);
        if due && common.state != State::Ended {
            common.next = None;
            if let Some(op) = common.postponed.take() {
                return self.resume(now, authority, op);
            }
            match &mut self.method {
                Method::Persistent(method) => method.due(common, now),
                Method::Reserve(method) => method.due(common),
                Method::Nothing => common.send(DiskOp::Test),
            }
        }
    }

    /// The next output.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.common.outputs.pop_front()
    }

    /// When to call again at the latest; none while a command is in flight.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        if self.common.flight.is_none() { self.common.next } else { None }
    }

    /// Whether the disk is held, as far as is known.
    #[must_use]
    pub fn held(&self) -> bool {
        self.common.state == State::Held
    }

    /// Whether the disk is held and has answered the last defence.
    #[must_use]
    pub fn confirmed(&self) -> bool {
        self.held() && self.common.unknown_since.is_none()
    }

    /// Repeats a postponed command. The lease under which it was first sent may have ended.
    fn resume(&mut self, now: Instant, authority: bool, op: DiskOp) {
        let common = &mut self.common;
        let why = "the node has no lease";
        match &mut self.method {
            _ if authority || matches!(op, DiskOp::PrIn(_) | DiskOp::Test) => common.send(op),
            _ if common.state == State::Taking => common.fail(Failure::NoAuthority),
            // It goes on reading the keys, and so learns of a loss.
            Method::Persistent(method) => method.failed(common, now, &op, why),
            _ => {
                common.unknown(now, why);
                common.postponed = Some(op);
            }
        }
    }

    fn done(&mut self, now: Instant, authority: bool, op: DiskOp, outcome: DiskOutcome) {
        let common = &mut self.common;
        let again = match outcome {
            DiskOutcome::UnitAttention { .. } => {
                common.attention = true;
                true
            }
            DiskOutcome::Aborted => true,
            _ => false,
        };
        if again && common.tries < TRIES {
            common.tries += 1;
            common.repeat(op);
            return;
        }
        if common.state == State::Releasing {
            // Whatever it says: a registration that stays is preempted by the next owner.
            common.state = State::Ended;
            common.event(Event::Released);
            return;
        }
        if not_now(&outcome) {
            common.unknown(now, &format!("{}: {}", op.name(), words(&outcome)));
            common.postponed = Some(op);
            return;
        }
        match &mut self.method {
            Method::Persistent(method) => method.ended(common, now, authority, &op, outcome),
            Method::Reserve(method) => method.ended(common, now, authority, &op, outcome),
            Method::Nothing => match outcome {
                DiskOutcome::Good(_) => {
                    common.held(now);
                    common.next = Some(now + ASK_EVERY);
                }
                other => common.unknown(now, &words(&other)),
            },
        }
    }

    fn release(&mut self) {
        let common = &mut self.common;
        // The end of a command in flight is not awaited: its number is forgotten.
        common.flight = None;
        common.next = None;
        let op = match &self.method {
            Method::Persistent(method) => method.releasing(common),
            Method::Reserve(_) => Some(DiskOp::Release),
            Method::Nothing => None,
        };
        match op {
            Some(op) => {
                common.state = State::Releasing;
                common.send(op);
            }
            None => {
                common.state = State::Ended;
                common.event(Event::Released);
            }
        }
    }
}

impl Common {
    fn send(&mut self, op: DiskOp) {
        self.tries = 0;
        self.repeat(op);
    }

    fn repeat(&mut self, op: DiskOp) {
        assert!(self.flight.is_none(), "one command in flight at most");
        self.number += 1;
        self.flight = Some((self.number, op.clone()));
        self.outputs.push_back(Output::Disk { id: self.number, op });
    }

    fn event(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }

    fn fail(&mut self, why: Failure) {
        self.state = State::Ended;
        self.next = None;
        self.event(Event::Failed(why));
    }

    fn lose(&mut self, why: impl Into<String>) {
        self.state = State::Ended;
        self.next = None;
        self.event(Event::Lost { why: why.into() });
    }

    /// The disk is held as of now; the next defence is R later.
    fn held(&mut self, now: Instant) {
        self.unknown_since = None;
        if self.state == State::Taking {
            self.state = State::Held;
            self.event(Event::Held);
        }
        self.next = Some(now + self.claim.times.reserve_renew);
    }

    /// The disk has said nothing about its reservation, and is asked again after a pause.
    fn unknown(&mut self, now: Instant, why: &str) {
        let (since, first) =
            self.unknown_since.get_or_insert_with(|| (now, why.to_owned())).clone();
        if self.state == State::Taking && now.since(since) > TIMEOUT_TO_TAKE {
            self.fail(Failure::Io { what: "taking the disk", why: first });
        } else if now.since(since) > TIMEOUT {
            self.lose(format!("it has not answered for {} s ({first})", TIMEOUT.as_secs()));
        } else {
            self.next = Some(now + self.claim.times.reserve_renew);
        }
    }

    /// A challenge's wait for a holder that is a node of a cluster with the same times.
    fn challenge_wait(&self) -> Duration {
        self.claim.times.challenge_wait()
    }
}
