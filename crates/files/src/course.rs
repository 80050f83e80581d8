//! Decides for each path whose version a node has next. Pure.
//!
//! The owner's version wins. A node's own change stays only if it was meant, or is still being made.
//! No path's outcome depends on another's, except that an entry needs its directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::manifest::{
    Attributes, Changes, Delta, Entry, Head, Manifest, Mark, Name, State, are_alike, position,
};

/// Another node's manifest, or the part of it that may differ from this node's.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Offer {
    pub(crate) head: Head,
    /// None: its node cannot tell what has changed since a state.
    pub(crate) state: Option<State>,
    /// The other node has nothing but these entries.
    pub(crate) is_whole: bool,
    pub(crate) entries: Changes,
}

impl Offer {
    /// For a node that has the state `since`, except at the paths `also`.
    pub(crate) fn of(manifest: &Manifest, since: Option<State>, also: Vec<Name>) -> Self {
        let changed = since.and_then(|state| manifest.changed_since(state));
        let is_whole = changed.is_none();
        let entries = match changed {
            Some(mut names) => {
                names.extend(also);
                names.iter().map(|name| (name.clone(), manifest.get(name).cloned())).collect()
            }
            None => manifest.entries().iter().map(|(n, e)| (n.clone(), Some(e.clone()))).collect(),
        };
        Self { head: manifest.head.clone(), state: Some(manifest.state()), is_whole, entries }
    }

    pub(crate) fn get(&self, path: &Path) -> Option<&Entry> {
        self.entries[position(&self.entries, path)?].1.as_ref()
    }
}

/// What an idle node's course depends on besides the two manifests.
pub(crate) struct Terms<'a> {
    /// A person has chosen the owner's files.
    pub(crate) is_overruled: bool,
    /// The node can keep more of its own versions.
    pub(crate) has_room: bool,
    /// Whether a change with this mark is still being made.
    pub(crate) is_under_way: &'a dyn Fn(&Name, Mark) -> bool,
}

enum Verdict {
    Take,
    Wait,
    Dispute,
}

/// The way from a node's files to its next ones.
#[derive(Debug, Default)]
pub(crate) struct Course {
    pub(crate) delta: Delta,
    /// The directories above the roots, as the other node has them.
    pub(crate) parents: BTreeMap<Name, Attributes>,
    /// The paths whose present version may exist on no other node.
    pub(crate) unique: BTreeSet<Name>,
    /// The stray changes that it takes back.
    pub(crate) undone: Changes,
    /// The paths that still differ afterwards.
    pub(crate) open: BTreeSet<Name>,
}

impl Course {
    /// An idle node follows the owner. The offer must have the roots, and all marked and unseen paths.
    pub(crate) fn follow(own: &Manifest, mut offer: Offer, terms: &Terms<'_>) -> Self {
        let roots = own.head.scope.roots.iter();
        let lacking: Vec<_> = roots.filter(|root| offer.get(root).is_none()).collect();
        let mut delta = Delta { head: own.head.clone(), entries: Changes::new() };
        if offer.is_whole {
            let marked = own.head.marks.keys().chain(own.head.unseen.keys());
            let mut more: BTreeSet<&Name> = own.entries().keys().chain(marked).collect();
            more.retain(|name| position(&offer.entries, name).is_none());
            offer.entries.extend(more.into_iter().map(|name| (name.clone(), None)));
            offer.entries.sort_by(|(one, _), (other, _)| one.cmp(other));
        }
        let Offer { head: owner, mut entries, .. } = offer;
        let mut course = Self::default();
        let mut staying = BTreeSet::new();
        entries.retain_mut(|(name, theirs)| {
            let mine = own.get(name);
            if own.head.is_mounted_over(name)
                || owner.is_mounted_over(name)
                || owner.unread_at(name).is_some()
            {
                staying.insert(name.clone());
                return true;
            }
            let mark = delta.head.marks.remove(name);
            delta.head.unseen.remove(name);
            if let Some(theirs) = theirs {
                theirs.stamp = None;
            }
            if are_alike(mine, theirs.as_ref()) {
                let Some((mine, theirs)) = mine.zip(theirs.as_mut()) else { return false };
                if mine.modified == theirs.modified {
                    theirs.stamp = mine.stamp;
                }
                return mine != theirs;
            }
            let is_own_change = match mine {
                Some(mine) => mine.dot.is_none_or(|dot| !owner.has_seen(name, dot)),
                None => theirs.iter().flat_map(|e| e.dot).any(|dot| own.head.has_seen(name, dot)),
            };
            let verdict = if !is_own_change || terms.is_overruled {
                Verdict::Take
            } else if let Some(first) = mine.filter(|mine| mine.dot.is_none()) {
                // The list names a path that only this node has.
                let is_only_here = lacking.iter().any(|root| name.starts_with(root));
                if is_only_here && !first.is_directory() { Verdict::Dispute } else { Verdict::Take }
            } else {
                match mark {
                    None | Some(Mark::Disputed) => Verdict::Dispute,
                    Some(mark) if (terms.is_under_way)(name, mark) => Verdict::Wait,
                    _ if !terms.has_room && mine.is_some_and(|e| e.bytes() > 0) => Verdict::Dispute,
                    Some(Mark::Busy) => Verdict::Take,
                    Some(Mark::Stray) => {
                        course.undone.push((name.clone(), mine.cloned()));
                        Verdict::Take
                    }
                }
            };
            let theirs_mark = owner.marks.get(name).copied();
            let next_mark = match verdict {
                Verdict::Take => {
                    // A failover has made the other node's change the owner's, and no person has.
                    let is_by_failover = matches!(theirs_mark, Some(Mark::Stray | Mark::Disputed));
                    if mine.is_some() && (is_own_change || is_by_failover) {
                        course.unique.insert(name.clone());
                    }
                    theirs_mark.filter(|mark| *mark == Mark::Busy && theirs.is_some())
                }
                Verdict::Wait => mark,
                Verdict::Dispute => Some(Mark::Disputed),
            };
            delta.head.marks.extend(next_mark.map(|mark| (name.clone(), mark)));
            if !matches!(verdict, Verdict::Take) {
                staying.insert(name.clone());
            }
            true
        });
        for (&writer, &number) in &owner.clock {
            let highest = delta.head.clock.entry(writer).or_default();
            *highest = number.max(*highest);
        }
        entries.shrink_to_fit();
        course.delta = Delta { entries, ..delta };
        course.parents = owner.parents;
        course.withhold(own, &staying);
        course
    }

    /// The owner gives paths these versions, as a change of its own.
    pub(crate) fn adopt(
        own: &Manifest,
        wanted: BTreeMap<Name, Option<Entry>>,
        writer: u64,
    ) -> Self {
        let mut head = own.head.clone();
        let dot = head.next_dot(writer);
        head.clock.insert(writer, dot.number);
        let filter = head.scope.filter();
        let mut entries = Changes::new();
        for (name, entry) in wanted {
            let is_free = filter.covers(&name) && !head.is_mounted_over(&name);
            if is_free && !are_alike(own.get(&name), entry.as_ref()) {
                head.marks.remove(&name);
                entries.push((name, entry.map(|e| Entry { dot: Some(dot), stamp: None, ..e })));
            }
        }
        Self { parents: head.parents.clone(), delta: Delta { head, entries }, ..Self::default() }
    }

    pub(crate) fn withhold(&mut self, own: &Manifest, staying: &BTreeSet<Name>) {
        self.open.extend(self.delta.withhold(own, staying));
        self.undone.retain(|(name, _)| !self.open.contains(name));
    }
}

impl Delta {
    /// Leaves these paths as `own` has them, and with them what would have no directory. Returns all.
    pub(crate) fn withhold(&mut self, own: &Manifest, staying: &BTreeSet<Name>) -> Vec<Name> {
        if staying.is_empty() {
            return Vec::new();
        }
        let existing = staying.iter().filter(|name| own.get(name).is_some());
        let needed: BTreeSet<&Path> = existing.flat_map(|name| name.ancestors().skip(1)).collect();
        let mut without_directory: Option<Name> = None;
        let mut withheld = Vec::new();
        self.entries.retain(|(name, new)| {
            let is_homeless = without_directory.as_ref().is_some_and(|top| name.starts_with(top));
            let is_needed =
                needed.contains(&**name) && !new.as_ref().is_some_and(Entry::is_directory);
            if !is_homeless && !is_needed && !staying.contains(name) {
                return true;
            }
            if !is_homeless && !own.get(name).is_some_and(Entry::is_directory) {
                without_directory = Some(name.clone());
            }
            if let Some(dot) = new.as_ref().and_then(|new| new.dot)
                && !own.head.has_seen(name, dot)
            {
                self.head.unseen.insert(name.clone(), dot);
            }
            if let Some(mark) = own.head.marks.get(name) {
                self.head.marks.entry(name.clone()).or_insert(*mark);
            }
            withheld.push(name.clone());
            false
        });
        withheld
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;
    use crate::manifest::Content;

    const AT_REST: Terms<'static> =
        Terms { is_overruled: false, has_room: true, is_under_way: &|_, _| false };

    /// Its files are links. Each target is written only once.
    fn edit(node: &mut Manifest, writer: u64, name: &Name, target: Option<usize>, is_stray: bool) {
        let mut head = node.head.clone();
        let dot = head.next_dot(writer);
        head.clock.insert(writer, dot.number);
        head.marks.remove(name);
        head.marks.extend(is_stray.then(|| (name.clone(), Mark::Stray)));
        let entry = target.map(|target| Entry {
            content: Content::Link(target.to_string().into()),
            attributes: Attributes::default().into(),
            modified: (0, 0),
            dot: Some(dot),
            stamp: None,
        });
        node.apply(Delta { head, entries: vec![(name.clone(), entry)] });
    }

    fn target(node: &Manifest, name: &Name) -> Option<usize> {
        let Content::Link(target) = &node.get(name)?.content else { return None };
        target.to_str()?.parse().ok()
    }

    #[test]
    fn only_a_change_that_was_meant_or_cannot_be_kept_is_disputed() {
        let [own, other] = ["/own", "/other"].map(Name::new);
        let waits = Terms { is_under_way: &|_, _| true, ..AT_REST };
        let overruled = Terms { is_overruled: true, ..AT_REST };
        for (is_stray, terms, has, mark) in [
            (true, &AT_REST, 1, None),
            (true, &waits, 2, Some(Mark::Stray)),
            (false, &AT_REST, 2, Some(Mark::Disputed)),
            (false, &overruled, 1, None),
        ] {
            let [mut owner, mut idle]: [Manifest; 2] = Default::default();
            edit(&mut owner, 1, &own, Some(1), false);
            idle.apply(Course::follow(&idle, Offer::of(&owner, None, vec![]), &AT_REST).delta);
            edit(&mut idle, 2, &own, Some(2), is_stray);
            edit(&mut owner, 1, &other, Some(3), false);
            let course = Course::follow(&idle, Offer::of(&owner, None, vec![]), terms);
            assert_eq!(course.unique.contains(&own), has == 1);
            idle.apply(course.delta);
            assert_eq!((target(&idle, &own), target(&idle, &other)), (Some(has), Some(3)));
            assert_eq!(idle.head.marks.get(&own).copied(), mark);
        }
    }

    #[test]
    fn a_change_that_a_mount_has_hidden_is_not_replaced_after_a_failover() {
        let name = Name::new("/mounted/config");
        let [mut first, mut second]: [Manifest; 2] = Default::default();
        edit(&mut first, 1, &name, Some(1), false);
        second.head.mounts = vec![Name::new("/mounted")];
        second.apply(Course::follow(&second, Offer::of(&first, None, vec![]), &AT_REST).delta);
        second.head.mounts.clear();
        edit(&mut second, 2, &name, Some(0), false);
        first.apply(Course::follow(&first, Offer::of(&second, None, vec![]), &AT_REST).delta);
        assert_eq!(first.head.marks.get(&name), Some(&Mark::Disputed));
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(89), failure_persistence: None, ..Config::default() })]

        /// Any node may edit, any may be the owner that another follows, and any path may be missed.
        #[test]
        fn a_version_that_the_owner_never_had_is_kept_or_disputed(
            steps in prop::collection::vec((0..2_usize, 0..3_usize, 0..6_u8), 0..60),
        ) {
            let mut nodes: [Manifest; 2] = Default::default();
            let mut had: [BTreeSet<usize>; 2] = Default::default();
            for (number, (one, path, action)) in steps.into_iter().enumerate() {
                let name = Name::new(format!("/{path}"));
                if action < 3 {
                    edit(&mut nodes[one], one as u64, &name, (action > 0).then_some(number), action == 2);
                    had[one].insert(number);
                    continue;
                }
                let [idle, owner] = nodes.get_disjoint_mut([one, 1 - one]).unwrap();
                let mut course = Course::follow(idle, Offer::of(owner, None, vec![]), &AT_REST);
                if action == 3 {
                    course.withhold(idle, &[name].into());
                }
                for (name, _) in &course.delta.entries {
                    let is_shared = target(idle, name).is_none_or(|old| had[1 - one].contains(&old));
                    prop_assert!(is_shared || course.unique.contains(name), "{name:?} is lost");
                }
                idle.apply(course.delta);
                had[one].extend(idle.entries().keys().filter_map(|name| target(idle, name)));
                for name in idle.entries().keys().chain(owner.entries().keys()) {
                    prop_assert!(target(idle, name) == target(owner, name) || course.open.contains(name));
                }
                prop_assert!(!course.open.is_empty() || idle.state() == owner.state());
            }
        }
    }
}
