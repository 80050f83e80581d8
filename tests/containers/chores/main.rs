//! A careless administrator. From a seed, faults are mixed with what people do to servers, while three
//! judges watch from outside. `docs/internals/testing.md` says how to add a chore.

mod catalogue;
mod judges;
mod planted;
mod sink;
mod site;

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result};
use wolfpack_vmlab::Debian;
use wolfpack_vmlab::draw::{Dice, number};
use wolfpack_vmlab::scenario::with_cluster;

use crate::catalogue::{DRIFTS, FAULTS, Fault, HISTORIES};
use crate::site::{NODES, Site};

/// Of a fixed seed.
const ROUNDS: u32 = 2;
const CHORES_IN_A_ROUND: u32 = 4;
/// The fixed seeds do without Docker, libvirt and copies of machines, which would take minutes of every run.
const FIRST_FULL: u64 = 3;
const MINUTES: u64 = 10;

#[test]
fn seed_1() -> Result<()> {
    play(1, false, |round, _| round < ROUNDS)
}

#[test]
fn seed_2() -> Result<()> {
    play(2, false, |round, _| round < ROUNDS)
}

#[test]
fn of_a_dba() -> Result<()> {
    play(5, true, |round, _| round < ROUNDS)
}

#[test]
#[ignore = "cargo xtask test chores"]
fn by_hand() -> Result<()> {
    let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
    let seed = number("WOLFPACK_SEED")?.unwrap_or(now);
    let minutes = number("WOLFPACK_MINUTES")?.unwrap_or(MINUTES);
    play(seed, std::env::var_os("WOLFPACK_DBA").is_some(), |round, played| {
        round == 0 || played.as_secs() / 60 < minutes
    })
}

fn play(seed: u64, is_dba: bool, goes_on: impl Fn(u32, Duration) -> bool) -> Result<()> {
    let debian = if seed.is_multiple_of(2) { Debian::oldest() } else { Debian::Thirteen };
    println!("seed {seed}, on {}", debian.codename());
    let (mut dice, mut drifts) = (Dice::new(seed), Dice::new(!seed));
    // Each history is on one node only, so the nodes are unlike.
    let mut histories = Vec::from(HISTORIES.map(|history| (dice.pick(&NODES), history)));
    histories.extend(NODES.map(|node| (node, "requires_a_feeder")));
    let mut options = site::options(debian, seed >= FIRST_FULL && !is_dba);
    if is_dba {
        options.lab.packages.push("pgbackrest");
        // Both nodes write into one repository.
        histories.retain(|(_, history)| *history != "has_other_user_numbers");
    }
    let mut rounds = |site: &mut Site<'_>| {
        let began = Instant::now();
        let mut rounds = (0..).take_while(|&round| goes_on(round, began.elapsed()));
        rounds.try_for_each(|number| {
            let standby = site.cluster.other(&site.cluster.wait_online("a", "proxy")?);
            site.chore(&standby, drifts.pick(&DRIFTS))?;
            site.chore(&standby, "mend_what_is_named")?;
            round(site, &mut dice)?;
            let owner = site.cluster.wait_online("a", "shop")?;
            let is_even = seed.wrapping_add(number.into()).is_multiple_of(2);
            site.chore(&owner, if is_even { "drill_own_failure" } else { "drill_the_database" })?;
            site.settle()
        })
    };
    let proxy = if seed.is_multiple_of(2) { "" } else { "--set everywhere=false" };
    let flag = if is_dba { " --dba" } else { "" };
    with_cluster(&format!("chores-{seed}"), options, |cluster| {
        Site::with(cluster, &histories, proxy, |site| {
            if is_dba { site.with_archive(rounds) } else { rounds(site) }
        })
    })
    .with_context(|| format!("to play it again: cargo xtask test chores --seed {seed}{flag}"))
}

/// What is drawn depends on the seed alone, never on the state of the cluster.
fn round(site: &mut Site<'_>, dice: &mut Dice) -> Result<()> {
    let mut chores = catalogue::chores(site.is_full, site.has_archive);
    for _ in 0..CHORES_IN_A_ROUND {
        let (chore, node) = (dice.pick(&chores), dice.pick(&NODES));
        let (fault, victim) = (dice.pick(FAULTS), dice.pick(&NODES));
        if dice.pick(&[true, false]) {
            site.chore(node, chore.name)?;
        } else if chore.goes_with(fault, node == victim) {
            site.during(fault, victim, |site| site.chore(node, chore.name))?;
        } else {
            site.chore(node, chore.name)?;
            site.settle()?;
            site.during(fault, victim, |_| Ok(()))?;
        }
        site.settle()?;
    }
    // What people and tools try on a node whose applications do not answer.
    chores.retain(|chore| chore.goes_with(Fault::Partition, true));
    let owner = site.cluster.wait_online("a", "worker")?;
    site.chore(&owner, "has_the_feeder; start_a_job")?;
    site.during(Fault::Partition, &owner, |site| {
        site.chore(&site.cluster.other(&owner), "has_the_feeder; start_a_job")?;
        (0..CHORES_IN_A_ROUND).try_for_each(|_| site.chore(&owner, dice.pick(&chores).name))?;
        site.boot_copy()
    })?;
    site.settle()?;
    if site.is_full {
        // This leaves writes of the sender in the owner's kernel.
        let owner = site.cluster.wait_online("a", "worker")?;
        site.during(Fault::AllCablesPulled, &owner, |site| {
            site.chore(&owner, dice.pick(&chores).name)
        })?;
        site.settle()?;
    }
    site.prove_failover(dice.pick(&site::GROUPS))
}
