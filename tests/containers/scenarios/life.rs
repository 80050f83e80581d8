//! The cluster's own life, from a replaced node to plain servers. The stories are in `stories/life.sh`.

use anyhow::Result;
use wolfpack_vmlab::cluster::WITNESS;
use wolfpack_vmlab::mirror::power_on;
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, Debian, guide, roles};

const TOKEN: &str = "$(grep -om1 'wolfpack1-[^ ]*' /share/token)";
const WELL: [(&str, &str); 2] = [("a b", "becomes_well"), (WITNESS, "has_every_write")];

fn play(cluster: &Cluster, steps: &[(&str, &str)]) -> Result<()> {
    guide::tell(cluster, "life", steps)
}

/// Machines can only read their shared directory.
fn share(cluster: &Cluster, node: &str, command: &str, file: &str) -> Result<()> {
    Ok(std::fs::write(cluster.lab.share_dir().join(file), cluster.lab.machine(node).sh(command)?)?)
}

fn invite(cluster: &Cluster, node: &str) -> Result<()> {
    share(cluster, node, "wolfpack node token", "token")
}

/// Starts a wiped machine, with the applications installed and running, as apt leaves them.
fn new_machine(cluster: &mut Cluster, node: &str) -> Result<()> {
    power_on(cluster, &[node])?;
    play(cluster, &[(node, "start_plain_servers; take_inventory")])?;
    cluster.install_package(node).map(drop)
}

fn replace(cluster: &mut Cluster) -> Result<()> {
    // A clean stop stores the database, which then has the machine that will be replaced.
    play(cluster, &[("a", "systemctl restart wolfpack-guard; becomes_well")])?;
    cluster.lab.machine_mut("b").wipe()?;
    new_machine(cluster, "b")?;
    invite(cluster, "a")?;
    play(cluster, &[("b", "is_told_to_evict"), ("a", "wolfpack node evict b"), ("b", "join")])?;
    play(cluster, &WELL)?;
    cluster.lab.machine_mut("a").power_cut()?;
    power_on(cluster, &["a"])?;
    play(cluster, &WELL)
}

fn switch_off_and_on(cluster: &mut Cluster) -> Result<()> {
    play(cluster, &[("a b", "wolfpack cluster shutdown --yes --wait; sync")])?;
    for machine in ["a", "b"] {
        cluster.lab.machine_mut(machine).power_cut()?;
    }
    play(cluster, &[(WITNESS, "systemctl stop wolfpack-witness")])?;
    power_on(cluster, &["a"])?;
    play(cluster, &[("a", "names_whom_it_awaits"), (WITNESS, "systemctl start wolfpack-witness")])?;
    power_on(cluster, &["b"])?;
    play(cluster, &WELL)
}

fn restore(cluster: &mut Cluster) -> Result<()> {
    play(cluster, &[(WITNESS, "pause_writing"), ("a", "back_up")])?;
    share(cluster, "a", "tar -C /mnt -cz backup | base64", "backup")?;
    for node in ["a", "b"] {
        cluster.lab.machine_mut(node).wipe()?;
    }
    for node in ["a", "b"] {
        new_machine(cluster, node)?;
    }
    play(cluster, &[("a", "base64 -d /share/backup | tar -C /mnt -xz")])?;
    let adapt = |command: &str| command.replace("TOKEN", TOKEN);
    guide::play(cluster, "docs/disaster.md", adapt, |cluster| invite(cluster, "a"))?;
    play(cluster, &[(WITNESS, "resume_writing")])?;
    play(cluster, &WELL)
}

fn readdress(cluster: &Cluster) -> Result<()> {
    play(cluster, &[("b", "one_address_changes")])?;
    play(cluster, &WELL)?;
    play(
        cluster,
        &[
            (WITNESS, "systemctl stop wolfpack-witness"),
            ("a b", "all_addresses_change"),
            ("a", "readdress_all | says 'no quorum: run the same command'"),
            ("b", "readdress_all"),
            (WITNESS, "systemctl start wolfpack-witness"),
            // So many losses within an hour have a node avoided.
            ("a b", "eventually wolfpack node resume $(hostname)"),
            ("a b", "becomes_well; systemctl restart wolfpack-guard; becomes_well"),
        ],
    )?;
    play(cluster, &WELL)
}

#[test]
fn a_cluster_is_repaired_restored_moved_and_dissolved() -> Result<()> {
    with_cluster("life", roles::containers(Debian::Thirteen), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        play(cluster, &[("a", "create_roles"), (WITNESS, "keep_writing 0.1")])?;
        replace(cluster)?;
        switch_off_and_on(cluster)?;
        restore(cluster)?;
        readdress(cluster)?;
        play(
            cluster,
            &[
                ("a", "a_removal_is_refused; wolfpack cluster dissolve --to a --yes"),
                (WITNESS, "follow_the_plain_server; has_every_write"),
                ("a b", "purge; only_data_and_listed_files_differ"),
                (WITNESS, "has_every_write"),
            ],
        )
    })
}

#[test]
fn a_node_leaves_in_each_way_and_returns() -> Result<()> {
    with_cluster("leave", roles::containers(Debian::Thirteen), |cluster| {
        cluster.make_with_witness()?;
        play(
            cluster,
            &[("a", "create_site"), ("b", "wolfpack node leave a --yes; curl -fs $SITE")],
        )?;
        invite(cluster, "b")?;
        play(
            cluster,
            &[
                ("a", "eventually is_plain; wrong_tokens_are_named; a_closed_port_is_named"),
                ("a", "becomes_well; wolfpack node evict b"),
                (
                    "b",
                    "eventually fails wolfpack status > /dev/null; wolfpack node leave --yes; is_plain",
                ),
                ("a", "fails wolfpack node leave --yes | says 'no other node is up'"),
            ],
        )?;
        invite(cluster, "a")?;
        play(
            cluster,
            &[
                ("b", "join; becomes_well; a_forced_removal_frees_the_application"),
                (
                    "a",
                    "wolfpack node evict b; wolfpack cluster dissolve --yes; a_new_cluster_is_made",
                ),
            ],
        )
    })
}
