//! A guest under Debian's libvirt, with systemd and AppArmor, on each kind of storage.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use wolfpack_lab::guest::{self, Writer};
use wolfpack_vmlab::cluster::{DATA_LUN, Path, TIMEOUT};
use wolfpack_vmlab::mirror::{self, says, volume_groups};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions};

const PACKAGES: &[&str] = &["apparmor", "libvirt-daemon-system", "qemu-system-x86", "qemu-utils"];
/// The interface `public` is the cluster's, so the guest's frames are copied to and from its bridge.
const PREPARE: &str = "cp /share/guest /var/lib/libvirt/boot
ip link add guests up type bridge; ip link add inner master guests up type veth peer outer
ip link set outer up; ip link set public promisc on
nft 'table netdev guests {
  chain inward { type filter hook ingress device public priority 0
    ether daddr 52:54:00:00:00:90 fwd to outer; arp daddr ip 10.77.0.90 fwd to outer; }
  chain outward { type filter hook ingress device outer priority 0; ether saddr 52:54:00:00:00:90 fwd to public; }
}'
virsh capabilities > /dev/null";
const EXPORT: &str = "mkdir /export; mount -t tmpfs export /export; systemctl start nfs-server
exportfs -o rw,no_root_squash,fsid=0 10.99.0.0/24:/export; echo Y > /proc/fs/nfsd/v4_end_grace || true";

fn on(cluster: &Cluster, node: &str, command: &str) -> Result<()> {
    let began = Instant::now();
    let said =
        cluster.lab.machine(node).start(&format!("set -e; {command}"))?.wait(3 * TIMEOUT)?.ok()?;
    println!("{node}# {command} ({:.0?})\n{said}", began.elapsed());
    Ok(())
}

fn with_libvirt(name: &str, test: impl FnOnce(&mut Cluster) -> Result<()>) -> Result<()> {
    let mut options = ClusterOptions { packaged: true, ..mirror::options(2) };
    (options.lab.packages, options.lab.machine.memory) = (PACKAGES.into(), 2048);
    with_cluster(name, options, |cluster| {
        guest::build(&cluster.lab.share_dir().join("guest"))?;
        cluster.make_by_commands()?;
        let jobs: Result<Vec<_>> =
            cluster.nodes().map(|node| node.start(&format!("set -e; {PREPARE}"))).collect();
        jobs?.into_iter().try_for_each(|job| job.wait(3 * TIMEOUT)?.ok().map(drop))?;
        test(cluster)
    })
}

/// Makes a new image in a directory of node a, and `/erp.xml` for it.
fn define(cluster: &Cluster, directory: &str) -> Result<()> {
    let disk = format!(
        "<disk type='file'><driver name='qemu' type='qcow2' cache='none'/><source file='{directory}/erp.qcow2'/>"
    );
    let text = guest::domain(
        "/var/lib/libvirt/boot/guest",
        &disk,
        "<interface type='bridge'><source bridge='guests'/>",
    );
    cluster.lab.machine("a").write("/erp.xml", text.as_bytes())?;
    on(cluster, "a", &format!("qemu-img create -q -f qcow2 {directory}/erp.qcow2 4M"))
}

/// Moves it there and back. Neither its memory nor its connection may be lost.
fn moves(cluster: &Cluster, forecast: &str) -> Result<Writer> {
    let writer = Writer::start(&cluster.client_ns, Duration::from_millis(100))?;
    let first = writer.look()?;
    println!("{}", says(cluster, "a", "what-if move erp", forecast)?);
    for _ in 0..2 {
        on(cluster, "a", "wolfpack group move erp --wait=300")?;
        let seen = writer.look()?;
        println!("{seen:?}");
        ensure!((seen.boots, seen.connections) == (1, first.connections));
    }
    Ok(writer)
}

#[test]
fn a_guest_on_a_mirror_migrates_and_fails_over() -> Result<()> {
    with_libvirt("guest-mirror", |cluster| {
        volume_groups(cluster)?;
        define(cluster, "/var/lib/libvirt/images")?;
        on(
            cluster,
            "a",
            "wolfpack role create virtual-machine erp --domain /erp.xml --mirror 16M --on a:vg0,b:vg0",
        )?;
        let writer = moves(cluster, "migrate live")?;
        says(cluster, "a", "status", "all is well")?;
        on(
            cluster,
            "a",
            "wolfpack role check erp; grep machine-qemu /proc/$(cat /run/libvirt/qemu/erp.pid)/cgroup",
        )?;

        // The guard ends it while libvirt hangs.
        on(cluster, "a", "pkill -STOP libvirtd; systemctl kill -s STOP wolfpackd")?;
        // The guest rightly answers on node a until its lease expires, or its guard reports the stop.
        says(cluster, "b", "events", "owned by node b because node a ")?;
        ensure!(writer.look()?.boots == 2);
        on(
            cluster,
            "a",
            "systemctl kill -s CONT wolfpackd; while pgrep qemu-system; do sleep 1; done; pkill -CONT libvirtd",
        )?;
        says(cluster, "b", "disk show erp", "in sync")?;
        cluster.wait_members(&["a", "b"])?;

        // The source is lost when the guest is paused on the target, or has just been resumed.
        says(cluster, "a", "what-if move erp", "migrate live")?;
        on(cluster, "a", "wolfpack group move erp")?;
        on(cluster, "b", "while pgrep qemu-system > /dev/null; do sleep 0.2; done")?;
        cluster.lab.machine_mut("b").power_cut()?;
        writer.look().map(|seen| println!("{seen:?}"))
    })
}

#[test]
fn a_running_guest_with_two_disks_moves_onto_mirrors_and_out() -> Result<()> {
    with_libvirt("guest-two-mirrors", |cluster| {
        volume_groups(cluster)?;
        define(cluster, "/var/lib/libvirt/images")?;
        on(
            cluster,
            "a",
            "cd /var/lib/libvirt/images; echo second > second.img; truncate -s 1M second.img
            sed -i s/cache=.none.// /erp.xml
            virsh \"define /erp.xml; attach-disk erp $PWD/second.img hdb --config; start erp\"",
        )?;
        let writer = Writer::start(&cluster.client_ns, Duration::from_millis(500))?;
        writer.look()?;
        on(
            cluster,
            "a",
            "wolfpack role create virtual-machine erp --mirror 16M --on a:vg0,b:vg0
            ! wolfpack job show | grep interrupted",
        )?;
        writer.look()?;
        says(cluster, "a", "what-if move erp", "migrate live")?;
        on(
            cluster,
            "b",
            "wolfpack role remove erp --to b --yes; grep -q second /var/lib/libvirt/images/erp-hdb-*.qcow2",
        )?;
        ensure!(writer.look()?.boots == 3);
        Ok(())
    })
}

#[test]
fn a_guest_moves_on_a_shared_disk_a_file_system_and_nfs() -> Result<()> {
    with_libvirt("guest-storage", |cluster| {
        cluster
            .nodes()
            .try_for_each(|machine| cluster.lab.target.login(machine, true).map(drop))?;
        on(
            cluster,
            "a",
            &format!(
                "wolfpack disk add data --disk {} --timeout 120",
                cluster.place(Path::Kernel, DATA_LUN)
            ),
        )?;
        define(cluster, "/var/lib/libvirt/images")?;
        let create = "wolfpack role create virtual-machine erp --domain /erp.xml";
        on(cluster, "a", &format!("{create} --disk data"))?;
        moves(cluster, "migrate live")?;

        on(cluster, "a", "wolfpack resource offline erp-guest --wait; mkfs.ext4 -qF /dev/wolfpack/erp-data
            wolfpack resource offline erp-data --wait; wolfpack resource set erp-data --set mount_point=/srv/erp
            wolfpack resource online erp-data --wait")?;
        define(cluster, "/srv/erp")?;
        on(
            cluster,
            "a",
            "wolfpack resource set erp-guest --set first_disk= --set domain=\"$(cat /erp.xml)\"
            wolfpack resource online erp-guest --wait=300",
        )?;
        moves(cluster, "saved and restored")?;
        on(cluster, "a", "wolfpack role remove erp --yes")?;

        on(cluster, "a", EXPORT)?;
        ["a", "b"].iter().try_for_each(|node| {
            on(cluster, node, "mkdir /srv/nfs; mount -t nfs4 10.99.0.1:/ /srv/nfs")
        })?;
        define(cluster, "/srv/nfs")?;
        on(cluster, "a", &format!("{create} --disk data 2>&1 | grep 'has data already'"))?;
        on(cluster, "a", create)?;
        moves(cluster, "migrate live")?;
        says(cluster, "a", "status", "watchdog").map(drop)
    })
}
