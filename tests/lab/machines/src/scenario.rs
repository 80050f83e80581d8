//! How a scenario is run: where the machine cannot have a lab, that is said loudly; where it fails, what
//! the machines said is kept below `target/`.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use wolfpack_lab::released;
use wolfpack_skip::skip;

use crate::cluster::{Cluster, ClusterOptions};
use crate::lab::{Lab, LabOptions};
use crate::machine::Machine;
use crate::{Debian, container, image};

/// What is asked of a machine after a failure, and the name of the file that keeps the answer.
const QUESTIONS: [(&str, &str); 6] = [
    ("journal.txt", "journalctl -o short-monotonic --no-pager"),
    ("kernel.txt", "systemd-detect-virt --container || dmesg"),
    ("status.txt", "wolfpack status; systemctl --no-pager --full status wolfpack-guard wolfpackd"),
    ("events.jsonl", "cat /var/lib/wolfpack/events.jsonl"),
    ("addresses.txt", "ip -s addr; nft list ruleset"),
    (
        "disks.txt",
        "lsscsi -g; df -h /; cat /proc/mounts; dmsetup table; cat /proc/drbd; iscsiadm -m session -P 3",
    ),
];
const QUESTION_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs a scenario on a lab; the name is that of the test.
///
/// # Errors
/// It failed; where what the machines said is kept.
pub fn on_machines(
    name: &str,
    make: impl FnOnce() -> Result<Lab>,
    body: impl FnOnce(&mut Lab) -> Result<()>,
) -> Result<()> {
    if image::requirements().map_err(skip).is_err() {
        return Ok(());
    }
    let mut lab = make()?;
    without_panic(|| body(&mut lab)).with_context(|| keep(&lab, name))
}

/// Runs a scenario on a cluster with its group online on node `a`; in the end the watchers are
/// asked.
///
/// # Errors
/// It failed; where what the machines said is kept.
pub fn on_cluster(
    name: &str,
    options: ClusterOptions,
    body: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    with_cluster(name, options, |cluster| {
        cluster.make()?;
        body(cluster)?;
        cluster.check_watchers()
    })
}

/// As [`on_cluster`], without a group: its members are up, and the watchers are not asked.
///
/// # Errors
/// As there.
pub fn on_empty_cluster(
    name: &str,
    options: ClusterOptions,
    body: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    with_cluster(name, options, |cluster| {
        cluster.make_empty()?;
        body(cluster)
    })
}

/// As [`on_empty_cluster`], with the package installed on all machines and no cluster yet.
///
/// # Errors
/// As there.
pub fn on_packages(name: &str, body: impl FnOnce(&mut Cluster) -> Result<()>) -> Result<()> {
    let options = ClusterOptions { packaged: true, ..ClusterOptions::default() };
    with_cluster(name, options, |cluster| {
        cluster.install_everywhere()?;
        body(cluster)
    })
}

/// As [`on_cluster`], with all machines still switched off.
///
/// # Errors
/// As there.
pub fn with_cluster(
    name: &str,
    options: ClusterOptions,
    body: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    if requirements(&options.lab).map_err(skip).is_err() {
        return Ok(());
    }
    let mut cluster = Cluster::new(options)?;
    without_panic(|| body(&mut cluster)).with_context(|| keep(&cluster.lab, name))
}

/// Assertions and the browser panic, and the machines' logs are wanted then too.
fn without_panic(body: impl FnOnce() -> Result<()>) -> Result<()> {
    catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(|_| Err(anyhow!("the panic above")))
}

/// As [`with_cluster`], with the packages of an earlier release. Without them the scenario is skipped.
///
/// # Errors
/// As there.
pub fn with_release(
    name: &str,
    release: &str,
    options: ClusterOptions,
    body: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    let Some(first_packages) = released::packages_or_skip(release) else { return Ok(()) };
    let options = ClusterOptions { packaged: true, first_packages, ..options };
    with_cluster(&format!("{name}-{release}"), options, body)
}

fn requirements(lab: &LabOptions) -> Result<()> {
    image::requirements()?;
    ensure!(
        lab.debian.iter().all(|&release| release >= Debian::oldest()),
        "Debian 12 cannot run programs that were built on a later release"
    );
    if lab.containers { container::kernel_requirements() } else { Ok(()) }
}

/// Where what failed scenarios left is kept: below the directory of the build.
fn keep_dir(name: &str) -> PathBuf {
    let me = std::env::current_exe().unwrap_or_default();
    let target = me.ancestors().find(|p| p.join("CACHEDIR.TAG").exists());
    let base = target.map_or_else(std::env::temp_dir, Path::to_owned);
    base.join("vmlab").join(name)
}

/// Keeps what the machines said; in words, where.
fn keep(lab: &Lab, name: &str) -> String {
    let to = keep_dir(name);
    let all = || -> Result<()> {
        if to.exists() {
            fs::remove_dir_all(&to)?;
        }
        fs::create_dir_all(&to)?;
        for machine in &lab.machines {
            keep_machine(machine, &to.join(machine.name()))?;
        }
        let log = lab.dir().join("tgtd.log");
        if log.exists() {
            fs::copy(log, to.join("tgtd.log"))?;
        }
        Ok(())
    };
    match all() {
        Ok(()) => format!("what the machines said is kept in {}", to.display()),
        Err(e) => format!("what the machines said could not be kept: {e:#}"),
    }
}

fn keep_machine(machine: &Machine, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for file in ["console", "console.old", "qemu.log"] {
        let from = machine.dir().join(file);
        if from.exists() {
            fs::copy(from, to.join(file))?;
        }
    }
    if !machine.is_on() {
        return Ok(());
    }
    for (file, command) in QUESTIONS {
        // One that cannot answer any more is what the console is kept for.
        let Ok(said) = machine.run_for(command, QUESTION_TIMEOUT) else { break };
        fs::write(to.join(file), said.stdout + &said.stderr)?;
    }
    Ok(())
}
