//! Disks of a cluster in the hands of others: reset and stolen by an initiator that is no node,
//! write-protected by the array. The cluster loses or defends a disk, says so in words, and writes
//! nothing while somebody else has it.

use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_vmlab::cluster::{DATA_LUN, GROUP, Path, QUORUM_LUN, slow};
use wolfpack_vmlab::scenario::on_cluster;
use wolfpack_vmlab::stranger::{Stranger, Theft};
use wolfpack_vmlab::{Cluster, ClusterOptions, Target};

/// Several times what a challenge at the witness takes.
const QUIET: Duration = Duration::from_secs(8);

/// With RESERVE, which a LUN reset by anybody breaks.
#[test]
fn a_stranger_resets_and_steals_reserved_disks() -> Result<()> {
    on_cluster("strangers", ClusterOptions::default(), |cluster| {
        resets(cluster)?;
        let stranger = Stranger::new(&cluster.lab)?;
        witness_stolen(cluster, &stranger)?;
        data_stolen(cluster, &stranger)?;
        write_protected(cluster)
    })
}

/// The group is online and serves, wherever, and both nodes are members.
fn serves(cluster: &Cluster) -> Result<()> {
    cluster.wait_members(&["a", "b"])?;
    let owner = cluster.revive("a", GROUP)?;
    cluster.wait_steady(&owner)
}

fn resets(cluster: &Cluster) -> Result<()> {
    let b = cluster.lab.machine("b");
    cluster.lab.target.login(b, false)?;
    for _ in 0..3 {
        b.sh(&format!("sg_reset --device --no-esc {}", Target::path(DATA_LUN)))?;
    }
    serves(cluster)
}

/// The nodes are a majority without the witness, and have it again when the stranger has gone.
fn witness_stolen(cluster: &Cluster, stranger: &Stranger) -> Result<()> {
    let loot = stranger.steal(&cluster.place(Path::Userspace, QUORUM_LUN), Theft::Reserve)?;
    println!("{}", cluster.wait_event("a", "--kind witness-failing", "defends its reservation")?);
    serves(cluster)?;
    // One regroup finds out that nobody of the cluster has it. More would come to the same.
    let ballot = || cluster.wait_status("a", "a view", |s| Some(s.view.as_ref()?.ballot.clone()));
    let before = ballot()?;
    std::thread::sleep(QUIET * slow());
    ensure!(ballot()? == before, "the members regroup as long as the witness is stolen");
    loot.give_back()?;
    println!("{}", cluster.wait_event("a", "--kind witness-back", "reachable again")?);
    serves(cluster)
}

fn data_stolen(cluster: &Cluster, stranger: &Stranger) -> Result<()> {
    let loot = stranger.steal(&cluster.place(Path::Userspace, DATA_LUN), Theft::Reserve)?;
    let image = cluster.lab.target.image(DATA_LUN);
    let stolen = std::fs::read(&image)?;
    for words in ["another initiator has reserved it", "defends its reservation"] {
        println!("{}", cluster.wait_event("a", "--resource data", words)?);
    }
    ensure!(std::fs::read(&image)? == stolen, "somebody has written to a stranger's disk");
    loot.give_back()?;
    serves(cluster)
}

/// The array lets nobody write any more.
fn write_protected(cluster: &Cluster) -> Result<()> {
    cluster.lab.target.set(DATA_LUN, "readonly=1")?;
    println!("{}", cluster.wait_event("a", "--resource data", "write-protected")?);
    cluster.lab.target.set(DATA_LUN, "readonly=0")?;
    serves(cluster)
}
