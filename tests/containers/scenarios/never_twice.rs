//! From the end of its lease nothing of a group runs on a node, whoever asks for it.

mod frozen_units;

use std::collections::BTreeSet;
use std::fs;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::cluster::wait_for;
use wolfpack_vmlab::mirror::{power_on, says};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian};

/// Appends its node, process and start time to a file on another server; process numbers repeat after a
/// boot. It writes once more when it is asked to stop.
const WORKER: &str = r#"#!/bin/bash
exec 3<> <(:) >> "/outside/$1"
run="$HOSTNAME $$ $EPOCHREALTIME"
trap 'echo "$run"; exit' TERM
while echo "$run"; do read -rt 0.02 -u 3; done
"#;

/// Units, by the way in which their worker leaves them.
const UNITS: [(&str, &str); 5] = [
    (
        "plain",
        "ExecStart=/usr/local/bin/worker plain\n[Unit]\nRequires=part.service crew.target\n[Service]",
    ),
    ("su", "ExecStart=su app -c 'worker su'"),
    ("pam", "User=app\nPAMName=login\nExecStart=worker pam"),
    ("daemon", "ExecStartPre=su - app -c 'setsid -f worker daemon'\nExecStart=sleep inf"),
    (
        "scope",
        "ExecStart=systemd-run --scope unshare --net worker scope\nExecStartPost=systemctl start --no-block helper",
    ),
];
/// With those of a declared component, of one that two units merely pull in, and of a `generic-application`.
const WORKERS: usize = UNITS.len() + 3;
const PROGRAM: &str = "#!/bin/sh\nsu - app -c 'setsid -f worker program'\nexec sleep inf\n";

/// These open their sessions while they run, and the cluster has not asked for them.
#[test]
fn the_sessions_of_sudo_cron_and_sshd_go_with_their_units() -> Result<()> {
    const SET_UP: &str = "useradd -m app; chmod 755 /usr/local/bin/worker; chmod 777 /outside
        systemctl disable --now cron ssh
        su app -c 'ssh-keygen -qN \"\" -t ed25519 -f ~/.ssh/id_ed25519; cp ~/.ssh/*.pub ~/.ssh/authorized_keys'
        echo 'session optional pam_systemd.so' >> /etc/pam.d/cron
        echo '* * * * * app flock -n /tmp/cron.lock /usr/local/bin/worker cron' > /etc/cron.d/work";
    const LOG_IN: &str = "su app -c 'ssh -oStrictHostKeyChecking=no localhost \"setsid -f worker sshd > /dev/null 2>&1\"'";
    let mut options = ClusterOptions::containers().on(&[Debian::Thirteen]);
    options.lab.packages = vec!["cron", "openssh-server", "sudo"];
    with_cluster("never-twice-sessions", options, |cluster| {
        make_cluster(cluster)?;
        write_unit(cluster, "sudo", "ExecStart=sudo -iu app worker sudo")?;
        for machine in ["a", "b"].map(|node| cluster.lab.machine(node)) {
            machine.write("/usr/local/bin/worker", WORKER.as_bytes())?;
            machine.sh(SET_UP)?;
        }
        cluster.shown("a", "for unit in sudo cron ssh; do wolfpack resource create $unit --group work --type generic-service --set unit=$unit; done
            wolfpack group online work --wait")?;
        cluster.shown("a", LOG_IN)?;
        println!("{}", workers(cluster, "a", 3)?);
        // As on a plain server, the sessions of these two outlast their restart.
        let sessions = "pgrep -f '^/bin/bash [^ ]*worker (cron|sshd)'";
        let before = cluster.shown("a", sessions)?;
        cluster.shown("a", "systemctl restart cron ssh")?;
        ensure!(cluster.shown("a", sessions)? == before);
        cluster.wait_witness()?;
        cluster.lab.switch.unplug_all("a")?;
        workers(cluster, "b", 2)?;
        cluster.shown("b", LOG_IN)?;
        workers(cluster, "b", 3)?;
        plug(cluster, "a")?;
        workers(cluster, "a", 0)?;
        cluster.shown("b", "wolfpack group offline work --wait; ! pgrep -x worker")?;
        ran_once(cluster)
    })
}

#[test]
fn however_a_worker_leaves_its_unit() -> Result<()> {
    let debian = Debian::in_turn()?;
    let name = format!("never-twice-{}", debian.codename());
    with_cluster(&name, ClusterOptions::containers().on(&[debian]), |cluster| {
        create(cluster)?;
        a_restart_ends_the_sessions_of_the_former_run(cluster)?;
        a_blackout_is_outlasted(cluster)?;
        a_held_node_stays_silent(cluster)?;
        an_idle_node_starts_nothing(cluster)?;
        a_thawed_unit_stays_silent_and_can_start_later(cluster)?;
        ran_once(cluster)?;
        strays_are_errors(cluster)?;
        a_removed_unit_is_not_pulled_in_at_boot(cluster)?;
        work_of_other_daemons_waits_for_proof(cluster)
    })
}

fn write_unit(cluster: &Cluster, name: &str, service: &str) -> Result<()> {
    let text = format!(
        "[Service]\n{service}\nExecReload=sleep 1\nRestart=always\nRestartSec=0\nRestartForceExitStatus=KILL\n[Install]\nWantedBy=multi-user.target\n"
    );
    let path = format!("/etc/systemd/system/{name}.service");
    ["a", "b"].iter().try_for_each(|node| cluster.lab.machine(node).write(&path, text.as_bytes()))
}

fn make_cluster(cluster: &mut Cluster) -> Result<()> {
    let outside = cluster.lab.memory().join("outside");
    fs::create_dir(&outside)?;
    cluster.lab.bind(&outside, "/outside");
    cluster.make_with_witness()?;
    cluster.wolfpack("a", "cluster set --patience 0")?;
    cluster.wolfpack("a", "group create work --preferred a").map(drop)
}

fn create(cluster: &mut Cluster) -> Result<()> {
    make_cluster(cluster)?;
    write_unit(cluster, "part", "ExecStart=worker part\n[Unit]\nPartOf=plain.service\n[Service]")?;
    write_unit(cluster, "helper", "ExecStart=worker helper")?;
    for machine in ["a", "b"].map(|node| cluster.lab.machine(node)) {
        machine.write("/etc/systemd/system/crew.target", b"[Unit]\nUpholds=helper.service\n")?;
    }
    for (name, service) in UNITS {
        write_unit(cluster, name, service)?;
        cluster.wolfpack(
            "a",
            &format!(
                "resource create {name} --group work --type generic-service --set unit={name}"
            ),
        )?;
    }
    for machine in ["a", "b"].map(|node| cluster.lab.machine(node)) {
        machine.write("/usr/local/bin/worker", WORKER.as_bytes())?;
        machine.write("/usr/local/bin/program", PROGRAM.as_bytes())?;
        machine.sh(
            "useradd -m app && chmod 755 /usr/local/bin/* && chmod 777 /outside && sync -f /etc",
        )?;
    }
    cluster.shown("a", "wolfpack resource create program --group work --type generic-application --set command=/usr/local/bin/program
        wolfpack group online work --wait")?;
    workers(cluster, "a", WORKERS)?;
    let left = cluster.shown(
        "a",
        "for pid in $(pgrep -x worker); do cat /proc/$pid/cgroup; done | grep -c '^0::.*scope$'",
    )?;
    ensure!(left.trim().parse() == Ok(WORKERS - 3), "{left} workers have left their control group");
    cluster.wait_witness()
}

/// Waits for so many workers, and returns their processes and control groups.
fn workers(cluster: &Cluster, node: &str, count: usize) -> Result<String> {
    wait_for(&format!("{count} workers on {node}"), || {
        let list = "for pid in $(pgrep -x worker); do grep -H ^0:: /proc/$pid/cgroup; done";
        let found = cluster.lab.machine(node).sh(list).map_err(|e| e.to_string())?;
        if found.lines().count() == count { Ok(found) } else { Err(found) }
    })
}

fn logs(cluster: &Cluster) -> Result<Vec<(String, String)>> {
    let files = fs::read_dir(cluster.lab.memory().join("outside"))?.flatten();
    files
        .map(|f| Ok((f.file_name().display().to_string(), fs::read_to_string(f.path())?)))
        .collect()
}

/// No worker has written again after its successor.
fn ran_once(cluster: &Cluster) -> Result<()> {
    for (name, log) in logs(cluster)? {
        let mut runs: Vec<_> = log.lines().collect();
        runs.dedup();
        let again = runs.iter().enumerate().find(|(at, run)| runs[..*at].contains(run));
        ensure!(again.is_none(), "VIOLATION: '{name}' ran twice: {again:?}");
    }
    Ok(())
}

fn plug(cluster: &Cluster, node: &str) -> Result<()> {
    Wire::ALL.into_iter().try_for_each(|wire| cluster.lab.switch.cable(node, wire, true))
}

/// The workers of these units are in login sessions, where systemd does not end them.
fn a_restart_ends_the_sessions_of_the_former_run(cluster: &Cluster) -> Result<()> {
    let runs = |unit: &str| {
        let log = fs::read_to_string(cluster.lab.memory().join("outside").join(unit));
        BTreeSet::from_iter(log.unwrap_or_default().lines().map(String::from)).len()
    };
    workers(cluster, "a", WORKERS)?;
    for (unit, command) in [("su", "kill -s KILL"), ("pam", "kill -s KILL"), ("daemon", "restart")]
    {
        let before = wait_for("the first run", || match runs(unit) {
            0 => Err("it has written nothing".into()),
            count => Ok(count),
        })?;
        cluster.shown("a", &format!("systemctl {command} {unit}"))?;
        wait_for("the next run", || if runs(unit) > before { Ok(()) } else { Err("none".into()) })?;
        let running = cluster.shown("a", &format!("pgrep -cf '^/bin/bash [^ ]*worker {unit}'"))?;
        ensure!(running.trim() == "1", "VIOLATION: '{unit}' runs twice");
    }
    // A unit that systemd is still starting would end the next hold.
    cluster.wait_well("a")
}

fn a_blackout_is_outlasted(cluster: &Cluster) -> Result<()> {
    let before = workers(cluster, "a", WORKERS)?;
    ["b", "a"].iter().try_for_each(|node| cluster.lab.switch.unplug_all(node))?;
    says(cluster, "a", "status", "frozen")?;
    sleep(Duration::from_secs(2));
    let written = logs(cluster)?;
    // systemd must return from the reload, whatever its result.
    cluster.shown(
        "a",
        "timeout 20 systemctl reload plain su pam || [ $? != 124 ]
        # On Debian 13 a thaw ends the hold.
        if grep -q bookworm /etc/os-release; then echo 0 > /sys/fs/cgroup/system.slice/plain.service/cgroup.freeze; fi
        systemctl daemon-reload; sleep 1
        nsenter -n -t $(pgrep -f 'worker scop[e]') nft list table inet wolfpack_hold > /dev/null",
    )?;
    ensure!(logs(cluster)? == written, "VIOLATION: a worker ran during the hold");
    plug(cluster, "a")?;
    wait_for("all workers to continue", || {
        let now = logs(cluster).map_err(|e| e.to_string())?;
        now.into_iter().find(|log| written.contains(log)).map_or(Ok(()), |(name, _)| Err(name))
    })?;
    plug(cluster, "b")?;
    cluster.wait_witness()?;
    let after = workers(cluster, "a", WORKERS)?;
    ensure!(after == before, "before the hold:\n{before}\nafter it:\n{after}");
    cluster.shown("a", "systemctl reload plain").map(drop)
}

fn a_held_node_stays_silent(cluster: &Cluster) -> Result<()> {
    cluster.lab.switch.unplug_all("a")?;
    workers(cluster, "b", WORKERS)?;
    cluster.shown(
        "a",
        "systemctl --no-block restart plain su pam daemon scope; sleep 2
        systemctl daemon-reload; systemctl kill -s KILL plain || true; sleep 2",
    )?;
    ran_once(cluster)?;
    plug(cluster, "a")?;
    workers(cluster, "a", 0)?;
    // The waiting jobs have not kept the node from joining.
    cluster.shown("a", "! journalctl -u wolfpack-guard | grep 'reached its limit'")?;
    cluster.wait_witness()
}

fn an_idle_node_starts_nothing(cluster: &mut Cluster) -> Result<()> {
    cluster.shown(
        "a",
        "systemctl start plain part helper
        systemd-run --wait -p Wants=su.service -p After=su.service true
        systemctl enable plain pam; sync -f /etc",
    )?;
    cluster.lab.machine_mut("a").power_cut()?;
    power_on(cluster, &["a"])?;
    cluster.shown("a", "! pgrep -x worker")?;
    cluster.wait_witness()?;
    // A shutdown ends login sessions first, so their units are inactive when the cluster stops them.
    drop(cluster.lab.machine("b").start("systemctl reboot")?);
    workers(cluster, "a", WORKERS)?;
    cluster.lab.machine_mut("b").wait_up()?;
    cluster.wait_witness()?;
    cluster.shown(
        "b",
        "journalctl -b -1 -u wolfpack-guard > /tmp/log; ! grep 'offline failed' /tmp/log",
    )?;
    Ok(())
}

fn a_thawed_unit_stays_silent_and_can_start_later(cluster: &Cluster) -> Result<()> {
    cluster.lab.switch.unplug_all("a")?;
    workers(cluster, "b", WORKERS)?;
    cluster.shown("a", "timeout 5 systemctl thaw plain part daemon || true; sleep 1")?;
    plug(cluster, "a")?;
    workers(cluster, "a", 0)?;
    cluster.wait_members(&["a", "b"])?;
    cluster.shown("a", "wolfpack node resume a || true; wolfpack group move work --to a --wait")?;
    workers(cluster, "a", WORKERS)?;
    // With a permit, systemd still restarts a component.
    cluster.shown("a", "systemctl kill -s KILL part; sleep 1")?;
    workers(cluster, "a", WORKERS)?;
    // The last resource that needs a component stops it.
    let helper = "systemctl show -P MainPID helper";
    let before = cluster.shown("a", helper)?;
    cluster.shown("a", "wolfpack resource offline scope --wait")?;
    ensure!(cluster.shown("a", helper)? == before);
    cluster.shown("a", "wolfpack group offline work --wait; ! pgrep -x worker").map(drop)
}

fn strays_are_errors(cluster: &Cluster) -> Result<()> {
    cluster.shown(
        "a",
        "install -D /dev/null /run/wolfpack/units/daemon.service; systemctl start daemon",
    )?;
    says(cluster, "b", "status", "unit daemon.service of resource 'daemon' runs on node 'a'")?;
    let pid = cluster.shown("a", "systemctl stop daemon; pgrep -x worker")?;
    says(cluster, "b", "status", &format!("'kill {}'", pid.trim()))?;
    cluster.shown("b", "su -c 'setsid -f /usr/local/bin/worker plain' 2> /dev/null")?;
    says(cluster, "a", "status", "of resource 'plain' runs on node 'b'")?;
    cluster.shown(
        "a",
        &format!("wolfpack resource delete plain; systemctl start plain; systemctl is-active plain && kill {pid}"),
    )?;
    ensure!(cluster.shown("a", "systemctl is-enabled plain || true")?.trim() == "disabled");
    cluster.wait_well("b")?;
    wait_for("the unit to be its owner's again", || {
        let start = "systemctl start plain && systemctl is-active plain";
        cluster.lab.machine("b").sh(start).map(drop).map_err(|e| e.to_string())
    })
}

fn a_removed_unit_is_not_pulled_in_at_boot(cluster: &Cluster) -> Result<()> {
    let target = b"[Unit]\nWants=su.service\n[Install]\nWantedBy=multi-user.target\n";
    cluster.lab.machine("a").write("/etc/systemd/system/shop.target", target)?;
    let script = "systemctl enable shop.target; wolfpack resource remove su
        until [ ! -e /etc/systemd/system/su.service.d/zz-wolfpack.conf ]; do sleep 0.2; done
        systemctl daemon-reload; systemctl start shop.target su
        [ $(systemctl show -P ActiveState su) = inactive ]";
    cluster.shown("a", script).map(drop)
}

fn work_of_other_daemons_waits_for_proof(cluster: &Cluster) -> Result<()> {
    let oneshot = "Type=oneshot\nRemainAfterExit=yes\nExecStart=";
    write_unit(
        cluster,
        "client",
        &format!("{oneshot}systemd-run -u job worker job\nExecStop=systemctl stop job"),
    )?;
    // As pm2 does, this unit finds a daemon that a person has started.
    write_unit(
        cluster,
        "found",
        "Type=forking\nPIDFile=/run/found.pid\nExecStart=true\nExecStop=touch /run/stopped",
    )?;
    write_unit(cluster, "mute", &format!("{oneshot}touch /run/mute"))?;
    for node in ["a", "b"] {
        cluster.shown(
            node,
            "cd /etc/systemd/system; sed -i /^Restart/d client.service mute.service",
        )?;
    }
    let refused =
        cluster.long("a", "role create service job --address 10.77.0.60/24 --set unit=client");
    ensure!(refused.is_err_and(|why| format!("{why:#}").contains("it calls systemd-run")));
    // Without the sentry, only the look before the start can find it.
    for node in ["a", "b"] {
        cluster.shown(node, "systemctl stop wolfpack-sentry; su -c 'sleep inf & echo $!' > /run/found.pid 2> /dev/null")?;
    }
    cluster.shown("a", "wolfpack group create job
        for unit in client found mute; do wolfpack resource create $unit --group job --type generic-service --set unit=$unit; done
        wolfpack group online job --wait")?;
    for name in ["client", "found", "mute"] {
        says(cluster, "a", &format!("resource status {name} --json"), "runs_outside")?;
    }
    says(cluster, "a", "status", "group 'job' would wait until it returns")?;
    let owner = cluster.wait_online("a", "job")?;
    cluster.shown(&owner, "systemctl start wolfpack-sentry")?;
    cluster.lab.switch.unplug_all(&owner)?;
    sleep(Duration::from_secs(8));
    cluster.shown(&cluster.other(&owner), "! systemctl is-active job")?;
    wait_for("the stop command", || {
        cluster
            .lab
            .machine(&owner)
            .sh("! systemctl is-active job && ls /run/stopped")
            .map(drop)
            .map_err(|e| e.to_string())
    })
}
