//! The back-off of a keeper's attempts.

use std::time::Duration;

use wolfpack_types::Instant;

/// Spaces attempts further and further apart.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    first: Duration,
    longest: Duration,
    pause: Duration,
    next: Instant,
}

impl Pace {
    pub(super) const fn new(first_s: u64, longest_s: u64) -> Self {
        let first = Duration::from_secs(first_s);
        Self { first, longest: Duration::from_secs(longest_s), pause: first, next: Instant::ZERO }
    }

    /// Whether an attempt is due, which then counts as made.
    pub(super) fn attempt(&mut self, now: Instant) -> bool {
        if now < self.next {
            return false;
        }
        // After a long quiet the trouble is a new one.
        if now.since(self.next) > self.longest {
            self.pause = self.first;
        }
        self.next = now + self.pause;
        self.pause = (self.pause * 2).min(self.longest);
        true
    }

    pub(super) const fn reset(&mut self) {
        (self.pause, self.next) = (self.first, Instant::ZERO);
    }
}
