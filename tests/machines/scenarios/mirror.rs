//! Mirrored disks on the real DRBD: no acknowledged write is lost, never two writers, no split brain, and every return
//! needs no person. [`wolfpack_vmlab::draw`] has the variables for more faults.

mod caches;
mod faults;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::cluster::{GROUP, TIMEOUT, wait_for};
use wolfpack_vmlab::mirror::{
    Acknowledged, MOUNT, is_overheard, options, power_on, says, set_up, volume_groups, whole,
};
use wolfpack_vmlab::postgres::{Postgres, RunAs};
use wolfpack_vmlab::scenario::on_empty_cluster;
use wolfpack_vmlab::{Cluster, draw};

use self::faults::{Fault, strike};

#[test]
fn postgresql_on_a_mirrored_ext4_through_faults() -> Result<()> {
    let usual = [Fault::LineCut, Fault::StandbyReboots, Fault::OwnerLosesPower];
    on_empty_cluster("mirror_ext4", options(2), |cluster| {
        volume_groups(cluster)?;
        let heard = set_up(cluster, "--size 128M --on a:vg0,b:vg0")?;
        let postgres = Postgres::start(cluster, &heard.more(None)?, RunAs::Application)?;
        postgres.check()?;
        through(cluster, &heard, &draw::faults(&faults::ALL, &usual)?, &|| {
            println!("{} commits are there", postgres.check()?);
            Ok(())
        })
    })
}

#[test]
fn a_mirrored_xfs_through_faults() -> Result<()> {
    let mut options = options(2);
    options.lab.machine.local_sector = 4096;
    on_empty_cluster("mirror_xfs", options, |cluster| {
        volume_groups(cluster)?;
        let heard = set_up(cluster, "--size 304M --on a:vg0,b:vg0 --filesystem xfs")?;
        let usual = [Fault::StandbysDiskFails, Fault::OwnersDiskFails, Fault::OwnerCutOff];
        through(cluster, &heard, &draw::faults(&faults::ALL, &usual)?, &|| Ok(()))?;
        let owner = heard.more(None)?;
        let before = size_of_file_system(cluster, &owner)?;
        cluster.long("a", "disk grow data --size 336M")?;
        ensure!(size_of_file_system(cluster, &owner)? > before + 24, "the xfs has not grown");
        let mixed = "disk mirror mixed --size 8M --on a:vg0,b:/state/mixed.img";
        says(cluster, "a", mixed, "has sectors of 4096 bytes").map(drop)
    })
}

fn through(
    cluster: &mut Cluster,
    heard: &Acknowledged,
    faults: &[Fault],
    also: &dyn Fn() -> Result<()>,
) -> Result<()> {
    whole(cluster, ["a", "b"])?;
    let options = cluster.lab.machine("a").sh("drbdsetup show all")?;
    ensure!(options.contains("6433;"), "the activity log is not the largest: {options}");
    for (n, &fault) in (1..).zip(faults) {
        // A flush is then under way for most of the time.
        cluster.nodes().for_each(|node| node.local_disk().slow_flushes(Duration::from_millis(20)));
        heard.more(None)?;
        heard.figures();
        strike(cluster, heard, fault)
            .and_then(|()| also())
            .with_context(|| format!("{n}: {fault:?}"))?;
        let (lines, silence) = heard.figures();
        println!("fault {n}: {fault:?}; {lines} lines so far, none for {silence:.1?}");
    }
    heard.check(cluster)?;
    equal(cluster)
}

/// In MiB.
fn size_of_file_system(cluster: &Cluster, owner: &str) -> Result<u32> {
    Ok(cluster.lab.machine(owner).sh(&format!("df -m --output=size {MOUNT} | tail -1"))?.parse()?)
}

fn equal(cluster: &Cluster) -> Result<()> {
    cluster.long("a", "disk verify data")?;
    let counts = cluster.lab.machine("a").read("/proc/drbd")?;
    ensure!(counts.contains("oos:0\n"), "the copies differ: {counts}");
    Ok(())
}

/// M4, M5: only the machine with the old copy returns. It waits, until a person gives the newer writes up; those are
/// kept in a snapshot when the other machine returns too.
#[test]
fn an_old_copy_waits_for_a_person() -> Result<()> {
    on_empty_cluster("mirror_old_copy", options(2), |cluster| choose_the_old_copy(cluster, "true"))
}

/// M4: the copies have no generation in common, so DRBD refuses to connect them even after a choice.
#[test]
fn an_unrelated_copy_is_overwritten_after_a_choice() -> Result<()> {
    on_empty_cluster("mirror_unrelated", options(2), |cluster| {
        let estrange = "drbdmeta --force 400 v08 /dev/vg0/wolfpack-data internal set-gi 1230:0:0:0";
        choose_the_old_copy(cluster, estrange)?;
        let log = cluster.lab.machine("a").sh("dmesg")?;
        ensure!(log.contains("Unrelated data"), "DRBD never refused the copy: {log}");
        Ok(())
    })
}

/// `meanwhile` runs on b while its copy is detached and outdated.
fn choose_the_old_copy(cluster: &mut Cluster, meanwhile: &str) -> Result<()> {
    volume_groups(cluster)?;
    let heard = set_up(cluster, "--size 32M --on a:vg0,b:vg0")?;
    whole(cluster, ["a", "b"])?;
    heard.more(Some("a"))?;
    cluster.lab.machine("b").sh("systemctl stop wolfpack-mirror")?;
    says(cluster, "b", "database get Mirrors/data Standing", "only")?;
    cluster.lab.machine("b").sh(meanwhile)?;
    heard.more(Some("a"))?;
    cluster.lab.machine_mut("a").power_cut()?;
    cluster.lab.machine("b").sh("systemctl start wolfpack-mirror")?;
    cluster.wait_members(&["b"])?;
    println!("{}", says(cluster, "b", "status", "disk choose")?);
    let state = cluster.lab.machine("b").read("/proc/drbd")?;
    ensure!(!state.contains("ro:Primary"), "the old copy was promoted: {state}");

    heard.forget();
    println!("{}", cluster.long("b", "disk choose data --keep b --yes")?);
    heard.more(Some("b"))?;
    power_on(cluster, &["a"])?;
    whole(cluster, ["a", "b"])?;
    let overwrite = format!("dd if=/dev/urandom of={MOUNT}/more bs=1M count=20 conv=fsync");
    cluster.lab.machine("b").sh(&overwrite)?;
    let a = cluster.lab.machine("a");
    a.sh("dd if=$(echo /dev/vg0/wolfpack-data-lost-*) of=/dev/null bs=1M iflag=direct")
        .context("the snapshot is missing, or has run full")?;
    heard.check(cluster)?;
    equal(cluster)
}

/// Three nodes with two copies, in files: made without a first synchronisation, grown, one copy moved to the third
/// machine, removed.
#[test]
fn a_mirror_grows_and_gets_another_machine() -> Result<()> {
    let options = wolfpack_vmlab::ClusterOptions { nodes: 3, ..Default::default() };
    on_empty_cluster("mirror_replaced", options, |cluster| {
        let heard = set_up(cluster, "--size 32M --on a:/state/data.img,b:/state/data.img")?;
        heard.more(Some("a"))?;
        ensure!(!is_overheard(cluster, "a", MOUNT)?, "the mirror is not encrypted");
        let log = cluster.lab.machine("a").sh("dmesg")?;
        ensure!(!log.contains("Began resync"), "new files were copied: {log}");
        let direct = cluster.lab.machine("b").sh("losetup -nO DIO -j /state/data.img")?;
        ensure!(direct.trim() == "1", "the page cache hides write errors: {direct}");
        let block = cluster.lab.machine("a").sh(&format!("stat -fc %S {MOUNT}"))?;
        ensure!(block.trim() == "4096", "it needs a disk with small sectors: {block}");
        let refused =
            cluster.lab.machine("a").run(&format!("wolfpack group move {GROUP} --to c"))?;
        ensure!(!refused.success(), "a move to a node without a copy was taken");

        println!("{}", cluster.long("a", "disk grow data --size 64M")?);
        whole(cluster, ["a", "b"])?;
        let megabytes = size_of_file_system(cluster, "a")?;
        ensure!(megabytes > 48, "the file system has {megabytes} MB");
        heard.more(Some("a"))?;

        // A volume that is enlarged a second time, and attached anew before the mirror grows.
        let b = cluster.lab.machine("b");
        b.sh("systemctl stop wolfpack-mirror && truncate -s +8M /state/data.img")?;
        says(cluster, "a", "database get Mirrors/data Standing", "only")?;
        b.sh("systemctl start wolfpack-mirror")?;
        whole(cluster, ["a", "b"])?;

        cluster.lab.machine_mut("b").power_cut()?;
        says(cluster, "a", "database get Mirrors/data Standing", "only")?;
        println!("{}", cluster.long("a", "disk replace data --node b --on c:/state/data.img")?);
        whole(cluster, ["a", "c"])?;
        cluster.wolfpack("a", &format!("group move {GROUP} --to c"))?;
        heard.more(Some("c"))?;
        heard.check(cluster)?;

        cluster.long("a", &format!("group offline {GROUP} --wait"))?;
        for command in ["resource delete lines", "resource delete data", "disk remove data"] {
            cluster.wolfpack("a", command)?;
        }
        wait_for("the device to go, and the file to stay", || {
            let gone = "! systemctl is-active wolfpack-mirror-tunnel@400 && ! test -e /sys/block/drbd400 && test -s /state/data.img && \
                        grep -x /sbin/drbdadm /sys/module/drbd/parameters/usermode_helper";
            cluster.lab.machine("c").sh(gone).map(drop).map_err(|e| format!("{e:#}"))
        })
    })
}

/// A resource that drbdadm has made becomes a mirror with its data, and a volume that has something else is left alone.
#[test]
fn a_resource_of_drbd_is_taken_over() -> Result<()> {
    on_empty_cluster("mirror_adopted", options(2), |cluster| {
        let on = |host| format!("address 10.88.0.{host}:7789;");
        let resource = format!(
            "global {{ usage-count no; }}\nresource r0 {{ device minor 0; disk /dev/vdc; \
             meta-disk internal; on a {{ {} }} on b {{ {} }} }}\n",
            on(1),
            on(2)
        );
        for node in cluster.nodes() {
            node.write("/etc/drbd.conf", resource.as_bytes())?;
            node.sh("drbdadm create-md --force r0 && drbdadm up r0")?;
        }
        let [a, b] = ["a", "b"].map(|name| cluster.lab.machine(name));
        a.sh("drbdadm wait-connect r0 && drbdadm new-current-uuid --clear-bitmap r0/0")?;
        a.sh("drbdadm primary r0 && mkfs.ext4 -q /dev/drbd0 64M && mount /dev/drbd0 /mnt && \
              echo precious > /mnt/kept && umount /mnt && drbdadm secondary r0")?;
        [a, b].into_iter().try_for_each(|node| node.sh("drbdadm down r0").map(drop))?;

        let volumes = "--on a:/dev/vdc,b:/dev/vdc";
        says(cluster, "a", &format!("disk mirror other {volumes}"), "is not empty (drbd)")?;
        cluster.wolfpack("a", "disk remove other")?;
        let heard = set_up(cluster, &format!("{volumes} --adopt"))?;
        let owner = heard.more(None)?;
        let kept = cluster.lab.machine(&owner).read(&format!("{MOUNT}/kept"))?;
        ensure!(kept == "precious\n", "the file has {kept:?}");
        whole(cluster, ["a", "b"])
    })
}

/// Copies in thin pools, a line through WireGuard, and LVM on top.
#[test]
fn a_mirror_in_thin_pools_carries_lvm_through_a_tunnel() -> Result<()> {
    on_empty_cluster("mirror_layers", options(2), |cluster| {
        volume_groups(cluster)?;
        tunnel(cluster)?;
        cluster.nodes().try_for_each(|node| node.sh("lvcreate -qT -L 128M vg0/pool").map(drop))?;
        let mirror = "--size 64M --on a:vg0/pool,b:vg0/pool --addresses a=10.9.0.1,b=10.9.0.2";
        let heard = set_up(cluster, mirror)?;
        heard.more(Some("a"))?;
        whole(cluster, ["a", "b"])?;
        let a = cluster.lab.machine("a");
        ensure!(!a.sh("dmesg")?.contains("Began resync"), "new thin volumes were copied");
        let connections = a.sh("ss -Htn '( sport = 7400 or dport = 7400 )'")?;
        let inside = connections.lines().filter(|line| line.contains("10.9.0.2")).count();
        let outside = connections.lines().filter(|line| !line.contains("127.77.0.")).count();
        ensure!(inside == 2 && outside == 2, "{connections}");
        let validated = a.run_for("wolfpack validate", TIMEOUT)?.stdout;
        println!("{validated}");
        ensure!(validated.contains("the module drbd has version 8.4"), "{validated}");
        ensure!(validated.contains("which stops after the mirrors"), "{validated}");

        // The slower a copy is, the more zeroes DRBD writes.
        cluster.wolfpack("a", "disk set data --rate 5M")?;
        cluster.long("a", "disk replace data --node b --on b:vg0/pool")?;
        whole(cluster, ["a", "b"])?;
        let filled =
            cluster.lab.machine("b").sh("lvs --noheadings -o data_percent vg0/wolfpack-data")?;
        println!("a full copy has filled {filled} % of a thin volume");
        ensure!(filled.parse::<f32>()? < 50.0);
        a.sh("lvcreate -qV 128M -n other -T vg0/pool")?;
        let used: f32 = a.sh("lvs --noheadings -o data_percent vg0/pool")?.parse()?;
        let megabytes = ((92.0 - used) * 1.28).ceil();
        a.sh(&format!("dd if=/dev/zero of=/dev/vg0/other bs=1M count={megabytes} oflag=direct"))?;
        says(cluster, "b", "status", "% full")?;
        a.sh("lvremove -qy vg0/other")?;

        cluster.wolfpack("a", "disk set data --rate 1000M")?;
        wait_for("buffers for the rate", || {
            let shown = a.sh("drbdsetup show | grep max-buffers").map_err(|e| format!("{e:#}"))?;
            if shown.contains("51200") { Ok(()) } else { Err(shown) }
        })?;

        cluster.nodes().try_for_each(|n| n.sh("lvcreate -qT -Zn -L 32M vg0/dirty").map(drop))?;
        cluster.long("a", "disk mirror other --size 8M --on a:vg0/dirty,b:vg0/dirty")?;
        wait_for("volumes with old content to be copied", || {
            a.sh("dmesg | grep 'drbd401: Resync done'").map(drop).map_err(|e| format!("{e:#}"))
        })?;
        cluster.wolfpack("a", "disk remove other")?;

        // As the manual of physical-disk has it.
        let set = |more: &str| {
            cluster.long("a", &format!("group offline {GROUP} --wait"))?;
            cluster.wolfpack("a", &format!("resource set data {more}"))?;
            cluster.long("a", "resource online data --wait")
        };
        set("--set mount_point=")?;
        let filter = r#"--config 'devices{filter=["a|/dev/mapper/wolfpack-data|","r|.*|"]}'"#;
        a.sh(&format!(
            "pvcreate -y {filter} /dev/wolfpack/data && vgcreate {filter} vg /dev/wolfpack/data"
        ))?;
        a.sh(&format!("lvcreate -y {filter} -n lv -l 100%FREE vg && mkfs.ext4 -qF /dev/vg/lv"))?;
        a.sh(&format!("vgchange {filter} -an vg"))?;
        heard.forget();
        set(&format!("--set mount_point={MOUNT} --set volume_group=vg --set logical_volume=lv"))?;
        cluster.wolfpack("a", &format!("group online {GROUP}"))?;
        strike(cluster, &heard, Fault::Moved)?;
        let owner = heard.more(None)?;
        // The unmount must still reach the other copy.
        cluster.lab.machine(&owner).start("systemctl poweroff")?;
        heard.more(Some(&cluster.other(&owner)))?;
        heard.check(cluster)
    })
}

/// 10.9.0.1 and 10.9.0.2, over the private network.
fn tunnel(cluster: &Cluster) -> Result<()> {
    cluster.nodes().try_for_each(|node| node.sh("umask 077; wg genkey > /run/wg.key").map(drop))?;
    for (node, peer) in [("a", "b"), ("b", "a")] {
        let [node, peer] = [node, peer].map(|name| cluster.lab.machine(name));
        let (own, key) = (node.sh("cat /run/wg.key")?, peer.sh("wg pubkey < /run/wg.key")?);
        let config = format!(
            "[Interface]\nPrivateKey={own}\nAddress=10.9.0.{}/24\nListenPort=51820\n\
             [Peer]\nPublicKey={key}\nEndpoint={}:51820\nAllowedIPs=10.9.0.0/24\n",
            node.host(),
            peer.address(Wire::Private)
        );
        node.write("/etc/wireguard/wg0.conf", config.as_bytes())?;
        node.sh("systemctl start wg-quick@wg0")?;
    }
    Ok(())
}
