//! A machine as a container of `systemd-nspawn`: a real systemd and real packages at native speed, on
//! the host's kernel. Scenarios reach it through [`crate::Machine`].
//!
//! What a container writes goes to an ext4 of its own, which can become full. A power cut stops that
//! file system without a flush, so it loses what a real machine loses.

pub(crate) mod image;
mod shell;
mod sys;

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use nix::sys::stat::major;
use wolfpack_lab::clock::{now_us, wait_for};
use wolfpack_lab::netns::{Netns, output, run};
use wolfpack_lab::network::{Switch, Wire};
use wolfpack_lab::process::Background;

pub(crate) use self::shell::Shell;
use crate::job::{Job, Process};
use crate::machine::{BOOT, COMMAND, console};
use crate::{Lab, role_disk};

const KEEPER: &str = include_str!("../../container/boot.sh");
pub(crate) const DISK_SIZE: &str = "2G";
const LOOP_MAJOR: u64 = 7;

#[derive(Debug)]
pub(crate) struct Container {
    name: String,
    host: u8,
    /// Of a copy: the number of the machine whose addresses it has.
    original: Option<u8>,
    /// The name of its network namespace and of its control group.
    label: String,
    dir: PathBuf,
    disk: PathBuf,
    share: PathBuf,
    layers: String,
    group: PathBuf,
    switch: Switch,
    /// More options of `systemd-nspawn`.
    pub(crate) options: Vec<String>,
    power: Option<Power>,
}

#[derive(Debug)]
struct Power {
    /// The shell of `boot.sh`.
    keeper: Background,
    ns: Netns,
    /// The last boot that was awaited; the first has the number 1.
    awaited: u32,
}

/// What containers need of the host's kernel.
pub(crate) fn kernel_requirements() -> Result<()> {
    ensure!(Path::new("/dev/loop-control").exists(), "this kernel has no loop devices");
    control_groups().map(drop)
}

fn control_groups() -> Result<PathBuf> {
    let places = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(PathBuf::from);
    let found = places.into_iter().find(|place| place.join("cgroup.controllers").exists());
    found.context("this kernel has no control groups of version 2")
}

/// Makes a sparse file with an empty ext4.
pub(crate) fn make_disk(file: &Path, size: &str) -> Result<()> {
    let file = file.to_string_lossy();
    run("mke2fs", &["-qt", "ext4", "-m0", "-i8192", "-E", "lazy_journal_init", &file, size], None)
}

impl Container {
    pub(crate) fn new(lab: &Lab, name: &str, host: u8, layers: String) -> Result<Self> {
        let (label, dir) = (format!("{}-{name}", lab.prefix()), lab.dir().join(name));
        let group = control_groups()?.join(&label);
        // The reaper removes the control group that this file names.
        fs::create_dir_all(dir.join("run"))?;
        fs::write(dir.join("run/cgroup"), group.display().to_string())?;
        // In memory, so that a build on the host's disk does not delay the cluster's flushes.
        let disk = lab.memory().join(format!("{name}.ext4"));
        make_disk(&disk, lab.options.container_disk)?;
        Ok(Self {
            name: name.into(),
            host,
            original: None,
            label,
            dir,
            disk,
            share: lab.share_dir().into(),
            layers,
            group,
            switch: lab.switch.clone(),
            options: Vec::new(),
            power: None,
        })
    }

    /// One with the same disk, which must be at rest, and the same IPv4 addresses beside its own.
    pub(crate) fn copy(&self, lab: &Lab, name: &str, host: u8) -> Result<Self> {
        ensure!(!self.is_on(), "machine {} is on", self.name);
        let mut copy = Self::new(lab, name, host, self.layers.clone())?;
        run(
            "cp",
            &["--sparse=always", &self.disk.to_string_lossy(), &copy.disk.to_string_lossy()],
            None,
        )?;
        (copy.options, copy.original) = (self.options.clone(), Some(self.host));
        Ok(copy)
    }

    pub(crate) const fn is_on(&self) -> bool {
        self.power.is_some()
    }

    pub(crate) fn power_on(&mut self) -> Result<()> {
        ensure!(!self.is_on(), "machine {} is on already", self.name);
        // Otherwise the kernel would hand out the stopped file system again.
        wait_for("the kernel to release the container's disk", COMMAND, || {
            let devices = output("losetup", &["--associated", &self.disk.to_string_lossy()], None);
            let devices = devices.map_err(|e| format!("{e:#}"))?;
            if devices.is_empty() { Ok(()) } else { Err(devices) }
        })?;
        let ns = Netns::create(&self.label)?;
        for wire in Wire::ALL {
            self.switch.plug(&ns, &self.name, wire, self.host)?;
            if let Some(original) = self.original {
                ns.ip(&format!("address add {}/24 dev {}", wire.address(original), wire.name()))?;
            }
        }
        fs::create_dir(&self.group)?;
        let log = self.dir.join("console");
        if log.exists() {
            fs::rename(&log, self.dir.join("console.old"))?;
        }
        let mut command = ns.command("setsid")?;
        command.args(["unshare", "--mount", "sh", "-ec", KEEPER, "boot", &self.name]);
        command.args([&self.dir, &self.disk]).args([&self.layers, &self.label]);
        let keeper = Background::start(command.arg(&self.share).args(&self.options), &log)?;
        self.power = Some(Power { keeper, ns, awaited: 0 });
        Ok(())
    }

    pub(crate) fn wait_up(&mut self) -> Result<()> {
        let awaited = self.powered()?.awaited;
        let booted = || -> Result<u32> {
            let boot = self.boot();
            ensure!(boot > awaited, "no new boot has begun");
            let state = self.start("systemctl is-system-running --wait", None)?.wait(BOOT)?.stdout;
            ensure!(["running", "degraded"].contains(&state.trim()), "systemd is {state}");
            Ok(boot)
        };
        let boot = wait_for(&format!("the boot of {}", self.name), BOOT, || {
            booted().map_err(|e| format!("{e:#}; the console:\n{}", console(&self.dir)))
        })?;
        self.power.iter_mut().for_each(|power| power.awaited = boot);
        Ok(())
    }

    pub(crate) fn start(&self, command: &str, input: Option<&[u8]>) -> Result<Job<'_>> {
        self.powered()?;
        let shell = Shell::start(&self.payload(), self.init()?, command, input.unwrap_or(&[]))?;
        Ok(Job::new(&self.name, command, Process::Container(shell)))
    }

    pub(crate) fn freeze(&self, frozen: bool) -> Result<u64> {
        self.powered()?;
        let at = now_us();
        fs::write(self.group.join("cgroup.freeze"), if frozen { "1" } else { "0" })?;
        Ok(at)
    }

    pub(crate) fn power_cut(&mut self) -> Result<u64> {
        // Frozen and unplugged first: no process may see its disk fail, and no socket may send a reset.
        let at = self.freeze(true)?;
        self.switch.unplug_all(&self.name)?;
        let own = format!("/proc/{}/cwd/disk", self.powered()?.keeper.id());
        let of_roles = self.init().map(role_disk::mounted_by).unwrap_or_default();
        for place in of_roles.into_iter().chain([own]) {
            shut_down(Path::new(&place)).with_context(|| format!("stopping {place}"))?;
        }
        self.end()?;
        Ok(at)
    }

    pub(crate) fn wipe(&self) -> Result<()> {
        fs::remove_file(&self.disk)?;
        make_disk(&self.disk, DISK_SIZE)
    }

    fn end(&mut self) -> Result<()> {
        let Some(power) = self.power.take() else { return Ok(()) };
        fs::write(self.group.join("cgroup.kill"), "1")?;
        drop(power.keeper);
        wait_for("the end of the container's processes", COMMAND, || {
            remove_groups(&self.group).map_err(|e| e.to_string())
        })?;
        self.switch.remove(&self.name)?;
        power.ns.delete()
    }

    fn powered(&self) -> Result<&Power> {
        self.power.as_ref().with_context(|| format!("machine {} has no power", self.name))
    }

    /// The number of the newest boot. Each has a control group of that name.
    fn boot(&self) -> u32 {
        let groups = fs::read_dir(&self.group).into_iter().flatten().flatten();
        groups.filter_map(|group| group.file_name().to_str()?.parse().ok()).max().unwrap_or(0)
    }

    /// The control group that the container sees as the root.
    fn payload(&self) -> PathBuf {
        self.group.join(format!("{}/payload", self.boot()))
    }

    /// The host's number for the container's systemd.
    fn init(&self) -> Result<u32> {
        let is_first = |pid: &u32| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
            status.lines().any(|line| line.starts_with("NSpid:") && line.ends_with("\t1"))
        };
        let all = fs::read_to_string(self.payload().join("init.scope/cgroup.procs"));
        let init = all.ok().and_then(|all| all.lines().flat_map(str::parse).find(is_first));
        init.with_context(|| format!("systemd does not run on {}", self.name))
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // The reaper ends and removes what is left.
        let _ = self.end();
        // The disk is in memory, and the chores make a copy of a machine in every round.
        let _ = fs::remove_file(&self.disk);
    }
}

/// Stops the file system that is mounted exactly here. Were nothing mounted, the host's own would be hit.
fn shut_down(mount_point: &Path) -> Result<()> {
    let directory = File::open(mount_point)?;
    let (device, above) = (directory.metadata()?.dev(), mount_point.join("..").metadata()?.dev());
    ensure!(device != above && major(device) == LOOP_MAJOR, "no loop device is mounted there");
    Ok(sys::shut_down(&directory)?)
}

/// Fails while a process is left.
fn remove_groups(group: &Path) -> std::io::Result<()> {
    let mut below = fs::read_dir(group)?.flatten().map(|e| e.path()).filter(|path| path.is_dir());
    below.try_for_each(|child| remove_groups(&child))?;
    fs::remove_dir(group)
}
