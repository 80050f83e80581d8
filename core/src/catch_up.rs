//! Catch-up: sends the database to a lagging node before it joins (P9). A large database is sent in
//! pieces while updates continue, followed by the updates committed since. The node is admitted to
//! a view only when little is missing.
//!
//! The receiver is in no installed view. It durably replaces its database and log with the
//! transferred state and changes nothing else: its record (promise, accepted view) stays as it is.
//! This is safe because a transfer contains only *committed* updates and reaches at least as far as
//! the receiver's own log (checked at its start and again at its end). So it includes every
//! committed update that the receiver held as a replica of any view, except those that a forced
//! quorum has lost. See `docs/internals/database.md`.
//!
//! ```text
//!  sender  --Begin--> --Rows 1..n--> --End--> --Entries ...-->   receiver
//!          <------- Ack of each, when it is durable there --------
//! ```
//!
//! One message is in flight at a time. If it is not acknowledged in time, the transfer is abandoned
//! and restarted.

use std::time::Duration;

use wolfpack_database::Database;
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::peer::{CopyMessage, PeerMessage};
use wolfpack_types::store::{CopyStep, Persist};
use wolfpack_types::update::LogEntry;
use wolfpack_types::{Ballot, Instant, NodeId, NodeInc, Seq};

use crate::Core;
use crate::durable::After;
use crate::log::Log;

/// A database up to this size goes along with an Accept; a larger one goes ahead of it.
const INLINE_BYTES: usize = 1 << 20;
/// Bytes of rows, or entries, of one message.
const PIECE_BYTES: usize = 512 << 10;
/// Entries of one message.
const PIECE_ENTRIES: usize = 1000;
/// A node that lacks no more than this is near enough to be let in.
const NEAR: u64 = 256;
/// An acknowledgement that takes longer does not come.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The copies under way.
#[derive(Debug)]
pub(crate) struct Copies {
    /// One that goes to a node at the door, and one that comes here.
    sending: Option<Sending>,
    receiving: Option<Receiving>,
    /// Number of the newest one that was sent.
    last: u64,
    inline_bytes: usize,
}

impl Default for Copies {
    fn default() -> Self {
        Self { sending: None, receiving: None, last: 0, inline_bytes: INLINE_BYTES }
    }
}

impl Copies {
    /// Whether a database of so many bytes goes ahead of an Accept, in pieces.
    pub(crate) const fn go_ahead(&self, bytes: usize) -> bool {
        bytes > self.inline_bytes
    }

    /// What comes here is of no use any more.
    pub(crate) fn stop_receiving(&mut self) {
        self.receiving = None;
    }
}

/// A copy that this node sends.
#[derive(Debug)]
struct Sending {
    to: NodeInc,
    id: u64,
    rows: std::vec::IntoIter<(String, Vec<u8>)>,
    digest: u64,
    /// Number of the message under way.
    number: u32,
    /// Rows and End are through: the receiver stands here.
    at: (Ballot, Seq),
    ended: bool,
    since: Instant,
}

impl Sending {
    /// The piece after the one that was acknowledged; none when the receiver is near.
    fn next(&mut self, now: Instant, log: &Log, committed: Seq) -> Option<CopyMessage> {
        self.number += 1;
        self.since = now;
        let id = self.id;
        let number = self.number;
        if self.ended {
            // Committed updates only: what is in the own database.
            let prev = self.at;
            let entries = log.some_after(prev.1, committed, PIECE_ENTRIES, PIECE_BYTES);
            let last = entries.last()?;
            if committed.0 - prev.1.0 <= NEAR / 2 {
                return None;
            }
            self.at = (last.ballot, last.seq);
            return Some(CopyMessage::Entries { id, number, prev, entries });
        }
        let mut rows = Vec::new();
        let mut bytes = 0;
        while bytes < PIECE_BYTES
            && let Some((key, row)) = self.rows.next()
        {
            bytes += key.len() + row.len();
            rows.push((key, row));
        }
        self.ended = rows.is_empty();
        Some(if self.ended {
            CopyMessage::End { id, number, digest: self.digest }
        } else {
            CopyMessage::Rows { id, number, rows }
        })
    }
}

/// A copy that this node receives.
#[derive(Debug)]
struct Receiving {
    from: NodeInc,
    id: u64,
    at: (Ballot, Seq),
    number: u32,
    /// What has come so far; none once it has been taken.
    database: Option<Database>,
}

impl Core {
    /// For tests and simulations: databases of more bytes than this go ahead of an Accept.
    pub fn copy_databases_above(&mut self, bytes: usize) {
        self.copies.inline_bytes = bytes;
    }

    /// Entries that a copy under way still needs start after this.
    pub(crate) fn copied_up_to(&self) -> Option<Seq> {
        self.copies.sending.as_ref().map(|s| s.at.1)
    }

    /// The node must be brought near before it can be in a view with this one: it lacks more than
    /// goes along with an Accept.
    pub(crate) fn is_far(&self, node: NodeId, committed: Seq) -> bool {
        let member = self.membership.installed.as_ref().is_none_or(|v| v.has_node(node));
        if member || committed >= self.database.seq() {
            return false;
        }
        let missing = self.database.seq().0 - committed.0;
        let large = self.copies.go_ahead(self.database.row_bytes());
        if self.log.reaches(committed) { missing > NEAR && large } else { large }
    }

    /// Each tick, at the leader or who stands in for it: who waits at the door and is far is brought near.
    pub(crate) fn copy_tick(&mut self, now: Instant) {
        let gone = |s: &Sending, core: &Self| {
            let inc = core.membership.peers.get(&s.to.node).map(|p| p.inc);
            inc != Some(s.to.inc) || now - s.since > TIMEOUT || !core.log.reaches(s.at.1)
        };
        if self.copies.sending.as_ref().is_some_and(|s| gone(s, self)) {
            self.copies.sending = None;
        }
        if self.copies.sending.is_some() || !(self.can_lead() || self.copies_for_votes()) {
            return;
        }
        let far = self.membership.peers.iter().find(|(n, p)| {
            p.reach == Reach::Up && !self.is_evicted(**n) && self.is_far(**n, p.standing.commit_seq)
        });
        if let Some(node) = far.map(|(&n, _)| n) {
            self.send_copy(now, node);
        }
    }

    /// The leader is lost, and those who are near have too few votes: the first member that is left brings others near.
    fn copies_for_votes(&self) -> bool {
        let m = &self.membership;
        let me = self.config.me;
        let heard = |who: &NodeInc| {
            let peer = m.peers.get(&who.node);
            *who == me || peer.is_some_and(|p| p.inc == who.inc && p.reach == Reach::Up)
        };
        m.back_offs.has_had_too_few()
            && m.installed.as_ref().is_some_and(|view| view.instances().find(heard) == Some(me))
    }

    /// Begins to copy the database to a node; nothing if a copy is under way.
    pub(crate) fn send_copy(&mut self, now: Instant, node: NodeId) {
        let Some(inc) = self.membership.peers.get(&node).map(|p| p.inc) else { return };
        if self.copies.sending.is_some() {
            return;
        }
        let snapshot = self.database.snapshot();
        let at = (snapshot.ballot, snapshot.seq);
        self.copies.last += 1;
        let id = self.copies.last;
        self.copies.sending = Some(Sending {
            to: NodeInc::new(node, inc),
            id,
            rows: snapshot.rows.into_iter(),
            digest: self.database.digest(),
            number: 0,
            at,
            ended: false,
            since: now,
        });
        let (ballot, seq) = at;
        let begin = CopyMessage::Begin { id, ballot, seq };
        self.send(node, PeerMessage::Copy(Box::new(begin)));
    }

    pub(crate) fn on_copy(&mut self, now: Instant, from: NodeInc, message: CopyMessage) {
        match message {
            CopyMessage::Begin { id, ballot, seq } => {
                if self.awaits_log_of(from.node) {
                    self.give_up(
                        now,
                        Duration::ZERO,
                        "this node receives the newest database first",
                    );
                }
                // A member takes no copy, and needs none: its log has all that was committed in its view. It only
                // did not know that, and the sender's log no longer reaches back so far.
                let logged = self.log.get(seq).is_some_and(|entry| entry.ballot == ballot);
                if self.membership.installed.is_some() && logged {
                    self.commit_to(now, seq);
                }
                self.copy_begins(from, id, (ballot, seq));
            }
            CopyMessage::Rows { id, number, rows } => self.copy_rows(from, id, number, rows),
            CopyMessage::End { id, number, digest } => {
                if self.copies.receiving.as_ref().is_some_and(|r| r.from == from) {
                    self.give_up(now, Duration::ZERO, "the newest database has arrived");
                }
                self.copy_ends(now, from, id, number, digest);
            }
            CopyMessage::Entries { id, number, prev, entries } => {
                self.copy_entries(now, from, id, number, prev, entries);
            }
            CopyMessage::Ack { id, number } => self.copy_acknowledged(now, from, id, number),
        }
        // An attempt of its own would end what comes here, again and again.
        if self.copies.receiving.as_ref().is_some_and(|r| r.from == from) {
            self.membership.back_offs.back_off_until(now + self.config.times.vote_budget);
        }
    }

    fn copy_acknowledged(&mut self, now: Instant, from: NodeInc, id: u64, number: u32) {
        let under_way = |s: &&mut Sending| s.to == from && s.id == id && s.number == number;
        let Some(sending) = self.copies.sending.as_mut().filter(under_way) else { return };
        match sending.next(now, &self.log, self.database.seq()) {
            Some(message) => self.send(from.node, PeerMessage::Copy(Box::new(message))),
            None => self.copies.sending = None,
        }
    }

    /// Only a node in no view, with nothing under way, takes a copy, and only one up to an update
    /// before which all that was committed in its own views stands.
    fn takes_copies(&self, (ballot, seq): (Ballot, Seq)) -> bool {
        // A later view began with all that was committed before it: what the own log has beyond
        // that never was. Without this, a node that alone has heard of updates would wait at the
        // door of a quiet cluster until that has made as many others.
        let later = ballot > self.membership.accepted_ballot();
        self.membership.installed.is_none()
            && self.membership.incoming.is_none()
            && self.membership.attempt.is_none()
            // A forced quorum may have lost the last updates of this database (P9).
            && (seq >= self.database.seq() || later && ballot.force > self.committed().0.force)
            && (later || seq >= self.log.last().1)
            && self.membership.record.accepted.as_ref().map(|v| v.ballot)
                == self.membership.queued.accepted.as_ref().map(|v| v.ballot)
    }

    fn copy_begins(&mut self, from: NodeInc, id: u64, at: (Ballot, Seq)) {
        if !self.takes_copies(at) {
            return;
        }
        let database = Some(Database::default());
        self.copies.receiving = Some(Receiving { from, id, at, number: 0, database });
        self.persist(
            Persist::Copy(CopyStep::Begin),
            After::Copied { to: from.node, id, number: 0 },
        );
    }

    /// The copy under way that this message continues.
    fn copy_in_hand(&mut self, from: NodeInc, id: u64, number: u32) -> Option<&mut Receiving> {
        let r = self.copies.receiving.as_mut()?;
        if r.from != from || r.id != id || r.number.checked_add(1) != Some(number) {
            return None;
        }
        r.number = number;
        Some(r)
    }

    fn copy_rows(&mut self, from: NodeInc, id: u64, number: u32, rows: Vec<(String, Vec<u8>)>) {
        let Some(r) = self.copy_in_hand(from, id, number) else { return };
        let Some(database) = &mut r.database else { return };
        if rows.iter().any(|(key, row)| database.take_row(key, row).is_err()) {
            self.copies.receiving = None;
            return;
        }
        let step = Persist::Copy(CopyStep::Rows { rows });
        self.persist(step, After::Copied { to: from.node, id, number });
    }

    fn copy_ends(&mut self, now: Instant, from: NodeInc, id: u64, number: u32, digest: u64) {
        let Some(r) = self.copy_in_hand(from, id, number) else { return };
        let at = r.at;
        let Some(database) = r.database.take().and_then(|d| d.taken(at).ok()) else {
            self.copies.receiving = None;
            return;
        };
        if database.digest() != digest || !self.takes_copies(at) {
            self.copies.receiving = None;
            return;
        }
        // What was applied before is older than the copy.
        let (ballot, seq) = at;
        let step = Persist::Copy(CopyStep::End { ballot, seq });
        self.persist(step, After::Copied { to: from.node, id, number });
        self.log = Log::new(at, []);
        self.database = database;
        self.updates.catch_up(seq);
        self.watches.replaced(seq, &mut self.out);
        self.manager_changed(now);
        self.publish_standing();
    }

    fn copy_entries(
        &mut self,
        now: Instant,
        from: NodeInc,
        id: u64,
        number: u32,
        prev: (Ballot, Seq),
        entries: Vec<LogEntry>,
    ) {
        let stands = prev == self.log.last() && prev.1 == self.database.seq();
        let follows = entries.iter().zip(prev.1.0 + 1..).all(|(e, seq)| e.seq.0 == seq);
        let Some(last) = entries.last().map(|e| (e.ballot, e.seq)) else { return };
        if !stands || !follows || !self.takes_copies(last) {
            return;
        }
        if self.copy_in_hand(from, id, number).is_none_or(|r| r.database.is_some()) {
            return;
        }
        for entry in &entries {
            self.log.push(entry.clone());
        }
        self.updates.catch_up(last.1);
        self.persist(Persist::Append { entries }, After::Copied { to: from.node, id, number });
        self.commit_to(now, last.1);
    }

    pub(crate) fn copied(&mut self, to: NodeId, id: u64, number: u32) {
        self.send(to, PeerMessage::Copy(Box::new(CopyMessage::Ack { id, number })));
    }
}
