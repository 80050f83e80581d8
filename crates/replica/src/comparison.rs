//! Compares copies whose servers can forget writes (R11, R12). Pure.
//!
//! PostgreSQL keeps across a restart all that it has received. MariaDB forgets what it has not applied,
//! and Redis what it has not saved, so the record of good copies says too little about them.

use serde::{Deserialize, Serialize};
use wolfpack_types::{NodeId, Rule, Rules};

/// The name of a sequence of writes, and how many of them a copy has.
pub type Mark = (String, u64);

/// Which writes a copy has, or has received and can still apply.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Position {
    /// The newest writes. A copy that has these has all earlier ones too.
    pub last: Vec<Mark>,
    /// The sequences before those, the oldest first.
    pub earlier: Vec<Mark>,
    /// The copy may have some more of the sequences in `last`.
    pub is_estimate: bool,
}

impl Position {
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        other.last.iter().all(|(name, count)| {
            self.last.iter().chain(&self.earlier).any(|own| own.0 == *name && own.1 >= *count)
        })
    }

    /// R12: whether this copy may have a write that the primary lacks.
    #[must_use]
    pub fn exceeds(&self, primary: &Self) -> bool {
        // A primary has all writes of the sequence that it is still adding to.
        let is_continued = |(name, _): &Mark| primary.last.iter().any(|own| own.0 == *name);
        !primary.contains(self) || self.is_estimate && !self.last.iter().all(is_continued)
    }
}

/// What a keeper has written down for the next start of its server.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Note {
    /// The last one that was seen.
    pub position: Position,
    /// The server has stopped in order at that position.
    pub is_final: bool,
    /// A server that returns with this much has lost nothing that another copy could give back.
    pub enough: Option<Position>,
}

impl Note {
    /// Of data that a person has chosen.
    #[must_use]
    pub fn of_choice() -> Self {
        Self { enough: Some(Position::default()), ..Self::default() }
    }

    /// Must be durable before the server receives anything.
    pub fn follows(&mut self) {
        (self.is_final, self.enough) = (false, None);
    }

    /// Is written before the server opens for writes. `is_saved`: its disk has all that it has.
    pub fn leads(&mut self, is_saved: bool) {
        self.is_final = false;
        self.enough = Some(if is_saved { Position::default() } else { self.position.clone() });
    }

    /// A server that was not in doubt has stopped in order.
    pub fn has_stopped(&mut self, position: Position) {
        self.enough.get_or_insert_with(|| position.clone());
        (self.position, self.is_final) = (position, true);
    }
}

/// What is known of another copy of the same lineage.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Other {
    /// Its keeper does not run, or has not answered in time.
    Absent,
    Asked,
    /// Its position at a moment after the question.
    Has(Position),
}

/// Whether the data of a server may be promoted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Verdict {
    /// The server has not read its data yet, or an answer is still to come.
    #[default]
    Open,
    Whole,
    /// This node has more than the server, and all that any other copy could give back.
    Behind(NodeId),
    /// This node may have more, and is absent.
    Awaits(NodeId),
    /// This node and the server both have writes that the other lacks.
    Differs(NodeId),
    /// The server has returned with less than it had saved, and no other copy has more.
    Incomplete,
}

/// R11: judges a server that has restarted, or has dropped what it had received. `source`: the primary, if
/// one serves.
#[must_use]
pub fn judge(
    (own, note): (&Position, &Note),
    others: &[(NodeId, Other)],
    source: Option<NodeId>,
    rules: &Rules,
) -> Verdict {
    if !rules.holds(Rule::ReplicaCompared) {
        return Verdict::Whole;
    }
    let is_incomplete = note.is_final && !own.contains(&note.position);
    let has_enough = !is_incomplete && note.enough.as_ref().is_some_and(|it| own.contains(it));
    let verdict = |(node, other): &(NodeId, Other)| match other {
        Other::Asked => Verdict::Open,
        Other::Has(theirs) if own.contains(theirs) => Verdict::Whole,
        Other::Has(theirs) if theirs.contains(own) => Verdict::Behind(*node),
        _ if has_enough && source != Some(*node) => Verdict::Whole,
        Other::Has(_) => Verdict::Differs(*node),
        Other::Absent if rules.holds(Rule::ReplicaAwaits) => Verdict::Awaits(*node),
        Other::Absent => Verdict::Whole,
    };
    // No third copy has anything of value that the primary lacks.
    if let Some(primary) = others.iter().find(|(node, _)| Some(*node) == source) {
        return verdict(primary);
    }
    let weight = |verdict: &Verdict| match verdict {
        Verdict::Whole => 0,
        Verdict::Incomplete => 1,
        Verdict::Behind(_) => 2,
        Verdict::Awaits(_) | Verdict::Differs(_) => 3,
        Verdict::Open => 4,
    };
    let alone = if is_incomplete { Verdict::Incomplete } else { Verdict::Whole };
    let worst = others.iter().map(verdict).chain([alone]).max_by_key(weight).unwrap_or(alone);
    let Verdict::Behind(any) = worst else { return worst };
    let further: Vec<_> = others
        .iter()
        .filter_map(|(node, other)| match other {
            Other::Has(theirs) if theirs.contains(own) => Some((*node, theirs)),
            _ => None,
        })
        .collect();
    let furthest = further.iter().find(|(_, one)| further.iter().all(|(_, it)| one.contains(it)));
    furthest.map_or(Verdict::Differs(any), |(node, _)| Verdict::Behind(*node))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From marks such as `a5 b7`, of which the last is the newest.
    fn at(marks: &str) -> Position {
        let mark = |word: &str| (word[..1].to_owned(), word[1..].parse().unwrap());
        let mut earlier: Vec<_> = marks.split_whitespace().map(mark).collect();
        Position { last: Vec::from_iter(earlier.pop()), earlier, is_estimate: false }
    }

    #[test]
    fn a_restarted_server_is_promoted_only_if_no_copy_can_be_further_on() {
        let b = NodeId::new(2).unwrap();
        let crashed = Note::default();
        let mut stopped = Note::default();
        stopped.has_stopped(at("a5"));
        for (own, note, other, expected) in [
            ("a5", &crashed, Other::Asked, Verdict::Open),
            ("a5", &crashed, Other::Absent, Verdict::Awaits(b)),
            ("a5", &crashed, Other::Has(at("a5")), Verdict::Whole),
            ("a5", &crashed, Other::Has(at("a5 b6")), Verdict::Behind(b)),
            ("", &crashed, Other::Has(at("a0")), Verdict::Behind(b)),
            ("a5", &crashed, Other::Has(at("a4 b9")), Verdict::Differs(b)),
            ("a5", &stopped, Other::Absent, Verdict::Whole),
            ("a5", &stopped, Other::Has(at("a4 b9")), Verdict::Whole),
            ("a5", &stopped, Other::Has(at("a6")), Verdict::Behind(b)),
            ("a4", &stopped, Other::Absent, Verdict::Awaits(b)),
            ("", &stopped, Other::Has(at("")), Verdict::Incomplete),
        ] {
            let verdict = judge((&at(own), note), &[(b, other.clone())], None, &Rules::ALL);
            assert_eq!(verdict, expected, "{own} against {other:?}");
        }
    }

    #[test]
    fn an_estimate_may_exceed_a_primary_that_has_left_its_sequence() {
        let estimate = Position { is_estimate: true, ..at("a5") };
        assert!(estimate.exceeds(&at("a6 b7")) && !estimate.exceeds(&at("a6")));
        assert!(at("a7").exceeds(&at("a6 b7")) && !at("a6").exceeds(&at("a6 b7")));
    }
}
