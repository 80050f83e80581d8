//! Limits how often something of one party is logged, so that it cannot flood a log or hide others. The next entry that
//! is logged says how many were left out.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Further parties are not logged until one of these is quiet.
const PARTIES_MAX: usize = 256;

/// So many entries of each party in a period.
#[derive(Debug)]
pub struct Ration {
    most: u32,
    period: Duration,
    parties: BTreeMap<String, Party>,
}

#[derive(Debug)]
struct Party {
    since: Instant,
    logged: u32,
    left_out: u64,
}

impl Ration {
    #[must_use]
    pub const fn new(most: u32, period: Duration) -> Self {
        Self { most, period, parties: BTreeMap::new() }
    }

    /// Counts an entry. Some: it is to be logged, and so many before it were not.
    pub fn one_more(&mut self, now: Instant, party: &str) -> Option<u64> {
        if self.parties.len() >= PARTIES_MAX && !self.parties.contains_key(party) {
            self.parties.retain(|_, party| now - party.since < self.period);
            if self.parties.len() >= PARTIES_MAX {
                return None;
            }
        }
        let new = Party { since: now, logged: 0, left_out: 0 };
        let party = self.parties.entry(party.into()).or_insert(new);
        if now - party.since >= self.period {
            (party.since, party.logged) = (now, 0);
        }
        if party.logged == self.most {
            party.left_out += 1;
            return None;
        }
        party.logged += 1;
        Some(std::mem::take(&mut party.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_party_fills_the_log_or_hides_another() {
        let period = Duration::from_secs(60);
        let (mut ration, now) = (Ration::new(5, period), Instant::now());
        assert_eq!((0..100).filter_map(|_| ration.one_more(now, "anna")).count(), 5);
        assert_eq!(ration.one_more(now, "berta"), Some(0));
        assert_eq!(ration.one_more(now + period, "anna"), Some(95));
        assert_eq!(ration.one_more(now + period, "anna"), Some(0));
        let many = (0..1000).filter_map(|n| ration.one_more(now + period, &format!("user{n}")));
        assert_eq!(many.count(), PARTIES_MAX - 1);
        assert_eq!(ration.one_more(now + 2 * period, "user999"), Some(0));
    }
}
