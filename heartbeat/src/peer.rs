//! The state of one peer: its paths, its current instance and its reachability.
//!
//! ```text
//!                       heartbeat                    silent D/2 on all paths
//!   (unknown) ------------------------> Up ----------------------------------> Suspected
//!       |                               ^  ^            heartbeat                 |  probes
//!       | silent D + probe              |  +--------------------------------------+
//!       |                     heartbeat |                                         | silent D, and
//!       +--------------------------> Unreachable <--------------------------------+ probed
//!                                       ^--- declared dead, from any state
//! ```
//! D is T_detect. A local stall does not count as silence: it postpones these timeouts, but never
//! the end of the lease.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_types::heartbeat::{Heartbeat, HeartbeatNotice, Reach, Standing};
use wolfpack_types::lease::Length;
use wolfpack_types::networks::{NetworkRows, PathFigures};
use wolfpack_types::{Incarnation, Instant, NetworkId, NodeId, NodeInc, NodeSet, Times};

use crate::figures::Figures;
use crate::pause::PauseWatch;

/// The path to the peer over one network.
#[derive(Clone, Debug)]
pub(crate) struct Path {
    /// When the last heartbeat arrived; before the first, when the peer was added.
    pub(crate) heard: Instant,
    /// Total length of the local stalls since `heard`, during which nothing could be received.
    excused: Duration,
    /// `None` until the first heartbeat or the first timeout.
    pub(crate) up: Option<bool>,
    /// Number of heartbeats sent on this path.
    pub(crate) seq: u64,
    /// When a probe was last answered.
    pub(crate) answered: Option<Instant>,
    pub(crate) hint: Option<Hint>,
    pub(crate) figures: Figures,
}

/// A burst of probes on a single path that may be broken.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hint {
    pub(crate) next: Instant,
    pub(crate) until: Instant,
}

impl Path {
    /// The start of the silence on this path, moved later by local stalls.
    fn silent_since(&self) -> Instant {
        self.heard + self.excused
    }
}

/// The current instance of a peer.
#[derive(Clone, Debug)]
pub(crate) struct Instance {
    pub(crate) inc: Incarnation,
    /// The newest timestamp received from it (its clock). `received` is the local time of arrival.
    pub(crate) newest: Instant,
    pub(crate) received: Instant,
    pub(crate) standing: Standing,
    pub(crate) row: NodeSet,
    pub(crate) networks: NetworkRows,
    pause: PauseWatch,
}

/// The effects of a received heartbeat.
#[derive(Debug, Default)]
pub(crate) struct Heard {
    /// The heartbeat is the first of its instance, so all earlier instances have ended.
    pub(crate) new_instance: bool,
    /// The heartbeat revealed that the local clock had been stopped.
    pub(crate) paused: bool,
    pub(crate) notices: Vec<HeartbeatNotice>,
}

/// One peer.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) node: NodeId,
    pub(crate) paths: BTreeMap<NetworkId, Path>,
    pub(crate) instance: Option<Instance>,
    /// The newest incarnation that is known to be dead.
    dead: Option<Incarnation>,
    /// `None` until reachability is first reported.
    pub(crate) reach: Option<Reach>,
    /// The lease that its newest heartbeat asks for.
    pub(crate) length: Length,
    suspected_at: Instant,
    pub(crate) next_probe: Option<Instant>,
}

impl Peer {
    pub(crate) fn new(node: NodeId, networks: &BTreeSet<NetworkId>, now: Instant) -> Self {
        let path = || Path {
            heard: now,
            excused: Duration::ZERO,
            up: None,
            seq: 0,
            answered: None,
            hint: None,
            figures: Figures::new(),
        };
        Self {
            node,
            paths: networks.iter().map(|&network| (network, path())).collect(),
            instance: None,
            dead: None,
            reach: None,
            length: Length::Long,
            suspected_at: now,
            next_probe: None,
        }
    }

    /// Whether to accept heartbeats from this incarnation: it is neither dead nor superseded.
    pub(crate) fn admits(&self, inc: Incarnation) -> bool {
        self.dead.is_none_or(|dead| inc > dead)
            && self.instance.as_ref().is_none_or(|instance| inc >= instance.inc)
    }

    /// The current instance, unless it is known to be dead.
    pub(crate) fn living(&self) -> Option<(NodeInc, &Instance)> {
        let instance = self.instance.as_ref().filter(|instance| self.admits(instance.inc))?;
        Some((NodeInc::new(self.node, instance.inc), instance))
    }

    /// Whether the peer is in this node's row of the connectivity matrix: a heartbeat has arrived
    /// on some path within T_detect.
    pub(crate) fn in_row(&self) -> bool {
        matches!(self.reach, Some(Reach::Up | Reach::Suspected))
    }

    fn silent_since(&self) -> Instant {
        self.paths.values().map(Path::silent_since).max().unwrap_or_default()
    }

    fn heard_last(&self) -> Instant {
        self.paths.values().map(|path| path.heard).max().unwrap_or_default()
    }

    /// Discounts a stall of the driver, during which nothing could be received.
    pub(crate) fn excuse(&mut self, late: Duration) {
        for path in self.paths.values_mut() {
            path.excused += late;
        }
    }

    /// Processes a heartbeat. The caller has checked that [`Peer::admits`] its incarnation and that
    /// `network` leads to this peer.
    pub(crate) fn hear(
        &mut self,
        now: Instant,
        network: NetworkId,
        heartbeat: &Heartbeat,
        times: &Times,
    ) -> Heard {
        let mut heard = Heard::default();
        let silence = now.since(self.heard_last());
        // Heartbeats that a dead link has only queued report that link.
        let mut stood_still =
            self.instance.as_ref().is_some_and(|i| i.networks == heartbeat.networks);
        self.learn(now, heartbeat, times, &mut heard);
        let has_returned = self.reach == Some(Reach::Unreachable) && !heard.new_instance;
        if let Some(path) = self.paths.get_mut(&network) {
            let silence = now.since(path.heard);
            let lost = path.figures.lost;
            path.figures.count(now, heartbeat, silence);
            // The first ones after a stall leave together, and may overtake each other.
            stood_still &= path.figures.lost <= lost.saturating_add(2);
            path.heard = now;
            path.excused = Duration::ZERO;
            path.hint = None;
            if path.up != Some(true) {
                path.up = Some(true);
                let node = self.node;
                heard.notices.push(HeartbeatNotice::Path { network, node, up: true, silence });
            }
        }
        self.next_probe = None;
        self.turn(Reach::Up, silence, &mut heard.notices);
        if has_returned {
            let who = NodeInc::new(self.node, heartbeat.inc);
            heard.notices.push(HeartbeatNotice::Returned { who, silence, stood_still });
        }
        heard
    }

    /// Records the state that a heartbeat reports about its sender.
    fn learn(&mut self, now: Instant, hb: &Heartbeat, times: &Times, heard: &mut Heard) {
        let fresh = || Instance {
            inc: hb.inc,
            newest: hb.clock,
            received: now,
            standing: hb.standing,
            row: hb.row,
            networks: hb.networks,
            pause: PauseWatch::new(now, hb.clock),
        };
        let newest = self.instance.as_ref().is_none_or(|i| i.inc != hb.inc || hb.clock > i.newest);
        if newest && std::mem::replace(&mut self.length, hb.length) != hb.length {
            heard.notices.push(HeartbeatNotice::Length { node: self.node, length: hb.length });
        }
        match self.instance.as_mut().filter(|instance| instance.inc == hb.inc) {
            None => {
                self.instance = Some(fresh());
                heard.new_instance = true;
                self.paths.values_mut().for_each(|path| path.figures.reset());
            }
            Some(instance) => {
                if let Some(behind) = instance.pause.observe(now, hb.clock, times) {
                    heard.paused = true;
                    heard.notices.push(HeartbeatNotice::Paused { behind });
                }
                if hb.clock <= instance.newest {
                    // Nothing new: the same round on another path, or an overtaken heartbeat.
                    return;
                }
                instance.newest = hb.clock;
                instance.received = now;
                let known = (instance.standing, instance.row, instance.networks);
                if known == (hb.standing, hb.row, hb.networks) {
                    return;
                }
                instance.standing = hb.standing;
                instance.row = hb.row;
                instance.networks = hb.networks;
            }
        }
        heard.notices.push(HeartbeatNotice::Heard {
            from: NodeInc::new(self.node, hb.inc),
            standing: hb.standing,
            row: hb.row,
            networks: hb.networks,
        });
    }

    /// The statistics of each path.
    pub(crate) fn figures(&self, now: Instant) -> impl Iterator<Item = PathFigures> {
        self.paths.iter().map(move |(&network, path)| PathFigures {
            network,
            node: self.node,
            up: path.up == Some(true),
            silence: now.since(path.heard),
            sent: path.seq,
            received: path.figures.received,
            lost: path.figures.lost,
            reordered: path.figures.reordered,
            history: path.figures.history,
            history_len: path.figures.history_len,
            jitter: path.figures.jitter(),
            round_trip: path.figures.round_trip,
            gaps: path.figures.gaps(),
        })
    }

    /// Marks an incarnation as dead. Reports the peer as unreachable unless a newer instance is
    /// known.
    pub(crate) fn declare_dead(
        &mut self,
        now: Instant,
        inc: Incarnation,
        notices: &mut Vec<HeartbeatNotice>,
    ) {
        self.dead = self.dead.max(Some(inc));
        if self.living().is_none() {
            self.next_probe = None;
            self.turn(Reach::Unreachable, now.since(self.heard_last()), notices);
        }
    }

    /// Applies the timeouts that have expired.
    pub(crate) fn pass_time(
        &mut self,
        now: Instant,
        times: &Times,
        notices: &mut Vec<HeartbeatNotice>,
    ) {
        let node = self.node;
        let detect = times.detect();
        for (&network, path) in &mut self.paths {
            if path.up != Some(false) && now >= path.silent_since() + detect {
                path.up = Some(false);
                let silence = now.since(path.heard);
                notices.push(HeartbeatNotice::Path { network, node, up: false, silence });
            }
            path.hint = path.hint.filter(|hint| now < hint.until);
        }
        let silence = now.since(self.heard_last());
        if self.reach == Some(Reach::Up) && now >= self.suspected_from(times) {
            self.suspected_at = now;
            self.next_probe = Some(now);
            self.turn(Reach::Suspected, silence, notices);
        }
        if self.unreachable_at(times).is_some_and(|at| now >= at) {
            self.next_probe = None;
            self.turn(Reach::Unreachable, silence, notices);
        }
    }

    /// When probes begin. Half of a short T_detect would be a single lost heartbeat, so there it
    /// takes three.
    fn suspected_from(&self, times: &Times) -> Instant {
        let half = times.detect() / 2;
        let short = self.length.is_short() && times.short.is_some();
        self.silent_since() + if short { half.min(times.heartbeat * 13 / 4) } else { half }
    }

    /// Whether even the quickest path that works has a longer round trip than `limit`.
    pub(crate) fn is_beyond(&self, limit: Duration) -> bool {
        let working = self.paths.values().filter(|path| path.up == Some(true));
        working.filter_map(|path| Some(path.figures.round_trip?.smoothed)).min() > Some(limit)
    }

    /// When the peer becomes unreachable: after both T_detect of silence and the probe burst.
    fn unreachable_at(&self, times: &Times) -> Option<Instant> {
        match self.reach {
            None => Some(self.silent_since() + times.detect() + times.probe),
            Some(Reach::Suspected) => {
                let detect = times.shortened_if(self.length.is_short()).detect();
                Some((self.silent_since() + detect).max(self.suspected_at + times.probe))
            }
            Some(Reach::Up | Reach::Unreachable) => None,
        }
    }

    /// The next timeout that [`Peer::pass_time`] must apply.
    pub(crate) fn next_deadline(&self, times: &Times) -> Option<Instant> {
        let path_down = self
            .paths
            .values()
            .filter(|path| path.up != Some(false))
            .map(|path| path.silent_since() + times.detect());
        let suspect = (self.reach == Some(Reach::Up)).then(|| self.suspected_from(times));
        path_down.chain(suspect).chain(self.unreachable_at(times)).min()
    }

    /// When the next probe of a hinted path is due, or its burst ends.
    pub(crate) fn next_hint(&self) -> Option<Instant> {
        self.paths.values().filter_map(|path| path.hint).map(|h| h.next.min(h.until)).min()
    }

    fn turn(&mut self, reach: Reach, silence: Duration, notices: &mut Vec<HeartbeatNotice>) {
        if self.reach != Some(reach) {
            self.reach = Some(reach);
            notices.push(HeartbeatNotice::Reach { node: self.node, reach, silence });
        }
    }

    pub(crate) fn check_invariants(&self, now: Instant) {
        assert!(self.paths.values().all(|path| path.heard <= now), "heard in the future");
        assert!(
            self.next_probe.is_none() || self.reach == Some(Reach::Suspected),
            "only a suspected peer is probed"
        );
        if let Some(instance) = &self.instance {
            assert!(instance.received <= now, "received in the future");
        }
    }
}
