//! The console's wizard puts an application on a disk of the cluster.

use anyhow::Result;
use wolfpack_vmlab::cluster::{DATA_LUN, Path};
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Debian, roles, wizard};

#[test]
fn the_wizard_creates_a_role() -> Result<()> {
    with_cluster("wizard", roles::containers(Debian::Thirteen), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        // The wizard offers only disks that the cluster knows.
        let known = cluster.place(Path::Userspace, DATA_LUN);
        cluster.long("a", &format!("disk add data --disk {known}"))?;
        wizard::create_and_move(cluster, &[("disk", "data")], || cluster.wait_well("a"))
    })
}
