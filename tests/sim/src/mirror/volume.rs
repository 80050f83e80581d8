//! What is on the volume of a copy: the writes, and DRBD's generations with the kernel's comparison of them
//! (`drbd_uuid_compare` of 8.4). Data only; `drbd` changes it.

use std::fmt;

/// A set of writes, by their numbers. No write overwrites another.
#[derive(Clone, Debug, Default)]
pub(super) struct Writes(Vec<u64>);

impl Writes {
    pub(super) fn add(&mut self, write: usize) {
        self.0.resize(self.0.len().max(write / 64 + 1), 0);
        self.0[write / 64] |= 1 << (write % 64);
    }

    pub(super) fn has(&self, write: usize) -> bool {
        self.word(write / 64) >> (write % 64) & 1 == 1
    }

    pub(super) fn first(&self) -> Option<usize> {
        (0..self.0.len() * 64).find(|&write| self.has(write))
    }

    pub(super) fn without(&self, other: &Self) -> Self {
        self.combine(other, |a, b| a & !b)
    }

    pub(super) fn and(&self, other: &Self) -> Self {
        self.combine(other, |a, b| a & b)
    }

    pub(super) fn or(&self, other: &Self) -> Self {
        self.combine(other, |a, b| a | b)
    }

    pub(super) fn first_difference(&self, other: &Self) -> Option<usize> {
        self.combine(other, |a, b| a ^ b).first()
    }

    fn word(&self, k: usize) -> u64 {
        self.0.get(k).copied().unwrap_or(0)
    }

    fn combine(&self, other: &Self, how: fn(u64, u64) -> u64) -> Self {
        let words = 0..self.0.len().max(other.0.len());
        Self(words.map(|k| how(self.word(k), other.word(k))).collect())
    }
}

/// The generation of a volume that has never had one.
pub(super) const JUST_CREATED: u64 = 1;

/// The generations of a copy; 0 is none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Generations {
    pub current: u64,
    /// The one that the peer had when this copy went on without it.
    pub bitmap: u64,
    pub history: [u64; 2],
}

/// What two copies find when they meet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kinship {
    Same,
    /// This one, 0 or 1, descends from the other.
    Newer(usize),
    Split,
    Unrelated,
}

impl Generations {
    pub(super) const NONE: Self = Self { current: JUST_CREATED, bitmap: 0, history: [0; 2] };

    /// `drbd_uuid_new_current`: a former bitmap generation is forgotten.
    pub(super) const fn begin(&mut self, generation: u64) {
        (self.bitmap, self.current) = (self.current, generation);
    }

    pub(super) const fn retire_bitmap(&mut self) {
        if self.bitmap != 0 {
            (self.history, self.bitmap) = ([self.bitmap, self.history[0]], 0);
        }
    }

    pub(super) fn compare(a: Self, b: Self) -> Kinship {
        let descends = |new: Self, old: Self| {
            old.current == JUST_CREATED
                || old.current == new.bitmap
                || new.history.contains(&old.current)
        };
        if a.current == b.current {
            match (a.bitmap, b.bitmap) {
                (1.., 0) => Kinship::Newer(0),
                (0, 1..) => Kinship::Newer(1),
                _ => Kinship::Same,
            }
        } else if descends(b, a) {
            Kinship::Newer(1)
        } else if descends(a, b) {
            Kinship::Newer(0)
        } else if (a.bitmap == b.bitmap && a.bitmap != 0)
            || a.history.iter().any(|old| b.history.contains(old))
        {
            Kinship::Split
        } else {
            Kinship::Unrelated
        }
    }
}

impl fmt::Display for Generations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}:{}", self.current, self.bitmap, self.history[0], self.history[1])
    }
}

/// A volume. Its flags are those of the last moment at which it was attached and worked.
#[derive(Clone, Debug)]
pub(super) struct Volume {
    pub data: Writes,
    /// The part of them that a power cut loses: a secondary has taken them, and not flushed yet.
    pub cached: Writes,
    /// What a failed flush has lost. Only a resynchronisation of all blocks brings it back.
    pub holes: Writes,
    /// Since when it answers nothing.
    pub hangs_since: Option<u64>,
    pub generations: Generations,
    /// No resynchronisation has overwritten a part of it.
    pub whole: bool,
    pub outdated: bool,
    pub peer_outdated: bool,
    /// The mark of a crashed primary.
    pub marked: bool,
    /// It gives errors until it is repaired.
    pub broken: bool,
}

impl Volume {
    pub(super) fn new() -> Self {
        Self {
            data: Writes::default(),
            cached: Writes::default(),
            holes: Writes::default(),
            hangs_since: None,
            generations: Generations::NONE,
            whole: false,
            outdated: false,
            peer_outdated: false,
            marked: false,
            broken: false,
        }
    }

    pub(super) fn flush(&mut self) {
        if !self.broken {
            self.cached = Writes::default();
        }
    }

    /// What is lost.
    pub(super) fn lose_cache(&mut self) -> Writes {
        self.data = self.data.without(&self.cached);
        std::mem::take(&mut self.cached)
    }
}
