//! A dissolved cluster leaves one server that does all that its groups did. The story is in
//! `stories/leaving.sh`.

use anyhow::Result;
use wolfpack_vmlab::mirror::power_on;
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian, guide, roles};

fn machines() -> ClusterOptions {
    let mut options = roles::containers(Debian::Thirteen);
    options.lab.packages =
        vec!["busybox-static", "cron", "nginx", "podman", "postgresql", "redis-server"];
    options
}

fn dissolve(cluster: &mut Cluster) -> Result<()> {
    let play = |cluster: &Cluster, steps: &[(&str, &str)]| guide::tell(cluster, "leaving", steps);
    play(
        cluster,
        &[
            ("a b", "install_applications"),
            ("a", "create_groups"),
            ("b", "change_on_the_owner; wolfpack cluster dissolve --to a --yes"),
            ("a b", "has_left; dpkg --purge wolfpack; sync"),
        ],
    )?;
    for node in ["b", "a"] {
        cluster.lab.machine_mut(node).power_cut()?;
        power_on(cluster, &[node])?;
    }
    play(cluster, &[("a", "serves_everything"), ("b", "serves_nothing")])
}

#[test]
fn with_a_witness() -> Result<()> {
    with_cluster("leaving", machines(), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        dissolve(cluster)
    })
}

#[test]
fn without_a_witness() -> Result<()> {
    with_cluster("leaving-pair", machines(), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.install_with_witness()?;
        let [a, b] = ["a", "b"].map(|node| cluster.lab.machine(node));
        a.sh("wolfpack cluster create pair --network public")?;
        let token = a.sh("wolfpack node token | grep -om1 'wolfpack1-[^ ]*'")?;
        b.sh(&format!("wolfpack node join {}", token.trim()))?;
        dissolve(cluster)
    })
}
