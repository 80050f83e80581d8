//! Judges the standbys of a Redis primary by the age of the writes that they lack (R14). Pure.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use wolfpack_types::NodeId;

/// A standby that lacks an older write is no longer good.
const LAG_MAX: Duration = Duration::from_secs(3);
/// It must come so near to be good again. Standbys acknowledge once a second, so a narrower gap between
/// the two limits would let a steady lag pass them in turns.
const CAUGHT_UP: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Lag {
    /// The primary's offsets, each with a time by which it was reached. The oldest is first.
    offsets: VecDeque<(Instant, u64)>,
    /// The standbys that are near enough.
    pub(super) near: Vec<NodeId>,
}

impl Lag {
    pub(super) fn observe(&mut self, now: Instant, offset: u64) {
        self.offsets.push_back((now, offset));
        while self.offsets.get(1).is_some_and(|&(at, _)| at + LAG_MAX <= now) {
            self.offsets.pop_front();
        }
    }

    /// `acknowledged`: the offset of each standby that follows, as read after `now`.
    pub(super) fn judge(&mut self, now: Instant, acknowledged: &[(NodeId, u64)]) {
        let is_near = |&&(node, offset): &&(NodeId, u64)| {
            let age = if self.near.contains(&node) { LAG_MAX } else { CAUGHT_UP };
            // What the primary had at the first look may be of any age.
            let old = self.offsets.iter().rfind(|&&(at, _)| at + age <= now);
            old.or_else(|| self.offsets.front()).is_some_and(|&(_, due)| offset >= due)
        };
        self.near = acknowledged.iter().filter(is_near).map(|&(node, _)| node).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_is_near_until_it_lacks_an_old_write_and_again_when_it_has_caught_up() {
        let (mut lag, start, node) = (Lag::default(), Instant::now(), NodeId::new(2).unwrap());
        for (second, written, acknowledged, is_near) in [
            (0, 10, 0, false),
            (1, 20, 9, false),
            (2, 30, 20, true),
            (3, 40, 20, true),
            (4, 50, 21, true),
            (5, 60, 29, false),
            (6, 70, 59, false),
            (7, 70, 70, true),
            // Without writes it lacks nothing, however long that lasts.
            (600, 80, 70, true),
            (602, 80, 70, true),
            (603, 80, 70, false),
        ] {
            let now = start + Duration::from_secs(second);
            lag.judge(now, &[(node, acknowledged)]);
            lag.observe(now, written);
            assert_eq!(lag.near == [node], is_near, "after {second} s");
            assert!(lag.offsets.len() <= 4);
        }
    }
}
