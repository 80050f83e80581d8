//! Two machines without a shared disk and a third as their witness, from the packages, by the commands of the README.

use anyhow::{Context, Result, ensure};
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::cluster::wait_for;
use wolfpack_vmlab::commands::SETTINGS;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions};

const BOX: &str = "c";
const HOST: u8 = 3;

#[test]
fn a_third_machine_is_the_witness() -> Result<()> {
    let machines = ClusterOptions { packaged: true, ..ClusterOptions::default() };
    with_cluster("witness", machines, |cluster| {
        cluster.install_with_witness(BOX, HOST)?;
        let invite = format!(
            "wolfpack-witness invite demo --size 100 --address {}",
            Wire::Storage.address(HOST)
        );
        let line = cluster.lab.machine(BOX).sh(&invite)?;
        let options = format!("--network private --network public --settings {SETTINGS}");
        cluster.long("a", &format!("cluster create demo --witness {} {options}", line.trim()))?;
        let said = cluster.wolfpack("a", "node token")?;
        let token = said.split_whitespace().find(|word| word.starts_with("wolfpack1-"));
        cluster.long("b", &format!("node join {}", token.context("no token")?))?;
        cluster.wait_members(&["a", "b"])?;
        cluster.make_group()?;
        both_connected(cluster)?;
        let checked = cluster.long("b", "validate")?;
        ensure!(checked.contains("ms for each answer of the witness"), "{checked}");
        let secret = line.trim().rsplit('-').next().context("a line has parts")?;
        ensure!(!checked.contains(secret), "the secret is shown:\n{checked}");

        // An upgrade of the witness, under the running cluster.
        cluster.install_witness(BOX)?;
        both_connected(cluster)?;
        cluster.wait_steady("a")?;
        let at = cluster.lab.machine_mut("a").power_cut()?;
        cluster.wait_moved("b", at)?;
        cluster.check_watchers()
    })
}

fn both_connected(cluster: &Cluster) -> Result<()> {
    wait_for("both nodes at the witness", || {
        let said =
            cluster.lab.machine(BOX).sh("wolfpack-witness status").map_err(|e| format!("{e:#}"))?;
        if said.contains("nodes 1, 2 are connected") { Ok(()) } else { Err(said) }
    })
}
