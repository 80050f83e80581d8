//! When a provider's script is called, and with which verb. Pure.

use std::time::Duration;

use wolfpack_types::Instant;

/// A former owner's call cannot be recalled, so the target is watched closely for so long.
const WATCH: Duration = Duration::from_mins(2);
const SELDOM: Duration = Duration::from_mins(1);
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));
/// Providers apply a call later. It is repeated after this time, and then after twice as long each time.
const APPLIED_WITHIN: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verb {
    Get,
    Set,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Answer {
    Accepted,
    Here,
    Elsewhere,
    Failed,
}

#[derive(Default)]
pub(super) struct Schedule {
    /// Each counts from the last time that the target was right.
    failures: u32,
    sets: u32,
    misses: u32,
    set_again_at: Instant,
    right_since: Option<Instant>,
}

fn doubled(first: Duration, times: u32) -> Duration {
    (first * (1 << times.min(16))).min(PAUSE.1)
}

impl Schedule {
    /// The pause before the next call, and its verb.
    pub(super) fn after(
        &mut self,
        now: Instant,
        answer: Answer,
        interval: Duration,
    ) -> (Duration, Verb) {
        match answer {
            Answer::Here => {
                *self = Self { right_since: self.right_since.or(Some(now)), ..Self::default() };
                let is_settled = self.right_since.is_some_and(|since| now.since(since) >= WATCH);
                (if is_settled { interval.max(SELDOM) } else { interval }, Verb::Get)
            }
            Answer::Accepted => {
                (self.set_again_at, self.sets) =
                    (now + doubled(APPLIED_WITHIN, self.sets), self.sets + 1);
                (Duration::ZERO, Verb::Get)
            }
            Answer::Elsewhere if now >= self.set_again_at => {
                self.right_since = None;
                (Duration::ZERO, Verb::Set)
            }
            Answer::Elsewhere => {
                self.misses += 1;
                (doubled(PAUSE.0, self.misses - 1).min(interval), Verb::Get)
            }
            // A call that has failed may have been applied. But reads alone may be failing.
            Answer::Failed => {
                self.failures += 1;
                let is_blind =
                    self.right_since.is_none() && self.sets == 0 && self.failures.is_multiple_of(2);
                (doubled(PAUSE.0, self.failures), if is_blind { Verb::Set } else { Verb::Get })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Answer::{Accepted, Elsewhere, Failed, Here};
    use super::Verb::{Get, Set};
    use super::*;

    #[test]
    fn only_a_wrong_or_unknown_target_is_set() {
        let mut schedule = Schedule::default();
        for (at_s, answer, pause_ms, verb) in [
            (0, Failed, 500, Get),
            (1, Failed, 1000, Set),
            (2, Accepted, 0, Get),
            (3, Elsewhere, 250, Get),
            (6, Elsewhere, 0, Set),
            (6, Accepted, 0, Get),
            (13, Elsewhere, 500, Get),
            (14, Here, 2000, Get),
            (20, Failed, 500, Get),
            (21, Failed, 1000, Get),
            (133, Here, 2000, Get),
            (134, Here, 60_000, Get),
            (194, Elsewhere, 0, Set),
            (194, Accepted, 0, Get),
            (195, Here, 2000, Get),
        ] {
            let next = schedule.after(
                Instant::ZERO + Duration::from_secs(at_s),
                answer,
                Duration::from_secs(2),
            );
            assert_eq!(next, (Duration::from_millis(pause_ms), verb), "{at_s}");
        }
    }
}
