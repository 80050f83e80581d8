//! Mirrored disks (P12) in a small world of their own: the real keepers of two nodes against a model of DRBD 8.4, one
//! record with compare-and-swap, and a group with a lease. The core is not in it.
//!
//! The same seed gives the same run. `wolfpack-sim --mirror` and the tests drive it.

mod checks;
mod drbd;
mod driver;
mod faults;
mod meeting;
mod owner;
mod volume;
mod world;

use std::fmt;

use wolfpack_types::Rules;

use self::world::World;
use crate::invariants::Violation;

const FAULTS_MS: u64 = 40_000;
/// A keeper waits up to ten minutes before it tries a failed volume again.
const HEAL_MS: u64 = 900_000;
/// How long a healed mirror must stay so: longer than any fault lasts and any request is late.
const STEADY_MS: u64 = 13_000;

/// What has happened, in one run or many.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub faults: u64,
    /// Gates that were opened.
    pub starts: u64,
    /// That were acknowledged.
    pub writes: u64,
    pub freezes: u64,
    /// Volumes that a guard has detached.
    pub freed: u64,
    pub resyncs: u64,
    pub choices: u64,
    /// Power cuts that took an acknowledged write from the standby's cache.
    pub lost_caches: u64,
    /// Those of them beside which the owner lost its volume, or released the disk without an unmount.
    pub written_off: u64,
    /// Comparisons that have found blocks to repair.
    pub differences: u64,
    /// Only good copies that became the target by a connection that was ordered before the record.
    pub surprised: u64,
}

impl std::ops::AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.faults += other.faults;
        self.starts += other.starts;
        self.writes += other.writes;
        self.freezes += other.freezes;
        self.freed += other.freed;
        self.resyncs += other.resyncs;
        self.choices += other.choices;
        self.lost_caches += other.lost_caches;
        self.written_off += other.written_off;
        self.differences += other.differences;
        self.surprised += other.surprised;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { faults, starts, writes, freezes, freed, resyncs, choices, .. } = self;
        let Self { lost_caches, written_off, differences, surprised, .. } = self;
        write!(
            f,
            "{faults} faults, {starts} starts, {writes} writes, {freezes} freezes, {freed} freed by \
             the guard, {resyncs} resynchronisations, {choices} choices of a person\n\
             {lost_caches} acknowledged writes lost from the standby's cache, {written_off} of them \
             beyond the guarantee; {differences} comparisons with differences; {surprised} good copies \
             overwritten before they knew the record"
        )
    }
}

/// How a run ended.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub tally: Tally,
    pub violation: Option<Violation>,
    /// Of everything that happened, in order.
    pub digest: u64,
    /// The story, where it was wanted.
    pub lines: Vec<String>,
}

/// Runs a seed under these rules: a new mirror, faults, and the time to heal.
#[must_use]
pub fn run(seed: u64, rules: &Rules, story: bool) -> Outcome {
    let mut world = World::new(seed, rules, story);
    let params = world.params.clone();
    world.say(|| format!("{params:?}"));
    world.begin();
    world.run_until(FAULTS_MS);
    world.calm = true;
    world.say(|| "no more faults".into());
    let healed = heals(&mut world);
    world.check_end(healed);
    Outcome {
        tally: world.ledger.tally,
        violation: world.ledger.violation,
        digest: world.story.digest(),
        lines: world.story.lines().to_vec(),
    }
}

fn heals(world: &mut World) -> bool {
    let (mut troubled, mut writes) = (FAULTS_MS, world.ledger.tally.writes);
    for now in (FAULTS_MS..FAULTS_MS + HEAL_MS).step_by(1000) {
        world.run_until(now);
        if world.ledger.violation.is_some() {
            break;
        }
        if world.ledger.diverged && world.record.choice.is_none() {
            let n = world.dice.index(2);
            world.consider(n);
        }
        if !world.is_healed() {
            (troubled, writes) = (now, world.ledger.tally.writes);
        } else if now >= troubled + STEADY_MS && world.ledger.tally.writes > writes {
            return true;
        }
    }
    false
}
