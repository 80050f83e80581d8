//! The coordinator's choice (protocol P3, "Choose"), as a pure function: which view the new one
//! continues from, which replica has the newest log, who may be a member, and which votes count.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_types::membership::{WitnessKind, WitnessSpec};
use wolfpack_types::peer::Promise;
use wolfpack_types::register::Slot;
use wolfpack_types::{
    Ballot, Force, Members, NodeId, NodeInc, Rule, Rules, Seq, View, VoteTable, descends,
};

use crate::message_checks::FORCES_MAX;

/// The input of the choice: all that the coordinator knows once every promise is in.
pub(crate) struct Question<'a> {
    pub(crate) me: NodeId,
    pub(crate) ballot: Ballot,
    pub(crate) members: &'a Members,
    pub(crate) promises: &'a BTreeMap<NodeId, Promise>,
    /// `Some` if the witness promised too, with its slot that has the highest accepted ballot.
    pub(crate) register: Option<Option<&'a Slot>>,
    /// The ballot of a view that is known to be established, even if no promise reports that.
    pub(crate) farewell: Ballot,
    /// The open witness, whether or not it promised.
    pub(crate) witness: Option<&'a WitnessSpec>,
    /// The purpose of the attempt, beyond forming a view of these members.
    pub(crate) purpose: &'a Purpose,
    pub(crate) rules: &'a Rules,
}

/// The purpose of an attempt.
#[derive(Clone, Debug, Default)]
pub(crate) enum Purpose {
    /// An ordinary view of the members.
    #[default]
    View,
    /// A planned change of votes or witness.
    Table(Table),
    /// The cluster's first view, with these votes.
    Create(VoteTable),
    /// A forced quorum: these votes apply, regardless of the previous view (P9).
    Force(VoteTable),
}

/// A vote table and the witness that it refers to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Table {
    pub(crate) votes: VoteTable,
    pub(crate) witness: Option<WitnessSpec>,
}

/// The replica that provides the new view's initial log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Source {
    Node(NodeId),
    Register(NodeInc),
    /// The cluster is being created: the log is empty.
    Nothing,
}

/// The result of the choice.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Choice {
    /// V*, unless the cluster is being created.
    pub(crate) base: Option<View>,
    pub(crate) source: Source,
    pub(crate) votes: VoteTable,
    pub(crate) prev_votes: Option<VoteTable>,
    pub(crate) witness: Option<WitnessSpec>,
    /// The lineage of the new view.
    pub(crate) forces: Vec<Force>,
    /// The instances that were allowed in the new view, apart from fresh ones.
    pub(crate) former: BTreeSet<NodeInc>,
    /// Members that count in no majority.
    pub(crate) learners: BTreeSet<NodeId>,
    /// Nodes for which the witness term of `not_before` may be dropped (P6).
    pub(crate) drop_register: BTreeSet<NodeId>,
}

/// Why no view can follow from these promises.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum NoChoice {
    /// More votes are needed: try again with the witness.
    NeedWitness,
    /// V* counts a different witness from the one that was asked.
    OtherWitness(Box<View>),
    /// Only the share names V*, and only members of V* that did not promise may have its log.
    OnlyShare(Box<View>),
    /// Two of the reported views descend from different forces.
    Forked,
    /// V* excluded this instance, so it must restart.
    MustRestart(NodeInc),
    /// No voter has ever accepted a view: there is no cluster yet.
    NeverCreated,
    /// A cluster is to be created, but one already exists.
    AlreadyCreated,
}

struct Report<'a> {
    source: Source,
    view: &'a View,
    /// The log ends with an entry of the view's own ballot, so the view was established.
    own_entries: bool,
    last: Seq,
}

/// Whether the view's witness is a share, which keeps no log.
fn share(view: &View) -> bool {
    view.witness.as_ref().is_some_and(|w| w.kind == WitnessKind::Share)
}

fn reports<'a>(q: &Question<'a>) -> Vec<Report<'a>> {
    let mut out: Vec<Report<'a>> = q
        .promises
        .iter()
        .filter_map(|(&node, p)| {
            let view = p.accepted.as_ref()?;
            Some(Report {
                source: Source::Node(node),
                view,
                own_entries: p.last.0 == view.ballot,
                last: p.last.1,
            })
        })
        .collect();
    if let Some(Some(slot)) = q.register
        && let Some(view) = &slot.view
    {
        out.push(Report {
            source: Source::Register(NodeInc::new(slot.node, slot.inc)),
            view,
            own_entries: !share(view) && slot.last_seq > view.base_seq,
            last: slot.last_seq,
        });
    }
    out
}

impl Question<'_> {
    fn register_bal(&self) -> Ballot {
        self.register.flatten().map_or(Ballot::ZERO, |s| s.bal)
    }

    /// Whether the witness of `view` has promised.
    fn witness_of(&self, view: &View) -> bool {
        self.register.is_some()
            && (view.same_witness(self.witness) || !self.rules.holds(Rule::SameWitness))
    }

    /// The promise of `node`, if it counts for `view`: the node is no learner and has the store
    /// that `view` names.
    fn voter(&self, view: &View, node: NodeId) -> Option<&Promise> {
        let promise = self.promises.get(&node)?;
        let store = self.members.get(&node)?.store;
        let same = view.members.get(&node).is_none_or(|m| m.store == store);
        let counts = same && !promise.learner || !self.rules.holds(Rule::LearnersApart);
        counts.then_some(promise)
    }

    /// Whether `view` is dead: one of its own voters has promised higher without accepting it, so
    /// it never was and never will be established.
    fn dead(&self, view: &View) -> bool {
        let behind = |node: &NodeId| {
            self.voter(view, *node).is_some_and(|p| {
                p.accepted.as_ref().map_or(Ballot::ZERO, |v| v.ballot) < view.ballot
            })
        };
        view.members.keys().any(behind)
            || self.witness_of(view) && view.witness_in && self.register_bal() < view.ballot
    }

    /// Whether all members of `view` have promised, with the stores that they had in it.
    fn all_of(&self, view: &View) -> bool {
        let promised = |node| self.members.get(node).filter(|_| self.promises.contains_key(node));
        view.members.iter().all(|(node, m)| promised(node).is_some_and(|p| p.store == m.store))
    }

    /// Whether a member of `view` last accepted an earlier view that includes the same instance. No
    /// view between the two was then established: that instance would have accepted it, or would
    /// have been excluded permanently.
    fn directly_before(&self, view: &View) -> bool {
        self.promises.values().filter(|p| view.has(p.who)).any(|p| {
            p.accepted.as_ref().is_some_and(|v| v.has(p.who) && v.ballot.force == view.ballot.force)
        })
    }

    fn exceeds(&self, table: &VoteTable, learners: &BTreeSet<NodeId>, witness: bool) -> bool {
        let counted = self.members.keys().copied().filter(|n| !learners.contains(n));
        table.exceeds_half(counted, witness)
    }
}

/// Chooses the base, log and votes of the new view from the promises.
pub(crate) fn choose(q: &Question<'_>) -> Result<Choice, NoChoice> {
    let mut reports = reports(q);
    if !q.rules.holds(Rule::DeadViewCounts) && reports.iter().any(|r| !q.dead(r.view)) {
        reports.retain(|r| !q.dead(r.view));
    }
    let Some(top) = reports.iter().max_by_key(|r| r.view.ballot).map(|r| r.view) else {
        return create(q);
    };
    if matches!(q.purpose, Purpose::Create(_)) {
        return Err(NoChoice::AlreadyCreated);
    }
    // P9: a view never merges with a forced view from which it does not descend.
    let merges = |v: &View| top.descends_from(v.ballot.force);
    if !reports.iter().all(|r| merges(r.view)) && q.rules.holds(Rule::ForcesApart) {
        return Err(NoChoice::Forked);
    }
    let best = replica(q, &reports, top)?;
    let base = top;
    let known = q.farewell == base.ballot
        || q.promises.values().any(|p| p.established == base.ballot)
        || reports.iter().any(|r| r.view.ballot == base.ballot && r.own_entries);

    let learners: BTreeSet<NodeId> =
        q.members.keys().copied().filter(|&n| q.voter(base, n).is_none()).collect();
    let prev = if known { None } else { base.prev_votes.as_ref() };
    enough(q, base, prev, &learners)?;
    let former = former(q, base)?;
    let next = next_table(q, base, prev, known, &learners);
    let asked_other = next.2.as_ref().map(|w| w.id) != q.witness.map(|w| w.id);
    if q.register.is_some() && asked_other && q.rules.holds(Rule::SameWitness) {
        return Err(NoChoice::OtherWitness(Box::new(base.clone())));
    }
    let drop_register = base
        .members
        .keys()
        .copied()
        .filter(|_| {
            (known || !q.rules.holds(Rule::DropTermWhenKnown))
                && !base.witness_in
                && base.ballot > q.register_bal()
        })
        .collect();
    let (votes, prev_votes, witness) = next;
    let mut forces = base.forces.clone();
    if !descends(&forces, Force::default(), q.ballot.force) {
        forces.push(q.ballot.force);
        forces.drain(..forces.len().saturating_sub(FORCES_MAX));
    }
    Ok(Choice {
        base: Some(base.clone()),
        source: best,
        votes,
        prev_votes,
        witness,
        forces,
        former,
        learners,
        drop_register,
    })
}

/// Finds the longest log among the replicas of V*, preferring this node's on a tie.
///
/// A share is not a replica. If only the share names V*, the log that V* was to start with is still
/// at one of its members. It is the best of their logs if all of them have promised. One member is
/// enough if it cannot have missed an update.
fn replica(q: &Question<'_>, reports: &[Report<'_>], top: &View) -> Result<Source, NoChoice> {
    let own = Source::Node(q.me);
    let rank = |r: &&Report<'_>| (r.last, r.source == own, matches!(r.source, Source::Node(_)));
    let has_log = |r: &&Report<'_>| !share(r.view) || matches!(r.source, Source::Node(_));
    let of_top = reports.iter().filter(|r| r.view.ballot == top.ballot);
    if let Some(best) = of_top.filter(has_log).max_by_key(rank) {
        return Ok(best.source);
    }
    let any = reports.iter().filter(has_log).max_by_key(|r| (r.view.ballot, rank(r)));
    let whole = q.all_of(top) || q.directly_before(top);
    match any.filter(|_| whole || !q.rules.holds(Rule::ShareHasNoLog)) {
        Some(best) => Ok(best.source),
        // This is a former witness with a farewell note; its successor knows more.
        None if q.register.is_some() && top.votes.witness > 0 && !top.same_witness(q.witness) => {
            Err(NoChoice::OtherWitness(Box::new(top.clone())))
        }
        None => Err(NoChoice::OnlyShare(Box::new(top.clone()))),
    }
}

/// Checks that the promisers hold more than half of the votes of V*, and of `prev` if given.
fn enough(
    q: &Question<'_>,
    base: &View,
    prev: Option<&VoteTable>,
    learners: &BTreeSet<NodeId>,
) -> Result<(), NoChoice> {
    if matches!(q.purpose, Purpose::Force(_)) {
        return Ok(());
    }
    let witness = q.witness_of(base);
    let enough = q.exceeds(&base.votes, learners, witness)
        && (!q.rules.holds(Rule::FormerVotes)
            || prev.is_none_or(|t| q.exceeds(t, learners, witness)));
    match enough {
        true => Ok(()),
        false if !base.same_witness(q.witness) && base.votes.witness > 0 => {
            Err(NoChoice::OtherWitness(Box::new(base.clone())))
        }
        false => Err(NoChoice::NeedWitness),
    }
}

/// The instances that may be in the new view. Every proposed member must be among them or be fresh.
fn former(q: &Question<'_>, base: &View) -> Result<BTreeSet<NodeInc>, NoChoice> {
    let mut former: BTreeSet<NodeInc> = base.instances().collect();
    if q.dead(base) && q.rules.holds(Rule::DeadViewExcludesNone) {
        former.extend(base.former.iter().copied());
    }
    for (&node, m) in q.members {
        let who = NodeInc::new(node, m.inc);
        let fresh = q.promises.get(&node).is_some_and(|p| p.fresh);
        if !fresh && !former.contains(&who) && q.rules.holds(Rule::StayOut) {
            return Err(NoChoice::MustRestart(who));
        }
    }
    Ok(former)
}

/// The new view's votes, its previous votes, and the witness that they refer to.
fn next_table(
    q: &Question<'_>,
    base: &View,
    prev: Option<&VoteTable>,
    known: bool,
    learners: &BTreeSet<NodeId>,
) -> (VoteTable, Option<VoteTable>, Option<WitnessSpec>) {
    let kept = if q.rules.holds(Rule::KeepFormerVotes) { prev.cloned() } else { None };
    match q.purpose {
        Purpose::Force(votes) => {
            // The dead nodes have no vote until they return. Nor has the witness, which may
            // remember them.
            let nodes = votes.nodes.iter().map(|(&n, &v)| {
                (n, if q.members.contains_key(&n) && !learners.contains(&n) { v } else { 0 })
            });
            let votes = VoteTable { nodes: nodes.collect(), witness: 0 };
            return (votes, None, base.witness.clone());
        }
        Purpose::Table(new) if known || !q.rules.holds(Rule::TableWhenKnown) => {
            let same = base.same_witness(new.witness.as_ref());
            // One witness at a time: the old one must lose its vote before a new one gets one.
            let one = same || base.votes.witness == 0 || new.votes.witness == 0;
            let named = if base.votes.witness > 0 { &base.witness } else { &new.witness };
            let counted =
                q.register.is_some() && named.as_ref().map(|w| w.id) == q.witness.map(|w| w.id);
            if one && q.exceeds(&new.votes, learners, counted) {
                return (new.votes.clone(), Some(base.votes.clone()), named.clone());
            }
        }
        _ => {}
    }
    (base.votes.clone(), kept, base.witness.clone())
}

/// The choice if no voter knows a view. For `cluster create` the founders must be a majority of the
/// table that they create, so that two creations cannot both succeed.
fn create(q: &Question<'_>) -> Result<Choice, NoChoice> {
    if let Purpose::Force(votes) = q.purpose {
        return Ok(restored(q, votes));
    }
    let Purpose::Create(votes) = q.purpose else { return Err(NoChoice::NeverCreated) };
    if !q.exceeds(votes, &BTreeSet::new(), q.register.is_some()) {
        return Err(NoChoice::NeedWitness);
    }
    Ok(Choice {
        base: None,
        source: Source::Nothing,
        votes: votes.clone(),
        prev_votes: None,
        witness: q.witness.cloned(),
        forces: Vec::new(),
        former: BTreeSet::new(),
        learners: BTreeSet::new(),
        drop_register: BTreeSet::new(),
    })
}

/// The choice for a forced quorum if no voter knows a view: a backup is being restored after a
/// total loss. This node continues from the database that it was given.
fn restored(q: &Question<'_>, votes: &VoteTable) -> Choice {
    let nodes =
        votes.nodes.iter().map(|(&n, &v)| (n, if q.members.contains_key(&n) { v } else { 0 }));
    Choice {
        base: None,
        source: Source::Node(q.me),
        votes: VoteTable { nodes: nodes.collect(), witness: 0 },
        prev_votes: None,
        witness: None,
        forces: vec![q.ballot.force],
        former: BTreeSet::new(),
        learners: BTreeSet::new(),
        drop_register: BTreeSet::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wolfpack_types::membership::WitnessSpec;
    use wolfpack_types::register::Exclusion;
    use wolfpack_types::{ClusterId, Force, Guid, Incarnation, Member, StoreId};

    fn n(i: u8) -> NodeId {
        NodeId::new(i).unwrap()
    }

    fn b(counter: u64, node: u8) -> Ballot {
        Ballot::new(Force::default(), counter, n(node))
    }

    fn members(ids: &[u8]) -> Members {
        ids.iter()
            .map(|&i| (n(i), Member { inc: Incarnation(1), store: StoreId(Guid(u128::from(i))) }))
            .collect()
    }

    fn table(ids: &[u8], witness: u8) -> VoteTable {
        VoteTable { nodes: ids.iter().map(|&i| (n(i), 1)).collect(), witness }
    }

    fn view(ballot: Ballot, ids: &[u8], votes: VoteTable, witness_in: bool) -> View {
        View {
            ballot,
            members: members(ids),
            former: BTreeSet::new(),
            witness_in,
            votes,
            prev_votes: None,
            base_seq: Seq(1),
            witness: None,
            forces: Vec::new(),
        }
    }

    fn promise(node: u8, accepted: Option<View>, last: (Ballot, u64)) -> (NodeId, Promise) {
        let p = Promise {
            ballot: b(9, 1),
            who: NodeInc::new(n(node), Incarnation(1)),
            accepted,
            last: (last.0, Seq(last.1)),
            commit_seq: Seq(1),
            established: Ballot::ZERO,
            installed: Ballot::ZERO,
            fresh: false,
            learner: false,
            ack_ages: BTreeMap::new(),
            bounds: BTreeMap::new(),
        };
        (n(node), p)
    }

    fn ask(
        members: &Members,
        promises: &BTreeMap<NodeId, Promise>,
        register: Option<Option<&Slot>>,
    ) -> Result<Choice, NoChoice> {
        choose(&Question {
            me: n(1),
            ballot: b(9, 1),
            members,
            promises,
            register,
            witness: None,
            farewell: Ballot::ZERO,
            purpose: &Purpose::View,
            rules: &Rules::ALL,
        })
    }

    #[test]
    fn the_longest_log_of_the_highest_accepted_view_wins() {
        let old = view(b(1, 1), &[1, 2, 3], table(&[1, 2, 3], 0), false);
        let new = view(b(2, 2), &[1, 2, 3], table(&[1, 2, 3], 0), false);
        let promises = BTreeMap::from([
            promise(1, Some(old), (b(1, 1), 9)),
            promise(2, Some(new.clone()), (b(1, 1), 4)),
            promise(3, Some(new), (b(2, 2), 5)),
        ]);
        let got = ask(&members(&[1, 2, 3]), &promises, None).unwrap();
        assert_eq!(got.source, Source::Node(n(3)));
        assert!(
            got.drop_register.contains(&n(1)),
            "an entry of its own ballot proves V* established"
        );
    }

    #[test]
    fn half_is_not_enough_without_the_witness() {
        let v = view(b(1, 1), &[1, 2], table(&[1, 2], 1), false);
        let promises = BTreeMap::from([promise(1, Some(v), (b(1, 1), 4))]);
        assert_eq!(ask(&members(&[1]), &promises, None), Err(NoChoice::NeedWitness));
        let got = ask(&members(&[1]), &promises, Some(None)).unwrap();
        assert_eq!(got.drop_register, BTreeSet::from([n(1), n(2)]));
    }

    #[test]
    fn a_lost_store_is_no_voter() {
        let v = view(b(1, 1), &[1, 2, 3], table(&[1, 2, 3], 0), false);
        let mut promises = BTreeMap::from([
            promise(1, Some(v), (b(1, 1), 4)),
            promise(2, None, (Ballot::ZERO, 0)),
        ]);
        let mut m = members(&[1, 2]);
        m.insert(n(2), Member { inc: Incarnation(1), store: StoreId(Guid(77)) });
        promises.get_mut(&n(2)).unwrap().fresh = true;
        assert_eq!(ask(&m, &promises, None), Err(NoChoice::NeedWitness));
    }

    #[test]
    fn an_excluded_instance_is_told_to_restart() {
        let old = view(b(1, 1), &[1, 2, 3], table(&[1, 2, 3], 0), false);
        let new = view(b(2, 1), &[1, 3], table(&[1, 2, 3], 0), false);
        let promises = BTreeMap::from([
            promise(1, Some(new), (b(2, 1), 5)),
            promise(2, Some(old), (b(1, 1), 4)),
        ]);
        let who = NodeInc::new(n(2), Incarnation(1));
        assert_eq!(ask(&members(&[1, 2]), &promises, None), Err(NoChoice::MustRestart(who)));
    }

    #[test]
    fn a_view_that_only_the_share_knows_needs_members_that_have_missed_nothing() {
        let on_share = |mut v: View| {
            v.witness = Some(WitnessSpec {
                place: "share:/w".into(),
                kind: WitnessKind::Share,
                exclusion: Exclusion::None,
                id: Guid(7),
                checkpoint_bytes: 0,
            });
            v
        };
        let mut old = on_share(view(b(1, 1), &[1, 2], table(&[1, 2], 1), true));
        let new = on_share(view(b(2, 2), &[1, 2], table(&[1, 2], 1), true));
        let slot = Slot {
            cluster: ClusterId(Guid(7)),
            node: n(2),
            inc: Incarnation(1),
            wseq: 1,
            mbal: new.ballot,
            members: new.members.clone(),
            bal: new.ballot,
            view: Some(new.clone()),
            last_seq: Seq(0),
            renew: 0,
        };
        let question = |ids: &[u8], old: &View| {
            let promised = |&i: &u8| promise(i, Some(old.clone()), (b(1, 1), 3 + u64::from(i)));
            choose(&Question {
                me: n(1),
                ballot: b(9, 1),
                members: &members(ids),
                promises: &ids.iter().map(promised).collect(),
                register: Some(Some(&slot)),
                witness: new.witness.as_ref(),
                farewell: Ballot::ZERO,
                purpose: &Purpose::View,
                rules: &Rules::ALL,
            })
        };
        assert_eq!(
            question(&[1], &old).unwrap().source,
            Source::Node(n(1)),
            "it has missed nothing"
        );
        // While node 1 restarted, node 2 may have continued alone.
        old.members.get_mut(&n(1)).unwrap().inc = Incarnation(0);
        assert_eq!(question(&[1], &old), Err(NoChoice::OnlyShare(Box::new(new.clone()))));
        assert_eq!(question(&[1, 2], &old).unwrap().source, Source::Node(n(2)), "the longest log");
    }

    #[test]
    fn whom_a_dead_view_excluded_may_come_back() {
        let old = view(b(1, 1), &[1, 2, 3], table(&[1, 2, 3], 0), false);
        let mut new = view(b(2, 1), &[1, 3], table(&[1, 2, 3], 0), false);
        new.former = old.instances().collect();
        // Node 3 is in the new view and promises without having accepted it, so that view is dead.
        let promises = BTreeMap::from([
            promise(1, Some(new), (b(1, 1), 5)),
            promise(2, Some(old.clone()), (b(1, 1), 4)),
            promise(3, Some(old), (b(1, 1), 4)),
        ]);
        assert!(ask(&members(&[1, 2, 3]), &promises, None).is_ok());
    }

    #[test]
    fn a_long_lineage_forgets_its_oldest_force() {
        let force = |count| Force { count, random: 1 };
        let mut v = view(Ballot::new(force(64), 1, n(1)), &[1], table(&[1], 0), false);
        v.forces = (1..=64).map(force).collect();
        let got = choose(&Question {
            me: n(1),
            ballot: Ballot::new(force(65), 2, n(1)),
            members: &members(&[1]),
            promises: &BTreeMap::from([promise(1, Some(v), (b(1, 1), 4))]),
            register: None,
            witness: None,
            farewell: Ballot::ZERO,
            purpose: &Purpose::Force(table(&[1], 0)),
            rules: &Rules::ALL,
        });
        assert_eq!(got.unwrap().forces, Vec::from_iter((2..=65).map(force)));
    }

    #[test]
    fn nothing_is_created_by_accident_or_twice() {
        let promises = BTreeMap::from([promise(1, None, (Ballot::ZERO, 0))]);
        let m = members(&[1]);
        assert_eq!(ask(&m, &promises, None), Err(NoChoice::NeverCreated));
        let purpose = Purpose::Create(table(&[1, 2], 1));
        let question = |register, promises| {
            choose(&Question {
                me: n(1),
                ballot: b(9, 1),
                members: &m,
                promises,
                register,
                witness: None,
                farewell: Ballot::ZERO,
                purpose: &purpose,
                rules: &Rules::ALL,
            })
        };
        assert_eq!(question(None, &promises), Err(NoChoice::NeedWitness));
        assert!(question(Some(None), &promises).is_ok());
        let v = view(b(1, 1), &[1], table(&[1], 0), false);
        let promises = BTreeMap::from([promise(1, Some(v), (b(1, 1), 4))]);
        assert_eq!(question(Some(None), &promises), Err(NoChoice::AlreadyCreated));
    }
}
