//! A machine that stands still as a whole, as a virtual machine that is paused, and goes on later:
//! with its clock run on (a suspend) or with the clock where it was (a snapshot that is resumed).
//!
//! A lease cannot end what does not run and cannot see the time that it slept through; the protocol
//! (P6) states that and demands two things, which are checked here: with its clock run on a core
//! acts on no old lease; with its clock set back a machine learns of it from the first heartbeat of
//! a peer whose clock it knew, if that comes in time. One that waited for longer than the machine had
//! stood still (before a service that was stopped, too) looks as if it were of before; and where the
//! first ones after the pause are lost for a T_detect, the detector has taken those that waited before
//! the machine for its measure. Until a machine has noticed, what it believes is known to be wrong, and
//! the checks of leases and owners leave it out (the data disks, fenced by reservation, do not).

use std::time::Duration;

use wolfpack_types::{Instant, NodeId, NodeInc, Times, nanos};

use crate::clock::Time;
use crate::cluster::Cluster;
use crate::event::Event;
use crate::invariants::{Verdict, Violation};
use crate::node::Freeze;

/// Two half windows of the pause detector, and a little more.
const REMEMBERED_LEASES: u32 = 32;

/// What drift can hide of a pause after this time: a detector allows for clocks that move apart, and
/// these may have moved towards each other.
fn drifted_apart(since: Duration) -> Duration {
    (Times::drifted(since) - since) * 2 + Duration::from_micros(10)
}

/// What an instance has read of a peer's clock.
#[derive(Clone, Copy, Debug)]
pub struct Readings {
    /// Heartbeats that came in time, one per time.
    pub count: u32,
    /// The own clock at the last.
    pub last: Instant,
}

/// An instance whose clock is behind, and that must learn of it.
#[derive(Clone, Copy, Debug)]
pub struct Behind {
    /// When the machine went on, and how long it had stood.
    pub since: Time,
    pub by: Duration,
}

impl Cluster {
    /// The whole machine stands still for a while.
    pub fn freeze(&mut self, id: NodeId, span: Duration, clock_runs: bool) {
        let now = self.now;
        let node = &mut self.nodes[id.index()];
        if node.frozen.is_some() || node.paused || node.instance.is_none() {
            return;
        }
        node.frozen = Some(Freeze { shown: node.clock.local(now), clock_runs });
        self.tally.freezes += 1;
        self.oracle.frozen.insert(id);
        self.say(id, || {
            let clock = if clock_runs { "its clock runs on" } else { "its clock stands still too" };
            format!("the machine stands still for {span:?}; {clock}")
        });
        self.after(span, Event::Thaw(id));
    }

    pub(crate) fn thaw(&mut self, id: NodeId) {
        let now = self.now;
        let node = &mut self.nodes[id.index()];
        let Some(freeze) = node.frozen.take() else { return };
        self.story.say(now, || format!("[{id}] the machine goes on"));
        if freeze.clock_runs {
            self.thaw_in_time(id);
        } else {
            let stood = node.clock.local(now).since(freeze.shown);
            node.clock.set_back(now, freeze.shown);
            self.thaw_behind(id, stood);
        }
        self.write_data(id);
        // A stopped service that goes on now too must get what waited in its order: were it to go on
        // in the midst, what came before would be planned again behind what came after.
        let mut held = self.held.remove(&id).unwrap_or_default();
        held.sort_by_key(|event| !matches!(event, Event::Resume(_)));
        for event in held {
            self.soon(event);
        }
        if let Some(instance) = &mut self.node_mut(id).instance {
            instance.wake_at = None;
        }
        self.rewake(id);
    }

    /// The clock ran on. What runs there is ended at once where the lease is over; until the guard
    /// has looked, it is known to be wrong.
    fn thaw_in_time(&mut self, id: NodeId) {
        let node = self.node(id);
        let guard = &node.machine.guard;
        let over = node.clock.local(self.now) >= guard.lease_end || guard.ending;
        let over = over || node.machine.hold.is_some();
        if !over || node.machine.runs().all(|run| run.frozen) {
            self.oracle.frozen.remove(&id);
        }
    }

    fn thaw_behind(&mut self, id: NodeId, stood: Duration) {
        let now = self.now;
        let quarter = self.params.times.lease / 4;
        let node = &mut self.nodes[id.index()];
        let (clock, end) = (node.clock, node.machine.guard.lease_end);
        let Some(instance) = &mut node.instance else { return };
        let who = instance.me;
        instance.set_back = Some(now);
        // A little more than the quarter: delays of the network blur what can be seen, and so does
        // drift, which depends on the peer.
        if stood > quarter + self.params.blur() {
            instance.behind = Some(Behind { since: now, by: stood });
        }
        self.oracle.set_back(who, nanos(stood), clock.when(end));
    }

    /// Whether an instance knows a peer's clock so well that it must notice by it that its own is behind:
    /// as often as its detector demands, and in time; and the peer has not stood still itself for as
    /// long as a detector remembers (two that stood still together look to each other as if none had);
    /// and the pause is longer than what drift since the oldest clock that it remembers may hide.
    pub(crate) fn knows_clock(&self, who: NodeInc, peer: NodeInc) -> bool {
        let instance_of =
            |who: NodeInc| self.node(who.node).instance.as_ref().filter(|l| l.me == who);
        let remembered = self.params.times.lease * REMEMBERED_LEASES;
        // One that is over cannot be asked any more.
        let Some(other) = instance_of(peer) else { return false };
        if other.set_back.is_some_and(|at| self.now < at + nanos(remembered)) {
            return false;
        }
        let Some(instance) = instance_of(who) else { return false };
        let (Some(behind), Some(readings)) = (instance.behind, instance.heard.get(&peer)) else {
            return false;
        };
        let local = self.node(who.node).clock.local(self.now);
        let drifted = drifted_apart(local.since(readings.last) + remembered + behind.by);
        readings.count > self.params.times.misses + 1
            && behind.by > self.params.times.lease / 4 + self.params.blur() + drifted
    }

    /// A heartbeat that was sent at `sent` is read by an instance whose clock is not known to be behind.
    pub(crate) fn clock_read(&mut self, who: NodeInc, peer: NodeInc, sent: Time) {
        let (now, apart) = (self.now, self.params.times.heartbeat / 2);
        if now.saturating_sub(sent) > nanos(self.params.slowest_heartbeat()) {
            return;
        }
        let node = &mut self.nodes[who.node.index()];
        let local = node.clock.local(now);
        let Some(instance) = node.instance_of(who).filter(|instance| instance.behind.is_none())
        else {
            return;
        };
        let first = Readings { count: 0, last: Instant::ZERO };
        let readings = instance.heard.entry(peer).or_insert(first);
        if local.since(readings.last) >= apart {
            *readings = Readings { count: readings.count + 1, last: local };
        }
    }

    /// A heartbeat has been handled by an instance whose clock is behind: where the peer sent it after the
    /// pause, it came in time and the peer's clock was known before, the instance must have noticed.
    pub(crate) fn judge_pause(&mut self, who: NodeInc, sent: Time, known: bool) {
        let in_time = self.now.saturating_sub(sent) <= nanos(self.params.slowest_heartbeat());
        // By then what waited before the machine may be the measure: nothing shows any more.
        let over = nanos(self.params.times.detect() * 9 / 10);
        let now = self.now;
        let Some(instance) = self.nodes[who.node.index()].instance_of(who) else { return };
        let Some(behind) = instance.behind else { return };
        if now > behind.since + over {
            instance.behind = None;
            instance.heard.clear();
            return;
        }
        if !known || !in_time || sent <= behind.since {
            return;
        }
        let verdict: Verdict = Err(Violation {
            invariant: "P6 a pause is noticed",
            what: format!(
                "{who} stood still for {:?} with its clock, and a heartbeat sent after that has told \
                 it nothing",
                behind.by
            ),
        });
        self.judge(verdict);
    }
}
