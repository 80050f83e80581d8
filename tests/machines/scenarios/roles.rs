//! Roles on a real mirror. Only `nfs` needs a kernel of its own; containers play the others.

use anyhow::Result;
use wolfpack_vmlab::guide::tell;
use wolfpack_vmlab::mirror::{power_on, volume_groups};
use wolfpack_vmlab::roles;
use wolfpack_vmlab::scenario::with_cluster;

/// Names other roles to play, separated by commas.
const ROLES_VARIABLE: &str = "WOLFPACK_VM_ROLES";

#[test]
fn a_role_on_a_mirror_keeps_what_it_has_acknowledged() -> Result<()> {
    let names = std::env::var(ROLES_VARIABLE).unwrap_or_else(|_| "nfs".into());
    names.split(',').try_for_each(|name| roles::play(&[name], roles::machines()?))
}

#[test]
fn a_mirror_follows_a_new_node_and_a_new_address_until_the_cluster_is_dissolved() -> Result<()> {
    with_cluster("life-mirror", roles::machines()?, |cluster| {
        cluster.make_with_witness()?;
        volume_groups(cluster)?;
        tell(
            cluster,
            "life",
            &[("a b", "install_ledger"), ("a", "create_ledger"), ("b", "lose_the_volumes")],
        )?;
        cluster.lab.machine_mut("b").wipe()?;
        cluster.wait_members(&["a"])?;
        cluster.long("a", "node evict b")?;
        power_on(cluster, &["b"])?;
        std::fs::write(
            cluster.lab.share_dir().join("token"),
            cluster.wolfpack("a", "node token")?,
        )?;
        tell(
            cluster,
            "life",
            &[
                ("b", "install_ledger; vgcreate -q vg0 /dev/vdc; join; becomes_well"),
                ("b", "the_mirror_gets_a_new_address; the_new_node_gets_the_ledger"),
            ],
        )
    })
}
