//! A cluster whose witness is a disk of the kernel.

use anyhow::{Result, ensure};
use wolfpack_vmlab::cluster::{Array, GROUP, Path, QUORUM_BYTES, QUORUM_LUN, wait_for};
use wolfpack_vmlab::scenario::on_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Pause};

/// The owner loses its power, comes back, and the group is moved home; then the owner stands still
/// with its clocks, and the disk keeps out what it had under way.
fn life(cluster: &mut Cluster) -> Result<()> {
    let at = cluster.lab.machine_mut("a").power_cut()?;
    cluster.wait_moved("b", at)?;
    let a = cluster.lab.machine_mut("a");
    a.power_on()?;
    a.wait_up()?;
    cluster.wait_members(&["a", "b"])?;
    let at = cluster.lab.machine("b").pause(Pause::ClocksStand)?;
    cluster.wait_moved("a", at)?;
    cluster.thaw("b", |cluster| {
        cluster.wait_members(&["a", "b"])?;
        ensure!(cluster.wait_online("b", GROUP)? == "a");
        cluster.wait_steady("a")
    })
}

/// The witness is moved to another disk while the cluster runs, which then does without the former one.
fn move_witness(cluster: &mut Cluster) -> Result<()> {
    let spare = cluster.lab.target.add(QUORUM_BYTES)?;
    for node in ["a", "b"] {
        cluster.lab.machine(node).sh("iscsiadm -m session --rescan && udevadm settle")?;
        cluster.lab.target.devices(cluster.lab.machine(node))?;
    }
    let place = cluster.place(Path::Kernel, spare);
    cluster.wolfpack("b", &format!("quorum set --witness {place} --exclusion reserve"))?;
    // Said once the view that counts the new one is established.
    for node in ["a", "b"] {
        let told = "journalctl -b -u wolfpackd -o cat | grep 'is marked as replaced'";
        wait_for("the former witness to be told", || {
            cluster.lab.machine(node).sh(told).map(drop).map_err(|e| format!("{e:#}"))
        })?;
    }
    cluster.lab.target.set(QUORUM_LUN, "online=0")?;
    cluster.wait_members(&["a", "b"])?;
    // A kernel that starts waits for minutes for a disk that is not ready.
    cluster.lab.target.set(QUORUM_LUN, "online=1")
}

/// The witness is `/dev/...` of the kernel's iSCSI, with tgt, and another one than at first.
#[test]
fn kernel_witness_on_tgt() -> Result<()> {
    let options = ClusterOptions { witness: Path::Kernel, ..ClusterOptions::default() };
    on_cluster("kernel_tgt", options, |cluster| {
        move_witness(cluster)?;
        life(cluster)
    })
}

/// The same with the kernel of another machine as the array.
#[test]
fn kernel_witness_on_lio() -> Result<()> {
    let options =
        ClusterOptions { witness: Path::Kernel, array: Array::Lio, ..ClusterOptions::default() };
    on_cluster("kernel_lio", options, life)
}
