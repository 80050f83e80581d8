//! Which scenarios on virtual machines are played in a run of everything. All of them would take too long, and hosts
//! differ in speed: so they are played in an order that the commit gives, as long as there is time.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use wolfpack_lab::step::{age, commit_number, output};

/// The scenarios, in nextest's language.
pub(crate) const ALL: &str = "package(wolfpack-vmlab) and kind(test)";

/// They get so much at most,
const SHARE: Duration = Duration::from_mins(10);
/// and end when the run, with its build, is so old: the other tests take about 11 of its 30 minutes.
const OVER_AT: Duration = Duration::from_mins(17);

/// What a scenario may take on a host of the usual speed.
const USUAL: Duration = Duration::from_secs(95);
/// What it may take if its machines install packages, as those of these programs do.
const INSTALLING: Duration = Duration::from_secs(260);
const INSTALL: [&str; 3] = ["package", "getting_started", "witness"];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Scenario<'a> {
    program: &'a str,
    name: &'a str,
}

/// Those that have not been played, the next one first.
#[derive(Debug)]
struct Waiting<'a> {
    scenarios: Vec<Scenario<'a>>,
    times_usual: u32,
    begun: usize,
}

impl<'a> Waiting<'a> {
    /// `list`: nextest's lines, each of a test program and a test.
    fn new(list: &'a str, commit: u64, times_usual: u32) -> Self {
        let lines = list.lines().filter_map(|line| line.split_once("::")?.1.split_once(' '));
        let mut scenarios: Vec<_> =
            lines.map(|(program, name)| Scenario { program, name }).collect();
        scenarios.sort_by_cached_key(|scenario| {
            let mut hasher = DefaultHasher::new();
            (commit, scenario).hash(&mut hasher);
            hasher.finish()
        });
        Self { scenarios, times_usual, begun: 0 }
    }

    /// The next one for which so much time is enough. The very first is played in any case: no run is without
    /// machines, and the longest scenario has its turn on the slowest host too.
    fn next(&mut self, left: Duration) -> Option<Scenario<'a>> {
        let fits = |scenario: &Scenario<'_>| {
            let usual = if INSTALL.contains(&scenario.program) { INSTALLING } else { USUAL };
            self.begun == 0 || usual * self.times_usual <= left
        };
        let place = self.scenarios.iter().position(fits)?;
        self.begun += 1;
        Some(self.scenarios.remove(place))
    }
}

/// Plays scenarios by `run`, which gets a filter of nextest.
///
/// # Errors
/// One has failed; the others were played all the same.
pub(crate) fn play(times_usual: u32, run: impl Fn(&str) -> Result<()>) -> Result<()> {
    let list = ["nextest", "list", "--workspace", "-E", ALL, "--message-format", "oneline"];
    let list = output("cargo", &list)?;
    let mut waiting = Waiting::new(&list, commit_number()?, times_usual);
    let all = waiting.scenarios.len();
    ensure!(all > 0, "nextest lists no scenario on virtual machines:\n{list}");
    let (began, time) = (Instant::now(), SHARE.min(OVER_AT.saturating_sub(age()?)));
    let mut failed = Vec::new();
    while let Some(Scenario { program, name }) = waiting.next(time.saturating_sub(began.elapsed()))
    {
        if run(&format!("{ALL} and binary(={program}) and test(={name})")).is_err() {
            failed.push(name);
        }
    }
    eprintln!(
        "    {} of {all} scenarios on virtual machines in {} s; all of them: cargo xtask test vm",
        waiting.begun,
        began.elapsed().as_secs()
    );
    ensure!(failed.is_empty(), "failed on virtual machines, see above: {}", failed.join(", "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const LIST: &str =
        "wolfpack-vmlab::cluster cut\nwolfpack-vmlab::package purge\nwolfpack-vmlab::units all\n";

    #[test]
    fn without_time_one_is_played_and_each_is_that_one_for_some_commit() {
        let only = |commit| {
            let mut waiting = Waiting::new(LIST, commit, 2);
            let first = waiting.next(Duration::ZERO).unwrap();
            assert_eq!(waiting.next(Duration::ZERO), None);
            first.name
        };
        assert_eq!((0..50).map(only).collect::<BTreeSet<_>>(), ["all", "cut", "purge"].into());
    }

    #[test]
    fn what_would_take_too_long_on_this_host_is_passed_over() {
        let rest = |times_usual| {
            let mut waiting = Waiting { begun: 1, ..Waiting::new(LIST, 7, times_usual) };
            let played = std::iter::from_fn(|| waiting.next(INSTALLING));
            played.map(|scenario| scenario.name).collect::<BTreeSet<_>>()
        };
        assert_eq!(rest(1), ["all", "cut", "purge"].into());
        assert_eq!(rest(2), ["all", "cut"].into());
        assert_eq!(rest(3), [].into());
    }
}
