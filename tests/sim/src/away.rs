//! What a witness on another machine has beside its blocks: sessions, and a server that restarts, may be set back to an
//! older state, and remembers. The memory is the server's own code.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_types::{NodeId, NodeInc};
use wolfpack_witness::memory::Availability;
use wolfpack_witness::{Mark, Memory};

use crate::clock::Time;

/// How often a node writes down what it has seen.
const KEEPING: Time = 10_000_000_000;

/// The server, and what the nodes know of it.
#[derive(Clone, Debug)]
pub(crate) struct Away {
    memory: Memory,
    /// The newest mark that each instance has seen.
    seen: BTreeMap<NodeInc, Mark>,
    /// What each node has on its disk of that, and since when.
    kept: BTreeMap<NodeId, (Time, Mark)>,
    sessions: BTreeSet<NodeInc>,
    /// Instances that are about to open one.
    opening: BTreeSet<NodeInc>,
    terms: u64,
    /// Whether the memory is asked at all.
    remembers: bool,
}

impl Away {
    /// Of a register that its nodes begin to use now.
    pub(crate) const fn new(remembers: bool) -> Self {
        Self {
            memory: Memory::new(0),
            seen: BTreeMap::new(),
            kept: BTreeMap::new(),
            sessions: BTreeSet::new(),
            opening: BTreeSet::new(),
            terms: 0,
            remembers,
        }
    }

    /// Whether requests of this instance are carried out.
    pub(crate) fn serves(&self, instance: NodeInc) -> bool {
        let usable = !self.remembers || self.memory.standing() == Availability::Served;
        usable && self.sessions.contains(&instance)
    }

    /// An instance opens a session; whether it may.
    pub(crate) fn open(&mut self, instance: NodeInc) -> bool {
        self.terms += 1;
        let kept = self.kept.get(&instance.node).map(|(_, mark)| *mark);
        let mark = self.seen.get(&instance).copied().or(kept);
        let standing = self.memory.greet(instance.node, mark, self.terms);
        if self.remembers && standing != Availability::Served {
            return false;
        }
        self.opening.remove(&instance);
        self.sessions.insert(instance)
    }

    /// The session of an instance is gone.
    pub(crate) fn close(&mut self, instance: NodeInc) {
        self.sessions.remove(&instance);
    }

    /// An instance needs a new session, and nobody sees to that yet.
    pub(crate) fn must_open(&mut self, instance: NodeInc) -> bool {
        !self.serves(instance) && self.opening.insert(instance)
    }

    /// A write was carried out.
    pub(crate) fn wrote(&mut self, instance: NodeInc) {
        self.memory.wrote(instance.node);
    }

    /// What an answer has with it.
    pub(crate) const fn mark(&self) -> Mark {
        self.memory.mark()
    }

    /// An answer has arrived.
    pub(crate) fn told(&mut self, now: Time, instance: NodeInc, mark: Mark) {
        let newest = self.seen.entry(instance).or_insert(mark);
        if mark.writes >= newest.writes {
            *newest = mark;
        }
        let newest = *newest;
        let (since, kept) = self.kept.entry(instance.node).or_insert((now, newest));
        if now >= *since + KEEPING {
            (*since, *kept) = (now, newest);
        }
    }

    /// An instance knows all that there is.
    pub(crate) fn is_known_to(&self, instance: NodeInc) -> bool {
        self.seen.get(&instance) == Some(&self.memory.mark())
    }

    /// The server starts again, with the state of `from`.
    pub(crate) fn restart(&mut self, from: Option<&Self>) {
        let memory = from.map_or_else(|| self.memory.clone(), |from| from.memory.clone());
        self.memory = memory.restarted();
        self.sessions.clear();
    }

    /// People say that nothing is missing.
    pub(crate) fn trust(&mut self) {
        self.terms += 1;
        self.memory.trust(self.terms);
    }
}
