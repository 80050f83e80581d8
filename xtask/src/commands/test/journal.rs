//! What a test run has played, and its summary. Entries are only added, so a failure stays.

use std::collections::BTreeSet;
use std::fmt::{self, Display};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Entry {
    Ended {
        part: String,
        passed: bool,
        seconds: u64,
    },
    /// Recorded at once, because its part may be interrupted and played again.
    TestFailed {
        part: String,
        test: String,
    },
}

impl Entry {
    fn parse(line: &str) -> Option<Self> {
        match line.split('\t').collect::<Vec<_>>()[..] {
            ["ended", part, passed, seconds] => {
                let (passed, seconds) = (passed.parse().ok()?, seconds.parse().ok()?);
                Some(Self::Ended { part: part.into(), passed, seconds })
            }
            ["failed", part, test] => {
                Some(Self::TestFailed { part: part.into(), test: test.into() })
            }
            _ => None,
        }
    }
}

impl Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ended { part, passed, seconds } => {
                write!(f, "ended\t{part}\t{passed}\t{seconds}")
            }
            Self::TestFailed { part, test } => write!(f, "failed\t{part}\t{test}"),
        }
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

    pub(super) fn has_ended(&self, name: &str) -> bool {
        self.0.iter().any(|entry| matches!(entry, Entry::Ended { part, .. } if part == name))
    }

    pub(super) fn failed_parts(&self) -> BTreeSet<&str> {
        let failed = self.0.iter().filter_map(|entry| match entry {
            Entry::Ended { passed: true, .. } => None,
            Entry::Ended { part, .. } | Entry::TestFailed { part, .. } => Some(part.as_str()),
        });
        failed.collect()
    }

    /// A line for each part with its time, then one for each failed test.
    pub(super) fn summary(&self) -> Vec<String> {
        let failed = self.failed_parts();
        let (mut parts, mut tests) = (Vec::new(), BTreeSet::new());
        for entry in &self.0 {
            match entry {
                Entry::Ended { part, seconds, .. } => {
                    parts.push(result_line(part, !failed.contains(part.as_str()), *seconds));
                }
                Entry::TestFailed { test, .. } => {
                    tests.insert(format!("failed test: {test}"));
                }
            }
        }
        parts.into_iter().chain(tests).collect()
    }
}

pub(super) fn result_line(part: &str, passed: bool, seconds: u64) -> String {
    let result = if passed { "ok" } else { "FAILED" };
    format!("{result:6} {:3}:{:02}  {part}", seconds / 60, seconds % 60)
}

/// The test that this line of nextest or `cargo test` reports as failed.
pub(super) fn failed_test(line: &str) -> Option<&str> {
    if let Some(rest) = line.strip_prefix("test ") {
        return rest.trim_end().strip_suffix(" ... FAILED");
    }
    let (status, rest) = line.trim().split_once(" [")?;
    let (_, test) = rest.split_once("s] ")?;
    let without_counter = test.split_once(") ").map_or(test, |(_, test)| test);
    let failed = ["FAIL", "TIMEOUT", "ABORT", "SIG"].iter().any(|word| status.starts_with(word));
    failed.then_some(without_counter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_that_failed_before_an_interruption_fails_its_part() {
        let failure = Entry::TestFailed { part: "lab".into(), test: "power_cut".into() };
        let mut journal = Journal::parse(&format!("{failure}\n{failure}\nended\tlab\ttr"));
        assert!(!journal.has_ended("lab"));
        journal.add(Entry::Ended { part: "lab".into(), passed: true, seconds: 65 });
        assert_eq!(journal.summary(), ["FAILED   1:05  lab", "failed test: power_cut"]);
    }

    #[test]
    fn failed_tests_are_recognised_in_the_output_of_both_runners() {
        for (line, test) in [
            ("test a::b ... FAILED\n", Some("a::b")),
            ("        FAIL [   0.031s] (  7/900) xtask a::b\n", Some("xtask a::b")),
            ("     TIMEOUT [ 480.002s] xtask a::b\n", Some("xtask a::b")),
            ("        SLOW [> 60.000s] xtask a::b\n", None),
            ("        PASS [   0.031s] (  7/900) xtask a::b\n", None),
            ("test a::b ... ok\n", None),
        ] {
            assert_eq!(failed_test(line), test, "{line}");
        }
    }
}
