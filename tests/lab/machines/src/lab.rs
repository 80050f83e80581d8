//! The laboratory: virtual machines or containers, their three networks, the disk array. It ends all
//! of it when it is dropped, and also when the test panics or is killed.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use wolfpack_lab::binaries::Binaries;
use wolfpack_lab::network::{Switch, Wire};
use wolfpack_lab::node::name_of;
use wolfpack_lab::reaper::{Reaper, directories};

use crate::container::DISK_SIZE;
use crate::container::{self, Container};
use crate::image::{self, Image};
use crate::machine::{Kind, Machine};
use crate::qemu::{MachineOptions, Qemu};
use crate::target::Target;
use crate::{Debian, snapshot};

/// What a lab is to be like.
#[derive(Clone, Debug)]
pub struct LabOptions {
    /// Machines `a`, `b`, `c` with the numbers 1 to 3.
    pub machines: u8,
    /// They are containers, not virtual machines.
    pub containers: bool,
    /// The release of each machine; the last one also of all further machines. Empty: the host's.
    pub debian: Vec<Debian>,
    /// The size of a container's disk, as `mke2fs` takes it.
    pub container_disk: &'static str,
    /// Bytes of each logical unit of the array.
    pub luns: Vec<u64>,
    pub machine: MachineOptions,
    /// The machines have the cluster's programs, units and rules installed, as by its packages.
    pub programs: bool,
    /// Where those programs are, if not beside the running one.
    pub binaries: Option<PathBuf>,
    /// Debian packages beside the usual ones: an image of their own.
    pub packages: Vec<&'static str>,
    /// A shell script that runs in that image when it is made.
    pub customize: &'static str,
}

impl Default for LabOptions {
    fn default() -> Self {
        Self {
            machines: 2,
            containers: false,
            container_disk: DISK_SIZE,
            debian: Vec::new(),
            luns: vec![64 << 20],
            machine: MachineOptions::default(),
            programs: false,
            binaries: None,
            packages: Vec::new(),
            customize: "",
        }
    }
}

impl LabOptions {
    /// The release of the machine that is added as this one, from 0.
    pub(crate) fn debian_of(&self, index: usize) -> Result<Debian> {
        let named = self.debian.get(index).or_else(|| self.debian.last());
        named.copied().map_or_else(Debian::usual, Ok)
    }

    /// Finds or makes the image of a virtual machine.
    ///
    /// # Errors
    /// As [`Image::get`].
    pub fn image(&self, index: usize) -> Result<Image> {
        Image::get(self.debian_of(index)?, &self.packages, self.customize)
    }

    fn layers(&self, index: usize) -> Result<String> {
        container::image::layers(self.debian_of(index)?, &self.packages, self.customize)
    }
}

/// The laboratory.
#[derive(Debug)]
pub struct Lab {
    pub machines: Vec<Machine>,
    pub target: Target,
    pub switch: Switch,
    share: PathBuf,
    dir: PathBuf,
    memory: PathBuf,
    pub(crate) options: LabOptions,
    // Last: the reaper cleans when all the others have let go, then the next lab may begin.
    reaper: Reaper,
    _turn: fs::File,
}

impl Lab {
    /// Makes it, with all machines switched off.
    ///
    /// # Errors
    /// This machine lacks something: what, and how to get it.
    pub fn new(options: &LabOptions) -> Result<Self> {
        image::requirements()?;
        wolfpack_lab::netns::requirements()?;
        let turn = take_turn(options.containers)?;
        let reaper = Reaper::start()?;
        let prefix = reaper.prefix().to_owned();
        let [dir, memory] = directories(&prefix);
        let share = dir.join("share");
        fs::create_dir_all(&share)?;
        let switch = Switch::create(&prefix)?;
        let target = Target::start(&prefix, &switch, &dir, &memory, &options.luns)?;
        let machines = Vec::new();
        let mut lab = Self {
            machines,
            target,
            switch,
            share,
            dir,
            memory,
            options: options.clone(),
            reaper,
            _turn: turn,
        };
        if options.programs {
            lab.install_programs()?;
        }
        for host in 1..=options.machines {
            lab.add(name_of(host), host, options.machine.clone())?;
        }
        Ok(lab)
    }

    /// Adds a machine, switched off.
    ///
    /// # Errors
    /// The name or number is taken, or what `ip` says.
    pub fn add(&mut self, name: &str, host: u8, options: MachineOptions) -> Result<()> {
        let taken = self.machines.iter().any(|m| m.name() == name || m.host() == host);
        ensure!(!taken, "there is a machine {name} or one with number {host}");
        let (dir, index) = (self.dir.join(name), self.machines.len());
        let kind = if self.options.containers {
            Kind::Container(Container::new(self, name, host, self.options.layers(index)?)?)
        } else {
            for wire in Wire::ALL {
                self.switch.tap(name, wire)?;
            }
            let (ns, image) = (self.switch.netns(), self.options.image(index)?);
            Kind::Virtual(Qemu::new(name, host, &dir, ns, &image, &self.share, options)?)
        };
        self.machines.push(Machine::new(name, host, dir, kind));
        Ok(())
    }

    /// A restored backup of a container that is off, with other MAC addresses. It is not among the lab's machines.
    ///
    /// # Errors
    /// The machine is virtual, or on.
    pub fn copy_of(&self, original: &str, name: &str, host: u8) -> Result<Machine> {
        let Kind::Container(container) = &self.machine(original).kind else {
            anyhow::bail!("only containers can be copied")
        };
        Ok(Machine::new(
            name,
            host,
            self.dir.join(name),
            Kind::Container(container.copy(self, name, host)?),
        ))
    }

    /// Gives all machines power and waits until they are up. Machines that never had power begin
    /// from their snapshots, where they have nothing special; snapshots are made at the first time.
    ///
    /// # Errors
    /// One does not come up: what its console said last.
    pub fn boot(&mut self) -> Result<()> {
        if std::env::var_os(snapshot::COLD_VARIABLE).is_some() {
            return self.boot_cold();
        }
        let mut warm: Vec<_> =
            self.virtual_machines().filter(|m| m.is_new() && m.is_usual()).collect();
        snapshot::take_missing(&warm.iter().map(|m| &**m).collect::<Vec<_>>())?;
        warm.iter_mut().try_for_each(|machine| machine.power_on_from_snapshot())?;
        self.boot_cold()
    }

    fn virtual_machines(&mut self) -> impl Iterator<Item = &mut Qemu> {
        self.machines.iter_mut().filter_map(|machine| match &mut machine.kind {
            Kind::Virtual(qemu) => Some(qemu),
            Kind::Container(_) => None,
        })
    }

    /// As [`Self::boot`], from the kernel on: no machine begins from a snapshot.
    fn boot_cold(&mut self) -> Result<()> {
        let mut off: Vec<_> = self.machines.iter_mut().filter(|m| !m.is_on()).collect();
        off.iter_mut().try_for_each(|machine| machine.power_on())?;
        off.iter_mut().try_for_each(|machine| machine.wait_up())?;
        self.virtual_machines().try_for_each(Qemu::finish_start)
    }

    /// Lets all containers read and write a directory or device of the host, from their next power-on.
    pub fn bind(&mut self, host: &Path, inside: &str) {
        for machine in &mut self.machines {
            if let Kind::Container(container) = &mut machine.kind {
                container.options.push(format!("--bind={}:{inside}", host.display()));
            }
        }
    }

    /// A machine by its name.
    ///
    /// # Panics
    /// There is none: a mistake of the scenario.
    #[must_use]
    pub fn machine(&self, name: &str) -> &Machine {
        self.machines.iter().find(|m| m.name() == name).expect("a machine of this lab")
    }

    /// A machine by its name, to change its power.
    ///
    /// # Panics
    /// There is none: a mistake of the scenario.
    #[must_use]
    pub fn machine_mut(&mut self, name: &str) -> &mut Machine {
        self.machines.iter_mut().find(|m| m.name() == name).expect("a machine of this lab")
    }

    /// Puts a program or file into `/share` of all machines;
    /// its path there. Machines that run see it at once.
    ///
    /// # Errors
    /// It cannot be copied.
    pub fn share(&self, file: &Path) -> Result<String> {
        let name = file.file_name().and_then(|n| n.to_str()).context("a file without a name")?;
        let to = self.share.join(name);
        fs::copy(file, &to).with_context(|| format!("copying {}", file.display()))?;
        Ok(format!("/share/{name}"))
    }

    /// Puts a text file at an absolute path of all machines, at every start of theirs, before
    /// systemd: a unit, a rule of udev, a configuration. (What is below `/etc/wolfpack` and
    /// `/var/lib/wolfpack` is on the machine's own disk: [`Machine::write`].)
    ///
    /// # Errors
    /// It cannot be written.
    pub fn install(&self, path: &str, content: &str) -> Result<()> {
        let to = self.overlay(path)?;
        fs::write(&to, content).with_context(|| to.display().to_string())
    }

    /// As [`Self::install`], a link.
    ///
    /// # Errors
    /// It cannot be made.
    pub fn install_link(&self, path: &str, target: &str) -> Result<()> {
        let to = self.overlay(path)?;
        symlink(target, &to).with_context(|| to.display().to_string())
    }

    pub(crate) fn overlay(&self, path: &str) -> Result<PathBuf> {
        let below = path.strip_prefix('/').context("an absolute path is needed")?;
        let to = self.share.join(".overlay").join(below);
        fs::create_dir_all(to.parent().context("a file is needed")?)?;
        Ok(to)
    }

    /// Installs the cluster's programs where a package would put them, its units (enabled, as an
    /// administrator would) and its rules of udev.
    fn install_programs(&self) -> Result<()> {
        let programs = self.binaries()?;
        let places = [
            (&programs.service, "/usr/sbin"),
            (&programs.resmon, "/usr/sbin"),
            (&programs.cli.with_file_name("wolfpack-mirror"), "/usr/sbin"),
            (&programs.cli, "/usr/bin"),
            (&programs.app, "/usr/bin"),
        ];
        for (program, dir) in places {
            let shared = self.share(program)?;
            let name = Path::new(&shared).file_name().and_then(|n| n.to_str()).unwrap_or_default();
            self.install_link(&format!("{dir}/{name}"), &shared)?;
        }
        for (from, to, extension) in [
            ("systemd", "/usr/lib/systemd/system", "service"),
            ("udev", "/usr/lib/udev/rules.d", "rules"),
        ] {
            let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(from);
            for entry in fs::read_dir(&dir).with_context(|| dir.display().to_string())? {
                let path = entry?.path();
                if path.extension().is_none_or(|e| e != extension) {
                    continue;
                }
                let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
                let content = fs::read_to_string(&path)?;
                self.install(&format!("{to}/{name}"), &content)?;
                // Others are started when they are needed.
                if content.contains("[Install]") {
                    let wants = format!("/etc/systemd/system/multi-user.target.wants/{name}");
                    self.install_link(&wants, &format!("{to}/{name}"))?;
                }
            }
        }
        Ok(())
    }

    pub(crate) fn binaries(&self) -> Result<Binaries> {
        self.options.binaries.as_deref().map_or_else(Binaries::find, Binaries::in_dir)
    }

    /// The directory that is `/share` in all machines.
    #[must_use]
    pub fn share_dir(&self) -> &Path {
        &self.share
    }

    /// Type, options and source with which the host can mount the image of the first machine.
    pub(crate) fn image_mount(&self) -> Result<[String; 3]> {
        Ok(if self.options.containers {
            ["overlay".into(), format!("lowerdir={}", self.options.layers(0)?), "image".into()]
        } else {
            let root = self.options.image(0)?.root().display().to_string();
            ["ext4".into(), "ro,loop,noload".into(), root]
        })
    }

    /// What its names begin with.
    #[must_use]
    pub fn prefix(&self) -> &str {
        self.reaper.prefix()
    }

    /// Its directory on the host.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// A directory in memory for files of disks.
    #[must_use]
    pub fn memory(&self) -> &Path {
        &self.memory
    }
}

/// So many labs of machines of one build at a time: two cores carry four machines, which wait most of
/// the time, and not more, or what a scenario waits for comes too late.
const PLACES: u32 = 2;

/// Containers emulate nothing, so more of them fit.
const CONTAINER_PLACES: u32 = 4;

/// Takes a place; waits for the end of another lab where there is none.
fn take_turn(containers: bool) -> Result<fs::File> {
    let directory = xtask::programs::own_directory()?;
    let (kind, places) =
        if containers { ("containers", CONTAINER_PLACES) } else { ("vmlab", PLACES) };
    loop {
        for n in 0..places {
            let path = directory.join(format!("{kind}.place{n}"));
            let place = fs::File::create(&path).with_context(|| path.display().to_string())?;
            match place.try_lock() {
                Err(fs::TryLockError::WouldBlock) => {}
                taken => return Ok(taken.map(|()| place)?),
            }
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}
