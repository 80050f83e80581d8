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

/// Seeds that once broke an invariant, and what they found.
pub const REGRESSIONS: &[(u64, &str)] = &[
    (1, "P10.28: the mark of a volume that failed before the first synchronisation stayed"),
    (14, "P10.25: a generation was begun on a record that was old"),
    (155, "P10.23: without suspend-io a write was acknowledged that only a failed volume had"),
    (187, "P10.23: the keeper resumed a device without a volume below a living writer"),
    (423, "P10.28: a keeper was killed while it attached, and its note hid later failures"),
    (527, "P10.28: the choice of a copy that was primary was never taken"),
    (
        815,
        "P10.25: a secondary without a volume believed an old peer that called itself up to date",
    ),
    (1255, "P10.25: a frozen primary met a restarted peer, and began a generation unasked"),
    (1993, "P10.25: a primary that the guard had detached made its peer begin a generation"),
    (
        5_014_138,
        "P10.26: the second window, with both volumes failed: no split brain keeps the write",
    ),
    (
        2_407_346_876_437_252,
        "P10.28: the forced promotion of a chosen copy left it unrelated to the other",
    ),
];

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
    /// Nodes that died between an error of their disk and its mark.
    pub disk_windows: u64,
    /// Frozen primaries that met a restarted peer before their keeper could disconnect.
    pub freeze_windows: u64,
    /// Copies that served without writes which were acknowledged in either window, and writes that no good copy got.
    pub window_losses: u64,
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
        self.disk_windows += other.disk_windows;
        self.freeze_windows += other.freeze_windows;
        self.window_losses += other.window_losses;
        self.surprised += other.surprised;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { faults, starts, writes, freezes, freed, resyncs, choices, .. } = self;
        let Self { disk_windows, freeze_windows, window_losses, surprised, .. } = self;
        write!(
            f,
            "{faults} faults, {starts} starts, {writes} writes, {freezes} freezes, {freed} freed by \
             the guard, {resyncs} resynchronisations, {choices} choices of a person\n\
             excused: {disk_windows} deaths before the mark of a disk error, {freeze_windows} \
             meetings of a frozen primary, {window_losses} losses by these; {surprised} good \
             copies overwritten before they knew the record"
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
        if world.ledger.needs_person() && world.record.choice.is_none() {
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
