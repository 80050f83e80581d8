//! A virtual machine: QEMU with software emulation, a real kernel, systemd and three cards.
//! Scenarios reach it through [`crate::Machine`].

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use serde_json::{Value, json};
use wolfpack_lab::clock::now_us;
use wolfpack_lab::netns::Netns;
use wolfpack_lab::network::{Wire, mac, mac_text};

use crate::agent::Agent;
use crate::disk::Disk;
use crate::image::Image;
use crate::job::{Job, Process};
use crate::machine::{BOOT, Pause, console};
use crate::qmp;
use crate::snapshot::{self, Snapshot};

/// What the image writes to the console when a machine is up.
const UP: &str = "WPLAB-UP";

/// What the emulation can do that programs use where they find it: ciphers and checksums in software
/// would be emulated instruction by instruction.
const CPU: &str = "qemu64,+rdrand,+ssse3,+sse4.1,+sse4.2,+popcnt,+aes,+pclmulqdq";

/// What a virtual machine is made of.
#[derive(Clone, Debug)]
pub struct MachineOptions {
    /// Megabytes.
    pub memory: u32,
    /// Files that are its disks (raw), after the root and its own: `/dev/vdc`, `/dev/vdd` ...
    pub disks: Vec<PathBuf>,
    /// Those have a write cache, so their files show only what was flushed.
    pub disks_cached: bool,
    /// Bytes of an empty disk with a write cache that is this machine's alone, after those.
    pub local_disk: Option<u64>,
    /// Bytes of a sector of that disk.
    pub local_sector: u32,
    /// More words for the kernel.
    pub kernel: String,
    /// More arguments for QEMU (`-device i6300esb`, `-device scsi-hd,...`).
    pub qemu: Vec<String>,
}

impl Default for MachineOptions {
    fn default() -> Self {
        Self {
            memory: 512,
            disks: Vec::new(),
            disks_cached: false,
            local_disk: None,
            local_sector: 512,
            kernel: String::new(),
            qemu: Vec::new(),
        }
    }
}

/// A machine. It ends with its lab.
#[derive(Debug)]
pub(crate) struct Qemu {
    pub(crate) name: String,
    host: u8,
    pub(crate) dir: PathBuf,
    ns: Netns,
    pub(crate) image: Image,
    share: PathBuf,
    options: MachineOptions,
    child: Option<Child>,
    own: Disk,
    local: Option<Disk>,
    /// [`MachineOptions::disks`], if they have a write cache.
    cached: Vec<Disk>,
    agent: Agent,
    /// How often it has been up before, by the console's words.
    ups: usize,
    /// It has never had power.
    new: bool,
    /// It waits in its snapshot.
    warm: bool,
}

impl Qemu {
    pub(crate) fn new(
        name: &str,
        host: u8,
        dir: &Path,
        ns: &Netns,
        image: &Image,
        share: &Path,
        options: MachineOptions,
    ) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let own = dir.join("own.ext4");
        snapshot::copy(&image.blank(), &own)?;
        let local = dir.join("local.raw");
        if let Some(bytes) = options.local_disk {
            File::create(&local)?.set_len(bytes)?;
        }
        let local = options.local_disk.map(|_| Disk::new(local));
        let cached = options.disks.iter().filter(|_| options.disks_cached);
        let cached = cached.cloned().map(Disk::new).collect();
        Ok(Self {
            name: name.into(),
            host,
            dir: dir.into(),
            ns: ns.clone(),
            image: image.clone(),
            share: share.into(),
            options,
            child: None,
            own: Disk::new(own),
            local,
            cached,
            agent: Agent::new(&dir.join("agent")),
            ups: 0,
            new: true,
            warm: false,
        })
    }

    /// Lets another process talk to its agent: one at a time can.
    pub(crate) fn hang_up(&self) {
        self.agent.hang_up();
    }

    /// The disk of [`MachineOptions::local_disk`].
    pub(crate) const fn local_disk(&self) -> &Disk {
        self.local.as_ref().expect("the scenario gives its machines a local disk")
    }

    fn cached_disks(&mut self) -> impl Iterator<Item = &mut Disk> {
        std::iter::once(&mut self.own).chain(&mut self.local).chain(&mut self.cached)
    }

    /// Whether it has power.
    pub(crate) fn is_on(&self) -> bool {
        self.child.is_some() && self.killed_by().is_none()
    }

    /// The signal that has ended QEMU although the lab did not cut its power.
    fn killed_by(&self) -> Option<Signal> {
        let pid = Pid::from_raw(i32::try_from(self.child.as_ref()?.id()).ok()?);
        let peek = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
        match waitid(Id::Pid(pid), peek) {
            Ok(WaitStatus::Signaled(_, signal, _)) => Some(signal),
            _ => None,
        }
    }

    /// Gives it power. It starts as any machine does; [`Self::wait_up`] waits for it.
    pub(crate) fn power_on(&mut self) -> Result<()> {
        self.start_qemu(&[])
    }

    /// Gives it power as it stood when its snapshot was made, its own disk included;
    /// [`snapshot::resume`] lets it run. Without a snapshot it stays off.
    pub(crate) fn power_on_from_snapshot(&mut self) -> Result<()> {
        let snapshot = self.snapshot()?;
        if !snapshot.exists() {
            return Ok(());
        }
        snapshot::copy(snapshot.own(), &self.dir.join("own.ext4"))?;
        self.start_qemu(&["-incoming".into(), snapshot.incoming()])?;
        self.warm = true;
        Ok(())
    }

    /// Its snapshot, made or not.
    pub(crate) fn snapshot(&self) -> Result<Snapshot> {
        let all = format!("{}\n{:?}", self.arguments()?.join("\n"), self.options.local_disk);
        let (dir, share) = (self.dir.to_string_lossy(), self.share.to_string_lossy());
        let all = all.replace(&*dir, "DIR").replace(&*share, "SHARE");
        Snapshot::of(&self.image, &self.name, &all)
    }

    /// Whether it may begin from a snapshot: it has no devices of its own but an empty local disk.
    pub(crate) fn is_usual(&self) -> bool {
        let own = &self.options;
        own.disks.is_empty() && own.qemu.is_empty() && own.kernel.is_empty()
    }

    /// The same machine in another lab.
    pub(crate) fn twin(&self, dir: &Path, ns: &Netns, share: &Path) -> Result<Self> {
        Self::new(&self.name, self.host, dir, ns, &self.image, share, self.options.clone())
    }

    /// Whether it has never had power, so that nothing of its own is on its disk.
    pub(crate) const fn is_new(&self) -> bool {
        self.new
    }

    fn start_qemu(&mut self, more: &[String]) -> Result<()> {
        ensure!(self.child.is_none(), "machine {} is on already", self.name);
        self.agent.hang_up();
        for socket in ["qmp", "agent", "line"] {
            let path = self.dir.join(socket);
            if path.exists() {
                fs::remove_file(path)?;
            }
        }
        self.keep_console()?;
        self.cached_disks().try_for_each(Disk::power_on)?;
        self.ups = 0;
        let mut command = self.ns.command("qemu-system-x86_64")?;
        command.args(self.arguments()?).args(more).stdin(Stdio::null());
        self.new = false;
        let log = File::options().create(true).append(true).open(self.dir.join("qemu.log"))?;
        command.stdout(log.try_clone()?).stderr(log);
        self.child = Some(command.spawn().context("starting qemu-system-x86_64")?);
        Ok(())
    }

    /// Appends what the console said in the last instance to `console.old`.
    fn keep_console(&self) -> Result<()> {
        let path = self.dir.join("console");
        let Ok(said) = fs::read(&path) else { return Ok(()) };
        let mut old =
            File::options().create(true).append(true).open(self.dir.join("console.old"))?;
        std::io::Write::write_all(&mut old, &said)?;
        Ok(fs::remove_file(path)?)
    }

    fn arguments(&self) -> Result<Vec<String>> {
        let path = |p: &Path| -> Result<String> {
            Ok(p.to_str().with_context(|| format!("{} is not UTF-8", p.display()))?.to_owned())
        };
        let dir = path(&self.dir)?;
        // With random addresses, QEMU would translate each program and library again at every start.
        let kernel = format!(
            "console=ttyS0 quiet loglevel=5 net.ifnames=0 mitigations=off panic=-1 \
             random.trust_cpu=on tsc=reliable nowatchdog systemd.machine_id={:032x} \
             systemd.show_status=0 audit=0 init_on_alloc=0 cryptomgr.notests norandmaps \
             wplab.host={} wplab.name={} {}",
            0x5750_0000 + u32::from(self.host),
            self.host,
            self.name,
            self.options.kernel
        );
        // QEMU's default `tb-size` stays: a node runs several hundred megabytes of translated code,
        // and a smaller cache is discarded and filled again every few seconds.
        let acceleration = std::env::var("WOLFPACK_VM_ACCEL").unwrap_or_else(|_| "tcg".into());
        let mut all: Vec<String> = Vec::new();
        let mut add = |words: &[&str]| all.extend(words.iter().map(|w| (*w).to_owned()));
        add(&["-name", &self.name, "-machine", "q35,usb=off", "-accel", &acceleration]);
        add(&["-cpu", CPU, "-m", &self.options.memory.to_string()]);
        add(&["-nodefaults", "-no-user-config", "-display", "none", "-append", &kernel]);
        add(&["-kernel", &path(&self.image.kernel())?]);
        add(&["-initrd", &path(&self.image.archive())?]);
        let root = path(&self.image.root())?;
        let options = "if=none,format=raw";
        add(&["-drive", &format!("{options},id=root,readonly=on,file.locking=off,file={root}")]);
        add(&["-device", "virtio-blk-pci,drive=root,serial=root"]);
        add(&["-drive", &format!("{options},id=own,file={}", self.own.url())]);
        add(&["-device", "virtio-blk-pci,drive=own,serial=own"]);
        for (n, disk) in self.options.disks.iter().enumerate() {
            let file = match self.cached.get(n) {
                Some(cached) => format!("file={}", cached.url()),
                // Others read the file beside it: nothing of QEMU's may hold writes back.
                None => format!("cache=writethrough,file.locking=off,file={}", path(disk)?),
            };
            add(&["-drive", &format!("{options},id=disk{n},{file}")]);
            add(&["-device", &format!("virtio-blk-pci,drive=disk{n},serial=disk{n}")]);
        }
        if let Some(local) = &self.local {
            let sector = self.options.local_sector;
            let sectors = format!("logical_block_size={sector},physical_block_size={sector}");
            add(&["-drive", &format!("{options},id=local,file={}", local.url())]);
            add(&["-device", &format!("virtio-blk-pci,drive=local,serial=local,{sectors}")]);
        }
        add(&["-serial", &format!("file:{dir}/console")]);
        add(&["-qmp", &format!("unix:{dir}/qmp,server=on,wait=off")]);
        add(&["-device", "virtio-rng-pci", "-device", "vmgenid,guid=auto"]);
        add(&["-device", "virtio-serial-pci"]);
        add(&["-chardev", &format!("socket,id=agent,path={dir}/agent,server=on,wait=off")]);
        add(&["-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"]);
        add(&["-chardev", &format!("socket,id=line,path={dir}/line,server=on,wait=off")]);
        add(&["-device", "virtconsole,chardev=line"]);
        let share = path(&self.share)?;
        let mount = "mount_tag=share,security_model=none,readonly=on,multidevs=remap";
        add(&["-virtfs", &format!("local,path={share},{mount}")]);
        for (n, wire) in Wire::ALL.into_iter().enumerate() {
            let port = format!("{}-{}", self.name, wire.name());
            let mac = mac_text(mac(wire, self.host));
            add(&["-netdev", &format!("tap,id=n{n},ifname={port},script=no,downscript=no")]);
            add(&["-device", &format!("virtio-net-pci,netdev=n{n},mac={mac},romfile=")]);
        }
        all.extend(self.options.qemu.iter().cloned());
        Ok(all)
    }

    /// Waits until it is up: after [`Self::power_on`], or once more after a restart by itself.
    pub(crate) fn wait_up(&mut self) -> Result<()> {
        let want = self.ups + 1;
        let end = Instant::now() + BOOT;
        loop {
            if console(&self.dir).matches(UP).count() >= want {
                self.ups = want;
                // A restarted machine has a new agent.
                self.agent.hang_up();
                return Ok(());
            }
            let child = self.child.as_mut().with_context(|| format!("{} is off", self.name))?;
            if let Some(status) = child.try_wait()? {
                let log = fs::read_to_string(self.dir.join("qemu.log")).unwrap_or_default();
                bail!("QEMU of machine {} ended ({status}): {log}", self.name);
            }
            if Instant::now() > end {
                let said = console(&self.dir);
                let at = said.len().saturating_sub(3000);
                let tail = said.get(at..).unwrap_or(&said);
                bail!("machine {} is not up; its console ends so:\n{tail}", self.name);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits until it is up, if it has not been since it was given power; one that begins from a
    /// snapshot is let run. A snapshot that QEMU does not take is forgotten, and the machine boots.
    pub(crate) fn finish_start(&mut self) -> Result<()> {
        if self.warm {
            self.warm = false;
            if let Err(e) = snapshot::resume(self) {
                eprintln!("machine {} boots, because its snapshot failed: {e:#}", self.name);
                self.snapshot()?.remove();
                self.power_cut()?;
                snapshot::copy(&self.image.blank(), &self.dir.join("own.ext4"))?;
                self.power_on()?;
            }
        }
        if self.ups == 0 { self.wait_up() } else { Ok(()) }
    }

    pub(crate) fn start(&self, command: &str, input: Option<&[u8]>) -> Result<Job<'_>> {
        self.powered()?;
        let pid = self.agent.start(command, input).with_context(|| self.name.clone())?;
        Ok(Job::new(&self.name, command, Process::Guest(&self.agent, pid)))
    }

    /// Cuts its power: all that is in its memory and in the caches of its disks is lost, and nothing
    /// is said on any wire. The time of the cut (CLOCK_BOOTTIME of the host, microseconds).
    pub(crate) fn power_cut(&mut self) -> Result<u64> {
        let mut child = self.child.take().with_context(|| format!("{} is off", self.name))?;
        let at = now_us();
        child.kill()?;
        child.wait()?;
        self.cached_disks().for_each(Disk::power_cut);
        self.agent.hang_up();
        Ok(at)
    }

    /// Makes it stand still. The time of it.
    pub(crate) fn pause(&self, how: Pause) -> Result<u64> {
        let at = now_us();
        match how {
            Pause::ClocksRun => self.signal(Signal::SIGSTOP)?,
            Pause::ClocksStand => drop(self.qmp("stop", &json!({}))?),
        }
        Ok(at)
    }

    /// Lets it go on.
    pub(crate) fn resume(&self, how: Pause) -> Result<u64> {
        let at = now_us();
        match how {
            Pause::ClocksRun => self.signal(Signal::SIGCONT)?,
            Pause::ClocksStand => drop(self.qmp("cont", &json!({}))?),
        }
        Ok(at)
    }

    /// Carries out an order of QEMU's own protocol.
    pub(crate) fn qmp(&self, command: &str, arguments: &Value) -> Result<Value> {
        self.powered()?;
        qmp::order(&self.dir.join("qmp"), command, arguments).with_context(|| self.name.clone())
    }

    /// # Panics
    /// QEMU was killed. A wait would take an error for "not yet", and ask again until its deadline.
    fn powered(&self) -> Result<&Child> {
        if let Some(signal) = self.killed_by() {
            panic!("{signal} has ended QEMU of machine {}; is the host out of memory?", self.name);
        }
        self.child.as_ref().with_context(|| format!("machine {} has no power", self.name))
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let pid = i32::try_from(self.powered()?.id())?;
        kill(Pid::from_raw(pid), signal).with_context(|| format!("QEMU of {}", self.name))
    }
}

impl Drop for Qemu {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may have ended by itself, which is as good.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
