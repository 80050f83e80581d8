//! Mirrors on disks whose flushes are slow, fail or never end.

use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_vmlab::Cluster;
use wolfpack_vmlab::cluster::{GROUP, wait_for};
use wolfpack_vmlab::mirror::{
    Acknowledged, MOUNT, options, power_on, says, set_up, volume_groups, whole,
};
use wolfpack_vmlab::scenario::on_empty_cluster;

use super::equal;
use super::faults::{Fault, strike};

#[test]
fn flushes_are_slow_fail_or_never_end() -> Result<()> {
    on_empty_cluster("mirror_caches", options(2), |cluster| {
        volume_groups(cluster)?;
        let heard = set_up(cluster, "--size 32M --on a:vg0,b:vg0")?;
        heard.more(Some("a"))?;
        whole(cluster, ["a", "b"])?;
        // Node a is the owner until the blackout.
        the_standby_stops_and_fails_without_freezing_the_owner(cluster, &heard)?;
        a_commit_survives_a_blackout_after_which_the_standby_returns_first(cluster, &heard)?;
        cluster.lab.machine("b").local_disk().slow_flushes(Duration::ZERO);
        a_volume_that_hangs_is_given_up_like_one_that_fails(cluster, &heard)
    })
}

/// M7: `fdatasync` returns before the standby has flushed a block that was overwritten in place.
fn a_commit_survives_a_blackout_after_which_the_standby_returns_first(
    cluster: &mut Cluster,
    heard: &Acknowledged,
) -> Result<()> {
    cluster.long("a", "resource offline lines --wait")?;
    let commit = |word: &str| {
        let dd = "dd bs=4k count=1 iflag=fullblock oflag=direct conv=notrunc,fdatasync";
        cluster.lab.machine("a").sh(&format!("{dd} of={MOUNT}/log < <(yes {word})"))
    };
    commit("old")?;
    cluster.lab.machine("a").sh("sync")?;
    cluster.lab.machine("b").local_disk().slow_flushes(Duration::from_secs(6));
    commit("new")?;
    ["b", "a"].into_iter().try_for_each(|n| cluster.lab.machine_mut(n).power_cut().map(drop))?;
    let durable = std::fs::read(cluster.lab.machine("b").dir().join("local.raw"))?;
    let has = |word: &[u8]| durable.chunks(4096).any(|block| block.starts_with(word));
    ensure!(has(b"old\nold\n") && !has(b"new\nnew\n"), "the standby has flushed in time");

    power_on(cluster, &["b"])?;
    let status = wait_for("b to serve or to wait", || {
        let out = cluster.lab.machine("b").run(&format!("cat {MOUNT}/log || wolfpack status"));
        let said = out.map_err(|e| format!("{e:#}"))?.stdout;
        if said.contains("in doubt") || said.starts_with("old") { Ok(said) } else { Err(said) }
    })?;
    ensure!(!status.starts_with("old"), "b serves without the last commit");
    println!("{status}");

    power_on(cluster, &["a"])?;
    whole(cluster, ["a", "b"])?;
    cluster.long("a", &format!("group online {GROUP} --wait"))?;
    let log = cluster.lab.machine(&heard.more(None)?).read(&format!("{MOUNT}/log"))?;
    ensure!(log.starts_with("new"), "the last commit is lost");
    equal(cluster)
}

/// M9: DRBD never completes a flush that ends while the device is frozen, so the owner must not freeze.
fn the_standby_stops_and_fails_without_freezing_the_owner(
    cluster: &mut Cluster,
    heard: &Acknowledged,
) -> Result<()> {
    let restart_standby = |cluster: &Cluster| {
        cluster.lab.machine("b").sh("systemctl stop wolfpack-mirror")?;
        heard.more(Some("a"))?;
        cluster.lab.machine("b").sh("systemctl start wolfpack-mirror")
    };
    cluster.lab.machine("a").local_disk().slow_flushes(Duration::from_millis(200));
    for _ in 0..2 {
        restart_standby(cluster)?;
        whole(cluster, ["a", "b"])?;
    }
    strike(cluster, heard, Fault::StandbysDiskFails)?;
    cluster.lab.machine("a").local_disk().slow_flushes(Duration::ZERO);

    cluster.lab.machine("a").sh("systemctl stop wolfpack-mirror")?;
    println!("{}", says(cluster, "b", "status", "does not answer")?);
    restart_standby(cluster)?;
    cluster.lab.machine("a").sh("systemctl start wolfpack-mirror")?;
    whole(cluster, ["a", "b"])?;

    let b = cluster.lab.machine("b");
    b.sh("dmesg --clear")?;
    b.local_disk().fail_a_flush();
    wait_for("the copy to be made anew after a failed flush", || {
        b.sh("dmesg | grep 'Resync done'").map_err(|e| format!("{e:#}"))
    })?;
    ensure!(b.sh("dmesg")?.contains("write ordering: drain"), "another request has failed");
    whole(cluster, ["a", "b"])?;
    equal(cluster)?;

    let spoil = "dd if=/dev/urandom of=/dev/vg0/wolfpack-data bs=4k seek=8000 count=2";
    b.sh(&format!("{spoil} oflag=direct conv=fsync"))?;
    says(cluster, "a", "disk verify data", "differ in 8.0 KiB")?;
    cluster.long("a", "disk choose data --keep a --yes")?;
    whole(cluster, ["a", "b"])?;
    equal(cluster)?;

    let log = cluster.lab.machine("a").sh("dmesg")?;
    ensure!(!log.contains("susp( 0 -> 1 )"), "the owner was frozen: {log}");
    heard.check(cluster)
}

/// M10.
fn a_volume_that_hangs_is_given_up_like_one_that_fails(
    cluster: &mut Cluster,
    heard: &Acknowledged,
) -> Result<()> {
    for fault in [Fault::StandbysDiskHangs, Fault::OwnersDiskHangs] {
        heard.figures();
        strike(cluster, heard, fault)?;
        println!("{fault:?}: no line for {:.1?}", heard.figures().1);
    }
    heard.check(cluster)?;
    equal(cluster)
}
