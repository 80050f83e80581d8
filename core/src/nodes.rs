//! Node administration: pausing, evicting and re-adding nodes, and the location of the quorum
//! resource. The database holds the wanted state and the members act on it: the failover planner
//! places and drains groups, and the leader changes views and votes.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::api::Request;
use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::membership::{Illegal, QuorumType};
use wolfpack_types::pair::OwnerLoss;
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::update::{Refusal, Update};
use wolfpack_types::{Instant, NodeId, NodeInc};

use crate::membership::RegroupRequest;
use crate::{Core, ExitReason, Output};

/// How often an instance of an evicted node is told so, a lease apart, before it is refused.
const EVICTED_TOLD_MAX: u8 = 3;

/// What other nodes were told, and refused.
#[derive(Debug, Default)]
pub(crate) struct Nodes {
    /// Instances that are out, and when they were told so last.
    told: BTreeMap<NodeInc, Instant>,
    /// How often instances of evicted nodes were told what they are.
    evicted: BTreeMap<NodeInc, u8>,
    /// Messages refused, by reason.
    illegal: BTreeMap<Illegal, u64>,
    /// This node is evicted, and one that stays has refused a view with it.
    pub(crate) unwanted: bool,
}

impl Nodes {
    /// A message did not fit.
    pub(crate) fn refused(&mut self, why: Illegal) {
        *self.illegal.entry(why).or_insert(0) += 1;
    }

    pub(crate) const fn illegal(&self) -> &BTreeMap<Illegal, u64> {
        &self.illegal
    }
}

impl Core {
    /// A node was paused, resumed, evicted or added.
    pub(crate) fn node_changed(&mut self, now: Instant, node: NodeId) {
        self.know_nodes(now);
        let evicted = self.database.is_evicted(node);
        if !evicted {
            self.nodes.unwanted &= node != self.config.me.node;
            self.membership.evicted.remove(&node);
            self.nodes.evicted.retain(|who, _| who.node != node);
            return self.plan_soon(now);
        }
        if self.membership.evicted.insert(node, now).is_none() {
            let text = format!("node {} is evicted from the cluster", self.name(node));
            self.event(Severity::Warning, EventKind::Evicted { node }, text);
        }
        if node == self.config.me.node {
            // What it owns moves away; then it goes, and stays away.
            self.begin_leave(now, false);
        }
        self.plan_soon(now);
    }

    /// The database was replaced, or loaded: who is evicted is known from it.
    pub(crate) fn evicted_anew(&mut self, now: Instant) {
        let evicted = self.database.nodes().values().filter(|n| n.evicted).map(|n| (n.id, now));
        self.membership.evicted = evicted.collect();
        self.nodes.unwanted &= self.database.is_evicted(self.config.me.node);
        self.know_nodes(now);
    }

    /// A member says that this node was evicted. Who has a lease of its own knows better.
    pub(crate) fn on_evicted(&mut self, now: Instant, from: NodeInc, you: NodeInc) {
        // The lease of a take-over says nothing about what the other node has decided (T5).
        let may_be_second = self.database.partner(you.node) == Some(from.node)
            && self.database.owner_loss() == OwnerLoss::TakeOver;
        if you != self.config.me || self.has_lease(now) && !may_be_second || self.exiting {
            return;
        }
        self.event(
            Severity::Error,
            EventKind::Evicted { node: you.node },
            format!(
                "node {} reports that this node was evicted: it stops until an administrator adds \
                 it again",
                self.name(from.node)
            ),
        );
        self.exit(ExitReason::Evicted);
    }

    /// Tells evicted nodes that knock what they are. An instance that goes on speaking all the same loses
    /// its session. (Not at once: without a session it could not be told, and would wait for ever.)
    pub(crate) fn tell_evicted(&mut self, now: Instant) {
        let m = &self.membership;
        let Some(view) = &m.installed else { return };
        let knock: Vec<NodeInc> = m
            .evicted
            .keys()
            .filter(|n| !view.has_node(**n) && self.database.is_evicted(**n))
            // Who is told goes for good; a vote that still counts may be needed once more.
            .filter(|n| view.votes.of(**n) == 0)
            // One that is silent has perhaps not heard it yet.
            .filter_map(|n| m.peers.get(n).filter(|p| p.reach == Reach::Up).map(|p| (n, p.inc)))
            .map(|(&n, inc)| NodeInc::new(n, inc))
            .collect();
        for you in knock {
            let told = self.nodes.told.get(&you);
            if told.is_some_and(|&t| now - t <= self.config.times.lease) {
                continue;
            }
            self.nodes.told.insert(you, now);
            let times = self.nodes.evicted.entry(you).or_insert(0);
            if *times < EVICTED_TOLD_MAX {
                *times += 1;
                self.send(you.node, PeerMessage::Evicted { you });
            } else {
                self.output(Output::Expel(you));
                self.note_if_apart(you.node);
            }
        }
    }

    /// Tells peers that live under an older view which excludes them that they are out.
    pub(crate) fn restart_excluded(&mut self, now: Instant) {
        let m = &self.membership;
        let Some(view) = &m.installed else { return };
        let ballot = view.ballot;
        let out: Vec<NodeInc> = m
            .peers
            .iter()
            .filter(|&(&n, p)| p.reach == Reach::Up && !self.is_evicted(n) && self.descends(n))
            .map(|(&n, p)| (NodeInc::new(n, p.inc), p.standing.accepted))
            .filter(|(who, accepted)| accepted.is_some_and(|a| a < ballot) && !view.has(*who))
            .map(|(who, _)| who)
            .collect();
        for you in out {
            let due = self.nodes.told.get(&you).is_none_or(|&t| now - t > self.config.times.lease);
            if due {
                self.nodes.told.insert(you, now);
                let cause = self.events.causes.view_cause();
                self.send(you.node, PeerMessage::Restart { you, because: ballot, cause });
            }
        }
    }

    /// An administrator wants this member to lead.
    pub(crate) fn quorum_to(&mut self, now: Instant, to: NodeId) {
        self.membership.is_appointed = to == self.config.me.node;
        let leader = self.membership.installed.as_ref().map(|v| v.leader());
        if leader == Some(to) {
            return;
        }
        let text = format!("an administrator moves the quorum resource to node {}", self.name(to));
        self.event(Severity::Info, EventKind::QuorumMoving { to }, text);
        self.witness_rests(now);
        if to == self.config.me.node {
            self.membership.requested = Some(RegroupRequest::TakeOver);
        }
    }

    /// What the database alone cannot judge: whether the quorum would survive the update, and whether a lost
    /// node still runs what it would forget.
    ///
    /// # Errors
    /// Why it would not.
    pub(crate) fn survivable(&self, now: Instant, update: &Update) -> Result<(), Refusal> {
        match update {
            Update::EvictNode { node } => {
                // Who was evicted before may be heard still, and counts for nothing any more; its
                // vote counts until the view without it.
                let mut rest = self.alive();
                rest.retain(|n| n != node && !self.database.is_evicted(*n));
                // The evicted node of a pair stays until its vote has passed to the other.
                if !self.eligible(&rest) && !self.database.is_pair() {
                    return Err(Refusal::NoQuorum(format!(
                        "without node '{}' the running nodes have no majority; start more nodes \
                         first",
                        self.name(*node)
                    )));
                }
                // Who is not in the view may lack what was decided last, and no share has it.
                let view = self.membership.installed.as_ref();
                if !view.is_some_and(|v| rest.iter().any(|n| v.has_node(*n))) {
                    return Err(Refusal::NoQuorum(format!(
                        "node '{}' is the only running member; wait until another node has joined",
                        self.name(*node)
                    )));
                }
                Ok(())
            }
            Update::Batch(parts) => parts.iter().try_for_each(|part| self.survivable(now, part)),
            Update::SetQuorum(config) => {
                let table = self.database.full_table(config);
                let set: BTreeSet<NodeId> = self.pruned(now);
                if !table.exceeds_half(set.iter().copied(), table.witness > 0) {
                    return Err(Refusal::NoQuorum(format!(
                        "the running nodes would have {} of {} votes; more than half is needed",
                        table.sum(set.iter().copied(), true),
                        table.total()
                    )));
                }
                Ok(())
            }
            _ => self.remembers(update),
        }
    }

    /// Refuses a change of the quorum that the other node of a pair could not know when it takes over.
    pub(crate) fn partner_must_know(&self, request: &Request) -> Result<(), Refusal> {
        let Some(partner) = self.database.partner(self.config.me.node) else { return Ok(()) };
        let name = self.name(partner);
        let changes_quorum = match request {
            Request::NodeAdmit { node, .. } | Request::NodeAdd { node } => node != name,
            _ => matches!(request, Request::QuorumSet { .. }),
        };
        let is_member = self.membership.installed.as_ref().is_some_and(|v| v.has_node(partner));
        if changes_quorum && !is_member && self.database.owner_loss() == OwnerLoss::TakeOver {
            return Err(Refusal::State(format!(
                "node '{name}' may take over without knowing of this change; start it, or evict it"
            )));
        }
        Ok(())
    }

    /// The quorum type in force, or to be.
    pub(crate) fn quorum_type(&self) -> QuorumType {
        self.database.cluster().map_or(self.config.quorum, |c| c.quorum.kind)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use wolfpack_admin::api::{Reply, Request};
    use wolfpack_database::Database;
    use wolfpack_types::heartbeat::{HeartbeatNotice, Standing};
    use wolfpack_types::objects::Node;
    use wolfpack_types::register::Exclusion;
    use wolfpack_types::store::{Loaded, Record};
    use wolfpack_types::update::Update;
    use wolfpack_types::{
        Ballot, ClusterId, Force, Guid, Incarnation, Member, Members, Rules, Seq, StoreId, Times,
        View, VoteTable,
    };

    use super::*;
    use crate::membership::Peer;
    use crate::{Control, CoreConfig, EventStart, Facts, Input};

    pub(crate) const START: Instant = Instant(1_000_000_000);

    pub(crate) fn node(i: u8) -> NodeId {
        NodeId::new(i).unwrap()
    }

    fn instance(i: u8, inc: u64) -> NodeInc {
        NodeInc::new(node(i), Incarnation(inc))
    }

    /// These tests make no requests.
    #[derive(Debug)]
    struct NoControl;

    impl Control for NoControl {
        fn answer(&self, _: &Facts<'_>, _: &Database, _: &Request) -> Option<Reply> {
            None
        }

        fn translate(
            &self,
            _: &mut Database,
            _: &BTreeSet<NodeId>,
            _: &Request,
            _: u128,
        ) -> Result<Option<Update>, Box<Reply>> {
            Ok(None)
        }
    }

    /// Node 1, alone in its view; node 2 is evicted.
    pub(crate) fn core() -> Core {
        let votes = VoteTable { nodes: BTreeMap::from([(node(1), 1)]), witness: 0 };
        let config = CoreConfig {
            me: instance(1, 1),
            cluster: ClusterId(Guid(1)),
            nodes: (1..=2).map(|i| (node(i), format!("n{i}"))).collect(),
            networks: vec!["private".into()],
            client_networks: BTreeSet::new(),
            votes: votes.clone(),
            quorum: QuorumType::Majority,
            witness: None,
            exclusion: Exclusion::None,
            times: Times::STANDARD,
            loaded: Loaded { record: Record::default(), ..Loaded::default() },
            seed: 7,
            rules: Rules::ALL,
            events: EventStart::default(),
            fencing: BTreeMap::new(),
            versions: wolfpack_types::VersionRange::OWN,
        };
        let mut core = Core::new(config, &NoControl, START);
        let member = Member { inc: Incarnation(1), store: StoreId(Guid(1)) };
        core.membership.installed = Some(View {
            ballot: Ballot::new(Force::default(), 1, node(1)),
            members: Members::from([(node(1), member)]),
            former: BTreeSet::new(),
            witness_in: false,
            votes,
            prev_votes: None,
            base_seq: Seq(0),
            witness: None,
            forces: Vec::new(),
        });
        let mut evicted = Node::new(node(2), "n2".into());
        evicted.evicted = true;
        core.database.nodes_mut().insert(node(2), evicted);
        core.evicted_anew(START);
        core
    }

    fn hears(core: &mut Core, who: NodeInc, reach: Reach) {
        let peer = Peer {
            inc: who.inc,
            reach,
            standing: Default::default(),
            row: Default::default(),
            networks: Default::default(),
        };
        core.membership.peers.insert(who.node, peer);
    }

    #[test]
    fn a_node_that_starts_believes_nobody_that_its_own_database_calls_evicted() {
        let (mut core, from) = (core(), instance(2, 5));
        let me = core.config.me;
        let mut view = core.membership.installed.take().unwrap();
        view.members.insert(from.node, Member { inc: from.inc, store: StoreId(Guid(2)) });
        hears(&mut core, from, Reach::Up);
        let words = [PeerMessage::Evicted { you: me }, PeerMessage::Contacts(Vec::new())];
        let all = |core: &Core, expected| {
            words.iter().all(|message| core.legal(START, from, message) == expected)
        };
        assert!(all(&core, Err(Illegal::EvictedNode)));
        // Nor does its heartbeat establish what was accepted.
        core.membership.record.accepted = Some(view.clone());
        core.membership.record.promised = view.ballot;
        core.membership.queued = core.membership.record.clone();
        core.membership.queued.accepted = None;
        let standing = Standing {
            installed: view.ballot,
            commit_seq: Seq(9),
            store: StoreId(Guid(2)),
            ..Standing::default()
        };
        let heard = |from, standing| {
            let (row, networks) = Default::default();
            Input::Heartbeat(HeartbeatNotice::Heard { from, standing, row, networks })
        };
        core.handle(START, heard(from, standing));
        assert_eq!(core.membership.installed, None);
        // It may have been added since: a coordinator that is believed is waited for.
        let ballot = Ballot::new(Force::default(), 9, from.node);
        let members = view.members.clone();
        let prepare =
            PeerMessage::Prepare { ballot, members, forces: vec![], doublings: 0, cause: None };
        core.refuse(from, &prepare, Illegal::EvictedNode);
        let nacks = std::iter::from_fn(|| core.poll_output()).filter(|output| {
            let nack = |m: &PeerMessage| matches!(m, PeerMessage::Nack { refused: true, .. });
            matches!(output, Output::Send { to, message } if *to == from.node && nack(message))
        });
        assert_eq!(nacks.count(), 1);
        // Another node follows it.
        core.config.nodes.insert(node(3), "n3".into());
        core.handle(START, heard(instance(3, 1), Standing { installed: ballot, ..standing }));
        assert!(all(&core, Ok(())));
    }

    /// What the instance gets in so many leases: told, and refused.
    fn gets(core: &mut Core, now: &mut Instant, who: NodeInc, leases: u32) -> (usize, usize) {
        let (mut told, mut refused) = (0, 0);
        for _ in 0..leases {
            *now = *now + core.config.times.lease + Duration::from_millis(1);
            core.tell_evicted(*now);
            while let Some(output) = core.poll_output() {
                match output {
                    Output::Send { to, message: PeerMessage::Evicted { you } } => {
                        assert_eq!((to, you), (who.node, who));
                        told += 1;
                    }
                    Output::Expel(instance) => {
                        assert_eq!(instance, who);
                        refused += 1;
                    }
                    _ => {}
                }
            }
        }
        (told, refused)
    }

    #[test]
    fn an_evicted_instance_that_does_not_go_is_refused_and_the_next_is_told_first() {
        let (mut core, mut now) = (core(), START);
        hears(&mut core, instance(2, 5), Reach::Unreachable);
        assert_eq!(gets(&mut core, &mut now, instance(2, 5), 9), (0, 0), "it may be frozen");
        hears(&mut core, instance(2, 5), Reach::Up);
        assert_eq!(gets(&mut core, &mut now, instance(2, 5), 3), (3, 0));
        assert_eq!(gets(&mut core, &mut now, instance(2, 5), 1), (0, 1));
        hears(&mut core, instance(2, 6), Reach::Up);
        assert_eq!(gets(&mut core, &mut now, instance(2, 6), 4), (3, 1));
        // Added again, it is left in peace.
        core.database.nodes_mut().get_mut(&node(2)).unwrap().evicted = false;
        core.node_changed(now, node(2));
        assert_eq!(gets(&mut core, &mut now, instance(2, 6), 4), (0, 0));
    }
}
