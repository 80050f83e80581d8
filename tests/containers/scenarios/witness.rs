//! Two machines without a shared disk and a third as their witness, from the packages, by the commands of the README.

use anyhow::{Context, Result, ensure};
use wolfpack_vmlab::scenario::with_cluster;

#[test]
fn a_third_machine_is_the_witness() -> Result<()> {
    let machines = crate::mixed();
    with_cluster("witness", machines, |cluster| {
        let line = cluster.make_with_witness()?;
        cluster.make_group()?;
        let accept = "wolfpack role check web || for node in a b; do wolfpack problem ack node-differs/web/$node/system:release && break; done";
        cluster.shown("a", accept)?;
        cluster.wait_witness()?;
        let checked = cluster.long("b", "validate")?;
        ensure!(checked.contains("ms for each answer of the witness"), "{checked}");
        let secret = line.trim().rsplit('-').next().context("a line has parts")?;
        ensure!(!checked.contains(secret), "the secret is shown:\n{checked}");

        // An upgrade of the witness, under the running cluster.
        cluster.install_witness()?;
        cluster.wait_witness()?;
        cluster.wait_steady("a")?;
        let at = cluster.lab.machine_mut("a").power_cut()?;
        cluster.wait_moved("b", at)?;
        cluster.check_watchers()
    })
}
