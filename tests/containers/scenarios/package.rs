//! From the package alone: installed by apt, looked at, made a cluster by three commands, and then what a node's
//! life has: each node is upgraded, its power is cut, it is started anew on purpose, it is purged. And what a
//! cluster's life may have: all is lost, and comes back from a backup.

use anyhow::{Context, Result, ensure};
use wolfpack_lab::clock::now_us;
use wolfpack_types::VersionRange;
use wolfpack_vmlab::cluster::{GROUP, TIMEOUT, wait_for};
use wolfpack_vmlab::scenario::on_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions};

/// Has the service of a debug build play the next release.
const NEXT: &str = "/etc/systemd/system/wolfpackd.service.d/next.conf";
const PLAY_NEXT: &str = "[Service]\nEnvironment=WOLFPACK_PLAY_NEXT_RELEASE=1";

/// A service of systemd that is a resource, and an application that depends on it.
const UNIT: &str = "/etc/systemd/system/ballast.service";
const READER: &str = "/usr/bin/sleep 86399";
/// On the machine's own disk: whether the application still ran when the service was stopped.
const EARLY: &str = "/state/early";

#[test]
fn package_and_three_commands() -> Result<()> {
    let options = crate::mixed();
    on_cluster("package", options, |cluster| {
        password(cluster)?;
        upgrade(cluster)?;
        power_cut(cluster, "a")?;
        explained(cluster, "b")?;
        cluster.install_package("a")?;
        let since = now_us();
        purge(cluster, "a")?;
        cluster.wait_moved("b", since)
    })
}

#[test]
fn a_reboot_is_a_move() -> Result<()> {
    let unit = format!(
        "[Service]\nExecStart=/bin/sleep infinity\n\
         ExecStop=-/bin/sh -c \"pgrep -fx '{READER}' > {EARLY}\"\n"
    );
    let files = vec![(UNIT.to_owned(), unit)];
    let options = ClusterOptions { files, ..crate::mixed() };
    on_cluster("reboot", options, |cluster| {
        service_of_systemd(cluster)?;
        planned_move(cluster, "b")?;
        planned_move(cluster, "a")?;
        reboot(cluster, "a")
    })
}

/// The package starts the notifier, which reports a unit whose check fails, and where to read its last lines.
#[test]
fn a_failed_check_and_a_full_disk_are_notified() -> Result<()> {
    let unit = "[Service]\nExecStart=/bin/sh -c 'seq 5; echo out of luck; exec sleep infinity'\n";
    let files = vec![(UNIT.to_owned(), unit.to_owned())];
    on_cluster("notify", ClusterOptions { files, ..crate::mixed() }, |cluster| {
        let [a, b] = ["a", "b"].map(|node| cluster.lab.machine(node));
        let notified = |words: &str| {
            wait_for(words, || {
                let all = [a, b].map(|m| m.sh("cat /run/notified").unwrap_or_default()).concat();
                if all.contains(words) { Ok(()) } else { Err(all) }
            })
        };
        for machine in [a, b] {
            machine.sh("touch /run/healthy")?;
        }
        for command in [
            "notify add file --run 'tee -a /run/notified'",
            "notify test file",
            "group create jobs --preferred a",
            "resource create ballast --group jobs --type generic-service --set unit=ballast \
             --set 'check=test -e /run/healthy'",
            "group online jobs --wait=100",
        ] {
            cluster.wolfpack("a", command)?;
        }
        a.sh("rm /run/healthy; ! WOLFPACK_CHECK=tcp:9 wolfpack-probe 2> /run/probed; grep 'port 9' /run/probed")?;
        b.sh("cd /var/lib/wolfpack; fallocate -l $(( $(df --output=avail -B1 . | tail -1) / 100 * 96 )) ballast")?;
        notified("exit status 1; see 'wolfpack resource output ballast --node a'")?;
        b.sh("wolfpack resource output ballast --node a | grep 'out of luck'")?;
        notified("the disk with the database of node 'b' is nearly full")?;
        b.sh("rm /var/lib/wolfpack/ballast")?;
        notified("RESOLVED: the disk")?;
        purge(cluster, "a")?;
        a.sh("! find /etc/systemd /run/systemd -name zz-wolfpack.conf | grep . && ! pgrep wolfpack-notify").map(drop)
    })
}

fn power_cut(cluster: &mut Cluster, node: &str) -> Result<()> {
    let other = cluster.other(node);
    let at = cluster.lab.machine_mut(node).power_cut()?;
    cluster.wait_moved(&other, at)?;
    let machine = cluster.lab.machine_mut(node);
    machine.power_on()?;
    machine.wait_up()?;
    cluster.wait_members(&["a", "b"])
}

/// The group gets a service of systemd, and what needs it.
fn service_of_systemd(cluster: &Cluster) -> Result<()> {
    for command in [
        format!(
            "resource create ballast --group {GROUP} --type generic-service --set unit=ballast"
        ),
        format!(
            "resource create reader --group {GROUP} --type generic-application \
             --depends-on ballast --set 'command={READER}'"
        ),
        format!("group online {GROUP} --wait=100"),
    ] {
        cluster.wolfpack("a", &command)?;
    }
    cluster.wait_online("a", GROUP).map(drop)
}

/// To compare with: nothing is asserted of times, but they are said.
fn planned_move(cluster: &Cluster, to: &str) -> Result<()> {
    let since = now_us();
    cluster.wolfpack("a", &format!("group move {GROUP} --to {to}"))?;
    cluster.wait_moved(to, since)?;
    say_outage(cluster, "a planned move", since);
    Ok(())
}

fn say_outage(cluster: &Cluster, what: &str, since: u64) {
    if let Some(outage) = cluster.client.outage(since) {
        eprintln!("{what} cost {:.0} ms", outage.ms());
    }
}

/// A machine that is shut down leaves first: its group moves at once, as by a command, and nobody waits
/// for a lease. Until then systemd leaves the services alone that are resources.
fn reboot(cluster: &mut Cluster, node: &str) -> Result<()> {
    let other = cluster.other(node);
    let since = now_us();
    cluster.lab.machine(node).sh(&format!("rm -f {EARLY}"))?;
    // The answer may be lost with the machine.
    let _ = cluster.lab.machine(node).start("systemctl reboot")?;
    cluster.wait_moved(&other, since)?;
    say_outage(cluster, "a reboot", since);
    let status = cluster.status(&other)?;
    let because = status.groups.iter().find(|g| g.name == GROUP).map(|g| g.because.as_str());
    ensure!(
        because
            .is_some_and(|why| why.contains("left the cluster") || why.contains("administrator")),
        "the group moved because {because:?}, not because its node left"
    );
    cluster.lab.machine_mut(node).wait_up()?;
    let early = cluster.lab.machine(node).read(EARLY)?;
    ensure!(early.is_empty(), "the service was stopped under process {early}, which needs it");
    cluster.wait_members(&["a", "b"])?;
    cluster.lab.machine(node).sh("systemctl start wolfpack-login.socket wolfpack-api").map(drop)
}

/// One node after the other gets another release; only then the cluster speaks as that one does, and the
/// former is refused from then on.
fn upgrade(cluster: &Cluster) -> Result<()> {
    for node in ["a", "b"] {
        let machine = cluster.lab.machine(node);
        let lives = "systemctl show --value -p MainPID -p NRestarts wolfpackd";
        let before = machine.sh(lives)?;
        cluster.install_package(node)?;
        let after = machine.sh(lives)?;
        // (A life that the others excluded on a busy host is started again by systemd, and counted.)
        let same = |i| before.lines().nth(i) == after.lines().nth(i);
        ensure!(same(0) || !same(1), "the package's scripts restarted the cluster service");
        play_next(cluster, node, true)?;
        machine.sh("systemctl restart wolfpack-guard")?;
        cluster.wait_members(&["a", "b"])?;
        if node == "a" {
            let early = machine.run("wolfpack cluster upgrade")?;
            ensure!(
                early.status != 0 && early.stderr.contains("supported by b"),
                "{}",
                early.stderr
            );
        }
    }
    cluster.wolfpack("a", "cluster upgrade")?;
    let next = VersionRange::OWN.max + 1;
    ensure!(cluster.status("b")?.protocol == next, "the cluster does not speak the later version");

    let b = cluster.lab.machine("b");
    play_next(cluster, "b", false)?;
    b.sh("systemctl restart --no-block wolfpackd")?;
    wait_for("the former release to be refused in words", || {
        let said =
            b.sh("systemctl show --value -p ExecMainStatus wolfpackd; journalctl -b -u wolfpackd");
        let said = said.map_err(|e| format!("{e:#}"))?;
        let words = "install the release of the other nodes";
        if said.starts_with("72") && said.contains(words) {
            Ok(())
        } else {
            Err("it is not".into())
        }
    })?;
    play_next(cluster, "b", true)?;
    b.sh("systemctl reset-failed wolfpackd; systemctl start wolfpackd")?;
    cluster.wait_members(&["a", "b"])
}

/// 'secret', as `openssl passwd -6` writes it.
const SECRET: &str = "$6$wolfpack$UvwsAgbC3rT7uvADWHC4Pp/5Wa4QBkfGzfCgC./mDxc/vZW7WZRimkowudJPe7OGv7tkvFJtXh3/XCVvhoAjS.";

/// A user of the node logs in to the Cluster API by a password, as PAM and systemd of the machine have it.
fn password(cluster: &Cluster) -> Result<()> {
    let a = cluster.lab.machine("a");
    a.sh(&format!(
        "echo 'anna:x:1500:1500::/:/bin/sh' >> /etc/passwd; echo 'anna:{SECRET}:1::::::' >> /etc/shadow; \
         sed -i '/^wolfpack-operator:/s/$/anna/' /etc/group"
    ))?;
    let said = cluster.wolfpack("a", "api enable")?;
    let fingerprint = said.split_whitespace().find(|word| word.len() == 64);
    let fingerprint = fingerprint.context("'api enable' shows no fingerprint")?;
    let login = |password: &str| {
        a.sh(&format!(
            "echo {password} | HOME=/run wolfpack login https://localhost:3344 --name own --user anna \
             --password-file - --fingerprint {fingerprint}"
        ))
        .map_err(|e| format!("{e:#}"))
    };
    wait_for("a login by password", || login("secret"))?;
    let refused = login("guess").err().unwrap_or_default();
    ensure!(refused.contains("password is wrong"), "a wrong password: {refused}");
    a.sh("HOME=/run wolfpack --cluster own group status")?;
    // What the console reads.
    let report = a.sh("perl -MIO::Socket::UNIX -e 'print readline IO::Socket::UNIX->new(q(/run/wolfpack/validate.sock))'")?;
    ensure!(report.contains("\"findings\""), "no report of 'validate': {report}");
    a.sh("HOME=/run wolfpack logout own").map(drop)
}

fn play_next(cluster: &Cluster, node: &str, next: bool) -> Result<()> {
    let change = if next {
        format!("mkdir -p $(dirname {NEXT}) && echo '{PLAY_NEXT}' > {NEXT}")
    } else {
        format!("rm {NEXT}")
    };
    cluster
        .lab
        .machine(node)
        .sh(&format!("{change} && sync -f /etc && systemctl daemon-reload"))
        .map(drop)
}

/// What stands in the journal of a failover is explained there: what it means, what to do, and with which
/// command, whole as it can be typed.
fn explained(cluster: &Cluster, survivor: &str) -> Result<()> {
    let said = cluster.lab.machine(survivor).sh("journalctl -b -x -u wolfpackd --no-pager")?;
    for words in [
        "Subject: Another node became reachable or unreachable",
        "Other nodes start its groups when its lease",
        "check that machine (a) and the networks to it",
        "Subject: A group has another owner",
        "Why it moved: \"wolfpack events --chain 2:",
        "Subject: The state of a resource has changed",
        "\"wolfpack resource show site\"",
    ] {
        ensure!(said.contains(words), "'journalctl -x' does not say: {words}\n{said}");
    }
    ensure!(!said.contains("@WOLFPACK"), "'journalctl -x' has a gap: {said}");
    Ok(())
}

/// Purged, a node has given all back, and nothing is left.
fn purge(cluster: &Cluster, node: &str) -> Result<()> {
    let machine = cluster.lab.machine(node);
    cluster.purge_package(node)?;
    let address = Cluster::cluster_address();
    machine.sh(&format!("! ip -brief address | grep -w {address}"))?;
    machine.sh("! nft list ruleset | grep -i wolfpack && ! pgrep -l wolfpack")?;
    machine.sh("test -z \"$(ls -A /etc/wolfpack /var/lib/wolfpack 2>/dev/null | grep -v : )\"")?;
    machine.sh("! command -v wolfpackd").map(drop)
}

/// What of a machine is kept beside the backup (docs/backup.md), and where, in this test.
const KEPT: &str = "etc/wolfpack var/lib/wolfpack/node.key";
const ELSEWHERE: &str = "/state";

#[test]
fn all_is_lost_and_comes_back_from_a_backup() -> Result<()> {
    let options = crate::mixed();
    on_cluster("restore", options, |cluster| {
        cluster.wolfpack("a", "database set app before 1")?;
        cluster.wolfpack("a", &format!("database backup {ELSEWHERE}/backup"))?;
        cluster.wolfpack("a", "database set app after 1")?;
        lose_all(cluster)?;
        restore(cluster)
    })
}

/// Both nodes at once: programs, configuration, keys and databases.
fn lose_all(cluster: &Cluster) -> Result<()> {
    for node in ["a", "b"] {
        cluster.lab.machine(node).sh(&format!("tar -C / -cf {ELSEWHERE}/kept.tar {KEPT}"))?;
    }
    std::thread::scope(|scope| {
        let lost = ["a", "b"].map(|node| scope.spawn(move || purge(cluster, node)));
        lost.into_iter().try_for_each(|node| node.join().expect("a thread that does not panic"))
    })
}

/// As docs/disaster.md says it.
fn restore(cluster: &Cluster) -> Result<()> {
    let begin = |node: &str| -> Result<()> {
        cluster.install_package(node)?;
        let machine = cluster.lab.machine(node);
        machine.sh(&format!("tar -C / -xf {ELSEWHERE}/kept.tar"))?;
        machine.sh("systemctl enable --now wolfpack-guard wolfpackd").map(drop)
    };
    begin("a")?;
    cluster.wait_status("a", "the service to run", |_| Some(()))?;
    let command = format!("database restore {ELSEWHERE}/backup --dead b");
    let asked = cluster.lab.machine("a").run(&format!("wolfpack {command}"))?;
    ensure!(
        asked.status != 0 && asked.stderr.contains("Later changes are lost on all"),
        "it does not say what follows: {}",
        asked.stderr
    );
    let since = now_us();
    let restored = cluster.lab.machine("a").start(&format!("wolfpack {command} --yes"))?;
    restored.wait(TIMEOUT)?.ok()?;
    cluster.wait_members(&["a"])?;
    cluster.wait_moved("a", since)?;
    begin("b")?;
    cluster.wait_members(&["a", "b"])?;
    for node in ["a", "b"] {
        cluster.wolfpack(node, "database get app before")?;
        let after = cluster.lab.machine(node).run("wolfpack database get app after")?;
        ensure!(after.status != 0, "what was changed after the backup is there: {}", after.stdout);
    }
    let since = now_us();
    cluster.wolfpack("b", &format!("group move {GROUP} --to b"))?;
    cluster.wait_moved("b", since)
}
