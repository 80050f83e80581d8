//! Answers read-only requests: collects this node's state for [`crate::Control`].

use wolfpack_admin::api::{ClusterStatus, NodeState, Reply, Request, ServiceState};
use wolfpack_database::Database;
use wolfpack_types::backup::{Backup, BackupHeader};
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::membership::Stage;
use wolfpack_types::objects::Node;
use wolfpack_types::pair::{OwnerLoss, PairStatus};
use wolfpack_types::register::is_sealed;
use wolfpack_types::update::Refusal;
use wolfpack_types::{Incarnation, Instant, NodeId};

use crate::control::Facts;
use crate::membership::Peer;
use crate::{Core, Output};

impl Core {
    /// The stage of a regroup under way.
    fn regroup_stage(&self) -> Option<Stage> {
        let m = &self.membership;
        let attempted = m.attempt.as_ref().map(|a| a.stage());
        attempted.or_else(|| m.want.is_some().then_some(Stage::Activate))
    }

    fn service_state(&self) -> ServiceState {
        let m = &self.membership;
        if self.leave.is_some() {
            ServiceState::Leaving
        } else if m.record.accepted.is_none() {
            ServiceState::Empty
        } else if m.installed.is_none() {
            ServiceState::Waiting
        } else if m.settled() {
            ServiceState::Member
        } else {
            ServiceState::Regrouping
        }
    }

    /// What this node waits for, when it has no view.
    pub(crate) fn waiting_for(&self, now: Instant) -> Option<String> {
        let m = &self.membership;
        if m.installed.is_some() && !m.no_quorum.is_noted() && self.has_lease(now) {
            return None;
        }
        if m.record.accepted.is_none() {
            return Some(
                "a cluster: run 'wolfpack cluster create NAME' on one node, or let a running \
                 cluster invite this one; if all nodes have lost their databases, run 'wolfpack database restore'"
                    .into(),
            );
        }
        let disputed = if m.installed.is_none() { self.contacts.disputed() } else { None };
        if let Some([a, b]) = disputed.map(|both| both.map(|node| self.name(node))) {
            let me = self.name(self.config.me.node);
            return Some(format!(
                "members that it can believe: nodes '{a}' and '{b}' are both said to be evicted. Run 'wolfpack \
                 key rotate --without {me}' on a member, copy the cluster key to this node, and restart its \
                 service"
            ));
        }
        let leads = |(&node, peer): (&NodeId, &Peer)| {
            let is_leader = peer.standing.installed.node() == Some(node);
            (is_leader && peer.reach == Reach::Up && self.is_out(node)).then_some(node)
        };
        if let Some(node) = m.peers.iter().find_map(leads)
            && m.installed.is_none()
        {
            return Some(format!(
                "a member that it can believe: node '{}' runs the cluster, but is known here as \
                 removed. If that node is a rightful member, run 'wolfpack node discard' here",
                self.name(node)
            ));
        }
        if let Some(partner) = self.pair_waits_for(now) {
            return Some(partner);
        }
        let set = self.pruned(now);
        let out = |n: &NodeId| set.contains(n) || self.database.is_evicted(*n);
        let missing = self.config.nodes.iter().filter(|(n, _)| !out(n));
        let missing: Vec<&str> = missing.map(|(_, name)| name.as_str()).collect();
        let tried = match m.last_failure.as_deref() {
            Some(why) => format!("the last attempt failed: {why}"),
            None => "no attempt was made yet".to_owned(),
        };
        let me = self.config.me.node;
        let cut_off = self.members_without_witness().contains(&me);
        if cut_off && !self.tables().iter().all(|t| t.exceeds_half(set.iter().copied(), false)) {
            let witness = self.witness_spec().map_or("", |w| w.shown());
            let nodes = match missing.as_slice() {
                [] => String::new(),
                [one] => format!(", or for node {one}"),
                more => format!(", or for nodes {}", more.join(", ")),
            };
            return Some(format!("the witness {witness}, which it cannot use{nodes}; {tried}"));
        }
        if self.eligible(&set) {
            return Some(format!("an agreement of the reachable nodes; {tried}"));
        }
        Some(format!("enough votes: not reachable are {}; {tried}", missing.join(", ")))
    }

    /// The state of every configured node, as `status` says it.
    pub(crate) fn node_states(&self) -> Vec<(NodeId, NodeState)> {
        let m = &self.membership;
        let state = |node: NodeId| {
            let member = m.installed.as_ref().and_then(|v| v.members.get(&node)).map(|m| m.inc);
            if node == self.config.me.node {
                return state_of(member, Some(self.config.me.inc), true);
            }
            let peer = m.peers.get(&node);
            let alive = peer.is_some_and(|p| matches!(p.reach, Reach::Up | Reach::Suspected));
            state_of(member, peer.map(|p| p.inc), alive)
        };
        let marks = self.database.nodes();
        self.config
            .nodes
            .keys()
            .map(|&node| (node, marked(marks.get(&node), state(node))))
            .collect()
    }

    fn pair_status(&self, database: &Database) -> Option<PairStatus> {
        database.partner(self.config.me.node)?;
        let decides = |node: &NodeId| self.tables().iter().all(|t| t.exceeds_half([*node], false));
        let decider = self.config.nodes.keys().copied().find(decides);
        let chosen = database.owner_loss();
        let obstacle = database.owner_loss_obstacle(|name| self.config.heartbeat_network(name));
        let obstacle = obstacle.or_else(|| database.survivor_obstacle(decider?));
        let applies = if obstacle.is_some() { OwnerLoss::Wait } else { chosen };
        Some(PairStatus {
            decider: decider.map(|n| self.name(n).into()),
            chosen,
            applies,
            obstacle,
        })
    }

    /// After a power cut, the last updates may be only in the log, which is applied with the next
    /// view. Until then the status shows the cluster as it was logged, with every state unknown.
    fn logged_database(&self) -> Option<Database> {
        if self.membership.installed.is_some() || self.log.last().1 <= self.database.seq() {
            return None;
        }
        let mut database = self.database.clone();
        for entry in self.log.after(database.seq())? {
            database.apply(&entry);
        }
        Some(database)
    }

    /// The answer to a question about this cluster; none for what is no such question.
    pub(crate) fn status_reply(&self, now: Instant, request: &Request) -> Option<Reply> {
        let m = &self.membership;
        let waiting = self.waiting_for(now);
        let heard = m.peers.iter().map(|(&n, p)| (n, p.inc)).collect();
        let reach = m.peers.iter().map(|(&n, p)| (n, p.reach)).collect();
        let paths = self.networks.two_way_paths(m, self.config.me.node);
        let accepted = m.record.accepted.as_ref();
        let without_witness = self.members_without_witness();
        let new_at_witness = self.newcomers.waiting(now, &self.config.times);
        let is_status = matches!(request, Request::ClusterStatus | Request::ClusterSummary);
        let logged = is_status.then(|| self.logged_database()).flatten();
        let pair = self.pair_status(logged.as_ref().unwrap_or(&self.database));
        let facts = Facts {
            pair: pair.as_ref(),
            brief: matches!(request, Request::ClusterSummary),
            me: self.config.me,
            now,
            wall_ms: self.wall_ms(now),
            cluster: self.config.cluster,
            state: self.service_state(),
            waiting_for: waiting.as_deref(),
            names: &self.config.nodes,
            networks: &self.config.networks,
            view: m.installed.as_ref(),
            stage: self.regroup_stage(),
            lease_end: m.lease_end,
            lengths: &self.lengths,
            times: &self.config.times,
            rules: &self.config.rules,
            commit_seq: self.database.seq(),
            protocol: self.database.functional_level(),
            heard: &heard,
            mismatches: &self.versions.mismatches,
            reach: &reach,
            paths: &paths,
            waits: self.failover.waits(),
            votes: accepted.map_or(&self.config.votes, |v| &v.votes),
            quorum: self.quorum_type(),
            witness: self.witness_spec().map(|w| w.shown()),
            witness_sealed: self.witness_spec().is_some_and(|w| is_sealed(w.id)),
            exclusion: self.witness_exclusion().unwrap_or_default(),
            witness_ok: self.witness_answers(now),
            witness_slow: self.witness_is_slow(),
            without_witness: &without_witness,
            new_at_witness: &new_at_witness,
            dynamic: self.database.cluster().is_some_and(|c| c.quorum.dynamic),
            since: &self.since,
            marks: self.database.nodes(),
        };
        let database = logged.as_ref().unwrap_or(&self.database);
        let mut reply = self.control.answer(&facts, database, request)?;
        match &mut reply {
            Reply::Cluster(status) => self.complete(now, status),
            Reply::Explanation(explanation) => explanation.lines.extend(self.witness_time()),
            _ => {}
        }
        Some(reply)
    }

    /// Adds what only this node's managers know.
    fn complete(&self, now: Instant, status: &mut ClusterStatus) {
        status.stuck = self.stuck(now);
        status.joining = self.events.joining.status(self, now);
        let misplaced = self.networks.interfaces.misplaced(&self.config, &self.database);
        status.unready.extend(misplaced.iter().map(ToString::to_string));
        status.lacks.extend(misplaced);
        // Nothing is known of the release of a node that is away.
        if let Some(view) = &self.membership.installed
            && self.database.active_nodes().all(|n| view.has_node(n.id))
        {
            let possible = self.versions.level(view.members.keys().copied());
            status.next_protocol = (possible > status.protocol).then_some(possible);
        }
        status.refused.clone_from(self.nodes.illegal());
        status.watchdog.clone_from(&self.watchdog);
        status.held_ms = self.manager.held_since().map(|at| wolfpack_types::millis(now - at));
    }
}

impl Core {
    /// A consistent copy of the database, as it is applied here.
    pub(crate) fn back_up(&mut self, now: Instant, id: u64) {
        let Some(cluster) = self.database.cluster() else {
            let why = "there is no cluster yet, so there is nothing to back up";
            return self.reply_refusal(id, &Refusal::Invalid(why.into()));
        };
        let header = BackupHeader {
            cluster: cluster.id,
            cluster_name: cluster.name.clone(),
            by: self.config.me,
            wall_ms: self.wall_ms(now),
            program: env!("CARGO_PKG_VERSION").into(),
            digest: self.database.digest(),
        };
        let backup = Backup { header, snapshot: self.database.snapshot() };
        self.output(Output::Backup { id, backup: Box::new(backup) });
    }
}

/// The state of a node with what an administrator made of it.
pub fn marked(node: Option<&Node>, state: NodeState) -> NodeState {
    match node {
        Some(n) if n.evicted => NodeState::Evicted,
        Some(n) if n.paused && state == NodeState::Up => NodeState::Paused,
        _ => state,
    }
}

/// The state of a node: as a member of the view in this instance, as heard in that one, alive or not.
pub fn state_of(member: Option<Incarnation>, heard: Option<Incarnation>, alive: bool) -> NodeState {
    match (member, heard) {
        // A newer instance than the member's knocks at the door.
        (Some(inc), Some(now)) if now > inc && alive => NodeState::Joining,
        (Some(_), _) => NodeState::Up,
        (None, Some(_)) if alive => NodeState::Joining,
        (None, _) => NodeState::Down,
    }
}
