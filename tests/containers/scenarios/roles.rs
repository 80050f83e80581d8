//! Every shipped role, as `tests/lab/machines/src/roles/trial.rs` describes it.

use std::collections::BTreeSet;

use wolfpack_vmlab::roles::Trial;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Debian, roles};

/// `nfs` needs a kernel of its own, the guest is in `guest.rs`, and the parts are in `used_server.rs`.
const ELSEWHERE: [&str; 7] =
    ["certbot", "cron", "directory", "nfs", "php-fpm", "timer", "virtual-machine"];

/// The roles of one cluster have no server and no port in common.
const CLUSTERS: [[&str; 5]; 4] = [
    ["nginx", "postgresql-replicated", "valkey-replicated", "samba", "container"],
    ["mail", "bind9", "mariadb", "redis", "haproxy"],
    ["cups", "kea", "postgresql", "compose", "valkey"],
    ["rabbitmq", "iscsi", "service", "mariadb-replicated", "redis-replicated"],
];

fn play(first: &str) -> anyhow::Result<()> {
    let debian = Debian::in_turn()?;
    let mut names = Vec::from(CLUSTERS.into_iter().find(|names| names[0] == first).unwrap());
    names.retain(|name| debian == Debian::Thirteen || !name.starts_with("valkey"));
    roles::play(&names, roles::containers(debian))
}

#[test]
fn nginx_and_four_others() -> anyhow::Result<()> {
    play("nginx")
}

#[test]
fn mail_and_four_others() -> anyhow::Result<()> {
    play("mail")
}

#[test]
fn cups_and_four_others() -> anyhow::Result<()> {
    play("cups")
}

#[test]
fn rabbitmq_and_four_others() -> anyhow::Result<()> {
    play("rabbitmq")
}

#[test]
fn every_shipped_role_has_a_scenario() {
    let files = std::fs::read_dir(xtask::step::root().join("roles")).unwrap().flatten();
    let shipped: BTreeSet<_> =
        files.map(|file| file.file_name().to_string_lossy().replace(".toml", "")).collect();
    assert_eq!(
        shipped,
        CLUSTERS.into_iter().flatten().chain(ELSEWHERE).map(String::from).collect()
    );
}

#[test]
fn mariadb_of_debian_13_replicates_without_tls() -> anyhow::Result<()> {
    with_cluster("mariadb-without-tls", roles::containers(Debian::Thirteen), |cluster| {
        cluster.make_with_witness()?;
        let plain = "printf '%s\\n' '[mariadbd]' skip-ssl > /etc/mysql/conf.d/plain.cnf";
        cluster.nodes().try_for_each(|node| node.sh(plain).map(drop))?;
        let mut trial = Trial::create(cluster, "mariadb-replicated", 60)?;
        cluster.wait_well("a")?;
        cluster.lab.machine_mut("a").power_cut()?;
        trial.has_all(cluster)
    })
}
