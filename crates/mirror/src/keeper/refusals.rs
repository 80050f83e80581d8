//! Counts how often DRBD has ended the search of a copy that was to give way to the chosen one (P12, M4).
//!
//! The kernel tells only its log that two copies are unrelated. All that the keeper, which drives this, can see is a
//! device that has stopped searching unasked.

use super::Step;
use crate::device::Link;

/// One refusal may be a stranger's at the port, or that of a peer which has just lost its volume.
const ENOUGH: u8 = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Search {
    None,
    /// The order may have failed.
    Ordered,
    Seen,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Refusals {
    search: Search,
    in_a_row: u8,
}

impl Refusals {
    pub(super) const NONE: Self = Self { search: Search::None, in_a_row: 0 };

    /// Takes a look at the device in. Whether it shows a new refusal.
    pub(super) const fn look(&mut self, link: Link) -> bool {
        match (link, self.search) {
            (Link::Up { .. }, _) => *self = Self::NONE,
            (Link::Searching, Search::Ordered) => self.search = Search::Seen,
            (Link::Off, Search::Seen) => {
                *self = Self { search: Search::None, in_a_row: self.in_a_row.saturating_add(1) };
                return true;
            }
            _ => {}
        }
        false
    }

    /// The keeper takes this step.
    pub(super) const fn follow(&mut self, step: Step) {
        match step {
            Step::Connect { discard: true } => self.search = Search::Ordered,
            Step::Connect { discard: false }
            | Step::Disconnect
            | Step::Withdraw
            | Step::Close
            | Step::Down
            | Step::Up
            | Step::Forget => {
                *self = Self::NONE;
            }
            _ => {}
        }
    }

    pub(super) const fn persist(self) -> bool {
        self.in_a_row >= ENOUGH
    }
}
