//! Notices that a primary's log does not reach its standby, although both servers call the line good.

use std::time::Duration;

use crate::engine::{field, number};
use crate::process::Stopwatch;

pub(super) const STATE: &str = "SELECT @@gtid_domain_id AS domain, variable_value AS acknowledged, \
    (SELECT count(*) FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%') AS waiting \
    FROM information_schema.global_status WHERE variable_name = 'RPL_SEMI_SYNC_MASTER_YES_TX'";
/// A large transaction takes seconds to send.
const STALL: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The domain and the sequence number of the last GTID.
    logged: (u64, u64),
    /// The count of acknowledged commits, and for how long further ones have waited.
    acknowledged: (u64, Stopwatch),
}

impl Progress {
    /// Whether `RESET MASTER` has run since the last look.
    pub(super) fn has_gone_back(&mut self, state: &str) -> bool {
        let domain = number(state, "domain");
        let own = field(state, "position")
            .split(',')
            .find(|gtid| gtid.starts_with(&format!("{domain}-")));
        let sequence = own.and_then(|gtid| gtid.rsplit('-').next()?.parse().ok()).unwrap_or(0);
        let former = std::mem::replace(&mut self.logged, (domain, sequence));
        former.0 == domain && sequence < former.1
    }

    pub(super) fn is_stalled(&mut self, state: &str) -> bool {
        let count = number(state, "acknowledged");
        if number(state, "waiting") == 0 || count != self.acknowledged.0 {
            self.acknowledged = (count, Stopwatch::default());
        }
        self.acknowledged.1.elapsed() > STALL
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_lower_number_in_the_own_domain_is_a_reset() {
        let mut progress = super::Progress::default();
        for (domain, position, is_reset) in [
            (1, "10-1-99,1-2-9", false),
            (1, "1-1-10", false),
            (1, "1-1-2", true),
            (0, "0-1-1,1-1-2", false),
            (0, "", true),
        ] {
            let state = format!("domain: {domain}\nposition: {position}");
            assert_eq!(progress.has_gone_back(&state), is_reset, "{position}");
        }
    }
}
