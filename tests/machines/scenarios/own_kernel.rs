//! What the package does with parts of a kernel that containers share or may lack: the clock, and the
//! controllers of control groups.

use anyhow::{Context, Result, ensure};
use wolfpack_vmlab::cluster::{TIMEOUT, wait_for};
use wolfpack_vmlab::scenario::on_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions};

#[test]
fn limits_are_enforced_and_an_odd_machine_is_reported() -> Result<()> {
    let options = ClusterOptions { packaged: true, ..ClusterOptions::default() };
    on_cluster("own-kernel", options, |cluster| {
        let a = cluster.lab.machine("a");
        let weight = a.sh("cat /sys/fs/cgroup/wolfpack.slice/wolfpackd.service/cpu.weight")?;
        ensure!(weight.trim() == "1000", "beside busy resources the service weighs {weight}");
        limits(cluster)?;
        odd_surroundings(cluster)
    })
}

/// What a resource may take at most is enforced by the control groups (version 2) that systemd hands to
/// the guard, and one that wants more memory fails with the reason.
fn limits(cluster: &Cluster) -> Result<()> {
    let a = cluster.lab.machine("a");
    let greedy = "cat /proc/self/cgroup > /run/greedy.new; mv /run/greedy.new /run/greedy; \
                  until [ -e /run/eat ]; do sleep 0.2; done; exec tail /dev/zero";
    a.write("/root/greedy", greedy.as_bytes())?;
    for command in [
        "group create greedy --preferred a",
        "resource create glutton --group greedy --type generic-application \
         --set 'command=/bin/sh /root/greedy' --set memory_max=32M --set cpu_max=50 --set pids_max=20",
        "group online greedy",
    ] {
        cluster.wolfpack("a", command)?;
    }
    let place = wait_for("the application to say where it is", || {
        a.sh("cat /run/greedy").map_err(|e| format!("{e:#}"))
    })?;
    let place = place.trim().strip_prefix("0::").context("it is in no group of version 2")?;
    ensure!(place.contains("/wolfpack-guard.service/"), "it is in {place}");
    let limits = a.sh(&format!("cd /sys/fs/cgroup{place} && cat memory.max cpu.max pids.max"))?;
    ensure!(limits.trim() == "33554432\n50000 100000\n20", "its limits are {limits}");
    a.sh("touch /run/eat")?;
    cluster.wait_event("a", "", "they reached memory_max")?;
    cluster.wolfpack("a", "group offline greedy --wait=100")?;
    cluster.wolfpack("a", "resource delete glutton")?;
    cluster.wolfpack("a", "group delete greedy").map(drop)
}

/// What may be wrong with a machine is named by 'validate', and by the service when it starts. Seen by
/// these commands alone, on a node that serves on meanwhile; but for the clock, which is everybody's.
fn odd_surroundings(cluster: &Cluster) -> Result<()> {
    let b = cluster.lab.machine("b");
    let (identity, key) =
        (b.sh("cat /etc/machine-id")?, b.sh("base64 -w0 /var/lib/wolfpack/node.key")?);
    let a = cluster.lab.machine("a");
    let view =
        |cluster: &Cluster| Ok::<_, anyhow::Error>(cluster.status("b")?.view.map(|v| v.ballot));
    let before = view(cluster)?;
    a.write("/run/odd.sh", ODD.replace("IDENTITY", &identity).replace("KEY", &key).as_bytes())?;
    let job = a.start("date -s '+10 years'; unshare -m -u sh /run/odd.sh; date -s '-10 years'")?;
    let said = job.wait(TIMEOUT)?;
    let said = said.stdout + &said.stderr;
    for words in [
        "the clock is wrong by years",
        "are free at /var/lib/wolfpack",
        "/etc/wolfpack is on a file system that is mounted read-only",
        "the host name is 'other'",
        "it has the identity of node 'b'",
        "this machine has the key of node 'b'",
        "root lacks CAP_NET_ADMIN",
        "no address can be brought online (EPERM)",
        // The service's own words.
        "the clock of this machine is wrong by years",
        "No space left on device",
        "Read-only file system",
    ] {
        ensure!(said.contains(words), "nobody says '{words}':\n{said}");
    }
    ensure!(view(cluster)? == before, "ten years more or less on a clock made a regroup");
    cluster.wait_steady("a")
}

const ODD: &str = "\
hostname other
mount -t tmpfs -o size=1m,mode=700 tmpfs /var/lib/wolfpack
(umask 077; echo KEY | base64 -d > /var/lib/wolfpack/node.key)
echo IDENTITY > /run/odd.id
mount --bind /run/odd.id /etc/machine-id
mount --bind /etc/wolfpack /etc/wolfpack
mount -o remount,bind,ro /etc/wolfpack
setpriv --bounding-set=-net_admin,-sys_rawio wolfpack validate
# Without the guard that serves the node: these services end before they look for one.
mount -t tmpfs tmpfs /run/wolfpack
dd if=/dev/zero of=/var/lib/wolfpack/ballast
timeout 20 wolfpackd --foreground --config /etc/wolfpack/wolfpack.toml
mount -t tmpfs -o ro tmpfs /var/lib/wolfpack
timeout 20 wolfpackd --foreground --config /etc/wolfpack/wolfpack.toml
";
