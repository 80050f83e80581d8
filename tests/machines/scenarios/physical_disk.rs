//! Physical disks of the kernel: gate, mount, volume groups, who is in the way, who comes too late.
//! Real guard and monitors on a real kernel; a program of the laboratory in the place of the service
//! (`wplab-disk`).

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use wolfpack_lab::binaries::Binaries;
use wolfpack_lab::clock::wait_for;
use wolfpack_vmlab::{Lab, LabOptions, Machine};

const LONG: Duration = Duration::from_secs(120);

/// A node without a cluster: guard and the program in the place of the service.
struct Node<'a> {
    machine: &'a Machine,
}

fn programs(lab: &Lab) -> Result<()> {
    lab.share(&crate::program("wplab-disk")?)?;
    lab.share(&Binaries::find()?.resmon)?;
    Ok(())
}

const CONFIG: &str = "node = 'a'\ncluster_key = '/etc/wolfpack/key'\nquorum = 'node-and-disk'\n\
    [witness]\ndisk = '/dev/none'\n[[network]]\nname = 'net'\ninterface = 'lo'\n\
    [[peer]]\nid = 1\nname = 'a'\naddresses = { net = '127.0.0.1' }\n\
    [[peer]]\nid = 2\nname = 'b'\naddresses = { net = '127.0.0.2' }\n";

impl<'a> Node<'a> {
    /// Starts the guard as a unit, and an instance.
    fn start(machine: &'a Machine, instance: u32) -> Result<Self> {
        machine.write("/etc/wolfpack/wolfpack.toml", CONFIG.as_bytes())?;
        machine.write("/etc/wolfpack/key", format!("{}\n", "5a".repeat(32)).as_bytes())?;
        machine.sh("chmod 600 /etc/wolfpack/key")?;
        let node = Self { machine };
        node.guard()?;
        node.instance(instance)?;
        Ok(node)
    }

    fn guard(&self) -> Result<()> {
        self.machine.sh(
            "systemd-run -q --unit=guard -p Delegate=yes -p KillMode=mixed -p RuntimeDirectory=wolfpack \
             -p RuntimeDirectoryPreserve=yes -p TimeoutStopSec=30 /share/wolfpack-resmon --guard --config /etc/wolfpack/wolfpack.toml",
        )?;
        Ok(())
    }

    fn instance(&self, instance: u32) -> Result<()> {
        let unit = format!("life{instance}");
        wait_for("the guard listens", LONG, || {
            self.machine.sh("test -S /run/wolfpack/guard.sock").map(drop).map_err(|e| e.to_string())
        })?;
        self.machine.sh(&format!(
            "rm -f /run/wplab-disk.sock; systemd-run -q --unit={unit} /share/wplab-disk serve {instance}"
        ))?;
        wait_for("the life serves", LONG, || {
            self.machine.sh("test -S /run/wplab-disk.sock").map(drop).map_err(|e| e.to_string())
        })
    }

    fn ask(&self, command: &str) -> Result<String> {
        let done = self.machine.run_for(&format!("/share/wplab-disk do {command}"), LONG)?;
        ensure!(done.success(), "{command}: {}", done.stdout.trim());
        Ok(done.stdout.trim().to_owned())
    }

    fn refused(&self, command: &str) -> Result<String> {
        let done = self.machine.run_for(&format!("/share/wplab-disk do {command}"), LONG)?;
        ensure!(!done.success(), "{command} was done");
        Ok(done.stdout.trim().to_owned())
    }

    /// Waits until the guard says that nothing is left. It says first what is, if that takes longer
    /// than the margin, as it may on an emulated machine.
    fn ended(&self) -> Result<()> {
        let mut said = String::new();
        for _ in 0..2 {
            said = self.ask("ended")?;
            if said.ends_with("left:") {
                return Ok(());
            }
        }
        anyhow::bail!("{said}")
    }

    fn log(&self) -> String {
        self.machine.sh("journalctl -u guard --no-pager -o cat | tail -40").unwrap_or_default()
    }
}

/// What a disk says of itself.
fn identity(machine: &Machine, device: &str) -> Result<String> {
    machine.sh(&format!("/share/wplab-disk id {device}"))
}

#[test]
fn a_file_system_is_mounted_behind_a_gate_and_taken_away_from_whoever_is_in_the_way() -> Result<()>
{
    let mut lab =
        Lab::new(&LabOptions { machines: 1, luns: vec![64 << 20; 2], ..Default::default() })?;
    programs(&lab)?;
    lab.boot()?;
    let a = lab.machine("a");
    let disks = lab.target.login(a, false)?;
    let id = identity(a, &disks[0])?;
    let node = Node::start(a, 1)?;
    let done = scene(&node, &id, &disks[0]);
    done.with_context(|| format!("the guard's log:\n{}", node.log()))
}

fn scene(node: &Node<'_>, id: &str, device: &str) -> Result<()> {
    let a = node.machine;
    let online = format!("online data disk={id} mount_point=/srv/data mount_options=noatime");
    // Nothing is on it: what to do is said, and nothing is left.
    let why = node.refused(&online)?;
    ensure!(why.contains("mkfs.ext4"), "{why}");
    ensure!(a.sh("dmsetup ls")?.contains("No devices"), "{}", a.sh("dmsetup ls")?);
    // Without a mount point it is a device to work on.
    node.ask(&format!("online data disk={id}"))?;
    a.sh("mkfs.ext4 -q /dev/wolfpack/data")?;
    let raw = a.run(&format!("mount {device} /mnt"))?;
    ensure!(!raw.success(), "the disk itself could be mounted beside its gate");
    node.ask("offline data")?;
    node.ask(&online)?;
    ensure!(a.sh("findmnt -n -o OPTIONS /srv/data")?.contains("noatime"));
    ensure!(a.sh("findmnt -n -o SOURCE /srv/data")? == "/dev/mapper/wolfpack-data");
    a.sh("echo one > /srv/data/file && sync")?;
    // Whoever is in the way is asked, then ended.
    let stands = a.start("cd /srv/data && exec sleep 1000")?;
    let deaf = a.start("trap '' TERM; exec 3>/srv/data/open; while :; do sleep 0.1; done")?;
    wait_for("the file is open", LONG, || {
        a.sh("test -e /srv/data/open").map(drop).map_err(|e| e.to_string())
    })?;
    node.ask("offline data")?;
    ensure!(stands.poll()?.is_some() && deaf.poll()?.is_some(), "somebody is still in the way");
    ensure!(node.log().contains("stands in /srv/data"), "nobody was named");
    ensure!(a.sh("dmsetup ls")?.contains("No devices"), "{}", a.sh("dmsetup ls")?);
    // 'refuse' names them, and takes the file system away from under them: what they have leads
    // nowhere, also when the disk comes back.
    let refuse = format!("{online} holders=refuse holders_timeout_ms=500");
    node.ask(&refuse)?;
    ensure!(a.sh("cat /srv/data/file")? == "one", "what was written is gone");
    let holder = a.start("echo $$ >/run/holder; exec 3>>/srv/data/old; while :; do echo old >&3; sync /proc/self/fd/3; sleep 0.05; done")?;
    wait_for("the file is open", LONG, || {
        a.sh("test -s /srv/data/old").map(drop).map_err(|e| e.to_string())
    })?;
    node.ask("offline data")?;
    ensure!(node.log().contains("has /srv/data/old open"), "{}", node.log());
    ensure!(holder.poll()?.is_none(), "the holder was ended");
    ensure!(a.sh("dmsetup ls")?.contains("wolfpack-data.dead-"), "{}", a.sh("dmsetup ls")?);
    node.ask(&refuse)?;
    let size = a.sh("stat -c %s /srv/data/old")?;
    std::thread::sleep(Duration::from_secs(1));
    ensure!(a.sh("stat -c %s /srv/data/old")? == size, "a former holder still writes");
    node.ask("offline data")?;
    a.sh("kill -9 $(cat /run/holder)")?;
    until("the dead gate goes with its last user", a, NO_DEVICES)?;
    partitions(node, id)?;
    regroup(node, id)
}

const NO_DEVICES: &str = "dmsetup ls | grep 'No devices'";

/// Three partitions of 16 MiB, as `fdisk` writes them.
fn partition_table() -> Vec<u8> {
    let mut sector = vec![0; 512];
    for (n, entry) in (0_u32..3).zip(sector[446..].chunks_mut(16)) {
        entry[4] = 0x83;
        entry[8..12].copy_from_slice(&(2048 + n * 32_768).to_le_bytes());
        entry[12..].copy_from_slice(&32_768_u32.to_le_bytes());
    }
    sector[510..].copy_from_slice(&[0x55, 0xaa]);
    sector
}

/// Two partitions with file systems, and a third with a volume group that has two more.
fn partitions(node: &Node<'_>, id: &str) -> Result<()> {
    let a = node.machine;
    node.ask(&format!("online data disk={id}"))?;
    a.write("/run/table", &partition_table())?;
    a.sh("wipefs -qa /dev/wolfpack/data; dd if=/run/table of=/dev/wolfpack/data conv=fsync status=none")?;
    node.ask("offline data")?;
    let why = node.refused(&format!("online data disk={id} partition=4"))?;
    ensure!(why.contains("no partition 4") && why.contains("data-part3"), "{why}");
    node.ask(&format!("online data disk={id} partition=1"))?;
    a.sh(
        "F='devices{filter=[\"a|/dev/mapper/wolfpack-data-part3|\",\"r|.*|\"]}'; P=/dev/mapper/wolfpack-data-part; \
         mkfs.ext4 -qF ${P}1 && mkfs.ext4 -qF /dev/wolfpack/data-part2 && \
         vgcreate -qy --config \"$F\" vg ${P}3 && for v in x y; do \
         lvcreate -qy --config \"$F\" -n $v -l 1 vg && mkfs.ext4 -qF /dev/vg/$v || exit; done && \
         vgchange --config \"$F\" -an vg",
    )?;
    node.ask("offline data")?;
    let plain = "partition=1 more_mounts=2=/srv/data/wal";
    let lvm = "partition=3 volume_group=vg logical_volume=x more_mounts=y=/srv/data/wal";
    for (volumes, second) in [(lvm, "vg-y"), (plain, "wolfpack-data-part2")] {
        let online = format!("online data disk={id} mount_point=/srv/data {volumes}");
        node.ask(&online)?;
        ensure!(a.sh("findmnt -n -o SOURCE /srv/data/wal")? == format!("/dev/mapper/{second}"));
        a.sh("echo kept > /srv/data/wal/file")?;
        node.ask("offline data")?;
        until("all devices go", a, NO_DEVICES)?;
        node.ask(&online)?;
        node.ask("monitor")?;
        node.ask(&online.replace("online", "restore"))?;
        ensure!(a.sh("cat /srv/data/wal/file")? == "kept");
        node.ask("offline data")?;
    }
    // A partition that somebody keeps leads nowhere, and is not in the way of the next one.
    let online = format!(
        "online data disk={id} mount_point=/srv/data {plain} holders=refuse holders_timeout_ms=500"
    );
    node.ask(&online)?;
    let _holder =
        a.start("exec 3</dev/wolfpack/data-part2; echo $$ >/run/keeper; exec sleep 1000")?;
    until("it is open", a, "test -s /run/keeper")?;
    node.ask("offline data")?;
    node.ask(&online)?;
    let write = "dd if=/dev/zero of=/proc/$(cat /run/keeper)/fd/3 bs=4096 count=1 oflag=direct";
    ensure!(!a.run(write)?.success(), "the former partition can be written");
    a.sh("kill $(cat /run/keeper); umount /srv/data/wal")?;
    until(
        "the loss of the second mount is noticed",
        a,
        "/share/wplab-disk do failures | grep /srv/data/wal",
    )?;
    node.ask("offline data")?;
    until("all devices go", a, NO_DEVICES)
}

/// Writes wait during a regroup where that is wanted; if the lease ends meanwhile, they fail.
fn regroup(node: &Node<'_>, id: &str) -> Result<()> {
    let a = node.machine;
    node.ask(&format!("online data disk={id} hold_during_regroup=true"))?;
    for (end, succeeds) in [("regroup off", true), ("lease off", false)] {
        node.ask("regroup on")?;
        until("the gate is held", a, "dmsetup info wolfpack-data | grep SUSPENDED")?;
        let write =
            a.start("dd if=/dev/zero of=/dev/wolfpack/data bs=4096 count=1 oflag=direct")?;
        std::thread::sleep(Duration::from_secs(1));
        ensure!(write.poll()?.is_none(), "it has not waited");
        node.ask(end)?;
        ensure!(write.wait(LONG)?.success() == succeeds, "after '{end}'");
    }
    node.ended()
}

/// A file system on a disk or volume, made on one machine and used by two in turn.
fn two_machines(luns: Vec<u64>, scene: fn(&mut Lab, &str) -> Result<()>) -> Result<()> {
    let mut lab = Lab::new(&LabOptions { machines: 2, luns, ..Default::default() })?;
    programs(&lab)?;
    lab.boot()?;
    let disks = lab.target.login(lab.machine("a"), false)?;
    lab.target.login(lab.machine("b"), false)?;
    let id = identity(lab.machine("a"), &disks[0])?;
    let done = scene(&mut lab, &id);
    done.with_context(|| {
        let log = |name| Node { machine: lab.machine(name) }.log();
        format!("a's guard:\n{}\nb's guard:\n{}", log("a"), log("b"))
    })
}

fn until(what: &str, machine: &Machine, command: &str) -> Result<()> {
    wait_for(what, LONG, || machine.sh(command).map(drop).map_err(|e| e.to_string()))
}

#[test]
fn an_ext4_is_taken_over_and_its_former_owner_writes_nothing_more() -> Result<()> {
    two_machines(vec![64 << 20], |lab, id| {
        let (a, b) = (lab.machine("a"), lab.machine("b"));
        let (node_a, node_b) = (Node::start(a, 1)?, Node::start(b, 1)?);
        let online = format!("online data disk={id} mount_point=/srv/data");
        node_a.ask(&format!("online data disk={id}"))?;
        a.sh("mkfs.ext4 -q /dev/wolfpack/data")?;
        node_a.ask("offline data")?;
        node_a.ask(&online)?;
        // Somebody who is no child of the guard writes past the page cache, for ever.
        let writer = "i=0; while :; do i=$((i+1)); printf '%4096d' $i | \
            dd of=/srv/data/log bs=4096 seek=$((i % 64)) oflag=direct conv=notrunc,fsync status=none 2>>/run/errors \
            || echo failed >>/run/errors; done";
        let writes = a.start(writer)?;
        until("it writes", a, "test -s /srv/data/log")?;
        // A new monitor goes on with what is there.
        node_a.ask("monitor")?;
        node_a.ask(&online.replace("online", "restore"))?;
        ensure!(a.sh("findmnt -n -o SOURCE /srv/data")? == "/dev/mapper/wolfpack-data");
        // The array stops with requests in hand, then the lease ends: who still waits for it is said,
        // the gate, or, where the kernel has given up the disk already, a process.
        lab.target.hang(true)?;
        std::thread::sleep(Duration::from_secs(1));
        node_a.ask("lease off")?;
        let left = node_a.ask("ended")?;
        ensure!(left.contains("gate") || left.contains("process"), "{left}");
        lab.target.hang(false)?;
        node_a.ended()?;
        a.sh("dmsetup ls | grep -e 'No devices' -e '[.]dead-'")?;
        ensure!(!a.run("findmnt /srv/data")?.success(), "it is still mounted");
        // From here on a's machine changes nothing on the disk, whatever it still tries.
        let before = std::fs::read(lab.target.image(1))?;
        until("its writes fail", a, "grep -q . /run/errors")?;
        std::thread::sleep(Duration::from_secs(2));
        ensure!(std::fs::read(lab.target.image(1))? == before, "the former owner has written");
        ensure!(writes.poll()?.is_none(), "the writer has ended by itself");
        // It was not left clean; the new owner mends it, and finds what was written.
        node_b.ask(&online)?;
        b.sh("test -s /srv/data/log && echo b >/srv/data/b && sync")?;
        ensure!(
            node_b.log().contains("e2fsck")
                || b.sh("dmesg")?.contains("recovery complete")
                || b.sh("dmesg")?.contains("mounted filesystem"),
            "{}",
            node_b.log()
        );
        // Held elsewhere by one who lives: it is not mounted twice.
        node_a.instance(2)?;
        let why = node_a.refused(&online.replace("data disk", "data probe disk"))?;
        ensure!(why.contains("defends"), "{why}");
        ensure!(!a.run("findmnt /srv/data")?.success(), "it is mounted twice");
        // And back, in order.
        node_b.ask("offline data")?;
        node_a.ask(&online)?;
        ensure!(a.sh("cat /srv/data/b")? == "b");
        node_a.ask("offline data")?;
        // A guard that was killed: the next one closes what it finds.
        node_a.ask(&online)?;
        a.sh("systemctl kill -s KILL guard || true")?;
        until("systemd forgets the unit", a, "systemctl reset-failed; ! systemctl cat guard")?;
        ensure!(a.run("findmnt /srv/data")?.success(), "the mount is the machine's");
        node_a.guard()?;
        until(
            "the next guard takes it away",
            a,
            "! findmnt /srv/data && ! dmsetup ls | grep -w wolfpack-data",
        )
    })
}

#[test]
fn a_volume_group_with_an_xfs_is_active_on_its_owner_alone() -> Result<()> {
    two_machines(vec![420 << 20], |lab, id| {
        let (a, b) = (lab.machine("a"), lab.machine("b"));
        let (node_a, node_b) = (Node::start(a, 1)?, Node::start(b, 1)?);
        node_a.ask(&format!("online lv disk={id}"))?;
        // LVM's tools are shown the gate alone: to them disk and gate are one volume seen twice.
        a.sh(
            "F='devices{filter=[\"a|/dev/mapper/wolfpack-lv|\",\"r|.*|\"]}'; G=/dev/mapper/wolfpack-lv; \
             pvcreate -q --config \"$F\" $G && vgcreate -q --config \"$F\" vg-0 $G && \
             lvcreate -q --config \"$F\" -y -n data -l 100%FREE vg-0 && \
             mkfs.xfs -q /dev/vg-0/data && vgchange --config \"$F\" -an vg-0",
        )?;
        node_a.ask("offline lv")?;
        let online = format!(
            "online lv disk={id} volume_group=vg-0 logical_volume=data mount_point=/srv/lv \
             filesystem=xfs fsck=always"
        );
        for (own, other) in [(&node_a, &node_b), (&node_b, &node_a), (&node_a, &node_b)] {
            own.ask(&online)?;
            let name = own.machine.name();
            own.machine.sh(&format!("cat /srv/lv/* ; echo {name} >>/srv/lv/log && sync"))?;
            // No machine's own configuration has the cluster's system id.
            let seen = other.machine.run("vgs --noheadings -o vg_name; vgchange -aay")?;
            ensure!(!seen.stdout.contains("vg-0"), "{seen:?}");
            ensure!(!other.machine.run("ls /dev/vg-0/data")?.success(), "active on both");
            own.ask("offline lv")?;
            ensure!(own.machine.sh("dmsetup ls")?.contains("No devices"));
        }
        // At lease end there is no time for LVM's tools: it is taken away from below.
        node_a.ask(&online)?;
        node_a.ask("lease off")?;
        node_a.ended()?;
        ensure!(a.sh("dmsetup ls")?.contains("No devices"), "{}", a.sh("dmsetup ls")?);
        node_b.ask(&online)?;
        ensure!(b.sh("cat /srv/lv/log")? == "a\nb\na");
        let wrong = online.replace("logical_volume=data", "logical_volume=dta");
        node_b.ask("offline lv")?;
        let why = node_b.refused(&wrong)?;
        ensure!(why.contains("no logical volume 'dta'") && why.contains("vg--0-data"), "{why}");
        ensure!(b.sh("dmsetup ls")?.contains("No devices"), "{}", b.sh("dmsetup ls")?);
        Ok(())
    })
}

#[test]
fn rules_of_udev_keep_others_off_a_disk_of_the_cluster() -> Result<()> {
    let luns = vec![64 << 20, 64 << 20];
    let mut lab = Lab::new(&LabOptions { machines: 1, luns, ..Default::default() })?;
    programs(&lab)?;
    lab.boot()?;
    let a = lab.machine("a");
    let disks = lab.target.login(a, false)?;
    let id = identity(a, &disks[0])?;
    let name = disks[0].strip_prefix("/dev/").context("a device")?.to_owned();
    a.sh("ln -sf /share/wolfpack-resmon /usr/sbin/wolfpack-resmon")?;
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/../../udev/60-wolfpack.rules");
    a.write("/etc/udev/rules.d/60-wolfpack.rules", &std::fs::read(rules)?)?;
    a.sh(&format!(
        "pvcreate -q {} && vgcreate -q vg0 {} && lvcreate -q -y -an -n v -l 4 vg0",
        disks[0], disks[0]
    ))?;
    let seen = |device: &str| {
        a.sh(&format!("udevadm trigger --settle /dev/{device} && udevadm info /dev/{device}"))
    };
    let before = seen(&name)?;
    ensure!(
        before.contains("ID_FS_TYPE=LVM2_member") && !before.contains("WOLFPACK_DISK"),
        "{before}"
    );
    // From now on it is the cluster's.
    a.write("/etc/wolfpack/disks", format!("data {id}\n").as_bytes())?;
    a.sh("vgchange -an vg0; udevadm control --reload")?;
    let after = seen(&name)?;
    for word in ["WOLFPACK_DISK=data", "UDISKS_IGNORE=1", "SYSTEMD_READY=0"] {
        let test = || {
            a.sh(&format!("udevadm test /sys/block/{name} 2>&1; ls -l /etc/wolfpack"))
                .unwrap_or_default()
        };
        ensure!(after.contains(word), "{word}: {after}\n{}", test());
    }
    ensure!(!after.contains("ID_FS_TYPE=LVM2_member"), "{after}");
    let other = disks[1].strip_prefix("/dev/").context("a device")?;
    ensure!(!seen(other)?.contains("WOLFPACK_DISK"), "another disk was hidden");
    // A disk that comes (as at the start of the machine) activates nothing.
    a.sh(&format!("echo 1 >/sys/block/{name}/device/delete; iscsiadm -m session --rescan; udevadm settle; sleep 2; udevadm settle"))?;
    ensure!(a.sh("dmsetup ls")?.contains("No devices"), "{}", a.sh("dmsetup ls")?);
    // The gate has its links by udev too, and is hidden as well.
    let node = Node::start(a, 1)?;
    node.ask(&format!("online data disk={id}"))?;
    let gate = a.sh("basename $(readlink -f /dev/wolfpack/data)")?;
    let info = seen(&gate)?;
    for word in
        ["WOLFPACK_GATE=data", "S: wolfpack/data", "S: mapper/wolfpack-data", "UDISKS_IGNORE=1"]
    {
        ensure!(info.contains(word), "{word}: {info}");
    }
    node.ask("offline data")?;
    until(
        "its links are gone",
        a,
        "udevadm settle; ! test -e /dev/wolfpack/data && ! test -e /dev/mapper/wolfpack-data",
    )
}
