//! Doubt: the waiting period for a node that returns to a witness on another machine.
//!
//! While the node could not reach it, the witness may have been rolled back to an older state,
//! which lacks the newest promises and views. The node therefore gets nothing from the witness
//! until every lease that the witness may have granted to other nodes has expired. A node that used
//! it within one lease duration continues at once, because no other node can have taken over
//! meanwhile.

use std::time::Duration;

use wolfpack_types::register::RegisterFailure;
use wolfpack_types::{Instant, Rule, Times};

use super::Register;
use super::stages::Outcome;

/// Time between two writes of an idle node. Only writes make an old state of the witness
/// recognisable, and a node stores its newest mark no more often.
const MARK_PERIOD: Duration = Duration::from_secs(10);

/// What speaks for and against the state that is there.
#[derive(Debug, Default)]
pub(super) struct Doubt {
    /// When the present session began, if the witness is on another machine.
    opened: Option<Instant>,
    /// When the last job was begun that no other node's slot has spoken against.
    served: Option<Instant>,
    /// When a renewal last wrote in this session.
    marked: Option<Instant>,
}

impl Doubt {
    pub(super) const fn reopened(&mut self, now: Instant) {
        (self.opened, self.marked) = (Some(now), None);
    }

    pub(super) const fn marks(&mut self, now: Instant) {
        self.marked = Some(now);
    }

    /// Whether the witness is on another machine, and this node has written to it lately.
    pub(super) fn has_fresh_mark(&self, now: Instant) -> bool {
        self.opened.and(self.marked).is_some_and(|at| now < at + MARK_PERIOD)
    }

    /// A job that was begun then came to its end.
    pub(super) const fn served(&mut self, begun: Instant) {
        self.served = Some(begun);
    }

    fn lasts(&self, now: Instant, lease: Duration) -> bool {
        let goes_on = self.served.is_some_and(|at| now < at + lease);
        !goes_on && self.opened.is_some_and(|at| now < at + Times::drifted(lease))
    }
}

impl Register {
    /// Whether nothing is to be got from this witness now.
    pub(super) fn in_doubt(&self, now: Instant) -> bool {
        // Where nobody has promised anything yet, nothing can be missing. Who only leaves takes nothing.
        let matters = self.newest.any() && !self.config.views_only;
        matters
            && self.config.rules.holds(Rule::WitnessDoubt)
            && self.doubt.lasts(now, self.config.times.register_lease)
    }

    /// Before a job that takes something: a vote, or room for an update.
    pub(super) fn no_doubt(&self, now: Instant) -> Outcome<()> {
        const WHY: &str = "this node has not used it for a while, and waits until leases that others may have from it \
                           are over";
        if self.in_doubt(now) { Err(RegisterFailure::Io(WHY.into())) } else { Ok(()) }
    }
}
