//! The ledger: which problems and incidents have been reported, and the messages that some receiver
//! has not accepted yet. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wolfpack_insight::problems::Problem;
use wolfpack_types::event::Severity;
use wolfpack_types::{Instant, notify};

use crate::message::{Kind, Message, line};

/// Of each severity. Further problems are reported when others close.
const OPEN_MAX: usize = 50;
/// Older messages are only counted. The whole is one value of the tree.
const MESSAGES_MAX: usize = 100;
const BYTES_MAX: usize = 128 << 10;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// The node that writes it.
    pub(crate) composer: String,
    /// The number of the newest message.
    pub(crate) last: u64,
    pub(crate) messages: Vec<Message>,
    /// By subject.
    pub(crate) open: BTreeMap<String, (Severity, String)>,
    /// By the number of each node, its last event that was looked at for incidents.
    pub(crate) events: BTreeMap<u8, u64>,
}

impl Ledger {
    pub(crate) fn add(&mut self, message: Message) {
        self.last += 1;
        self.messages.push(Message { number: self.last, ..message });
    }

    /// Forgets the messages up to this number, and those that do not fit.
    pub(crate) fn prune(&mut self, delivered: u64) {
        self.messages.retain(|m| m.number > delivered);
        self.messages.drain(..self.messages.len().saturating_sub(MESSAGES_MAX));
        while self.messages.len() > 1 && notify::encode(self).len() > BYTES_MAX {
            self.messages.remove(0);
        }
    }

    fn open(&mut self, subject: String, problem: &Problem, wall_us: u64) {
        let Problem { severity, what, advice, .. } = problem;
        if self.open.values().filter(|(of, _)| of == severity).count() < OPEN_MAX {
            self.open.insert(subject, (*severity, line(what)));
            self.add(Message::new(Kind::Opened, *severity, wall_us, what, advice));
        }
    }

    fn close(&mut self, subject: &str, wall_us: u64) {
        if let Some((_, what)) = self.open.remove(subject) {
            self.add(Message::new(Kind::Closed, Severity::Info, wall_us, &what, ""));
        }
    }
}

/// Enters a problem into a ledger, or its end, once that has lasted.
#[derive(Debug)]
pub(crate) struct Debounce {
    lasts: Duration,
    /// By subject and presence: since when it differs from the ledger.
    differing: BTreeMap<(String, bool), Instant>,
}

impl Debounce {
    pub(crate) const fn new(lasts: Duration) -> Self {
        Self { lasts, differing: BTreeMap::new() }
    }

    pub(crate) fn reset(&mut self) {
        self.differing.clear();
    }

    /// `down`: nodes whose other problems are out of sight, but not over.
    pub(crate) fn look(
        &mut self,
        (now, wall_us): (Instant, u64),
        ledger: &mut Ledger,
        problems: &[Problem],
        down: &[&str],
    ) {
        // Of several with one subject, the first is the gravest.
        let present: BTreeMap<String, &Problem> =
            problems.iter().rev().map(|p| (line(&p.subject), p)).collect();
        let is_news = |subject: &String, p: &Problem| {
            ledger.open.get(subject).is_none_or(|(known, _)| *known < p.severity)
        };
        let opened = present.iter().filter(|(s, p)| is_news(s, p)).map(|(s, _)| (s.clone(), true));
        let hidden = |subject: &str| down.iter().any(|node| subject.contains(&format!("'{node}'")));
        let closed = ledger
            .open
            .keys()
            .filter(|s| !present.contains_key(*s) && !hidden(s))
            .map(|s| (s.clone(), false));
        let since = |change: &(String, bool)| self.differing.get(change).copied().unwrap_or(now);
        self.differing =
            opened.chain(closed).map(|change| (change.clone(), since(&change))).collect();
        for ((subject, _), _) in
            self.differing.iter().filter(|(_, since)| now.since(**since) >= self.lasts)
        {
            match present.get(subject) {
                Some(problem) => ledger.open(subject.clone(), problem, wall_us),
                None => ledger.close(subject, wall_us),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each state lasts for so many seconds, with a look in each.
    fn played(states: &[(u64, &[Problem], &[&str])]) -> Ledger {
        let (mut ledger, mut now) = (Ledger::default(), Instant::ZERO);
        let mut debounce = Debounce::new(Duration::from_secs(5));
        for (seconds, problems, down) in states {
            for _ in 0..*seconds {
                now += Duration::from_secs(1);
                debounce.look((now, 0), &mut ledger, problems, down);
            }
        }
        ledger
    }

    #[test]
    fn a_problem_is_reported_when_it_lasts_worsens_and_ends() {
        let (slow, down) =
            ([Problem::warning("disk of 'b': 1 s", "")], [Problem::error("disk of 'b': gone", "")]);
        assert_eq!(played(&[(4, &slow, &[]), (1, &[], &[]), (4, &slow, &[])]).last, 0);
        assert_eq!(
            played(&[(9, &slow, &[]), (4, &[], &[]), (9, &slow, &[]), (60, &[], &["b"])]).last,
            1
        );
        let ledger = played(&[(9, &slow, &[]), (9, &down, &[]), (9, &slow, &[]), (9, &[], &[])]);
        let told: Vec<_> = ledger.messages.iter().map(|m| (m.kind, m.severity)).collect();
        assert_eq!(
            told,
            [
                (Kind::Opened, Severity::Warning),
                (Kind::Opened, Severity::Error),
                (Kind::Closed, Severity::Info)
            ]
        );
    }

    #[test]
    fn a_thousand_warnings_fit_a_value_and_hide_no_error() {
        let long = "\"".repeat(2000);
        let mut all: Vec<Problem> =
            (0..1000).map(|n| Problem::warning(format!("{n}{long}"), &long)).collect();
        all.push(Problem::error("the database is down", ""));
        let mut ledger = played(&[(6, &all, &[])]);
        ledger.prune(0);
        assert!(notify::encode(&ledger).len() <= BYTES_MAX);
        assert!(ledger.messages.iter().any(|m| m.severity == Severity::Error));
    }
}
