//! Clean leave (P7): the node hands over every group, announces that nothing runs, and exits. No
//! failure detection time applies. It stays as a voter while the [`rest`] still needs time to go on
//! without it.

mod rest;

use std::collections::BTreeSet;
use std::time::Duration;

use wolfpack_ownership::resource::ResourceInput;
use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::objects::{Resource, ResourceState};
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::update::Update;
use wolfpack_types::{Instant, NodeId, NodeInc, Rule, View};

use crate::{Core, ExitReason};
pub(crate) use rest::Newcomers;
use rest::Rest;

/// Who cannot hand its groups over within this leaves all the same, with everything ended. What still
/// ends in order has its pending timeout on top.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A leave under way.
#[derive(Debug)]
pub(crate) struct Leave {
    /// When it began, or something last ended.
    since: Instant,
    /// So many resources were still running then.
    running: usize,
    told: Instant,
    /// All nodes leave: nothing is handed over.
    all: bool,
    /// And they put their databases aside, for a restore.
    starts_over: bool,
    /// The instances that leave together.
    together: BTreeSet<NodeInc>,
    /// This service is told to stop: it goes, needed or not.
    stops: bool,
    /// Since when it has stayed only for the quorum of the others.
    stays_since: Option<Instant>,
}

impl Leave {
    const fn new(now: Instant) -> Self {
        let together = BTreeSet::new();
        Self {
            since: now,
            running: 0,
            told: now,
            all: false,
            starts_over: false,
            together,
            stops: true,
            stays_since: None,
        }
    }
}

fn instances(view: &View) -> impl Iterator<Item = NodeInc> {
    view.members.iter().map(|(&node, member)| NodeInc::new(node, member.inc))
}

impl Core {
    /// `stops`: the service is told to stop. (Else this node was evicted.)
    pub(crate) fn begin_leave(&mut self, now: Instant, stops: bool) {
        if let Some(leave) = &mut self.leave {
            leave.stops |= stops;
            return;
        }
        if self.exiting {
            return;
        }
        self.event(
            Severity::Info,
            EventKind::ServiceStopping { me: self.config.me },
            "the cluster service of this node is stopping: its groups move away first".to_owned(),
        );
        self.leave = Some(Leave { stops, ..Leave::new(now) });
        self.membership.leaving.insert(self.config.me.node);
        self.leave_again();
        self.manage(now, ResourceInput::Leave);
        self.leave_tick(now);
    }

    /// An administrator shuts the whole cluster down: what runs here ends, and no other node takes it.
    pub(crate) fn shut_down(&mut self, now: Instant, starts_over: bool) {
        if self.shuts_down() {
            return;
        }
        let view = self.membership.installed.as_ref();
        let together: BTreeSet<NodeInc> = view.iter().flat_map(|v| instances(v)).collect();
        self.membership.leaving.extend(together.iter().map(|instance| instance.node));
        let text = if starts_over {
            "an administrator is restoring a backup: all groups go offline, and all nodes restart"
        } else {
            "an administrator is shutting down the whole cluster: all groups go offline"
        };
        self.event(
            Severity::Warning,
            EventKind::ServiceStopping { me: self.config.me },
            text.to_owned(),
        );
        self.leave = Some(Leave { all: true, starts_over, together, ..Leave::new(now) });
        self.manage(now, ResourceInput::Leave);
        self.leave_tick(now);
    }

    /// It leaves for another reason than its eviction.
    pub(crate) fn is_told_to_stop(&self) -> bool {
        self.leave.as_ref().is_some_and(|leave| leave.stops)
    }

    /// The whole cluster is being shut down.
    pub(crate) fn shuts_down(&self) -> bool {
        self.leave.as_ref().is_some_and(|leave| leave.all)
    }

    /// Tells the leader (again) that this node wants to leave.
    pub(crate) fn leave_again(&mut self) {
        if self.leave.is_none() {
            return;
        }
        let who = self.config.me;
        self.membership.leaving.insert(who.node);
        if let Some(leader) = self.membership.installed.as_ref().map(|v| v.leader()) {
            let cause = self.events.causes.leave_cause();
            self.send(leader, PeerMessage::Leaving { who, cause });
        }
    }

    pub(crate) fn leave_tick(&mut self, now: Instant) {
        let view = self.membership.installed.as_ref();
        let cut_off = self.members_without_witness();
        let witness = self.witness_spec().cloned();
        self.newcomers.note(now, view, witness.as_ref(), &cut_off);
        let Some(all) = self.leave.as_ref().map(|leave| leave.all) else {
            return self.leave_if_spare(now);
        };
        let (running, slowest) = self.still_running(all);
        let Some(leave) = &mut self.leave else { return };
        if running != leave.running {
            (leave.running, leave.since) = (running, now);
        }
        let late = now - leave.since > TIMEOUT + slowest;
        let again = now - leave.told > Duration::from_secs(1);
        if again {
            leave.told = now;
        }
        let stops = leave.stops;
        let starts_over = leave.starts_over;
        let view = self.membership.installed.as_ref();
        let nobody_new =
            view.is_some_and(|view| instances(view).all(|l| leave.together.contains(&l)));
        let leads = view.is_some_and(|view| view.leader() == self.config.me.node);
        let done = if view.is_some() && self.told_authority && !all {
            self.manager.handed_over(&self.database, leads)
        } else {
            // Who went before the others have ended their resources would take its vote from their lease.
            self.manager.idle() && (running == 0 || !self.told_authority)
        };
        if !done && !late || !all && self.stays_for_rest(now) {
            if again {
                self.leave_again();
            }
            if again && all && leads && nobody_new {
                // Who was not reached would wait for groups. Who was started meanwhile is to run: it takes
                // them when all others have gone.
                let update = if starts_over { Update::StartOver } else { Update::ShutDown };
                self.submit(now, update, None);
            }
            return;
        }
        let needed = self.needed_though_evicted();
        if needed && !stops {
            return;
        }
        self.say_exit();
        let evicted = self.database.is_evicted(self.config.me.node) && !needed;
        self.exit(match () {
            () if evicted => ExitReason::Evicted,
            () if starts_over => ExitReason::StartsOver(self.lineage()),
            () if all => ExitReason::ShutDown,
            () => ExitReason::Left,
        });
    }

    /// Ends this instance without a proof that nothing runs, if the others keep their quorum. They take its groups
    /// when its lease is over.
    pub(crate) fn give_up_lease(&mut self, now: Instant, why: String) {
        let view = if self.exiting { None } else { self.membership.installed.as_ref() };
        if view.is_some_and(|view| self.rest(now, view).goes_on(view)) {
            let text = format!("this node gives up its lease: {why}");
            self.event(Severity::Error, EventKind::LeaseEnded, text);
            self.exit(ExitReason::Fenced(why));
        }
    }

    /// The nodes that stay if this one leaves the view.
    fn rest(&self, now: Instant, view: &View) -> Rest {
        let m = &self.membership;
        let me = self.config.me.node;
        let mut running = self.alive();
        running.retain(|n| *n != me && !m.leaving.contains(n) && !self.database.is_evicted(*n));
        let is_member =
            |n: &NodeId| m.peers.get(n).is_some_and(|p| view.has(NodeInc::new(*n, p.inc)));
        let installed =
            |n: &NodeId| m.peers.get(n).is_some_and(|p| p.standing.installed == view.ballot);
        let members: BTreeSet<NodeId> = running.iter().copied().filter(is_member).collect();
        let waiting = self.newcomers.waiting(now, &self.config.times);
        Rest {
            reach_witness: self.witness_answers(now)
                && !running.is_subset(&self.members_without_witness()),
            wait_for_witness: !members.is_disjoint(&waiting),
            settled: m.settled() && members.iter().all(installed),
            running,
            members,
        }
    }

    /// Whether this node stays a little longer, because the others would lose the quorum now and will
    /// not later. The wait is bounded, so that a stop never hangs.
    fn stays_for_rest(&mut self, now: Instant) -> bool {
        let asked = self.told_authority && self.config.rules.holds(Rule::RestGoesOn);
        let Some(view) = self.membership.installed.as_ref() else { return false };
        if !asked {
            return false;
        }
        let needed = self.rest(now, view).needs_time(&self.database, view);
        let Some(leave) = self.leave.as_mut() else { return false };
        if !needed {
            return false;
        }
        let first = leave.stays_since.is_none();
        let since = *leave.stays_since.get_or_insert(now);
        if first {
            let text = "this node leaves as soon as the others have a quorum without it".to_owned();
            self.event(Severity::Info, EventKind::ServiceStopping { me: self.config.me }, text);
        }
        now - since < TIMEOUT + Newcomers::wait(&self.config.times)
    }

    /// How many resources still run, here or on `all` members, and how long the slowest of them may take to
    /// end in order.
    fn still_running(&self, all: bool) -> (usize, Duration) {
        let Some(view) = &self.membership.installed else { return (0, Duration::ZERO) };
        // The others may not have heard that nothing runs here any more.
        let idle = !all && self.manager.idle();
        let me = self.config.me;
        let with = |by| self.leave.as_ref().is_some_and(|leave| leave.together.contains(&by));
        self.running_by(|by| !idle && if all { view.has(by) && with(by) } else { by == me })
    }

    /// How many resources run that these instances have told of, and the longest time that one of them may take
    /// to end in order.
    pub(crate) fn running_by(&self, instances: impl Fn(NodeInc) -> bool) -> (usize, Duration) {
        let runs = |r: &&Resource| {
            let ended = matches!(r.state, ResourceState::Offline | ResourceState::Failed);
            !ended && r.state_by.is_some_and(&instances)
        };
        self.database.resources().values().filter(runs).fold((0, Duration::ZERO), |(n, most), r| {
            (n + 1, most.max(Duration::from_millis(r.policy.pending_timeout_ms.into())))
        })
    }

    /// An evicted node's vote counts until the members have changed the votes, and while no other node
    /// is in the view nobody else has the newest database. Who went before that would leave a cluster
    /// that waits for a node that never comes back. (Without a view it stays until a member says that
    /// the others went on.)
    ///
    /// But a node that knows of the eviction and has lost its view takes nothing from an evicted one without a
    /// vote. It finds the database on the quorum disk, as soon as this node lets go of that.
    fn needed_though_evicted(&self) -> bool {
        let me = self.config.me.node;
        if !self.database.is_evicted(me) {
            return false;
        }
        let Some(view) = &self.membership.installed else { return true };
        let stays = |n: &NodeId| *n != me && !self.database.is_evicted(*n);
        let in_the_way = self.nodes.unwanted && view.witness_in && view.votes.witness_alone();
        view.votes.of(me) > 0 || !(in_the_way || view.members.keys().any(stays))
    }

    /// A node has refused a ballot of this one.
    pub(crate) fn refused_by(&mut self, node: NodeId) {
        let evicted = |n| self.database.is_evicted(n);
        self.nodes.unwanted |= evicted(self.config.me.node) && !evicted(node);
    }

    /// An instance that started evicted, and was taken into a view for its vote or its database, goes like one that was
    /// evicted as a member. Nobody else can leave a leader out.
    fn leave_if_spare(&mut self, now: Instant) {
        let current = |view: &View| self.database.seq() >= view.base_seq;
        let me = self.config.me.node;
        if self.database.is_evicted(me)
            && self.membership.installed.as_ref().is_some_and(current)
            && !self.is_being_added(me)
            && !self.needed_though_evicted()
        {
            self.begin_leave(now, false);
        }
    }

    /// Nothing runs here: the others need not wait.
    fn say_exit(&mut self) {
        if !self.manager.idle() {
            return;
        }
        let who = self.config.me;
        let others: Vec<NodeId> =
            self.membership.peers.keys().copied().filter(|&n| n != who.node).collect();
        let cause = self.events.causes.leave_cause();
        for node in others {
            self.send(node, PeerMessage::Exit { who, cause });
        }
    }
}
