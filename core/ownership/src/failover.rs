//! Failover planning: the leader's choice of an owner for each group, as a pure function of what
//! the leader knows.
//!
//! The planner proposes, the locker commits, and the resource managers act. A group is never taken
//! from an instance that may still run it (P7): a lost owner is replaced only when it has released
//! the group, is proven dead, has a successor within its boot, or its `not_before` has passed.
//! [`placement`] chooses the node, [`failback`] decides when a group returns, and [`room`] decides
//! which groups give way to others.

mod again;
mod connected;
mod cut_off;
mod failback;
#[cfg(test)]
mod figures;
mod instances;
#[cfg(test)]
mod outside_tests;
mod placement;
#[cfg(test)]
mod policy_tests;
mod release;
mod room;
#[cfg(test)]
mod room_tests;
mod silences;
mod stopped;
mod succession;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_database::instances::node_of_instance;
use wolfpack_database::{Database, failover_period_ms};
use wolfpack_types::event::{Cause, Proof};
use wolfpack_types::monitor::Obstacle;
use wolfpack_types::objects::{Group, Wanted};
use wolfpack_types::policy::{Choice, Decision, Rejection};
use wolfpack_types::update::Update;
use wolfpack_types::{GroupId, Instant, NodeId, NodeInc, Rule, Rules, View};

pub(crate) use again::{to_returned, unable_then};
pub use connected::Badness;
pub use cut_off::CutOff;
pub use failback::{LocalTime, Returned, has_failback_left};
pub use placement::{Need, Nodes};
pub use release::{Loss, Release, all_patience_over, release};
pub use silences::{Silence, Silences};
pub use stopped::plan_stopped;
pub use succession::Succession;

/// After so long agents that have failed are tried again, where groups wait for their proof.
pub const FENCE_AGAIN: Duration = Duration::from_secs(60);

/// All that the leader's plan depends on. It can be made of copies: what would follow from a loss is
/// the plan for the situation with that loss in it.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    pub now: Instant,
    pub database: &'a Database,
    /// The installed view, which I lead.
    pub view: &'a View,
    /// Own time at which the last lease of a node outside the view, with margin, is over (P6).
    pub not_before: &'a BTreeMap<NodeId, Instant>,
    /// The same for each lost owner, also when its node is a member again.
    pub bounds: &'a BTreeMap<NodeInc, Instant>,
    pub silences: &'a Silences,
    /// What a long wait adds to both (H15).
    pub short_gain: Duration,
    /// Instances of which nothing runs any more, and who proved it.
    pub dead: &'a BTreeMap<NodeInc, Proof>,
    /// Members that want to leave: their groups go, none comes.
    pub leaving: &'a BTreeSet<NodeId>,
    /// Since when each member takes groups.
    pub returned: &'a BTreeMap<NodeId, Returned>,
    /// After a stop of the whole cluster: who was a member before it and has not come yet, and since
    /// when the others are here.
    pub expected: &'a BTreeMap<NodeId, Instant>,
    /// For the hours of failback, and for how often within a period.
    pub local: LocalTime,
    /// For random placement.
    pub random: u64,
    pub rules: &'a Rules,
}

impl Situation<'_> {
    fn release(&self, group: &Group, owner: NodeInc, not_before: Option<Instant>) -> Release {
        let loss = Loss {
            owner,
            not_before,
            silences: self.silences,
            short_gain: self.short_gain,
            wall_ms: self.local.wall_ms,
            rules: self.rules,
        };
        release(self.database, group, &loss)
    }
}

/// What is to be done now, and when to look again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub updates: Vec<Update>,
    pub next: Option<Instant>,
    /// Lost owners of groups that are still waited for, and until when.
    pub waits: BTreeMap<NodeId, Instant>,
    /// Their instances.
    pub lost: BTreeSet<NodeInc>,
    /// Groups that stay with a lost owner whose lease is over, until something proves its end.
    pub unproven: BTreeMap<GroupId, NodeInc>,
}

impl Plan {
    fn look_again(&mut self, at: Instant) {
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }
}

/// The plan for all groups, those of higher priority first. The same situation gives the same plan.
pub fn plan(s: &Situation<'_>) -> Plan {
    if s.database.cluster().is_none() {
        return Plan::default();
    }
    let members = s.view.members.keys().copied().collect();
    let mut planner = Planner {
        s,
        members: &members,
        nodes: None,
        settled: BTreeSet::new(),
        plan: Plan::default(),
    };
    let mut groups: Vec<&Group> = s.database.groups().values().collect();
    groups.sort_by_key(|g| (Reverse(g.policy.priority), g.id));
    for group in groups {
        planner.group(group);
    }
    let plan = planner.plan;
    assert!(plan.lost.iter().all(|&owner| !s.view.has(owner)), "no member is fenced as lost");
    plan
}

/// A plan being made.
struct Planner<'a> {
    s: &'a Situation<'a>,
    members: &'a BTreeSet<NodeId>,
    /// Made when the first group needs a node: mostly none does.
    nodes: Option<Nodes<'a>>,
    /// Groups of which this plan has disposed before their turn.
    settled: BTreeSet<GroupId>,
    plan: Plan,
}

impl<'a> Planner<'a> {
    fn nodes(&mut self) -> &mut Nodes<'a> {
        let s = self.s;
        let members = self.members;
        self.nodes
            .get_or_insert_with(|| Nodes::new(s.database, members, s.leaving, s.local.wall_ms))
    }

    /// The node for a group, which counts for it from now on.
    fn choose(&mut self, group: &'a Group, need: Need) -> Option<(NodeId, Decision)> {
        let random = random_for(self.s.random, group.id);
        let nodes = self.nodes();
        let chosen = nodes.choose(group, need, random).ok()?;
        nodes.place(group, chosen.0);
        Some(chosen)
    }

    fn group(&mut self, group: &'a Group) {
        let s = self.s;
        if self.settled.contains(&group.id) {
            return;
        }
        if s.database.every(group.id).is_some() {
            return self.definition(group);
        }
        if !group.released && group.owner.is_some_and(|owner| self.awaits_original(group, owner)) {
            return;
        }
        if let Some(node) = node_of_instance(group) {
            return self.instance(group, node);
        }
        let Some(owner) = group.owner else {
            let chosen = self.choose(group, Need::Best { home: None, not: None });
            return self.assign(group, chosen, Cause::Created);
        };
        // A move that was begun is brought to its end.
        if group.moving.is_none() && s.database.in_maintenance(group) {
            return self.left_alone(group, owner);
        }
        if !s.view.has(owner) && self.awaits_favourite(group) {
            return;
        }
        if group.released {
            return self.released(group, owner);
        }
        if s.view.has(owner) {
            if s.leaving.contains(&owner.node) || s.database.drains(owner.node) {
                self.hand_over(group, owner);
            } else if group.preempted.is_some() {
                self.bring_back(group, owner);
            } else if s.database.is_on_standby(group.id) {
                self.follow_standby(group, owner.node);
            } else {
                self.fail_back(group, owner);
            }
            return;
        }
        let proven = s.dead.get(&owner).copied();
        let outside = s.database.unproven(group.id, owner, proven).is_some()
            && s.rules.holds(Rule::ProvenEnd);
        let release = s.release(group, owner, s.not_before.get(&owner.node).copied());
        if self.awaits_owner(owner, release.patience_over) {
            return;
        }
        match may_replace(s, owner, release.lease_over, outside) {
            Ok(cause @ Cause::OwnerRestarted { .. })
                if outside && s.database.leaves_strays(group.id) =>
            {
                self.bring_home(group, owner, cause);
            }
            Ok(cause) => {
                // It was on its way: it arrives, because of what has sent it.
                if let Some((chosen, cause)) = self.destination(group) {
                    return self.assign(group, Some(chosen), cause);
                }
                let restarted = matches!(cause, Cause::OwnerRestarted { .. });
                if restarted && s.silences.saw(owner) && self.keeps(group, owner.node) {
                    return self.bring_home(group, owner, cause);
                }
                let need = if restarted {
                    Need::Best { home: Some(owner.node), not: None }
                } else {
                    Need::Loss { from: owner.node }
                };
                let chosen = self.choose(group, need);
                self.assign(group, chosen, cause);
            }
            Err(Some(at)) if s.now < at => {
                self.plan.waits.entry(owner.node).or_insert(at);
                self.plan.lost.insert(owner);
                self.plan.look_again(at);
            }
            Err(Some(_)) => {
                self.plan.unproven.insert(group.id, owner);
                self.plan.lost.insert(owner);
                self.plan.look_again(s.now + FENCE_AGAIN);
            }
            Err(None) => {}
        }
    }

    /// Whether a lost owner may still return to a group that it holds (H10, H11). Fencing agents
    /// wait as long.
    fn awaits_owner(&mut self, owner: NodeInc, until: Instant) -> bool {
        let s = self.s;
        let gone = s.dead.contains_key(&owner) || s.view.has_node(owner.node);
        if gone || s.now >= until {
            return false;
        }
        let lease = s.not_before.get(&owner.node).copied().unwrap_or(until);
        let waits = self.plan.waits.entry(owner.node).or_insert(until);
        *waits = until.max(lease).max(*waits);
        self.plan.look_again(until);
        true
    }

    /// Whether a group that its node may be holding stays there, whatever it prefers (H6).
    fn keeps(&mut self, group: &Group, node: NodeId) -> bool {
        let s = self.s;
        let is_in_loop =
            s.database.nodes().get(&node).is_some_and(|n| n.losses.are_a_loop(s.local.wall_ms));
        let nodes = self.nodes();
        !is_in_loop && nodes.bars(group, node).is_none() && nodes.lacks(group, node).is_none()
    }

    /// In maintenance a group stays with its node, whatever becomes of that. A node that is back has its
    /// groups again, offline: an administrator can then start them, or end the maintenance.
    fn left_alone(&mut self, group: &'a Group, owner: NodeInc) {
        let node = owner.node;
        if self.s.view.members.get(&node).is_some_and(|m| m.inc > owner.inc) {
            let decision = Decision { because: Choice::Home, rejected: Vec::new() };
            self.assign(group, Some((node, decision)), Cause::OwnerRestarted { node });
        }
    }

    /// The node is back, and holds the group, or what another daemon did there for its former instance may
    /// have gone on: only a start in the same place finds it.
    fn bring_home(&mut self, group: &'a Group, owner: NodeInc, cause: Cause) {
        if self.nodes().bars(group, owner.node).is_some() {
            self.plan.unproven.insert(group.id, owner);
            return;
        }
        self.nodes().place(group, owner.node);
        let decision = Decision { because: Choice::Home, rejected: Vec::new() };
        self.assign(group, Some((owner.node, decision)), cause);
    }

    /// All nodes were down, and the group is to wait a little for the one that it prefers: else it
    /// would start on whoever boots first, and stay there.
    fn awaits_favourite(&mut self, group: &'a Group) -> bool {
        let s = self.s;
        let wait = Duration::from_secs(group.policy.start_wait_s.into());
        if s.expected.is_empty() || wait.is_zero() {
            return false;
        }
        let since = self.nodes().favourite(group).and_then(|n| s.expected.get(&n));
        let until = since.map(|&at| at + wait).filter(|&until| s.now < until);
        until.into_iter().for_each(|until| self.plan.look_again(until));
        until.is_some()
    }

    /// Where it was sent and why, if that node can (still) take it.
    fn destination(&mut self, group: &'a Group) -> Option<((NodeId, Decision), Cause)> {
        let moving = group.moving.as_ref()?;
        if self.nodes().bars_arrival(group, moving.to).is_some() {
            return None;
        }
        let chosen = (moving.to, moving.decision.clone());
        Some((chosen, moving.cause.clone()))
    }

    /// Nothing of it runs: it goes where it was sent.
    fn released(&mut self, group: &'a Group, owner: NodeInc) {
        if let Some((chosen, cause)) = self.destination(group) {
            return self.assign(group, Some(chosen), cause);
        }
        let left = Cause::OwnerLeft { node: owner.node };
        let cause = group.moving.as_ref().map_or(left, |moving| moving.cause.clone());
        // After a stop of everything it is at home where it was.
        let back = self.s.view.members.get(&owner.node).is_some_and(|m| m.inc > owner.inc);
        let need = if back && group.moving.is_none() {
            Need::Best { home: Some(owner.node), not: None }
        } else {
            Need::Loss { from: owner.node }
        };
        let chosen = self.choose(group, need);
        self.assign(group, chosen, cause);
    }

    /// Its owner leaves or is drained. Nowhere to go: it stays where it is until there is.
    fn hand_over(&mut self, group: &'a Group, owner: NodeInc) {
        if group.moving.is_some() {
            return;
        }
        // Who drains a node does not want the group ended.
        let runs = !self.s.leaving.contains(&owner.node) && group.wanted == Wanted::Online;
        let database = self.s.database;
        let members = self.members;
        let nodes = self.nodes();
        let takes = |n: &NodeId| {
            nodes.bars(group, *n).is_none()
                && nodes.lacks(group, *n).is_none()
                && nodes.cuts_off(group, *n).is_none()
                && database.unready_standby(group, *n).is_none()
        };
        if runs && !members.iter().any(takes) {
            return;
        }
        let chosen = self.choose(group, Need::Loss { from: owner.node });
        let cause = Cause::OwnerLeft { node: owner.node };
        self.plan.updates.extend(chosen.map(|(to, decision)| Update::MoveGroup {
            group: group.id,
            to,
            cause,
            decision,
        }));
    }

    fn assign(&mut self, group: &'a Group, chosen: Option<(NodeId, Decision)>, cause: Cause) {
        let Some((to, decision)) = chosen else { return };
        let Some(member) = self.s.view.members.get(&to) else { return };
        let owner = NodeInc::new(to, member.inc);
        self.make_room(group, to, &cause);
        let after = group.owned_since;
        let update = Update::AssignOwner { group: group.id, owner, cause, decision, after };
        self.plan.updates.push(update);
    }
}

/// P7 for a lost owner: the cause that lets it be replaced, or when its lease is over, if that is known.
/// `outside`: that what it ran has ended needs a proof beyond that, which is not there.
fn may_replace(
    s: &Situation<'_>,
    owner: NodeInc,
    lease_over: Option<Instant>,
    outside: bool,
) -> Result<Cause, Option<Instant>> {
    let node = owner.node;
    if let Some(&proof) = s.dead.get(&owner)
        && !outside
    {
        return Ok(Cause::OwnerProvenDead { node, proof });
    }
    // The former instance is silent by now: see `succession`.
    if s.view.members.get(&node).is_some_and(|m| m.inc > owner.inc) {
        return Ok(Cause::OwnerRestarted { node });
    }
    let lost = || Cause::OwnerLost { node, view: s.view.ballot.to_string() };
    if !s.rules.holds(Rule::OwnerWait)
        || !s.rules.holds(Rule::PatienceOnTop) && s.silences.saw(owner)
    {
        return Ok(lost());
    }
    match lease_over {
        Some(at) if s.now >= at && !outside => Ok(lost()),
        at => Err(at),
    }
}

/// Another draw for each group, so that the groups of a lost node spread out.
pub fn random_for(random: u64, group: GroupId) -> u64 {
    #[expect(clippy::cast_possible_truncation, reason = "both halves are mixed in")]
    let id = group.0.0 as u64 ^ (group.0.0 >> 64) as u64;
    crate::random::Random::new(random ^ id).draw()
}

/// What becomes of a group of which a resource has failed beyond its restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AfterFailure {
    Move(NodeId, Decision),
    /// It stays, failed; why, in words.
    Stay(String),
}

/// What is wrong with a resource that is not restarted on its node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Trouble<'a> {
    pub resource: &'a str,
    /// It was online since its group came there.
    pub ran: bool,
    /// It cannot run there at all: something is missing on that node.
    pub(crate) unfit: bool,
    /// Its surroundings keep it from starting.
    pub(crate) blocked: Option<Obstacle>,
    /// Its group has stayed failed there for a pause, and the attempt after that has failed too.
    pub(crate) retried: bool,
}

impl Trouble<'_> {
    /// The resource is not to blame: the node does not have what it needs.
    fn is_outside(&self, nodes: &Nodes<'_>, group: &Group, at: NodeId) -> bool {
        self.blocked.is_some() || nodes.misses(group, at).is_some()
    }

    /// Whether leaving the node is a failover. It is none where a group was sent to a node that cannot run
    /// it, by whomever, and goes on.
    fn counts(&self, nodes: &Nodes<'_>, group: &Group, at: NodeId) -> bool {
        let sent_on = !self.unfit && matches!(group.because, Cause::ResourceFailed { .. });
        (self.ran || sent_on) && !self.is_outside(nodes, group, at)
    }

    /// Records in a decision that the resource could not run on the node that it leaves, if so.
    fn note(&self, nodes: &Nodes<'_>, group: &Group, from: NodeId, decision: &mut Decision) {
        let unable = !self.ran || self.unfit || self.is_outside(nodes, group, from);
        let here = decision.rejected.iter_mut().find(|(node, _)| *node == from);
        if unable && let Some((_, why)) = here {
            let counts = self.counts(nodes, group, from);
            *why = Rejection::Unfit { resource: self.resource.to_owned(), counts };
        }
    }
}

/// Decides it, by the failover threshold (where none is set: the number of the other nodes, at least
/// one) and by who can take the group. Beyond its threshold a group moves only after a pause, and with
/// a threshold of zero never.
pub(crate) fn after_failure(
    database: &Database,
    nodes: &Nodes<'_>,
    group: &Group,
    from: NodeId,
    trouble: Trouble<'_>,
    wall_ms: u64,
    random: u64,
) -> AfterFailure {
    if node_of_instance(group).is_some() {
        return AfterFailure::Stay("an instance does not move".into());
    }
    if trouble.blocked == Some(Obstacle::Everywhere) {
        return AfterFailure::Stay("it would fail on every other node too".into());
    }
    let counts = trouble.counts(nodes, group, from);
    let others = database.active_nodes().count().saturating_sub(1).max(1);
    let threshold = group.policy.failover_threshold.map_or(others, |n| n as usize);
    let period = failover_period_ms(group);
    let recent = |at: &&u64| wall_ms.abs_diff(**at) < period;
    let moves = group.failovers_wall_ms.iter().filter(recent).count();
    if moves >= threshold && (counts && !trouble.retried || threshold == 0) {
        let times = if moves == 1 { "once".into() } else { format!("{moves} times") };
        return AfterFailure::Stay(format!(
            "the group has failed over {times} within {} hours, and its threshold is {threshold}",
            group.policy.failover_period_hours
        ));
    }
    let need = if trouble.ran { Need::Failure { from } } else { Need::Unfit { from } };
    let rejected = match nodes.choose(group, need, random) {
        Ok((to, mut decision)) if to != from => {
            // What a node lacks may be old news, so a first failover tries it all the same.
            let hopeless = trouble.retried || trouble.is_outside(nodes, group, from);
            let lacks = if hopeless { nodes.misses(group, to) } else { None };
            let Some(lacks) = lacks.or_else(|| nodes.cuts_off(group, to)) else {
                trouble.note(nodes, group, from, &mut decision);
                return AfterFailure::Move(to, decision);
            };
            let why = |(node, why)| (node, nodes.hinders(group, node).unwrap_or(why));
            decision.rejected.into_iter().map(why).chain([(to, lacks)]).collect()
        }
        Ok((_, Decision { rejected, .. })) | Err(rejected) => rejected,
    };
    let why = reasons(database, &rejected, from);
    AfterFailure::Stay(format!("no other node can take the group ({why})"))
}

/// Why no node but its own takes a group, in words.
pub fn reasons(database: &Database, rejected: &[(NodeId, Rejection)], from: NodeId) -> String {
    let why = rejected.iter().filter(|(n, _)| *n != from);
    let why: Vec<_> =
        why.map(|(n, r)| format!("{}: {}", database.node_name(*n), r.in_words())).collect();
    if why.is_empty() { "there is no other node".into() } else { why.join("; ") }
}

/// Why a group stays with a node that is lost, or is `back` and takes no groups; and what ends that.
pub fn waits_for_proof(node: &str, resource: &str, back: bool) -> String {
    if back {
        return format!(
            "'{resource}' may still run on node '{node}'; the node has \
             returned, but takes no groups: run 'wolfpack node resume {node}'"
        );
    }
    format!(
        "node '{node}' is lost, and '{resource}' may still run there; the \
         group moves when a fencing agent has switched the node off, when its guard reports that \
         nothing runs, or when the node returns. If you have checked that the machine is off, run \
         'wolfpack node remove {node}'"
    )
}
