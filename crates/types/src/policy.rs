//! Policies that administrators set for groups, resources and nodes: where a group may run, when it
//! moves, and when it fails back. Names and defaults follow the Windows cluster.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{GroupId, Incarnation, NodeId};

/// The priority of a group that has none of its own.
pub const PRIORITY_DEFAULT: u16 = 2000;
/// The highest priority.
pub const PRIORITY_MAX: u16 = 3000;
/// The longest failover period in hours.
pub const PERIOD_HOURS_MAX: u16 = 1193;
/// Returns of one group within its failover period, unless it has a limit of its own: a node that comes and goes does not
/// take it along.
pub const FAILBACK_LIMIT_DEFAULT: u32 = 3;
/// Below it, in a key named by the identity of a group: policies for which [`GroupPolicy`] has no field.
pub const POLICIES_KEY: &str = "Policies";
/// A property of groups, and its value in that key.
pub const FAILBACK_LIMIT: &str = "failback_limit";
/// A property of groups, and its value in that key; of the cluster, and its value in [`POLICIES_KEY`] itself.
pub const PATIENCE: &str = "patience_ms";

/// Policy of a group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GroupPolicy {
    /// Preferred owners, best first.
    pub preferred: Vec<NodeId>,
    /// Higher ones are placed first. 0: after the loss of its owner it is not started by itself.
    pub priority: u16,
    /// Moves because of failures within the period before it stays failed. None: as many as there
    /// are other nodes.
    pub failover_threshold: Option<u32>,
    pub failover_period_hours: u16,
    pub failback: Failback,
    /// Groups that share a class are kept on different nodes while there are enough.
    pub anti_affinity: BTreeSet<String>,
    /// Groups that must be online before this one starts.
    pub after: BTreeSet<GroupId>,
    /// After a stop of the whole cluster it waits so many seconds for its best preferred owner. 0: it
    /// starts on the first node that can take it.
    pub start_wait_s: u16,
    /// An administrator works on it: failures are reported and nothing follows from them.
    pub maintenance: bool,
}

impl Default for GroupPolicy {
    fn default() -> Self {
        Self {
            preferred: Vec::new(),
            priority: PRIORITY_DEFAULT,
            failover_threshold: None,
            failover_period_hours: 6,
            failback: Failback::Prevent,
            anti_affinity: BTreeSet::new(),
            after: BTreeSet::new(),
            start_wait_s: 0,
            maintenance: false,
        }
    }
}

/// Whether a group goes back to a preferred owner that has returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Failback {
    #[default]
    Prevent,
    Immediate,
    /// Only between these hours, local time; `from` is in, `to` is out. Equal: all day.
    Window {
        from: u8,
        to: u8,
    },
}

impl Failback {
    /// Whether a group may go back at this hour.
    #[must_use]
    pub const fn open(self, hour: u8) -> bool {
        match self {
            Self::Prevent => false,
            Self::Immediate => true,
            Self::Window { from, to } if from < to => from <= hour && hour < to,
            Self::Window { from, to } => from <= hour || hour < to,
        }
    }
}

impl fmt::Display for Failback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Prevent => f.write_str("prevent"),
            Self::Immediate => f.write_str("immediate"),
            Self::Window { from, to } => write!(f, "{from}-{to}"),
        }
    }
}

impl FromStr for Failback {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let hour = |text: &str| text.trim().parse().ok().filter(|&h: &u8| h < 24);
        match text {
            "prevent" => Ok(Self::Prevent),
            "immediate" => Ok(Self::Immediate),
            _ => text
                .split_once('-')
                .and_then(|(from, to)| Some(Self::Window { from: hour(from)?, to: hour(to)? }))
                .ok_or_else(|| {
                    "expected 'prevent', 'immediate', or hours of local time such as 22-6".into()
                }),
        }
    }
}

/// What follows when a resource has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RestartAction {
    /// It stays failed.
    None,
    /// It is restarted here up to its threshold; then it stays failed.
    Restart,
    /// It is restarted here up to its threshold; then its group moves.
    #[default]
    Failover,
}

impl RestartAction {
    /// All, with the numbers that they have in the Windows cluster.
    pub const ALL: [(Self, &'static str, &'static str); 3] = [
        (Self::None, "none", "0"),
        (Self::Restart, "restart", "1"),
        (Self::Failover, "failover", "2"),
    ];
}

impl fmt::Display for RestartAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::ALL.iter().find(|(a, ..)| a == self).map_or("", |(_, name, _)| name))
    }
}

impl FromStr for RestartAction {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.iter().find(|(_, name, number)| [*name, *number].contains(&text));
        found
            .map(|(action, ..)| *action)
            .ok_or_else(|| "expected 'none', 'restart' or 'failover'".into())
    }
}

/// Where a resource may run, and how heavy it is.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Placing {
    /// Nodes that can run it; empty: all. Its group runs only where all its resources can.
    pub possible_owners: BTreeSet<NodeId>,
    /// The load that it brings, in the units of the nodes' capacity.
    pub weight: u32,
    /// An administrator works on it: failures are reported and nothing follows from them.
    pub maintenance: bool,
}

/// So many losses within an hour, and a node gets no groups for two hours after the last one, while
/// another can take them.
pub const LOSSES_MAX: usize = 3;
const LOSSES_WITHIN_MS: u64 = 3_600_000;
const LOOP_MS: u64 = 120_000;
const QUARANTINE_MS: u64 = 7_200_000;

/// Losses of a node that owned groups: its instances that ended without a word, and when (wall clock).
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Losses(Vec<(Incarnation, u64)>);

impl Losses {
    /// Notes the loss of an instance, once.
    pub fn note(&mut self, instance: Incarnation, wall_ms: u64) {
        if self.0.iter().all(|(known, _)| *known != instance) {
            self.0.push((instance, wall_ms));
            let surplus = self.0.len().saturating_sub(LOSSES_MAX);
            self.0.drain(..surplus);
        }
    }

    /// Whether the node came and went too often lately to be trusted with groups.
    #[must_use]
    pub fn are_too_many(&self, wall_ms: u64) -> bool {
        let [(_, first), .., (_, last)] = self.0.as_slice() else { return false };
        self.0.len() >= LOSSES_MAX
            && last.saturating_sub(*first) < LOSSES_WITHIN_MS
            && wall_ms.abs_diff(*last) < QUARANTINE_MS
    }

    /// Whether they follow each other so closely that a group of the node may cause them.
    #[must_use]
    pub fn are_a_loop(&self, wall_ms: u64) -> bool {
        self.0.len() >= LOSSES_MAX && self.0.iter().all(|(_, at)| wall_ms.abs_diff(*at) < LOOP_MS)
    }

    /// For how many more milliseconds the node is avoided, if it is.
    #[must_use]
    pub fn avoided_ms(&self, wall_ms: u64) -> Option<u64> {
        let (_, last) = self.0.last()?;
        if !self.are_too_many(wall_ms) {
            return None;
        }
        Some(last.saturating_add(QUARANTINE_MS).saturating_sub(wall_ms))
    }
}

/// Properties of a node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NodePolicy {
    /// The place it stands in; empty: none was named.
    pub site: String,
    /// The load that it can take, in the units of the resources' weights. None: any.
    pub capacity: Option<u32>,
    /// An administrator works on it: its groups stay with it, whatever happens, and no other comes.
    pub maintenance: bool,
}

/// Where a group is to run, how that was found, and why nowhere else: kept with the group.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Decision {
    pub because: Choice,
    /// The other nodes, and why each was not taken.
    pub rejected: Vec<(NodeId, Rejection)>,
}

impl Decision {
    /// The group never ran on this node since it came there: leaving it undoes a move, and is no failover.
    #[must_use]
    pub fn undoes(&self, at: NodeId) -> bool {
        let never_ran = |why: &Rejection| matches!(why, Rejection::Unfit { counts: false, .. });
        self.rejected.iter().any(|(node, why)| *node == at && never_ran(why))
    }

    /// An administrator, or time, gives the nodes where it could not run another chance.
    pub fn forgive(&mut self) {
        let unfit = |why: &&mut Rejection| matches!(why, Rejection::Unfit { .. });
        let known = self.rejected.iter_mut().map(|(_, why)| why);
        known.filter(unfit).for_each(|why| *why = Rejection::FormerOwner);
    }
}

/// By what a node was chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Choice {
    /// An administrator named it.
    #[default]
    Named,
    /// The only one that could take the group.
    Only,
    /// The highest on the list of preferred owners.
    Preferred,
    /// The next on the list of preferred owners after the former owner.
    NextPreferred,
    /// The group was there before.
    Home,
    /// The next node number after the former owner. Only release 0.1.0 chooses so.
    NextNumber,
    /// The list does not help: at random among those with the least load.
    Random,
    /// Its preferred owner has returned.
    Failback,
    /// Of two nodes without a witness, the one with more groups.
    Gathered,
}

impl Choice {
    /// As a clause: 'it is on b because ...'.
    #[must_use]
    pub const fn in_words(self) -> &'static str {
        match self {
            Self::Named => "an administrator chose it",
            Self::Only => "it is the only node that can take the group",
            Self::Preferred => "it is the highest preferred owner that can take the group",
            Self::NextPreferred => "it is the next preferred owner after the former one",
            Self::Home => "the group was there before",
            Self::NextNumber => "it has the next number after the former owner",
            Self::Random => "it was chosen at random among the nodes with the least load",
            Self::Failback => "it is the preferred owner and has returned",
            Self::Gathered => "without a witness, groups gather on one of two nodes",
        }
    }
}

/// What `status` says of a group and a node that was rejected as [`Rejection::Unfit`].
pub const UNTRIED: &str = "is not known to run there";

/// Why a node was not taken.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rejection {
    /// It is not a member of the cluster's view.
    Down,
    Paused,
    Evicted,
    Leaving,
    /// The group has just left it, or failed there.
    FormerOwner,
    /// It is no possible owner of this resource.
    NotPossible {
        resource: String,
    },
    /// It was lost again and again.
    Quarantined,
    /// It runs this group of the same anti-affinity class.
    AntiAffinity {
        group: String,
    },
    /// Its capacity is used up.
    NoRoom {
        free: u32,
        needed: u32,
    },
    /// It could take the group, and another one comes first.
    Behind,
    /// Its capacity is used up, even if all groups of lower priority went.
    Crowded {
        free: u32,
        needed: u32,
    },
    /// This group would have to make room there, and elsewhere only less important ones.
    Dearer {
        group: String,
    },
    /// An administrator works on it.
    Maintenance,
    /// This resource was tried there since the group last ran, in vain. `counts`: leaving that node was
    /// a failover.
    Unfit {
        resource: String,
        counts: bool,
    },
    /// Its machine does not have this disk of the group.
    NoDisk {
        disk: String,
    },
    /// Its machine does not have this for a resource of the group: a program, an agent, ...
    Lacks {
        what: String,
    },
    /// It has no copy of this mirrored disk.
    NoCopy {
        disk: String,
    },
    /// Its copy of this mirrored disk cannot serve; `why` goes on from 'the copy'.
    BadCopy {
        disk: String,
        why: String,
    },
}

impl Rejection {
    /// As a clause: 'not c: ...'.
    #[must_use]
    pub fn in_words(&self) -> String {
        match self {
            Self::Down => "it is down".into(),
            Self::Paused => "it is paused".into(),
            Self::Evicted => "it is evicted".into(),
            Self::Leaving => "it is leaving".into(),
            Self::FormerOwner => "the group comes from there".into(),
            Self::Quarantined => format!(
                "it was lost {LOSSES_MAX} times within an hour ('wolfpack node resume' lets it \
                 take groups again)"
            ),
            Self::NotPossible { resource } => {
                format!("it is not a possible owner of resource '{resource}'")
            }
            Self::AntiAffinity { group } => {
                format!("group '{group}' of the same anti-affinity class runs there")
            }
            Self::NoRoom { free, needed } => {
                format!("it has capacity for a load of {free}, but the group needs {needed}")
            }
            Self::Behind => "it could take the group, but the chosen node is preferred".into(),
            Self::Crowded { free, needed } => format!(
                "it has capacity for a load of {free} besides groups of the same or higher \
                 priority, but the group needs {needed}"
            ),
            Self::Dearer { group } => format!(
                "group '{group}' would have to give way there, and elsewhere only less important \
                 ones"
            ),
            Self::Maintenance => "it is in maintenance".into(),
            Self::Unfit { resource, .. } => {
                format!("resource '{resource}' could not be brought online there")
            }
            Self::NoDisk { disk } => format!("it does not have disk '{disk}'"),
            Self::Lacks { what } => format!("it does not have {what}"),
            Self::NoCopy { disk } => format!("it has no copy of disk '{disk}'"),
            Self::BadCopy { disk, why } => format!("its copy of disk '{disk}' {why}"),
        }
    }
}

/// How a resource is watched and restarted. Defaults are those of the Windows cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Policy {
    pub looks_alive_ms: u32,
    pub is_alive_ms: u32,
    pub pending_timeout_ms: u32,
    /// Restarts on the same node within the period before the group fails over.
    pub restart_threshold: u32,
    pub restart_period_ms: u32,
    pub restart_delay_ms: u32,
    pub restart_action: RestartAction,
    /// The longest pause before a resource that stayed failed is tried again; 0: never.
    pub retry_period_ms: u32,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            looks_alive_ms: 5_000,
            is_alive_ms: 60_000,
            pending_timeout_ms: 180_000,
            restart_threshold: 3,
            restart_period_ms: 900_000,
            restart_delay_ms: 500,
            restart_action: RestartAction::Failover,
            retry_period_ms: 3_600_000,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failback_windows_may_pass_midnight() {
        let open = |text: &str| -> Vec<u8> {
            let failback: Failback = text.parse().unwrap();
            assert_eq!(failback.to_string(), text);
            (0..24).filter(|&h| failback.open(h)).collect()
        };
        assert_eq!(open("22-2"), [0, 1, 22, 23]);
        assert_eq!(open("2-4"), [2, 3]);
        assert_eq!(open("5-5").len(), 24);
        assert_eq!(open("prevent").len(), 0);
        assert_eq!(open("immediate").len(), 24);
        for bad in ["", "2", "24-1", "1-24", "-", "a-b", "1--2", "soon"] {
            assert!(bad.parse::<Failback>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_node_that_comes_and_goes_is_not_trusted_for_a_while() {
        let minute = 60_000;
        let mut losses = Losses::default();
        for instance in [1, 1, 2, 3] {
            assert!(!losses.are_too_many(0));
            losses.note(Incarnation(instance), instance * 10 * minute);
        }
        assert!(losses.are_too_many(31 * minute));
        assert!(losses.are_too_many(149 * minute));
        assert!(!losses.are_too_many(150 * minute));
        losses.note(Incarnation(4), 300 * minute);
        assert!(!losses.are_too_many(301 * minute), "the others were long ago");
    }

    #[test]
    fn restart_actions_have_names_and_numbers() {
        for (action, name, number) in RestartAction::ALL {
            assert_eq!((name.parse(), number.parse()), (Ok(action), Ok(action)));
            assert_eq!(action.to_string(), name);
        }
        assert!("3".parse::<RestartAction>().is_err());
    }
}
