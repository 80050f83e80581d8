//! The rules of mirrored disks, replicated servers and guests hold. Their mutants are hunted in `rules.rs`.

use wolfpack_sim::Rules;
use wolfpack_sim::mirror::{Tally, run};
use wolfpack_sim::replica::Overlooked;

#[test]
fn mirrors_hold_in_random_runs() {
    let mut tally = Tally::default();
    for seed in 0..500 {
        let outcome = run(seed, &Rules::ALL, false);
        assert_eq!(outcome.violation, None, "seed {seed}");
        tally += outcome.tally;
    }
    let reached = [tally.freezes, tally.freed, tally.resyncs, tally.choices, tally.lost_caches];
    assert!(!reached.contains(&0), "the runs are too tame: {tally}");
}

#[test]
fn a_copy_whose_flush_has_just_failed_is_not_the_source_of_a_repair() {
    let outcome = run(18_016_195_472_365_445, &Rules::ALL, true);
    assert!(outcome.lines.iter().any(|line| line.contains("record 8: Only(n2)")), "no repair");
    assert_eq!(outcome.violation, None);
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
    for seed in 0..seeds {
        wolfpack_sim::replica::run(seed, &Rules::ALL, None)
            .unwrap_or_else(|found| panic!("seed {seed}: {found}"));
    }
}

#[test]
fn a_driver_that_overlooks_a_restore_or_a_commit_loses_commits() {
    for overlooked in [Overlooked::Restore, Overlooked::Commit] {
        let run = |seed| wolfpack_sim::replica::run(seed, &Rules::ALL, Some(overlooked)).err();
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
