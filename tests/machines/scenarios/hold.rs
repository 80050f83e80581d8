//! The hold (P13) with real gates, DRBD and systemd, under a PostgreSQL that commits.

use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::cluster::{Array, GROUP, Path, QUORUM_BYTES, wait_for};
use wolfpack_vmlab::mirror::{MOUNT, options, set_up, volume_groups, whole};
use wolfpack_vmlab::postgres::{Postgres, RunAs};
use wolfpack_vmlab::scenario::on_empty_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, LabOptions};

const WIRES: [Wire; 3] = [Wire::Private, Wire::Public, Wire::Storage];

/// Keeps the processor busy, and gives the guard a long process table to read.
const BUSY: &str = "systemd-run -qu busy -p Type=forking perl -e \
                    'for (1..200) { fork or sleep } fork and exit; 1 while 1'";

fn on_a_shared_disk(
    name: &str,
    array: Array,
    body: fn(&Cluster, &Postgres) -> Result<()>,
) -> Result<()> {
    let lab = LabOptions { luns: vec![QUORUM_BYTES, 128 << 20], ..LabOptions::default() };
    let options = ClusterOptions { data: Path::Kernel, array, lab, ..ClusterOptions::default() };
    on_empty_cluster(name, options, |cluster| {
        // The default of open-iscsi. The lab's is shorter than the blips.
        let patient = "echo 120 | tee /sys/class/iscsi_session/*/recovery_tmo";
        cluster.nodes().into_iter().try_for_each(|node| node.sh(patient).map(drop))?;
        cluster.make_file_system("ext4", MOUNT)?;
        cluster.wolfpack("a", &format!("group online {GROUP}"))?;
        let postgres = Postgres::start(cluster, &cluster.wait_online("a", GROUP)?, RunAs::Unit)?;
        postgres.check()?;
        body(cluster, &postgres)
    })
}

fn is_held(cluster: &Cluster, node: &str) -> Result<()> {
    cluster.wait_status(node, "a hold", |s| s.held_ms).map(drop)
}

/// Prints the length of the owner's lease, which with default times depends on the host's delays.
fn say_lease(cluster: &Cluster, owner: &str) -> Result<()> {
    println!("{owner}: {:?}", cluster.status(owner)?.groups[0].failover);
    Ok(())
}

/// No packet passes anywhere, for longer each time. The last blip outlasts any lease.
fn blips(cluster: &Cluster, postgres: &Postgres) -> Result<()> {
    let (owner, started) = (cluster.wait_online("a", GROUP)?, postgres.started()?);
    for seconds in [1, 3, 10, 30] {
        say_lease(cluster, &owner)?;
        WIRES.into_iter().try_for_each(|wire| cluster.lab.switch.fail(wire, true))?;
        std::thread::sleep(Duration::from_secs(seconds));
        if seconds == 30 {
            is_held(cluster, &owner)?;
        }
        WIRES.into_iter().try_for_each(|wire| cluster.lab.switch.fail(wire, false))?;
        let commits = postgres.check()?;
        cluster.wait_members(&["a", "b"])?;
        ensure!(postgres.started()? == started, "a blip of {seconds} s has restarted the server");
        println!("{seconds} s: the same server, {commits} commits");
    }
    Ok(())
}

/// Cuts a node off from its peer and the clients, but not from its disks, and waits until it is held.
/// The other node leads and has reserved the witness, so it wins.
fn cut_off(cluster: &Cluster, node: &str) -> Result<()> {
    say_lease(cluster, node)?;
    cables(cluster, node, false)?;
    is_held(cluster, node)
}

fn cables(cluster: &Cluster, node: &str, up: bool) -> Result<()> {
    [Wire::Private, Wire::Public]
        .into_iter()
        .try_for_each(|w| cluster.lab.switch.cable(node, w, up))
}

/// Moves the group to the node that does not lead, and returns that node.
fn follower(cluster: &Cluster, postgres: &Postgres) -> Result<String> {
    let leader = cluster.wait_status("a", "a leader", |s| Some(s.view.as_ref()?.leader.clone()))?;
    let node = cluster.other(&leader);
    if cluster.wait_online("a", GROUP)? != node {
        cluster.long("a", &format!("group move {GROUP} --to {node} --wait=200"))?;
    }
    postgres.check()?;
    Ok(node)
}

/// The excluded owner keeps a group that waits for it, under a new instance of its service.
fn is_inherited(cluster: &Cluster, postgres: &Postgres) -> Result<()> {
    let node = follower(cluster, postgres)?;
    let (started, instance) = (postgres.started()?, cluster.status(&node)?.incarnation);
    cluster.wolfpack("a", &format!("group set {GROUP} --patience 10m"))?;
    cut_off(cluster, &node)?;
    cluster.wait_members(&[&cluster.other(&node)])?;
    cables(cluster, &node, true)?;
    postgres.check()?;
    cluster.wait_members(&["a", "b"])?;
    ensure!(cluster.wait_online(&node, GROUP)? == node, "the group has moved");
    ensure!(cluster.status(&node)?.incarnation > instance, "the node was not excluded");
    postgres.check()?;
    ensure!(postgres.started()? == started, "the heir has restarted the server");
    cluster.wolfpack("a", &format!("group set {GROUP} --patience 0")).map(drop)
}

fn is_dead_on(cluster: &Cluster, node: &str) -> Result<()> {
    wait_for("the held server and its gate to be gone", || {
        let look = "! grep -qs postgres /proc/[0-9]*/comm && ! test -e /dev/mapper/wolfpack-data";
        cluster.lab.machine(node).sh(look).map(drop).map_err(|e| format!("{e:#}"))
    })
}

/// Not on tgt, which forgets a registration with its session.
#[test]
fn postgresql_on_a_shared_disk_rides_through_blips() -> Result<()> {
    on_a_shared_disk("hold_blips", Array::Lio, |cluster, postgres| {
        blips(cluster, postgres)?;
        is_inherited(cluster, postgres)
    })
}

#[test]
fn postgresql_on_a_mirror_rides_through_blips() -> Result<()> {
    on_empty_cluster("hold_mirror", options(2), |cluster| {
        volume_groups(cluster)?;
        let heard = set_up(cluster, "--size 128M --on a:vg0,b:vg0")?;
        let postgres = Postgres::start(cluster, &heard.more(None)?, RunAs::Application)?;
        postgres.check()?;
        whole(cluster, ["a", "b"])?;
        blips(cluster, &postgres)?;
        whole(cluster, ["a", "b"])?;
        // So that a thorough check falls between the mirror's freeze and the hold.
        cluster.wolfpack("a", "resource set data --is-alive-ms 5000")?;
        is_inherited(cluster, &postgres)?;
        whole(cluster, ["a", "b"])?;
        let node = follower(cluster, &postgres)?;
        cut_off(cluster, &node)?;
        postgres.check()?;
        cables(cluster, &node, true)?;
        is_dead_on(cluster, &node)?;
        whole(cluster, ["a", "b"])?;
        postgres.check()?;
        heard.check(cluster)
    })
}

/// The held node is busy, has dirty pages and still reaches the array. Its kernel counts what it sends there.
#[test]
fn a_held_node_that_is_replaced_writes_nothing() -> Result<()> {
    on_a_shared_disk("hold_replaced", Array::Tgt, |cluster, postgres| {
        for guard_dies in [false, true] {
            let node = follower(cluster, postgres)?;
            let machine = cluster.lab.machine(&node);
            let gate = "/sys/block/$(basename $(readlink -f /dev/wolfpack/data))";
            let disk = machine.sh(&format!("ls {gate}/slaves"))?;
            let writes =
                || machine.sh(&format!("set -- $(cat /sys/block/{}/stat); echo $7", disk.trim()));
            machine.sh(&format!(
                "systemd-run -q sh -c 'while date >> {MOUNT}/dirty; do sleep 0.2; done'"
            ))?;
            machine.sh(BUSY)?;
            cut_off(cluster, &node)?;
            wait_for("the gate to be suspended", || {
                let look = format!("grep -q 1 {gate}/dm/suspended");
                machine.sh(&look).map(drop).map_err(|e| format!("{e:#}"))
            })?;
            machine.sh("systemctl stop busy")?;
            let before = writes()?;
            machine.sh("systemd-run -q sync")?;
            if guard_dies {
                machine.sh("systemctl kill --kill-whom=main -s KILL wolfpack-guard")?;
                is_dead_on(cluster, &node)?;
            }
            postgres.check()?;
            cables(cluster, &node, true)?;
            cluster.wait_members(&["a", "b"])?;
            is_dead_on(cluster, &node)?;
            ensure!(writes()? == before, "the held node has written: {before}, {}", writes()?);
            postgres.check()?;
        }
        Ok(())
    })
}
