//! Pruning: finds the fully connected set of nodes with the most votes, in bounded time.
//!
//! The result is advisory: it decides which nodes survive, but safety does not depend on it.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_types::{NodeId, NodeSet, VoteTable};

use super::busier::Runs;

/// The connectivity matrix: a node's row is the set of peers whose heartbeats it receives.
pub(crate) type Rows = BTreeMap<NodeId, NodeSet>;

/// Number of search steps after which the best set so far is taken. A step ranks at most 64 sets,
/// each in a few nanoseconds. The bound matters because the core prunes after every input during a
/// regroup.
const STEPS_MAX: u32 = 2_000;

/// A set of nodes as a bit mask.
type Bits = u64;

fn bit(node: NodeId) -> Bits {
    1 << node.index()
}

fn bits<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> Bits {
    nodes.into_iter().fold(0, |all, &n| all | bit(n))
}

/// The order of sets: by votes, then by groups, then by containing the leader, then by size, then by
/// lowest IDs.
type Rank = (u32, u32, bool, u32, Bits);

/// Numbers as bit planes: plane `k` holds the nodes whose number has bit `k` set. Those of a set can
/// then be summed with eight population counts.
fn planes(numbers: &BTreeMap<NodeId, u8>) -> [Bits; 8] {
    std::array::from_fn(|k| {
        bits(numbers.iter().filter(|&(_, number)| number >> k & 1 == 1).map(|(node, _)| node))
    })
}

struct Search {
    /// Per node: the nodes with which it has two-way links.
    links: [Bits; 64],
    votes: [Bits; 8],
    runs: [Bits; 8],
    leader: Bits,
    /// The nodes that may be in the set, in the order in which they are tried.
    candidates: Vec<NodeId>,
    best: Bits,
    steps: u32,
}

impl Search {
    fn new(
        links: [Bits; 64],
        candidates: Vec<NodeId>,
        votes: &VoteTable,
        leader: Option<NodeId>,
    ) -> Self {
        Self {
            links,
            votes: planes(&votes.nodes),
            runs: [0; 8],
            leader: bits(&leader),
            candidates,
            best: 0,
            steps: 0,
        }
    }

    fn rank(&self, set: Bits) -> Rank {
        let sum = |planes: &[Bits; 8]| {
            planes.iter().zip(0..).map(|(with, k)| (set & with).count_ones() << k).sum()
        };
        (
            sum(&self.votes),
            sum(&self.runs),
            set & self.leader != 0,
            set.count_ones(),
            set.reverse_bits(),
        )
    }

    fn is_better(&self, set: Bits) -> bool {
        self.rank(set) > self.rank(self.best)
    }

    /// Searches for a better set than the best so far by adding nodes of `rest` to `set`. `set` is
    /// fully connected, and every node of `rest` has links to all of it.
    fn extend(&mut self, set: Bits, mut rest: Bits) {
        self.steps += 1;
        if self.is_better(set) {
            self.best = set;
        }
        for i in 0..self.candidates.len() {
            let next = self.candidates[i];
            if rest & bit(next) == 0 {
                continue;
            }
            // Stop if even all of `rest` would not improve on the best set.
            if self.steps >= STEPS_MAX || !self.is_better(set | rest) {
                return;
            }
            rest &= !bit(next);
            self.extend(set | bit(next), rest & self.links[next.index()]);
        }
    }

    /// Finds a good initial set by repeatedly adding the node with the most links among the rest,
    /// after the leader and nodes with votes. The bounded search can only improve on it.
    fn greedy(&mut self, me: NodeId) {
        self.best = bit(me);
        let mut rest = bits(&self.candidates);
        while rest != 0 {
            let among = |n: NodeId| (self.links[n.index()] & rest).count_ones();
            let left = self.candidates.iter().copied().filter(|&c| rest & bit(c) != 0);
            let weight = |n: NodeId| self.rank(bit(n)).0 > 0;
            let first = |n: NodeId| std::cmp::Reverse(n);
            let next = left.max_by_key(|&n| (bit(n) == self.leader, weight(n), among(n), first(n)));
            let Some(next) = next else { break };
            self.best |= bit(next);
            rest &= self.links[next.index()] & !bit(next);
        }
    }
}

/// The two-way links of each node, as bit masks. A one-way link counts as broken.
fn links(rows: &Rows) -> [Bits; 64] {
    let mut out = [0; 64];
    for (&a, row) in rows {
        let both = rows.iter().filter(|&(&b, back)| a != b && row.contains(b) && back.contains(a));
        out[a.index()] = bits(both.map(|(b, _)| b));
    }
    out
}

/// The fully connected subset of `alive` that contains `me` and has the most votes.
pub(crate) fn prune(
    me: NodeId,
    alive: &BTreeSet<NodeId>,
    rows: &Rows,
    votes: &VoteTable,
    leader: Option<NodeId>,
    runs: impl FnOnce() -> Runs,
) -> BTreeSet<NodeId> {
    let links = links(rows);
    let mut candidates: Vec<NodeId> =
        alive.iter().copied().filter(|&n| links[me.index()] & bit(n) != 0).collect();
    // Usually all nodes are connected, and no subset is better than the whole.
    let among = bits(&candidates);
    let all = among | bit(me);
    if candidates.iter().all(|&n| (links[n.index()] | bit(n)) & all == all) {
        candidates.push(me);
        return candidates.into_iter().collect();
    }
    // Try the best-connected nodes first: good sets are found early, and the bound cuts the rest.
    let degree = |n: NodeId| (links[n.index()] & among).count_ones();
    candidates.sort_by_key(|&n| (Some(n) != leader, std::cmp::Reverse(degree(n)), n));
    let mut search =
        Search { runs: planes(&runs()), ..Search::new(links, candidates, votes, leader) };
    search.greedy(me);
    search.extend(bit(me), among);
    let best = search.best;
    search.candidates.into_iter().chain([me]).filter(|&n| best & bit(n) != 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn n(i: u8) -> NodeId {
        NodeId::new(i).unwrap()
    }

    fn set(ids: &[u8]) -> BTreeSet<NodeId> {
        ids.iter().map(|&i| n(i)).collect()
    }

    fn one_vote(ids: &[u8]) -> VoteTable {
        VoteTable { nodes: ids.iter().map(|&i| (n(i), 1)).collect(), witness: 0 }
    }

    fn full(ids: &[u8]) -> Rows {
        ids.iter().map(|&i| (n(i), ids.iter().map(|&i| n(i)).collect())).collect()
    }

    fn linked(rows: &Rows, a: NodeId, b: NodeId) -> bool {
        rows[&a].contains(b) && rows[&b].contains(a)
    }

    #[test]
    fn a_full_mesh_is_kept_whole() {
        let ids = [1, 2, 3, 4];
        let got = prune(n(3), &set(&ids), &full(&ids), &one_vote(&ids), None, Runs::new);
        assert_eq!(got, set(&ids));
    }

    #[test]
    fn a_one_way_link_is_a_broken_link() {
        let ids = [1, 2, 3];
        let mut rows = full(&ids);
        rows.get_mut(&n(2)).unwrap().remove(n(3));
        let got = prune(n(1), &set(&ids), &rows, &one_vote(&ids), Some(n(3)), Runs::new);
        assert_eq!(got, set(&[1, 3]), "the leader breaks the tie");
        let got = prune(n(1), &set(&ids), &rows, &one_vote(&ids), None, Runs::new);
        assert_eq!(got, set(&[1, 2]), "then the lowest ids");
        let got =
            prune(n(1), &set(&ids), &rows, &one_vote(&ids), Some(n(3)), || [(n(2), 1)].into());
        assert_eq!(got, set(&[1, 2]), "groups come before the leader");
    }

    #[test]
    fn one_sick_node_of_many_is_pruned() {
        let ids: Vec<u8> = (1..=10).collect();
        let mut rows = full(&ids);
        for i in 5..=10 {
            rows.get_mut(&n(4)).unwrap().remove(n(i));
        }
        let got = prune(n(1), &set(&ids), &rows, &one_vote(&ids), None, Runs::new);
        assert_eq!(got, set(&[1, 2, 3, 5, 6, 7, 8, 9, 10]));
    }

    #[test]
    fn sixty_four_nodes_with_random_holes_end_in_time() {
        let ids: Vec<u8> = (1..=64).collect();
        let mut rows = full(&ids);
        let mut random = wolfpack_ownership::Random::new(7);
        for _ in 0..900 {
            let a = u8::try_from(random.draw() % 64).unwrap() + 1;
            let b = u8::try_from(random.draw() % 64).unwrap() + 1;
            rows.get_mut(&n(a)).unwrap().remove(n(b));
        }
        let got = prune(n(1), &set(&ids), &rows, &one_vote(&ids), None, Runs::new);
        assert!(got.contains(&n(1)) && got.len() > 5);
        for &a in &got {
            for &b in &got {
                assert!(a == b || linked(&rows, a, b));
            }
        }
    }

    /// A literal implementation of the order that [`Search::rank`] computes.
    fn rank(set: &[NodeId], votes: &VoteTable, leader: Option<NodeId>) -> Rank {
        let has_leader = leader.is_some_and(|l| set.contains(&l));
        let low = set.iter().fold(0, |low, n| low | 1 << (63 - n.index()));
        let size = u32::try_from(set.len()).unwrap();
        (votes.sum(set.iter().copied(), false), 0, has_leader, size, low)
    }

    /// Finds the best set by exhaustive search.
    fn by_exhaustion(
        me: NodeId,
        ids: &[u8],
        rows: &Rows,
        votes: &VoteTable,
        leader: Option<NodeId>,
    ) -> BTreeSet<NodeId> {
        let mut best = vec![me];
        for mask in 0_u32..1 << ids.len() {
            let picked = ids.iter().enumerate().filter(|(k, _)| mask & (1 << k) != 0);
            let nodes: Vec<NodeId> = picked.map(|(_, &i)| n(i)).collect();
            let all = |&a: &NodeId| nodes.iter().all(|&b| a == b || linked(rows, a, b));
            if nodes.contains(&me)
                && nodes.iter().all(all)
                && rank(&nodes, votes, leader) > rank(&best, votes, leader)
            {
                best = nodes;
            }
        }
        best.into_iter().collect()
    }

    #[test]
    fn of_ten_nodes_the_best_set_is_found() {
        let ids: Vec<u8> = (1..=10).collect();
        let mut random = wolfpack_ownership::Random::new(3);
        for round in 0..60 {
            let mut rows = full(&ids);
            for _ in 0..round {
                let a = ids[usize::try_from(random.draw() % 10).unwrap()];
                let b = ids[usize::try_from(random.draw() % 10).unwrap()];
                rows.get_mut(&n(a)).unwrap().remove(n(b));
            }
            let mut votes = one_vote(&ids);
            votes.nodes.insert(n(7), 3);
            let leader = Some(n(5));
            let got = prune(n(2), &set(&ids), &rows, &votes, leader, Runs::new);
            assert_eq!(got, by_exhaustion(n(2), &ids, &rows, &votes, leader), "round {round}");
        }
    }

    #[test]
    fn the_worst_graph_costs_no_more_than_the_bound() {
        // Many disjoint missing links: exponentially many sets are equally large.
        let ids: Vec<u8> = (1..=64).collect();
        let mut rows = full(&ids);
        for i in (2..=63).step_by(2) {
            rows.get_mut(&n(i)).unwrap().remove(n(i + 1));
        }
        let votes = one_vote(&ids);
        let candidates: Vec<NodeId> = (2..=64).map(n).collect();
        let all = bits(&candidates);
        let mut search = Search::new(links(&rows), candidates, &votes, None);
        search.extend(bit(n(1)), all);
        assert!(search.steps <= STEPS_MAX, "{}", search.steps);
        // The result is still maximal: one node of each pair, and the two that have all their
        // links.
        let got = prune(n(1), &set(&ids), &rows, &votes, None, Runs::new);
        assert_eq!(got.len(), 33);
    }
}
