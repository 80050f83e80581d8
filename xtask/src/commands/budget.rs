//! Keeps the product small and its borders in place: a budget of lines for each crate, and a list of the
//! files that may use the tree without a type.
//!
//! Both count only what is shipped: the sources below `src/`, without their tests.

use std::collections::BTreeMap;

/// Raise a budget only in the commit that needs it, and say there why nothing could go instead.
const BUDGETS: [(&str, usize); 36] = [
    ("core", 15_000),
    ("core/database", 6_500),
    ("core/ownership", 5_900),
    ("diskarb", 13_400),
    ("heartbeat", 1_400),
    ("ipowner", 5_100),
    ("netdrv", 9_500),
    ("crates/admin", 5_700),
    ("crates/api", 8_400),
    ("crates/cipher", 100),
    ("crates/cli", 19_700),
    ("crates/client", 800),
    ("crates/control", 3_000),
    ("crates/demo", 400),
    ("crates/files", 6_000),
    ("crates/guard", 4_600),
    ("crates/guests", 4_600),
    ("crates/host", 1_700),
    ("crates/insight", 6_000),
    ("crates/jobs", 12_600),
    ("crates/kinds", 4_900),
    ("crates/login", 200),
    ("crates/mirror", 4_700),
    ("crates/notify", 2_100),
    ("crates/plugin", 900),
    ("crates/probe", 200),
    ("crates/rehearsal", 5_700),
    ("crates/replica", 8_300),
    ("crates/resmon", 16_900),
    ("crates/resource", 1_700),
    ("crates/service", 12_600),
    ("crates/store", 1_900),
    ("crates/supervision", 7_100),
    ("crates/tunnel", 500),
    ("crates/types", 9_900),
    ("crates/witness", 3_300),
];

/// Of all crates together.
const PRODUCT_MAX: usize = 210_000;

/// Where the stored form of a value may be named, and why. Other code uses a `Fact` or a record.
const UNTYPED: [(&str, &str); 23] = [
    ("core/database/", "stores the tree"),
    ("crates/types/src/tree.rs", "defines it"),
    ("crates/types/src/facts.rs", "gives values their types"),
    ("crates/types/src/record.rs", "the same"),
    ("crates/types/src/disks.rs", "the stored form of a disk"),
    ("crates/kinds/src/schema", "that of a resource type"),
    ("crates/admin/src/access.rs", "that of the API's settings and tokens"),
    ("crates/admin/src/mirror.rs", "that of a mirror"),
    ("crates/resmon/src/checkpoint/", "that of a checkpoint"),
    ("crates/control/src/administration/policies.rs", "stores properties by their names"),
    ("crates/control/src/administration/noted.rs", "the same"),
    ("crates/resmon/src/own.rs", "values that plug-ins name"),
    ("crates/admin/src/call/words.rs", "describes any transaction"),
    ("crates/admin/src/hiding.rs", "hides a value of any type"),
    ("crates/cli/src/commands/api.rs", NO_FACT),
    ("crates/cli/src/commands/resource/checkpoint.rs", NO_FACT),
    ("crates/files/src/daemon.rs", NO_FACT),
    ("crates/guests/src/stored.rs", NO_FACT),
    ("crates/insight/src/config/since.rs", NO_FACT),
    ("crates/rehearsal/src/worker.rs", NO_FACT),
    ("crates/service/src/mirrors/", NO_FACT),
    ("crates/service/src/proving.rs", NO_FACT),
    ("crates/service/src/records/", NO_FACT),
];
const NO_FACT: &str = "a value beside a record, which has no fact yet";
const STORED_FORMS: [&str; 5] = ["Dword", "Qword", "Sz", "MultiSz", "Binary"];

/// Files that only tests compile, beside those with `tests` in their path.
const OF_TESTS: [&str; 4] = ["/fixtures.rs", "/figures.rs", "/rig.rs", "cli/src/pages.rs"];

/// The shipped lines of each crate.
#[derive(Debug, Default)]
pub(super) struct Lines(BTreeMap<String, usize>);

impl Lines {
    /// Counts a file. Returns the numbers of its lines that use the tree without a type.
    pub(super) fn add(&mut self, name: &str, text: &str) -> Vec<usize> {
        let Some((folder, _)) = name.split_once("/src/") else { return Vec::new() };
        let is_tool = name.starts_with("xtask/") || name.starts_with("examples/");
        if is_tool || name.contains("tests") || OF_TESTS.iter().any(|end| name.ends_with(end)) {
            return Vec::new();
        }
        let lines: Vec<&str> = text.lines().collect();
        let opens_tests =
            |two: &[&str]| two[0].starts_with("#[cfg(") && two[1].ends_with("tests {");
        let shipped = &lines[..lines.windows(2).position(opens_tests).unwrap_or(lines.len())];
        *self.0.entry(folder.to_owned()).or_default() += shipped.len();
        if UNTYPED.iter().any(|(place, _)| name.starts_with(place)) {
            return Vec::new();
        }
        let is_untyped = |line: &str| {
            STORED_FORMS.iter().any(|form| line.contains(&format!("TreeValue::{form}")))
        };
        (1..).zip(shipped).filter(|(_, line)| is_untyped(line)).map(|(number, _)| number).collect()
    }

    /// The crates above their budgets. One without a budget has none.
    pub(super) fn problems(&self) -> Vec<String> {
        let budgets = BTreeMap::from(BUDGETS);
        let mut found = Vec::new();
        for (folder, &lines) in &self.0 {
            let budget = budgets.get(folder.as_str()).copied().unwrap_or(0);
            if lines > budget {
                found.push(format!(
                    "{folder}/Cargo.toml:1: has {lines} lines, but a budget of {budget} in {}",
                    file!()
                ));
            }
        }
        let total: usize = self.0.values().sum();
        if total > PRODUCT_MAX {
            found.push(format!(
                "Cargo.toml:1: the product has {total} lines, more than {PRODUCT_MAX}"
            ));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shipped_lines_count_against_a_budget() {
        let mut lines = Lines::default();
        let many = "\n".repeat(5000);
        lines.add("heartbeat/src/lease/tests.rs", &many);
        lines.add("heartbeat/src/lease.rs", &format!("#[cfg(test)]\nmod tests {{{many}}}"));
        assert_eq!(lines.problems(), [""; 0]);
        lines.add("heartbeat/src/lib.rs", &many);
        lines.add("crates/new/src/lib.rs", "//! Without a budget.");
        let found = lines.problems();
        assert!(found.len() == 2 && found[1].contains("has 5000 lines"), "{found:?}");
    }

    #[test]
    fn the_tree_is_untyped_only_where_that_is_listed() {
        let code = "//! A file.\nlet value = TreeValue::Qword(7);\n";
        assert_eq!(Lines::default().add("core/src/update.rs", code), [2]);
        assert!(Lines::default().add("core/database/src/tree.rs", code).is_empty());
    }
}
