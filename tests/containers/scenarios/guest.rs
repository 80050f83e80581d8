//! The role `virtual-machine` under Debian's libvirt, with the guest's disk on the network.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_lab::guest::{self, Writer};
use wolfpack_vmlab::cluster::WITNESS;
use wolfpack_vmlab::mirror::says;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian, roles};

const GUEST_DISK: &str = "<disk type='network'><driver cache='none'/><source protocol='nbd'><host name='10.99.0.3'/></source>";

#[test]
fn a_guest_migrates_and_fails_over_on_debian_13() -> Result<()> {
    with_cluster("guest", options(Debian::Thirteen), |cluster| {
        outlives(cluster, |cluster| {
            let former = cluster.wait_online("a", "erp")?;
            cluster.shown(
                &former,
                "virsh dumpxml erp > /tmp/erp.xml; wolfpack group move erp --wait",
            )?;
            no_second_guest(cluster, &former)
        })
    })
}

fn no_second_guest(cluster: &Cluster, idle: &str) -> Result<()> {
    // The source's libvirt cleans up for a moment after the move, and until then asks no hook.
    cluster.shown(
        idle,
        "timeout 30 sh -c 'while virsh list --name | grep -x erp; do sleep 0.1; done'
        virsh create --paused /tmp/erp.xml 2>&1 | tee /dev/stderr | grep 'belongs to the cluster'
        systemctl stop wolfpack-sentry; rm /etc/libvirt/hooks/qemu.d/wolfpack
        virsh create --paused /tmp/erp.xml; systemctl start wolfpack-sentry",
    )?;
    says(cluster, idle, "status", "virsh destroy erp")?;
    cluster.shown(idle, "virsh destroy erp").map(drop)
}

pub(crate) fn options(debian: Debian) -> ClusterOptions {
    let mut options = ClusterOptions::containers().on(&[debian]);
    roles::add_libvirt(&mut options);
    options
}

/// Makes a cluster with a guest, which must keep running during `work`, and boot again after a power cut.
pub(crate) fn outlives(
    cluster: &mut Cluster,
    work: impl FnOnce(&Cluster) -> Result<()>,
) -> Result<()> {
    create(cluster)?;
    let writer = Writer::start(&cluster.client_ns, Duration::from_millis(100))?;
    let first = writer.look()?;
    says(cluster, "a", "what-if move erp", "migrate live")?;
    work(cluster)?;
    let seen = writer.look()?;
    ensure!((seen.boots, seen.connections) == (first.boots, first.connections), "{seen:?}");
    cluster.wait_well("a")?;
    let owner = cluster.wait_online("a", "erp")?;
    cluster.lab.machine_mut(&owner).power_cut()?;
    ensure!(writer.look()?.boots == first.boots + 1);
    Ok(())
}

/// Gives a node the small guest's kernel, and its bridge if it has none.
pub(crate) fn connect(cluster: &Cluster, node: &str) -> Result<()> {
    cluster.shown(node, "[ ! -e /share/guest ] || cp /share/guest /var/lib/libvirt/boot")?;
    if cluster.lab.machine(node).sh("ip link show guests").is_ok() {
        return Ok(());
    }
    let (machine, port) =
        (format!("{}-{node}", cluster.lab.prefix()), wolfpack_lab::clock::now_us() % 1_000_000_000);
    cluster
        .lab
        .switch
        .netns()
        .ip(&format!("link add g{port} master public up type veth peer uplink netns {machine}"))?;
    cluster
        .shown(node, "ip link add guests up type bridge; ip link set uplink master guests up")
        .map(drop)
}

fn create(cluster: &mut Cluster) -> Result<()> {
    let share = cluster.lab.share_dir();
    guest::build(&share.join("guest"))?;
    let interface = "<interface type='bridge'><source bridge='guests'/>";
    fs::write(
        share.join("erp.xml"),
        guest::domain("/var/lib/libvirt/boot/guest", GUEST_DISK, interface),
    )?;
    cluster.make_with_witness()?;
    cluster.shown(
        WITNESS,
        "truncate -s 4M /erp.img; qemu-nbd --fork --persistent --shared=0 --format=raw /erp.img",
    )?;
    ["a", "b"].into_iter().try_for_each(|node| connect(cluster, node))?;
    // Containers have no watchdog, but their power cut ends all writes.
    cluster.shown(
        "a",
        "wolfpack role create virtual-machine erp --domain /share/erp.xml
            wolfpack resource set erp-guest --set runs_outside=false",
    )?;
    Ok(())
}
