//! How much patience a group has (P13, H16): what is set, or else what false alarms and the cost of its
//! start suggest. False alarms are kept in the tree, so that every leader learns from them.

use std::time::Duration;

use wolfpack_types::facts::{
    self, Alarm, DEFAULT_PATIENCE, FALSE_ALARMS, Fact, GROUP_PATIENCE, SHARED_LOSS,
};
use wolfpack_types::objects::Group;
use wolfpack_types::update::Update;
use wolfpack_types::{GroupId, NodeId, NodeInc, millis};

use crate::Database;

/// A longer silence is an outage, not a false alarm.
const ALARM_MAX: Duration = Duration::from_secs(10);
/// Of a node's alarms only the longest count, so only so many are stored.
const ALARMS_MAX: usize = 8;
/// A start that takes this long, like the boot of a guest, earns the patience of [`ALARM_MAX`].
const COSTLY_START: Duration = Duration::from_mins(1);

/// A kind of alarm, and for how long it counts.
#[derive(Clone, Copy)]
struct Alarms {
    fact: Fact<NodeId, Vec<Alarm>>,
    kept: Duration,
}

const SILENCES: Alarms = Alarms { fact: FALSE_ALARMS, kept: Duration::from_hours(7 * 24) };
/// Hosts may be updated only once a quarter.
const STALLS: Alarms = Alarms { fact: facts::STALLS, kept: Duration::from_hours(100 * 24) };

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum PatienceCause {
    Setting,
    Silences,
    Stall(NodeId),
    CostlyStart,
}

impl Database {
    /// The update that stores a node's silence or stall as a false alarm. None: it was an outage.
    pub fn false_alarm(
        &self,
        node: NodeId,
        length: Duration,
        is_stall: bool,
        wall_ms: u64,
    ) -> Option<Update> {
        if length > ALARM_MAX {
            return None;
        }
        let kind = if is_stall { STALLS } else { SILENCES };
        let mut alarms = self.alarms(kind, node, wall_ms);
        alarms.truncate(ALARMS_MAX - 1);
        alarms.push(Alarm { length_ms: millis(length), wall_ms });
        Some(kind.fact.update(node, alarms))
    }

    /// The patience that is set for a group, or for the cluster if `group` is none.
    pub(crate) fn configured_patience(&self, group: Option<GroupId>) -> Option<Duration> {
        let ms = match group {
            Some(group) => self.get(GROUP_PATIENCE, group),
            None => self.get(DEFAULT_PATIENCE, ()),
        };
        ms.map(|ms| Duration::from_millis(ms.into()))
    }

    /// For how long after its last heartbeat `node` keeps a group.
    pub fn patience(&self, group: &Group, node: NodeId, wall_ms: u64) -> Duration {
        self.patience_with_cause(group, node, wall_ms)
            .map_or(Duration::ZERO, |(patience, _)| patience)
    }

    pub fn patience_with_cause(
        &self,
        group: &Group,
        node: NodeId,
        wall_ms: u64,
    ) -> Option<(Duration, PatienceCause)> {
        let own = self.patience_with_networks(group, node, wall_ms);
        let is_set = matches!(own, Some((_, PatienceCause::Setting)));
        if is_set {
            return own;
        }
        let start =
            self.guest_of(group.id).map(|_| COSTLY_START).or_else(|| self.slow_start(group.id));
        let cost = start.map(|start| (start.min(COSTLY_START) / 6, PatienceCause::CostlyStart));
        // No wait would save a group that cannot be held.
        own.max(
            self.after_stalls(wall_ms).max(cost).filter(|_| self.not_held(group).next().is_none()),
        )
    }

    /// The part of a group's patience that also applies while its clients' network is lost.
    pub fn patience_with_networks(
        &self,
        group: &Group,
        node: NodeId,
        wall_ms: u64,
    ) -> Option<(Duration, PatienceCause)> {
        let set =
            self.configured_patience(Some(group.id)).or_else(|| self.configured_patience(None));
        // The second longest: one pulled cable teaches nothing.
        set.map(|set| (set, PatienceCause::Setting))
            .or_else(|| Some((self.learned(SILENCES, node, 1, wall_ms)?, PatienceCause::Silences)))
    }

    /// The patience that the stalls of all nodes suggest.
    pub fn after_stalls(&self, wall_ms: u64) -> Option<(Duration, PatienceCause)> {
        self.active_nodes()
            .filter_map(|n| {
                Some((self.learned(STALLS, n.id, 0, wall_ms)?, PatienceCause::Stall(n.id)))
            })
            .max()
    }

    fn learned(&self, kind: Alarms, node: NodeId, rank: usize, wall_ms: u64) -> Option<Duration> {
        self.alarms(kind, node, wall_ms)
            .get(rank)
            .map(|alarm| Duration::from_millis(alarm.length_ms) * 3 / 2)
    }

    /// A node's recent false alarms, the longest first.
    fn alarms(&self, kind: Alarms, node: NodeId, wall_ms: u64) -> Vec<Alarm> {
        let mut alarms = self.get(kind.fact, node).unwrap_or_default();
        alarms.retain(|alarm| wall_ms.abs_diff(alarm.wall_ms) < millis(kind.kept));
        for alarm in &mut alarms {
            alarm.length_ms = alarm.length_ms.min(millis(ALARM_MAX));
        }
        alarms.sort_unstable_by(|a, b| b.cmp(a));
        alarms
    }

    /// Whether the loss of this instance counts against no node.
    pub(crate) fn is_shared_loss(&self, who: NodeInc) -> bool {
        self.get(SHARED_LOSS, who.node) == Some(who.inc)
    }
}
