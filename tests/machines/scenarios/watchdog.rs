//! The watchdog timer (softdog) in a machine with a real kernel: a guard that stops feeding it takes
//! its machine along, a guard that ends in order does not, and a watchdog that another process holds
//! is refused in words.

use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_lab::clock::wait_for;
use wolfpack_vmlab::cluster::TIMEOUT;
use wolfpack_vmlab::scenario::on_machines;
use wolfpack_vmlab::{Lab, LabOptions, Machine};

/// A cluster of one. The lease is long, so that five seconds fit into it and the margin: machines
/// under emulation are not always quick.
const CONFIG: &str = r#"
node = "a"
cluster_key = "/etc/wolfpack/cluster.key"
quorum = "local"
[times]
lease_ms = 6000
update_timeout_ms = 9000
[watchdog]
[[network]]
name = "private"
interface = "private"
[[peer]]
id = 1
name = "a"
addresses = { private = "10.88.0.1" }
"#;

const GUARD: &str = "exec /share/wolfpack-resmon --guard --config /etc/wolfpack/wolfpack.toml \
                     > /var/lib/wolfpack/guard.log 2>&1";
const SERVICE: &str = "exec /share/wolfpackd --config /etc/wolfpack/wolfpack.toml \
                       > /var/lib/wolfpack/service.log 2>&1";
const VERBOSE: &str = "/share/wolfpack node status --verbose";
const STATE: &str = "cat /sys/class/watchdog/watchdog0/state";
/// The guard is the oldest of its name: the monitors are its children.
const THE_GUARD: &str = "$(pgrep -o -x wolfpack-resmon)";

fn wolfpack(a: &Machine, args: &str) -> Result<String> {
    a.sh(&format!("/share/wolfpack {args}"))
}

/// Waits for words in what a command says.
fn wait_words(a: &Machine, command: &str, words: &str) -> Result<()> {
    wait_for(&format!("'{words}'"), TIMEOUT, || {
        let out = a.run(command).map_err(|e| e.to_string())?;
        if out.stdout.contains(words) {
            return Ok(());
        }
        let guard = a.read("/var/lib/wolfpack/guard.log").unwrap_or_default();
        let service = a.read("/var/lib/wolfpack/service.log").unwrap_or_default();
        Err(format!(
            "'{command}' says: {}{}; the guard's log: {guard}\nthe service's log: {service}",
            out.stdout, out.stderr
        ))
    })
}

fn boot_id(a: &Machine) -> Result<String> {
    a.read("/proc/sys/kernel/random/boot_id")
}

/// No unit runs, which would start again what is to stay dead; there is a softdog.
fn set_up(a: &Machine) -> Result<()> {
    a.sh("systemctl stop wolfpackd wolfpack-guard; mkdir -p /run/wolfpack; modprobe softdog")?;
    Ok(())
}

/// Guard and service run, and a group with an application is online. The service is first and waits
/// for the guard, which has to clean up: it was once let in before the watchdog was tried.
fn start(a: &Machine, first: bool) -> Result<()> {
    a.start(SERVICE)?;
    a.start(GUARD)?;
    wait_words(a, VERBOSE, "Watchdog of node a: /dev/watchdog")?;
    if first {
        wolfpack(a, "cluster create demo")?;
        wolfpack(a, "group create den")?;
        wolfpack(
            a,
            "resource create sleeper --group den --type generic-application \
             --set 'command=/bin/sleep 100000'",
        )?;
        wait_words(a, VERBOSE, "idle: nothing here needs it")?;
        wolfpack(a, "group online den")?;
    }
    wait_words(a, VERBOSE, "5 s, armed")
}

#[test]
fn a_guard_that_hangs_takes_its_machine_along_and_one_that_ends_does_not() -> Result<()> {
    let make = || {
        let mut lab = Lab::new(&LabOptions { machines: 1, programs: true, ..Default::default() })?;
        lab.boot()?;
        Ok(lab)
    };
    on_machines("watchdog", make, |lab| {
        let a = lab.machine("a");
        set_up(a)?;
        a.write("/etc/wolfpack/wolfpack.toml", CONFIG.as_bytes())?;
        a.write("/etc/wolfpack/cluster.key", format!("{:064}\n", 7).as_bytes())?;
        a.sh("chmod 600 /etc/wolfpack/cluster.key; sync")?;
        refused_while_another_has_it(a)?;
        let boot = clean_end_resets_nothing(a)?;

        // Killed with its service, and nobody starts them again.
        start(a, false)?;
        let kill = format!("sync; kill -9 $(pgrep -x wolfpackd) {THE_GUARD}");
        wait_reset(lab, &kill)?;
        let a = lab.machine("a");
        let second = boot_id(a)?;
        ensure!(second != boot, "it is the same boot");

        // The guard stands still.
        set_up(a)?;
        start(a, false)?;
        wait_reset(lab, &format!("sync; kill -STOP {THE_GUARD}"))?;
        ensure!(boot_id(lab.machine("a"))? != second, "it is the same boot");

        // systemd keeps the timer open when the guard dies: the kernel does not start it anew.
        set_up(lab.machine("a"))?;
        kept_by_systemd(lab)
    })
}

const RESTARTED: &str = "watchdog did not stop";

/// The timer of a guard that was killed counts on from where it was, and resets the machine.
fn kept_by_systemd(lab: &mut Lab) -> Result<()> {
    let a = lab.machine("a");
    a.start(SERVICE)?;
    a.sh("systemd-run --unit=guard -p Type=notify -p Restart=always -p RestartSec=1000 \
          -p FileDescriptorStoreMax=1 /share/wolfpack-resmon --guard --config /etc/wolfpack/wolfpack.toml")?;
    wait_words(a, VERBOSE, "5 s, armed")?;
    let before = a.console().matches(RESTARTED).count();
    wait_reset(lab, &format!("sync; kill -9 $(pgrep -x wolfpackd) {THE_GUARD}"))?;
    let after = lab.machine("a").console().matches(RESTARTED).count();
    ensure!(after == before, "the kernel has started the timer of the dead guard anew");
    Ok(())
}

/// Waits until the machine has come up once more after a command.
fn wait_reset(lab: &mut Lab, command: &str) -> Result<()> {
    const UP: &str = "WPLAB-UP";
    let before = lab.machine("a").console().matches(UP).count();
    lab.machine("a").sh(command)?;
    wait_for("the watchdog to reset the machine", TIMEOUT, || {
        let now = lab.machine("a").console().matches(UP).count();
        if now > before { Ok(()) } else { Err("it is still the same boot".to_owned()) }
    })?;
    // It has a new agent.
    lab.machine_mut("a").wait_up()
}

fn refused_while_another_has_it(a: &Machine) -> Result<()> {
    a.start("exec sleep 1000 9> /dev/watchdog")?;
    wait_for("another process to hold the watchdog", TIMEOUT, || {
        let state = a.sh(STATE).map_err(|e| e.to_string())?;
        if state == "active" { Ok(()) } else { Err(format!("it is {state}")) }
    })?;
    let refused = a.run(GUARD)?;
    let log = a.read("/var/lib/wolfpack/guard.log")?;
    ensure!(refused.status == 78, "the guard ended with {}: {log}", refused.status);
    ensure!(log.contains("is held by sleep (process"), "not named: {log}");
    a.sh("kill -9 $(pgrep -x sleep); sleep 1; printf V > /dev/watchdog")?;
    let state = a.sh(STATE)?;
    ensure!(state == "inactive", "it is {state}");
    Ok(())
}

/// Longer than the timer counts, nothing happens; the boot in which it did not.
fn clean_end_resets_nothing(a: &Machine) -> Result<String> {
    start(a, true)?;
    let boot = boot_id(a)?;
    a.sh(&format!("kill -TERM {THE_GUARD}"))?;
    wait_words(a, STATE, "inactive")?;
    a.run_for("sleep 8", Duration::from_secs(60))?;
    ensure!(boot_id(a)? == boot, "a clean end of the guard has reset the machine");
    Ok(boot)
}
