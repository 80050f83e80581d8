//! Each job of a role is cancelled, or its node loses power, between the work of a step and its record.
//! A client writes all the time.

use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_vmlab::cluster::{TIMEOUT, WITNESS};
use wolfpack_vmlab::guide::tell;
use wolfpack_vmlab::mirror::power_on;
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, Debian, roles};

/// After these four, node a is a plain server again.
const JOBS: [&str; 4] = [
    "create service app --address 10.77.0.60/24 --disk lab --set unit=ledger81 --set data=/srv/81 --set check=tcp:81 --existing-data replace",
    "add app ledger82.service --set data=/srv/82 --set check=tcp:82 --existing-data replace",
    "set app --address 10.77.0.61/24 --set data=/srv/81,/srv/more --existing-data replace --yes",
    "remove app --to a --yes",
];
const START: &[(&str, &str)] =
    &[("a b", "install_ledgers"), ("a", "start_ledgers"), (WITNESS, "keep_writing .2")];
/// The steps are divided among so many [rounds](xtask::turn).
const SHARES: u8 = 3;

/// Returns whether the job has had that step.
fn interrupt(cluster: &mut Cluster, job: &str, step: u64, cuts: bool) -> Result<bool> {
    cluster.nodes().try_for_each(|node| {
        node.sh(&format!("rm -f /run/paused /run/over; echo {step} > /run/pause")).map(drop)
    })?;
    cluster
        .lab
        .machine("a")
        .sh(&format!("setsid -f sh -c 'wolfpack role {job}; touch /run/over' > /dev/null 2>&1"))?;
    let paused = wolfpack_lab::clock::wait_for("the step", TIMEOUT, || {
        std::thread::sleep(Duration::from_millis(100));
        let has = |node: &str, file: &str| {
            cluster.lab.machine(node).sh(&format!("test -e /run/{file}")).is_ok()
        };
        let paused = ["a", "b"].into_iter().find(|node| has(node, "paused"));
        if paused.is_some() || has("a", "over") { Ok(paused) } else { Err("the job runs".into()) }
    })?;
    match paused {
        Some(node) if cuts => {
            cluster.lab.machine(&cluster.other(node)).sh("rm /run/pause")?;
            cluster.lab.machine_mut(node).power_cut()?;
            power_on(cluster, &[node])?;
            cluster.wait_members(&["a", "b"])?;
        }
        Some(node) => drop(cluster.wolfpack(node, "job cancel")?),
        None => {}
    }
    cluster.nodes().try_for_each(|node| node.sh("rm -f /run/pause").map(drop))?;
    let end = cluster.lab.machine("a").run_for("wolfpack job show 2>&1", TIMEOUT)?;
    println!(
        "role {job:.6}, step {step}, {paused:?}: {}",
        end.stdout.lines().next_back().unwrap_or_default()
    );
    ensure!(
        !end.stdout.contains("could not be undone") && (paused.is_some() || end.status == 0),
        "{}",
        end.stdout
    );
    tell(cluster, "ledgers", &[(WITNESS, "has_every_write"), ("a", "eventually is_at_home")])
        .inspect_err(|_| println!("{}", end.stdout))?;
    if end.status != 0 {
        cluster.long("a", &format!("role {job}"))?;
    }
    Ok(paused.is_some())
}

fn play(cuts: bool) -> Result<()> {
    let first = 1 + xtask::turn::round()? % u64::from(SHARES);
    with_cluster(
        &format!("interrupted-{first}-{cuts}"),
        roles::containers(Debian::Thirteen),
        |cluster| {
            let _disk = RoleDisk::attach(&mut cluster.lab)?;
            cluster.make_with_witness()?;
            tell(cluster, "ledgers", START)?;
            for step in (first..).step_by(SHARES.into()) {
                let hits = JOBS
                    .iter()
                    .map(|job| interrupt(cluster, job, step, cuts))
                    .collect::<Result<Vec<_>>>()?;
                if !hits.contains(&true) {
                    ensure!(step > 15, "no job has paused at step {step}");
                    break;
                }
            }
            Ok(())
        },
    )
}

#[test]
fn an_undo_brings_back_what_was_written_to_the_disk() -> Result<()> {
    with_cluster("undo", roles::containers(Debian::Thirteen), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        tell(cluster, "ledgers", START)?;
        for job in JOBS[..2].iter().filter_map(|job| job.split(" --set check").next()) {
            for cuts in [false, true] {
                tell(
                    cluster,
                    "ledgers",
                    &[
                        ("a", &format!("begin_with_a_wrong_check {job}")),
                        (WITNESS, "has_every_write; has_every_write"),
                    ],
                )?;
                if cuts {
                    cluster.lab.machine_mut("a").power_cut()?;
                    power_on(cluster, &["a"])?;
                    cluster.wait_members(&["a", "b"])?;
                }
                tell(cluster, "ledgers", &[("a", "cancel"), (WITNESS, "has_every_write")])?;
            }
            cluster.long("a", &format!("role {job}"))?;
        }
        Ok(())
    })
}

#[test]
fn by_a_cancellation() -> Result<()> {
    play(false)
}

#[test]
fn by_a_power_cut() -> Result<()> {
    play(true)
}
