//! The scenarios of `tests/vm/tests/`, in containers and on virtual machines: builds and lists them,
//! and chooses those that a run plays.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use xtask::step::{output, root};

use super::part::Part;

const CRATE: &str = "tests/vm";

/// What every run plays in containers. A name that ends in `::` means all tests of that module.
const ALWAYS: [&str; 8] = [
    "containers::roles::debian_13::postgresql_replicated",
    "containers::roles::debian_13::nginx",
    "containers::roles::debian_13::valkey_replicated",
    "containers::roles::debian_13::samba",
    "containers::never_twice::on_debian_13",
    "chores::seed_1",
    "chores::seed_2",
    "chores::judges::tests::",
];

/// Programs whose machines need an image of their own, or install packages.
const LONG: [&str; 7] = [
    "front_ends",
    "getting_started",
    "guests",
    "own_kernel",
    "roles",
    "shared_disk_guide",
    "upgrade",
];
/// Others that take more than ten minutes on a slow host.
const SLOW: [&str; 5] = [
    "hold::postgresql_on_a_mirror_rides_through_blips",
    "mirror::a_mirror_in_thin_pools_carries_lvm_through_a_tunnel",
    "mirror::a_resource_of_drbd_is_taken_over",
    "mirror::an_old_copy_waits_for_a_person",
    "nfs::an_nfs_client_keeps_its_locks",
];
/// How the names of scenarios end that play one fault after the other.
const MANY_FAULTS: &str = "_through_faults";

/// Time limits. They allow for a slow host, and for the images that a scenario makes on first use.
const MINUTES_MAX: u64 = 30;
const LONG_MINUTES_MAX: u64 = 90;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Lab {
    Containers,
    Machines,
}

impl Lab {
    fn of(program: &str) -> Self {
        if matches!(program, "containers" | "chores") { Self::Containers } else { Self::Machines }
    }

    /// Cargo's arguments for this lab's test programs, and the programs that they run.
    pub(super) fn targets(self) -> Result<Vec<String>> {
        let mut targets = vec!["--bins".to_owned()];
        for entry in root().join(CRATE).join("tests").read_dir()? {
            let path = entry?.path();
            let is_program =
                path.extension().is_some_and(|e| e == "rs") || path.join("main.rs").exists();
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            if is_program && Self::of(&name) == self {
                targets.push(format!("--test={name}"));
            }
        }
        Ok(targets)
    }
}

/// One test of one program.
#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) name: String,
    program: String,
    executable: String,
    is_ignored: bool,
}

impl Scenario {
    fn full_name(&self) -> String {
        format!("{}::{}", self.program, self.name)
    }

    fn is_long(&self) -> bool {
        LONG.contains(&self.program.as_str())
            || SLOW.contains(&self.full_name().as_str())
            || self.name.ends_with(MANY_FAULTS)
    }

    /// Starts the test program itself: cargo would check the whole workspace for each scenario.
    pub(super) fn part(&self) -> Part {
        let args = ["--exact", &self.name, "--include-ignored", "--nocapture"];
        let mut part = Part::new(&self.full_name(), &self.executable, &args);
        part.directory = root().join(CRATE);
        part.minutes_max = if self.is_long() { LONG_MINUTES_MAX } else { MINUTES_MAX };
        part
    }
}

/// Builds these targets, and lists the scenarios in them. It names the whole workspace, because one
/// package alone would get other features, and so a second build of its dependencies.
pub(super) fn build(targets: &[impl AsRef<str>]) -> Result<Vec<Scenario>> {
    let mut build = vec!["build", "--workspace", "--message-format=json-render-diagnostics"];
    build.extend(targets.iter().map(AsRef::as_ref));
    let directory = root().join(CRATE).join("tests");
    let mut scenarios = Vec::new();
    for line in output("cargo", &build)?.lines() {
        let built: Value = serde_json::from_str(line)?;
        let texts = [&built["target"]["src_path"], &built["target"]["name"], &built["executable"]];
        if let [Some(source), Some(program), Some(executable)] = texts.map(Value::as_str)
            && Path::new(source).starts_with(&directory)
        {
            let ignored = list(executable, "--ignored")?;
            for name in list(executable, "--include-ignored")? {
                let (program, executable) = (program.into(), executable.into());
                scenarios.push(Scenario {
                    is_ignored: ignored.contains(&name),
                    name,
                    program,
                    executable,
                });
            }
        }
    }
    Ok(scenarios)
}

fn list(executable: &str, which: &str) -> Result<Vec<String>> {
    let listed = output(executable, &["--list", "--format=terse", which])?;
    Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(String::from).collect())
}

/// A lab's scenarios with this text in their names. The long ones are first, so that none of them
/// is left to run alone.
pub(super) fn matching<'a>(all: &'a [Scenario], lab: Lab, text: &str) -> Result<Vec<&'a Scenario>> {
    let of_lab = all.iter().filter(|s| !s.is_ignored && Lab::of(&s.program) == lab);
    let (mut found, others): (Vec<_>, Vec<_>) = of_lab.partition(|s| s.full_name().contains(text));
    let others: Vec<_> = others.into_iter().map(Scenario::full_name).collect();
    ensure!(
        !found.is_empty(),
        "no scenario matches '{text}'; there are:\n  {}",
        others.join("\n  ")
    );
    found.sort_by_key(|scenario| (!scenario.is_long(), scenario.full_name()));
    Ok(found)
}

/// The scenarios of [`ALWAYS`].
pub(super) fn always(all: &[Scenario]) -> Result<Vec<&Scenario>> {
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
pub(super) fn short_one(all: &[Scenario], commit: u64) -> Result<&Scenario> {
    let short = matching(all, Lab::Machines, "")?.into_iter().filter(|s| !s.is_long());
    let rank = |scenario: &&Scenario| {
        let mut hasher = DefaultHasher::new();
        (commit, scenario.full_name()).hash(&mut hasher);
        hasher.finish()
    };
    short.min_by_key(rank).context("there is no short scenario on machines")
}

/// The chores that take their seed and duration from the environment.
pub(super) fn by_hand(all: &[Scenario]) -> Result<&Scenario> {
    let name = "chores::by_hand";
    all.iter().find(|s| s.full_name() == name).with_context(|| format!("there is no test '{name}'"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn scenarios() -> Vec<Scenario> {
        let more = [
            "chores::judges::tests::lost_write",
            "chores::judges::tests::two_owners",
            "chores::seed_10",
            "chores::by_hand",
            "cluster::cut",
            "mirror::grows",
            "mirror::xfs_through_faults",
            "nfs::an_nfs_client_keeps_its_locks",
            "roles::nfs",
        ];
        let names = ALWAYS.into_iter().filter(|name| !name.ends_with("::")).chain(more);
        let scenario = |(program, name): (&str, &str)| Scenario {
            name: name.into(),
            program: program.into(),
            executable: String::new(),
            is_ignored: name == "by_hand",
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
        assert_eq!(chosen.collect::<BTreeSet<_>>(), ["cut", "grows"].into());
    }

    #[test]
    fn a_name_matches_in_its_lab_only_and_long_scenarios_are_first() {
        let all = scenarios();
        let found = matching(&all, Lab::Machines, "mirror").unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(|s| &s.name)), ["xfs_through_faults", "grows"]);
        assert!(matching(&all, Lab::Containers, "mirror").is_err());
        assert!(matching(&all, Lab::Containers, "by_hand").is_err());
        assert!(by_hand(&all).is_ok());
    }
}
