//! A mirror that the second release's package made is upgraded node by node, as `docs/install.md`
//! says, while a writer runs. No acknowledged line is lost.

use anyhow::{Result, ensure};
use wolfpack_lab::released::{self, SECOND};
use wolfpack_vmlab::cluster::{GROUP, PATIENCE};
use wolfpack_vmlab::mirror::{options, power_on, set_up, volume_groups, whole};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions};

const NODES: [&str; 2] = ["a", "b"];

#[test]
fn a_mirror_of_the_second_release_is_upgraded_under_load() -> Result<()> {
    let Ok(packages) = released::packages(SECOND).inspect_err(|e| eprintln!("SKIPPED: {e:#}"))
    else {
        return Ok(());
    };
    let first_package = packages.into_iter().next();
    let machines = ClusterOptions { packaged: true, first_package, ..options(2) };
    with_cluster("upgrade", machines, |cluster| {
        cluster.make_by_commands()?;
        runs_version(cluster, "a", "0.1.0")?;
        volume_groups(cluster)?;
        let heard = set_up(cluster, "--size 64M --on a:vg0,b:vg0")?;
        heard.more(Some("a"))?;
        whole(cluster, NODES)?;

        let package = cluster.share_todays_package()?;
        upgrade(cluster, "b", &package)?;
        // Each release is the primary for the other.
        heard.more(Some("a"))?;
        cluster.long("a", &format!("group move {GROUP} --to b --wait=200"))?;
        heard.more(Some("b"))?;
        upgrade(cluster, "a", &package)?;

        heard.more(Some("b"))?;
        cluster.lab.machine_mut("b").power_cut()?;
        heard.more(Some("a"))?;
        power_on(cluster, &["b"])?;
        cluster.wait_members(&NODES)?;
        whole(cluster, NODES)?;
        heard.check(cluster)
    })
}

fn upgrade(cluster: &Cluster, node: &str, package: &str) -> Result<()> {
    let machine = cluster.lab.machine(node);
    cluster.install_file(node, package)?;
    machine.start("wolfpackd --check && systemctl restart wolfpack-guard")?.wait(PATIENCE)?.ok()?;
    cluster.wait_members(&NODES)?;
    runs_version(cluster, node, env!("CARGO_PKG_VERSION"))?;
    whole(cluster, NODES)
}

/// Checks the processes that run, not the files that are installed.
fn runs_version(cluster: &Cluster, node: &str, version: &str) -> Result<()> {
    let machine = cluster.lab.machine(node);
    let process = |unit: &str| format!("/proc/$(systemctl show --value -p MainPID {unit})/exe");
    let said = machine.sh(&format!("{} --version", process("wolfpackd")))?;
    ensure!(said.contains(version), "node {node} runs {said}");
    for (unit, program) in
        [("wolfpack-guard", "wolfpack-resmon"), ("wolfpack-mirror", "wolfpack-mirror")]
    {
        machine.sh(&format!("test {} -ef /usr/sbin/{program}", process(unit)))?;
    }
    Ok(())
}
