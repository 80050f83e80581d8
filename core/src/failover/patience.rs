//! How long the groups of a lost owner wait for it beyond its lease (P13, H10 and H11). Safety never
//! depends on this: the wait only adds to `not_before`.
//!
//! An owner that was merely silent holds its groups, and continues them when it has joined again.
//! A node's false alarms are kept in the tree, so that every leader learns from them.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_types::heartbeat::Reach;
use wolfpack_types::objects::Group;
use wolfpack_types::policy::{PATIENCE, POLICIES_KEY};
use wolfpack_types::tree::{Transaction, TreeOp, TreeValue};
use wolfpack_types::update::Update;
use wolfpack_types::{GroupId, Instant, NodeId, NodeInc, Rule, Rules, VersionRange, millis};

use crate::context::Context;
use crate::database::Database;

/// Time for an owner that is heard again to restart its service and join.
const TO_JOIN: Duration = Duration::from_secs(5);
/// The least patience of a leader that was cut off itself: switch ports do not return together.
const GRACE: Duration = Duration::from_secs(5);
/// A longer silence is an outage, not a false alarm.
const ALARM_MAX: Duration = Duration::from_secs(10);
const ALARMS_KEPT: Duration = Duration::from_hours(7 * 24);
/// Of a node's alarms only the longest count, so only so many are stored.
const ALARMS_MAX: usize = 8;
/// By the number of each node: its false alarms, each as wall clock and length in milliseconds.
const ALARMS_KEY: &str = "FalseAlarms";

/// The last silence of a member, as this node saw it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Silence {
    pub(crate) who: NodeInc,
    /// Its last heartbeat.
    pub(crate) since: Instant,
    /// When its node was first heard again.
    pub(crate) over: Option<Instant>,
}

/// What the planner knows of silences.
#[derive(Clone, Debug, Default)]
pub(crate) struct Silences {
    pub(crate) of: BTreeMap<NodeId, Silence>,
    /// When this node last came out of an isolation or a stall of its own.
    pub(crate) doubted: Option<Instant>,
}

impl Silences {
    /// Records a report of the failure detector. Returns the update that stores a false alarm, if
    /// one has just ended and this node leads.
    pub(super) fn note(
        &mut self,
        cx: &Context<'_>,
        node: NodeId,
        reach: Reach,
        silence: Duration,
    ) -> Option<Update> {
        let view = cx.view()?;
        if reach == Reach::Unreachable
            && let Some(member) = view.members.get(&node)
        {
            let who = NodeInc::new(node, member.inc);
            self.of.insert(node, Silence { who, since: cx.now.before(silence), over: None });
        }
        let lost = self.of.get_mut(&node).filter(|s| reach == Reach::Up && s.over.is_none())?;
        lost.over = Some(cx.now);
        let length = cx.now.since(lost.since);
        let same = cx.membership.peers.get(&node).is_some_and(|peer| peer.inc == lost.who.inc);
        let alone = cx.membership.reprieve.doubted.is_none_or(|at| at < lost.since);
        let records = view.leader() == cx.config.me.node
            && cx.database.functional_level() >= VersionRange::THIRD;
        let alarm = same && alone && !view.has(lost.who) && length <= ALARM_MAX;
        (alarm && records).then(|| cx.database.with_alarm(node, cx.clock.wall_ms(cx.now), length))
    }

    /// Whether this node saw `owner` fall silent, so that it may be holding its groups.
    pub(super) fn saw(&self, owner: NodeInc) -> bool {
        self.of.get(&owner.node).is_some_and(|silence| silence.who == owner)
    }

    /// Until when a group with this `patience` waits for its lost owner.
    pub(super) fn until(&self, owner: NodeInc, patience: Duration, rules: &Rules) -> Instant {
        let Some(lost) = self.of.get(&owner.node).filter(|_| self.saw(owner)) else {
            return Instant::ZERO;
        };
        let doubted = self.doubted.filter(|&at| at >= lost.since);
        let waits = [
            (Rule::Patience, Some(lost.since + patience)),
            (Rule::TimeToJoin, lost.over.map(|at| at + TO_JOIN)),
            (Rule::Grace, doubted.map(|at| at + patience.max(GRACE))),
        ];
        let waits = waits.into_iter().filter(|(rule, _)| rules.holds(*rule));
        waits.filter_map(|(_, until)| until).max().unwrap_or(Instant::ZERO)
    }
}

impl Database {
    /// The patience that is set for a group, or for the cluster if `group` is none.
    pub(crate) fn configured_patience(&self, group: Option<GroupId>) -> Option<Duration> {
        let key = group.map_or_else(|| POLICIES_KEY.into(), |id| format!("{POLICIES_KEY}/{id}"));
        match self.content(&key, PATIENCE) {
            Some(TreeValue::Dword(ms)) => Some(Duration::from_millis((*ms).into())),
            _ => None,
        }
    }

    /// For how long after its last heartbeat `node` keeps a group.
    pub(crate) fn patience(&self, group: &Group, node: NodeId, wall_ms: u64) -> Duration {
        let set =
            self.configured_patience(Some(group.id)).or_else(|| self.configured_patience(None));
        // The second longest: one pulled cable teaches nothing.
        let learned =
            || self.alarms(node, wall_ms).get(1).map(|&(ms, _)| Duration::from_millis(ms) * 3 / 2);
        set.or_else(learned).unwrap_or_default()
    }

    /// Length and time of a node's recent false alarms, the longest first.
    fn alarms(&self, node: NodeId, wall_ms: u64) -> Vec<(u64, u64)> {
        let Some(TreeValue::MultiSz(texts)) = self.content(ALARMS_KEY, &node.to_string()) else {
            return Vec::new();
        };
        let read = |text: &String| {
            let (at, ms) = text.split_once(' ')?;
            Some((ms.parse::<u64>().ok()?.min(millis(ALARM_MAX)), at.parse::<u64>().ok()?))
        };
        let recent = |&(_, at): &(u64, u64)| wall_ms.abs_diff(at) < millis(ALARMS_KEPT);
        let mut alarms: Vec<_> = texts.iter().filter_map(read).filter(recent).collect();
        alarms.sort_unstable_by(|a, b| b.cmp(a));
        alarms
    }

    fn with_alarm(&self, node: NodeId, wall_ms: u64, length: Duration) -> Update {
        let mut alarms = self.alarms(node, wall_ms);
        alarms.truncate(ALARMS_MAX - 1);
        alarms.push((millis(length), wall_ms));
        let texts = alarms.iter().map(|(ms, at)| format!("{at} {ms}")).collect();
        let (key, name) = (ALARMS_KEY.to_owned(), node.to_string());
        let ops = vec![TreeOp::SetValue { key, name, value: TreeValue::MultiSz(texts) }];
        Update::Tree(Transaction { preconditions: Vec::new(), ops })
    }
}
