//! Moves groups away from a network that does not work on this node (P7). Until then they keep
//! running: an application that is restarted gets no carrier back.
//!
//! A move restarts the application, so it needs evidence that it helps:
//!
//! | condition | what would otherwise cause a useless move |
//! |---|---|
//! | the fault has been in the database for [`wait`], and for the group's patience | a blip; ports that go a moment apart |
//! | all members are heard | a node that lost all its links, and cannot record that |
//! | the target has been better off since the fault began, or for [`GRACE`] | ports that return a moment apart |
//!
//! The owner decides, not the leader. It knows its carrier first hand, and during a rolling upgrade
//! the leader may be of a release that does not know this rule.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_ownership::failover::{Badness, Need, Nodes, random_for};
use wolfpack_types::event::Cause;
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::interfaces::NetworkFault;
use wolfpack_types::objects::{Group, Wanted};
use wolfpack_types::update::Update;
use wolfpack_types::{GroupId, Instant, NetworkId, NodeId, Rule, Seq, Times};

use super::own::REPEAT;
use crate::context::Context;

/// A node that shared the fault must have been free of it for this time.
pub(super) const GRACE: Duration = Duration::from_secs(5);
/// A group that was sent away and has come back, because it could not run there, stays this long.
const RETURNED: Duration = Duration::from_secs(60);

/// How long a fault must last.
fn wait(fault: NetworkFault, times: &Times) -> Duration {
    // By then a member that lost all its links at the same moment is suspected.
    let heard = Duration::from_millis(900).max(times.detect() * 3 / 4);
    // Each node asks its hosts once a second, so they notice a dead gateway up to that far apart.
    if fault.is_certain() { heard } else { heard + Duration::from_secs(1) }
}

#[derive(Debug, Default)]
pub(super) struct Outages {
    /// By the name of the network.
    all: BTreeMap<String, Outage>,
    /// When a move of a group was proposed last, and from which ownership.
    sent: BTreeMap<GroupId, (Instant, Seq)>,
}

/// A fault of this node that the database has.
#[derive(Debug)]
struct Outage {
    begun: Instant,
    /// When it has lasted long enough for a group without patience.
    due: Instant,
    /// When each other node was last not known to be better off.
    no_better: BTreeMap<NodeId, Instant>,
}

impl Outage {
    fn may_leave_for(&self, node: NodeId, now: Instant) -> bool {
        now >= self.due && self.no_better.get(&node).is_none_or(|&at| now >= at + GRACE)
    }
}

impl Outages {
    /// The moves to propose, given this node's faults at present.
    pub(super) fn tick(
        &mut self,
        cx: &Context<'_>,
        faults: &BTreeMap<NetworkId, NetworkFault>,
        leased: bool,
    ) -> Vec<Update> {
        let Some(view) = cx.view().filter(|_| !faults.is_empty()) else {
            *self = Self::default();
            return Vec::new();
        };
        let me = cx.config.me;
        let database = cx.database;
        let members: BTreeSet<NodeId> = view.members.keys().copied().collect();
        let up =
            |node: &NodeId| cx.membership.peers.get(node).is_some_and(|p| p.reach == Reach::Up);
        // One silent member holds up the records of all.
        let current = leased && members.iter().all(|node| *node == me.node || up(node));
        let mut before = std::mem::take(&mut self.all);
        for (&network, &fault) in faults {
            let name = cx.config.network_name(network);
            if database.network_fault(me.node, &name).is_none() {
                continue;
            }
            let due = cx.now + wait(fault, &cx.config.times);
            let new = |due| Outage { begun: cx.now, due, no_better: BTreeMap::new() };
            let mut outage = before.remove(&name).unwrap_or_else(|| new(due));
            let better = |node: &NodeId| {
                let there = Badness::of(database.network_fault(*node, &name));
                current && members.contains(node) && there < Badness::of([fault])
            };
            let others = database.nodes().keys().filter(|node| !better(node));
            outage.no_better.extend(others.map(|&node| (node, cx.now)));
            if !cx.config.rules.holds(Rule::Carrier) {
                outage = Outage { begun: outage.begun, ..new(cx.now) };
            }
            self.all.insert(name, outage);
        }
        let has_way = |o: &Outage| members.iter().any(|&node| o.may_leave_for(node, cx.now));
        if !self.all.values().any(has_way) {
            return Vec::new();
        }
        let wall_ms = cx.clock.wall_ms(cx.now);
        let mut nodes = Nodes::new(database, &members, &cx.membership.leaving, wall_ms);
        let mut mine: Vec<&Group> =
            database.groups().values().filter(|g| g.owner == Some(me)).collect();
        mine.sort_by_key(|g| std::cmp::Reverse(g.policy.priority));
        mine.into_iter().filter_map(|group| self.send_away(cx, &mut nodes, group)).collect()
    }

    fn send_away<'a>(
        &mut self,
        cx: &Context<'_>,
        nodes: &mut Nodes<'a>,
        group: &'a Group,
    ) -> Option<Update> {
        let from = cx.config.me.node;
        let database = cx.database;
        let lately = self.sent.get(&group.id).is_some_and(|&(at, ownership)| {
            cx.now < at + if ownership == group.owned_since { REPEAT } else { RETURNED }
        });
        let stays = group.wanted == Wanted::Offline
            || group.preempted.is_some()
            || group.moving.is_some()
            || group.released
            || database.is_worked_on(group);
        if lately || stays {
            return None;
        }
        let mut networks = database.networks_of(group.id);
        networks.retain(|network| self.all.contains_key(network));
        networks.first()?;
        let random = random_for(cx.now.0, group.id);
        let (to, decision) = nodes.choose(group, Need::Loss { from }, random).ok()?;
        let patience = database
            .patience_with_networks(group, from, cx.clock.wall_ms(cx.now))
            .map_or(Duration::ZERO, |(patience, _)| patience);
        let is_over = |o: &Outage| cx.now >= o.begun + patience && o.may_leave_for(to, cx.now);
        let helps = |name: &String| self.all.get(name).is_some_and(is_over);
        let network = networks.into_iter().find(helps)?;
        if !nodes.reconnects(group, from, to) {
            return None;
        }
        let cause = Cause::NetworkLost { node: from, network };
        nodes.place(group, to);
        self.sent.insert(group.id, (cx.now, group.owned_since));
        Some(Update::MoveGroup { group: group.id, to, cause, decision })
    }
}
