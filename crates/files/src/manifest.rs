//! What a node has, and who has changed it. Pure.
//!
//! Each node numbers the changes that it finds in its own files. An entry has the [`Dot`] of its
//! last change, and a manifest has a vector clock of all changes that it includes. So two nodes can
//! tell for each difference which of them knows more, without wall clocks, and without records of
//! deleted files: a node that lacks an entry whose dot it has seen has deleted it.
//!
//! A manifest changes only by a [`Delta`], so an edit costs the same among many files as among few.

use std::borrow::Borrow;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsString;
use std::ops::{Bound, Deref};
use std::path::Path;
use std::sync::Arc;

use ring::digest::{self, Context, SHA256};
use serde::{Deserialize, Serialize, Serializer};

use crate::scope::Scope;

/// A node that has missed more changed paths than this compares all paths.
const RECENT_MAX: usize = 20_000;
/// So many different sets of attributes in a row are shared in memory.
const SHARED_MAX: usize = 16;

/// An absolute path, which need not be UTF-8. A directory sorts directly before its content.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Deserialize)]
#[serde(from = "OsString")]
pub(crate) struct Name(Arc<Path>);

impl Name {
    pub(crate) fn new(path: impl AsRef<Path>) -> Self {
        Self(path.as_ref().into())
    }
}

impl From<OsString> for Name {
    fn from(text: OsString) -> Self {
        Self::new(text)
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.as_os_str().serialize(serializer)
    }
}

impl Deref for Name {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0
    }
}

impl AsRef<Path> for Name {
    fn as_ref(&self) -> &Path {
        &self.0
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

/// Most files have the attributes of their neighbours, and own copies would double a manifest.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(from = "Attributes")]
pub(crate) struct SharedAttributes(Arc<Attributes>);

impl From<Attributes> for SharedAttributes {
    fn from(attributes: Attributes) -> Self {
        thread_local!(static LAST: RefCell<VecDeque<Arc<Attributes>>> = RefCell::default());
        LAST.with_borrow_mut(|last| {
            if let Some(known) = last.iter().find(|known| ***known == attributes) {
                return Self(Arc::clone(known));
            }
            last.truncate(SHARED_MAX - 1);
            last.push_front(Arc::new(attributes));
            Self(Arc::clone(&last[0]))
        })
    }
}

impl Serialize for SharedAttributes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Attributes::serialize(&self.0, serializer)
    }
}

impl Deref for SharedAttributes {
    type Target = Attributes;

    fn deref(&self) -> &Attributes {
        &self.0
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Content {
    Directory,
    File { bytes: u64, sha256: [u8; 32] },
    Link(OsString),
}

impl Content {
    pub(crate) const fn bytes(&self) -> u64 {
        match self {
            Self::File { bytes, .. } => *bytes,
            _ => 0,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) content: Content,
    pub(crate) attributes: SharedAttributes,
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
        self.content.bytes()
    }

    /// Its share of a [`State`].
    fn term(&self, name: &Name) -> State {
        let fields = (name, &self.content, &self.attributes, self.modified, self.dot);
        let bytes = postcard::to_vec(&fields).expect("a vector takes any length");
        let sum = digest::digest(&SHA256, &bytes);
        State::from_be_bytes(*sum.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
    }
}

/// Whether a path has the same thing in both cases, or nothing in both.
pub(crate) fn are_alike(one: Option<&Entry>, other: Option<&Entry>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => one.is_like(other),
        _ => one.is_none() && other.is_none(),
    }
}

/// Names all entries. It is the sum of their digests, so it follows an edit without the others.
pub(crate) type State = u128;

/// What paths have or get, in order. None: nothing.
pub(crate) type Changes = Vec<(Name, Option<Entry>)>;

pub(crate) fn position(changes: &Changes, path: &Path) -> Option<usize> {
    changes.binary_search_by(|(name, _)| (**name).cmp(path)).ok()
}

/// What is known of a change that the node has made itself. One without a mark was meant.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Mark {
    /// It was made while the node was idle and in service.
    Stray,
    /// A program changes the path all the time.
    Busy,
    /// The owner has another version, and a person has to choose.
    Disputed,
}

/// All of a manifest but its entries.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) scope: Scope,
    /// Other file systems below the roots. No node looks into them, or touches these paths.
    pub(crate) mounts: Vec<Name>,
    /// The mount points at or above the roots. What vanishes with one of them was not deleted.
    pub(crate) volumes: Vec<Name>,
    /// The directories above the roots, for a node that lacks them.
    pub(crate) parents: BTreeMap<Name, Attributes>,
    /// The highest number of each writer.
    pub(crate) clock: BTreeMap<u64, u64>,
    /// The changes that the clock includes, though the node has not taken them.
    pub(crate) unseen: BTreeMap<Name, Dot>,
    pub(crate) marks: BTreeMap<Name, Mark>,
    /// The paths that cannot be read, and why. They keep their last entries.
    pub(crate) unread: BTreeMap<Name, String>,
    /// What the next scan finds may be an owner's work.
    pub(crate) is_owner: bool,
}

impl Head {
    pub(crate) fn has_seen(&self, path: &Path, dot: Dot) -> bool {
        self.clock.get(&dot.writer).is_some_and(|highest| *highest >= dot.number)
            && self.unseen.get(path) != Some(&dot)
    }

    pub(crate) fn next_dot(&self, writer: u64) -> Dot {
        Dot { writer, number: self.clock.get(&writer).map_or(1, |highest| highest + 1) }
    }

    pub(crate) fn is_mounted_over(&self, path: &Path) -> bool {
        self.mounts.iter().any(|mount| path.starts_with(mount))
    }

    /// This path or one above it, and why it cannot be read.
    pub(crate) fn unread_at(&self, path: &Path) -> Option<(&Name, &String)> {
        if self.unread.is_empty() {
            return None;
        }
        path.ancestors().find_map(|above| self.unread.get_key_value(above))
    }

    pub(crate) fn marked(&self, wanted: Mark) -> impl Iterator<Item = &Name> {
        self.marks.iter().filter(move |(_, mark)| **mark == wanted).map(|(name, _)| name)
    }
}

/// Leads from one manifest to the next. Applying it twice does no harm.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Delta {
    pub(crate) head: Head,
    pub(crate) entries: Changes,
}

#[derive(Debug, Default)]
pub(crate) struct Manifest {
    pub(crate) head: Head,
    entries: BTreeMap<Name, Entry>,
    state: State,
    bytes: u64,
    /// The last states, each with the paths that changed next.
    recent: VecDeque<(State, Vec<Name>)>,
}

impl Manifest {
    pub(crate) const fn entries(&self) -> &BTreeMap<Name, Entry> {
        &self.entries
    }

    pub(crate) fn get(&self, path: &Path) -> Option<&Entry> {
        self.entries.get(path)
    }

    /// The path itself, and all below it.
    pub(crate) fn below<'a>(
        &'a self,
        top: &'a Path,
    ) -> impl Iterator<Item = (&'a Name, &'a Entry)> {
        let from = self.entries.range::<Path, _>((Bound::Included(top), Bound::Unbounded));
        from.take_while(move |(name, _)| name.starts_with(top))
    }

    pub(crate) const fn state(&self) -> State {
        self.state
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn apply(&mut self, Delta { head, entries }: Delta) {
        let before = self.state;
        let mut changed = Vec::new();
        for (name, new) in &entries {
            let [old, new] = [self.entries.get(name), new.as_ref()]
                .map(|entry| entry.map_or((0, 0), |entry| (entry.term(name), entry.bytes())));
            if old != new {
                self.state = self.state.wrapping_sub(old.0).wrapping_add(new.0);
                self.bytes = self.bytes - old.1 + new.1;
                changed.push(name.clone());
            }
        }
        if entries.len() > self.entries.len() {
            // Built at once, the tree has full nodes, and takes half of the memory.
            for (name, _) in &entries {
                self.entries.remove(name);
            }
            let present = entries.into_iter().filter_map(|(name, entry)| Some((name, entry?)));
            self.entries.append(&mut present.collect());
        } else {
            for (name, entry) in entries {
                match entry {
                    Some(entry) => self.entries.insert(name, entry),
                    None => self.entries.remove(&name),
                };
            }
        }
        self.head = head;
        if !changed.is_empty() {
            self.recent.push_back((before, changed));
        }
        let mut count: usize = self.recent.iter().map(|(_, names)| names.len()).sum();
        while count > RECENT_MAX {
            count -= self.recent.pop_front().map_or(0, |(_, names)| names.len());
        }
    }

    /// None: the manifest did not have this state lately.
    pub(crate) fn changed_since(&self, state: State) -> Option<BTreeSet<Name>> {
        if state == self.state {
            return Some(BTreeSet::new());
        }
        let first = self.recent.iter().rposition(|(before, _)| *before == state)?;
        Some(self.recent.range(first..).flat_map(|(_, names)| names.iter().cloned()).collect())
    }

    /// Reads all entries. With `is_exact`, times, history and the place of the first root count too.
    pub(crate) fn digest(&self, is_exact: bool) -> String {
        let mut sum = Context::new(&SHA256);
        let mut buffer = Vec::new();
        let root = if is_exact { None } else { self.head.scope.roots.first() };
        for (name, entry) in &self.entries {
            let history = is_exact.then_some((entry.modified, entry.dot));
            let path = root.and_then(|root| name.strip_prefix(root).ok()).unwrap_or(name);
            let fields = (path.as_os_str(), &entry.content, &entry.attributes, history);
            buffer.clear();
            postcard::to_extend(&fields, &mut buffer).expect("a vector takes any length");
            sum.update(&buffer);
        }
        sum.finish().as_ref()[..12].iter().map(|byte| format!("{byte:02x}")).collect()
    }
}
