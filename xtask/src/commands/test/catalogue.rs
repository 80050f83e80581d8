//! All tests of the workspace: builds and lists them, and says which run plays each and in which lab.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use xtask::step::{output, root};

use super::journal::Kind;
use super::part::Part;

/// How the reason of an `#[ignore]` begins if the extended run plays the test. No run plays others.
const EXTENDED: &str = "extended: ";

/// Where a test runs. That decides what may run beside it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Lab {
    /// Unit tests, and others that only compute.
    Crate,
    Simulator,
    /// Real drivers, guards or whole clusters, which mostly wait.
    Namespaces,
    Containers,
    Machines,
}

impl Lab {
    /// `folder`: of the crate. `program`: the name of the test program.
    fn of(folder: &str, program: &str, is_integration: bool) -> Self {
        match (folder, program) {
            ("tests/sim", _) | ("core", "cluster") => Self::Simulator,
            _ if !is_integration => Self::Crate,
            ("tests/machines", _) => Self::Machines,
            ("tests/containers", _) => Self::Containers,
            ("tests/namespaces" | "crates/resmon" | "diskarb" | "ipowner" | "netdrv", _) => {
                Self::Namespaces
            }
            _ => Self::Crate,
        }
    }
}

/// Which run plays a test.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Tier {
    /// What plain `cargo test` runs.
    Basic,
    /// The programs with `test = false`, and the tests that are ignored as [`EXTENDED`].
    Extended,
    ByHand,
}

/// One test of one program.
#[derive(Debug)]
pub(super) struct Test {
    pub(super) lab: Lab,
    pub(super) tier: Tier,
    folder: String,
    program: String,
    name: String,
    executable: PathBuf,
}

impl Test {
    fn full_name(&self) -> String {
        format!("{}::{}", self.program, self.name)
    }

    /// Starts the test program itself: cargo would check the whole workspace for each test.
    pub(super) fn part(&self) -> Part {
        let name = format!("{} {}", self.folder, self.full_name());
        let args = ["--exact", &self.name, "--include-ignored", "--nocapture"];
        let mut part = Part::new(&name, &self.executable, &args).quiet();
        part.kind = Kind::Test;
        part.directory = root().join(&self.folder);
        // Enough for a slow host, and for the images that a scenario makes on first use.
        part.minutes_max = match self.lab {
            Lab::Crate | Lab::Namespaces => 10,
            Lab::Simulator | Lab::Containers => 45,
            Lab::Machines => 90,
        };
        part
    }
}

/// Builds all programs and each list of test targets, and lists the tests. It names the whole workspace,
/// because one package alone would get other features, and so a second build of its dependencies.
pub(super) fn build(lists: &[&[&str]]) -> Result<Vec<Test>> {
    let build = ["build", "--workspace", "--bins", "--message-format=json-render-diagnostics"];
    let mut listed = BTreeSet::new();
    let mut tests = Vec::new();
    for targets in lists {
        for line in output("cargo", &[&build, *targets].concat())?.lines() {
            let built: Value = serde_json::from_str(line)?;
            let executable = built["executable"].to_string();
            if built["profile"]["test"] == true && listed.insert(executable.clone()) {
                tests.extend(list(&built).with_context(|| format!("listing {executable}"))?);
            }
        }
    }
    // Cargo reports programs as they are finished.
    tests.sort_by_cached_key(Test::full_name);
    Ok(tests)
}

/// The tests of a program that cargo has reported.
fn list(built: &Value) -> Result<Vec<Test>> {
    let target = &built["target"];
    let executable = built["executable"].as_str().context("no executable")?;
    let program = target["name"].as_str().context("no name")?;
    let manifest = Path::new(built["manifest_path"].as_str().context("no manifest")?);
    let folder = manifest.with_file_name("");
    let folder = folder.strip_prefix(root())?.to_string_lossy();
    let lab = Lab::of(&folder, program, target["kind"][0] == "test");
    let usual_tier = if target["test"] == true { Tier::Basic } else { Tier::Extended };
    let ignored = names(executable, "--ignored")?;
    let mut tests = Vec::new();
    for name in names(executable, "--include-ignored")? {
        tests.push(Test {
            lab,
            tier: if ignored.contains(&name) {
                ignored_tier(executable, &name)?
            } else {
                usual_tier
            },
            folder: folder.to_string(),
            program: program.into(),
            name,
            executable: executable.into(),
        });
    }
    Ok(tests)
}

fn names(executable: &str, which: &str) -> Result<Vec<String>> {
    let listed = output(executable, &["--list", "--format=terse", which])?;
    Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(String::from).collect())
}

/// A listing has no reasons. A program that is asked for an ignored test prints one, and runs nothing.
fn ignored_tier(executable: &str, name: &str) -> Result<Tier> {
    let printed = output(executable, &["--exact", name, "--color=never"])?;
    let (_, reason) = printed.split_once(" ... ignored, ").context("#[ignore] without a reason")?;
    Ok(if reason.starts_with(EXTENDED) { Tier::Extended } else { Tier::ByHand })
}

/// A lab's tests of these tiers.
pub(super) fn of_lab<'a>(all: &'a [Test], lab: Lab, tiers: &[Tier]) -> Vec<&'a Test> {
    all.iter().filter(|test| test.lab == lab && tiers.contains(&test.tier)).collect()
}

/// A lab's scenarios with this text in their names.
pub(super) fn matching<'a>(all: &'a [Test], lab: Lab, text: &str) -> Result<Vec<&'a Test>> {
    let scenarios = of_lab(all, lab, &[Tier::Basic, Tier::Extended]).into_iter();
    let (found, others): (Vec<_>, Vec<_>) = scenarios.partition(|s| s.full_name().contains(text));
    let others: Vec<_> = others.into_iter().map(Test::full_name).collect();
    ensure!(
        !found.is_empty(),
        "no scenario matches '{text}'; there are:\n  {}",
        others.join("\n  ")
    );
    Ok(found)
}

/// The chores that take their seed and duration from the environment.
pub(super) fn by_hand(all: &[Test]) -> Result<&Test> {
    let name = "chores::by_hand";
    all.iter().find(|s| s.full_name() == name).with_context(|| format!("there is no test '{name}'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scenarios() -> Vec<Test> {
        let names = [
            "chores::by_hand",
            "machines::cluster::cut",
            "machines::mirror::grows",
            "machines::mirror::xfs_through_faults",
        ];
        let folder =
            |program| if program == "machines" { "tests/machines" } else { "tests/containers" };
        let scenario = |(program, name): (&'static str, &str)| Test {
            lab: Lab::of(folder(program), program, true),
            tier: if name == "by_hand" { Tier::ByHand } else { Tier::Extended },
            folder: folder(program).into(),
            program: program.into(),
            name: name.into(),
            executable: PathBuf::new(),
        };
        names.into_iter().filter_map(|name| name.split_once("::")).map(scenario).collect()
    }

    #[test]
    fn a_name_matches_in_its_lab_only() {
        let all = scenarios();
        assert_eq!(matching(&all, Lab::Machines, "mirror").unwrap().len(), 2);
        assert!(matching(&all, Lab::Containers, "mirror").is_err());
        assert!(matching(&all, Lab::Containers, "by_hand").is_err());
        assert!(by_hand(&all).is_ok());
    }
}
