//! A virtual machine: QEMU with software emulation, a real kernel, systemd, three cards; what can
//! be done in it, and everything that can befall it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use wolfpack_lab::clock::{now_us, wait_for};
use wolfpack_lab::netns::Netns;
use wolfpack_lab::network::{Wire, mac, mac_text};

use crate::agent::{Agent, Output};
use crate::disk::Disk;
use crate::image::Image;
use crate::qmp;
use crate::snapshot::{self, Snapshot};

/// How long a machine may take to start on a busy host.
pub const BOOT: Duration = Duration::from_secs(300);
/// How long a command may take if nothing else is said.
pub const COMMAND: Duration = Duration::from_secs(300);
/// What the image writes to the console when a machine is up.
const UP: &str = "WPLAB-UP";

/// What the emulation can do that programs use where they find it: ciphers and checksums in software
/// would be emulated instruction by instruction.
const CPU: &str = "qemu64,+rdrand,+ssse3,+sse4.1,+sse4.2,+popcnt,+aes,+pclmulqdq";

/// How a machine stands still.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pause {
    /// Its processor is not run, and its clocks go on: afterwards it can notice.
    ClocksRun,
    /// Its clocks stand still too, as when a hypervisor stops a machine: it cannot notice.
    ClocksStand,
}

/// What a machine is made of.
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
pub struct Machine {
    name: String,
    host: u8,
    dir: PathBuf,
    ns: Netns,
    image: Image,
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

/// A command that runs in a machine.
#[derive(Debug)]
pub struct Job<'a> {
    machine: &'a Machine,
    pid: i64,
    what: String,
}

impl Machine {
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

    /// Its name, which is its host name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its number, which is the last byte of its addresses.
    #[must_use]
    pub const fn host(&self) -> u8 {
        self.host
    }

    /// Its address on a wire. The interface has the wire's name.
    #[must_use]
    pub fn address(&self, wire: Wire) -> std::net::Ipv4Addr {
        wire.address(self.host)
    }

    /// Lets another process talk to its agent: one at a time can.
    pub fn hang_up(&self) {
        self.agent.hang_up();
    }

    /// Its directory on the host: console, logs, its own disk.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The disk of [`MachineOptions::local_disk`].
    ///
    /// # Panics
    /// It has none.
    #[must_use]
    pub const fn local_disk(&self) -> &Disk {
        self.local.as_ref().expect("the scenario gives its machines a local disk")
    }

    fn cached_disks(&mut self) -> impl Iterator<Item = &mut Disk> {
        std::iter::once(&mut self.own).chain(&mut self.local).chain(&mut self.cached)
    }

    /// Whether it has power.
    #[must_use]
    pub const fn is_on(&self) -> bool {
        self.child.is_some()
    }

    /// Gives it power. It starts as any machine does; [`Self::wait_up`] waits for it.
    ///
    /// # Errors
    /// It has power, or QEMU cannot be started.
    pub fn power_on(&mut self) -> Result<()> {
        self.start_qemu(&[])
    }

    /// Gives it power as it stood when its snapshot was made, its own disk included;
    /// [`snapshot::resume`] lets it run. False: it has no snapshot.
    pub(crate) fn power_on_from_snapshot(&mut self) -> Result<bool> {
        let snapshot = self.snapshot()?;
        if !snapshot.exists() {
            return Ok(false);
        }
        snapshot::copy(snapshot.own(), &self.dir.join("own.ext4"))?;
        self.start_qemu(&["-incoming".into(), snapshot.incoming()])?;
        self.warm = true;
        Ok(true)
    }

    /// Its snapshot, made or not.
    pub(crate) fn snapshot(&self) -> Result<Snapshot> {
        let all = self.arguments()?.join("\n");
        let (dir, share) = (self.dir.to_string_lossy(), self.share.to_string_lossy());
        let all = all.replace(&*dir, "DIR").replace(&*share, "SHARE");
        Snapshot::of(&self.image, &self.name, &all)
    }

    /// Whether it may begin from a snapshot: it has no disks but those that all have, and nothing
    /// of its own.
    pub(crate) fn is_usual(&self) -> bool {
        let own = &self.options;
        own.disks.is_empty()
            && own.local_disk.is_none()
            && own.qemu.is_empty()
            && own.kernel.is_empty()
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
        let kernel = format!(
            "console=ttyS0 quiet loglevel=5 net.ifnames=0 mitigations=off panic=-1 \
             random.trust_cpu=on tsc=reliable nowatchdog systemd.machine_id={:032x} \
             systemd.show_status=0 audit=0 init_on_alloc=0 cryptomgr.notests \
             wplab.host={} wplab.name={} {}",
            0x5750_0000 + u32::from(self.host),
            self.host,
            self.name,
            self.options.kernel
        );
        let acceleration =
            std::env::var("WOLFPACK_VM_ACCEL").unwrap_or_else(|_| "tcg,tb-size=128".into());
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

    /// What its console has said since it was given power.
    #[must_use]
    pub fn console(&self) -> String {
        let said = fs::read(self.dir.join("console")).unwrap_or_default();
        String::from_utf8_lossy(&said).into_owned()
    }

    /// Waits until it is up: after [`Self::power_on`], or once more after a restart by itself.
    ///
    /// # Errors
    /// It is not in time, or QEMU ended: what the console said last.
    pub fn wait_up(&mut self) -> Result<()> {
        let want = self.ups + 1;
        let end = Instant::now() + BOOT;
        loop {
            if self.console().matches(UP).count() >= want {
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
                let said = self.console();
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

    /// Waits until the console has said something so many times since power came.
    ///
    /// # Errors
    /// It has not in time.
    pub fn wait_console(&self, words: &str, times: usize, patience: Duration) -> Result<()> {
        wait_for(&format!("'{words}' on the console of {}", self.name), patience, || {
            let said = self.console();
            if said.matches(words).count() >= times {
                return Ok(());
            }
            Err(format!("it ends '{}'", said.lines().last().unwrap_or_default()))
        })
    }

    /// Runs a command (of bash) to its end, as root. For at most [`COMMAND`].
    ///
    /// # Errors
    /// The machine does not answer, or the command does not end in time. That it fails is no
    /// error here: see [`Output::ok`].
    pub fn run(&self, command: &str) -> Result<Output> {
        self.run_for(command, COMMAND)
    }

    /// As [`Self::run`], for at most so long.
    ///
    /// # Errors
    /// As there.
    pub fn run_for(&self, command: &str, patience: Duration) -> Result<Output> {
        self.start(command)?.wait(patience)
    }

    /// As [`Self::run`], but a command that fails is an error. What it printed, trimmed.
    ///
    /// # Errors
    /// As there; and its failure, with all it said.
    pub fn sh(&self, command: &str) -> Result<String> {
        let out = self.run(command)?.ok();
        let out = out.with_context(|| format!("{}# {command}", self.name))?;
        Ok(out.trim().to_owned())
    }

    /// Starts a command and leaves it running.
    ///
    /// # Errors
    /// The machine does not answer.
    pub fn start(&self, command: &str) -> Result<Job<'_>> {
        self.powered()?;
        let pid = self.agent.start(command, None).with_context(|| self.name.clone())?;
        Ok(Job { machine: self, pid, what: command.to_owned() })
    }

    /// Writes a file in the machine.
    ///
    /// # Errors
    /// The machine does not answer, or the file cannot be written.
    pub fn write(&self, path: &str, content: &[u8]) -> Result<()> {
        let command = format!("mkdir -p \"$(dirname '{path}')\" && cat > '{path}'");
        let pid = self.agent.start(&command, Some(content))?;
        let job = Job { machine: self, pid, what: command };
        job.wait(COMMAND)?.ok().with_context(|| format!("writing {path} on {}", self.name))?;
        Ok(())
    }

    /// Reads a text file of the machine.
    ///
    /// # Errors
    /// The machine does not answer, or the file cannot be read.
    pub fn read(&self, path: &str) -> Result<String> {
        let out = self.run(&format!("cat '{path}'"))?.ok();
        out.with_context(|| format!("reading {path} on {}", self.name))
    }

    /// Cuts its power: all that is in its memory and in the caches of its disks is lost, and nothing
    /// is said on any wire. The time of the cut (CLOCK_BOOTTIME of the host, microseconds).
    ///
    /// # Errors
    /// It has no power.
    pub fn power_cut(&mut self) -> Result<u64> {
        let mut child = self.child.take().with_context(|| format!("{} is off", self.name))?;
        let at = now_us();
        child.kill()?;
        child.wait()?;
        self.cached_disks().for_each(Disk::power_cut);
        self.agent.hang_up();
        Ok(at)
    }

    /// Makes it stand still. The time of it.
    ///
    /// # Errors
    /// It has no power, or QEMU refuses.
    pub fn pause(&self, how: Pause) -> Result<u64> {
        let at = now_us();
        match how {
            Pause::ClocksRun => self.signal(Signal::SIGSTOP)?,
            Pause::ClocksStand => drop(self.qmp("stop", &json!({}))?),
        }
        Ok(at)
    }

    /// Lets it go on.
    ///
    /// # Errors
    /// It has no power, or QEMU refuses.
    pub fn resume(&self, how: Pause) -> Result<u64> {
        let at = now_us();
        match how {
            Pause::ClocksRun => self.signal(Signal::SIGCONT)?,
            Pause::ClocksStand => drop(self.qmp("cont", &json!({}))?),
        }
        Ok(at)
    }

    /// Presses the reset button: as a power cut and power again, with the same QEMU.
    ///
    /// # Errors
    /// It has no power, or QEMU refuses.
    pub fn reset(&self) -> Result<u64> {
        let at = now_us();
        self.qmp("system_reset", &json!({}))?;
        self.agent.hang_up();
        Ok(at)
    }

    /// Gives the kernel an order by its magic key: `c` crashes it, `b` restarts it at once. It
    /// starts again by itself ([`Self::wait_up`]).
    ///
    /// # Errors
    /// The machine does not answer.
    pub fn sysrq(&self, key: char) -> Result<u64> {
        let at = now_us();
        // No answer comes from a kernel that has crashed.
        self.start(&format!("echo {key} > /proc/sysrq-trigger"))?;
        Ok(at)
    }

    /// Carries out an order of QEMU's own protocol.
    ///
    /// # Errors
    /// It has no power, or QEMU refuses.
    pub fn qmp(&self, command: &str, arguments: &Value) -> Result<Value> {
        self.powered()?;
        qmp::order(&self.dir.join("qmp"), command, arguments).with_context(|| self.name.clone())
    }

    fn powered(&self) -> Result<&Child> {
        self.child.as_ref().with_context(|| format!("machine {} has no power", self.name))
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let pid = i32::try_from(self.powered()?.id())?;
        kill(Pid::from_raw(pid), signal).with_context(|| format!("QEMU of {}", self.name))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may have ended by itself, which is as good.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Job<'_> {
    /// Its output if it has ended.
    ///
    /// # Errors
    /// The machine does not answer.
    pub fn poll(&self) -> Result<Option<Output>> {
        self.machine.agent.look(self.pid).with_context(|| self.machine.name.clone())
    }

    /// Waits for its end.
    ///
    /// # Errors
    /// The machine does not answer, or the command does not end in time. It runs on then.
    pub fn wait(self, patience: Duration) -> Result<Output> {
        let end = Instant::now() + patience;
        let mut pause = Duration::from_millis(20);
        loop {
            if let Some(output) = self.poll()? {
                return Ok(output);
            }
            if Instant::now() > end {
                bail!(
                    "`{}` on {} has not ended in {} s",
                    self.what,
                    self.machine.name,
                    patience.as_secs()
                );
            }
            std::thread::sleep(pause);
            pause = (pause * 3 / 2).min(Duration::from_millis(500));
        }
    }
}
