//! Planned changes of votes and witness (P5). The database holds the wanted values, and the leader
//! moves the view towards them. This module computes the next vote table; `choose` decides whether
//! it may be adopted.
//!
//! A view has one witness, so replacing it takes two steps. In the intermediate view no witness has
//! a vote, and only members have votes (docs/internals/protocol.md).

use std::collections::BTreeSet;
use std::time::Duration;

use wolfpack_database::Database;
use wolfpack_types::membership::{QuorumType, WitnessKind, WitnessSpec};
use wolfpack_types::{Instant, NodeId, Rule, View, VoteTable};

use super::T_STABLE;
use super::choose::Table;
use crate::Core;

/// Minimum time between two attempts to change the votes.
pub(crate) const TABLE_PERIOD: Duration = Duration::from_secs(2);

/// The health of the open witness, as the leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Health {
    /// The last renewal succeeded.
    Good,
    /// No renewal has completed yet, or renewals have been failing for less than T_stable.
    Doubtful,
    /// Renewals have been failing for T_stable.
    Failed,
}

/// The table that the database asks for, given the members of the view.
///
/// A node that has never been a member has no vote yet, so the cluster does not wait for a machine
/// that was never there. With dynamic votes, members that are `leaving` hand theirs to those that
/// stay.
pub(crate) fn target(
    database: &Database,
    view: &View,
    leaving: &BTreeSet<NodeId>,
    health: Health,
) -> Option<Table> {
    let config = &database.cluster()?.quorum;
    let counts_nodes = !matches!(config.kind, QuorumType::Disk | QuorumType::Local);
    let dynamic = config.dynamic && counts_nodes;
    let stays = |n: NodeId| view.has_node(n) && !leaving.contains(&n);
    let heirs = database.active_nodes().any(|n| stays(n.id) && config.weight(n.id) > 0);
    let mut votes = VoteTable::default();
    for node in database.active_nodes() {
        let member = view.has_node(node.id);
        if !member && !view.votes.nodes.contains_key(&node.id) {
            continue;
        }
        let present = !dynamic || if heirs { stays(node.id) } else { member };
        votes.nodes.insert(node.id, if present { config.weight(node.id) } else { 0 });
    }
    let usable = match health {
        Health::Good => true,
        // The witness keeps a vote that it has, but gets a new one only after it has answered.
        Health::Doubtful => view.votes.witness > 0,
        Health::Failed => view.votes.witness > 0 && !dynamic,
    };
    if config.kind.has_witness() {
        votes.witness = u8::from(usable);
        if dynamic {
            let sum: u32 = votes.nodes.values().map(|&v| u32::from(v)).sum();
            votes.witness = u8::from(usable && sum.is_multiple_of(2));
        }
    }
    if dynamic {
        make_odd(&mut votes, view);
    }
    let witness = if config.kind.has_witness() { config.witness.clone() } else { None };
    Some(Table { votes, witness })
}

/// Removes one member's vote if the total is even, so that no split is a tie. Prefers a member that
/// already has no vote in the view, then the highest ID that is not the leader.
fn make_odd(votes: &mut VoteTable, view: &View) {
    if votes.total() % 2 == 1 {
        return;
    }
    let leader = view.leader();
    let odd = votes.nodes.iter().filter(|&(&n, &v)| v % 2 == 1 && view.has_node(n));
    let rank = |n: NodeId| (view.votes.of(n) == 0, n != leader, n);
    let chosen = odd.map(|(&n, _)| n).max_by_key(|&n| rank(n));
    if let Some(node) = chosen
        && votes.total() > 1
    {
        votes.nodes.insert(node, 0);
    }
}

/// The next table on the way to the target, or `None` if no change is due.
pub(crate) fn step(view: &View, target: Table) -> Option<Table> {
    let same = view.same_witness(target.witness.as_ref());
    if view.votes.witness > 0 && target.votes.witness > 0 && !same {
        return Some(retired(view));
    }
    let done = view.votes == target.votes && (same || target.witness.is_none());
    if done || target.votes.total() == 0 {
        return None;
    }
    Some(if introduces(view, &target) { introduced(view, target) } else { target })
}

/// Whether the new witness must first join a view without a vote. This is so if the members alone
/// are no majority of the target. Once they accept the target, their leases depend on the register,
/// which grants nothing to a view without it. It must therefore grant before it counts.
fn introduces(view: &View, target: &Table) -> bool {
    let members = view.members.keys().copied();
    let in_view = view.witness_in && view.same_witness(target.witness.as_ref());
    view.votes.witness == 0
        && target.votes.witness > 0
        && !in_view
        && !target.votes.exceeds_half(members, false)
}

/// The current votes, with the new witness in the view but without a vote.
fn introduced(view: &View, target: Table) -> Table {
    Table { votes: VoteTable { witness: 0, ..view.votes.clone() }, witness: target.witness }
}

/// The table that retires the witness: the members hold all votes, so the state of the former
/// witness is never needed again.
fn retired(view: &View) -> Table {
    let vote = |n: NodeId| u8::try_from(view.votes.of(n)).unwrap_or(u8::MAX).max(1);
    let outside = view.votes.nodes.keys().filter(|n| !view.has_node(**n)).map(|&n| (n, 0));
    let members = view.members.keys().map(|&n| (n, vote(n)));
    let mut votes = VoteTable { nodes: outside.chain(members).collect(), witness: 0 };
    make_odd(&mut votes, view);
    Table { votes, witness: view.witness.clone() }
}

impl Core {
    /// The change of votes or witness that is due, and whether the open witness takes part in it.
    /// Call only on the leader of an established view that all members have installed.
    pub(crate) fn wanted_table(&self, now: Instant) -> Option<(Table, bool)> {
        let m = &self.membership;
        let view = m.installed.as_ref()?;
        if now < m.next_table || !self.past_outside(now, view) {
            return None;
        }
        let target = self.kept(self.target(now, view)?);
        let introduces = view.votes.witness == 0 && introduces(view, &target);
        let table = step(view, target)?;
        let voted = view.votes.witness > 0;
        let named = if voted { &view.witness } else { &table.witness };
        let open = self.witness_spec().map(|w| w.id);
        let right = open.is_some() && named.as_ref().map(|w| w.id) == open;
        let votes = voted || table.votes.witness > 0 || introduces;
        let asks = right && votes && self.witness_health(now) == Health::Good;
        // A new witness must accept the view that counts it.
        if !voted && (table.votes.witness > 0 || introduces) && !asks {
            return None;
        }
        let members = || {
            let learner = |n: &NodeId| self.looks_like_learner(*n);
            view.members.keys().copied().filter(move |n| !learner(n))
        };
        let enough = view.votes.exceeds_half(members(), asks && voted)
            && table.votes.exceeds_half(members(), asks);
        enough.then_some((table, asks))
    }

    /// Whether the witness is in the view only so that it can get a vote in the next one.
    pub(crate) fn introduces_witness(&self, now: Instant, view: &View) -> bool {
        let target = self.target(now, view);
        view.witness_in
            && view.votes.witness == 0
            && target.is_some_and(|t| t.votes.witness > 0 && view.same_witness(t.witness.as_ref()))
    }

    fn target(&self, now: Instant, view: &View) -> Option<Table> {
        let database = &self.database;
        let leaving = &self.membership.leaving;
        let mut table = target(database, view, leaving, self.witness_health(now))?;
        if database.is_pair() && self.config.rules.holds(Rule::VoteFollows) {
            let decider = database.decider(view, leaving);
            for (&node, votes) in &mut table.votes.nodes {
                *votes = u8::from(Some(node) == decider);
            }
        }
        Some(table)
    }

    /// Lets evicted nodes keep their votes if the simulator has disabled [`Rule::Eviction`].
    fn kept(&self, mut target: Table) -> Table {
        if !self.config.rules.holds(Rule::Eviction) {
            let evicted = self.database.nodes().values().filter(|n| n.evicted).map(|n| (n.id, 1));
            target.votes.nodes.extend(evicted);
        }
        target
    }

    /// Whether all leases outside the view have ended, as a change of votes requires (P5).
    fn past_outside(&self, now: Instant, view: &View) -> bool {
        let m = &self.membership;
        let over = |n: &NodeId| {
            view.has_node(*n) || m.not_before.get(n).is_some_and(|&until| now >= until)
        };
        self.config.nodes.keys().all(over) || !self.config.rules.holds(Rule::OutsideWait)
    }

    /// Whether updates of the installed view commit only once they are in the witness's log (P8). A
    /// share has no log, and a witness without a vote is never needed to find committed updates.
    pub(crate) fn logs_at_witness(&self) -> bool {
        let disk = |w: &WitnessSpec| w.kind == WitnessKind::Disk;
        self.membership.installed.as_ref().is_some_and(|v| {
            v.witness_in && v.votes.witness > 0 && v.witness.as_ref().is_some_and(disk)
        })
    }

    /// Whether the open witness is the one that the installed view names.
    pub(crate) fn witness_is_right(&self) -> bool {
        let view = self.membership.installed.as_ref();
        view.is_some_and(|v| v.same_witness(self.witness_spec()))
    }

    /// The health of the open witness, judged by its renewals.
    pub(crate) fn witness_health(&self, now: Instant) -> Health {
        match self.witness.failing_for(now) {
            Some(span) if span >= T_STABLE => Health::Failed,
            None if self.witness.answered() => Health::Good,
            _ => Health::Doubtful,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use wolfpack_database::fixtures::cluster;
    use wolfpack_types::membership::QuorumConfig;
    use wolfpack_types::objects::Cluster;
    use wolfpack_types::register::Exclusion;
    use wolfpack_types::{Ballot, ClusterId, Force, Guid, Incarnation, Member, Seq, StoreId};

    use super::*;

    fn n(i: u8) -> NodeId {
        NodeId::new(i).unwrap()
    }

    fn spec(id: u128) -> WitnessSpec {
        let place = format!("/dev/w{id}");
        WitnessSpec {
            place,
            kind: WitnessKind::Disk,
            exclusion: Exclusion::None,
            id: Guid(id),
            checkpoint_bytes: 0,
        }
    }

    fn database(nodes: u8, kind: QuorumType, dynamic: bool) -> Database {
        let mut db = cluster(nodes);
        let witness = kind.has_witness().then(|| spec(1));
        let quorum = QuorumConfig { dynamic, ..QuorumConfig::of(kind, witness) };
        let (id, name) = (ClusterId(Guid(1)), "pack".into());
        *db.cluster_mut() = Some(Cluster { id, name, quorum, maintenance: false });
        db
    }

    fn view(members: &[u8], votes: &[(u8, u8)], witness: u8) -> View {
        let member = |&i: &u8| (n(i), Member { inc: Incarnation(1), store: StoreId(Guid(9)) });
        View {
            ballot: Ballot::new(Force::default(), 3, n(members[0])),
            members: members.iter().map(member).collect(),
            former: BTreeSet::new(),
            witness_in: false,
            votes: VoteTable { nodes: votes.iter().map(|&(i, v)| (n(i), v)).collect(), witness },
            prev_votes: None,
            base_seq: Seq(1),
            witness: (witness > 0).then(|| spec(1)),
            forces: Vec::new(),
        }
    }

    fn target(database: &Database, view: &View, health: Health) -> Option<Table> {
        super::target(database, view, &BTreeSet::new(), health)
    }

    #[test]
    fn a_leaving_member_hands_its_dynamic_vote_over_unless_all_leave() {
        let db = database(3, QuorumType::Majority, true);
        let v = view(&[1, 2], &[(1, 1), (2, 0), (3, 0)], 0);
        let with = |leaving: &[u8]| {
            let leaving = leaving.iter().map(|&i| n(i)).collect();
            votes(&super::target(&db, &v, &leaving, Health::Good).unwrap()).0
        };
        assert_eq!(with(&[1]), [0, 1, 0]);
        assert_eq!(with(&[2]), [1, 0, 0]);
        assert_eq!(with(&[1, 2]), [1, 0, 0]);
    }

    fn votes(table: &Table) -> (Vec<u8>, u8) {
        (table.votes.nodes.values().copied().collect(), table.votes.witness)
    }

    #[test]
    fn fixed_votes_stay_whoever_is_away() {
        let db = database(3, QuorumType::Majority, false);
        let v = view(&[1, 2], &[(1, 1), (2, 1), (3, 1)], 0);
        assert_eq!(step(&v, target(&db, &v, Health::Good).unwrap()), None);
    }

    #[test]
    fn dynamic_votes_follow_the_members_and_stay_odd() {
        let db = database(4, QuorumType::Majority, true);
        let all = [(1, 1), (2, 1), (3, 1), (4, 1)];
        let v = view(&[1, 2, 3, 4], &all, 0);
        assert_eq!(votes(&target(&db, &v, Health::Good).unwrap()), (vec![1, 1, 1, 0], 0));
        let v = view(&[1, 2, 3], &[(1, 1), (2, 1), (3, 1), (4, 0)], 0);
        assert_eq!(step(&v, target(&db, &v, Health::Good).unwrap()), None);
        // Of the last two members, the leader keeps its vote and is the last man standing.
        let v = view(&[2, 3], &[(1, 1), (2, 1), (3, 1), (4, 0)], 0);
        assert_eq!(votes(&target(&db, &v, Health::Good).unwrap()), (vec![0, 1, 0, 0], 0));
        // A member without a vote does not get one at another member's expense.
        let v = view(&[2, 3], &[(1, 0), (2, 0), (3, 1), (4, 0)], 0);
        assert_eq!(votes(&target(&db, &v, Health::Good).unwrap()), (vec![0, 0, 1, 0], 0));
    }

    #[test]
    fn a_dynamic_witness_votes_when_the_nodes_are_even() {
        let db = database(3, QuorumType::NodeAndDisk, true);
        let v = view(&[1, 2, 3], &[(1, 1), (2, 1), (3, 1)], 1);
        assert_eq!(votes(&target(&db, &v, Health::Good).unwrap()), (vec![1, 1, 1], 0));
        let v = view(&[1, 2], &[(1, 1), (2, 1), (3, 1)], 0);
        assert_eq!(votes(&target(&db, &v, Health::Good).unwrap()), (vec![1, 1, 0], 1));
        // A witness that has not answered gets no vote, and one that keeps failing loses its vote.
        assert_eq!(votes(&target(&db, &v, Health::Doubtful).unwrap()), (vec![1, 0, 0], 0));
        let v = view(&[1, 2], &[(1, 1), (2, 1), (3, 0)], 1);
        assert_eq!(votes(&target(&db, &v, Health::Doubtful).unwrap()), (vec![1, 1, 0], 1));
        assert_eq!(votes(&target(&db, &v, Health::Failed).unwrap()), (vec![1, 0, 0], 0));
    }

    #[test]
    fn a_witness_is_replaced_by_way_of_a_view_without_one() {
        let mut db = database(2, QuorumType::NodeAndDisk, false);
        db.cluster_mut().as_mut().unwrap().quorum.witness = Some(spec(2));
        let v = view(&[1, 2], &[(1, 1), (2, 1)], 1);
        let first = step(&v, target(&db, &v, Health::Doubtful).unwrap()).unwrap();
        assert_eq!(votes(&first), (vec![1, 0], 0), "the leader alone, for the moment");
        assert_eq!(first.witness, Some(spec(1)));
        let mut v = view(&[1, 2], &[(1, 1), (2, 0)], 0);
        v.witness = Some(spec(1));
        let second = step(&v, target(&db, &v, Health::Good).unwrap()).unwrap();
        assert_eq!(votes(&second), (vec![1, 1], 1));
        assert_eq!(second.witness, Some(spec(2)));
    }

    #[test]
    fn members_that_are_no_majority_take_a_witness_in_before_it_votes() {
        let mut db = database(2, QuorumType::NodeAndDisk, false);
        db.cluster_mut().as_mut().unwrap().quorum.witness = Some(spec(2));
        let mut v = view(&[1], &[(1, 1), (2, 0)], 0);
        v.witness = Some(spec(1));
        let first = step(&v, target(&db, &v, Health::Good).unwrap()).unwrap();
        assert_eq!((votes(&first), first.witness.clone()), ((vec![1, 0], 0), Some(spec(2))));
        (v.witness, v.witness_in) = (first.witness, true);
        let second = step(&v, target(&db, &v, Health::Good).unwrap()).unwrap();
        assert_eq!((votes(&second), second.witness), ((vec![1, 1], 1), Some(spec(2))));
    }

    #[test]
    fn an_evicted_node_loses_its_vote_and_a_new_one_gets_it_as_a_member() {
        let mut db = database(3, QuorumType::Majority, false);
        db.nodes_mut().get_mut(&n(3)).unwrap().evicted = true;
        let v = view(&[1, 2], &[(1, 1), (2, 1), (3, 1)], 0);
        assert_eq!(votes(&target(&db, &v, Health::Good).unwrap()), (vec![1, 1], 0));
        db.nodes_mut().get_mut(&n(3)).unwrap().evicted = false;
        let v = view(&[1, 2], &[(1, 1), (2, 1)], 0);
        assert_eq!(step(&v, target(&db, &v, Health::Good).unwrap()), None);
        let v = view(&[1, 2, 3], &[(1, 1), (2, 1)], 0);
        assert_eq!(votes(&target(&db, &v, Health::Good).unwrap()), (vec![1, 1, 1], 0));
    }

    #[test]
    fn weights_are_votes() {
        let mut db = database(2, QuorumType::NodeAndDisk, false);
        db.cluster_mut().as_mut().unwrap().quorum.weights = BTreeMap::from([(n(1), 3)]);
        let v = view(&[1, 2], &[(1, 1), (2, 1)], 1);
        assert_eq!(votes(&target(&db, &v, Health::Doubtful).unwrap()), (vec![3, 1], 1));
    }
}
