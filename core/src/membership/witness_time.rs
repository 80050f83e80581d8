//! Checks whether a witness on another machine answers fast enough for a failover. Pure.

use std::time::Duration;

use wolfpack_types::Times;

/// Shorter response times are not reported, unless they reach the limit.
const NOTABLE: Duration = Duration::from_millis(20);

/// Describes a witness that answers after `took`. Returns `None` if it is fast.
pub(super) fn in_words(took: Duration, times: &Times) -> Option<String> {
    let most = times.witness_answer();
    if took < NOTABLE.min(most) {
        return None;
    }
    let took = took.as_millis();
    let most = most.as_millis();
    let advice = if took <= most { "" } else { ": raise 'lease_ms', or use the profile 'wan'" };
    Some(format!(
        "The witness answers after {took} ms. Within {most} ms, a node that takes over keeps its own groups running\
         {advice}."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_witness_is_compared_with_what_the_lease_leaves() {
        let words = |ms, times| in_words(Duration::from_millis(ms), times);
        assert_eq!(words(1, &Times::STANDARD), None);
        let good = words(150, &Times::STANDARD).unwrap();
        assert!(good.contains("after 150 ms. Within 183 ms") && !good.contains("raise"), "{good}");
        let slow = words(300, &Times::STANDARD).unwrap();
        assert!(slow.contains("raise 'lease_ms'"), "{slow}");
        assert!(!words(300, &Times::WAN).unwrap().contains("raise"));
        assert!(words(15, &Times::TURBO).unwrap().contains("raise"));
    }
}
