//! The rules of mirrored disks, replicated servers and guests hold. Their mutants are hunted in `rules.rs`.

use wolfpack_sim::Rules;
use wolfpack_sim::mirror::{Tally, run};
use wolfpack_sim::replica::{self, Kind, Overlooked};
use wolfpack_types::Rule;

#[test]
fn mirrors_hold_in_random_runs() {
    let mut tally = Tally::default();
    for seed in 0..500 {
        let outcome = run(seed, &Rules::ALL, false);
        assert_eq!(outcome.violation, None, "seed {seed}");
        tally += outcome.tally;
    }
    let reached = [
        tally.freezes,
        tally.freed,
        tally.resyncs,
        tally.choices,
        tally.lost_caches,
        tally.differences,
    ];
    assert!(!reached.contains(&0), "the runs are too tame: {tally}");
}

#[test]
fn a_copy_whose_flush_has_just_failed_is_not_the_source_of_a_repair() {
    let outcome = run(18_016_195_472_365_445, &Rules::ALL, true);
    assert!(outcome.lines.iter().any(|line| line.contains("record 8: Only(n2)")), "no repair");
    assert_eq!(outcome.violation, None);
}

/// The owner releases the disk without an unmount, and the standby loses power before its flush. Only a
/// comparison makes the copies equal again.
#[test]
fn the_last_write_of_a_killed_writer_is_no_safer_than_an_acknowledged_one() {
    let outcome = run(36_177_471_467_847_588, &Rules::ALL, false);
    assert_eq!((outcome.violation, outcome.tally.written_off), (None, 1));
    assert_ne!(outcome.tally.differences, 0);
}

#[test]
fn the_same_mirror_seed_gives_the_same_run() {
    let [told, again] = [7, 7].map(|seed| run(seed, &Rules::ALL, true));
    assert_eq!(told.lines, again.lines);
    assert!(told.lines.len() > 100);
    assert_eq!(told.digest, run(7, &Rules::ALL, false).digest);
    assert_ne!(told.digest, run(8, &Rules::ALL, false).digest);
}

#[test]
fn replicated_servers_hold_in_random_runs() {
    let seeds =
        std::env::var("WOLFPACK_REPLICA_SEEDS").map_or(1000, |count| count.parse().unwrap());
    for (seed, kind) in (0..seeds).flat_map(|seed| Kind::ALL.map(|kind| (seed, kind))) {
        replica::run(seed, kind, &Rules::ALL, None)
            .unwrap_or_else(|found| panic!("seed {seed}, {kind:?}: {found}"));
    }
}

/// Such was the keeper up to release 0.3.0.
#[test]
fn a_keeper_that_compares_no_copies_loses_commits_of_servers_that_forget() {
    let rules = Rules::without([Rule::ReplicaCompared, Rule::ReplicaSetAside]);
    let found = |kind| (0..300).find_map(|seed| replica::run(seed, kind, &rules, None).err());
    let invariants = Kind::ALL.map(|kind| found(kind).map(|found| &found.invariant[..6]));
    assert_eq!(invariants, [None, Some("P10.36"), Some("P10.47")]);
}

#[test]
fn a_driver_that_overlooks_a_restore_or_a_commit_loses_commits() {
    for overlooked in [Overlooked::Restore, Overlooked::Commit] {
        let run = |seed| replica::run(seed, Kind::Durable, &Rules::ALL, Some(overlooked)).err();
        let found = (0..1000).find_map(run);
        assert!(found.is_some_and(|found| found.invariant.starts_with("P10.36")), "{overlooked:?}");
    }
}

#[test]
fn guests_hold_in_random_runs() {
    for seed in 0..2000 {
        wolfpack_sim::guest::run(seed, &Rules::ALL)
            .unwrap_or_else(|found| panic!("seed {seed}: {found}"));
    }
}
