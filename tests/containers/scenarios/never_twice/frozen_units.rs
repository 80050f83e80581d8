//! systemd 257 neither stops nor starts a unit that has died while it was frozen, or being thawed.

use anyhow::{Result, ensure};
use wolfpack_vmlab::mirror::says;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian};

use super::{WORKER, make_cluster, plug, ran_once, workers, write_unit};

/// A unit and its component.
const WORKERS: usize = 2;

/// The guard answers a thaw with a kill. This thaw is so slow that the unit dies before its end.
const SLOW_THAW: &str = include_str!("../../../lab/machines/container/slow_thaw.py");

#[test]
fn no_unit_keeps_its_node_out_of_the_cluster() -> Result<()> {
    with_cluster("frozen-units", ClusterOptions::containers().on(&[Debian::Thirteen]), |cluster| {
        create(cluster)?;
        for (held, other) in [("a", "b"), ("b", "a")] {
            a_thaw_that_meets_the_kill_leaves_no_unit_frozen(cluster, held, other)?;
        }
        a_frozen_unit_is_stopped_on_request(cluster)?;
        a_unit_that_died_frozen_only_sends_its_group_elsewhere(cluster)?;
        ran_once(cluster)
    })
}

fn create(cluster: &mut Cluster) -> Result<()> {
    make_cluster(cluster)?;
    write_unit(cluster, "part", "ExecStart=worker part\n[Unit]\nPartOf=main.service\n[Service]")?;
    write_unit(cluster, "main", "ExecStart=worker main\n[Unit]\nWants=part.service\n[Service]")?;
    for machine in cluster.nodes() {
        machine.write("/usr/local/bin/worker", WORKER.as_bytes())?;
        machine.write("/slow_thaw.py", SLOW_THAW.as_bytes())?;
        machine.sh("chmod 755 /usr/local/bin/worker")?;
    }
    cluster.shown(
        "a",
        "wolfpack resource create main --group work --type generic-service --set unit=main
        wolfpack group online work --wait",
    )?;
    workers(cluster, "a", WORKERS)?;
    cluster.wait_witness()
}

fn a_thaw_that_meets_the_kill_leaves_no_unit_frozen(
    cluster: &Cluster,
    held: &str,
    other: &str,
) -> Result<()> {
    cluster.lab.switch.unplug_all(held)?;
    workers(cluster, other, WORKERS)?;
    cluster.shown(held, "timeout 20 python3 /slow_thaw.py")?;
    workers(cluster, held, 0)?;
    let states = cluster.shown(held, "systemctl show -P FreezerState main part | sort -u")?;
    ensure!(states.trim() == "running", "systemd has units that are {states}");
    plug(cluster, held)?;
    cluster.wait_members(&["a", "b"])?;
    cluster.wait_witness()
}

fn a_frozen_unit_is_stopped_on_request(cluster: &Cluster) -> Result<()> {
    cluster.shown(
        "a",
        "systemctl freeze main part
        wolfpack group offline work --wait
        pgrep -x worker && exit 1
        wolfpack group online work --wait",
    )?;
    workers(cluster, "a", WORKERS).map(drop)
}

fn a_unit_that_died_frozen_only_sends_its_group_elsewhere(cluster: &Cluster) -> Result<()> {
    cluster.shown("a", "systemctl freeze main part; systemctl kill -s KILL wolfpackd")?;
    workers(cluster, "b", WORKERS)?;
    cluster.wait_members(&["a", "b"])?;
    let state = cluster.shown("a", "systemctl show -P FreezerState part")?;
    ensure!(state.trim() == "frozen", "systemd has lost its fault, and the unit is {state}");
    cluster.shown("a", "wolfpack node resume a || true; wolfpack group move work --to a")?;
    says(cluster, "a", "events", "died while it was frozen; reboot this node")?;
    workers(cluster, "b", WORKERS)?;
    workers(cluster, "a", 0)?;
    let status = says(cluster, "b", "status", "could not start resource 'main'")?;
    ensure!(!status.contains("outside the cluster"), "a dead unit counts as a stray:\n{status}");
    Ok(())
}
