//! Forced quorum (P9): an administrator asserts that the unreachable nodes are dead, and the rest
//! continue without their votes.
//!
//! The ballot of a forced view is above every ordinary ballot, and its force identifies the lineage
//! from then on. Views of two lineages never merge unless one lineage contains the other. Every
//! attempt uses a new force, so that one force is one decision (docs/internals/protocol.md).

use std::collections::BTreeSet;
use std::time::Duration;

use wolfpack_admin::api::{ErrorKind, ErrorReply, Reply};
use wolfpack_database::Database;
use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::pair::Challenge;
use wolfpack_types::{Force, Instant, NodeId, Times, VoteTable};

use super::Membership;
use super::attempt::{Forcing, Proposal};
use super::choose::Purpose;
use crate::message_checks::FORCES_MAX;
use crate::{Core, ExitReason, Output};

/// Timeout of a forced quorum, counted from when it is due. The request then fails.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A requested forced quorum.
#[derive(Debug)]
pub(super) struct Forced {
    /// The ID of the request that waits for the result. None: one of two nodes takes over (P16).
    request: Option<u64>,
    is_complete: bool,
    dead: BTreeSet<NodeId>,
    /// When the nodes were asserted dead. They renew no lease after that.
    asserted: Instant,
    /// When their last lease, plus the margin, has ended on every clock.
    due: Instant,
    /// The backup that becomes the newest database, if this is a restore.
    restores: Option<Box<Database>>,
}

impl Membership {
    /// Whether this node is forcing a quorum.
    pub(crate) const fn is_forcing(&self) -> bool {
        self.forced.is_some()
    }

    /// Drops a take-over, whose evidence is about a view that another one has followed.
    pub(super) fn cancel_take_over(&mut self) {
        self.forced.take_if(|forced| forced.request.is_none());
    }

    /// Makes the forced quorum start from `database`. If the force fails, so does the restore.
    pub(crate) fn restore(&mut self, database: Box<Database>) {
        if let Some(forced) = &mut self.forced {
            forced.restores = Some(database);
        }
    }

    pub(crate) fn restoring(&self) -> Option<&Database> {
        self.forced.as_ref()?.restores.as_deref()
    }

    /// Sets the forces from which a restored cluster descends. Without them, the witness and nodes
    /// that were switched off would take it for a fork of their cluster.
    pub(crate) fn inherit(&mut self, mut forces: Vec<Force>) {
        // Keep the newest forces, and leave room for future ones.
        forces.drain(..forces.len().saturating_sub(FORCES_MAX / 2));
        self.inherited = forces;
    }

    /// The forces from which the new view descends, in addition to those that its members know.
    pub(super) fn ancestors(&self) -> Vec<Force> {
        let restores = self.restoring().is_some() && self.record.accepted.is_none();
        if restores { self.inherited.clone() } else { Vec::new() }
    }

    /// Records that the backup has become this node's database.
    pub(super) fn restored(&mut self) {
        if let Some(forced) = &mut self.forced {
            forced.restores = None;
        }
    }
}

fn error(kind: ErrorKind, what: String, advice: &str) -> ErrorReply {
    ErrorReply::new(kind, what, advice)
}

impl Core {
    /// Handles an administrator's request to force a quorum. `restores` is true if the request
    /// supplies a database, so that a machine without one can continue too.
    pub(crate) fn force_quorum(
        &mut self,
        now: Instant,
        request: u64,
        dead: &[String],
        restores: bool,
    ) {
        match self.may_force(now, dead, restores) {
            Ok(dead) => {
                let names: Vec<&str> = dead.iter().map(|&n| self.name(n)).collect();
                let mut text = String::from("an administrator forces a quorum");
                if !names.is_empty() {
                    text += &format!(" and asserts that these are dead: {}", names.join(", "));
                }
                let kind = EventKind::QuorumForced { dead: dead.iter().copied().collect() };
                self.event(Severity::Warning, kind, text);
                let wait = self.longest_lease() + self.config.times.margin;
                let due = now + wait;
                self.membership.forced = Some(Forced {
                    request: Some(request),
                    is_complete: false,
                    dead,
                    asserted: now,
                    due,
                    restores: None,
                });
            }
            Err(refusal) => {
                self.output(Output::Reply { id: request, reply: Reply::Error(refusal) })
            }
        }
    }

    /// Forces a quorum without the other node of a pair. No lease is waited for: that node is fenced,
    /// or its lease rests on its own vote and never ends.
    pub(super) fn take_over(&mut self, now: Instant, node: NodeId, why: &str, is_complete: bool) {
        let text = format!("this node takes over from node {}: {why}", self.name(node));
        self.event(Severity::Warning, EventKind::QuorumForced { dead: vec![node] }, text);
        let asserted = now.before(self.longest_lease() + self.config.times.margin);
        self.membership.forced.get_or_insert_with(|| Forced {
            request: None,
            is_complete,
            dead: BTreeSet::from([node]),
            asserted,
            due: now,
            restores: None,
        });
    }

    /// The longest lease that a node outside the view may hold, allowing for clock drift.
    pub(crate) fn longest_lease(&self) -> Duration {
        let times = &self.config.times;
        let witness = self.membership.newest().is_some_and(|v| v.witness_in);
        Times::drifted(if witness { times.lease.max(times.register_lease) } else { times.lease })
    }

    /// Checks a request to force a quorum, and returns the nodes that it names as dead.
    ///
    /// # Errors
    /// The reason why the quorum may not be forced.
    pub(crate) fn may_force(
        &self,
        now: Instant,
        dead: &[String],
        restores: bool,
    ) -> Result<BTreeSet<NodeId>, ErrorReply> {
        let m = &self.membership;
        if !restores && (m.record.accepted.is_none() || m.record.learner) {
            return Err(error(
                ErrorKind::Invalid,
                "this node has no copy of the cluster to continue from".into(),
                "force the quorum on a node that was a member",
            ));
        }
        if self.has_lease(now) {
            return Err(error(
                ErrorKind::Invalid,
                "this node has quorum: there is nothing to force".into(),
                "see 'wolfpack quorum explain'",
            ));
        }
        if m.forced.is_some() {
            let what = "a quorum is already being forced here".to_owned();
            return Err(error(ErrorKind::Busy, what, "wait until that has finished"));
        }
        if m.pair.recent_result(now) == Some(Challenge::Defended) {
            return Err(error(
                ErrorKind::Invalid,
                "another machine answers for an address of the groups, so the other node is not off".into(),
                "switch it off first, or repair the way of the heartbeats (a firewall?)",
            ));
        }
        let mut named = BTreeSet::new();
        for name in dead {
            let found = self.config.nodes.iter().find(|(_, known)| *known == name);
            let Some((&node, _)) = found else {
                let known: Vec<&str> = self.config.nodes.values().map(String::as_str).collect();
                let what = format!("node '{name}' does not exist; existing: {}", known.join(", "));
                return Err(error(ErrorKind::Unknown, what, ""));
            };
            if node == self.config.me.node || self.is_heard(node) {
                return Err(error(
                    ErrorKind::Invalid,
                    format!("node '{name}' is reachable, so it is not dead"),
                    "name only nodes that are switched off",
                ));
            }
            named.insert(node);
        }
        let silent: Vec<&str> = self
            .config
            .nodes
            .iter()
            .filter(|&(n, _)| *n != self.config.me.node && !self.database.is_evicted(*n))
            .filter(|&(n, _)| !self.is_heard(*n) && !named.contains(n))
            .map(|(_, name)| name.as_str())
            .collect();
        if silent.is_empty() {
            return Ok(named);
        }
        Err(error(
            ErrorKind::Invalid,
            format!("not reachable and not named as dead: {}", silent.join(", ")),
            "make sure that they are switched off, then name them with --dead; if one of them is \
             running, two nodes may run the same groups",
        ))
    }

    pub(super) fn is_heard(&self, node: NodeId) -> bool {
        self.membership.peers.get(&node).is_some_and(|p| p.reach != Reach::Unreachable)
    }

    /// Starts the forced attempt when it is due. Returns whether a quorum is still being forced.
    pub(super) fn consider_force(&mut self, now: Instant) -> bool {
        let Some(forced) = &self.membership.forced else { return false };
        let request = forced.request;
        let asserted = forced.asserted;
        let due = forced.due;
        let is_complete = forced.is_complete;
        let back = forced.dead.iter().copied().find(|&n| self.is_heard(n));
        if self.has_lease(now) && self.membership.settled() {
            // There is a quorum, whether forced or formed in the ordinary way.
            self.membership.forced = None;
            // No update was requested, and the view's own updates are not yet visible at all
            // members.
            self.reply_to_force(request, Reply::Done { seq: 0 });
            return false;
        }
        if now > due + TIMEOUT || back.is_some() {
            self.membership.forced = None;
            let what = match back {
                Some(node) => {
                    format!("node '{}' was named as dead but is reachable now", self.name(node))
                }
                None => {
                    let why = self.membership.last_failure.as_deref();
                    let why = why.unwrap_or("not all reachable nodes answered");
                    format!("the quorum could not be forced: {why}")
                }
            };
            let reply = Reply::Error(error(ErrorKind::NoQuorum, what, "see 'wolfpack events'"));
            self.reply_to_force(request, reply);
            return false;
        }
        // A coordinator that keeps failing with long timeouts must not hold up the administrator.
        let m = &self.membership;
        let free = m.back_offs.back_off().min(m.promised_at + self.yield_budget());
        // The lease of a view follows a moment after its installation.
        let is_formed = m.settled() && m.installed_at > due;
        let ready = now >= due && now >= free && m.pending.is_none() && !is_formed;
        if self.end_hold_for_force(now) && ready {
            self.force_now(now, asserted, is_complete);
        }
        true
    }

    fn reply_to_force(&mut self, request: Option<u64>, reply: Reply) {
        if let Some(id) = request {
            self.output(Output::Reply { id, reply });
        }
    }

    fn force_now(&mut self, now: Instant, asserted: Instant, is_complete: bool) {
        let set = self.pruned_of(self.alive());
        let members = self.members_of(&set);
        let database = self.membership.restoring().unwrap_or(&self.database);
        let weight = |n: NodeId| database.cluster().map_or(1, |c| c.quorum.weight(n));
        // This node provides the database, so it gets a vote even if that database lists it as
        // evicted. It leaves again once other nodes have the database and votes of their own.
        let me = self.config.me.node;
        let nodes = self.config.nodes.keys().filter(|&&n| n == me || !database.is_evicted(n));
        let votes =
            VoteTable { nodes: nodes.map(|&n| (n, weight(n).max(1))).collect(), witness: 0 };
        let count = self.highest_force() + 1;
        let force = Force { count, random: self.random.draw() };
        let proposal = Proposal {
            purpose: Purpose::Force(votes),
            force: Some(Forcing { force, asserted, is_complete }),
            ..Proposal::view(members, false)
        };
        self.prepare(now, proposal);
    }

    /// The highest force count that this node knows.
    fn highest_force(&self) -> u32 {
        let m = &self.membership;
        let heard = m.peers.values().filter_map(|p| p.standing.accepted).map(|b| b.force.count);
        let own = [m.queued.max_ballot.force.count, m.queued.promised.force.count];
        heard.chain(own).chain(m.ancestors().iter().map(|f| f.count)).max().unwrap_or(0)
    }

    /// Reports, once per peer, that its views descend from a different forced quorum.
    /// `is_certain`: its `Prepare` has shown that, which the heartbeats of a node without a view do not.
    pub(crate) fn note_fork(&mut self, node: NodeId, is_certain: bool) {
        if !is_certain && !self.forked(node) {
            return;
        }
        self.resolve_fork(node, false);
        if self.exiting || !self.membership.forks.insert(node) {
            return;
        }
        let text = format!(
            "node {} belongs to a quorum that was forced separately from this node's, and the two \
             never merge by themselves. Choose one side, and discard the other's copy of the \
             cluster on each of its nodes ('wolfpack node discard')",
            self.name(node)
        );
        self.event(Severity::Error, EventKind::Forked { node }, text);
    }

    /// Reports an evicted node that ignores its eviction and leads a view of another force: each side of
    /// a split has evicted the other. Neither may believe the other, so a person has to choose.
    pub(crate) fn note_if_apart(&mut self, node: NodeId) {
        let m = &self.membership;
        let theirs = m.peers.get(&node).map(|peer| peer.standing.installed);
        let is_apart = theirs.is_some_and(|view| {
            view.node() == Some(node) && view.force != m.accepted_ballot().force
        });
        if !is_apart || !self.membership.forks.insert(node) {
            return;
        }
        let text = format!(
            "node {} was removed here, but runs a cluster of its own, so the groups may run twice. \
             Choose one side, run 'wolfpack node discard' on the other, and then add that node again",
            self.name(node)
        );
        self.event(Severity::Error, EventKind::Forked { node }, text);
    }

    /// Checks whether this node's copy of the cluster database may be discarded.
    ///
    /// # Errors
    /// The copy is in use: this node has quorum and knows of no fork.
    pub(crate) fn may_discard(&self, now: Instant) -> Result<(), ErrorReply> {
        let apart = !self.membership.forks.is_empty();
        if !self.has_lease(now) || apart {
            return Ok(());
        }
        let what = "this node has quorum; its copy of the cluster is in use".to_owned();
        Err(error(ErrorKind::Invalid, what, "evict the node instead ('wolfpack node remove')"))
    }

    /// Discards this node's copy of the cluster database. The node returns as a learner.
    pub(crate) fn discard(&mut self, now: Instant, request: u64) {
        if let Err(refusal) = self.may_discard(now) {
            return self.output(Output::Reply { id: request, reply: Reply::Error(refusal) });
        }
        self.output(Output::Reply { id: request, reply: Reply::Done { seq: 0 } });
        self.exit(ExitReason::Discarded);
    }
}
