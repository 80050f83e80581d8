//! Work that another daemon does for a resource (a virtual machine, a container): it outlives the lease. Where
//! its type can end it, the guard has it ended, and nothing bounds how long that takes. Else it goes on unseen
//! until the machine loses its power, or the resource is started there again and finds it. What watchdog
//! timers and fencing agents do about it.

use std::time::Duration;

use wolfpack_core::Input as CoreInput;
use wolfpack_kinds::properties::outside::Outside;
use wolfpack_types::monitor::WatchdogState;
use wolfpack_types::{NodeId, NodeInc, nanos};

use crate::clock::Time;
use crate::cluster::{Cluster, End};
use crate::event::Event;
use crate::monitor::Run;
use crate::node::Queue;

impl Cluster {
    /// Everything of an instance has ended on its machine that its guard sees. Whether something goes on.
    pub(crate) fn everything_ended(&mut self, who: NodeInc) -> bool {
        self.write_data(who.node);
        let runs = self.node_mut(who.node).machine.end_all();
        let unseen = self.params.outside == Some(Outside::Unseen) && !runs.is_empty();
        for run in &runs {
            self.leave_data_disk(run.instance, &run.group);
        }
        if unseen {
            self.node_mut(who.node).machine.strays.extend(runs);
        } else {
            self.end_runs(runs);
        }
        self.instance_is_over(who);
        // The guard looks twice where the service ends after its resources.
        self.node(who.node).machine.strays.iter().any(|run| run.instance == who)
    }

    /// The machine of an instance has lost its power.
    pub(crate) fn all_is_off(&mut self, who: NodeInc) {
        self.node_mut(who.node).first_of_boot = None;
        self.write_data(who.node);
        let runs = self.node_mut(who.node).machine.end_all();
        for run in &runs {
            self.leave_data_disk(run.instance, &run.group);
        }
        self.end_runs(runs);
        self.end_strays(who.node, None);
        self.instance_is_over(who);
    }

    pub(crate) fn end_runs(&mut self, runs: impl IntoIterator<Item = Run>) {
        for run in runs.into_iter().filter(|run| !run.frozen) {
            self.oracle.run_ends(run.instance, &run.group);
        }
    }

    fn instance_is_over(&mut self, who: NodeInc) {
        self.oracle.instance_cleared(who);
        if self.node(who.node).frozen.is_none() {
            self.oracle.frozen.remove(&who.node);
        }
    }

    /// What goes on unseen on a machine, of a group or at all, ends; or it is found by a start in the same place.
    pub(crate) fn end_strays(&mut self, id: NodeId, group: Option<&str>) {
        let strays = self.node_mut(id).machine.take_strays(group);
        self.end_runs(strays);
    }

    /// Takes the power from a machine, whatever still runs there.
    pub(crate) fn switch_off(&mut self, id: NodeId) {
        match self.node(id).machine.guard.instance {
            Some(who) if self.instance(id).is_none() => self.all_is_off(who),
            _ => self.end(id, End::PowerCut),
        }
    }

    /// Plans when everything of an instance has ended: what another daemon has to end takes as long as it does,
    /// unless a watchdog timer resets the machine.
    pub(crate) fn plan_end(&mut self, who: NodeInc, at: Time, proof: bool) {
        let runs = self.node(who.node).machine.runs().next().is_some();
        let hangs =
            runs && self.params.outside == Some(Outside::Stopped) && self.dice.permille(500);
        let more = if hangs { self.dice.span(self.params.times.lease * 4) } else { Duration::ZERO };
        let at = at + nanos(more);
        let node = self.node(who.node);
        let margin = self.params.times.margin * 9 / 10;
        let over = node.clock.when(node.machine.guard.lease_end + margin).max(self.now);
        if self.params.watchdogs && at > over {
            self.agenda.plan(over, Event::Reset(who));
        }
        self.agenda.plan(at, Event::GuardEnds { who, proof });
    }

    /// The service is told by its guard that the machine has a timer.
    pub(crate) fn tell_watchdog(&mut self, who: NodeInc) {
        if self.params.watchdogs {
            let state = WatchdogState::Rests { device: "timer".into(), seconds: 2 };
            self.to_core(who, Queue::MonitorToCore, CoreInput::Watchdog(state));
        }
    }

    pub(crate) fn watchdog_bites(&mut self, who: NodeInc) {
        let machine = &self.node(who.node).machine;
        let holds = machine.guard.ending && machine.runs().next().is_some();
        if machine.guard.instance != Some(who) || !holds {
            return;
        }
        self.say(who, || "not all has ended: the watchdog resets the machine".into());
        self.switch_off(who.node);
        if !self.node(who.node).evicted {
            let wait = self.dice.span(self.params.times.lease);
            self.restart_after(who.node, wait);
        }
    }
}
