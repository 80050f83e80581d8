//! The guard's side of a hold (P13): freezing, thawing, and leaving frozen resources to an heir.
//!
//! A frozen resource does not act, so the oracle counts it as not running, and its thaw as a start.
//! The guard is as late as the margin allows, and a thaw takes its time.

use std::time::Duration;

use wolfpack_core::Input as CoreInput;
use wolfpack_types::hold::{HeldResource, HoldCommand, HoldEvent};
use wolfpack_types::{NodeId, NodeInc, ResourceId, Rule};

use crate::clock::Time;
use crate::cluster::Cluster;
use crate::event::Event;
use crate::monitor::Run;
use crate::node::Queue;

/// The longest thaw: addresses and the packet filter come first.
const THAW: Duration = Duration::from_millis(40);

/// A hold on one machine. It outlives an instance that is excluded.
#[derive(Debug)]
pub struct Hold {
    /// Tells its events from those of earlier holds.
    since: Time,
    /// When everything is silent, and whether it is by now.
    at: Time,
    pub complete: bool,
    /// An heir has to say what it keeps.
    pub undecided: bool,
    /// It was left to an heir.
    pub bequeathed: bool,
    /// What the frozen monitor has not seen yet.
    pub waiting: Vec<Event>,
}

impl Hold {
    /// When it will be complete, unless it is.
    #[must_use]
    pub fn due(&self) -> Option<Time> {
        (!self.complete).then_some(self.at)
    }
}

/// A step of a hold.
#[derive(Clone, Debug)]
pub enum Step {
    Freeze {
        since: Time,
    },
    /// What cannot be held has ended (H14).
    Drop {
        since: Time,
    },
    Thaw,
    Limit {
        since: Time,
    },
    Command(NodeInc, HoldCommand),
    /// The service looks at a guard that hangs.
    Deputy,
}

impl Cluster {
    /// Begins a hold that is complete at `at`, unless all that runs must end at once. Returns whether it did.
    pub(crate) fn begin_hold(&mut self, id: NodeId, at: Time) -> bool {
        let (since, limit) = (self.now, self.params.hold);
        let machine = &mut self.nodes[id.index()].machine;
        let is_partial = machine.runs().any(|run| run.fingerprint.is_none());
        let holdable = !is_partial
            || machine.runs().any(|run| run.fingerprint.is_some() || run.long_wait)
                && self.rules.holds(Rule::GroupHold);
        if limit.is_zero() || !holdable || machine.runs().next().is_none() {
            return false;
        }
        let waiting = Vec::new();
        machine.hold =
            Some(Hold { since, at, complete: false, undecided: false, bequeathed: false, waiting });
        self.agenda.plan(at, Event::Hold(id, Step::Freeze { since }));
        self.after(limit, Event::Hold(id, Step::Limit { since }));
        if is_partial {
            let (node, times) = (self.node(id), self.params.times);
            let waits = node.machine.runs().all(|run| run.fingerprint.is_some() || run.long_wait);
            let respite = if waits { times.respite() } else { Duration::ZERO };
            let ended =
                node.clock.when(node.machine.guard.lease_end + respite + times.margin * 9 / 10);
            self.agenda.plan(ended.max(at), Event::Hold(id, Step::Drop { since }));
        }
        true
    }

    pub(crate) fn step_hold(&mut self, id: NodeId, step: Step) {
        let machine = &self.node(id).machine;
        let Some(who) = machine.guard.instance.filter(|_| !machine.guard.ending) else { return };
        let since = machine.hold.as_ref().map(|hold| hold.since);
        match step {
            Step::Freeze { since: of } if since == Some(of) => self.freeze_runs(who),
            Step::Limit { since: of } if since == Some(of) => {
                self.say(who, || "the hold has reached its limit".into());
                self.oracle.tenures.excuse(id);
                self.end_unheld(who, self.now);
            }
            Step::Drop { since: of } if since == Some(of) => self.drop_runs(who),
            Step::Deputy => self.deputy_looks(id),
            Step::Thaw if self.may_thaw(id) => self.thaw_runs(who),
            Step::Command(from, HoldCommand::End) if from == who => self.end_hold(who),
            Step::Command(from, HoldCommand::Inherit { keep }) if from == who => {
                self.inherit(who, &keep)
            }
            Step::Freeze { .. }
            | Step::Drop { .. }
            | Step::Limit { .. }
            | Step::Thaw
            | Step::Command(..) => {}
        }
    }

    fn freeze_runs(&mut self, who: NodeInc) {
        self.write_data(who.node);
        self.say(who, || "everything of it is held".into());
        self.tally.holds += 1;
        let machine = &mut self.nodes[who.node.index()].machine;
        machine.hold.iter_mut().for_each(|hold| hold.complete = true);
        let silent = self.rules.holds(Rule::HoldIsSilent);
        for run in machine.runs_mut().filter(|run| silent && run.fingerprint.is_some()) {
            run.frozen = true;
            self.oracle.run_ends(run.instance, &run.group);
        }
        self.end_excuse(who.node);
        self.to_core(who, Queue::MonitorToCore, CoreInput::Hold(HoldEvent::Held));
        if !self.rules.holds(Rule::HoldProvesNothing) {
            self.proclaim(who);
        }
        self.consider_thaw(who.node);
    }

    /// Until now they have acted, whether their processes were frozen or not.
    fn drop_runs(&mut self, who: NodeInc) {
        let of = |is_held| {
            let all = self.node(who.node).machine.held();
            Vec::from_iter(all.filter(|r| r.fingerprint.is_some() == is_held).map(|r| r.id))
        };
        let (keep, dropped) = (of(true), of(false));
        if keep.is_empty() {
            return self.end_unheld(who, self.now);
        }
        self.say(who, || "what cannot be held has ended".into());
        self.kill_held(who.node, &keep);
        self.end_excuse(who.node);
        self.to_core(who, Queue::MonitorToCore, CoreInput::Hold(HoldEvent::Dropped(dropped)));
    }

    fn may_thaw(&self, id: NodeId) -> bool {
        let node = self.node(id);
        let guard = &node.machine.guard;
        let ready = node.machine.hold.as_ref().is_some_and(|hold| hold.complete && !hold.undecided);
        let leased = node.clock.local(self.now) < guard.lease_end;
        ready && !guard.ended && (leased || !self.rules.holds(Rule::ThawByLease))
    }

    /// The guard has seen a lease, or has made a step of its own.
    pub(crate) fn consider_thaw(&mut self, id: NodeId) {
        if self.may_thaw(id) {
            let wait = self.dice.span(THAW);
            self.after(wait, Event::Hold(id, Step::Thaw));
        }
    }

    fn thaw_runs(&mut self, who: NodeInc) {
        let machine = &mut self.nodes[who.node.index()].machine;
        let Some(hold) = machine.hold.take() else { return };
        let thaw = |run: &mut Run| {
            let was = (std::mem::replace(&mut run.instance, who), std::mem::take(&mut run.frozen));
            (run.clone(), was)
        };
        let runs: Vec<_> = machine.runs_mut().map(thaw).collect();
        self.say(who, || "everything of it runs again".into());
        for (run, (former, frozen)) in runs {
            if !frozen {
                self.oracle.run_ends(former, &run.group);
            }
            let verdict = self.oracle.run_thaws(who, &run.group, run.began);
            self.judge(verdict);
            if former != who {
                self.leave_data_disk(former, &run.group);
                self.take_data_disk(who, &run.group);
            }
        }
        self.write_data(who.node);
        self.to_core(who, Queue::MonitorToCore, CoreInput::Hold(HoldEvent::Thawed));
        self.watch_lease(who.node);
        // Before whatever the core sends from now on.
        hold.waiting.into_iter().for_each(|event| self.dispatch(event));
    }

    /// Kills what is held, except `keep`.
    fn kill_held(&mut self, id: NodeId, keep: &[ResourceId]) {
        for run in self.node_mut(id).machine.end_all_but(keep) {
            if run.frozen && !self.rules.holds(Rule::EndFrozen) {
                let verdict = self.oracle.run_thaws(run.instance, &run.group, run.began);
                self.judge(verdict);
                self.oracle.run_ends(run.instance, &run.group);
            }
            self.leave_data_disk(run.instance, &run.group);
            self.end_runs([run]);
        }
    }

    fn end_hold(&mut self, who: NodeInc) {
        self.say(who, || "the guard ends the hold for a forced quorum".into());
        self.oracle.tenures.excuse(who.node);
        self.kill_held(who.node, &[]);
        let machine = &mut self.node_mut(who.node).machine;
        machine.hold = None;
        let [crashed, restarted] = machine.monitor_dies().map(CoreInput::Monitor);
        for input in [crashed, CoreInput::Hold(HoldEvent::Ended), restarted] {
            self.to_core(who, Queue::MonitorToCore, input);
        }
    }

    fn inherit(&mut self, who: NodeInc, keep: &[ResourceId]) {
        let Some(hold) = &mut self.node_mut(who.node).machine.hold else { return };
        hold.undecided = false;
        self.say(who, || format!("inherits {} resources", keep.len()));
        self.tally.inherited += u64::from(!keep.is_empty());
        self.kill_held(who.node, keep);
        self.consider_thaw(who.node);
    }

    /// An excluded instance leaves its resources to the next one. Returns whether it can.
    pub(crate) fn bequeath(&mut self, who: NodeInc, frozen_at: Time) -> bool {
        let machine = &self.node(who.node).machine;
        let again = machine.hold.as_ref().map(|hold| hold.bequeathed);
        if machine.guard.ending || again == Some(true) || !self.rules.holds(Rule::Heir) {
            return false;
        }
        if again.is_none() && !self.begin_hold(who.node, frozen_at) {
            return false;
        }
        let machine = &mut self.node_mut(who.node).machine;
        machine.monitor_dies();
        if let Some(hold) = &mut machine.hold {
            (hold.undecided, hold.bequeathed) = (true, true);
            hold.waiting.clear();
            // Without an instance no lease can return, so a long wait has no respite (H15).
            let since = hold.since;
            if machine.runs().any(|run| run.fingerprint.is_none()) {
                self.agenda.plan(frozen_at, Event::Hold(who.node, Step::Drop { since }));
            }
        }
        true
    }

    /// A machine that has stood still (A2) is judged again once its guard has silenced it.
    fn end_excuse(&mut self, id: NodeId) {
        let node = self.node(id);
        if node.frozen.is_none() && node.machine.runs().all(|run| run.frozen) {
            self.oracle.frozen.remove(&id);
        }
    }

    /// A new instance learns what the former one has left.
    pub(crate) fn tell_inheritance(&mut self, who: NodeInc) {
        let held: Vec<HeldResource> = self.node(who.node).machine.held().collect();
        if self.node(who.node).machine.hold.is_some() {
            self.tell_core(who, CoreInput::Hold(HoldEvent::Inherited(held)));
        }
    }
}
