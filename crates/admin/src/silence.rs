//! Silences: problems that a person has acknowledged, and mutes that end by themselves.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::event::Severity;

/// Has a record for each [`Silence`].
pub const KEY: &str = "ClusterSilences";
pub const SILENCES_MAX: usize = 200;
pub const TEXT_BYTES_MAX: usize = 500;
pub const MUTE_DAYS_MAX: u64 = 366;
/// The clocks of nodes may differ by so much.
const CLOCK_SKEW_S: u64 = 600;

/// An acknowledgement or a mute.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Silence {
    /// The `id` of a problem. A mute may have its first parts instead, such as a code; empty: all messages.
    pub problem: String,
    pub by: String,
    pub comment: String,
    /// When a mute ends, in seconds since 1970. None: an acknowledgement, which ends with its problem.
    pub until_s: Option<u64>,
    /// When a mute was made, by the same clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_s: Option<u64>,
    /// A graver problem is not covered.
    pub severity: Severity,
    /// For an acknowledged difference between nodes: its `sides` at that time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sides: Vec<String>,
}

impl Silence {
    /// A mute from the future was made under a wrong clock, and would last until that time comes.
    #[must_use]
    pub fn is_over(&self, now_s: u64) -> bool {
        self.until_s.is_some_and(|end| {
            let from_s = self.from_s.unwrap_or_else(|| end.saturating_sub(MUTE_DAYS_MAX * 86_400));
            end <= now_s || from_s > now_s + CLOCK_SKEW_S
        })
    }

    #[must_use]
    pub fn covers(&self, id: &str, severity: Severity) -> bool {
        let is_below = |rest: &str| self.problem.is_empty() || rest.starts_with('/');
        let fits = |rest: &str| rest.is_empty() || self.until_s.is_some() && is_below(rest);
        severity <= self.severity && id.strip_prefix(&self.problem).is_some_and(fits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mute_from_a_clock_that_is_years_ahead_is_over() {
        let is_over = |from_s, until_s: u64| {
            let record = serde_json::json!({
                "problem": "", "by": "", "comment": "", "severity": "error", "from_s": from_s, "until_s": until_s,
            });
            serde_json::from_value::<Silence>(record).unwrap().is_over(1000)
        };
        let years = 5 * 365 * 86_400;
        assert!(!is_over(Some(1060), 2000) && !is_over(None, 2000));
        assert!(is_over(Some(years), years + 600) && is_over(None, years));
        assert!(is_over(Some(90_000), 90_600));
    }
}
