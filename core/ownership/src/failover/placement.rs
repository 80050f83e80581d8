//! Placement: chooses a node for a group, from its preferred owners and the other criteria for and
//! against each node. Every choice records its reasons ([`Decision`]).
//!
//! ```text
//! start with all nodes, and remove each node that
//!   - accepts no groups: not a member, leaving, paused, in maintenance or evicted
//!   - is not a possible owner of one of the resources
//!   - has no good copy of one of the mirrored disks
//!   - has no online instance, or no good copy, of a group that it needs
//!   - lacks data that the application has written on its owner, or the means to read its data
//!   - is the former owner                                 unless no other node would remain
//!   - lacks the group's disk                              likewise
//!   - lacks a required program, unit, agent or network    likewise
//!   - has worse network faults for its addresses          likewise
//!   - was lost repeatedly                                 likewise
//!   - runs a group of the same anti-affinity class        likewise
//!   - has no capacity for the group's load                likewise
//!   - has none even without its lower-priority groups     likewise
//!   - has none because of higher-priority groups          likewise
//!   - would displace higher priorities than another node  likewise
//!   - is where the group failed before this failure       likewise; only without a preferred list
//! then use the preferred list; if that does not decide: the former owner's site, a machine that is
//! not strained, the lowest load, a random choice
//! ```
//!
//! An 'unless' rule is waived rather than leave the group without a node, because an outage is
//! worse. A group that could not run where it was placed is never sent to the same node twice. A
//! running group is never sent to a node that lacks its disk.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use wolfpack_database::Database;
use wolfpack_database::instances::node_of_instance;
use wolfpack_types::event::Cause;
use wolfpack_types::facts::{MISSING_DISKS, SHORT_OF};
use wolfpack_types::objects::{Group, Wanted};
use wolfpack_types::policy::{Choice, Decision, Rejection};
use wolfpack_types::{GroupId, NodeId};

/// What the group needs another node for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The best possible: the top of its list. `home`: where it was, if that is as good as any. `not`: where it is, to be left.
    Best { home: Option<NodeId>, not: Option<NodeId> },
    /// Its node is lost, or gives its groups away: the next on the list.
    Loss { from: NodeId },
    /// A resource failed there: the next on the list; without one, a node where it has not failed just before.
    Failure { from: NodeId },
    /// A resource could not run there at all since the group came: likewise, and no node that was tried.
    Unfit { from: NodeId },
}

impl Need {
    const fn from(self) -> Option<NodeId> {
        match self {
            Self::Best { not, .. } => not,
            Self::Loss { from } | Self::Failure { from } | Self::Unfit { from } => Some(from),
        }
    }
}

/// The nodes as they can take groups, and what runs where: what has been decided in this plan already
/// included, so that the groups of a lost node spread out.
#[derive(Clone, Debug)]
pub struct Nodes<'a> {
    pub(super) database: &'a Database,
    members: &'a BTreeSet<NodeId>,
    leaving: &'a BTreeSet<NodeId>,
    /// The wall clock, for quarantines.
    wall_ms: u64,
    pub(super) hosts: BTreeMap<GroupId, GroupLoad>,
    loads: BTreeMap<NodeId, Load>,
    /// Weights of what is to run, by node and priority.
    pub(super) running: BTreeMap<(NodeId, u16), u32>,
    /// A group of each class, by node.
    classes: BTreeMap<(NodeId, &'a str), BTreeSet<GroupId>>,
    /// Disks that the members themselves miss.
    missing: BTreeMap<NodeId, &'a [String]>,
    /// What else they lack for a group.
    lacking: BTreeMap<(NodeId, GroupId), &'a str>,
    /// Members with a network that does not work.
    pub(super) disconnected: BTreeSet<NodeId>,
}

/// Where a group counts, and with what.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupLoad {
    pub(super) at: NodeId,
    weight: u32,
    /// The part of it that is to run; none of a group that is offline as wanted.
    pub(super) running: u32,
}

/// What a node has to carry: weights first, then the number of groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    weight: u32,
    groups: u32,
}

impl<'a> Nodes<'a> {
    /// `members`: of the view; `leaving`: those of them that want to leave.
    pub fn new(
        database: &'a Database,
        members: &'a BTreeSet<NodeId>,
        leaving: &'a BTreeSet<NodeId>,
        wall_ms: u64,
    ) -> Self {
        let mut nodes = Self {
            database,
            members,
            leaving,
            wall_ms,
            hosts: BTreeMap::new(),
            loads: BTreeMap::new(),
            running: BTreeMap::new(),
            classes: BTreeMap::new(),
            missing: missing(database, members),
            lacking: lacking(database, members),
            disconnected: super::connected::disconnected(database, members),
        };
        for group in database.groups().values() {
            let goes = group.moving.as_ref().map(|m| m.to);
            let at = goes.or_else(|| group.owner.map(|o| o.node));
            if let Some(at) = at.filter(|n| members.contains(n)) {
                let stands_by = group.preempted.is_some() && group.moving.is_none();
                let weight = if stands_by { 0 } else { nodes.weight(group) };
                nodes.count(group, at, weight);
            }
        }
        nodes
    }

    /// The group counts for this node from now on.
    pub fn place(&mut self, group: &'a Group, at: NodeId) {
        let weight = self.weight(group);
        self.count(group, at, weight);
    }

    /// It stays where it is, and is to make room there.
    pub(super) fn stand_by(&mut self, group: &'a Group) {
        if let Some(load) = self.hosts.get(&group.id) {
            self.count(group, load.at, 0);
        }
    }

    fn count(&mut self, group: &'a Group, at: NodeId, weight: u32) {
        let running = if group.wanted == Wanted::Online { weight } else { 0 };
        let priority = group.policy.priority;
        if let Some(before) = self.hosts.insert(group.id, GroupLoad { at, weight, running }) {
            if let Some(load) = self.loads.get_mut(&before.at) {
                load.weight = load.weight.saturating_sub(before.weight);
                load.groups = load.groups.saturating_sub(1);
            }
            if let Some(sum) = self.running.get_mut(&(before.at, priority)) {
                *sum = sum.saturating_sub(before.running);
            }
            for class in &group.policy.anti_affinity {
                if let Some(there) = self.classes.get_mut(&(before.at, class.as_str())) {
                    there.remove(&group.id);
                }
            }
        }
        let load = self.loads.entry(at).or_default();
        load.weight = load.weight.saturating_add(weight);
        load.groups += 1;
        let sum = self.running.entry((at, priority)).or_default();
        *sum = sum.saturating_add(running);
        for class in &group.policy.anti_affinity {
            self.classes.entry((at, class)).or_default().insert(group.id);
        }
    }

    pub(super) fn weight(&self, group: &Group) -> u32 {
        self.database.resources_in(group.id).fold(0, |sum, r| sum.saturating_add(r.load()))
    }

    /// Why the cluster never sends the group to the node.
    pub fn bars(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        self.bars_by_force(group, node).or_else(|| self.without_data(group, node))
    }

    /// An outage ends, but an application that starts without its data makes a second set of it.
    fn without_data(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        if group.owner?.node == node {
            return None;
        }
        let lacked = match self.database.local_data(group) {
            Some(place) => format!("the data in {place}"),
            None => format!("{}, which the data needs", self.database.lacked_data(group, node)?),
        };
        let what = format!(
            "{lacked}; 'wolfpack group move {} --to {} --force' goes on without that data",
            group.name,
            self.database.node_name(node)
        );
        Some(Rejection::Lacks { what })
    }

    /// Why the group cannot run on the node even if an administrator insists.
    pub fn bars_by_force(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        let marks = self.database.nodes().get(&node);
        if marks.is_none_or(|n| n.evicted) {
            return Some(Rejection::Evicted);
        }
        if !self.members.contains(&node) {
            return Some(Rejection::Down);
        }
        if self.leaving.contains(&node) {
            return Some(Rejection::Leaving);
        }
        if marks.is_some_and(|n| n.paused) {
            return Some(Rejection::Paused);
        }
        if marks.is_some_and(|n| n.policy.maintenance) {
            return Some(Rejection::Maintenance);
        }
        self.cannot_run(group, node)
    }

    /// As [`Self::bars_by_force`], for the target of a move. A pause comes too late once that has the guest's only memory.
    pub(crate) fn bars_arrival(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        match self.bars_by_force(group, node)? {
            Rejection::Paused | Rejection::Maintenance
                if self.database.has_migrated(group.id, node) =>
            {
                self.cannot_run(group, node)
            }
            why => Some(why),
        }
    }

    fn cannot_run(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        self.not_possible(group, node)
            .or_else(|| self.database.copy_bars(group.id, node))
            .or_else(|| self.database.need_bars(group, node))
    }

    /// The group could go there at this moment, and nothing speaks against it.
    pub(crate) fn suits(&self, group: &Group, node: NodeId) -> bool {
        self.can_serve(group, node)
            && self.quarantined(node).is_none()
            && self.rival(group, node).is_none()
            && self.no_room(group, node).is_none()
            && self.database.unready_standby(group, node).is_none()
            && tried(group, node).is_none()
    }

    /// Whether nothing is known that would keep the group from serving on the node.
    pub(super) fn can_serve(&self, group: &Group, node: NodeId) -> bool {
        self.bars(group, node).is_none()
            && self.lacks(group, node).is_none()
            && self.unequipped(group, node).is_none()
            && self.doubted(group, node).is_none()
            && self.cuts_off(group, node).is_none()
    }

    /// A disk of the group that its machine does not have.
    pub(super) fn lacks(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        let missing = self.missing.get(&node)?;
        let all = self.database.resources_in(group.id);
        let mut disks = all.filter_map(|r| self.database.disk_of(r));
        let disk = disks.find(|disk| missing.contains(*disk))?;
        Some(Rejection::NoDisk { disk: disk.clone() })
    }

    pub(super) fn unequipped(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        self.lacking.get(&(node, group.id)).map(|&what| Rejection::Lacks { what: what.into() })
    }

    fn doubted(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        self.database.doubt(group, node).map(|what| Rejection::Lacks { what: what.into() })
    }

    /// What keeps a group off a node only because it runs where it is, or has tried that one.
    fn needless(&self, group: &Group, need: Need, node: NodeId) -> Option<Rejection> {
        match need {
            Need::Best { not: Some(_), .. } => {
                self.lacks(group, node).or_else(|| self.cuts_off(group, node))
            }
            Need::Unfit { .. } => tried(group, node),
            Need::Best { .. } | Need::Loss { .. } | Need::Failure { .. } => None,
        }
    }

    pub fn not_possible(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        if let Some(mirror) =
            self.database.mirrors_in(group.id).find(|m| m.place_of(node).is_none())
        {
            return Some(Rejection::NoCopy { disk: mirror.name.clone() });
        }
        if let Some(needed) = self.database.absent_from(group.id, node) {
            return Some(Rejection::Lacks {
                what: format!("an instance of group '{}'", needed.name),
            });
        }
        let resource = self.database.barring(group.id, node).next()?;
        Some(Rejection::NotPossible { resource: resource.name.clone() })
    }

    pub(super) fn quarantined(&self, node: NodeId) -> Option<Rejection> {
        let node = self.database.nodes().get(&node)?;
        node.losses.are_too_many(self.wall_ms).then_some(Rejection::Quarantined)
    }

    /// The best of its preferred owners that could ever take it as things are set.
    pub(crate) fn favourite(&self, group: &Group) -> Option<NodeId> {
        let could =
            |n: &&NodeId| self.database.takes(**n) && self.not_possible(group, **n).is_none();
        group.policy.preferred.iter().find(could).copied()
    }

    /// A group of one of its classes that runs there.
    fn rival(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        let classes = group.policy.anti_affinity.iter();
        let rival = classes
            .filter_map(|class| self.classes.get(&(node, class.as_str())))
            .flatten()
            .find(|id| **id != group.id)?;
        let group = self.database.groups().get(rival).map(|g| g.name.clone()).unwrap_or_default();
        Some(Rejection::AntiAffinity { group })
    }

    fn no_room(&self, group: &Group, node: NodeId) -> Option<Rejection> {
        let capacity = self.capacity(node)?;
        let needed = self.weight(group);
        let used = self.loads.get(&node).map_or(0, |l| l.weight);
        // What it carries itself already is no obstacle.
        let own = self.hosts.get(&group.id).filter(|l| l.at == node).map_or(0, |l| l.weight);
        let free = capacity.saturating_sub(used.saturating_sub(own));
        (needed > free).then_some(Rejection::NoRoom { free, needed })
    }

    /// Chooses a node for the group; none: nobody can take it, and why.
    pub fn choose(
        &self,
        group: &Group,
        need: Need,
        random: u64,
    ) -> Result<(NodeId, Decision), Vec<(NodeId, Rejection)>> {
        let mut left = BTreeSet::new();
        let mut rejected = BTreeMap::new();
        for &node in self.database.nodes().keys() {
            match self.bars(group, node).or_else(|| self.needless(group, need, node)) {
                Some(why) => drop(rejected.insert(node, why)),
                None => drop(left.insert(node)),
            }
        }
        let from = need.from();
        thin(&mut left, &mut rejected, |n| (Some(n) == from).then_some(Rejection::FormerOwner));
        thin(&mut left, &mut rejected, |n| self.lacks(group, n));
        thin(&mut left, &mut rejected, |n| self.unequipped(group, n));
        let best = left.iter().map(|&n| self.badness(group, n)).min().unwrap_or_default();
        thin(&mut left, &mut rejected, |n| self.worse(group, n, best));
        thin(&mut left, &mut rejected, |n| self.quarantined(n));
        if !group.policy.anti_affinity.is_empty() {
            thin(&mut left, &mut rejected, |n| self.rival(group, n));
        }
        thin(&mut left, &mut rejected, |n| self.no_room(group, n));
        thin(&mut left, &mut rejected, |n| self.crowded(group, n));
        thin(&mut left, &mut rejected, |n| self.must_stand_by(group, n));
        let least = left.iter().map(|&n| self.dearest(group, n).map(|g| g.policy.priority)).min();
        thin(&mut left, &mut rejected, |n| self.dearer(group, n, least.flatten()));
        thin(&mut left, &mut rejected, |n| failed_before(group, need, n));
        // Last, so that a group which fails on all other nodes still gets to this one.
        thin(&mut left, &mut rejected, |n| self.doubted(group, n));
        let Some((to, because)) = self.pick(group, need, &left, random) else {
            return Err(rejected.into_iter().collect());
        };
        left.remove(&to);
        rejected.extend(left.into_iter().map(|n| (n, Rejection::Behind)));
        rejected.remove(&to);
        Ok((to, Decision { because, rejected: rejected.into_iter().collect() }))
    }

    /// The table of the preferred owners.
    fn pick(
        &self,
        group: &Group,
        need: Need,
        left: &BTreeSet<NodeId>,
        random: u64,
    ) -> Option<(NodeId, Choice)> {
        if left.len() == 1 {
            return left.first().map(|&n| (n, Choice::Only));
        }
        let list = &group.policy.preferred;
        let on_list = match need {
            Need::Best { .. } => {
                list.iter().find(|n| left.contains(n)).map(|&n| (n, Choice::Preferred))
            }
            Need::Loss { from } | Need::Failure { from } | Need::Unfit { from } => {
                self.next_on_list(group, from, left).map(|n| (n, Choice::NextPreferred))
            }
        };
        let near = match need {
            Need::Best { home, .. } => home.filter(|n| left.contains(n)).map(|n| (n, Choice::Home)),
            Need::Loss { .. } | Need::Failure { .. } | Need::Unfit { .. } => None,
        };
        on_list
            .or(near)
            .or_else(|| self.gather(group, left))
            .or_else(|| Some((self.draw(need.from(), left, random)?, Choice::Random)))
    }

    /// Of two nodes without a witness, the one with more groups: those of the other stop in a split (T2).
    fn gather(&self, group: &Group, left: &BTreeSet<NodeId>) -> Option<(NodeId, Choice)> {
        let runs = |node: &&NodeId| {
            let there =
                self.hosts.iter().filter(|(id, load)| load.at == **node && **id != group.id);
            let there = there.filter_map(|(id, _)| self.database.groups().get(id));
            let there = Vec::from_iter(there.filter(|group| node_of_instance(group).is_none()));
            let online = there.iter().filter(|group| group.wanted == Wanted::Online).count();
            (online, there.len(), Reverse(**node))
        };
        let busiest = self.database.is_pair().then(|| left.iter().max_by_key(runs))??;
        Some((*busiest, Choice::Gathered))
    }

    /// The next below the former owner; the list goes round only if it names every possible owner.
    fn next_on_list(&self, group: &Group, from: NodeId, left: &BTreeSet<NodeId>) -> Option<NodeId> {
        let list = &group.policy.preferred;
        let position = list.iter().position(|&n| n == from)?;
        let below = list.get(position + 1..).unwrap_or_default();
        let mut possible =
            self.database.active_nodes().filter(|n| self.not_possible(group, n.id).is_none());
        let complete = possible.all(|n| list.contains(&n.id));
        let above = if complete { list.get(..position).unwrap_or_default() } else { &[] };
        below.iter().chain(above).find(|n| left.contains(n)).copied()
    }

    /// At random among those of the former owner's site, if there are any, that carry least. A machine that is short of
    /// memory or processor time carries more than any other, whatever the weights say.
    fn draw(&self, from: Option<NodeId>, left: &BTreeSet<NodeId>, random: u64) -> Option<NodeId> {
        let site = |n: NodeId| self.database.nodes().get(&n).map(|n| n.policy.site.as_str());
        let home = from.and_then(site).filter(|s| !s.is_empty());
        let near = |n: &&NodeId| home.is_some() && site(**n) == home;
        let there: Vec<NodeId> = left.iter().filter(near).copied().collect();
        let there = if there.is_empty() { left.iter().copied().collect() } else { there };
        let strained = |n: NodeId| !self.database.entries(SHORT_OF, n).is_empty();
        let load = |n: &NodeId| (strained(*n), self.loads.get(n).copied().unwrap_or_default());
        let least = there.iter().map(load).min()?;
        let least: Vec<NodeId> = there.into_iter().filter(|n| load(n) == least).collect();
        let count = u64::try_from(least.len()).ok().filter(|&n| n > 0)?;
        least.get(usize::try_from(random % count).unwrap_or(0)).copied()
    }
}

/// What members say that they miss.
fn missing<'a>(
    database: &'a Database,
    members: &BTreeSet<NodeId>,
) -> BTreeMap<NodeId, &'a [String]> {
    let missing = members.iter().map(|&node| (node, database.entries(MISSING_DISKS, node)));
    missing.filter(|(_, disks)| !disks.is_empty()).collect()
}

/// What members say that they lack for a group.
fn lacking<'a>(
    database: &'a Database,
    members: &BTreeSet<NodeId>,
) -> BTreeMap<(NodeId, GroupId), &'a str> {
    let said =
        |&node: &NodeId| database.lacking(node).map(move |(group, what)| ((node, group), what));
    members.iter().flat_map(said).collect()
}

/// A resource of the group could not run there, as was found since it last ran.
fn tried(group: &Group, node: NodeId) -> Option<Rejection> {
    let of_node = group.decision.rejected.iter().filter(|(n, _)| *n == node);
    of_node.map(|(_, why)| why).find(|why| matches!(why, Rejection::Unfit { .. })).cloned()
}

/// The node that a failed group has left carries least, so a draw would send it back there after its next failure. Each
/// decision hands these nodes on to the next one, until the group has been everywhere.
fn failed_before(group: &Group, need: Need, node: NodeId) -> Option<Rejection> {
    let again = matches!(need, Need::Failure { .. } | Need::Unfit { .. })
        && matches!(group.because, Cause::ResourceFailed { .. })
        && group.policy.preferred.is_empty();
    (again && group.decision.rejected.contains(&(node, Rejection::FormerOwner)))
        .then_some(Rejection::FormerOwner)
}

/// Takes out what a rule speaks against, unless nothing would be left.
fn thin(
    left: &mut BTreeSet<NodeId>,
    rejected: &mut BTreeMap<NodeId, Rejection>,
    against: impl Fn(NodeId) -> Option<Rejection>,
) {
    let out: Vec<_> = left.iter().filter_map(|&n| Some((n, against(n)?))).collect();
    if out.len() < left.len() {
        for (node, why) in out {
            left.remove(&node);
            rejected.insert(node, why);
        }
    }
}
