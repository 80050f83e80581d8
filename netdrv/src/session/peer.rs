//! Session state of one peer: its keys, its current session, and the sessions that may replace it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_types::security::PublicKey;
use wolfpack_types::{Incarnation, Instant, NetworkId, NodeInc};

use super::Answer;
use crate::NodeKey;
use crate::handshake::Salt;
use crate::key::{Generation, Key};
use crate::replay::ReplayWindow;
use crate::seal::{MacKey, SealKey};

/// Answers to hellos that prove nothing new, per path and apart for the instance that is known and for
/// others: at most a burst of this many, then one in each pause. A flood of recorded hellos is not
/// made into a flood of answers, and those of the known instance do not keep a new one out.
pub(super) const ANSWER_BURST: u32 = 8;
pub(super) const ANSWER_PAUSE: Duration = Duration::from_millis(10);
/// A session is replaced after this time, or this many datagrams: whichever comes first.
pub(super) const REKEY_AGE: Duration = Duration::from_secs(3600);
pub(super) const REKEY_DATAGRAMS: u64 = 1 << 28;
/// Whoever can drop hellos keeps both sides from agreeing on new keys: the old ones end all the same.
pub(super) const SESSION_AGE_MAX: Duration = Duration::from_secs(3 * 3600);
/// How long datagrams of the former session are taken after the peer has used the present one.
pub(super) const GRACE: Duration = Duration::from_secs(5);

/// An agreement with one instance of a peer.
#[derive(Debug)]
#[cfg_attr(feature = "fuzz", derive(Clone))]
pub(super) struct Session {
    pub(super) instance: NodeInc,
    pub(super) salt: Salt,
    /// The two ephemeral keys: they name the session.
    pub(super) mine: PublicKey,
    pub(super) theirs: PublicKey,
    /// The cluster key that went into it from this side.
    pub(super) generation: Generation,
    pub(super) tag: u32,
    pub(super) send: SealKey,
    pub(super) receive: SealKey,
    pub(super) born: Instant,
    /// The peer has it too.
    pub(super) confirmed: bool,
    /// Its keys are not used any more; it still says which instance is known.
    pub(super) over: bool,
    /// A datagram of it has arrived.
    pub(super) used: Option<Instant>,
    pub(super) sent: u64,
    pub(super) counters: BTreeMap<NetworkId, u64>,
    pub(super) windows: BTreeMap<NetworkId, ReplayWindow>,
}

/// How many answers may still be sent on a path.
#[derive(Debug)]
#[cfg_attr(feature = "fuzz", derive(Clone))]
pub(super) struct Allowance {
    pub(super) left: u32,
    pub(super) since: Instant,
}

impl Allowance {
    pub(super) fn take(&mut self, now: Instant) -> bool {
        let gained = now.since(self.since).as_nanos() / ANSWER_PAUSE.as_nanos();
        if gained > 0 {
            let gained = u32::try_from(gained).unwrap_or(u32::MAX);
            self.left = self.left.saturating_add(gained).min(ANSWER_BURST);
            self.since = now;
        }
        let may = self.left > 0;
        self.left -= u32::from(may);
        may
    }
}

/// An ephemeral key that is offered.
#[derive(Debug)]
#[cfg_attr(feature = "fuzz", derive(Clone))]
pub(super) struct Offer {
    pub(super) key: NodeKey,
    /// The cluster key that goes with it.
    pub(super) generation: Generation,
}

#[derive(Debug)]
#[cfg_attr(feature = "fuzz", derive(Clone))]
pub(super) struct Peer {
    /// Its static key, and what ours and it make.
    pub(super) fixed: PublicKey,
    pub(super) shared: Key,
    pub(super) hello: Vec<(Generation, MacKey)>,
    /// Under which its guard speaks to this node.
    pub(super) guard: Vec<(Generation, MacKey)>,
    pub(super) offer: Option<Offer>,
    pub(super) current: Option<Session>,
    /// Agreed, but the peer may not have it yet: one that replaces `current`, with the same instance.
    pub(super) next: Option<Session>,
    /// What `next` was before another took its place. The peer was told of it, and may just have taken it up.
    pub(super) passed: Option<Session>,
    /// Agreed with another instance than that of `current`, which has not shown yet that it has the keys.
    pub(super) rival: Option<Session>,
    /// Replaced: takes what is late, and says nothing.
    pub(super) former: Option<Session>,
    /// For hellos of other instances, and of the known one.
    pub(super) answers: BTreeMap<NetworkId, [Allowance; 2]>,
    /// A new session is wanted before the present one is old.
    pub(super) renew: bool,
    /// Not a node any more: whatever it says is refused.
    pub(super) expelled: bool,
    /// Instances up to this one are over, whatever they say: the streams with them were given up.
    pub(super) floor: Option<Incarnation>,
}

impl Peer {
    pub(super) fn new(
        fixed: PublicKey,
        shared: Key,
        networks: &BTreeSet<NetworkId>,
        now: Instant,
    ) -> Self {
        let allowance = || Allowance { left: ANSWER_BURST, since: now };
        let answers = networks.iter().map(|&network| (network, [allowance(), allowance()]));
        Self {
            fixed,
            shared,
            hello: Vec::new(),
            guard: Vec::new(),
            offer: None,
            current: None,
            next: None,
            passed: None,
            rival: None,
            former: None,
            answers: answers.collect(),
            renew: false,
            expelled: false,
            floor: None,
        }
    }

    /// From when on hellos are to be sent.
    pub(super) fn greets_from(&self) -> Option<Instant> {
        let Some(current) = &self.current else {
            return (!self.expelled).then_some(Instant::ZERO);
        };
        let untold = self.rival.as_ref().is_some_and(|rival| !rival.confirmed);
        let now = !current.confirmed || self.next.is_some() || untold || self.renew;
        Some(if now { Instant::ZERO } else { current.ends() })
    }

    /// What the time has brought.
    pub(super) fn age(&mut self, now: Instant) {
        if let Some(current) = &mut self.current {
            current.over |= now >= current.born + SESSION_AGE_MAX;
        }
        // It was told often enough. If it has missed it all, it asks by itself.
        if let Some(rival) = self.rival.as_mut().filter(|rival| now >= rival.born + GRACE) {
            rival.confirmed = true;
        }
    }

    /// Nothing that was agreed or offered holds any more.
    pub(super) fn forget(&mut self) {
        (self.current, self.next, self.rival) = (None, None, None);
        (self.former, self.passed, self.offer) = (None, None, None);
    }

    pub(super) fn has_generation(&self, generation: Generation) -> bool {
        self.hello.iter().any(|(name, _)| *name == generation)
    }

    /// The session of which hellos are still to be repeated.
    pub(super) fn unconfirmed(&self) -> Option<&Session> {
        let untold = |session: &&Session| !session.confirmed && !session.over;
        let current = self.current.as_ref().filter(untold);
        let rival = self.rival.as_ref().filter(untold);
        let session = rival.or(self.next.as_ref()).or(current);
        session.filter(|session| self.has_generation(session.generation))
    }

    /// The peer is known to have the session of these ephemeral keys.
    pub(super) fn confirm(&mut self, mine: &PublicKey, theirs: &PublicKey) {
        if self.next.as_ref().is_some_and(|next| next.is(mine, theirs)) {
            self.former = std::mem::replace(&mut self.current, self.next.take());
        } else if self.next.is_some()
            && let Some(passed) = self.passed.take_if(|passed| passed.is(mine, theirs))
        {
            self.former = self.current.replace(passed);
        }
        for session in [&mut self.current, &mut self.rival].into_iter().flatten() {
            session.confirmed |= session.is(mine, theirs);
        }
    }
}

impl Session {
    pub(super) fn is(&self, mine: &PublicKey, theirs: &PublicKey) -> bool {
        self.mine == *mine && self.theirs == *theirs
    }

    pub(super) fn holds(&self, now: Instant) -> bool {
        !self.over && now < self.born + SESSION_AGE_MAX
    }

    /// When it should be replaced.
    pub(super) fn ends(&self) -> Instant {
        if self.sent >= REKEY_DATAGRAMS { self.born } else { self.born + REKEY_AGE }
    }

    /// What is said to a peer that may not have it yet.
    pub(super) fn answer(&self) -> Answer {
        Answer {
            offer: self.mine,
            generation: self.generation,
            echo: self.theirs,
            wants_answer: false,
            agreed: true,
        }
    }
}
