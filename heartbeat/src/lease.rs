//! This node's lease (P6), computed from the grants of the voters and the witness register.
//!
//! The lease lasts while it is backed by more than half of the votes of every table in force. Each
//! grant counts from a time *before* it was given (the send time of the acknowledged heartbeat or
//! renewal), so the lease never outlasts the bound that the voters remember.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_types::heartbeat::LeaseTerms;
use wolfpack_types::{Instant, NodeId, Rule, Rules, Times, VoteTable};

/// The grants received, and the end of the lease that follows from them.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    me: NodeId,
    lease: Duration,
    short_lease: Duration,
    register_lease: Duration,
    terms: LeaseTerms,
    /// When the detector last ran. This node's own vote counts from then, so a stalled detector
    /// stops granting to itself.
    own: Instant,
    /// Per voter: the send time of the newest heartbeat of this node that it acknowledged.
    granted: BTreeMap<NodeId, Instant>,
    /// The same for heartbeats that asked for a short lease; `None` while those do not count.
    granted_short: Option<BTreeMap<NodeId, Instant>>,
    /// Send time of the last heartbeat that asked for a short lease. All before it count as short.
    last_short: Option<Instant>,
    /// Send time of the newest successful renewal at the register.
    register: Option<Instant>,
    /// When the last pause was detected. Grants for earlier send times do not count.
    floor: Instant,
    end: Instant,
    /// How far short grants that were dropped had reached under the present terms. Never in the future.
    reached: Instant,
    /// `end` must be recomputed.
    stale: bool,
    /// Scratch space for sorting grants, kept to reuse its allocation.
    grants: Vec<(Instant, u32)>,
}

impl Lease {
    pub(crate) fn new(me: NodeId, times: &Times, now: Instant) -> Self {
        Self {
            me,
            lease: times.lease,
            short_lease: times.shortened().lease,
            granted_short: None,
            last_short: None,
            register_lease: times.register_lease,
            terms: LeaseTerms::default(),
            own: now,
            granted: BTreeMap::new(),
            register: None,
            floor: Instant::ZERO,
            end: Instant::ZERO,
            reached: Instant::ZERO,
            stale: false,
            grants: Vec::new(),
        }
    }

    pub(crate) fn terms(&self) -> &LeaseTerms {
        &self.terms
    }

    pub(crate) fn end(&self) -> Instant {
        self.end
    }

    /// Renews this node's own vote: the detector is running at `now`.
    pub(crate) fn tick(&mut self, now: Instant) {
        self.own = self.own.max(now);
        self.stale = true;
    }

    pub(crate) fn set_terms(&mut self, terms: LeaseTerms) {
        // A grant from one register does not bind another (P5).
        if self.terms.witness != terms.witness {
            self.register = None;
        }
        self.terms = terms;
        self.reached = Instant::ZERO;
        self.stale = true;
    }

    /// Records that a heartbeat sent at `now` asks for a short lease (H8).
    pub(crate) fn asked_short(&mut self, now: Instant) {
        self.last_short = Some(now);
        self.granted_short.get_or_insert_default();
    }

    pub(crate) fn counts_short(&self) -> bool {
        self.granted_short.is_some()
    }

    /// Stops counting short grants if the lease no longer needs them, so that it has the long margin.
    /// The last long grant may be days old, and a survivor counts its race from the end (T4), so an end
    /// that has passed stays.
    pub(crate) fn drop_short(&mut self, now: Instant, rules: &Rules) {
        let Some(short) = self.granted_short.take() else { return };
        if now.max(self.compute()) < self.end {
            self.granted_short = Some(short);
        } else if rules.holds(Rule::EndStays) {
            self.reached = self.end.min(now);
        }
    }

    /// Records that `voter` acknowledged the heartbeat that this node sent at `clock`.
    pub(crate) fn grant(&mut self, voter: NodeId, clock: Instant) {
        if clock < self.floor {
            return;
        }
        let short = Some(clock) <= self.last_short;
        let granted = if short { self.granted_short.as_mut() } else { Some(&mut self.granted) };
        let Some(granted) = granted else { return };
        let newest = granted.entry(voter).or_insert(clock);
        *newest = clock.max(*newest);
        self.stale = true;
    }

    /// Records that the register granted the renewal sent at `sent`.
    pub(crate) fn grant_register(&mut self, sent: Instant) {
        if sent < self.floor {
            return;
        }
        self.register = self.register.max(Some(sent));
        self.stale = true;
    }

    /// Drops all grants after a pause. The local clock was stopped, so they expire earlier than it
    /// shows, by an unknown amount. Grants that arrive later for send times before `now` are
    /// ignored as well.
    pub(crate) fn forget(&mut self, now: Instant) {
        self.floor = now;
        self.reached = Instant::ZERO;
        self.granted.clear();
        self.granted_short.iter_mut().for_each(BTreeMap::clear);
        self.register = None;
        self.stale = true;
    }

    /// Recomputes the end of the lease. Returns whether it changed.
    pub(crate) fn evaluate(&mut self) -> bool {
        if !std::mem::take(&mut self.stale) {
            return false;
        }
        let end = self.compute().max(self.reached);
        std::mem::replace(&mut self.end, end) != end
    }

    fn compute(&mut self) -> Instant {
        let mut room = std::mem::take(&mut self.grants);
        let ends = self.terms.tables.iter().map(|table| self.end_under(table, &mut room));
        let end = ends.min().unwrap_or_default();
        self.grants = room;
        end
    }

    /// The end of the grant with which the votes of `table` first exceed half, newest grants first.
    fn end_under(&self, table: &VoteTable, grants: &mut Vec<(Instant, u32)>) -> Instant {
        let own = (self.own + self.lease, table.of(self.me));
        let voters = table.nodes.keys().filter(|&&voter| voter != self.me).filter_map(|voter| {
            let long = self.granted.get(voter).map(|&clock| clock + self.lease);
            let short = self.granted_short.as_ref().and_then(|granted| granted.get(voter));
            Some((long.max(short.map(|&clock| clock + self.short_lease))?, table.of(*voter)))
        });
        let register = self
            .register
            .filter(|_| self.terms.register_counts)
            .map(|sent| (sent + self.register_lease, u32::from(table.witness)));
        grants.clear();
        grants.extend(std::iter::once(own).chain(voters).chain(register));
        grants.sort_unstable_by(|a, b| b.cmp(a));
        let mut votes = 0;
        let all = table.total();
        for &mut (until, weight) in grants {
            votes += weight;
            if 2 * votes > all {
                return until;
            }
        }
        Instant::ZERO
    }

    /// Asserts that no grant is from the future or from before a pause, and that the lease does not
    /// exceed its longest term.
    pub(crate) fn check_invariants(&self, now: Instant) {
        assert!(self.own <= now, "own vote of the future");
        assert!(self.granted.values().all(|&clock| clock <= now), "grant of the future");
        let longest = self.lease.max(self.register_lease);
        assert!(self.granted.values().all(|&c| c >= self.floor), "grant from before a pause");
        assert!(self.end <= now + longest, "lease beyond its longest term");
    }
}
