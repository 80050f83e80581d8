//! A cluster that an earlier release's package made is upgraded node by node, as `docs/install.md`
//! says, while it serves.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use wolfpack_lab::clock::now_us;
use wolfpack_lab::released::{self, FIRST, SECOND};
use wolfpack_vmlab::cluster::{GROUP, PATIENCE, Path, QUORUM_LUN};
use wolfpack_vmlab::commands::SETTINGS;
use wolfpack_vmlab::mirror::{options, power_on, set_up, volume_groups, whole};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions};

const NODES: [&str; 2] = ["a", "b"];

fn with_release(
    release: &str,
    options: ClusterOptions,
    test: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    let Ok(packages) = released::packages(release).inspect_err(|e| eprintln!("SKIPPED: {e:#}"))
    else {
        return Ok(());
    };
    let first_package = packages.into_iter().next();
    let options = ClusterOptions { packaged: true, first_package, ..options };
    with_cluster(&format!("upgrade-{release}"), options, test)
}

#[test]
fn a_cluster_of_the_first_release_is_upgraded_and_gets_the_new_services() -> Result<()> {
    with_release(FIRST, ClusterOptions::default(), |cluster| {
        // `make_by_commands` expects messages that this release words differently.
        cluster.install_everywhere()?;
        let witness = cluster.place(Path::Userspace, QUORUM_LUN);
        let networks = "--network private --network public";
        cluster.long(
            "a",
            &format!(
                "cluster create demo --witness {witness} {networks} --settings {SETTINGS} --yes"
            ),
        )?;
        let said: Value = serde_json::from_str(&cluster.wolfpack("a", "node token --json")?)?;
        cluster.long("b", &format!("node join {}", said["token"].as_str().context("no token")?))?;
        cluster.wait_members(&NODES)?;
        cluster.make_group()?;
        cluster.wait_steady("a")?;
        ensure!(cluster.status("a")?.protocol == 1);

        let package = cluster.share_todays_package()?;
        upgrade(cluster, "b", &package)?;
        cluster.wait_steady("a")?;
        upgrade(cluster, "a", &package)?;
        cluster.wait_moved("b", now_us())?;

        cluster.long("a", "cluster upgrade")?;
        // These need units that the first release did not have.
        for command in [
            "api enable",
            "notify add file --run /bin/cat",
            "notify test file",
            "node update a --reboot never --command true",
        ] {
            println!("{}", cluster.long("b", command)?);
        }
        let at = cluster.lab.machine_mut("b").power_cut()?;
        cluster.wait_moved("a", at)?;
        cluster.check_watchers()
    })
}

#[test]
fn a_mirror_of_the_second_release_is_upgraded_under_load() -> Result<()> {
    with_release(SECOND, options(2), |cluster| {
        cluster.make_by_commands()?;
        runs_version(cluster, "a", "0.1.0")?;
        volume_groups(cluster)?;
        let heard = set_up(cluster, "--size 64M --on a:vg0,b:vg0")?;
        heard.more(Some("a"))?;
        whole(cluster, NODES)?;

        let package = cluster.share_todays_package()?;
        upgrade(cluster, "b", &package)?;
        whole(cluster, NODES)?;
        // Each release is the primary for the other.
        heard.more(Some("a"))?;
        cluster.long("a", &format!("group move {GROUP} --to b --wait=200"))?;
        heard.more(Some("b"))?;
        upgrade(cluster, "a", &package)?;
        whole(cluster, NODES)?;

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
    runs_version(cluster, node, env!("CARGO_PKG_VERSION"))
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
