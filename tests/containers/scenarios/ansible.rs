//! The playbooks of `docs/ansible.md`, over SSH, on three machines without Wolfpack.

use anyhow::{Result, ensure};
use serde_json::json;
use wolfpack_vmlab::ansible::{blocks, changed, play, prepare};
use wolfpack_vmlab::mirror::says;
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, Debian, roles};

const BOOT: &str = "cat /proc/sys/kernel/random/boot_id";

#[test]
fn the_playbooks_build_a_database_and_update_its_nodes() -> Result<()> {
    // The host's Ansible may not know the Python of a later Debian.
    with_cluster("ansible", roles::containers(Debian::oldest()), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.add_witness_machine()?;
        cluster.lab.boot()?;
        prepare(cluster)?;
        let (books, on) = (blocks("yaml"), |node, command| cluster.lab.machine(node).sh(command));
        // The module for mirrors needs DRBD, and is played on virtual machines.
        let site = books[0].replace("drbd-utils, ", "").replace("- wolfpack.cluster.mirror", "#");
        let update = books[1];

        let tried = play(cluster, &site, &["--check"])?;
        ensure!(changed(&tried) == ["a", "b", "c"] && tried.contains("create group shop"));
        on("a", "! command -v wolfpack")?;

        let built = play(cluster, &site, &["-vvv"])?;
        let token = on("a", "cat /root/prometheus.token")?;
        let logs = built + &on("a", "journalctl")? + &on("b", "journalctl")?;
        // In the witness's line, the secret follows the port.
        for secret in ["-3345-", "wolfpack1-", token.trim()] {
            ensure!(!logs.contains(secret), "{secret} was printed");
        }
        says(cluster, "b", "status", "all is well")?;
        on("a", "su - postgres -c \"psql -c 'CREATE TABLE orders AS SELECT 42 AS n'\"")?;
        ensure!(changed(&play(cluster, &site, &[])?).is_empty());
        drift_is_mended_or_named(cluster)?;

        on("b", "dpkg -i /share/repository/1.deb")?;
        ensure!(changed(&play(cluster, update, &[])?) == ["b"]);
        ensure!(on("b", "dpkg-query -W empty")?.trim().ends_with('2'));

        let later = json!([{ "hosts": "a", "gather_facts": false, "tasks": [
            { "wolfpack.cluster.group": { "name": "shop", "node": "b" } },
        ] }]);
        play(cluster, &later.to_string(), &[])?;
        ensure!(on("b", "su - postgres -c \"psql -c 'SELECT n FROM orders'\"")?.contains("42"));

        on("a", "dpkg -i /share/repository/1.deb")?;
        let boot = on("a", BOOT)?;
        ensure!(changed(&play(cluster, update, &["-e", "wolfpack_reboot=always"])?) == ["a"]);
        let machine = cluster.lab.machine_mut("a");
        machine.wait_up()?;
        ensure!(machine.sh(BOOT)? != boot, "the node has not rebooted");
        the_cluster_ends(cluster)
    })
}

fn the_cluster_ends(cluster: &Cluster) -> Result<()> {
    cluster.wait_well("b")?;
    cluster.shown("a", "systemctl start ssh")?;
    let name = cluster.status("b")?.name;
    let book = json!([
        { "hosts": "a", "gather_facts": false, "tasks": [{ "wolfpack.cluster.join": { "state": "absent" } }] },
        { "hosts": "b", "gather_facts": false, "tasks": [{ "wolfpack.cluster.cluster": { "name": name, "state": "absent" } }] },
    ]);
    ensure!(changed(&play(cluster, &book.to_string(), &[])?) == ["a", "b"]);
    ensure!(changed(&play(cluster, &book.to_string(), &[])?).is_empty());
    ensure!(
        cluster.shown("b", "su - postgres -c \"psql -c 'SELECT n FROM orders'\"")?.contains("42")
    );
    Ok(())
}

fn drift_is_mended_or_named(cluster: &Cluster) -> Result<()> {
    let task = |module: &str, options| {
        let book = json!([{ "hosts": "a", "gather_facts": false, "tasks": [{ format!("wolfpack.cluster.{module}"): options }] }]);
        play(cluster, &book.to_string(), &["-vvv"])
    };
    let refusal =
        task("role", json!({ "group": "shop", "role": "postgresql", "address": "10.77.0.60/24" }))
            .unwrap_err();
    ensure!(refusal.to_string().contains("address is 10.77.0.50/24, not"), "{refusal}");

    for changes in [1, 0] {
        let options = json!({ "group": "shop", "role": "postgresql", "address": "10.77.0.60/24", "parts": ["systemd-tmpfiles-clean.timer"], "change": true });
        ensure!(changed(&task("role", options)?).len() == changes);
    }
    let options =
        json!({ "group": "shop", "state": "absent", "parts": ["systemd-tmpfiles-clean.timer"] });
    ensure!(changed(&task("role", options)?) == ["a"]);

    cluster.shown("a", "rm /root/prometheus.token")?;
    task("access", json!({ "name": "prometheus", "dest": "/root/prometheus.token" }))?;
    cluster.shown("a", "test -s /root/prometheus.token")?;

    for (key, changes) in [("MARKER1", 1), ("MARKER1", 0), ("MARKER2", 1)] {
        let said = task(
            "notify",
            json!({ "name": "chat", "webhook": "http://127.0.0.1:9/MARKER", "headers": { "Key": key } }),
        )?;
        ensure!(changed(&said).len() == changes && !said.contains("MARKER"));
    }
    ensure!(changed(&task("notify", json!({ "name": "chat", "state": "absent" }))?) == ["a"]);
    Ok(())
}
