//! Failback: returns a group to a preferred owner that has come back. The group's policy must ask
//! for it, the time must be within the allowed hours, and the node must have been stable for a
//! while. The number of failbacks per failover period is limited.
//!
//! Only groups moved by a node loss or a drain fail back. An administrator's move is a one-time
//! event and leaves no state that would undo it. A group that failed on a node is not sent back
//! there.

use std::time::Duration;

use wolfpack_database::{Database, failover_period_ms};
use wolfpack_types::event::Cause;
use wolfpack_types::objects::{Group, GroupState};
use wolfpack_types::policy::{Choice, Decision, Failback, Rejection};
use wolfpack_types::update::Update;
use wolfpack_types::{Incarnation, Instant, NodeId, NodeInc, Seq};

use super::Planner;

/// So long a node takes groups again before any goes back to it.
pub(super) const STABLE: Duration = Duration::from_secs(30);

/// When a member began to take groups, by the leader's clock, and at which update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Returned {
    pub inc: Incarnation,
    pub at: Instant,
    pub seq: Seq,
}

/// The wall clock where the leader stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LocalTime {
    /// Milliseconds since 1970.
    pub wall_ms: u64,
    /// What local time is ahead of UTC at this moment, summer time included.
    pub ahead_s: i32,
}

impl LocalTime {
    fn second_of_day(self) -> u64 {
        let utc = i64::try_from(self.wall_ms / 1000).unwrap_or(0);
        (utc + i64::from(self.ahead_s)).rem_euclid(86_400).unsigned_abs()
    }

    pub(super) fn hour(self) -> u8 {
        u8::try_from(self.second_of_day() / 3600).unwrap_or(0)
    }

    /// Until the next hour begins.
    pub(super) fn to_next_hour(self) -> Duration {
        Duration::from_secs(3600 - self.second_of_day() % 3600)
    }
}

pub fn has_failback_left(database: &Database, group: &Group, wall_ms: u64) -> bool {
    let recent = |at: &&u64| wall_ms.abs_diff(**at) < failover_period_ms(group);
    group.failbacks_wall_ms.iter().filter(recent).count()
        < database.failback_limit(group.id) as usize
}

impl<'a> Planner<'a> {
    /// The owner runs it; a better one may have returned.
    pub(super) fn fail_back(&mut self, group: &'a Group, owner: NodeInc) {
        let s = self.s;
        let policy = &group.policy;
        let moved = matches!(
            group.because,
            Cause::OwnerLost { .. }
                | Cause::OwnerProvenDead { .. }
                | Cause::OwnerLeft { .. }
                | Cause::OwnerRestarted { .. }
                | Cause::Failback { .. }
        );
        // Who has lost it or given it up, and takes groups now, has returned.
        let former = match group.because {
            Cause::OwnerLost { node, .. }
            | Cause::OwnerProvenDead { node, .. }
            | Cause::OwnerLeft { node } => Some(node),
            _ => None,
        };
        let busy = group.moving.is_some() || group.failed.is_some();
        if policy.failback == Failback::Prevent || !moved || busy {
            return;
        }
        let since = |r: &&Returned| r.seq >= group.owned_since;
        let returned = |n: &NodeId| s.returned.get(n).filter(|r| since(r) || former == Some(*n));
        let mut above = policy.preferred.iter().take_while(|n| **n != owner.node);
        if !above.clone().any(|n| returned(n).is_some()) {
            return;
        }
        // The limit, or the quarantine of a node, is over some time, and nothing says so.
        let later = s.now + s.local.to_next_hour();
        if !has_failback_left(s.database, group, s.local.wall_ms) {
            return self.plan.look_again(later);
        }
        let better =
            above.find_map(|&n| Some(n).zip(returned(&n).filter(|_| self.nodes().suits(group, n))));
        let Some((to, returned)) = better else { return self.plan.look_again(later) };
        let stable = returned.at + STABLE;
        if s.now < stable {
            return self.plan.look_again(stable);
        }
        if !policy.failback.open(s.local.hour()) {
            return self.plan.look_again(s.now + s.local.to_next_hour());
        }
        // What is coming online is not disturbed, nor who works on it; its states are news, and bring the next look.
        let pending = s.database.group_state(group.id) == GroupState::Pending;
        if pending || s.database.is_worked_on(group) {
            return;
        }
        self.nodes().place(group, to);
        let rejected = vec![(owner.node, Rejection::Behind)];
        self.plan.updates.push(Update::MoveGroup {
            group: group.id,
            to,
            cause: Cause::Failback { node: to },
            decision: Decision { because: Choice::Failback, rejected },
        });
    }
}
