//! Chooses the scenarios on virtual machines that `cargo xtask test` plays. All of them would take
//! too long, and hosts differ in speed: the commit gives an order, and they are played while there
//! is time.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::Value;
use xtask::step::{age, commit_number, output, root};

/// So many are played even without time.
const FEWEST: usize = 3;
/// Further ones begin only if all fit into this time,
const SHARE: Duration = Duration::from_mins(10);
/// and end before the run, with its build, is so old: the other tests take about 11 minutes.
const OVER_AT: Duration = Duration::from_mins(17);

/// What a scenario may take on a host of the usual speed.
const USUAL: Duration = Duration::from_secs(95);
/// What it may take if its machines install packages, as those of these programs do.
const INSTALLING: Duration = Duration::from_secs(260);
const INSTALL: [&str; 4] = ["package", "shared_disk_guide", "upgrade", "witness"];
/// These need an image of their own and up to half an hour, so only `cargo xtask test vm` plays them.
const TOO_LONG: [&str; 6] =
    ["ansible", "getting_started", "guests", "node_update", "roles", "wizard"];

/// One test of one program in `tests/vm/tests/`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Scenario {
    pub(super) program: String,
    pub(super) name: String,
}

/// All scenarios, as the built test programs list them.
pub(super) fn list() -> Result<Vec<Scenario>> {
    let build = ["test", "--quiet", "--workspace", "--tests", "--no-run", "--message-format=json"];
    let directory = root().join("tests/vm/tests");
    let mut scenarios = Vec::new();
    for line in output("cargo", &build)?.lines() {
        let built: Value = serde_json::from_str(line)?;
        let texts = [&built["target"]["src_path"], &built["target"]["name"], &built["executable"]];
        if let [Some(source), Some(program), Some(executable)] = texts.map(Value::as_str)
            && std::path::Path::new(source).starts_with(&directory)
        {
            let listed = output(executable, &["--list", "--format=terse"])?;
            let names = listed.lines().filter_map(|line| line.strip_suffix(": test"));
            scenarios
                .extend(names.map(|name| Scenario { program: program.into(), name: name.into() }));
        }
    }
    ensure!(!scenarios.is_empty(), "cargo lists no test in {}", directory.display());
    Ok(scenarios)
}

/// The scenarios that have not been played, the next one first.
#[derive(Debug)]
struct Waiting<'a> {
    scenarios: Vec<&'a Scenario>,
    times_usual: u32,
    begun: usize,
}

impl<'a> Waiting<'a> {
    fn new(all: &'a [Scenario], commit: u64, times_usual: u32) -> Self {
        let mut scenarios: Vec<_> =
            all.iter().filter(|scenario| !TOO_LONG.contains(&scenario.program.as_str())).collect();
        scenarios.sort_by_cached_key(|scenario| {
            let mut hasher = DefaultHasher::new();
            (commit, scenario).hash(&mut hasher);
            hasher.finish()
        });
        Self { scenarios, times_usual, begun: 0 }
    }

    /// The next one that fits into the time left. The first may be any, so that the longest has its
    /// turn on the slowest host too; up to [`FEWEST`], short ones need no time.
    fn next(&mut self, left: Duration) -> Option<&'a Scenario> {
        let fits = |scenario: &&Scenario| {
            let installs = INSTALL.contains(&scenario.program.as_str());
            let usual = if installs { INSTALLING } else { USUAL };
            self.begun == 0 || self.begun < FEWEST && !installs || usual * self.times_usual <= left
        };
        let place = self.scenarios.iter().position(fits)?;
        self.begun += 1;
        Some(self.scenarios.remove(place))
    }
}

/// Plays some of the scenarios by `run`.
///
/// # Errors
/// One has failed; the others were played all the same.
pub(super) fn play(
    all: &[Scenario],
    times_usual: u32,
    run: impl Fn(&Scenario) -> Result<()>,
) -> Result<()> {
    let mut waiting = Waiting::new(all, commit_number()?, times_usual);
    let (began, time) = (Instant::now(), SHARE.min(OVER_AT.saturating_sub(age()?)));
    let mut failed = Vec::new();
    while let Some(scenario) = waiting.next(time.saturating_sub(began.elapsed())) {
        if run(scenario).is_err() {
            failed.push(scenario.name.as_str());
        }
    }
    eprintln!(
        "    {} of {} scenarios on virtual machines in {} s; all of them: cargo xtask test vm",
        waiting.begun,
        all.len(),
        began.elapsed().as_secs()
    );
    ensure!(failed.is_empty(), "failed on virtual machines, see above: {}", failed.join(", "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn scenarios() -> Vec<Scenario> {
        let all = [("cluster", "cut"), ("package", "purge"), ("units", "all"), ("nfs", "lock")];
        all.map(|(program, name)| Scenario { program: program.into(), name: name.into() }).into()
    }

    #[test]
    fn without_time_three_are_played_and_each_is_the_first_for_some_commit() {
        let all = scenarios();
        let first = |commit| {
            let mut waiting = Waiting::new(&all, commit, 2);
            let played: Vec<_> = std::iter::from_fn(|| waiting.next(Duration::ZERO)).collect();
            assert_eq!(played.len(), 3);
            assert!(played[1..].iter().all(|scenario| scenario.program != "package"));
            played[0].name.as_str()
        };
        assert_eq!((0..50).map(first).collect::<BTreeSet<_>>().len(), all.len());
    }

    #[test]
    fn what_would_take_too_long_on_this_host_is_passed_over() {
        let all = scenarios();
        let rest = |times_usual| {
            let mut waiting = Waiting { begun: FEWEST, ..Waiting::new(&all, 7, times_usual) };
            let played = std::iter::from_fn(|| waiting.next(INSTALLING));
            played.map(|scenario| scenario.name.as_str()).collect::<BTreeSet<_>>()
        };
        assert_eq!(rest(1), ["all", "cut", "lock", "purge"].into());
        assert_eq!(rest(2), ["all", "cut", "lock"].into());
        assert_eq!(rest(3), [].into());
    }
}
