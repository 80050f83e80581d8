//! Nodes drift apart, and the rehearsal names it before a failover does. The stories are in `stories/rehearsal.sh`.

use anyhow::Result;
use wolfpack_vmlab::mirror::says;
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian, guide, roles};

/// Each step has its nodes and its function.
fn play(cluster: &Cluster, steps: &[(&str, &str)]) -> Result<()> {
    guide::tell(cluster, "rehearsal", steps)
}

#[test]
fn what_a_standby_lacks_is_named_and_never_keeps_a_group_down() -> Result<()> {
    with_cluster("rehearsal", roles::containers(Debian::Thirteen), |cluster| {
        cluster.make_with_witness()?;
        play(
            cluster,
            &[
                ("b a", "install_shop"),
                ("a", "create_shop"),
                ("b", "drifts_of_shop"),
                ("a b", "add_timers"),
                ("a", "timers_of_owner"),
                ("b", "a_wanted_difference"),
            ],
        )?;
        // Nobody asks this time.
        cluster.shown("b", "rm /opt/shop/prices")?;
        says(cluster, "a", "problem list", "lacks file /opt/shop/prices")?;
        play(cluster, &[("a", "all_commands_agree")])?;
        cluster.lab.machine_mut("a").power_cut()?;
        says(cluster, "b", "group status shop | grep -w b", "online").map(drop)
    })
}

#[test]
fn a_configuration_on_the_owners_disk_is_tested_on_the_standby() -> Result<()> {
    with_cluster("rehearsal-site", roles::containers(Debian::Thirteen), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        play(cluster, &[("a", "drifts_of_site")])
    })
}

#[test]
fn the_standby_of_a_database_needs_what_the_data_uses() -> Result<()> {
    with_cluster("rehearsal-database", roles::containers(Debian::Thirteen), |cluster| {
        cluster.make_with_witness()?;
        play(cluster, &[("a", "drifts_of_primary"), ("b", "drifts_of_standby")])
    })
}

#[test]
fn ufw_firewalld_and_docker_are_tried() -> Result<()> {
    let mut options: ClusterOptions = roles::with_docker(Debian::Thirteen);
    options.lab.packages.extend(["firewalld", "python3", "ufw"]);
    options.lab.customize = "systemctl disable firewalld docker docker.socket containerd";
    with_cluster("rehearsal-firewalls", options, |cluster| {
        cluster.make_with_witness()?;
        play(
            cluster,
            &[
                ("b a", "install_shop"),
                ("a", "create_shop; firewall_of_owner"),
                ("b", "firewalls_of_standby"),
            ],
        )
    })
}

#[test]
fn settings_of_a_running_primary_are_compared() -> Result<()> {
    with_cluster("rehearsal-settings", roles::containers(Debian::Thirteen), |cluster| {
        cluster.make_with_witness()?;
        play(cluster, &[("a b", "set_password"), ("a", "drifts_in_memory")])
    })
}
