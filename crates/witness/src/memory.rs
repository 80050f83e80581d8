//! Rollback detection: a register's record of its own history, so that it cannot lose writes
//! unnoticed. Pure.
//!
//! Every write is counted. Each reply carries the count as a [`Mark`], and a node that reconnects
//! presents the newest mark that it has seen.
//!
//! ```text
//!  start ──▶ waiting ──a node has the last mark, or all writers are back──▶ served, in a new term
//!               │                                                              │
//!               └────────── a mark of a write that is not here ────────────────┴──▶ lost for good
//! ```
//! A rolled-back state was valid at some earlier time, so it cannot detect by itself that it is
//! stale. But a node that holds a lease from the witness is running and still has its mark, and
//! that mark ends the use of the stale state.

use wolfpack_types::NodeId;

/// Terms whose ends are remembered. One begins with each start of the machine.
const FORMER_MAX: usize = 100;

/// A moment in the history of a register.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Mark {
    /// A random number.
    pub term: u64,
    /// Writes so far, of all terms.
    pub writes: u64,
}

/// Why a register is not used any more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    /// A node has seen writes that are not here.
    SetBack = 1,
    /// The file is a copy: the original may be in use.
    Copied = 2,
}

/// Whether a register may be used.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Availability {
    Served,
    /// Until one of these nodes is back: they wrote last before the start.
    Waits(Vec<NodeId>),
    Lost(Loss),
}

/// The part that is kept with the blocks.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Record {
    now: Mark,
    /// Who wrote last.
    last: Option<NodeId>,
    /// Who wrote in this term, or in the one before if this has no write yet: a bit for each node.
    writers: u64,
    /// Where the terms before this one ended, oldest first.
    former: Vec<Mark>,
    loss: Option<Loss>,
}

/// The memory of one register.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Memory {
    record: Record,
    /// It is certain that nothing is missing.
    served: bool,
    /// The nodes that have asked since the start.
    heard: u64,
}

/// What a node knows, compared with what is here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Knows {
    /// The last write too.
    All,
    Less,
    /// Something that is not here.
    More,
}

const fn bit(node: NodeId) -> u64 {
    1 << node.index()
}

impl Memory {
    /// Of a register that was never written.
    #[must_use]
    pub const fn new(term: u64) -> Self {
        let now = Mark { term, writes: 0 };
        let record = Record { now, last: None, writers: 0, former: Vec::new(), loss: None };
        Self { record, served: true, heard: 0 }
    }

    /// The register after a start of its server.
    #[must_use]
    pub fn restarted(self) -> Self {
        Self { served: false, heard: 0, ..self }
    }

    /// The newest moment.
    #[must_use]
    pub const fn mark(&self) -> Mark {
        self.record.now
    }

    /// A node opens a session, and shows what it has seen last. `term` is the number of the term that may
    /// begin now. If [`Self::changed_since`] says so, the memory must be durable before the node is answered.
    pub fn greet(&mut self, node: NodeId, mark: Option<Mark>, term: u64) -> Availability {
        let knows = mark.map(|mark| self.compare(node, mark));
        if knows == Some(Knows::More) {
            self.lose(Loss::SetBack);
        }
        if self.record.loss.is_none() {
            self.heard |= bit(node);
            let all_back = self.record.writers & !self.heard == 0;
            if !self.served && (knows == Some(Knows::All) || all_back) {
                self.begin(term);
            }
        }
        self.standing()
    }

    /// Whether it is used at present.
    #[must_use]
    pub fn standing(&self) -> Availability {
        if let Some(loss) = self.record.loss {
            return Availability::Lost(loss);
        }
        let missing = self.record.writers & !self.heard;
        if self.served || missing == 0 {
            return Availability::Served;
        }
        let nodes = (1..=NodeId::MAX).filter_map(|n| NodeId::new(n).ok());
        Availability::Waits(nodes.filter(|&node| missing & bit(node) != 0).collect())
    }

    /// An administrator says that nothing is missing.
    pub fn trust(&mut self, term: u64) {
        if self.record.loss.is_none() && !self.served {
            self.begin(term);
        }
    }

    /// It is not to be used any more.
    pub fn lose(&mut self, loss: Loss) {
        self.record.loss.get_or_insert(loss);
    }

    /// A node writes.
    pub fn wrote(&mut self, node: NodeId) {
        let record = &mut self.record;
        if record.former.last().map_or(0, |end| end.writes) == record.now.writes {
            record.writers = 0;
        }
        record.now.writes += 1;
        record.last = Some(node);
        record.writers |= bit(node);
    }

    /// Whether something changed that must be kept.
    #[must_use]
    pub fn changed_since(&self, before: &Self) -> bool {
        self.record != before.record
    }

    fn begin(&mut self, term: u64) {
        let former = &mut self.record.former;
        if former.len() == FORMER_MAX {
            former.remove(0);
        }
        former.push(self.record.now);
        self.record.now.term = term;
        self.served = true;
    }

    fn compare(&self, node: NodeId, mark: Mark) -> Knows {
        let Record { now, last, former, .. } = &self.record;
        let end = if mark.term == now.term {
            Some(now.writes)
        } else {
            former.iter().find(|end| end.term == mark.term).map(|end| end.writes)
        };
        // The last write may have been carried out without an answer that its node received.
        let but_its_own = *last == Some(node) && mark.writes + 1 == now.writes;
        match end {
            Some(end) if mark.writes > end => Knows::More,
            Some(_) if mark.writes == now.writes || but_its_own => Knows::All,
            Some(_) => Knows::Less,
            // A term so long ago that its end is forgotten; any other was never here.
            None if former.len() == FORMER_MAX && mark.writes <= former[0].writes => Knows::Less,
            None => Knows::More,
        }
    }
}

/// Bytes of a memory at most.
pub(crate) const BYTES_MAX: usize = 8 * 3 + 3 + FORMER_MAX * 16;

impl Memory {
    /// The part that is kept, as bytes.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let Record { now, last, writers, former, loss } = &self.record;
        let mut out = Vec::with_capacity(BYTES_MAX);
        for number in [now.term, now.writes, *writers] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.push(last.map_or(0, NodeId::get));
        out.push(loss.map_or(0, |loss| loss as u8));
        out.push(u8::try_from(former.len()).unwrap_or(u8::MAX));
        for end in former {
            out.extend_from_slice(&end.term.to_le_bytes());
            out.extend_from_slice(&end.writes.to_le_bytes());
        }
        out
    }

    /// Reads what [`Self::to_bytes`] wrote, as after a start. None: it did not.
    pub(crate) fn from_bytes(mut bytes: &[u8]) -> Option<Self> {
        let mut number = || {
            let (first, rest) = bytes.split_first_chunk::<8>()?;
            bytes = rest;
            Some(u64::from_le_bytes(*first))
        };
        let term = number()?;
        let writes = number()?;
        let writers = number()?;
        let ([last, loss, count], rest) = bytes.split_first_chunk::<3>()?;
        bytes = rest;
        let last = if *last == 0 { None } else { Some(NodeId::new(*last).ok()?) };
        let loss = match loss {
            0 => None,
            1 => Some(Loss::SetBack),
            2 => Some(Loss::Copied),
            _ => return None,
        };
        if usize::from(*count) > FORMER_MAX {
            return None;
        }
        let mut former = Vec::new();
        for _ in 0..*count {
            let (term, rest) = bytes.split_first_chunk::<8>()?;
            let (writes, rest) = rest.split_first_chunk::<8>()?;
            bytes = rest;
            former.push(Mark {
                term: u64::from_le_bytes(*term),
                writes: u64::from_le_bytes(*writes),
            });
        }
        let record = Record { now: Mark { term, writes }, last, writers, former, loss };
        Some(Self { record, served: false, heard: 0 })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn n(id: u8) -> NodeId {
        NodeId::new(id).unwrap()
    }

    /// Nodes 1 and 2 have written in this order; what each has seen.
    fn written(memory: &mut Memory, by: &[u8]) -> Mark {
        for &node in by {
            memory.wrote(n(node));
        }
        memory.mark()
    }

    #[test]
    fn after_a_start_who_knows_the_last_write_is_believed_at_once() {
        let mut memory = Memory::new(1);
        assert_eq!(memory.greet(n(1), None, 2), Availability::Served);
        let early = written(&mut memory, &[1, 2]);
        let late = written(&mut memory, &[1]);
        let kept = Memory::from_bytes(&memory.to_bytes()).unwrap();
        assert_eq!(kept, memory.restarted());
        // 2 has missed the last one, and 1 may have written more.
        let mut memory = kept.clone();
        assert_eq!(memory.greet(n(2), Some(early), 2), Availability::Waits(vec![n(1)]));
        assert_eq!(memory.greet(n(1), Some(late), 2), Availability::Served);
        assert_eq!(memory.greet(n(2), Some(early), 3), Availability::Served);
        assert_eq!(memory.mark(), Mark { term: 2, writes: 3 });
        // The answer to its own last write did not reach 1.
        let mut memory = kept;
        assert_eq!(memory.greet(n(1), Some(early), 2), Availability::Served);
    }

    #[test]
    fn after_a_power_cut_of_all_everybody_who_wrote_must_be_back() {
        let mut memory = Memory::new(1);
        written(&mut memory, &[1, 2]);
        let mut memory = memory.restarted();
        assert_eq!(memory.greet(n(3), None, 2), Availability::Waits(vec![n(1), n(2)]));
        assert_eq!(memory.greet(n(2), None, 2), Availability::Waits(vec![n(1)]));
        let mut trusted = memory.clone();
        trusted.trust(2);
        assert_eq!(trusted.greet(n(2), None, 3), Availability::Served);
        assert_eq!(memory.greet(n(1), None, 2), Availability::Served);
        // Who wrote before still counts while nobody has written since.
        let mut memory = memory.restarted();
        assert_eq!(memory.greet(n(1), None, 3), Availability::Waits(vec![n(2)]));
        memory.trust(3);
        written(&mut memory, &[1]);
        assert_eq!(memory.restarted().greet(n(1), None, 4), Availability::Served);
    }

    #[test]
    fn what_is_missing_is_noticed_by_whoever_has_seen_it_and_never_forgiven() {
        let mut memory = Memory::new(1);
        let old = written(&mut memory, &[1]);
        let copy = memory.clone();
        let new = written(&mut memory, &[2]);
        let mut back = copy.restarted();
        assert_eq!(back.greet(n(1), Some(old), 7), Availability::Served);
        assert_eq!(back.greet(n(2), Some(new), 8), Availability::Lost(Loss::SetBack));
        back.trust(9);
        assert_eq!(back.greet(n(1), Some(old), 9), Availability::Lost(Loss::SetBack));
        let mut kept = Memory::from_bytes(&back.to_bytes()).unwrap();
        assert_eq!(kept.greet(n(1), None, 9), Availability::Lost(Loss::SetBack));
    }

    #[test]
    fn two_copies_that_both_went_on_are_told_apart() {
        let mut first = Memory::new(1);
        written(&mut first, &[1, 2]);
        let mut second = first.clone().restarted();
        let mut first = first.restarted();
        first.trust(2);
        second.trust(3);
        let seen = written(&mut first, &[1]);
        written(&mut second, &[2, 2, 2]);
        assert_eq!(second.greet(n(1), Some(seen), 4), Availability::Lost(Loss::SetBack));
    }

    #[test]
    fn a_node_that_was_away_for_many_starts_is_no_contradiction() {
        let mut memory = Memory::new(1);
        let seen = written(&mut memory, &[1]);
        for term in 2..300 {
            memory = memory.restarted();
            memory.trust(term);
            written(&mut memory, &[2]);
        }
        assert!(memory.to_bytes().len() <= BYTES_MAX);
        assert_eq!(memory.greet(n(1), Some(seen), 300), Availability::Served);
    }

    proptest! {
        /// Whatever happened to the machine: a live node that has seen more than is here is never served.
        #[test]
        fn a_live_node_is_never_served_by_a_state_that_lacks_what_it_has_seen(
            steps in prop::collection::vec((0u8..5, 1u8..4), 1..60),
        ) {
            let mut memory = Memory::new(1);
            let mut copy = memory.clone();
            // What each node has seen, and the writes that are really here.
            let mut seen = [None; 4];
            let (mut here, mut copied) = (vec![0_u64], vec![0_u64]);
            for (number, (step, node)) in (2_u64..).zip(steps) {
                let who = usize::from(node);
                let standing = memory.greet(n(node), seen[who].map(|(mark, _)| mark), number);
                if let (Availability::Served, Some((_, id))) = (&standing, seen[who]) {
                    prop_assert!(here.contains(&id), "write {id} is forgotten");
                }
                match step {
                    0 | 1 if standing == Availability::Served => {
                        memory.wrote(n(node));
                        here.push(number);
                        seen[who] = Some((memory.mark(), number));
                    }
                    2 => memory = memory.restarted(),
                    3 => (copy, copied) = (memory.clone(), here.clone()),
                    4 => (memory, here) = (copy.clone().restarted(), copied.clone()),
                    _ => {}
                }
            }
        }

        #[test]
        fn any_bytes_are_refused_or_a_memory(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Some(mut memory) = Memory::from_bytes(&bytes) {
                let _ = memory.greet(n(1), Some(Mark { term: 1, writes: u64::MAX }), 2);
            }
        }
    }
}
