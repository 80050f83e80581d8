//! What a step waits for, judged by the cluster's status.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use wolfpack_admin::api::{ClusterStatus, GroupStatus, NodeState, ResourceStatus};
use wolfpack_admin::copies::Health;
use wolfpack_admin::replica::Role;
use wolfpack_admin::verdict::{Grade, Scenario};
use wolfpack_insight::verdict::Judge;
use wolfpack_insight::{clock, instances};
use wolfpack_types::objects::{GroupState, ResourceState, Wanted};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Goal {
    Online(String),
    Offline(String),
    /// The group is on this node, and runs if it is to.
    Arrived {
        group: String,
        node: String,
    },
    /// This one resource is online.
    Started(String),
    /// The mirror has a good copy and a file system.
    Usable(String),
    /// All instances of the group are online, and a standby is good.
    Copied(String),
    /// The node's copy has every acknowledged commit. This is checked, not waited for.
    Good {
        group: String,
        node: String,
    },
    /// The node runs no group, and all groups run.
    Drained(String),
    /// All nodes are members, all copies are good, and all groups run.
    Whole,
    /// The same, and the cluster could do without any one node.
    Redundant,
}

/// Why a goal is not reached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Delay {
    /// Work is under way that has a limit of its own, or grows with the data.
    Working(String),
    /// This may pass, within [`TIMEOUT`].
    Waiting(String),
    Failed(String),
}

pub(crate) const TIMEOUT: Duration = Duration::from_mins(3);

impl Goal {
    pub(crate) fn check(&self, s: &ClusterStatus) -> Result<(), Delay> {
        match self {
            Self::Online(name) => match s.groups.iter().find(|g| g.name == *name) {
                Some(group) => runs(s, group),
                None => Err(Delay::Failed(format!("group '{name}' no longer exists"))),
            },
            Self::Offline(name) => resources(s, name).try_for_each(|r| stopped(s, r)),
            Self::Arrived { group, node } => {
                wanted(s).filter(|g| g.name == *group).try_for_each(|g| runs(s, g))?;
                let is_there =
                    s.groups.iter().any(|g| g.name == *group && g.owner.as_ref() == Some(node));
                is_there
                    .then_some(())
                    .ok_or_else(|| Delay::Waiting(format!("group '{group}' is not on node {node}")))
            }
            Self::Started(name) => match s.resources.iter().find(|r| r.name == *name) {
                Some(r) if r.state == ResourceState::Online => Ok(()),
                Some(r) => Err(pending(s, &r.group).unwrap_or_else(|| Delay::Waiting(describe(r)))),
                None => Err(Delay::Failed(format!("resource '{name}' no longer exists"))),
            },
            Self::Usable(name) => usable(s, name),
            Self::Copied(name) => wanted(s)
                .filter(|g| g.name == *name)
                .try_for_each(|g| runs(s, g).and_then(|()| copied(g))),
            Self::Good { group, node } => {
                let mut all =
                    s.groups.iter().filter(|g| g.name == *group).flat_map(|g| &g.instances);
                if all.any(|i| i.node == *node && i.replica.is_some_and(|r| r.good)) {
                    Ok(())
                } else {
                    Err(Delay::Failed(format!("the copy on node {node} is no longer good")))
                }
            }
            Self::Drained(node) => {
                all_run(s)?;
                wanted(s).find(|g| instances::nodes(g).any(|on| on == node)).map_or(Ok(()), |g| {
                    Err(Delay::Waiting(format!("group '{}' is on {node}: {}", g.name, g.because)))
                })
            }
            Self::Whole => whole(s),
            Self::Redundant => whole(s).and_then(|()| redundant(s)),
        }
    }
}

/// The groups that are to be online, and have something to run.
pub(crate) fn wanted(s: &ClusterStatus) -> impl Iterator<Item = &GroupStatus> {
    let is_idle = |g: &GroupStatus| {
        g.state == GroupState::Offline && (g.as_wanted || resources(s, &g.name).next().is_none())
    };
    s.groups.iter().filter(move |g| g.wanted == Wanted::Online && !is_idle(g))
}

pub(crate) fn resources<'a>(
    s: &'a ClusterStatus,
    group: &'a str,
) -> impl Iterator<Item = &'a ResourceStatus> {
    s.resources.iter().filter(move |r| r.group == group)
}

pub(crate) fn stopped(s: &ClusterStatus, r: &ResourceStatus) -> Result<(), Delay> {
    match r.state {
        ResourceState::Offline => Ok(()),
        ResourceState::Failed if r.not_ended => Err(Delay::Failed(describe(r))),
        ResourceState::Failed if r.restarts_in_ms.is_none() => Ok(()),
        _ => Err(pending(s, &r.group).unwrap_or_else(|| Delay::Waiting(describe(r)))),
    }
}

/// The core deletes no resource that a lost owner may still run. [`stopped`] does not wait for
/// that, because a restore must go on while no other node can take the group.
pub(crate) fn deletable(r: &ResourceStatus) -> Result<(), Delay> {
    if r.may_still_run { Err(Delay::Waiting(describe(r))) } else { Ok(()) }
}

fn describe(r: &ResourceStatus) -> String {
    let colon = if r.why.is_empty() { "" } else { ": " };
    format!("resource '{}' is {}{colon}{}", r.name, r.state, r.why)
}

fn pending(s: &ClusterStatus, group: &str) -> Option<Delay> {
    let settled = [ResourceState::Online, ResourceState::Offline, ResourceState::Failed];
    resources(s, group).find(|r| !settled.contains(&r.state)).map(|r| Delay::Working(describe(r)))
}

fn not_migrating(g: &GroupStatus) -> Result<(), Delay> {
    let copied = wolfpack_insight::guests::progress(g);
    copied.map_or(Ok(()), |copied| Err(Delay::Working(format!("group '{}': {copied}", g.name))))
}

fn runs(s: &ClusterStatus, g: &GroupStatus) -> Result<(), Delay> {
    if (g.state == GroupState::Online || g.as_wanted) && g.moving_to.is_none() {
        return Ok(());
    }
    if let Some(why) = wolfpack_insight::guests::stuck(g) {
        return Err(Delay::Failed(why));
    }
    not_migrating(g)?;
    let groups = || [&g.name].into_iter().chain(&g.needs);
    let failed =
        groups().flat_map(|name| resources(s, name)).find(|r| r.state == ResourceState::Failed);
    let delay = failed
        .map(|r| Delay::Failed(describe(r)))
        .or_else(|| groups().find_map(|name| pending(s, name)));
    Err(delay.unwrap_or_else(|| Delay::Waiting(format!("group '{}' is {}", g.name, g.state))))
}

pub(crate) fn all_run(s: &ClusterStatus) -> Result<(), Delay> {
    // The other guests wait for their turn.
    wanted(s).try_for_each(not_migrating)?;
    wanted(s).try_for_each(|group| runs(s, group))
}

fn copied(g: &GroupStatus) -> Result<(), Delay> {
    let Some(what) = instances::single_copy(g) else { return Ok(()) };
    let catches_up = g
        .instances
        .iter()
        .filter_map(|i| i.replica)
        .any(|r| r.role == Role::Rebuilding || r.lag_bytes > 0);
    Err(if catches_up { Delay::Working(what) } else { Delay::Waiting(what) })
}

fn usable(s: &ClusterStatus, name: &str) -> Result<(), Delay> {
    let mirror = s.mirrors.iter().find(|m| m.name == name);
    let mirror = mirror.ok_or_else(|| Delay::Failed(format!("disk '{name}' no longer exists")))?;
    if let Some((node, why)) =
        mirror.copies.iter().find_map(|c| Some((&c.node, c.trouble.as_ref()?)))
    {
        return Err(Delay::Failed(format!("disk '{name}' on node {node}: {why}")));
    }
    match (mirror.health, &mirror.blank) {
        (Health::InSync | Health::Syncing, None) => Ok(()),
        (Health::InSync | Health::Syncing, Some(kind)) => {
            Err(Delay::Working(format!("making the {kind} file system")))
        }
        _ => Err(Delay::Waiting(format!("disk '{name}': {}", mirror.summary))),
    }
}

fn whole(s: &ClusterStatus) -> Result<(), Delay> {
    if let Some(n) =
        s.nodes.iter().find(|n| matches!(n.state, NodeState::Down | NodeState::Joining))
    {
        return Err(Delay::Waiting(format!("node '{}' is not a member", n.name)));
    }
    for m in &s.mirrors {
        let what = format!("disk '{}': {}", m.name, m.summary);
        match m.health {
            Health::InSync if m.copies.iter().all(|c| c.good && c.state.is_some()) => {}
            Health::Syncing => return Err(Delay::Working(what)),
            _ => return Err(Delay::Waiting(what)),
        }
    }
    all_run(s)
}

fn redundant(s: &ClusterStatus) -> Result<(), Delay> {
    wanted(s).try_for_each(copied)?;
    let critical = s.quorum.critical.iter().find(|voter| s.nodes.iter().any(|n| n.name == **voter));
    // The deciding vote of a pair passes with the drain.
    let critical = critical.filter(|_| s.quorum.pair.is_none());
    let quorum = critical.map(|node| format!("the quorum cannot do without node '{node}'"));
    let judge = Judge::new(s, clock::now_us());
    let mut verdicts = wanted(s).filter_map(|g| judge.judge(g, Scenario::Move, None));
    let bar = || verdicts.find(|v| v.grade == Grade::WouldFail).map(|v| v.reason().to_owned());
    quorum.or_else(bar).map_or(Ok(()), |why| Err(Delay::Waiting(why)))
}

/// Whether a drained node may go down now.
pub(crate) fn can_spare(s: &ClusterStatus, node: &String) -> Result<(), Delay> {
    if s.quorum.critical.contains(node) {
        return Err(Delay::Waiting(format!("the quorum cannot do without node '{node}'")));
    }
    Goal::Drained(node.clone()).check(s)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    #[test]
    fn a_lost_owner_delays_a_deletion_but_no_restore() {
        let offline = fixtures::resource(ResourceState::Offline, "its owner 'a' is lost");
        assert_eq!(deletable(&offline), Ok(()));
        let lost = ResourceStatus { may_still_run: true, ..offline };
        let why = "resource 'ip' is offline: its owner 'a' is lost";
        assert_eq!(deletable(&lost), Err(Delay::Waiting(why.into())));
        let status = ClusterStatus { resources: vec![lost], ..fixtures::status() };
        assert_eq!(Goal::Offline("web".into()).check(&status), Ok(()));
    }
}
