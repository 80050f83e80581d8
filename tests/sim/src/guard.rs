//! The guards: when they look at the lease, end everything, and prove it to the peers.
//!
//! What runs on a machine is in `monitor`; here is only time and the way of the proofs. How long work
//! outlives its instance that another daemon does is in `outside`.

use std::time::Duration;

use wolfpack_core::Input as CoreInput;
use wolfpack_types::deputy::{Deputy, Duty, Sight};
use wolfpack_types::monitor::MonitorEvent;
use wolfpack_types::{Instant, NetworkId, NodeId, NodeInc, Rule};

use crate::clock::Time;
use crate::cluster::{Cluster, End};
use crate::event::Event;
use crate::hold::Step;
use crate::node::Queue;

impl Cluster {
    /// The time that a guard may take: a hold fits the short margin, a stop only the long one (A6).
    pub(crate) fn margin(&self, id: NodeId) -> Duration {
        let holds = !self.params.hold.is_zero()
            && (self.params.mixed
                || self.node(id).machine.runs().all(|run| run.fingerprint.is_some()));
        self.params.times.shortened_if(holds).margin
    }

    /// Plans the guard's look at the lease, if something runs and none is planned.
    pub fn watch_lease(&mut self, id: NodeId) {
        if self.node(id).machine.hold.is_some() {
            return self.consider_thaw(id);
        }
        let (now, node) = (self.now, &mut self.nodes[id.index()]);
        let guard = &mut node.machine.guard;
        let Some(who) = guard.instance else { return };
        if guard.watching.is_some_and(|planned| guard.lease_end < planned) {
            self.agenda.plan(node.clock.when(guard.lease_end).max(now), Event::GuardTick(who));
        }
        if guard.watching.is_some() || guard.ended || node.machine.runs().next().is_none() {
            return;
        }
        let guard = &mut node.machine.guard;
        guard.watching = Some(guard.lease_end);
        let at = node.clock.when(guard.lease_end).max(now);
        self.agenda.plan(at, Event::GuardWake(who));
    }

    /// The real guard reads the lease at every eighth of it, so it does not sleep until a former end.
    pub(crate) fn guard_ticks(&mut self, who: NodeInc) {
        let node = self.node(who.node);
        let guard = &node.machine.guard;
        if guard.watching.is_some() && node.clock.local(self.now) >= guard.lease_end {
            self.guard_wakes(who);
        }
    }

    pub(crate) fn guard_wakes(&mut self, who: NodeInc) {
        let late = self.dice.span(self.margin(who.node) * 9 / 10);
        let now = self.now;
        let node = &mut self.nodes[who.node.index()];
        let guard = &mut node.machine.guard;
        if guard.instance != Some(who) || guard.ended || guard.hangs.is_some() {
            return;
        }
        guard.watching = None;
        let idle = node.machine.runs().next().is_none() || node.machine.hold.is_some();
        let guard = &node.machine.guard;
        if node.clock.local(now) < guard.lease_end || idle {
            self.watch_lease(who.node);
            return;
        }
        let at = node.clock.when(guard.lease_end + late).max(now);
        self.tally.lease_ends += 1;
        if !self.begin_hold(who.node, at) {
            self.say(who, || "lease over: the guard ends everything".into());
            self.end_unheld(who, at);
        }
    }

    /// Only for scenes: a service that ends too is beyond A6.
    pub(crate) fn hang_guard(&mut self, id: NodeId) {
        self.say(id, || "its guard hangs".into());
        self.node_mut(id).machine.guard.hangs = Some(Deputy::default());
        self.soon(Event::Hold(id, Step::Deputy));
    }

    pub(crate) fn deputy_looks(&mut self, id: NodeId) {
        let margin = self.margin(id);
        let node = &mut self.nodes[id.index()];
        let guard = &mut node.machine.guard;
        let Some(deputy) = &mut guard.hangs else { return };
        let lease_end = guard.lease_end;
        let sight = Sight { lease_end, guard_beat: Instant::ZERO, is_silencing: false, margin };
        match deputy.look(node.clock.local(self.now), sight) {
            Duty::Wait(until) | Duty::Ask(until) => {
                let at = node.clock.when(until).max(self.now + 1);
                self.agenda.plan(at, Event::Hold(id, Step::Deputy));
            }
            Duty::Enforce if self.rules.holds(Rule::Deputy) => {
                self.end(id, End::GuardDied);
                self.restart_after(id, margin);
            }
            Duty::Enforce | Duty::Rest => {}
        }
    }

    /// From now on this instance runs nothing ever again, even if its lease comes back.
    pub(crate) fn end_everything(&mut self, who: NodeInc, at: Time) {
        let guard = &mut self.node_mut(who.node).machine.guard;
        (guard.ended, guard.ending) = (true, true);
        self.plan_end(who, at, true);
    }

    pub(crate) fn guard_ends(&mut self, who: NodeInc, proof: bool) {
        if self.node(who.node).machine.guard.instance != Some(who) {
            return;
        }
        let unseen = self.everything_ended(who);
        let goes_on = "what another daemon does for it may go on".to_owned();
        self.say(
            who,
            || if unseen { goes_on.clone() } else { "everything of it has ended".into() },
        );
        let left = if unseen { vec![goes_on.clone()] } else { Vec::new() };
        let event = MonitorEvent::Terminated { why: "lease end".into(), left };
        self.to_core(who, Queue::MonitorToCore, CoreInput::Monitor(event));
        if proof && !unseen {
            self.proclaim(who);
        }
    }

    /// Sends `AllTerminated` to all peers.
    pub(crate) fn proclaim(&mut self, who: NodeInc) {
        self.tally.proofs += 1;
        self.oracle.proclaimed.insert(who);
        for to in self.ids() {
            for network in self.network.ids() {
                for _ in 0..2 {
                    if to != who.node {
                        self.send_testament(network, to, who);
                    }
                }
            }
        }
    }

    fn send_testament(&mut self, network: NetworkId, to: NodeId, who: NodeInc) {
        let arrivals = self.network.datagram(self.now, &mut self.dice, network, who.node, to);
        if let [Some(at), _] = arrivals {
            self.agenda.plan(at, Event::Testament { to, who });
        }
    }
}
