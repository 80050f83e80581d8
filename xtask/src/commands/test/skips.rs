//! The skips that tests have recorded with `wolfpack_skip::skip`, and which of them are expected.

use std::collections::{BTreeMap, BTreeSet};

/// How the reasons begin that `--strict` accepts. All others are cured by being root, or by a
/// package that belongs into `setup.rs`.
const EXPECTED: [&str; 3] = [
    // No set-up changes what the host's kernel can do.
    "this kernel ",
    // They would need the newer C library.
    "Debian 12 cannot run programs that were built on a later release",
    // Building it takes minutes.
    "cargo-deny is not installed",
];

/// Expected only on a machine without any packages of earlier releases.
const NO_PACKAGE: &str = "there is no package of release ";

/// Tests by the reason for which they were skipped.
#[derive(Debug)]
pub(super) struct Skips<'a>(BTreeMap<&'a str, BTreeSet<&'a str>>);

impl<'a> Skips<'a> {
    pub(super) fn parse(records: &'a str) -> Self {
        let mut skips: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for line in records.lines() {
            let (test, reason) = line.split_once('\t').unwrap_or((line, "no reason"));
            skips.entry(reason).or_default().insert(test);
        }
        Self(skips)
    }

    pub(super) fn are_expected(&self) -> bool {
        self.0.keys().all(|reason| is_expected(reason))
    }

    /// How many tests have left something out.
    pub(super) fn count(&self) -> usize {
        self.0.values().flatten().collect::<BTreeSet<_>>().len()
    }

    /// `strict`: marks the reasons that fail the run.
    pub(super) fn summary(&self, strict: bool) -> Vec<String> {
        let mut lines = Vec::new();
        for (reason, tests) in &self.0 {
            let mark = if strict && !is_expected(reason) { " (UNEXPECTED)" } else { "" };
            lines.push(format!("skipped{mark}: {reason}"));
            lines.extend(tests.iter().map(|test| format!("    {test}")));
        }
        lines
    }
}

fn is_expected(reason: &str) -> bool {
    if reason.starts_with(NO_PACKAGE) {
        return !xtask::released::directory().exists();
    }
    EXPECTED.iter().any(|start| reason.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_test_is_listed_once_under_its_reason() {
        let skips = Skips::parse("b\tneeds root\na\tneeds root\nb\tneeds root\n");
        assert_eq!(skips.summary(true), ["skipped (UNEXPECTED): needs root", "    a", "    b"]);
    }

    #[test]
    fn an_upgrade_may_be_skipped_only_without_released_packages() {
        let skips = Skips::parse("a\tthere is no package of release 45ee184 in /x\n");
        assert_ne!(skips.are_expected(), xtask::released::directory().exists());
    }

    #[test]
    fn only_declared_reasons_are_expected() {
        assert!(Skips::parse("").are_expected());
        assert!(Skips::parse("a\tthis kernel has no NFS\n").are_expected());
        assert!(!Skips::parse("a\tthis kernel has no NFS\nb\tcurl is missing\n").are_expected());
        assert!(!Skips::parse("a").are_expected());
    }
}
