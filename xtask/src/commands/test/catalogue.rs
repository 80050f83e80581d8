//! All tests of the workspace: builds and lists them, and says which run plays each and in which lab.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use xtask::step::{output, root};

use super::journal::Kind;
use super::part::Part;

/// How the reason of an `#[ignore]` begins if the extended run plays the test. No run plays others.
const EXTENDED: &str = "extended: ";

/// What the extended run plays in containers. A name that ends in `::` means all tests of that module.
const ALWAYS: [&str; 15] = [
    "containers::roles::debian_13::postgresql_replicated",
    "containers::pair::the_survivor_takes_over",
    "containers::never_twice::on_debian_13",
    "containers::plain_server::units_on_debian_13",
    "containers::scheduled::on_debian_13",
    "containers::drill::a_drill_asks_the_router_and_reads_the_certificate",
    "containers::life::a_node_leaves_in_each_way_and_returns",
    "containers::release::nodes_install_and_upgrade_from_a_signed_repository",
    "chores::seed_1",
    "chores::seed_2",
    "containers::roles::debian_13::nginx",
    "containers::roles::debian_13::valkey_replicated",
    "containers::roles::debian_13::samba",
    "containers::never_twice::frozen_units::",
    "chores::judges::tests::",
];

/// How the names of scenarios begin whose machines need an image of their own or install packages, or
/// that take more than ten minutes on a slow host.
const LONG: [&str; 12] = [
    "machines::front_ends::",
    "machines::getting_started::",
    "machines::guests::",
    "machines::own_kernel::",
    "machines::roles::",
    "machines::shared_disk_guide::",
    "machines::upgrade::",
    "machines::hold::postgresql_on_a_mirror_rides_through_blips",
    "machines::mirror::a_mirror_in_thin_pools_carries_lvm_through_a_tunnel",
    "machines::mirror::a_resource_of_drbd_is_taken_over",
    "machines::mirror::an_old_copy_waits_for_a_person",
    "machines::nfs::an_nfs_client_keeps_its_locks",
];
/// How the names of scenarios end that play one fault after the other.
const MANY_FAULTS: &str = "_through_faults";

/// Time limits. They allow for a slow host, and for the images that a scenario makes on first use.
const MINUTES_MAX: u64 = 10;
const SCENARIO_MINUTES_MAX: u64 = 30;
const LONG_MINUTES_MAX: u64 = 90;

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
            ("tests/sim", _) => Self::Simulator,
            _ if !is_integration => Self::Crate,
            ("tests/vm", "machines") => Self::Machines,
            ("tests/vm", _) => Self::Containers,
            ("tests" | "node/resmon" | "diskarb" | "ipowner" | "netdrv", _) => Self::Namespaces,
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

    fn is_long(&self) -> bool {
        let name = self.full_name();
        LONG.iter().any(|start| name.starts_with(start)) || name.ends_with(MANY_FAULTS)
    }

    /// Starts the test program itself: cargo would check the whole workspace for each test.
    pub(super) fn part(&self) -> Part {
        let name = format!("{} {}", self.folder, self.full_name());
        let args = ["--exact", &self.name, "--include-ignored", "--nocapture"];
        let mut part = Part::new(&name, &self.executable, &args).quiet();
        part.kind = Kind::Test;
        part.directory = root().join(&self.folder);
        part.minutes_max = match self.lab {
            _ if self.is_long() => LONG_MINUTES_MAX,
            Lab::Crate | Lab::Namespaces => MINUTES_MAX,
            Lab::Simulator | Lab::Containers | Lab::Machines => SCENARIO_MINUTES_MAX,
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
    tests.sort_by_cached_key(|test| (!test.is_long(), test.full_name()));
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

/// A lab's tests of these tiers. The long ones are first, so that none of them is left to run alone.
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

/// The scenarios of [`ALWAYS`].
pub(super) fn always(all: &[Test]) -> Result<Vec<&Test>> {
    let mut chosen = Vec::new();
    for name in ALWAYS {
        let mut found = matching(all, Lab::Containers, name)?;
        found.retain(|scenario| name.ends_with("::") || scenario.full_name() == name);
        ensure!(!found.is_empty(), "there is no scenario '{name}', which every run must play");
        chosen.extend(found);
    }
    Ok(chosen)
}

/// The short scenario on machines that this commit plays.
pub(super) fn short_one(all: &[Test], commit: u64) -> Result<&Test> {
    let short = matching(all, Lab::Machines, "")?.into_iter().filter(|s| !s.is_long());
    let rank = |scenario: &&Test| {
        let mut hasher = DefaultHasher::new();
        (commit, scenario.full_name()).hash(&mut hasher);
        hasher.finish()
    };
    short.min_by_key(rank).context("there is no short scenario on machines")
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
        let more = [
            "chores::judges::tests::lost_write",
            "chores::judges::tests::two_owners",
            "chores::seed_10",
            "chores::by_hand",
            "containers::never_twice::frozen_units::thawed",
            "machines::cluster::cut",
            "machines::mirror::grows",
            "machines::mirror::xfs_through_faults",
            "machines::nfs::an_nfs_client_keeps_its_locks",
            "machines::roles::nfs",
        ];
        let names = ALWAYS.into_iter().filter(|name| !name.ends_with("::")).chain(more);
        let scenario = |(program, name): (&str, &str)| Test {
            lab: Lab::of("tests/vm", program, true),
            tier: if name == "by_hand" { Tier::ByHand } else { Tier::Extended },
            folder: "tests/vm".into(),
            program: program.into(),
            name: name.into(),
            executable: PathBuf::new(),
        };
        names.filter_map(|name| name.split_once("::")).map(scenario).collect()
    }

    #[test]
    fn a_missing_scenario_of_every_run_is_an_error() {
        assert_eq!(always(&scenarios()).unwrap().len(), ALWAYS.len() + 1);
        let mut all = scenarios();
        all.retain(|scenario| scenario.name != "seed_1");
        assert!(always(&all).unwrap_err().to_string().contains("'chores::seed_1'"));
    }

    #[test]
    fn commits_choose_every_short_scenario_on_machines_and_no_other() {
        let all = scenarios();
        let chosen = (0..50).map(|commit| short_one(&all, commit).unwrap().name.as_str());
        assert_eq!(chosen.collect::<BTreeSet<_>>(), ["cluster::cut", "mirror::grows"].into());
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
