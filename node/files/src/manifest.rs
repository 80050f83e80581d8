//! What a node has, and who has changed it. Pure.
//!
//! Each node numbers the changes that it finds in its own files. An entry has the [`Dot`] of its
//! last change, and a manifest has a vector clock of all changes that it includes. So two nodes can
//! tell for each difference which of them knows more, without wall clocks, and without records of
//! deleted files: a node that lacks an entry whose dot it has seen has deleted it.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use crate::scope::{Filter, Scope};

/// An absolute path, which need not be UTF-8. A directory sorts directly before its content.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(from = "OsString", into = "OsString")]
pub(crate) struct Name(pub(crate) PathBuf);

impl From<OsString> for Name {
    fn from(text: OsString) -> Self {
        Self(text.into())
    }
}

impl From<Name> for OsString {
    fn from(name: Name) -> Self {
        name.0.into()
    }
}

impl Borrow<Path> for Name {
    fn borrow(&self) -> &Path {
        &self.0
    }
}

/// The change with this `number` that this `writer` has found.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Dot {
    pub(crate) writer: u64,
    pub(crate) number: u64,
}

/// Users and groups have names, because their numbers may differ between nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Attributes {
    pub(crate) user: String,
    pub(crate) group: String,
    pub(crate) mode: u32,
    /// In order. Access control lists are among them.
    pub(crate) extended: Vec<(OsString, Vec<u8>)>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Content {
    Directory,
    File { bytes: u64, sha256: [u8; 32] },
    Link(OsString),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) content: Content,
    pub(crate) attributes: Attributes,
    /// Of a file, in seconds and nanoseconds. It travels, but is never a conflict.
    pub(crate) modified: (i64, i64),
    /// None: an idle node had the entry before its path began to travel.
    pub(crate) dot: Option<Dot>,
    /// While the inode has this stamp, the entry is true. It means nothing on other nodes.
    pub(crate) stamp: Option<u64>,
}

impl Entry {
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.content == other.content && self.attributes == other.attributes
    }

    pub(crate) const fn is_directory(&self) -> bool {
        matches!(self.content, Content::Directory)
    }

    pub(crate) const fn bytes(&self) -> u64 {
        match self.content {
            Content::File { bytes, .. } => bytes,
            _ => 0,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) scope: Scope,
    /// Other file systems below the roots. No node looks into them, or touches these paths.
    pub(crate) mounts: Vec<Name>,
    /// The mount points at or above the roots. What vanishes with one of them was not deleted.
    pub(crate) volumes: Vec<Name>,
    /// The paths of a conflict that the node had while it was idle. Becoming the owner decides nothing.
    pub(crate) disputed: BTreeSet<Name>,
    /// The directories above the roots, for a node that lacks them.
    pub(crate) parents: BTreeMap<Name, Attributes>,
    pub(crate) entries: BTreeMap<Name, Entry>,
    /// The highest number of each writer.
    pub(crate) clock: BTreeMap<u64, u64>,
}

/// The paths at which two manifests differ, in order.
#[derive(Debug, Default)]
pub(crate) struct Differences {
    /// Changed here, and the other node does not know of that.
    pub(crate) conflicts: Vec<Name>,
    /// Changed there.
    pub(crate) behind: Vec<Name>,
}

/// What an idle node does about the owner's files.
pub(crate) enum Course {
    /// It takes these paths from the owner.
    Follow(Vec<Name>),
    /// It keeps its files until a person decides.
    Stay {
        conflicts: Vec<Name>,
        /// The owner brought these along from a conflict of its own.
        undecided: Vec<Name>,
        /// It also lacks a change that is not in dispute.
        is_behind: bool,
    },
}

impl Manifest {
    fn has_seen(&self, dot: Dot) -> bool {
        self.clock.get(&dot.writer).is_some_and(|highest| *highest >= dot.number)
    }

    pub(crate) fn next_dot(&self, writer: u64) -> Dot {
        Dot { writer, number: self.clock.get(&writer).map_or(1, |highest| highest + 1) }
    }

    fn hides(&self, path: &Path) -> bool {
        self.mounts.iter().any(|mount| path.starts_with(&mount.0))
    }

    fn has_root_of(&self, path: &Path) -> bool {
        let mut roots = self.scope.roots.iter();
        roots.any(|root| path.starts_with(root) && self.entries.contains_key(&**root))
    }

    /// Whether the scan has looked at this path. `filter` is that of the scope.
    pub(crate) fn has_scanned(&self, filter: &Filter, path: &Path) -> bool {
        filter.covers(path) && !self.hides(path)
    }

    /// Names the state. With `is_exact`, times, history and the place of the first root count too.
    pub(crate) fn digest(&self, is_exact: bool) -> String {
        let mut sum = Context::new(&SHA256);
        let mut buffer = Vec::new();
        for (name, entry) in &self.entries {
            let history = is_exact.then_some((entry.modified, entry.dot));
            let root = self.scope.roots.first().filter(|_| !is_exact);
            let path = root.and_then(|root| name.0.strip_prefix(root).ok()).unwrap_or(&name.0);
            let fields = (path.as_os_str(), &entry.content, &entry.attributes, history);
            buffer.clear();
            postcard::to_extend(&fields, &mut buffer).expect("a vector takes any length");
            sum.update(&buffer);
        }
        sum.finish().as_ref()[..12].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Both must have the same scope.
    pub(crate) fn compare(&self, theirs: &Self) -> Differences {
        let mut found = Differences::default();
        for (name, own) in self.entries.iter().filter(|(name, _)| !theirs.hides(&name.0)) {
            match theirs.entries.get(name) {
                Some(other) if own.is_like(other) && own.modified == other.modified => {}
                Some(other) if own.is_like(other) => found.behind.push(name.clone()),
                // The list names a path that only this node has.
                None if own.dot.is_none()
                    && !own.is_directory()
                    && !theirs.has_root_of(&name.0) =>
                {
                    found.conflicts.push(name.clone());
                }
                _ if own.dot.is_none_or(|dot| theirs.has_seen(dot)) => {
                    found.behind.push(name.clone());
                }
                _ => found.conflicts.push(name.clone()),
            }
        }
        for (name, other) in &theirs.entries {
            if self.entries.contains_key(name) || self.hides(&name.0) {
                continue;
            }
            match other.dot.is_some_and(|dot| self.has_seen(dot)) {
                true => found.conflicts.push(name.clone()),
                false => found.behind.push(name.clone()),
            }
        }
        found.conflicts.sort();
        found.behind.sort();
        found
    }

    pub(crate) fn disputed_among(&self, names: &[Name]) -> Vec<Name> {
        names.iter().filter(|name| self.disputed.contains(*name)).cloned().collect()
    }

    fn has_alike(&self, theirs: &Self, name: &Name) -> bool {
        let both = self.entries.get(name).zip(theirs.entries.get(name));
        both.is_some_and(|(own, other)| own.is_like(other))
    }

    /// Whether the other node has changed one of these paths since this node has last followed.
    fn misses_a_change(&self, theirs: &Self, names: &[Name]) -> bool {
        let mut dots = names.iter().filter_map(|name| theirs.entries.get(name)?.dot);
        dots.any(|dot| !self.has_seen(dot))
    }

    /// An edit that both nodes have made alike, or that was taken back, is no longer this node's.
    pub(crate) fn adopt_equal(&mut self, theirs: &Self) {
        for (name, own) in &mut self.entries {
            if let Some(other) = theirs.entries.get(name).filter(|other| own.is_like(other)) {
                own.dot = other.dot;
            }
        }
    }

    fn copy(&mut self, theirs: &Self, names: &[Name], dot: Option<Dot>) {
        for name in names {
            match theirs.entries.get(name) {
                Some(entry) => {
                    let entry = Entry { dot: dot.or(entry.dot), stamp: None, ..entry.clone() };
                    self.entries.insert(name.clone(), entry)
                }
                None => self.entries.remove(name),
            };
        }
    }

    /// Becomes equal to the owner. `names`: all differences.
    pub(crate) fn follow(&mut self, owner: &Self, names: &[Name]) {
        self.copy(owner, names, None);
        self.adopt_equal(owner);
        self.disputed.clear();
        for (&writer, &number) in &owner.clock {
            let highest = self.clock.entry(writer).or_default();
            *highest = number.max(*highest);
        }
    }

    /// Decides an idle node's course, and becomes the manifest that it has afterwards.
    /// `is_overruled`: a person has chosen the owner's files.
    pub(crate) fn meet(&mut self, owner: &Self, is_overruled: bool) -> Course {
        let Differences { conflicts, behind } = self.compare(owner);
        let mut undecided = owner.disputed_among(&behind);
        // An edit that was taken back has left only its time.
        undecided.retain(|name| !self.has_alike(owner, name));
        if is_overruled || conflicts.is_empty() && undecided.is_empty() {
            let mut names = [behind, conflicts].concat();
            names.sort();
            self.follow(owner, &names);
            return Course::Follow(names);
        }
        let is_behind = behind.len() > undecided.len() || self.misses_a_change(owner, &conflicts);
        self.adopt_equal(owner);
        self.disputed = conflicts.iter().cloned().collect();
        Course::Stay { conflicts, undecided, is_behind }
    }

    /// The owner takes these paths from an idle node, as a change of its own.
    pub(crate) fn take(&mut self, theirs: &Self, names: &[Name], writer: u64) {
        let dot = self.next_dot(writer);
        self.copy(theirs, names, Some(dot));
        self.clock.insert(writer, dot.number);
        self.disputed.clear();
    }

    /// These paths, and the directories above them that only the other node has.
    pub(crate) fn with_directories(&self, theirs: &Self, names: &[Name]) -> Vec<Name> {
        let wanted = names.iter().filter(|name| theirs.entries.contains_key(*name));
        let above = wanted.flat_map(|name| name.0.ancestors().skip(1)).filter(|path| {
            theirs.entries.contains_key(*path)
                && !self.entries.get(*path).is_some_and(Entry::is_directory)
        });
        let mut all = Vec::from_iter(above.map(|path| Name(path.into())).chain(names.to_vec()));
        all.sort();
        all.dedup();
        all
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    /// A node whose files are links. Each target is written only once.
    #[derive(Default)]
    struct Node {
        manifest: Manifest,
        /// The model: the edits that the node has made or received.
        known: Vec<usize>,
        /// The last of them for each path, deletions too.
        last: BTreeMap<Name, usize>,
    }

    impl Node {
        fn edit(&mut self, writer: u64, name: Name, edit: usize, is_deletion: bool) {
            let dot = self.manifest.next_dot(writer);
            if !is_deletion {
                let entry = Entry {
                    content: Content::Link(edit.to_string().into()),
                    attributes: Attributes::default(),
                    modified: (0, 0),
                    dot: Some(dot),
                    stamp: None,
                };
                self.manifest.entries.insert(name.clone(), entry);
            } else if self.manifest.entries.remove(&name).is_none() {
                return;
            }
            self.manifest.clock.insert(writer, dot.number);
            self.known.push(edit);
            self.last.insert(name, edit);
        }
    }

    #[test]
    fn an_edit_that_was_taken_back_before_a_failover_is_no_dispute() {
        let name = Name("/config".into());
        let [mut first, mut second]: [Node; 2] = Default::default();
        first.edit(1, name.clone(), 10, false);
        second.manifest.meet(&first.manifest, false);
        second.edit(2, name.clone(), 20, false);
        assert!(matches!(second.manifest.meet(&first.manifest, false), Course::Stay { .. }));

        second.edit(2, name.clone(), 10, false);
        second.manifest.entries.get_mut(&name).unwrap().modified = (1, 0);
        assert!(matches!(first.manifest.meet(&second.manifest, false), Course::Follow(_)));
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(89), failure_persistence: None, ..Config::default() })]

        /// Any node may edit, and any may be the owner that another follows.
        #[test]
        fn no_file_is_replaced_by_a_node_that_has_not_seen_it(
            steps in prop::collection::vec((0..3_usize, 0..3_usize, 0..4_u8), 0..40),
        ) {
            let mut nodes: [Node; 3] = Default::default();
            let mut disputes: [Vec<Name>; 3] = Default::default();
            for (edit, (one, other, action)) in steps.into_iter().enumerate() {
                if action < 2 {
                    let name = Name(format!("/{other}").into());
                    nodes[one].edit(one as u64, name, edit, action == 0);
                    continue;
                }
                let Ok([idle, owner]) = nodes.get_disjoint_mut([one, other]) else { continue };
                let before = idle.manifest.clone();
                let names = match idle.manifest.meet(&owner.manifest, false) {
                    Course::Follow(names) => names,
                    Course::Stay { conflicts, .. } => {
                        let has_own_edit = idle.known.iter().any(|edit| !owner.known.contains(edit));
                        prop_assert!(has_own_edit || conflicts.is_empty(), "a false conflict");
                        prop_assert_eq!(idle.manifest.digest(true), before.digest(true));
                        disputes[one] = conflicts;
                        continue;
                    }
                };
                disputes[one].clear();
                for name in &names {
                    prop_assert!(!disputes[other].contains(name), "a failover has decided {name:?}");
                    let is_replaced = before.entries.contains_key(name);
                    prop_assert!(!is_replaced || owner.known.contains(&idle.last[name]), "{name:?} is lost");
                }
                prop_assert_eq!(idle.manifest.digest(true), owner.manifest.digest(true));
                idle.known.extend(&owner.known);
                idle.last.extend(owner.last.clone());
            }
        }
    }
}
