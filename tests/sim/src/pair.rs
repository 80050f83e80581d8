//! The surroundings of two nodes without a witness (P16): the clients' network, on which addresses
//! are challenged, fencing agents that take their time, and people who confirm that a node is off.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_admin::api::Request;
use wolfpack_core::Input as CoreInput;
use wolfpack_kinds::properties::outside::Outside;
use wolfpack_types::hold::{HoldCommand, HoldEvent};
use wolfpack_types::pair::{Challenge, OwnerLoss};
use wolfpack_types::{NetworkId, NodeId, NodeInc};

use crate::clock::Time;
use crate::cluster::Cluster;
use crate::event::Event;
use crate::hold::Step;
use crate::invariants::two_servers;
use crate::node::{Node, Queue, name_of};
use crate::oracle::InstanceFacts;

/// The network of the groups' addresses.
pub const CLIENTS: NetworkId = NetworkId(0);
/// A challenge listens for so long.
const LISTEN: Duration = Duration::from_millis(250);
const LOOK: Duration = Duration::from_millis(20);

/// What the simulator knows about a pair.
#[derive(Debug, Default)]
pub struct Pair {
    /// A firewall drops heartbeats, so addresses answer over links that are cut.
    pub has_firewall: bool,
    /// How long the agents of a node take in a scene, and whether they work.
    pub agents: Vec<(NodeId, Duration, bool)>,
    /// People have confirmed that this node is off, and keep it so while it could not reach the other (A7).
    pub kept_off: Option<NodeId>,
    /// People have asked for other votes or nodes, so P16 may no longer apply.
    pub is_changed: bool,
    /// What each instance has told its guard (T7).
    pub outlives_lease: BTreeMap<NodeInc, bool>,
}

impl Cluster {
    /// Whether the nodes can reach each other's addresses.
    pub(crate) fn clients_meet(&self, one: NodeId, other: NodeId) -> bool {
        self.network.passes(CLIENTS, one, other) && self.network.passes(CLIENTS, other, one)
    }

    /// Whether the machine answers for an address.
    pub(crate) fn answers(&self, id: NodeId) -> bool {
        let node = self.node(id);
        node.frozen.is_none() && node.machine.runs().any(|run| !run.frozen)
    }

    pub(crate) fn challenge(&mut self, who: NodeInc) {
        let is_near = |other| self.pair.has_firewall || self.clients_meet(who.node, other);
        let defends = |other| other != who.node && self.answers(other) && is_near(other);
        let (result, takes) = if self.network_faults.contains_key(&who.node) {
            (Challenge::CutOff, LISTEN)
        } else if self.ids().into_iter().any(defends) {
            (Challenge::Defended, Duration::from_millis(1))
        } else {
            (Challenge::Undefended, LISTEN)
        };
        self.after(takes, Event::ToCore(who, Box::new(CoreInput::Challenged(result))));
    }

    /// The guard ends what has no lease and is not held, by `at`. It spares an instance that has asked for
    /// that, unless work may go on unseen.
    pub(crate) fn end_unheld(&mut self, who: NodeInc, at: Time) {
        let has_asked = self.pair.outlives_lease.get(&who) == Some(&true);
        let is_seen = self.params.outside != Some(Outside::Unseen);
        if has_asked && is_seen && self.instance(who.node) == Some(who) {
            self.to_core(who, Queue::MonitorToCore, CoreInput::Hold(HoldEvent::Ending));
            self.step_hold(who.node, Step::Command(who, HoldCommand::End));
        } else {
            self.end_everything(who, at);
        }
    }

    /// How long the agents of `asker` take, and whether they work. Some outlast the race.
    pub(crate) fn draw_agent(&mut self, asker: NodeId) -> (Duration, bool) {
        let (quick, works) = (Duration::from_millis(50), self.params.fencing == Some(true));
        if let Some(&(_, takes, works)) = self.pair.agents.iter().find(|agent| agent.0 == asker) {
            (takes, works)
        } else if self.params.owner_loss.is_none() || !self.chaotic {
            (quick, works)
        } else {
            let most = Duration::from_secs(self.dice.pick(&[1, 1, 8, 60]));
            (self.dice.span(most), self.dice.permille(700))
        }
    }

    /// Whether one store has a take-over that the other lacks.
    pub(crate) fn forces_differ(&self) -> bool {
        let force = |node: &Node| {
            let record = node.store.record();
            (record.accepted.as_ref().map(|view| view.ballot.force), record.promised.force)
        };
        self.nodes.windows(2).any(|two| force(&two[0]) != force(&two[1]))
    }

    /// People confirm on the other node that this one is off, if that is true.
    pub(crate) fn confirm_off(&mut self, id: NodeId) {
        let node = self.node(id);
        let is_off = node.instance.is_none() && node.first_of_boot.is_none();
        let other = self.ids().into_iter().find(|&other| other != id);
        let Some(who) = other.and_then(|other| self.instance(other)).filter(|_| is_off) else {
            return;
        };
        // After two confirmations without a meeting, a person would have to choose a database.
        if self.forces_differ() || self.pair.kept_off.is_some() || self.pair.is_changed {
            return;
        }
        let accepted = node.store.record().accepted.as_ref();
        if !accepted.is_some_and(|view| view.members.len() == 2 && view.votes.total() == 1) {
            self.pair.kept_off = Some(id);
        }
        self.ask(who, u64::MAX, Request::QuorumForce { dead: vec![name_of(id)] });
    }

    /// Whether a start must wait: the node is kept off until the other one runs and can be reached.
    pub(crate) fn is_kept_off(&mut self, id: NodeId) -> bool {
        let others_run = self.ids().iter().all(|&n| n == id || self.instance(n).is_some());
        self.pair.kept_off.take_if(|off| *off == id && !self.chaotic && others_run);
        self.pair.kept_off == Some(id)
    }

    /// A take-over and a change that ended the pair can cross. People then discard one database (P9).
    pub(crate) fn discard_fork(&mut self) -> Option<()> {
        let mut all = self.oracle.instances.values();
        let running = all.clone().find(|facts| facts.lease_end > self.now)?.view.as_ref()?;
        let who = all.find(|facts| facts.view.is_none())?.who;
        let record = self.node(who.node).store.record();
        // The status advises the same on a node that knows the running leader as evicted, if that is a
        // rightful member. One that knows of its own eviction is about to leave.
        let leader = running.leader();
        let own = self.node(leader).instance.as_ref().map(|instance| instance.core.database());
        let is_leaving = own.is_some_and(|own| own.active_nodes().all(|n| n.id != leader));
        let core = &self.node(who.node).instance.as_ref()?.core;
        let is_fork = self.oracle.may_serve_twice && !running.descends_from(record.promised.force);
        if is_fork || core.calls_evicted(leader) && !is_leaving {
            self.ask(who, u64::MAX, Request::NodeDiscard);
        }
        Some(())
    }

    /// Each side of a split has evicted the other. People give up the side that reports this first.
    pub(crate) fn discard_other_cluster(&mut self) -> Option<()> {
        let [one, other] = self.ids()[..] else { return None };
        let reports = |id: NodeId, of: NodeId| {
            let instance = self.node(id).instance.as_ref();
            let is_alone =
                |facts: &InstanceFacts| facts.view.as_ref().is_some_and(|v| v.members.len() == 1);
            [id, of].iter().all(|n| self.oracle.instances.get(n).is_some_and(is_alone))
                && instance.is_some_and(|i| i.core.calls_forked(of) && i.core.calls_evicted(of))
        };
        let id = [(one, other), (other, one)].into_iter().find(|&(id, of)| reports(id, of))?.0;
        self.ask(self.instance(id)?, u64::MAX, Request::NodeDiscard);
        self.admin.ask_again(Request::NodeAdd { node: name_of(id) });
        Some(())
    }

    /// People change between the two choices that keep all invariants.
    pub(crate) fn change_choice(&mut self) -> Option<Request> {
        let may_change = self.params.owner_loss.is_some_and(|c| c != OwnerLoss::TakeOver);
        (may_change && self.dice.permille(30)).then(|| {
            let choice = self.dice.pick(&[OwnerLoss::Wait, OwnerLoss::Fence, OwnerLoss::Fence]);
            Request::TreeApply { transaction: choice.transaction() }
        })
    }

    pub(crate) fn look_at_pair(&mut self) {
        let verdict = two_servers::look(self);
        self.judge(verdict);
        self.after(LOOK, Event::LookAtPair);
    }
}
