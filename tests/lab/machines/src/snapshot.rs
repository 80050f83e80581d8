//! Machines that were booted once, kept as they stood: a scenario begins from there in seconds. Kept beside
//! their image, by everything that QEMU is told of the machine; one for each node, because its name and
//! addresses are in its memory.
//!
//! A machine that comes from a snapshot is told the time and gets what its lab has installed, as at a
//! start; QEMU's generation counter (vmgenid) makes its kernel draw other random numbers than the one
//! before.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::fcntl::{Flock, FlockArg};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::netns;
use wolfpack_lab::network::{Switch, Wire};
use wolfpack_lab::reaper::{Reaper, directories};

use crate::image::Image;
use crate::machine::COMMAND;
use crate::qemu::Qemu;

/// Set: no snapshots, all machines boot.
pub const COLD_VARIABLE: &str = "WOLFPACK_VM_COLD";
/// Saving and loading take a second or two on a quiet host.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Longer than file systems leave the time of the last reading alone (relatime: a day).
const UNUSED: Duration = Duration::from_secs(3 * 86_400);

/// What is done in a machine before it is kept: what scenarios need is loaded, what they do not
/// need is dropped, and the host's directory is let go (QEMU keeps no machine that has it).
const BEFORE: &str = "modprobe -a iscsi_tcp sd_mod sg dm_mod; systemctl start iscsid; \
    umount /share && ip neigh flush all; sync; echo 3 > /proc/sys/vm/drop_caches";

/// What is done in a machine that comes from a snapshot. `wplab-up` must not run again, because
/// its line on the console would count as the next boot.
const AFTER: &str = "mount -t 9p -o trans=virtio,version=9p2000.L,msize=262144,ro,cache=loose \
    share /share && { [ ! -d /share/.overlay ] || { cp -a /share/.overlay/. /; \
    rm /etc/systemd/system/multi-user.target.wants/wplab-up.service; \
    systemctl daemon-reload; udevadm control --reload; systemctl restart systemd-modules-load; \
    systemctl --no-block start multi-user.target; }; } && \
    echo WPLAB-UP from a snapshot > /dev/console";

/// A machine's snapshot, which may be there.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    state: PathBuf,
    own: PathBuf,
}

impl Snapshot {
    /// That of a machine whose QEMU is given these arguments (without paths of this lab).
    pub(crate) fn of(image: &Image, name: &str, arguments: &str) -> Result<Self> {
        let mut hash = Sha256::new();
        hash.update(arguments);
        hash.update([BEFORE, AFTER].concat());
        hash.update(netns::output("qemu-system-x86_64", &["--version"], None)?);
        let key: String = hash.finalize().iter().take(4).map(|b| format!("{b:02x}")).collect();
        let file = |kind: &str| image.dir().join(format!("{name}-{key}.{kind}"));
        Ok(Self { state: file("state"), own: file("own") })
    }

    /// Whether it is there.
    pub(crate) fn exists(&self) -> bool {
        self.state.exists() && self.own.exists()
    }

    /// QEMU's argument to begin from it.
    pub(crate) fn incoming(&self) -> String {
        format!("exec:cat '{}'", self.state.display())
    }

    /// The machine's own disk as it stood then.
    pub(crate) fn own(&self) -> &Path {
        &self.own
    }

    /// Forgets one that cannot be used.
    pub(crate) fn remove(&self) {
        let _ = fs::remove_file(&self.state);
    }
}

/// Makes the snapshots of these machines that are missing; other processes wait meanwhile.
///
/// # Errors
/// A machine does not boot, or QEMU does not save it.
pub(crate) fn take_missing(machines: &[&Qemu]) -> Result<()> {
    let Some(image) = machines.first().map(|machine| &machine.image) else { return Ok(()) };
    let lock = image.dir().join("snapshots.lock");
    let lock = File::create(&lock).with_context(|| lock.display().to_string())?;
    let _lock = Flock::lock(lock, FlockArg::LockExclusive).map_err(|(_, e)| e)?;
    forget_old(image.dir());
    let mut missing = Vec::new();
    for machine in machines {
        if !machine.snapshot()?.exists() {
            missing.push(*machine);
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let began = Instant::now();
    // A lab of its own, with nothing installed.
    let reaper = Reaper::start()?;
    let [dir, _] = directories(reaper.prefix());
    let share = dir.join("share");
    fs::create_dir_all(&share)?;
    let switch = Switch::create(reaper.prefix())?;
    let mut twins = Vec::new();
    for machine in missing {
        for wire in Wire::ALL {
            switch.tap(&machine.name, wire)?;
        }
        let mut twin = machine.twin(&dir.join(&machine.name), switch.netns(), &share)?;
        twin.power_on()?;
        twins.push(twin);
    }
    for twin in &mut twins {
        twin.wait_up()?;
        save(twin)?;
    }
    eprintln!("the machines' snapshots were made in {:.1} s", began.elapsed().as_secs_f32());
    Ok(())
}

/// Removes snapshots that have not been begun from for long: QEMU or the lab has changed since.
fn forget_old(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        let ours = path.extension().is_some_and(|e| e == "state" || e == "own" || e == "half");
        let used = entry.metadata().and_then(|m| m.accessed()).ok();
        let age = used.and_then(|t| t.elapsed().ok()).unwrap_or_default();
        if ours && age > UNUSED {
            // It is a cache: what cannot be removed now is tried again.
            let _ = fs::remove_file(path);
        }
    }
}

fn save(machine: &mut Qemu) -> Result<()> {
    machine.start(BEFORE, None)?.wait(COMMAND)?.ok()?;
    let snapshot = machine.snapshot()?;
    let half = snapshot.state.with_extension("half");
    machine.qmp("stop", &json!({}))?;
    machine.qmp("migrate-set-parameters", &json!({"max-bandwidth": 100_000_000_000u64}))?;
    let to = format!("exec:cat > '{}'", half.display());
    machine.qmp("migrate", &json!({ "uri": to }))?;
    wait_for("the snapshot", TIMEOUT, || {
        let now = machine.qmp("query-migrate", &json!({})).map_err(|e| format!("{e:#}"))?;
        match now["status"].as_str() {
            Some("completed") => Ok(Ok(())),
            Some("failed") => Ok(Err(now.to_string())),
            _ => Err(format!("it is {now}")),
        }
    })?
    .map_err(anyhow::Error::msg)?;
    let own = machine.dir.join("own.ext4");
    machine.power_cut()?;
    copy(&own, &snapshot.own)?;
    Ok(fs::rename(half, &snapshot.state)?)
}

/// Lets a machine whose QEMU has begun from a snapshot run.
///
/// # Errors
/// QEMU has not taken the snapshot, or the machine does not do what is to be done then.
pub(crate) fn resume(machine: &Qemu) -> Result<()> {
    wait_for("the snapshot to be loaded", TIMEOUT, || {
        let status = machine.qmp("query-status", &json!({})).map_err(|e| format!("{e:#}"))?;
        match status["status"].as_str() {
            Some("inmigrate") | None => Err(format!("it is {status}")),
            Some(_) => Ok(()),
        }
    })?;
    let _: Value = machine.qmp("cont", &json!({}))?;
    let now = Command::new("date").arg("+%s.%N").output().context("starting date")?;
    let now = String::from_utf8_lossy(&now.stdout).trim().to_owned();
    ensure!(!now.is_empty(), "the date is empty");
    let out = machine.start(&format!("date -s @{now} >/dev/null; {AFTER}"), None)?.wait(COMMAND)?;
    if !out.success() {
        bail!("after its snapshot, machine {} says: {}", machine.name, out.stderr);
    }
    Ok(())
}

/// Copies a disk's file, holes as holes.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    let (from, to) = (from.to_string_lossy(), to.to_string_lossy());
    netns::run("cp", &["--sparse=always", &from, &to], None)
}
