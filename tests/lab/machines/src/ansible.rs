//! A controller of Ansible on the clients' network, which reaches the machines over SSH.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;
use wolfpack_lab::netns::run;
use wolfpack_lab::network::Wire;

use crate::cluster::WITNESS_HOST;
use crate::commands::SOURCES;
use crate::{Cluster, packages};

const MANUAL: &str = include_str!("../../../../docs/ansible.md");

/// Installs the collection from the package, and publishes two versions of an empty package.
/// `$1` is the lab's directory, and the two packages follow.
const CONTROLLER: &str = r#"cd "$1"; ssh-keygen -q -t ed25519 -N '' -f key; mkdir packages; cp "$2" "$3" packages
dpkg-deb -x "$2" unpacked
HOME=$1 ansible-galaxy collection install unpacked/usr/share/doc/wolfpack/examples/ansible < /dev/null
mkdir -p empty/DEBIAN share/repository
for version in 1 2; do
    printf 'Package: empty\nVersion: %s\nArchitecture: all\n' $version > empty/DEBIAN/control
    dpkg-deb -b empty share/repository/$version.deb
done"#;

/// The examples of `docs/ansible.md` in this language.
pub fn blocks(language: &str) -> Vec<&'static str> {
    MANUAL.split("```").filter_map(|block| block.strip_prefix(language)).collect()
}

/// The machines that a playbook has changed, by its recap.
pub fn changed(said: &str) -> Vec<&str> {
    let recap = said.lines().filter(|line| line.contains(" : ok=") && !line.contains("changed=0"));
    recap.filter_map(|line| line.split(' ').next()).collect()
}

/// Sets up the controller, and lets it log in to the machines, which must be up.
pub fn prepare(cluster: &Cluster) -> Result<()> {
    let dir = cluster.lab.dir();
    let paths = [dir.to_owned(), packages::of_nodes()?, packages::of_witness()?];
    let [place, nodes, witness] = paths.map(|path| path.display().to_string());
    run("sh", &["-ec", CONTROLLER, "controller", &place, &nodes, &witness], None)?;
    cluster.index_repository()?;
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
            "wolfpack_settings": cluster.settings(),
            "wolfpack_invite_options": ["--size=100", "--address", Wire::Storage.address(WITNESS_HOST)],
        });
        fs::write(dir.join("host_vars").join(machine.name()), variables.to_string())?;
    }
    Ok(())
}

/// Plays a playbook, and returns its output.
pub fn play(cluster: &Cluster, book: &str, options: &[&str]) -> Result<String> {
    let dir = cluster.lab.dir();
    fs::write(dir.join("play.yml"), book)?;
    let mut command = cluster.client_ns.command("ansible-playbook")?;
    command.current_dir(dir).env("HOME", dir);
    command.args(["-i", "inventory", "--timeout=120", "--diff", "play.yml"]).args(options);
    let out = command.output()?;
    let said = String::from_utf8([out.stdout, out.stderr].concat())?;
    ensure!(out.status.success(), "the playbook has failed:\n{said}");
    println!("{said}");
    Ok(said)
}
