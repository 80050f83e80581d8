//! What a test run has played, and its summary. Entries are only added, so a failure stays.

use std::cmp::Reverse;
use std::fmt::{self, Display};

const SLOWEST_SHOWN: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Test,
    /// A build, a linter, or a whole group of tests.
    Step,
}

/// A test or step that has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) passed: bool,
    pub(super) seconds: u64,
}

impl Entry {
    fn parse(line: &str) -> Option<Self> {
        let [name, passed, seconds, kind] = line.split('\t').collect::<Vec<_>>()[..] else {
            return None;
        };
        // The kind is last, because a number that was cut short would still parse.
        let kind = [Kind::Test, Kind::Step].into_iter().find(|k| format!("{k:?}") == kind)?;
        Some(Self {
            kind,
            name: name.into(),
            passed: passed.parse().ok()?,
            seconds: seconds.parse().ok()?,
        })
    }

    /// Its line in the journal's file.
    pub(super) fn record(&self) -> String {
        format!("{}\t{}\t{}\t{:?}\n", self.name, self.passed, self.seconds, self.kind)
    }
}

impl Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let result = if self.passed { "ok" } else { "FAILED" };
        write!(f, "{result:6} {:3}:{:02}  {}", self.seconds / 60, self.seconds % 60, self.name)
    }
}

#[derive(Debug)]
pub(super) struct Journal(Vec<Entry>);

impl Journal {
    /// Ignores a line that a crash has cut short.
    pub(super) fn parse(text: &str) -> Self {
        Self(text.lines().filter_map(Entry::parse).collect())
    }

    pub(super) fn add(&mut self, entry: Entry) {
        self.0.push(entry);
    }

    /// Whether it has passed; none if it has not ended.
    pub(super) fn result(&self, name: &str) -> Option<bool> {
        self.0.iter().find(|entry| entry.name == name).map(|entry| entry.passed)
    }

    /// How long it took, if it has passed.
    pub(super) fn seconds(&self, name: &str) -> Option<u64> {
        self.0.iter().find(|entry| entry.name == name && entry.passed).map(|entry| entry.seconds)
    }

    pub(super) fn failed(&self) -> Vec<&str> {
        self.0.iter().filter(|entry| !entry.passed).map(|entry| entry.name.as_str()).collect()
    }

    fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Entry> {
        self.0.iter().filter(move |entry| entry.kind == kind)
    }

    /// The slowest tests, all steps with their times, and the tests that have failed.
    pub(super) fn summary(&self) -> Vec<String> {
        let mut slowest = Vec::from_iter(self.of_kind(Kind::Test));
        slowest.sort_by_key(|test| Reverse(test.seconds));
        slowest.truncate(SLOWEST_SHOWN);
        let steps = self.of_kind(Kind::Step).collect();
        let failed = self.of_kind(Kind::Test).filter(|test| !test.passed).collect();
        let mut lines = Vec::new();
        for (title, entries) in [("slowest tests", slowest), ("steps", steps), ("failed", failed)] {
            if !entries.is_empty() {
                lines.push(format!("{title}:"));
                lines.extend(entries.iter().map(|entry| format!("    {entry}")));
            }
        }
        lines
    }

    /// The closing line. `skipped`: how many tests left something out; their programs report a pass.
    pub(super) fn count(&self, skipped: usize) -> String {
        let failed = self.of_kind(Kind::Test).filter(|test| !test.passed).count();
        let passed = (self.of_kind(Kind::Test).count() - failed).saturating_sub(skipped);
        format!("{passed} passed, {failed} failed, {skipped} skipped")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test(seconds: u64) -> Entry {
        Entry { kind: Kind::Test, name: format!("t{seconds}"), passed: seconds != 1, seconds }
    }

    #[test]
    fn a_line_that_was_cut_short_is_ignored() {
        let line = test(65).record();
        assert_eq!(Journal::parse(&line).result("t65"), Some(true));
        for cut in 0..line.len() - 1 {
            assert_eq!(Journal::parse(&line[..cut]).result("t65"), None, "cut at {cut}");
        }
    }

    #[test]
    fn the_summary_has_the_ten_slowest_tests_and_each_failure() {
        let journal = Journal((0..66).map(test).collect());
        let summary = journal.summary();
        assert_eq!(summary[1], "    ok       1:05  t65");
        assert_eq!(summary[10..], ["    ok       0:56  t56", "failed:", "    FAILED   0:01  t1"]);
        assert_eq!(journal.count(2), "63 passed, 1 failed, 2 skipped");
    }
}
