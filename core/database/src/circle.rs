//! Cycle detection for a new link. The search alternates between both ends. When a chain is built
//! link by link, each link therefore costs only the shorter side, usually one object, and not the
//! whole chain.

use std::collections::{BTreeMap, VecDeque};

use super::work;

/// Objects of a circle that are named; a longer one is told by its beginning.
const NAMED: usize = 12;

/// One end of the search: what was reached, and from where.
struct End<T> {
    from: BTreeMap<T, Option<T>>,
    open: VecDeque<T>,
}

impl<T: Copy + Ord> End<T> {
    fn new(first: impl IntoIterator<Item = T>) -> Self {
        let open: VecDeque<T> = first.into_iter().collect();
        Self { from: open.iter().map(|&id| (id, None)).collect(), open }
    }

    /// Goes on from one object; the first one reached that the other end knows too.
    fn step(&mut self, next: impl Iterator<Item = T>, at: T, other: &Self) -> Option<T> {
        for id in next {
            work::done(1);
            if self.from.contains_key(&id) {
                continue;
            }
            self.from.insert(id, Some(at));
            if other.from.contains_key(&id) {
                return Some(id);
            }
            self.open.push_back(id);
        }
        None
    }

    /// The way back to where this end began, `id` included.
    fn way(&self, id: T) -> Vec<T> {
        let mut way = vec![id];
        while let Some(&Some(before)) = way.last().and_then(|id| self.from.get(id)) {
            way.push(before);
        }
        way
    }
}

/// A way from one of `first` back to `whose`, both ends included; none: there is no circle. `ahead` says what
/// an object needs, `behind` what needs it.
pub(super) fn find<T: Copy + Ord, A: Iterator<Item = T>, B: Iterator<Item = T>>(
    whose: T,
    first: impl IntoIterator<Item = T>,
    ahead: impl Fn(T) -> A,
    behind: impl Fn(T) -> B,
) -> Option<Vec<T>> {
    let mut forth = End::new(first);
    let mut back = End::new([whose]);
    let mut met = forth.from.contains_key(&whose).then_some(whose);
    while met.is_none() {
        let at = forth.open.pop_front()?;
        met = forth.step(ahead(at), at, &back);
        if met.is_none() {
            let at = back.open.pop_front()?;
            met = back.step(behind(at), at, &forth);
        }
    }
    let met = met?;
    let mut way = forth.way(met);
    way.reverse();
    way.extend(back.way(met).into_iter().skip(1));
    Some(way)
}

/// The circle in words: `name link name link name`.
pub(super) fn words(whose: &str, way: impl Iterator<Item = String>, link: &str) -> String {
    let way: Vec<String> = way.collect();
    let mut words = whose.to_owned();
    for name in way.iter().take(NAMED) {
        words += &format!(" {link} {name}");
    }
    if way.len() > NAMED {
        words += &format!(" {link} ... {link} {whose}");
    }
    words
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// Pairs (one, what it needs).
    type Links = BTreeSet<(u8, u8)>;

    fn way(links: &Links, whose: u8, first: &BTreeSet<u8>) -> Option<Vec<u8>> {
        let ahead = |of: u8| links.iter().filter(move |l| l.0 == of).map(|l| l.1);
        let behind = |of: u8| links.iter().filter(move |l| l.1 == of).map(|l| l.0);
        find(whose, first.iter().copied(), ahead, behind)
    }

    proptest! {
        /// Against the plain search, on graphs that have no circle before.
        #[test]
        fn a_circle_is_found_where_there_is_one(
            pairs in proptest::collection::btree_set((0_u8..12, 0_u8..12), 0..30),
            first in proptest::collection::btree_set(0_u8..12, 0..4),
            whose in 0_u8..12,
        ) {
            let links: Links = pairs.into_iter().filter(|(a, b)| a > b).collect();
            let mut reached = first.clone();
            while let Some(new) = links
                .iter()
                .find(|(a, b)| *a != whose && reached.contains(a) && !reached.contains(b))
            {
                reached.insert(new.1);
            }
            let found = way(&links, whose, &first);
            prop_assert_eq!(found.is_some(), reached.contains(&whose));
            if let Some(way) = found {
                prop_assert!(first.contains(&way[0]) && way.last() == Some(&whose));
                prop_assert!(way.windows(2).all(|w| links.contains(&(w[0], w[1]))), "{way:?}");
            }
        }
    }

    #[test]
    fn long_circles_are_told_by_their_beginning() {
        assert_eq!(
            words("a", ["b", "a"].map(Into::into).into_iter(), "after"),
            "a after b after a"
        );
        let long = words("a", (0..1000).map(|n| n.to_string()), "after");
        assert!(long.len() < 200 && long.ends_with("after ... after a"), "{long}");
    }
}
