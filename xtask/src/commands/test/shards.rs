//! Shares the scenarios among the runs of CI, by the durations in `tests/durations.txt`.
//!
//! The tests stand in one row, by lab and name, which is cut into pieces of equal time. So a shard needs few
//! images, and a new test moves only those at the cuts to another shard.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result};
use xtask::step::root;

use super::part::Part;

const FILE: &str = "tests/durations.txt";

/// Tests that take turns with those of other stages.
#[derive(Debug)]
pub(super) struct Stage {
    pub(super) name: &'static str,
    pub(super) at_once: usize,
    /// Assumed for a test whose duration is not recorded.
    pub(super) usual_seconds: u64,
    pub(super) parts: Vec<Part>,
}

/// Seconds by the name of a test.
#[derive(Debug)]
pub(super) struct Durations(BTreeMap<String, u64>);

impl Durations {
    pub(super) fn read() -> Result<Self> {
        let text = fs::read_to_string(root().join(FILE)).context(FILE)?;
        let entry = |line: &str| {
            let (seconds, name) = line.trim_start().split_once(' ')?;
            Some((name.to_owned(), seconds.parse().ok()?))
        };
        let entries = text.lines().map(|line| {
            entry(line).with_context(|| format!("{FILE}: '{line}' is not 'SECONDS TEST'"))
        });
        entries.collect::<Result<_>>().map(Self)
    }

    /// Writes the durations of these tests: as just measured, or else as before.
    pub(super) fn write(
        &self,
        names: &[String],
        measured: impl Fn(&str) -> Option<u64>,
    ) -> Result<()> {
        let mut text = String::new();
        for name in names {
            if let Some(seconds) = measured(name).or_else(|| self.0.get(name).copied()) {
                text += &format!("{seconds:4} {name}\n");
            }
        }
        fs::write(root().join(FILE), text).context(FILE)
    }

    pub(super) fn seconds(&self, part: &Part, usual: u64) -> u64 {
        self.0.get(&part.name).copied().unwrap_or(usual)
    }

    /// What each test of a stage adds to the time of a run, in milliseconds.
    fn costs(&self, stage: &Stage) -> Vec<u64> {
        let cost =
            |part| self.seconds(part, stage.usual_seconds).max(1) * 1000 / stage.at_once as u64;
        stage.parts.iter().map(cost).collect()
    }

    /// The expected time of these stages on two cores.
    pub(super) fn minutes(&self, stages: &[Stage]) -> u64 {
        stages.iter().flat_map(|stage| self.costs(stage)).sum::<u64>() / 60_000
    }

    /// Leaves only the tests of one shard, counted from 0.
    pub(super) fn keep_shard(&self, stages: &mut [Stage], shard: u64, shards: u64) {
        let total: u64 = stages.iter().flat_map(|stage| self.costs(stage)).sum();
        let mut before = 0;
        for stage in stages {
            let mut costs = self.costs(stage).into_iter();
            stage.parts.retain(|_| {
                let cost = costs.next().unwrap_or_default();
                let middle = before + cost / 2;
                before += cost;
                middle * shards / total == shard
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stages() -> [Stage; 2] {
        [("quick", 4, 0..40), ("slow", 1, 40..52)].map(|(name, at_once, numbers)| Stage {
            name,
            at_once,
            usual_seconds: 120,
            parts: numbers.map(|n| Part::new(&format!("t{n}"), "true", &[])).collect(),
        })
    }

    #[test]
    fn the_shards_have_every_test_once_and_take_equally_long() {
        let durations =
            Durations([("t45".into(), 360), ("t3".into(), 0), ("gone".into(), 9999)].into());
        let names = |stages: [Stage; 2]| stages.into_iter().flat_map(|s| s.parts).map(|p| p.name);
        let mut played = Vec::new();
        for shard in 0..4 {
            let mut stages = stages();
            durations.keep_shard(&mut stages, shard, 4);
            assert!((10..=14).contains(&durations.minutes(&stages)), "{stages:?}");
            played.extend(names(stages));
        }
        assert_eq!(played, Vec::from_iter(names(stages())));
    }

    #[test]
    fn the_recorded_durations_can_be_read() {
        assert!(Durations::read().unwrap().0.len() > 20);
    }
}
