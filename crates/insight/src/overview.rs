//! The one-screen cluster overview: problems first, then a summary of nodes, groups and quorum.
//! Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_admin::api::{
    ClusterStatus, GroupStatus, NodeState, NodeStatus, ResourceStatus, ServiceState,
};
use wolfpack_admin::copies::MirrorStatus;
use wolfpack_admin::forecast::FailoverTime;
use wolfpack_admin::replica::Role;
use wolfpack_admin::verdict::Verdict;
use wolfpack_kinds as kinds;
use wolfpack_types::condition::Concern;
use wolfpack_types::event::Severity;
use wolfpack_types::membership::QuorumType;
use wolfpack_types::objects::{GroupState, ResourceState, Wanted};

use crate::instances::failing_check;
use crate::problems::{Code, Problem, folded, is_silent};
use crate::readiness::problems;
use crate::servers::serves_none;
use crate::verdict::Judge;

/// The cluster on one screen, as `/v1/overview` has it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Overview {
    /// The cluster's name. None: there is no cluster yet.
    pub cluster: Option<String>,
    /// The node that was asked: another one may see it otherwise.
    pub seen_by: String,
    /// The most severe first.
    pub problems: Vec<Problem>,
    pub nodes: Vec<NodeLine>,
    pub groups: Vec<GroupLine>,
    #[serde(default)]
    pub mirrors: Vec<MirrorStatus>,
    /// None: there is no cluster yet.
    pub quorum: Option<QuorumLine>,
    /// A group is too new to have been rehearsed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_rehearsal: bool,
    /// The absent node for which the cluster waits, and the command that ends the wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
}

/// A node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeLine {
    pub name: String,
    pub state: NodeState,
    /// The node that was asked cannot know its state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unknown: bool,
    /// It is a member still, but no longer answers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub silent: bool,
    pub leader: bool,
    /// Networks over which the node that was asked does not reach it.
    pub broken: Vec<String>,
    /// Groups that it owns and that are not offline.
    pub runs: Vec<String>,
    /// Nothing about it needs attention.
    pub well: bool,
}

/// A group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GroupLine {
    pub name: String,
    pub state: GroupState,
    /// The node that was asked cannot know its state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unknown: bool,
    pub wanted: Wanted,
    pub moving_to: Option<String>,
    pub owner: Option<String>,
    /// The nodes of a clone, with their roles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instances: Option<String>,
    /// The servers of its load balancers, or the migration of its virtual machine, in a few words
    /// each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
    /// How long it would wait after a power cut of its owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<FailoverTime>,
    /// The addresses at which clients reach it.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// It answers its clients now, as far as the cluster knows.
    #[serde(default)]
    pub serves: bool,
    /// It runs, but a health check, a rehearsal or a drill has got no good answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unwell: bool,
    /// The worst of all single failures. None: it is not to fail over, or that cannot be known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<Verdict>,
    pub resources: usize,
    /// Those of its resources that are not online, with their states.
    pub not_online: Vec<(String, ResourceState)>,
    pub well: bool,
}

/// The quorum.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QuorumLine {
    pub kind: Option<QuorumType>,
    pub have: u32,
    pub total: u32,
    pub needed: u32,
    pub holds: bool,
    /// Nodes, or `(witness)`, whose loss alone would end it.
    pub critical: Vec<String>,
    /// Only for two nodes without a witness.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pair: Option<wolfpack_types::pair::PairStatus>,
}

impl Overview {
    /// `since`: when each node became what it is, as far as that is known ([`crate::source::status_since`]).
    #[must_use]
    pub fn of(s: &ClusterStatus, since: &BTreeMap<String, u64>, now_us: u64) -> Self {
        let problems = folded(problems(s)).into_iter().map(|p| {
            let lost = if p.code == Code::NodeDown { p.node() } else { None };
            let since_us = lost.and_then(|node| since.get(node)).copied().or(p.since_us);
            Problem { since_us, ..p }
        });
        let mut members: BTreeMap<&str, Vec<&ResourceStatus>> = BTreeMap::new();
        for r in &s.resources {
            members.entry(&r.group).or_default().push(r);
        }
        let mut runs: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for g in s.groups.iter().filter(|g| g.unknown.is_none()) {
            for owner in crate::instances::nodes(g) {
                runs.entry(owner).or_default().push(g.name.clone());
            }
        }
        let leader = s.view.as_ref().filter(|_| s.quorum.has_quorum).map(|v| v.leader.as_str());
        let node = |n: &NodeStatus| NodeLine {
            leader: leader == Some(&n.name) && n.state != NodeState::Down,
            runs: runs.remove(n.name.as_str()).unwrap_or_default(),
            ..NodeLine::of(n)
        };
        let judge = Judge::new(s, now_us);
        let group = |g: &GroupStatus| {
            let members = members.get(g.name.as_str()).map_or(&[][..], Vec::as_slice);
            let is_owner = |node: &String| g.owner.as_ref() == Some(node);
            let unwell = judge.doubts_owner(g)
                || failing_check(s, g, members.iter().copied(), is_owner).is_some();
            GroupLine { verdict: judge.worst(g), unwell, ..GroupLine::of(s, g, members) }
        };
        let q = &s.quorum;
        Self {
            cluster: s.name.clone(),
            seen_by: s.node.clone(),
            problems: problems.collect(),
            awaits_rehearsal: s.rehearsals.iter().any(|r| r.report.is_none()),
            waiting: crate::waiting::in_words(s),
            nodes: s.nodes.iter().map(node).collect(),
            groups: s.groups.iter().map(group).collect(),
            // A node without quorum knows of them only what once was.
            mirrors: s.mirrors.iter().filter(|_| q.has_quorum).cloned().collect(),
            quorum: (s.state != ServiceState::Empty).then(|| QuorumLine {
                kind: q.kind,
                have: q.have,
                total: q.total,
                needed: q.total / 2 + 1,
                holds: q.has_quorum,
                critical: q.critical.clone(),
                pair: q.pair.clone(),
            }),
        }
    }

    /// How many problems there are of a severity.
    #[must_use]
    pub fn count(&self, severity: Severity) -> usize {
        self.problems.iter().filter(|p| p.severity == severity).count()
    }
}

/// The address that a resource brings to its group.
#[must_use]
pub fn address(r: &ResourceStatus) -> Option<IpAddr> {
    let text = kinds::built_in(&r.kind)?.address(&r.properties)?;
    text.split('/').next()?.trim().parse().ok()
}

fn serves(s: &ClusterStatus, g: &GroupStatus, members: &[&ResourceStatus]) -> bool {
    let answers = |node: &String| !s.nodes.iter().any(|n| n.name == *node && is_silent(n));
    let is_stopped = |r: &&ResourceStatus| r.concerns.iter().any(Concern::is_requested_stop);
    let runs = match &g.owner {
        Some(owner) => {
            let is_up = g.state == GroupState::Online
                || g.state == GroupState::PartialOnline && g.as_wanted;
            is_up && answers(owner) && !members.iter().any(is_stopped)
        }
        None => g.instances.iter().any(|i| {
            let has_server = i.replica.is_none_or(|r| r.role != Role::Stopped);
            i.state == GroupState::Online && has_server && !i.is_stopped() && answers(&i.node)
        }),
    };
    runs && g.unknown.is_none() && !members.iter().any(|r| serves_none(r))
}

impl NodeLine {
    fn of(n: &NodeStatus) -> Self {
        let broken = n.paths.iter().filter(|p| !p.up).map(|p| p.network.clone());
        let broken: Vec<String> = broken.collect();
        Self {
            name: n.name.clone(),
            state: n.state,
            unknown: n.unknown.is_some(),
            silent: is_silent(n),
            leader: false,
            well: n.state == NodeState::Up && broken.is_empty() && n.unknown.is_none(),
            broken,
            runs: Vec::new(),
        }
    }
}

impl GroupLine {
    fn of(s: &ClusterStatus, g: &GroupStatus, members: &[&ResourceStatus]) -> Self {
        let serves = serves(s, g, members);
        let others = members.iter().filter(|r| r.state != ResourceState::Online);
        Self {
            name: g.name.clone(),
            state: g.state,
            unknown: g.unknown.is_some(),
            wanted: g.wanted,
            moving_to: g.moving_to.clone(),
            owner: g.owner.clone(),
            instances: crate::instances::place(g).filter(|_| g.owner.is_none()),
            details: members
                .iter()
                .flat_map(|r| &r.servers)
                .map(|s| format!("{} {}", s.address, s.state))
                .chain(crate::guests::progress(g))
                .collect(),
            failover: g.failover.clone(),
            addresses: members.iter().filter_map(|r| address(r)).map(|ip| ip.to_string()).collect(),
            serves,
            unwell: false,
            verdict: None,
            resources: members.len(),
            not_online: others.map(|r| (r.name.clone(), r.state)).collect(),
            well: match g.wanted {
                _ if g.unknown.is_some() => false,
                Wanted::Online => serves && g.state == GroupState::Online && g.moving_to.is_none(),
                Wanted::Offline => g.state == GroupState::Offline,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{node, resource, status};

    #[test]
    fn what_matters_of_each_is_there_with_the_time_of_a_loss() {
        let mut s = status();
        s.nodes[1] = node(2, "b", NodeState::Down);
        s.resources.push(resource(ResourceState::Failed, "exit code 1"));
        let seen = Overview::of(&s, &BTreeMap::from([("b".to_owned(), 7)]), 0);
        let lost = seen.problems.iter().find(|p| p.what == "node 'b' is down");
        assert_eq!(lost.and_then(|p| p.since_us), Some(7));
        assert_eq!(
            (seen.nodes[0].runs.as_slice(), seen.nodes[0].leader),
            (&["web".into()][..], true)
        );
        assert!(seen.nodes[0].well && !seen.nodes[1].well);
        assert_eq!(seen.groups[0].not_online, [("ip".to_owned(), ResourceState::Failed)]);
        let json = serde_json::to_value(&seen).unwrap();
        assert_eq!(json["quorum"]["needed"], 2);
    }
}
