//! The cluster's units under a real systemd.

use anyhow::{Result, ensure};
use wolfpack_lab::clock::now_us;
use wolfpack_vmlab::cluster::{GROUP, TIMEOUT, wait_for};
use wolfpack_vmlab::scenario::on_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian};

fn property(cluster: &Cluster, unit: &str, name: &str) -> Result<String> {
    cluster.lab.machine("a").sh(&format!("systemctl show --value -p {name} {unit}"))
}

/// The start guard of a new unit takes a reload, during which systemd answers nobody.
#[test]
fn a_slow_reload_fails_neither_a_start_nor_a_running_unit() -> Result<()> {
    const STORY: &str = r#"set -e
for name in old new; do
    printf '[Service]\nExecStart=sleep infinity\n' > /etc/systemd/system/$name.service
    wolfpack group create $name --preferred a
    wolfpack resource create $name --group $name --type generic-service --unchecked --set unit=$name.service
done
wolfpack group online old --wait
pid=$(systemctl show -P MainPID old)
printf '#!/bin/sh\nrm $0; touch /run/reloading; sleep 25\n' | install -D /dev/stdin /run/systemd/system-generators/slow
systemctl daemon-reload &
until [ -e /run/reloading ]; do sleep 0.1; done
wolfpack group online new --wait
systemctl is-active new
[ "$(systemctl show -P MainPID old)" = "$pid" ]
wolfpack events"#;
    on_cluster("slow-reload", ClusterOptions::containers(), |cluster| {
        let events = cluster.lab.machine("a").start(STORY)?.wait(TIMEOUT)?.ok()?;
        ensure!(!events.contains("is failed"), "{events}");
        Ok(())
    })
}

/// The archive has the guard's log and the person behind sudo, and nothing that an application has printed.
const DIAGNOSIS: &str = r#"set -e; cd "$(mktemp -d)"
printf '%s\n' '#!/bin/sh' 'echo known to the application alone; exec sleep 999' > /root/talker; chmod 755 /root/talker
SUDO_USER=anna wolfpack group create talker --preferred a
wolfpack resource create talker --group talker --type generic-application --set command=/root/talker
wolfpack group start talker --wait
until journalctl -u wolfpack-guard | grep 'application alone'; do sleep 0.2; done
wolfpack diagnose all.tar.gz; tar -xf all.tar.gz --strip-components 1
wolfpack group stop talker --wait; wolfpack resource remove talker; wolfpack group remove talker
grep -q ' wolfpack-resmon\[' journal.txt; grep '(user anna, sudo)' journal.txt; grep ActiveState=active units.txt
! grep -r 'application alone' ."#;

/// Start, readiness, watchdog, stop and restart, and what stands in the journal.
#[test]
fn under_a_real_systemd() -> Result<()> {
    let debian = Debian::in_turn()?;
    on_cluster("units", ClusterOptions::containers().on(&[debian]), |cluster| {
        let a = cluster.lab.machine("a");
        a.sh("systemd-analyze verify wolfpackd.service wolfpack-guard.service")?;
        for (unit, tenths) in [("files", 55), ("notify", 80), ("rehearsal", 75), ("sentry", 75)] {
            a.sh(&format!("systemd-analyze security --threshold={tenths} wolfpack-{unit}"))?;
        }
        for unit in ["wolfpack-guard", "wolfpackd"] {
            ensure!(property(cluster, unit, "ActiveState")? == "active", "{unit} is not active");
            ensure!(property(cluster, unit, "Type")? == "notify");
            let said = a.sh(&format!("journalctl -b -u {unit} -o cat"))?;
            ensure!(!said.is_empty(), "{unit} says nothing in the journal");
        }
        ensure!(
            !property(cluster, "wolfpackd", "StatusText")?.is_empty(),
            "the service tells systemd no status"
        );
        let mode = a.sh("stat -c %a /var/lib/wolfpack")?;
        ensure!(mode.trim() == "700", "the database's directory has the mode {mode}");
        for (unit, name, want) in [
            ("wolfpack-guard", "TasksMax", "infinity"),
            ("wolfpackd", "KillMode", "process"),
            ("wolfpackd", "UMask", "0077"),
        ] {
            let value = property(cluster, unit, name)?;
            ensure!(value.trim() == want, "{name} of {unit} is {value}");
        }
        a.sh("systemctl start wolfpack-backup.service")?;
        a.sh("cd /var/backups/wolfpack && test -s $(LC_ALL=C date +%a).backup")?;
        a.sh(DIAGNOSIS)?;
        hung_guard(cluster)?;
        stop_and_start(cluster)
    })
}

/// A guard that hangs is ended by systemd, and started again; the group goes on somewhere.
fn hung_guard(cluster: &Cluster) -> Result<()> {
    let a = cluster.lab.machine("a");
    let pid = property(cluster, "wolfpack-guard", "MainPID")?;
    a.sh(&format!("kill -STOP {pid}"))?;
    wait_for("systemd to end the hung guard", || {
        let journal = a.sh("journalctl -b -u wolfpack-guard -o cat").map_err(|e| e.to_string())?;
        let seen = journal.contains("Watchdog timeout");
        if seen { Ok(()) } else { Err("the journal tells of no timeout".into()) }
    })?;
    wait_for("another guard", || {
        let now = property(cluster, "wolfpack-guard", "MainPID").map_err(|e| e.to_string())?;
        if now != "0" && now != pid { Ok(()) } else { Err(format!("its pid is {now}")) }
    })?;
    cluster.wait_members(&["a", "b"])?;
    let owner = cluster.wait_online("b", GROUP)?;
    cluster.wait_steady(&owner)
}

/// `systemctl stop wolfpackd` drains the node first; `start` brings it back; a restart of the guard
/// takes the service along.
fn stop_and_start(cluster: &Cluster) -> Result<()> {
    let a = cluster.lab.machine("a");
    let since = now_us();
    a.sh("systemctl stop wolfpackd")?;
    cluster.wait_members(&["b"])?;
    cluster.wait_moved("b", since)?;
    ensure!(property(cluster, "wolfpackd", "ActiveState")? == "inactive");
    ensure!(
        property(cluster, "wolfpackd", "Result")? == "success",
        "a stop on purpose is no failure"
    );
    a.sh("systemctl start wolfpackd")?;
    cluster.wait_members(&["a", "b"])?;
    let before = property(cluster, "wolfpackd", "MainPID")?;
    a.sh("systemctl restart wolfpack-guard")?;
    wait_for("the service to be restarted with its guard", || {
        let now = property(cluster, "wolfpackd", "MainPID").map_err(|e| e.to_string())?;
        if now != "0" && now != before { Ok(()) } else { Err(format!("its pid is {now}")) }
    })?;
    cluster.wait_members(&["a", "b"])?;
    cluster.wait_steady("b")
}
