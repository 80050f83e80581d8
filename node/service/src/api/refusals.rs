//! Rate-limits the events for denied requests, so that a user without rights cannot flood the event
//! log. A few per user are logged, and the next one logged says how many were suppressed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// In this time, so many of one user are told.
const PERIOD: Duration = Duration::from_secs(60);
const TOLD_MAX: u32 = 5;
/// More users than that at once are not told apart: those who came later are not told.
const USERS_MAX: usize = 64;
/// A user who asks no more is forgotten.
const FORGET: Duration = Duration::from_hours(1);

#[derive(Debug, Default)]
pub(super) struct Refusals {
    users: BTreeMap<String, User>,
}

#[derive(Debug)]
struct User {
    since: Instant,
    told: u32,
    untold: u64,
}

impl Refusals {
    /// One more of this user. Some: it is to be told, with so many before it that were not.
    pub(super) fn one_more(&mut self, now: Instant, user: &str) -> Option<u64> {
        self.users.retain(|_, user| now - user.since < FORGET);
        if self.users.len() >= USERS_MAX && !self.users.contains_key(user) {
            return None;
        }
        let user = self.users.entry(user.into()).or_insert(User { since: now, told: 0, untold: 0 });
        if now - user.since >= PERIOD {
            (user.since, user.told) = (now, 0);
        }
        if user.told == TOLD_MAX {
            user.untold += 1;
            return None;
        }
        user.told += 1;
        Some(std::mem::take(&mut user.untold))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_fills_the_log_and_nobody_hides_another() {
        let (mut refusals, now) = (Refusals::default(), Instant::now());
        let told = (0..100).filter(|_| refusals.one_more(now, "anna").is_some());
        assert_eq!(told.count(), 5);
        assert_eq!(refusals.one_more(now, "berta"), Some(0));
        assert_eq!(refusals.one_more(now + PERIOD, "anna"), Some(95));
        assert_eq!(refusals.one_more(now + PERIOD, "anna"), Some(0));
        let many = (0..100).filter_map(|n| refusals.one_more(now + PERIOD, &format!("user{n}")));
        assert_eq!(many.count(), USERS_MAX - 2);
        assert_eq!(refusals.one_more(now + PERIOD + FORGET, "user99"), Some(0));
    }
}
