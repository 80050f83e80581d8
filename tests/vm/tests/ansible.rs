//! The playbooks of `docs/ansible.md`, over SSH, on three machines without Wolfpack.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;
use wolfpack_lab::netns::run;
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::commands::SOURCES;
use wolfpack_vmlab::mirror::says;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, MachineOptions, cluster, roles};

const MANUAL: &str = include_str!("../../../docs/ansible.md");
const BOOT: &str = "cat /proc/sys/kernel/random/boot_id";
const WITNESS_HOST: u8 = 3;

/// Installs the collection from the package, and publishes two versions of an empty package.
/// `$1` is the lab's directory.
const CONTROLLER: &str = r#"cd "$1"; ssh-keygen -q -t ed25519 -N '' -f key; ln -s . packages
dpkg-deb -x wolfpack_*.deb unpacked
HOME=$1 ansible-galaxy collection install unpacked/usr/share/doc/wolfpack/examples/ansible < /dev/null
mkdir -p empty/DEBIAN share/repository
for version in 1 2; do
    printf 'Package: empty\nVersion: %s\nArchitecture: all\n' $version > empty/DEBIAN/control
    dpkg-deb -b empty share/repository/$version.deb
done
cd share/repository; dpkg-scanpackages . > Packages"#;

#[test]
fn the_playbooks_build_a_database_and_update_its_nodes() -> Result<()> {
    let mut machines = ClusterOptions { packaged: true, ..roles::options() };
    machines.lab.packages = &["openssh-server", "postgresql", "python3-apt", "rsync", "xz-utils"];
    with_cluster("ansible", machines, |cluster| {
        prepare(cluster)?;
        let (books, on) = (blocks("yaml"), |node, command| cluster.lab.machine(node).sh(command));
        let (site, update) = (books[0].replace("100G", "128M"), books[1]);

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

        on("b", "dpkg -i /share/repository/1.deb")?;
        ensure!(changed(&play(cluster, update, &[])?) == ["b"]);
        ensure!(on("b", "dpkg-query -W empty")?.trim().ends_with('2'));

        let later = json!([{ "hosts": "a", "gather_facts": false, "tasks": [
            { "wolfpack.cluster.group": { "name": "shop", "node": "b" } },
            { "wolfpack.cluster.mirror": { "name": "data", "size": "160M", "copies": { "a": "vg0", "b": "vg0" } } },
        ] }]);
        play(cluster, &later.to_string(), &[])?;
        ensure!(cluster.status("a")?.mirrors[0].bytes >= 160 << 20);
        ensure!(on("b", "su - postgres -c \"psql -c 'SELECT n FROM orders'\"")?.contains("42"));

        // Last, because a reboot of these machines forgets all but the package and the cluster's files.
        cluster.share_todays_package()?;
        cluster.enable_at_next_boot()?;
        on("a", "dpkg -i /share/repository/1.deb")?;
        let boot = on("a", BOOT)?;
        ensure!(changed(&play(cluster, update, &["-e", "wolfpack_reboot=always"])?) == ["a"]);
        let machine = cluster.lab.machine_mut("a");
        machine.wait_up()?;
        ensure!(machine.sh(BOOT)? != boot, "the node has not rebooted");
        Ok(())
    })
}

fn blocks(language: &str) -> Vec<&'static str> {
    MANUAL.split("```").filter_map(|block| block.strip_prefix(language)).collect()
}

/// The machines that a playbook has changed, by its recap.
fn changed(said: &str) -> Vec<&str> {
    let recap = said.lines().filter(|line| line.contains(" : ok=") && !line.contains("changed=0"));
    recap.filter_map(|line| line.split(' ').next()).collect()
}

fn prepare(cluster: &mut Cluster) -> Result<()> {
    let dir = cluster.lab.dir().to_owned();
    cluster.pack()?;
    cluster.pack_witness()?;
    run("sh", &["-ec", CONTROLLER, "controller", &dir.display().to_string()], None)?;
    cluster.lab.add("c", WITNESS_HOST, MachineOptions { memory: 1024, ..Default::default() })?;
    cluster.lab.boot()?;
    for node in ["a", "b"] {
        cluster.lab.machine(node).sh("vgcreate -q vg0 /dev/vdc")?;
    }
    fs::write(dir.join("inventory"), blocks("ini")[0])?;
    fs::create_dir(dir.join("host_vars"))?;
    for machine in &cluster.lab.machines {
        machine.sh(&format!("mkdir -p /root/.ssh; {SOURCES}; systemctl start ssh"))?;
        machine.write("/root/.ssh/authorized_keys", &fs::read(dir.join("key.pub"))?)?;
        let variables = json!({
            "ansible_host": machine.address(Wire::Public),
            "ansible_user": "root",
            "ansible_ssh_private_key_file": dir.join("key"),
            "ansible_ssh_common_args": "-F none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null",
            "ansible_python_interpreter": "/usr/bin/python3",
            "ansible_pipelining": true,
            "wolfpack_networks": ["private", "public"],
            "wolfpack_settings": cluster::times(),
            "wolfpack_invite_options": ["--size=100", "--address", Wire::Storage.address(WITNESS_HOST)],
        });
        fs::write(dir.join("host_vars").join(machine.name()), variables.to_string())?;
    }
    Ok(())
}

fn play(cluster: &Cluster, book: &str, options: &[&str]) -> Result<String> {
    let dir = cluster.lab.dir();
    fs::write(dir.join("play.yml"), book)?;
    let mut command = cluster.client_ns.command("ansible-playbook")?;
    command.current_dir(dir).env("HOME", dir);
    command.args(["-i", "inventory", "--timeout=120", "--diff", "play.yml"]).args(options);
    let out = command.output()?;
    let said = String::from_utf8([out.stdout, out.stderr].concat())?;
    println!("{said}");
    ensure!(out.status.success(), "the playbook has failed");
    Ok(said)
}
